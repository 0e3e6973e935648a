//! A subscriber's stream to its group's coordinator.
//!
//! It is never reopened. The newest stream of a member replaces the others, so a broker that reconnected after a
//! pause would take the membership back from the one at which the client has resumed. The client resubscribes instead.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, target};
use vltava_broker_core::retry::Retry;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::requests as groups;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_coordinator::GroupId;
use vltava_model::{ErrorCode, Refusal, TopicPartition};
use vltava_proto::pubsub::Join;
use vltava_proto::v1::subscribe_request::Action;
use vltava_proto::v1::subscribe_response::Event;
use vltava_proto::v1::{JoinGroup, SubscribeRequest, SubscribeResponse};

use crate::relay::{self, RelayedStream};

/// How long the coordinator keeps a member whose stream has broken.
const SESSION_TIMEOUT: Duration = Duration::from_secs(8);
/// The first group of a cluster waits for `__consumer_offsets`, and any group for an election.
const JOIN_RETRY_TIME: Duration = Duration::from_secs(10);

/// For how long after a commit no coordinator can expire the member. A new coordinator applies the group's own
/// session timeout, which may be configured to be shorter.
pub fn lease_duration(state: &BrokerState) -> Duration {
    let options = &state.options.groups;
    let (minimum, _) = &options.allowed;
    let shortest =
        options.settings.consumer.session_timeout.min(minimum.session_timeout.unwrap_or(Duration::MAX));
    SESSION_TIMEOUT.min(shortest) / 2
}

pub struct GroupMembership {
    state: Arc<BrokerState>,
    /// The partition of `__consumer_offsets` whose leader is the coordinator.
    partition: TopicPartition,
    /// Bounded by the ledger, which waits for one commit before it sends the next.
    requests: mpsc::UnboundedSender<Action>,
    responses: RelayedStream<SubscribeResponse>,
}

impl GroupMembership {
    /// The caller releases revoked partitions within `release_timeout`.
    pub async fn join(
        state: &Arc<BrokerState>,
        client: &Caller,
        join: &Join,
        release_timeout: Duration,
    ) -> Result<Self, Refusal> {
        let join = JoinGroup {
            group_id: join.group.clone(),
            topics: join.topics.clone(),
            member_id: join.member_id.clone(),
            client_id: join.client_id.clone(),
            session_timeout_ms: SESSION_TIMEOUT.as_millis() as u32,
            rebalance_timeout_ms: (release_timeout + SESSION_TIMEOUT).as_millis() as u32,
            ..JoinGroup::default()
        };
        Retry::within(JOIN_RETRY_TIME).run(|| Self::open(state, client, join.clone())).await.map_err(explain)
    }

    async fn open(state: &Arc<BrokerState>, client: &Caller, join: JoinGroup) -> Result<Self, Refusal> {
        let group = GroupId::from(join.group_id.clone());
        let node = groups::coordinator(state, &Caller::node(), &group).await?;
        let partition = OFFSETS
            .partition(&state.image(), group.as_str())
            .ok_or_else(|| groups::not_coordinator(state, &group))?;
        let (requests, actions) = mpsc::unbounded_channel();
        let actions = tokio_stream::once(Action::Join(join)).chain(UnboundedReceiverStream::new(actions));
        let request =
            relay::request_for(client, actions.map(|action| SubscribeRequest { action: Some(action) }));
        let call = async |route: Route| route.consumer_group().subscribe(request).await;
        let responses =
            target::while_leader(state, partition, node, RelayedStream::open(state, node, call)).await?;
        Ok(Self { state: state.clone(), partition, requests, responses })
    }

    pub fn send(&self, actions: impl IntoIterator<Item = Action>) {
        for action in actions {
            // If the stream has ended, `receive` reports why.
            let _ = self.requests.send(action);
        }
    }

    /// Fails if the membership is lost or a commit has failed. It is cancel safe.
    pub async fn receive(&mut self) -> Result<Option<Event>, Refusal> {
        let node = self.responses.node;
        let response =
            target::while_leader(&self.state, self.partition, node, self.responses.receive()).await;
        let event = response.map_err(explain)?.event;
        if let Some(Event::Committed(commit)) = &event
            && let Some(error) = commit.partitions.iter().find_map(|it| it.error.clone())
        {
            return Err(error.into());
        }
        Ok(event)
    }
}

fn explain(refusal: Refusal) -> Refusal {
    match refusal.code {
        ErrorCode::NotLeaderOrFollower | ErrorCode::NotCoordinator => Refusal::new(
            ErrorCode::NotCoordinator,
            "the group's coordinator has moved: subscribe again with the same member_id",
        ),
        ErrorCode::FencedInstanceId => Refusal::new(
            refusal.code,
            "another stream has subscribed with this member_id: give each subscriber its own",
        ),
        _ => refusal,
    }
}
