//! Subscribe: a consumer group member that is bound to a stream on the group's coordinator.
//!
//! Only the coordinator serves the stream: a new assignment reaches the client at once, and no second broker
//! can fail between them. To the group it is a member like those of Kafka's newer clients (KIP-848).
//!
//! | module | contents |
//! |---|---|
//! | [`member`] | the member: heartbeats, assignments, commits |
//! | [`owned_partitions`] | the client's partitions: assigned, revoked, released |
//! | [`batches`] | the response stream, which sends messages in batches |
//! | [`streams`] | the current stream of each member, when clients reconnect |

mod batches;
mod member;
mod owned_partitions;
mod streams;

use std::sync::Arc;

use tonic::{Request, Response, Status, Streaming};
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::status;
use vltava_proto::v1::consumer_group_server::ConsumerGroup;
use vltava_proto::v1::subscribe_request::Action;
use vltava_proto::v1::{ErrorAction, ErrorDetail, SubscribeRequest, SubscribeResponse};

use self::batches::BatchedStream;
use self::member::Member;
use self::streams::MemberStreams;
use super::caller;

/// The service for members of consumer groups.
#[derive(Clone)]
pub struct ConsumerGroupService {
    groups: Arc<GroupCoordinators>,
    streams: Arc<MemberStreams>,
}

impl ConsumerGroupService {
    pub fn new(groups: Arc<GroupCoordinators>) -> Self {
        Self { groups, streams: Arc::default() }
    }
}

/// The status that ends a stream. It says to retry if subscribing again restores the membership, whatever the
/// code means to Kafka's clients. If another process has the member's name, its exit may just not be known
/// yet.
fn end_status(refusal: Refusal) -> Status {
    let is_retriable = matches!(
        refusal.code,
        ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::UnreleasedInstanceId
    );
    let mut detail = ErrorDetail::from(refusal);
    if is_retriable {
        detail.action = ErrorAction::Retry.into();
    }
    status::from_detail(detail)
}

#[tonic::async_trait]
impl ConsumerGroup for ConsumerGroupService {
    type SubscribeStream = BatchedStream<SubscribeResponse>;

    async fn subscribe(
        &self,
        request: Request<Streaming<SubscribeRequest>>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let caller = caller::client_of(&request)?;
        let mut inbound = request.into_inner();
        let first = inbound.message().await?.and_then(|first| first.action);
        let Some(Action::Join(join)) = first else {
            return Err(status::status(ErrorCode::InvalidRequest, "the first message must say what to join"));
        };
        let groups = self.groups.clone();
        let streams = self.streams.clone();
        // In its own task, so that the member leaves the group normally if the client disconnects meanwhile.
        let joining = tokio::spawn(async move {
            let (member, lease) = Member::join(groups, &streams, caller, join).await?;
            Ok::<_, Refusal>(member.spawn(lease, inbound))
        });
        let joined = joining.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        Ok(Response::new(BatchedStream::new(joined.map_err(end_status)?)))
    }
}
