//! The `Queue` service: this broker is a member of a share group for a worker that has no client library. It uses the
//! service `ShareGroup` of the coordinator and the leaders, as any client would, and checks the worker's permissions itself.
//!
//! | module | contents |
//! |---|---|
//! | [`worker`] | one stream: its jobs, and what the worker says of them |
//! | [`jobs`] | the records that the worker holds, or has no room for yet |
//! | [`job_memory`] | the memory for jobs that have not been sent |
//! | [`turns`] | which leaders are asked for records |
//! | [`leader`] | the share session at one leader |
//! | [`acknowledgements`], [`linger`] | what is sent to a leader together, and when |
//! | [`membership`] | heartbeats |
//! | [`setup`] | the configs and the dead-letter topic of a new group |

mod acknowledgements;
mod job_memory;
mod jobs;
mod leader;
mod linger;
mod membership;
mod setup;
mod turns;
mod worker;

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::log::BoxStream;
use vltava_broker_grpc::share::messages::invalid;
use vltava_broker_grpc::{budgeted, caller_of};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::status::from_refusal;
use vltava_proto::v1::queue_server::Queue;
use vltava_proto::v1::work_request::Action;
use vltava_proto::v1::{WorkRequest, WorkResponse};

use self::worker::Worker;

/// Responses that may wait for the connection, and so share one write.
const OUT_QUEUE: usize = 256;

#[derive(Clone)]
pub struct QueueService {
    state: Arc<BrokerState>,
    /// One permit for each stream.
    streams: Arc<Semaphore>,
}

impl QueueService {
    pub fn new(state: Arc<BrokerState>) -> Self {
        let max = state.options.groups.share_sessions_max.min(Semaphore::MAX_PERMITS);
        Self { state, streams: Arc::new(Semaphore::new(max)) }
    }
}

#[tonic::async_trait]
impl Queue for QueueService {
    type WorkStream = BoxStream<WorkResponse>;

    async fn work(
        &self,
        request: Request<Streaming<WorkRequest>>,
    ) -> Result<Response<Self::WorkStream>, Status> {
        let caller = caller_of(&request);
        let mut inbound = request.into_inner();
        let Some(Action::Join(join)) = inbound.message().await?.and_then(|first| first.action) else {
            return Err(from_refusal(invalid("the first message must be a join")));
        };
        let permit = self.streams.clone().try_acquire_owned().map_err(|_| {
            let max = self.state.options.groups.share_sessions_max;
            let message = format!("the broker has {max} workers: see group.share.max.share.sessions");
            from_refusal(Refusal::new(ErrorCode::ShareSessionLimitReached, message))
        })?;
        let (out, responses) = mpsc::channel(OUT_QUEUE);
        let group = join.group_id.clone();
        let memory = budgeted::memory(&self.state.memory.relay_responses, &caller);
        let worker = Worker::join(self.state.clone(), caller, memory.clone(), join, out)
            .await
            .map_err(from_refusal)?;
        let dead_letter_topic = setup::dead_letter_topic(&self.state, &group).await;
        tokio::spawn(async move {
            worker.run(inbound).await;
            drop(permit);
        });
        let mut response = budgeted::stream(memory, ReceiverStream::new(responses));
        if let Ok(name) = dead_letter_topic.as_deref().unwrap_or_default().parse() {
            response.metadata_mut().insert("vltava-dead-letter-topic", name);
        }
        Ok(response)
    }
}
