//! Passes a call on to a broker that its sender cannot reach: see [`vltava_broker_core::peers::detour`].
//!
//! Messages are not decoded, and flow control holds back the sender while the receiver does not read. The metadata
//! that names the original caller is passed on too, so the destination decides as it would without the detour.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::Frame;
use tonic::body::Body;
use tonic::codegen::http::header::USER_AGENT;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower_service::Service;
use vltava_broker_core::peers::Slot;
use vltava_broker_core::peers::detour::{self, Detour};
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::status;

#[derive(Clone)]
pub struct DetourService(pub Arc<BrokerState>);

impl NamedService for DetourService {
    const NAME: &'static str = detour::SERVICE;
}

impl Service<Request<Body>> for DetourService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let state = self.0.clone();
        Box::pin(async move {
            let response = pass_on(&state, request).await;
            Ok(response.unwrap_or_else(|refusal| status::from_refusal(refusal).into_http()))
        })
    }
}

async fn pass_on(state: &BrokerState, mut request: Request<Body>) -> Result<Response<Body>, Refusal> {
    let invalid = || Refusal::new(ErrorCode::InvalidRequest, "the request is not a valid detour");
    let sender = std::mem::take(request.extensions_mut()).remove::<Caller>().ok_or_else(invalid)?;
    // The call continues with this node's permissions. Whoever may alter the cluster can grant itself those anyway.
    for operation in [Operation::ClusterAction, Operation::Alter] {
        authorise(&sender, operation, &Resource::Cluster)?;
    }
    let Detour { destination, lane, method } = Detour::parse(request.uri().path()).ok_or_else(invalid)?;
    *request.uri_mut() = method;
    request.headers_mut().remove(USER_AGENT);
    let slot = state.peers.slot(destination, None, lane)?;
    let mut channel = slot.channel();
    let report = |error: tonic::transport::Error| slot.report(&Status::from_error(Box::new(error)));
    poll_fn(|context| channel.poll_ready(context)).await.map_err(report)?;
    let response = channel.call(request).await.map_err(report)?;
    // The sender would take an error without details for one of this broker.
    if let Some(status) = Status::from_header_map(response.headers())
        && status.code() != Code::Ok
        && status.details().is_empty()
    {
        return Err(slot.report(&status));
    }
    Ok(response.map(|body| Body::new(DetourBody { body, _slot: slot })))
}

/// A response that keeps its place on the connection to the destination.
struct DetourBody {
    body: Body,
    _slot: Slot,
}

impl http_body::Body for DetourBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
