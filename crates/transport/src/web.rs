//! Single HTTP requests to servers outside the cluster, each on a connection of its own.

use std::fmt;
use std::io;
use std::pin::pin;
use std::str::FromStr;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::http::uri::{Authority, Scheme};
use hyper::{Method, Request, Response, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;

use crate::Dialer;

const JSON: &str = "application/json";

/// An `http` or `https` URL with a host, and without a user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WebAddress {
    url: Uri,
    server: Authority,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a URL must be https://HOST/PATH or http://HOST/PATH, without credentials")]
pub struct InvalidWebAddress;

pub struct WebRequest<'a> {
    pub method: Method,
    /// The value of the `authorization` header.
    pub authorization: Option<&'a str>,
    /// The name of a further header, which is sent with the value `true`.
    pub flag_header: Option<&'static str>,
    /// A JSON body.
    pub document: Option<Bytes>,
}

#[derive(Clone, Debug)]
pub struct WebResponse {
    pub status: u16,
    pub body: Bytes,
}

/// Why a request failed. Redirections are not followed.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the server's response is not HTTP: {0}")]
    Http(#[from] hyper::Error),
    #[error("the server answers {0}")]
    Status(StatusCode),
    #[error("the response is truncated, or exceeds {0} bytes: {1}")]
    Body(usize, Box<dyn std::error::Error + Send + Sync>),
}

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
    /// Whether requests need a dialer with TLS.
    pub fn is_https(&self) -> bool {
        self.url.scheme() == Some(&Scheme::HTTPS)
    }

    /// Host and port, without the path, which may be a secret.
    pub fn server(&self) -> &str {
        self.server.as_str()
    }

    /// Gets a JSON document of at most `bytes_max` bytes.
    pub async fn get_json(&self, dialer: &Dialer, bytes_max: usize) -> Result<Vec<u8>, WebError> {
        self.get_json_as(dialer, None, bytes_max).await
    }

    /// The same, with the header `authorization`.
    pub async fn get_json_as(
        &self,
        dialer: &Dialer,
        authorization: Option<&str>,
        bytes_max: usize,
    ) -> Result<Vec<u8>, WebError> {
        let read = async |response: Response<Incoming>| {
            if response.status() != StatusCode::OK {
                return Err(WebError::Status(response.status()));
            }
            let body = Limited::new(response.into_body(), bytes_max).collect().await;
            Ok(body.map_err(|error| WebError::Body(bytes_max, error))?.to_bytes().into())
        };
        self.send(
            dialer,
            WebRequest { method: Method::GET, authorization, flag_header: None, document: None },
            read,
        )
        .await
    }

    /// Posts a JSON document. Any status from 200 to 299 is a success.
    pub async fn post_json(&self, dialer: &Dialer, document: Bytes) -> Result<(), WebError> {
        let check = async |response: Response<Incoming>| match response.status() {
            status if status.is_success() => Ok(()),
            status => Err(WebError::Status(status)),
        };
        self.send(
            dialer,
            WebRequest {
                method: Method::POST,
                authorization: None,
                flag_header: None,
                document: Some(document),
            },
            check,
        )
        .await
    }

    /// Returns the response whatever its status, for APIs that explain their errors in the body.
    pub async fn exchange(
        &self,
        dialer: &Dialer,
        request: WebRequest<'_>,
        bytes_max: usize,
    ) -> Result<WebResponse, WebError> {
        let read = async |response: Response<Incoming>| {
            let status = response.status().as_u16();
            let body = Limited::new(response.into_body(), bytes_max).collect().await;
            Ok(WebResponse {
                status,
                body: body.map_err(|error| WebError::Body(bytes_max, error))?.to_bytes(),
            })
        };
        self.send(dialer, request, read).await
    }

    async fn send<T, F: Future<Output = Result<T, WebError>>>(
        &self,
        dialer: &Dialer,
        WebRequest { method, authorization, flag_header, document }: WebRequest<'_>,
        read: impl FnOnce(Response<Incoming>) -> F,
    ) -> Result<T, WebError> {
        let port = self.server.port_u16().unwrap_or(if self.is_https() { 443 } else { 80 });
        let stream = dialer.dial(&format!("{}:{port}", self.server.host())).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let type_header = if document.is_some() { header::CONTENT_TYPE } else { header::ACCEPT };
        let path = self
            .url
            .query()
            .map_or_else(|| self.url.path().to_owned(), |query| format!("{}?{query}", self.url.path()));
        let builder =
            flag_header.into_iter().fold(Request::builder(), |request, name| request.header(name, "true"));
        let request = authorization
            .into_iter()
            .fold(builder, |request, value| request.header(header::AUTHORIZATION, value))
            .method(method)
            .uri(path)
            .header(header::HOST, self.server.as_str())
            .header(type_header, JSON)
            .body(Full::new(document.unwrap_or_default()))
            .expect("its parts were read from a URL");
        let mut responding = pin!(async { read(sender.send_request(request).await?).await });
        let mut connection = pin!(connection);
        tokio::select! {
            response = &mut responding => response,
            ended = &mut connection => {
                ended?;
                // The server may have sent the whole response before it closed the connection.
                responding.await
            }
        }
    }
}
