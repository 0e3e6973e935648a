//! The HTTP listener: `/health/live`, `/health/ready`, `/metrics`, and the console's pages if there is a
//! console. Shows what others report, and leaves decisions about access to them.

mod connections;

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use vltava_transport::{ConnectionLimits, Incoming, Listener};

pub use self::connections::Peer;
use self::connections::{CONNECTIONS_MAX, Connections};
use crate::health::Health;
use crate::metrics::Metrics;

/// The content of the pages.
#[derive(Clone, Debug)]
pub struct Pages {
    pub health: Health,
    pub metrics: Metrics,
    /// Decides who may see `/metrics`; `None` for everybody.
    pub metrics_check: Option<AccessCheck>,
    /// The pages at `/` and below. They check access by themselves.
    pub console: Option<Router>,
}

/// Decides about a client by its connection and the `authorization` header of its request.
#[derive(Clone)]
pub struct AccessCheck(Arc<dyn Fn(Peer, Option<String>) -> CheckFuture + Send + Sync>);

type CheckFuture = Pin<Box<dyn Future<Output = Result<PageFilter, AccessDenial>> + Send>>;

/// Reduces a page to what an admitted client may see.
pub type PageFilter = Box<dyn FnOnce(String) -> String + Send>;

/// Why a client may not see a page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccessDenial {
    /// The client is not authenticated, or its credentials are wrong.
    Unauthenticated,
    /// The client has sent credentials for this SASL mechanism, which is not enabled.
    MechanismDisabled(&'static str),
    /// The client is authenticated, but has no permission.
    Forbidden,
    /// This can't be decided at the moment: the client has to try again.
    Unavailable,
}

impl AccessCheck {
    /// Calls `check` for each request.
    pub fn new<F>(check: impl Fn(Peer, Option<String>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<PageFilter, AccessDenial>> + Send + 'static,
    {
        Self(Arc::new(move |peer, authorization| Box::pin(check(peer, authorization))))
    }
}

impl fmt::Debug for AccessCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AccessCheck")
    }
}

/// Serves until `stop` completes.
pub async fn serve(
    listener: Listener,
    pages: Pages,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let incoming = listener.incoming(ConnectionLimits::new(CONNECTIONS_MAX));
    serve_router(incoming, CONNECTIONS_MAX, router(pages), stop).await
}

/// Serves any routes, which get a [`Peer`] as their `ConnectInfo`. At `connections_max`, a new connection replaces
/// the one that has been idle the longest.
pub async fn serve_router(
    incoming: Incoming,
    connections_max: usize,
    router: Router,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let service = router.into_make_service_with_connect_info::<Peer>();
    axum::serve(Connections::new(incoming, connections_max), service).with_graceful_shutdown(stop).await
}

fn router(mut pages: Pages) -> Router {
    let others = pages.console.take().unwrap_or_else(|| Router::new().route("/", get(index)));
    Router::new()
        .route("/health/live", get(live))
        .route("/health/ready", get(ready))
        .route("/metrics", get(metrics))
        .fallback(not_found)
        .with_state(pages)
        .merge(others)
}

async fn index() -> Response {
    let console =
        "the console is off on this node: `console.enable = true` in its config file serves it here";
    text(StatusCode::OK, format!("{console}\n{INDEX}"))
}

async fn not_found() -> Response {
    text(StatusCode::NOT_FOUND, format!("no such page; {INDEX}"))
}

const INDEX: &str = "there are /health/live, /health/ready and /metrics\n";

/// The response itself shows that the process is alive.
async fn live() -> Response {
    json(StatusCode::OK, r#"{"live":true}"#.to_owned())
}

async fn ready(State(pages): State<Pages>) -> Response {
    let report = pages.health.report();
    let status = match report.ready {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    match serde_json::to_string(&report) {
        Ok(body) => json(status, body),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

async fn metrics(
    State(pages): State<Pages>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Response {
    let mut filter: PageFilter = Box::new(|page| page);
    if let Some(AccessCheck(check)) = &pages.metrics_check {
        let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        match check(peer, authorization.map(str::to_owned)).await {
            Ok(of_client) => filter = of_client,
            Err(AccessDenial::Unauthenticated) => {
                return unauthorized(
                    "log in with a user's name and password, a token, or a certificate\n".to_owned(),
                );
            }
            Err(AccessDenial::MechanismDisabled(mechanism)) => {
                return unauthorized(format!(
                    "these credentials need the mechanism {mechanism}: to enable it for /metrics only, add it to \
                     `listener.name.http.sasl.enabled.mechanisms` in the node's config file\n"
                ));
            }
            Err(AccessDenial::Forbidden) => {
                let advice = "this user may not describe the cluster\n".to_owned();
                return text(StatusCode::FORBIDDEN, advice);
            }
            Err(AccessDenial::Unavailable) => {
                let advice = "logins can't be checked now: try again\n".to_owned();
                return text(StatusCode::SERVICE_UNAVAILABLE, advice);
            }
        }
    }
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], filter(pages.metrics.render()))
        .into_response()
}

fn json(status: StatusCode, mut body: String) -> Response {
    body.push('\n');
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

fn unauthorized(advice: String) -> Response {
    let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"vltava\", charset=\"UTF-8\"")];
    (challenge, text(StatusCode::UNAUTHORIZED, advice)).into_response()
}

fn text(status: StatusCode, body: String) -> Response {
    (status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], body).into_response()
}

#[cfg(test)]
mod tests;
