//! Lists the reassignments in progress, and why each of them is not complete yet. Changes nothing.

use vltava_metadata::{BrokerState, PartitionImage, TopicImage};
use vltava_model::{NodeId, PartitionIndex};
use vltava_proto::v1::{
    AwaitedReplica, ListReassignmentsRequest, ListReassignmentsResponse, NamedPartition, Reassignment,
    ReplicaObstacle,
};

use super::{Decision, Refusal, View};

/// Lists reassignments, and never fails. Partitions that are not being reassigned, or do not exist, are
/// skipped.
pub fn decide(
    view: &View,
    request: &ListReassignmentsRequest,
) -> Result<Decision<ListReassignmentsResponse>, Refusal> {
    let reassignments = match request.partitions.is_empty() {
        true => {
            let all = view.image.reassigning_partitions();
            all.filter_map(|of| describe(view, view.image.topic(of.topic)?, of.partition)).collect()
        }
        false => {
            let find = |named: &NamedPartition| {
                describe(view, view.image.topic_named(&named.topic)?, PartitionIndex::new(named.partition))
            };
            request.partitions.iter().filter_map(find).collect()
        }
    };
    Ok(Decision::unchanged(ListReassignmentsResponse { reassignments }))
}

fn describe(view: &View, topic: &TopicImage, index: PartitionIndex) -> Option<Reassignment> {
    let image = topic.partition(index).filter(|image| image.is_reassigning())?;
    let awaited = image
        .target()
        .filter(|node| !image.isr.contains(node))
        .map(|node| AwaitedReplica { broker_id: node.get(), obstacle: obstacle(view, image, node).into() });
    Some(Reassignment {
        partition: Some(NamedPartition { topic: topic.name.to_string(), partition: index.get() }),
        replicas: node_ids(&image.replicas),
        adding_replicas: node_ids(&image.adding),
        removing_replicas: node_ids(&image.removing),
        awaited_replicas: awaited.collect(),
        repair: image.repair.unwrap_or_default().into(),
    })
}

fn node_ids(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.get()).collect()
}

/// What keeps a replica from getting in sync.
fn obstacle(view: &View, image: &PartitionImage, node: NodeId) -> ReplicaObstacle {
    match view.image.broker(node) {
        None => ReplicaObstacle::BrokerUnknown,
        Some(broker) if broker.state != BrokerState::Active => ReplicaObstacle::BrokerDown,
        Some(broker) if !broker.serves_directory(image.directory_of(node)) => {
            ReplicaObstacle::DirectoryFailed
        }
        Some(_) if image.leader.is_none() => ReplicaObstacle::NoLeader,
        Some(_) => ReplicaObstacle::Copying,
    }
}
