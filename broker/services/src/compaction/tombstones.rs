//! Asks all replicas of a partition how far they are compacted, to learn which tombstones can be removed. The
//! rule itself is in [`TombstoneSurvey`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_broker_core::peers::Route;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::Image;
use vltava_model::{
    ErrorCode, IncarnationId, NodeId, Offset, PartitionIndex, Refusal, TopicId, TopicPartition,
};
use vltava_partition::{CompactedReplica, TombstoneSurvey};
use vltava_proto::v1::{CompactionQuery, DescribeCompactionRequest, DescribeCompactionResponse};

/// How long a broker may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The most partitions in one request.
const PARTITIONS_PER_REQUEST: usize = 10_000;

#[derive(Default)]
pub struct Tombstones {
    surveys: BTreeMap<TopicPartition, TombstoneSurvey>,
    /// The offset below which tombstones can be removed, as of the last survey.
    removable: BTreeMap<TopicPartition, Offset>,
    /// The first tombstone that the last pass had to keep for other replicas.
    held: BTreeMap<TopicPartition, Offset>,
}

impl Tombstones {
    /// Queries the replicas of `partitions`, which have expired tombstones, and forgets all other partitions.
    pub async fn survey(&mut self, state: &Arc<BrokerState>, partitions: Vec<TopicPartition>) {
        let mut found = query_replicas(state, &partitions).await;
        let mut before = std::mem::take(&mut self.surveys);
        self.removable.clear();
        for partition in partitions {
            let mut survey = before.remove(&partition).unwrap_or_default();
            let below = survey.record(found.remove(&partition).unwrap_or_default());
            self.removable.insert(partition, below);
            self.surveys.insert(partition, survey);
        }
        self.held.retain(|partition, _| self.surveys.contains_key(partition));
    }

    pub fn removable_below(&self, partition: TopicPartition) -> Offset {
        self.removable.get(&partition).copied().unwrap_or_default()
    }

    /// Whether a pass could remove a tombstone. The last pass may have shown that none is removable.
    pub fn has_removable(&self, partition: TopicPartition) -> bool {
        self.removable_below(partition) > self.held.get(&partition).copied().unwrap_or_default()
    }

    /// `held` is the first tombstone that the pass had to keep for other replicas.
    pub fn record_pass(&mut self, partition: TopicPartition, held: Option<Offset>) {
        match held {
            Some(first) => self.held.insert(partition, first),
            None => self.held.remove(&partition),
        };
    }
}

/// The registered brokers that hold a replica.
fn replica_brokers(image: &Image, partition: TopicPartition) -> impl Iterator<Item = NodeId> {
    let replicas = image.partition(partition).map(|known| known.replicas.clone()).unwrap_or_default();
    replicas.into_iter().filter(|node| image.broker(*node).is_some())
}

/// Each replica's compaction state. Omits a partition if one of its replicas does not respond, and all
/// partitions if the metadata are not current.
async fn query_replicas(
    state: &Arc<BrokerState>,
    partitions: &[TopicPartition],
) -> BTreeMap<TopicPartition, BTreeMap<NodeId, CompactedReplica>> {
    let image = state.image();
    if state.check_current(&image).is_err() {
        // A replica may have been added that would have to be queried, too.
        return BTreeMap::new();
    }
    let mut by_broker: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
    for partition in partitions {
        for node in replica_brokers(&image, *partition) {
            by_broker.entry(node).or_default().push(*partition);
        }
    }
    let mut requests = JoinSet::new();
    for (node, partitions) in by_broker {
        let state = state.clone();
        requests.spawn(async move {
            let mut reports = Vec::new();
            for some in partitions.chunks(PARTITIONS_PER_REQUEST) {
                match ask(&state, node, some).await {
                    Ok(replicas) => reports.extend(some.iter().copied().zip(replicas)),
                    Err(refusal) => {
                        tracing::debug!(%node, %refusal, "keeping tombstones: a broker does not report how far its replicas are compacted");
                        break;
                    }
                }
            }
            (node, reports)
        });
    }
    let mut found: BTreeMap<TopicPartition, BTreeMap<NodeId, CompactedReplica>> = BTreeMap::new();
    for (node, reports) in requests.join_all().await {
        for (partition, replica) in reports {
            found.entry(partition).or_default().insert(node, replica);
        }
    }
    found.retain(|partition, reports| reports.len() == replica_brokers(&image, *partition).count());
    found
}

