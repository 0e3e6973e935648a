//! The addresses and TLS settings of HTTP servers outside the cluster. `vltava-web` sends the requests.

use std::fmt;
use std::str::FromStr;

use tonic::codegen::http::uri::{Authority, Scheme, Uri};

use crate::Pem;

/// How the servers of one purpose are reached. Nothing is taken from the environment's proxy variables.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct WebOptions {
    /// Replaces the system's CAs.
    pub truststore: Option<Pem>,
    /// The client's private key and certificate chain.
    pub keystore: Option<Pem>,
    pub proxy: Option<ProxyAddress>,
}

/// The URL of a forward proxy. [`Debug`] omits it, because it may contain a password.
#[derive(Clone, PartialEq, Eq)]
pub struct ProxyAddress(Box<str>);

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a proxy must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT")]
pub struct InvalidProxyAddress;

impl FromStr for ProxyAddress {
    type Err = InvalidProxyAddress;

    fn from_str(text: &str) -> Result<Self, InvalidProxyAddress> {
        let is_valid =
            text.parse::<Uri>().is_ok_and(|url| url.scheme() == Some(&Scheme::HTTP) && url.path() == "/");
        is_valid.then(|| Self(text.into())).ok_or(InvalidProxyAddress)
    }
}

impl ProxyAddress {
    pub fn url(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for ProxyAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProxyAddress")
    }
}

/// An `http` or `https` URL with a host, and without a user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WebAddress {
    url: Uri,
    server: Authority,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a URL must be https://HOST/PATH or http://HOST/PATH, without credentials")]
pub struct InvalidWebAddress;

impl FromStr for WebAddress {
    type Err = InvalidWebAddress;

    fn from_str(text: &str) -> Result<Self, InvalidWebAddress> {
        let url: Uri = text.parse().map_err(|_| InvalidWebAddress)?;
        let is_supported = [Some(&Scheme::HTTP), Some(&Scheme::HTTPS)].contains(&url.scheme());
        match url.authority().cloned() {
            Some(server) if is_supported && !server.as_str().contains('@') => Ok(Self { url, server }),
            _ => Err(InvalidWebAddress),
        }
    }
}

impl fmt::Display for WebAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

impl WebAddress {
    pub fn is_https(&self) -> bool {
        self.url.scheme() == Some(&Scheme::HTTPS)
    }

    /// Host and port, without the path, which may be a secret.
    pub fn server(&self) -> &str {
        self.server.as_str()
    }

    #[doc(hidden)]
    pub fn path(&self) -> &str {
        self.url.path()
    }

    /// Whether credentials for one address may be sent to the other.
    #[doc(hidden)]
    pub fn has_origin_of(&self, other: &Self) -> bool {
        let port =
            |address: &Self| address.server.port_u16().unwrap_or(if address.is_https() { 443 } else { 80 });
        self.is_https() == other.is_https()
            && self.server.host().eq_ignore_ascii_case(other.server.host())
            && port(self) == port(other)
    }
}
