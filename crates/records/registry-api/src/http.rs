//! The API over HTTP: authentication, content types, and bodies that are bounded in size and time.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{ConnectInfo, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use http_body_util::BodyExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use vltava_access::{Caller, HttpLoginError, ListenerAccess};
use vltava_model::host_header;
use vltava_node::http::Peer;
use vltava_registry::{Error, ErrorCode, Store};
use vltava_schemas::SchemaEngine;

use crate::api::{body_too_large, overloaded};
use crate::handler::Request;
use crate::route::Target;
use crate::views::Dialect;
use crate::{Api, ApiResponse, BODY_BYTES_MAX, ClusterIdSource, Observer};

/// In the order of preference for responses.
const JSON_TYPES: [&str; 3] =
    ["application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"];
static ACCEPT_UNKNOWN: HeaderName = HeaderName::from_static("confluent-accept-unknown-properties");

const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// For the bodies of all requests in progress.
const BODY_MEMORY_BYTES: usize = 64 << 20;

pub struct ApiOptions {
    pub store: Arc<dyn Store>,
    pub engine: Arc<SchemaEngine>,
    pub access: ListenerAccess,
    /// The only names that requests may have in `Host`, beside `localhost` and IP addresses; `None` for any.
    pub hosts: Option<Vec<String>>,
    pub cluster_id: ClusterIdSource,
    pub observer: Observer,
}

struct HttpApi {
    api: Api,
    access: ListenerAccess,
    hosts: Option<Vec<String>>,
    body_memory: Semaphore,
}

#[derive(Default)]
struct BufferedBody<'a> {
    bytes: Vec<u8>,
    memory: Option<SemaphorePermit<'a>>,
}

/// The server must provide `ConnectInfo<Peer>`, or certificates and host ACLs have no effect.
pub fn router(options: ApiOptions) -> Router {
    let api = Api::new(options.store, options.engine, options.cluster_id, options.observer);
    let state = HttpApi {
        api,
        access: options.access,
        hosts: options.hosts,
        body_memory: Semaphore::new(BODY_MEMORY_BYTES),
    };
    Router::new().fallback(serve).with_state(Arc::new(state))
}

async fn serve(State(http): State<Arc<HttpApi>>, request: axum::extract::Request) -> Response {
    let (head, body) = request.into_parts();
    let ApiResponse { status, body } =
        http.handle(&head, body).await.unwrap_or_else(|error| http.api.finish(None, Err(error)));
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(response_type(&head.headers)));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if status == 401 {
        headers.insert(
            header::WWW_AUTHENTICATE,
            HeaderValue::from_static("Basic realm=\"vltava\", charset=\"UTF-8\""),
        );
    }
    response
}

impl HttpApi {
    async fn handle(&self, head: &Parts, body: Body) -> Result<ApiResponse, Error> {
        self.check_host(head)?;
        let caller = self.authenticate(head).await?;
        // The body is read before other refusals, because an unread one would close the connection.
        let body = match body.is_end_stream() {
            true => BufferedBody::default(),
            false => tokio::time::timeout(BODY_TIMEOUT, self.read(body)).await.map_err(|_| {
                Error::new(ErrorCode::REQUEST_TIMEOUT, "The request body did not arrive in time.")
            })??,
        };
        let target =
            Target::parse(head.method.as_str(), head.uri.path_and_query().map_or("/", |url| url.as_str()))?;
        if !body.bytes.is_empty() {
            check_content_type(&head.headers)?;
        }
        let dialect = match text(&head.headers, &ACCEPT_UNKNOWN) {
            Some(value) if value.eq_ignore_ascii_case("true") => Dialect::Extended,
            _ => Dialect::Classic,
        };
        Ok(self.api.respond(Request { caller: &caller, target: &target, body: &body.bytes, dialect }).await)
    }

    /// Browsers always name the host.
    fn check_host(&self, head: &Parts) -> Result<(), Error> {
        let host = text(&head.headers, &header::HOST).or(head.uri.authority().map(|it| it.as_str()));
        match self.hosts.as_ref().zip(host) {
            Some((own, host)) if !host_header::is_own(host, own) => Err(Error::new(
                ErrorCode::FORBIDDEN,
                format!(
                    "`{host}` is not a name of this node: use its IP address, or a name in its advertised.listeners."
                ),
            )),
            _ => Ok(()),
        }
    }

    async fn authenticate(&self, head: &Parts) -> Result<Caller, Error> {
        let peer = head.extensions.get::<ConnectInfo<Peer>>().map(|info| &info.0);
        let certificate = peer.and_then(|peer| peer.certificate.as_deref());
        let address = peer.and_then(|peer| peer.address);
        self.access.http_caller(head.headers.get(header::AUTHORIZATION), certificate, address).await.map_err(
            |error| {
                let code = match error {
                    HttpLoginError::Unavailable => ErrorCode::UNAVAILABLE,
                    HttpLoginError::Missing | HttpLoginError::Refused(_) => ErrorCode::UNAUTHENTICATED,
                };
                Error::new(code, format!("Authentication failed: {error}."))
            },
        )
    }

    /// Memory is charged as bytes arrive, so that an announced length reserves nothing.
    async fn read(&self, mut body: Body) -> Result<BufferedBody<'_>, Error> {
        let mut buffered = BufferedBody::default();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| {
                Error::new(ErrorCode::BAD_REQUEST, format!("The request body is incomplete: {error}."))
            })?;
            let Ok(data) = frame.into_data() else { continue };
            if buffered.bytes.len() + data.len() > BODY_BYTES_MAX {
                drop(buffered);
                discard(body).await;
                return Err(body_too_large());
            }
            let memory = self.body_memory.try_acquire_many(data.len() as u32).map_err(|_| overloaded())?;
            match &mut buffered.memory {
                Some(held) => held.merge(memory),
                None => buffered.memory = Some(memory),
            }
            buffered.bytes.extend_from_slice(&data);
        }
        Ok(buffered)
    }
}

/// Most clients read the response only after sending everything, and would otherwise see a broken connection.
async fn discard(mut body: Body) {
    let mut size = 0;
    while size < BODY_MEMORY_BYTES
        && let Some(Ok(frame)) = body.frame().await
    {
        size += frame.data_ref().map_or(0, |data| data.len());
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

fn response_type(headers: &HeaderMap) -> &'static str {
    let accepted = text(headers, &header::ACCEPT).unwrap_or_default();
    JSON_TYPES.into_iter().find(|name| accepted.contains(name)).unwrap_or(JSON_TYPES[0])
}

/// This also refuses every body that a browser lets a page send to another site without a preflight request.
fn check_content_type(headers: &HeaderMap) -> Result<(), Error> {
    let is_supported = match text(headers, &header::CONTENT_TYPE) {
        Some(value) => {
            let name = value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
            JSON_TYPES.contains(&name.as_str()) || name == "application/octet-stream"
        }
        None => !headers.contains_key(header::ORIGIN),
    };
    if is_supported {
        return Ok(());
    }
    let message = "HTTP 415 Unsupported Media Type. Send the header Content-Type: application/json.";
    Err(Error::new(ErrorCode::UNSUPPORTED_MEDIA_TYPE, message))
}