async fn ask(
    state: &BrokerState,
    node: NodeId,
    partitions: &[TopicPartition],
) -> Result<Vec<CompactedReplica>, Refusal> {
    let request = DescribeCompactionRequest {
        broker_id: node.get(),
        partitions: partitions.iter().map(compaction_query).collect(),
    };
    let local = async |request: DescribeCompactionRequest| describe(state, &request);
    let remote = async |route: Route, request: DescribeCompactionRequest| {
        route.replica().describe_compaction(request).await
    };
    let response = state.peers.dispatch(node, REQUEST_TIMEOUT, request, local, remote).await?;
    let ends = response.compacted_end_offsets;
    match IncarnationId::from_slice(&response.incarnation_id) {
        Some(process) if ends.len() == partitions.len() => {
            Ok(ends.into_iter().map(|end| CompactedReplica { process, end: Offset::new(end) }).collect())
        }
        _ => Err(Refusal::new(
            ErrorCode::UnknownServerError,
            format!("broker {node} sent an incomplete response"),
        )),
    }
}

/// Describes the local replicas. Fails if the request is for another broker, or has a malformed topic id.
pub fn describe(
    state: &BrokerState,
    request: &DescribeCompactionRequest,
) -> Result<DescribeCompactionResponse, Refusal> {
    if request.broker_id != state.node_id.get() {
        return Err(invalid_request(format!("this is node {}, not {}", state.node_id, request.broker_id)));
    }
    let end = |query: &CompactionQuery| {
        let topic = TopicId::from_slice(&query.topic_id)
            .ok_or_else(|| invalid_request("a topic id must be 16 bytes".to_owned()))?;
        Ok(compacted_end(state, TopicPartition::new(topic, PartitionIndex::new(query.partition)))
            .map_or(0, Offset::get))
    };
    Ok(DescribeCompactionResponse {
        incarnation_id: state.registration.incarnation.to_wire(),
        compacted_end_offsets: request.partitions.iter().map(end).collect::<Result<_, Refusal>>()?,
    })
}

/// Below it this replica needs no tombstone; `None` if it is offline.
fn compacted_end(state: &BrokerState, partition: TopicPartition) -> Option<Offset> {
    let replica = state.partition(partition)?;
    // The last record that consumers can read stays, even if one follows that may yet be truncated or aborted. This
    // also keeps a pass from being due for a tombstone that it would not remove.
    let last_readable = Offset::new(replica.shared().last_stable().get().saturating_sub(1));
    let end = replica.shared().reader()?.compacted_to().min(last_readable);
    // The index of a schedule is used again only if no other replica has led meanwhile.
    let is_led_elsewhere =
        state.image().partition(partition)?.leader.is_some_and(|leader| leader != state.node_id);
    let has_index = state.topic_config(partition.topic).delivery.is_some() && !is_led_elsewhere;
    Some(if has_index { end.min(replica.shared().replacements_from()) } else { end })
}

fn compaction_query(partition: &TopicPartition) -> CompactionQuery {
    CompactionQuery { topic_id: partition.topic.to_wire(), partition: partition.partition.get() }
}

fn invalid_request(message: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_is_due_when_a_kept_tombstone_becomes_removable() {
        let partition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
        let mut tombstones = Tombstones::default();
        assert!(!tombstones.has_removable(partition));
        tombstones.removable.insert(partition, Offset::new(50));
        assert!(tombstones.has_removable(partition));
        tombstones.record_pass(partition, Some(Offset::new(50)));
        assert!(!tombstones.has_removable(partition));
        tombstones.removable.insert(partition, Offset::new(51));
        assert!(tombstones.has_removable(partition));
        tombstones.record_pass(partition, None);
        assert!(tombstones.has_removable(partition));
    }
}
