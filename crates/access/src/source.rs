//! Reads the keys that verify tokens, from a file or from the URL of their issuer.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use vltava_security::sasl::jwks::{Jwks, JwksError, MAX_DOCUMENT};
use vltava_transport::{ClientTls, Dialer, Pem, TlsError, WebAddress, WebError};

/// The time limit for the issuer's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the keys are: a file or a URL.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeySource(Location);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Location {
    File(PathBuf),
    Address(WebAddress),
}

/// Neither a file nor a supported URL.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the JWKS URL must be https://HOST/PATH, http://HOST/PATH or file:///PATH, without credentials")]
pub struct InvalidKeySource;

/// Why keys could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Web(#[from] WebError),
    #[error("the server has not answered within {} s", RESPONSE_TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Keys(#[from] JwksError),
}

impl FromStr for KeySource {
    type Err = InvalidKeySource;

    /// Reads a URL or the path of a file.
    fn from_str(text: &str) -> Result<Self, InvalidKeySource> {
        let path = text.strip_prefix("file://").or_else(|| text.strip_prefix("file:"));
        if let Some(path) = path.or_else(|| (!text.contains("://")).then_some(text)) {
            return if path.is_empty() {
                Err(InvalidKeySource)
            } else {
                Ok(Self(Location::File(path.into())))
            };
        }
        text.parse().map(|address| Self(Location::Address(address))).map_err(|_| InvalidKeySource)
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Location::File(path) => path.display().fmt(f),
            Location::Address(address) => address.fmt(f),
        }
    }
}

impl KeySource {
    /// Reads the current keys. The server's certificate has to be signed by an authority of the system or of
    /// the truststore.
    pub(crate) async fn read(&self, truststore: Option<&Pem>) -> Result<Jwks, ReadError> {
        let document = match &self.0 {
            Location::File(path) => {
                let path = path.clone();
                vltava_threads::offload(move || read_file(&path)).await.map_err(io::Error::other)??
            }
            Location::Address(address) => {
                let dialer = if address.is_https() {
                    // Created for each read, so that it uses the current authorities.
                    let truststore = truststore.cloned();
                    let tls = vltava_threads::offload(|| ClientTls::for_web(truststore)).await;
                    Dialer::tls(tls.map_err(io::Error::other)??)
                } else {
                    Dialer::default()
                };
                let response =
                    tokio::time::timeout(RESPONSE_TIMEOUT, address.get_json(&dialer, MAX_DOCUMENT)).await;
                response.map_err(|_| ReadError::Timeout)??
            }
        };
        let text =
            vltava_model::text::decode(&document).unwrap_or_else(|_| String::from_utf8_lossy(&document));
        Ok(Jwks::parse(&text)?)
    }
}

/// Reads a file, but of a file that is too long only enough to notice that.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut document = Vec::new();
    File::open(path)?.take(MAX_DOCUMENT as u64 + 1).read_to_end(&mut document)?;
    Ok(document)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Identity, KEYS, serve};

    #[test]
    fn a_source_is_a_path_or_a_url() {
        let file = |path: &str| Ok(KeySource(Location::File(path.into())));
        assert_eq!("file:///etc/keys.json".parse(), file("/etc/keys.json"));
        assert_eq!("file:/etc/keys.json".parse(), file("/etc/keys.json"));
        assert_eq!("/etc/keys.json".parse(), file("/etc/keys.json"));
        for good in ["https://idp.example/keys?v=2", "http://[::1]:8080/"] {
            assert_eq!(good.parse::<KeySource>().unwrap().to_string(), good);
        }
        for wrong in ["", "file://", "ftp://idp.example/keys", "https://", "https://eve:secret@idp.example/"]
        {
            assert_eq!(wrong.parse::<KeySource>(), Err(InvalidKeySource), "{wrong}");
        }
    }

    async fn read(response: impl Into<Vec<u8>>) -> Result<String, String> {
        let (address, _server) = serve(response.into(), None).await;
        let source: KeySource = format!("http://{address}/keys").parse().unwrap();
        source.read(None).await.map(|keys| format!("{keys:?}")).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn keys_are_read_from_a_response_of_limited_size() {
        let good = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{KEYS}", KEYS.len());
        assert_eq!(read(good).await, Ok(r#"["1"]"#.into()));
        assert_eq!(read(format!("HTTP/1.1 200 OK\r\n\r\n{KEYS}")).await, Ok(r#"["1"]"#.into()));
        let refused = read("HTTP/1.1 302 Found\r\nlocation: /x\r\ncontent-length: 0\r\n\r\n").await;
        assert_eq!(refused, Err("the server answers 302 Found".into()));
        let long = format!("HTTP/1.1 200 OK\r\n\r\n{}", " ".repeat(MAX_DOCUMENT + 1));
        for (wrong, cause) in [
            (long, "exceeds 1048576 bytes"),
            ("HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n{".into(), "is truncated"),
            ("SSH-2.0\r\n".into(), "not HTTP"),
            ("HTTP/1.1 200 OK\r\n\r\n{}".into(), "not a JSON Web Key Set"),
        ] {
            let error = read(wrong).await.unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[tokio::test]
    async fn only_a_server_with_a_valid_certificate_is_trusted() {
        let [server, client, other] = ["server", "client", "other"].map(Identity::new);
        let response = format!("HTTP/1.1 200 OK\r\n\r\n{KEYS}");
        let (address, _server) = serve(response.into(), Some(server.server(&client))).await;
        let source: KeySource = format!("https://{address}/keys").parse().unwrap();
        let Location::Address(address) = &source.0 else { panic!("{source}") };
        let read = async |trusted: &Identity| {
            address
                .get_json(&Dialer::tls(client.client(trusted)), MAX_DOCUMENT)
                .await
                .map_err(|error| error.to_string())
        };
        assert_eq!(read(&server).await, Ok(KEYS.into()));
        assert!(read(&other).await.is_err());
        // As with an issuer whose certificate is from a company's own authority.
        let known = source.read(Some(&server.truststore())).await.map(|keys| format!("{keys:?}"));
        assert_eq!(known.map_err(|error| error.to_string()), Ok(r#"["1"]"#.into()));
        let unknown = source.read(Some(&other.truststore())).await.unwrap_err().to_string();
        assert!(unknown.contains("no authority of the truststore"), "{unknown}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_from_an_unresponsive_server_times_out() {
        let error = read("").await.unwrap_err();
        assert_eq!(error, "the server has not answered within 10 s");
    }
}
