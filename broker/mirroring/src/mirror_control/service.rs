//! The `MirrorAdmin` and `MirrorPeer` services.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_grpc::unary;
use vltava_proto::v1::mirror_admin_server::MirrorAdmin;
use vltava_proto::v1::mirror_peer_server::MirrorPeer;
use vltava_proto::v1::*;

use super::{MirrorControl, demotion, describe, peer_tasks, promotion, resync, settings, undo};

/// Like `unary!`, but finishes even if the client goes away, so that Ctrl-C leaves no cutover half done.
macro_rules! to_completion {
    ($service:ident, $request:ident, $handler:path) => {{
        let control = $service.0.clone();
        match tokio::spawn(Box::pin(async move { unary!(&control, $request, $handler) })).await {
            Ok(response) => response,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(Status::unavailable("the broker is stopping")),
        }
    }};
}

#[derive(Clone)]
pub struct MirrorService(pub Arc<MirrorControl>);

#[tonic::async_trait]
impl MirrorAdmin for MirrorService {
    async fn list_mirrors(
        &self,
        request: Request<ListMirrorsRequest>,
    ) -> Result<Response<ListMirrorsResponse>, Status> {
        unary!(&self.0, request, describe::list)
    }

    async fn describe_mirror(
        &self,
        request: Request<DescribeMirrorRequest>,
    ) -> Result<Response<MirrorDescription>, Status> {
        unary!(&self.0, request, describe::describe)
    }

    async fn put_mirror(&self, request: Request<PutMirrorRequest>) -> Result<Response<MirrorChange>, Status> {
        unary!(&self.0, request, settings::put)
    }

    async fn delete_mirror(
        &self,
        request: Request<DeleteMirrorRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        unary!(&self.0, request, settings::delete)
    }

    async fn pause_mirror(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        unary!(&self.0, request, settings::pause)
    }

    async fn resume_mirror(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        unary!(&self.0, request, settings::resume)
    }

    async fn promote_mirror(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        to_completion!(self, request, promotion::promote)
    }

    async fn fail_over_mirror(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        to_completion!(self, request, promotion::fail_over)
    }

    async fn demote_topics(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        unary!(&self.0, request, demotion::demote)
    }

    async fn revoke_demotion(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        unary!(&self.0, request, undo::revoke_demotion)
    }

    async fn cancel_promotion(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        unary!(&self.0, request, undo::cancel_promotion)
    }

    async fn reopen_topics(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        unary!(&self.0, request, undo::reopen_topics)
    }

    async fn resync_mirror(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        to_completion!(self, request, resync::resync)
    }

    async fn truncate_mirror(
        &self,
        request: Request<MirrorTopicsRequest>,
    ) -> Result<Response<MirrorChange>, Status> {
        to_completion!(self, request, resync::truncate)
    }
}

#[tonic::async_trait]
impl MirrorPeer for MirrorService {
    async fn check_mirror_source(
        &self,
        request: Request<CheckMirrorSourceRequest>,
    ) -> Result<Response<CheckMirrorSourceResponse>, Status> {
        unary!(&self.0, request, peer_tasks::check_source)
    }

    async fn run_mirror_task(
        &self,
        request: Request<MirrorTaskRequest>,
    ) -> Result<Response<MirrorTaskResponse>, Status> {
        unary!(&self.0, request, peer_tasks::run_task)
    }

    async fn run_cut_step(
        &self,
        request: Request<CutStepRequest>,
    ) -> Result<Response<CutStepResponse>, Status> {
        unary!(&self.0, request, resync::run_cut_step)
    }
}
