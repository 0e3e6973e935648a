//! Sends each request on a connection of its own. The caller sets the time limit.
//!
//! Redirects are followed here instead of by the library, because a client certificate must stay with its origin too.

use std::error::Error;
use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use reqwest::{Method, Proxy, Response, StatusCode, redirect};
use rustls::{ClientConfig, RootCertStore};
use vltava_transport::{
    ClientTls, ClientTlsOptions, WebAddress, WebOptions, explain_tls_error, tls_provider,
};

const REDIRECTS_MAX: usize = 5;
/// Some web application firewalls refuse a request without one.
const USER_AGENT: &str = concat!("vltava/", env!("CARGO_PKG_VERSION"));
/// Kubernetes serves its keys only as `application/jwk-set+json`.
const ACCEPTED_TYPES: &str = "application/json, application/jwk-set+json, */*;q=0.1";

pub struct WebClient {
    options: WebOptions,
    tls: OnceLock<ClientTls>,
}

/// The default is a GET.
#[derive(Default)]
pub struct WebRequest<'a> {
    pub method: Method,
    /// The value of the `authorization` header.
    pub authorization: Option<&'a str>,
    /// The name of a further header, which is sent with the value `true`.
    pub flag_header: Option<&'static str>,
    pub body: Option<Bytes>,
    /// Whether the body is a form instead of JSON.
    pub is_form: bool,
}

#[derive(Clone, Debug)]
pub struct WebResponse {
    pub status: u16,
    /// The header `Retry-After`, if it has a number of seconds.
    pub retry_after: Option<Duration>,
    pub body: Bytes,
}

/// No error quotes a path, because that of a webhook is a secret.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    #[error("{0}")]
    Connect(String),
    #[error("TLS failed: {0}")]
    Tls(String),
    #[error("the server's response is not HTTP: {0}")]
    Http(String),
    #[error("the server answers {0}")]
    Status(StatusCode),
    #[error("the response is truncated: {0}")]
    Truncated(String),
    #[error("the response exceeds {0} bytes")]
    TooLarge(usize),
    #[error("the server redirects {0}: configure the final URL")]
    Redirect(&'static str),
}

impl WebClient {
    pub fn new(options: WebOptions) -> Self {
        Self { options, tls: OnceLock::new() }
    }

    /// Gets a document of at most `bytes_max` bytes.
    pub async fn get(
        &self,
        address: &WebAddress,
        authorization: Option<&str>,
        bytes_max: usize,
    ) -> Result<Bytes, WebError> {
        let response = self.follow(address, &WebRequest { authorization, ..WebRequest::default() }).await?;
        match response.status() {
            StatusCode::OK => read_body(response, bytes_max).await,
            status => Err(WebError::Status(status)),
        }
    }

    /// Any status from 200 to 299 is a success.
    pub async fn post_json(&self, address: &WebAddress, document: Bytes) -> Result<(), WebError> {
        let request = WebRequest { method: Method::POST, body: Some(document), ..WebRequest::default() };
        let status = self.follow(address, &request).await?.status();
        status.is_success().then_some(()).ok_or(WebError::Status(status))
    }

    /// Returns the response whatever its status, for APIs that explain their errors in the body.
    pub async fn exchange(
        &self,
        address: &WebAddress,
        request: WebRequest<'_>,
        bytes_max: usize,
    ) -> Result<WebResponse, WebError> {
        let response = self.follow(address, &request).await?;
        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(WebResponse {
            status: response.status().as_u16(),
            retry_after: seconds.map(Duration::from_secs),
            body: read_body(response, bytes_max).await?,
        })
    }

