//! Refuses requests that other sites make browsers send, and adds the security headers of the responses.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use vltava_model::host_header;

use crate::login::Login;
use crate::response::Json;
use crate::sessions::BrowserSessions;

/// Allows scripts, styles, images and requests of this node only, and no markup made from strings. The hash
/// is that of the script in `index.html`.
const POLICY: &str = "default-src 'none'; script-src 'self' 'sha256-9fv6bYQ/0qC1fxyuB3azS0FF51+3A+PuRJgJLX3r/tI='; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

const TOKEN_REFUSED: &str =
    "the token is not accepted: sign in again, or see the reason in the broker's audit log";

/// The host names of this node, and the sessions, whose refused logins are removed.
pub struct OriginCheck {
    hosts: Vec<String>,
    sessions: Arc<BrowserSessions>,
}

impl OriginCheck {
    /// `hosts` are accepted beside `localhost` and IP addresses.
    pub fn new(hosts: Vec<String>, sessions: Arc<BrowserSessions>) -> Self {
        Self { hosts, sessions }
    }

    /// Why a request is refused; `None` if it is accepted.
    fn refusal(&self, path: &str, headers: &HeaderMap) -> Option<String> {
        let text = |name| headers.get(name).map(|value: &HeaderValue| value.to_str().unwrap_or_default());
        let host = text(header::HOST).unwrap_or_default();
        if !host_header::is_own(host, &self.hosts) {
            return Some(format!(
                "`{host}` is not a name of this node: open the console by the node's IP address, or by a name in its advertised.listeners\n"
            ));
        }
        let is_own = |origin: &str| {
            let address = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
            address.is_some_and(|address| address.eq_ignore_ascii_case(host))
        };
        let site = text(HeaderName::from_static("sec-fetch-site"));
        // Behind a proxy that replaces `Host`, only the browser knows that the origin is the console's.
        let is_foreign =
            site != Some("same-origin") && text(header::ORIGIN).is_some_and(|origin| !is_own(origin));
        // Other sites may link to the console's pages, but not load its data.
        let is_cross_site =
            path.starts_with("/api/") && site.is_some_and(|site| !matches!(site, "same-origin" | "none"));
        (is_foreign || is_cross_site)
            .then(|| "cross-site request refused: open the console directly\n".to_owned())
    }
}

/// Refuses requests from other sites, and adds the security headers to every response.
pub async fn check(State(check): State<Arc<OriginCheck>>, request: Request, next: Next) -> Response {
    let headers = request.headers().clone();
    let path = request.uri().path();
    let is_from_script =
        path != "/api/logout" && headers.get("sec-fetch-dest").is_some_and(|it| it == "empty");
    let mut response = match check.refusal(path, &headers) {
        Some(reason) => (StatusCode::FORBIDDEN, reason).into_response(),
        None => next.run(request).await,
    };
    if response.status() == StatusCode::UNAUTHORIZED {
        check.sessions.forget(&headers);
        // The proxy would replace a password that the browser asks for.
        if let Some(Login::Token(_)) = Login::of(&headers) {
            let body = Json(serde_json::json!({ "message": TOKEN_REFUSED }));
            response =
                (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], body).into_response();
        } else if is_from_script && headers.contains_key(header::AUTHORIZATION) {
            // An open page would prompt for each of its requests. It offers to log in again instead.
            response.headers_mut().remove(header::WWW_AUTHENTICATE);
        }
    }
    let headers =
        HEADERS.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
    response.headers_mut().extend(headers);
    response
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn is_accepted(path: &str, headers: &[(&'static str, &str)]) -> bool {
        let sessions = BrowserSessions::new(
            Box::new(|_, _| unreachable!("nobody is asked")),
            crate::Settings::default(),
        );
        let check = OriginCheck::new(vec!["node1.example".into()], Arc::new(sessions));
        let headers = headers
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap()));
        check.refusal(path, &headers.collect()).is_none()
    }

    #[test]
    fn the_script_in_the_page_may_run_and_no_other() {
        let page = include_str!("../assets/index.html");
        let script = page.split("<script>").nth(1).and_then(|rest| rest.split("</script>").next()).unwrap();
        let hash = STANDARD.encode(ring::digest::digest(&ring::digest::SHA256, script.as_bytes()));
        assert!(POLICY.contains(&format!("script-src 'self' 'sha256-{hash}';")), "{hash}");
        assert_eq!(page.matches("<script>").count(), 1);
    }

    #[test]
    fn the_console_answers_to_its_own_names() {
        for own in ["127.0.0.1:8092", "[::1]:8092", "10.0.0.1", "localhost:8092", "Node1.Example.:8092"] {
            assert!(is_accepted("/", &[("host", own)]), "{own}");
        }
        for foreign in [
            "evil.example:8092",
            "node1.example.evil.example",
            "127.0.0.1.evil.example",
            "",
            "localhost.evil",
        ] {
            assert!(!is_accepted("/", &[("host", foreign)]), "{foreign}");
        }
        assert!(!is_accepted("/", &[]));
    }

    #[test]
    fn pages_on_other_sites_get_nothing() {
        let from = |origin| is_accepted("/api/topics", &[("host", "node1.example:8092"), ("origin", origin)]);
        assert!(from("http://node1.example:8092") && from("https://node1.example:8092"));
        assert!(!from("http://evil.example") && !from("null") && !from("http://node1.example:9000"));
        let proxied = |site| {
            let headers =
                [("host", "127.0.0.1:8092"), ("origin", "https://a.example"), ("sec-fetch-site", site)];
            is_accepted("/api/changes/record", &headers)
        };
        assert!(proxied("same-origin") && !proxied("cross-site") && !proxied("none"));
        let sent = |path, site| is_accepted(path, &[("host", "localhost:8092"), ("sec-fetch-site", site)]);
        assert!(sent("/api/topics", "same-origin") && sent("/api/topics", "none"));
        assert!(!sent("/api/topics", "cross-site") && !sent("/api/topics", "same-site"));
        assert!(sent("/", "cross-site"), "a link on another site leads here");
    }
}
