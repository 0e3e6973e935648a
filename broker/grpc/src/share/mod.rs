//! The `ShareGroup` service, for members of share groups.
//!
//! | module | contents |
//! |---|---|
//! | [`heartbeat`] | joins, stays and leaves, at the coordinator |
//! | [`stream`] | a share session that is bound to a stream, at a leader |
//! | [`messages`] | converts acknowledgements and records |

pub mod heartbeat;
pub mod messages;
mod stream;

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use vltava_broker_queues::queues::Queues;
use vltava_proto::v1::share_group_server::ShareGroup;
use vltava_proto::v1::{
    ShareConsumeRequest, ShareConsumeResponse, ShareHeartbeatRequest, ShareHeartbeatResponse,
};

use super::log::BoxStream;
use super::{budgeted, caller_of};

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
        let memory = budgeted::memory(&self.queues.state.memory.responses, &caller);
        let events =
            stream::serve(&self.queues, &self.sessions, caller, memory.clone(), request.into_inner()).await?;
        let responses = ReceiverStream::new(events).map(|budgeted| {
            budgeted.map(|(event, permit)| (ShareConsumeResponse { event: Some(event) }, permit))
        });
        Ok(budgeted::stream(memory, responses))
    }
}
