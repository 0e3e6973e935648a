//! A layer around all services of the gRPC listener that rejects clients while this broker does not serve
//! them.
//!
//! Other brokers, and queries about the cluster's state, are served at any time. Each of those handlers
//! refuses by itself what it can't know.

use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response, header::CONTENT_TYPE};
use tonic::{Code, Status};
use tower_layer::Layer;
use tower_service::Service;
use vltava_broker_core::admission;
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::status;

/// Served at any time: whole packages and services, and single methods.
const ALWAYS_SERVED: &[&str] = &[
    "/grpc.health.",
    "/grpc.reflection.",
    "/vltava.v1.GroupPeer/",
    "/vltava.v1.MirrorPeer/",
    "/vltava.v1.Replica/",
    "/vltava.v1.SchedulePeer/",
    "/vltava.v1.SchemaRegistryPeer/",
    "/vltava.v1.TransactionPeer/",
    // `vltava support-bundle`
    "/vltava.v1.Diagnostics/",
    // `vltava quorum`
    "/vltava.v1.Admin/AddVoter",
    "/vltava.v1.Admin/DescribeQuorum",
    "/vltava.v1.Admin/RemoveVoter",
    // `vltava cluster health`
    "/vltava.v1.Admin/DescribeCluster",
    "/vltava.v1.Admin/DescribeConfigs",
    "/vltava.v1.Admin/DescribeHealing",
    "/vltava.v1.Admin/DescribeLogDirs",
    "/vltava.v1.Admin/DescribeTopics",
    "/vltava.v1.Admin/ListReassignments",
    "/vltava.v1.Condition/",
];

/// Also served while the broker is isolated. The handlers of `Log` refuse what may have moved elsewhere.
const SERVED_IN_ISOLATION: &[&str] = &[
    "/vltava.v1.Log/Append",
    "/vltava.v1.Log/Consume",
    "/vltava.v1.Log/Fetch",
    "/vltava.v1.Log/ListOffsets",
    "/vltava.v1.Log/Metadata",
    "/vltava.v1.Log/Produce",
    // Logins, and the node's console.
    "/vltava.v1.Access/",
    "/vltava.v1.Activity/",
];

fn is_always_served(path: &str) -> bool {
    is_listed(ALWAYS_SERVED, path)
}

fn is_listed(list: &[&str], path: &str) -> bool {
    list.iter().any(|known| match known.ends_with(['.', '/']) {
        true => path.starts_with(known),
        false => path == *known,
    })
}

/// It must wrap the layer that checks logins: no user is known before the metadata is loaded.
#[derive(Clone)]
pub struct AdmissionLayer(Arc<BrokerState>);

impl AdmissionLayer {
    pub fn new(state: Arc<BrokerState>) -> Self {
        Self(state)
    }
}

impl<S> Layer<S> for AdmissionLayer {
    type Service = AdmissionService<S>;

    fn layer(&self, inner: S) -> AdmissionService<S> {
        AdmissionService { state: self.0.clone(), inner }
    }
}

/// Services behind an [`AdmissionLayer`].
#[derive(Clone)]
pub struct AdmissionService<S> {
    state: Arc<BrokerState>,
    inner: S,
}

impl<S, A> Service<Request<A>> for AdmissionService<S>
where
    S: Service<Request<A>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let is_client = !is_always_served(request.uri().path());
        let survives_isolation = is_listed(SERVED_IN_ISOLATION, request.uri().path());
        let is_exempt = survives_isolation && self.state.admission.is_isolated();
        if is_client
            && !is_exempt
            && let Err(refusal) = self.state.admit_client()
        {
            return Box::pin(ready(Ok(status::from_refusal(refusal).into_http())));
        }
        let state = self.state.clone();
        let handling = self.inner.call(request);
        Box::pin(async move {
            let response = handling.await?;
            Ok(match is_client {
                true => response.map(|body| Body::new(ClientBody::new(body, &state, survives_isolation))),
                false => retriable_without_metadata(&state, response),
            })
        })
    }
}

/// Until the metadata is loaded, no password or ACL is known: replaces a denial with a retriable error.
fn retriable_without_metadata(state: &BrokerState, response: Response<Body>) -> Response<Body> {
    let refused = Status::from_header_map(response.headers()).map(|status| status.code());
    match (refused, state.check_metadata(&state.image())) {
        (Some(Code::Unauthenticated | Code::PermissionDenied), Err(unknown)) => {
            status::from_refusal(unknown).into_http()
        }
        _ => response,
    }
}

/// The body of a response to a client. It ends with an error when the broker leaves the cluster or is
/// isolated, since streams would otherwise continue on stale metadata.
struct ClientBody {
    body: Body,
    left: Pin<Box<dyn Future<Output = ()> + Send>>,
    has_ended: bool,
}

impl ClientBody {
    fn new(body: Body, state: &BrokerState, survives_isolation: bool) -> Self {
        let phases = state.admission.phases();
        let left: Pin<Box<dyn Future<Output = ()> + Send>> = match survives_isolation {
            true => Box::pin(admission::wait_until_left(phases)),
            false => Box::pin(admission::wait_until_not_serving(phases)),
        };
        Self { body, left, has_ended: false }
    }
}

impl http_body::Body for ClientBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        // Polled first, so that a busy stream pays nothing for the check: it is pending now and then anyway.
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            return Poll::Ready(frame);
        }
        if self.left.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        self.has_ended = true;
        self.body = Body::empty();
        Poll::Ready(Some(Ok(Frame::trailers(trailers()))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

fn trailers() -> HeaderMap {
    let message = "the broker has left the cluster or is cut off from it: ask another broker";
    let refusal = Refusal::new(ErrorCode::BrokerNotAvailable, message);
    let mut headers = std::mem::take(status::from_refusal(refusal).into_http::<()>().headers_mut());
    headers.remove(CONTENT_TYPE);
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_peers_and_cluster_queries_are_always_served() {
        for path in [
            "/grpc.health.v1.Health/Check",
            "/vltava.v1.Replica/Replicate",
            "/vltava.v1.Admin/DescribeQuorum",
        ] {
            assert!(is_always_served(path), "{path}");
        }
        for path in [
            "/vltava.v1.Log/Metadata",
            "/vltava.v1.Admin/CreateTopics",
            "/vltava.v1.Admin/DescribeQuorums",
            "/",
        ] {
            assert!(!is_always_served(path), "{path}");
        }
    }
}
