//! Reaches a registry over HTTP or HTTPS.

use std::fmt::Display;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use vltava_transport::{Pem, ProxyAddress, WebAddress, WebOptions};
use vltava_web::{WebClient, WebError, WebRequest};

use super::transport::{RegistryError, Request, Transport};

/// Enough for the names of 100,000 subjects.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Default)]
pub struct RegistryOptions {
    /// The instances of one registry, which are tried in turn.
    pub urls: Vec<WebAddress>,
    /// `USER:PASSWORD`.
    pub user_info: Option<String>,
    /// Replaces the system's certificate authorities.
    pub truststore: Option<Pem>,
    /// The client's private key and certificate chain.
    pub keystore: Option<Pem>,
    pub proxy: Option<ProxyAddress>,
}

pub struct HttpTransport {
    options: RegistryOptions,
    /// The index of the URL that answered last.
    preferred: AtomicUsize,
    client: WebClient,
}

#[async_trait::async_trait]
impl Transport for HttpTransport {
    async fn send(&self, request: &Request) -> Result<Bytes, RegistryError> {
        let urls = &self.options.urls;
        let first = self.preferred.load(Ordering::Relaxed);
        let mut reasons = Vec::new();
        for index in (first..urls.len()).chain(0..first) {
            match self.send_to(&urls[index], request).await {
                Err(RegistryError::Unavailable(reason)) => reasons.push(reason),
                answer => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return answer;
                }
            }
        }
        Err(RegistryError::Unavailable(reasons.join("; ")))
    }
}

impl HttpTransport {
    pub fn new(options: RegistryOptions) -> Self {
        let RegistryOptions { truststore, keystore, proxy, .. } = options.clone();
        let client = WebClient::new(WebOptions { truststore, keystore, proxy });
        Self { options, preferred: AtomicUsize::new(0), client }
    }

    async fn send_to(&self, base: &WebAddress, request: &Request) -> Result<Bytes, RegistryError> {
        let registry = format!("the registry at {}", base.server());
        let unavailable = |why: &dyn Display| RegistryError::Unavailable(format!("{registry}: {why}"));
        let url: WebAddress = format!("{}{}", base.to_string().trim_end_matches('/'), request.path)
            .parse()
            .map_err(|error| unavailable(&error))?;
        let user_info = self.options.user_info.as_ref();
        let authorization = user_info.map(|user_info| format!("Basic {}", BASE64_STANDARD.encode(user_info)));
        let web_request = WebRequest {
            method: request.method.clone(),
            authorization: authorization.as_deref(),
            // Versions then have their GUIDs. Lookups by id do without, because only the built-in registry's subjects
            // are compared with a record's topic.
            flag_header: (!request.path.starts_with("/schemas/"))
                .then_some("confluent-accept-unknown-properties"),
            body: request.body.clone(),
            is_form: false,
        };
        match tokio::time::timeout(
            request.timeout,
            self.client.exchange(&url, web_request, RESPONSE_BYTES_MAX),
        )
        .await
        {
            // A proxy's maintenance page must not keep the other instances from being tried.
            Ok(Ok(response)) if response.status == 200 && response.body.trim_ascii().starts_with(b"<") => {
                Err(unavailable(&"its response is not JSON"))
            }
            Ok(Ok(response)) => RegistryError::check(response, &registry),
            // With TLS 1.3, a server rejects the client only after the handshake seems complete.
            Ok(Err(WebError::Http(error))) if base.is_https() => Err(unavailable(&format!(
                "{error}; if it requires a client certificate, check schema.registry.ssl.keystore.location"
            ))),
            Ok(Err(error)) => Err(unavailable(&error)),
            Err(_) => Err(unavailable(&format!("no answer within {} s", request.timeout.as_secs()))),
        }
    }
}
