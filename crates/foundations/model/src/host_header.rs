//! Recognizes HTTP requests that a page of another site has made a browser send.
//!
//! Such a page can read the response if its host name resolves to this node after it was loaded (DNS rebinding). Its
//! requests have that site's name in `Host`, so only names are accepted that no other site can have.

use std::net::IpAddr;

/// Whether the header `Host` has an IP address, `localhost` or one of `own_names`.
pub fn is_own(header: &str, own_names: &[String]) -> bool {
    let name = match header.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => header.split(':').next().unwrap_or_default(),
    };
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    name.parse::<IpAddr>().is_ok()
        || name == "localhost"
        || name.ends_with(".localhost")
        || own_names.iter().any(|own| own.eq_ignore_ascii_case(&name))
}
