//! Sends the heartbeats of a worker, and passes on its partitions.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::requests as groups;
use vltava_broker_grpc::share::messages;
use vltava_coordinator::GroupId;
use vltava_model::{ErrorClass, ErrorCode, Refusal, TopicPartition};
use vltava_proto::v1::{JoinQueue, ShareHeartbeatRequest, ShareHeartbeatResponse};

/// Well below the default session timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The member's partitions, or why it can't be a member.
pub type Assignment = Result<Vec<TopicPartition>, Refusal>;

/// The member leaves when the receiver is dropped. While `is_paused`, it gives up its partitions.
pub fn join(
    state: Arc<BrokerState>,
    join: &JoinQueue,
    is_paused: watch::Receiver<bool>,
) -> watch::Receiver<Assignment> {
    let join = ShareHeartbeatRequest {
        group_id: join.group_id.clone(),
        member_id: match join.member_id.as_str() {
            "" => format!("{:032x}", rand::random::<u128>()),
            own => own.to_owned(),
        },
        topics: join.topics.clone(),
        client_id: join.client_id.clone(),
        ..ShareHeartbeatRequest::default()
    };
    let (assigned, assignment) = watch::channel(Ok(Vec::new()));
    tokio::spawn(async move {
        tokio::select! {
            refusal = stay(&state, &join, &assigned, is_paused) => drop(assigned.send_replace(Err(refusal))),
            // If this fails, the group removes it after its session timeout.
            () = assigned.closed() => drop(heartbeat(&state, ShareHeartbeatRequest { leave: true, ..join }).await),
        }
    });
    assignment
}

async fn heartbeat(
    state: &BrokerState,
    request: ShareHeartbeatRequest,
) -> Result<ShareHeartbeatResponse, Refusal> {
    let coordinator =
        groups::coordinator(state, &Caller::node(), &GroupId::from(request.group_id.clone())).await?;
    let call = async |route: Route| route.share_group().heartbeat(request).await;
    Ok(state.peers.relay(coordinator, REQUEST_TIMEOUT, call).await?.response.into_inner())
}

/// Returns an error that retries don't help with.
async fn stay(
    state: &BrokerState,
    join: &ShareHeartbeatRequest,
    assigned: &watch::Sender<Assignment>,
    mut is_paused: watch::Receiver<bool>,
) -> Refusal {
    use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
    let mut member_epoch = 0;
    let mut is_subscribed = false;
    loop {
        let unsubscribe = member_epoch > 0 && *is_paused.borrow();
        // A request whose response is lost may have taken effect.
        is_subscribed &= member_epoch > 0 && !unsubscribe;
        let topics = if is_subscribed || unsubscribe { Vec::new() } else { join.topics.clone() };
        match heartbeat(state, ShareHeartbeatRequest { member_epoch, topics, unsubscribe, ..join.clone() })
            .await
        {
            Ok(response) => {
                member_epoch = response.member_epoch;
                is_subscribed = !unsubscribe;
                if let Some(assignment) = response.assignment {
                    drop(
                        assigned
                            .send_replace(assignment.partitions.iter().map(messages::partition).collect()),
                    );
                }
                // A pause waits for the next heartbeat, because most are short. Its end does not.
                tokio::select! {
                    () = tokio::time::sleep(Duration::from_millis(response.heartbeat_interval_ms.into())) => {}
                    true = async { is_paused.wait_for(|it| !it).await.is_ok() }, if unsubscribe => {}
                }
            }
            Err(Refusal { code: UnknownMemberId | FencedMemberEpoch | GroupIdNotFound, .. })
                if member_epoch > 0 =>
            {
                member_epoch = 0;
            }
            Err(refusal) if refusal.code.class() == ErrorClass::GiveUp => return refusal,
            Err(_) => tokio::time::sleep(RETRY_BACKOFF).await,
        }
    }
}