    async fn follow(&self, first: &WebAddress, request: &WebRequest<'_>) -> Result<Response, WebError> {
        let mut address = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            let response = Box::pin(self.send(&address, request, address.has_origin_of(first))).await?;
            let is_followed = request.method == Method::GET && response.status().is_redirection();
            let Some(location) = response.headers().get(LOCATION).filter(|_| is_followed) else {
                return Ok(response);
            };
            let url = location.to_str().ok().and_then(|location| response.url().join(location).ok());
            let next = url.and_then(|url| url.as_str().parse().ok()).filter(WebAddress::is_https);
            address = next.ok_or(WebError::Redirect("to a URL without HTTPS"))?;
        }
        Err(WebError::Redirect("too often"))
    }

    async fn send(
        &self,
        address: &WebAddress,
        request: &WebRequest<'_>,
        has_credentials: bool,
    ) -> Result<Response, WebError> {
        let tls = if address.is_https() { self.tls(has_credentials).await? } else { unused_tls() };
        let mut client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .redirect(redirect::Policy::none())
            .no_proxy()
            .http1_only()
            .user_agent(USER_AGENT);
        let explain = |error| self.explain(error);
        if let Some(proxy) = &self.options.proxy {
            client = client.proxy(Proxy::all(proxy.url()).map_err(explain)?);
        }
        let mut builder = client
            .build()
            .map_err(explain)?
            .request(request.method.clone(), address.to_string())
            .header(reqwest::header::ACCEPT, ACCEPTED_TYPES);
        if let Some(authorization) = request.authorization.filter(|_| has_credentials) {
            builder = builder.header(AUTHORIZATION, authorization);
        }
        if let Some(name) = request.flag_header {
            builder = builder.header(name, "true");
        }
        if let Some(body) = &request.body {
            let kind = if request.is_form { "application/x-www-form-urlencoded" } else { "application/json" };
            builder = builder.header(CONTENT_TYPE, kind).body(body.clone());
        }
        builder.send().await.map_err(explain)
    }

    /// Rereads changed files, because a node outlives its certificates.
    async fn tls(&self, has_credentials: bool) -> Result<ClientConfig, WebError> {
        let WebOptions { truststore, keystore, .. } = self.options.clone();
        let loaded = self.tls.get().cloned();
        let load = tokio::task::spawn_blocking(move || match loaded {
            Some(tls) => tls.refresh().map(|_| tls),
            None => ClientTls::new(ClientTlsOptions { keystore, truststore, check_name: true }),
        });
        let tls = load.await.map_err(|error| WebError::Connect(error.to_string()))?;
        let tls = tls.map_err(|error| WebError::Tls(error.to_string()))?;
        let mut config = ClientConfig::clone(&self.tls.get_or_init(|| tls).config());
        if !has_credentials {
            config.client_auth_cert_resolver = unused_tls().client_auth_cert_resolver;
        }
        Ok(config)
    }

    fn explain(&self, error: reqwest::Error) -> WebError {
        let error = error.without_url();
        let cause = root_cause(&error);
        match cause.downcast_ref::<rustls::Error>() {
            _ if !error.is_connect() && !error.is_builder() => WebError::Http(cause.to_string()),
            Some(cause) => WebError::Tls(explain_tls_error(cause)),
            None if self.options.proxy.is_some() => WebError::Connect(format!("through the proxy: {cause}")),
            None => WebError::Connect(cause.to_string()),
        }
    }
}

/// Trusts nobody and has no certificate. Without it, the library would load the system's CAs even for plain HTTP.
fn unused_tls() -> ClientConfig {
    ClientConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for TLS 1.2 and 1.3")
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth()
}

/// The library's own message says only that the request failed.
fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    // The source of an I/O error skips the error that it wraps.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => root_cause(wrapped),
        None => error.source().map_or(error, root_cause),
    }
}

async fn read_body(mut response: Response, bytes_max: usize) -> Result<Bytes, WebError> {
    let truncated = |error: reqwest::Error| WebError::Truncated(root_cause(&error.without_url()).to_string());
    let mut body = BytesMut::new();
    while let Some(chunk) = response.chunk().await.map_err(truncated)? {
        if body.len() + chunk.len() > bytes_max {
            return Err(WebError::TooLarge(bytes_max));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.freeze())
}
