//! The `ShareGroup` service, for members of share groups.
//!
//! | module | contents |
//! |---|---|
//! | [`heartbeat`] | joins, stays and leaves, at the coordinator |
//! | [`stream`] | a share session that is bound to a stream, at a leader |
//! | [`messages`] | converts acknowledgements and records |

pub(super) mod heartbeat;
pub(super) mod messages;
mod stream;

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use vltava_broker_services::queues::Queues;
use vltava_proto::v1::share_group_server::ShareGroup;
use vltava_proto::v1::{
    ShareConsumeRequest, ShareConsumeResponse, ShareHeartbeatRequest, ShareHeartbeatResponse,
};
use vltava_transport::ResponseGuards;

use super::caller_of;
use super::log::{BoxStream, with_guards};

#[derive(Clone)]
pub struct ShareGroupService {
    queues: Arc<Queues>,
    /// One permit for each stream.
    sessions: Arc<Semaphore>,
}

impl ShareGroupService {
    pub fn new(queues: Arc<Queues>) -> Self {
        let max = queues.state.options.groups.share_sessions_max.min(Semaphore::MAX_PERMITS);
        Self { queues, sessions: Arc::new(Semaphore::new(max)) }
    }
}

#[tonic::async_trait]
impl ShareGroup for ShareGroupService {
    type ConsumeStream = BoxStream<ShareConsumeResponse>;

    async fn heartbeat(
        &self,
        request: Request<ShareHeartbeatRequest>,
    ) -> Result<Response<ShareHeartbeatResponse>, Status> {
        unary!(&self.queues.groups, request, heartbeat::heartbeat)
    }

    async fn consume(
        &self,
        request: Request<Streaming<ShareConsumeRequest>>,
    ) -> Result<Response<Self::ConsumeStream>, Status> {
        let caller = caller_of(&request);
        let responses = stream::serve(&self.queues, &self.sessions, caller, request.into_inner()).await?;
        let guards = ResponseGuards::default();
        let stream_guards = guards.clone();
        let responses = ReceiverStream::new(responses).map(move |budgeted| {
            let (event, permit) = budgeted?;
            stream_guards.attach(permit);
            Ok(ShareConsumeResponse { event: Some(event) })
        });
        Ok(with_guards(guards, Box::pin(responses) as Self::ConsumeStream))
    }
}
