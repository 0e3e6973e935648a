//! Lets leaders verify a transaction's partitions before the producer's batches arrive.
//!
//! librdkafka adds all partitions with one AddPartitionsToTxn request, and then sends one Produce request for each.
//! Verifying each of those would hold up its connection for a round trip to the coordinator. So the coordinator
//! announces the partitions to their leaders while it replicates the addition, and each leader verifies its
//! partitions with one request.
//!
//! An announcement proves nothing. The leader asks the coordinator exactly as it would for a batch, so one that is
//! lost, late or rolled back only costs time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::peers::Route;
use vltava_coordinator::transactions::{Add, Producer};
use vltava_coordinator::{OffsetKey, TransactionalId};
use vltava_model::{NodeId, Refusal};
use vltava_proto::v1::AnnouncePartitionsRequest;

use super::requests::named_partition;
use super::{TransactionCoordinators, admission};

/// The most announcements in flight from one broker. Further ones are dropped.
pub(super) const IN_FLIGHT_MAX: usize = 1024;

/// By this time the producer's batches have arrived, and were verified on their own.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Announces added partitions to their leaders, in the background.
pub(super) fn announce(coordinators: &Arc<TransactionCoordinators>, id: &TransactionalId, add: Add) {
    let Add { producer, partitions } = add;
    let image = coordinators.state.image();
    let mut by_leader: BTreeMap<NodeId, Vec<OffsetKey>> = BTreeMap::new();
    for key in partitions {
        let leader = image.topic_named(&key.topic).and_then(|topic| topic.partition(key.partition)?.leader);
        if let Some(leader) = leader {
            by_leader.entry(leader).or_default().push(key);
        }
    }
    for (leader, partitions) in by_leader {
        let Ok(permit) = coordinators.announcement_permits.clone().try_acquire_owned() else { return };
        let coordinators = coordinators.clone();
        let id = id.clone();
        tokio::spawn(async move {
            if let Err(refusal) = send(&coordinators, leader, &id, producer, partitions).await {
                tracing::debug!(%leader, %id, %refusal, "partitions will be verified with their first batches");
            }
            drop(permit);
        });
    }
}

async fn send(
    coordinators: &TransactionCoordinators,
    leader: NodeId,
    id: &TransactionalId,
    producer: Producer,
    partitions: Vec<OffsetKey>,
) -> Result<(), Refusal> {
    let state = &coordinators.state;
    if leader == state.node_id {
        return admission::verify_ahead(coordinators, id, producer, partitions).await;
    }
    let request = AnnouncePartitionsRequest {
        transactional_id: id.to_string(),
        producer_id: producer.id.get(),
        producer_epoch: producer.epoch.get().into(),
        partitions: partitions.into_iter().map(named_partition).collect(),
    };
    let call = async |route: Route| route.transaction_peer().announce_partitions(request).await;
    state.peers.request(leader, RESPONSE_TIMEOUT, call).await.map(drop)
}
