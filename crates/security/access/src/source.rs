//! Reads the keys that verify tokens, from a file or from the URL of their issuer.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use vltava_security::sasl::jwks::MAX_DOCUMENT;
use vltava_threads::{joined, offload};
use vltava_transport::{WebAddress, WebOptions};
use vltava_web::{WebClient, WebError};

/// The time limit for the issuer's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the keys are: a file or a URL.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeySource {
    location: Location,
    pub web: WebOptions,
    /// A bearer token for the provider. It is read for each request, because Kubernetes rotates it.
    pub token_file: Option<PathBuf>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Location {
    File(PathBuf),
    Address(WebAddress),
}

/// A key set as its source has it.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct KeyDocument {
    pub text: String,
    /// The `issuer` of the discovery document that led to the keys.
    pub issuer: Option<String>,
}

/// Neither a file nor a supported URL.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the JWKS URL must be https://HOST/PATH, http://HOST/PATH or file:///PATH, without credentials")]
pub struct InvalidKeySource;

/// Why keys could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    #[error(transparent)]
    Web(#[from] WebError),
    #[error("the server has not answered within {} s", RESPONSE_TIMEOUT.as_secs())]
    Timeout,
    #[error("{0}; the provider's CA belongs in sasl.oauthbearer.jwks.endpoint.ssl.truststore.location")]
    Untrusted(WebError),
    #[error("the jwks_uri of the discovery document is not an HTTPS URL")]
    Discovery,
}

impl FromStr for KeySource {
    type Err = InvalidKeySource;

    /// Reads a URL or the path of a file.
    fn from_str(text: &str) -> Result<Self, InvalidKeySource> {
        let path = text.strip_prefix("file://").or_else(|| text.strip_prefix("file:"));
        let location = match path.or_else(|| (!text.contains("://")).then_some(text)) {
            Some("") => return Err(InvalidKeySource),
            Some(path) => Location::File(path.into()),
            None => Location::Address(text.parse().map_err(|_| InvalidKeySource)?),
        };
        Ok(Self { location, web: WebOptions::default(), token_file: None })
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Location::File(path) => path.display().fmt(f),
            Location::Address(address) => address.fmt(f),
        }
    }
}

impl KeySource {
    pub(crate) async fn read(&self) -> Result<KeyDocument, ReadError> {
        let address = match &self.location {
            Location::File(path) => return Ok(KeyDocument { text: read_file(path).await?, issuer: None }),
            Location::Address(address) => address,
        };
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.fetch(address)).await {
            Ok(Err(ReadError::Web(error @ WebError::Tls(_)))) => Err(ReadError::Untrusted(error)),
            result => result.unwrap_or(Err(ReadError::Timeout)),
        }
    }

    /// `address` has the keys, or an OpenID Connect discovery document that names them.
    async fn fetch(&self, address: &WebAddress) -> Result<KeyDocument, ReadError> {
        let client = WebClient::new(self.web.clone());
        let authorization = match &self.token_file {
            Some(path) => Some(format!("Bearer {}", read_file(path).await?.trim())),
            None => None,
        };
        let text = decode(&client.get(address, authorization.as_deref(), MAX_DOCUMENT).await?);
        // The caller reports a document that is not JSON.
        let document: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let Some(url) = document["jwks_uri"].as_str().filter(|_| document["keys"].is_null()) else {
            return Ok(KeyDocument { text, issuer: None });
        };
        let url = url.parse::<WebAddress>().ok().filter(|url| url.is_https() || url.has_origin_of(address));
        let url = url.ok_or(ReadError::Discovery)?;
        let authorization = authorization.as_deref().filter(|_| url.has_origin_of(address));
        let text = decode(&client.get(&url, authorization, MAX_DOCUMENT).await?);
        Ok(KeyDocument { text, issuer: document["issuer"].as_str().map(str::to_owned) })
    }
}

fn decode(bytes: &[u8]) -> String {
    vltava_model::text::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes)).into_owned()
}

/// Reads a file, but of a file that is too long only enough to notice that.
async fn read_file(path: &Path) -> Result<String, ReadError> {
    let owned = path.to_owned();
    let read = offload(move || {
        let mut document = Vec::new();
        File::open(owned)?.take(MAX_DOCUMENT as u64 + 1).read_to_end(&mut document)?;
        Ok(decode(&document))
    });
    joined(read).await.map_err(|error| ReadError::File(path.into(), error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Identity, KEYS, serve};

    #[test]
    fn a_source_is_a_path_or_a_url() {
        for text in ["file:///etc/keys.json", "file:/etc/keys.json", "/etc/keys.json"] {
            assert_eq!(text.parse::<KeySource>().unwrap().location, Location::File("/etc/keys.json".into()));
        }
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
        source.read().await.map(|keys| keys.text).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn keys_are_read_from_a_response_of_limited_size() {
        let good = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{KEYS}", KEYS.len());
        assert_eq!(read(good).await, Ok(KEYS.into()));
        assert_eq!(read(format!("HTTP/1.1 200 OK\r\n\r\n{KEYS}")).await, Ok(KEYS.into()));
        let long = format!("HTTP/1.1 200 OK\r\n\r\n{}", " ".repeat(MAX_DOCUMENT + 1));
        for (wrong, cause) in [
            (long, "exceeds 1048576 bytes"),
            ("HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n{".into(), "is truncated"),
            ("SSH-2.0\r\n".into(), "not HTTP"),
            ("HTTP/1.1 200 OK\r\n\r\n{\"jwks_uri\":\"http://other.invalid\"}".into(), "not an HTTPS URL"),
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
        let discovery = format!("HTTP/1.1 200 OK\r\n\r\n{{\"issuer\":\"tenant\",\"jwks_uri\":\"{source}\"}}");
        let (address, _discovery) = serve(discovery.into(), None).await;
        let read = async |trusted: &Identity| {
            let mut source: KeySource = format!("http://{address}/").parse().unwrap();
            source.web.truststore = Some(trusted.truststore());
            source.read().await.map_err(|error| error.to_string())
        };
        assert_eq!(read(&server).await, Ok(KeyDocument { text: KEYS.into(), issuer: Some("tenant".into()) }));
        let unknown = read(&other).await.unwrap_err();
        assert!(unknown.contains("no authority of the truststore"), "{unknown}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_from_an_unresponsive_server_times_out() {
        let error = read("").await.unwrap_err();
        assert_eq!(error, "the server has not answered within 10 s");
    }
}
