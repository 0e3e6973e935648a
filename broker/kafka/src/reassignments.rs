//! AlterPartitionReassignments and ListPartitionReassignments.

use std::collections::BTreeMap;

use vltava_broker_core::requests::item_results::merge_in_order;
use vltava_broker_core::requests::{Operation, Resource, admin, authorise};
use vltava_kafka::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use vltava_kafka::messages::alter_partition_reassignments_response::{
    AlterPartitionReassignmentsResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};
use vltava_kafka::messages::list_partition_reassignments_request::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics,
};
use vltava_kafka::messages::list_partition_reassignments_response::{
    ListPartitionReassignmentsResponse, OngoingPartitionReassignment, OngoingTopicReassignment,
};
use vltava_metadata::Image;
use vltava_model::{ErrorCode, PartitionIndex, Refusal};
use vltava_proto::v1::{self, NamedPartition, PartitionReassignment};

use super::context::Context;
use super::errors::{self, NONE};
use super::topics::{Outcome, brokers, outcome};

/// Starts or cancels reassignments; each partition succeeds or fails independently.
pub async fn alter(
    context: &Context,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let state = &context.state;
    let may_resize = request.allow_replication_factor_change;
    if !may_resize {
        state.read_index.catch_up().await;
    }
    let (partitions, refused) = split_valid(&state.image(), &request);
    let forwarded =
        v1::ReassignPartitionsRequest { partitions, allow_fewer_replicas: may_resize, ..Default::default() };
    let (overall, outcomes) = match admin::reassign_partitions(state, &context.caller, forwarded).await {
        Ok(response) => {
            let outcomes = response.results.into_iter().map(|result| outcome(result.error));
            ((NONE, None), merge_in_order(refused, outcomes.collect()))
        }
        // Java's client expects a result for each partition, even after a top-level error.
        Err(refusal) => (refusal_outcome(refusal.clone()), vec![refusal_outcome(refusal); refused.len()]),
    };
    let (error_code, error_message) = overall;
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_resize,
        error_code,
        error_message,
        responses: by_topic(request.topics, outcomes),
        ..AlterPartitionReassignmentsResponse::default()
    }
}

fn refusal_outcome(refusal: Refusal) -> Outcome {
    (errors::code(&refusal), Some(refusal.message))
}

/// Returns the reassignments to forward to the controller and, for each requested partition in order, the
/// error that kept it out.
fn split_valid(
    image: &Image,
    request: &AlterPartitionReassignmentsRequest,
) -> (Vec<PartitionReassignment>, Vec<Option<Outcome>>) {
    let mut forwarded = Vec::new();
    let mut refused = Vec::new();
    for (topic, requested) in
        request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |of| (topic, of)))
    {
        let reassignment = parse_reassignment(&topic.name, requested).and_then(|reassignment| {
            if !request.allow_replication_factor_change {
                check_replication_factor(image, &reassignment)?;
            }
            Ok(reassignment)
        });
        refused.push(match reassignment {
            Ok(reassignment) => {
                forwarded.push(reassignment);
                None
            }
            Err(refusal) => Some(refusal_outcome(refusal)),
        });
    }
    (forwarded, refused)
}

/// Null replicas cancel the partition's reassignment.
fn parse_reassignment(
    topic: &str,
    requested: &ReassignablePartition,
) -> Result<PartitionReassignment, Refusal> {
    let partition = u32::try_from(requested.partition_index).map_err(|_| {
        Refusal::new(ErrorCode::UnknownTopicOrPartition, "a partition index must not be negative")
    })?;
    let partition = Some(NamedPartition { topic: topic.to_owned(), partition });
    Ok(PartitionReassignment { partition, target: requested.replicas.as_deref().map(brokers).transpose()? })
}

/// Refuses a change of the partition's target replication factor (KIP-860).
fn check_replication_factor(image: &Image, reassignment: &PartitionReassignment) -> Result<(), Refusal> {
    let named_partitions = reassignment.partition.as_ref();
    let partition = named_partitions
        .and_then(|of| image.topic_named(&of.topic)?.partition(PartitionIndex::new(of.partition)));
    if let (Some(partition), Some(target)) = (partition, &reassignment.target) {
        let current = partition.target().count();
        let requested_count = target.brokers.len();
        if current != requested_count {
            let message = format!(
                "the partition would have {requested_count} replicas instead of {current}, which was not allowed"
            );
            return Err(Refusal::new(ErrorCode::InvalidReplicationFactor, message));
        }
    }
    Ok(())
}

/// Groups the outcomes, one per requested partition in order, by topic.
fn by_topic(requested: Vec<ReassignableTopic>, outcomes: Vec<Outcome>) -> Vec<ReassignableTopicResponse> {
    let mut outcomes = outcomes.into_iter();
    let topic_response = |topic: ReassignableTopic| {
        let partitions = topic.partitions.iter().zip(&mut outcomes);
        let partitions =
            partitions.map(|(requested, (error_code, error_message))| ReassignablePartitionResponse {
                partition_index: requested.partition_index,
                error_code,
                error_message,
            });
        ReassignableTopicResponse { partitions: partitions.collect(), name: topic.name }
    };
    requested.into_iter().map(topic_response).collect()
}

/// Lists ongoing reassignments, of all partitions or of the named ones.
pub async fn list(
    context: &Context,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let asks_for_all = request.topics.is_none();
    let partitions: Vec<_> = request.topics.into_iter().flatten().flat_map(named_partitions).collect();
    // To the controller, an empty list means all partitions.
    let listed = match partitions.is_empty() && !asks_for_all {
        true => authorise(&context.caller, Operation::Describe, &Resource::Cluster).map(|()| Vec::new()),
        false => {
            let forwarded = v1::ListReassignmentsRequest { partitions };
            let listed = admin::list_reassignments(&context.state, &context.caller, forwarded).await;
            listed.map(|response| response.reassignments)
        }
    };
    let (error_code, error_message) = errors::code_and_message(&listed);
    ListPartitionReassignmentsResponse {
        error_code,
        error_message,
        topics: ongoing(listed.unwrap_or_default()),
        ..ListPartitionReassignmentsResponse::default()
    }
}

/// Skips negative indexes.
fn named_partitions(topic: ListPartitionReassignmentsTopics) -> impl Iterator<Item = NamedPartition> {
    let indexes = topic.partition_indexes.into_iter().filter_map(|index| u32::try_from(index).ok());
    indexes.map(move |partition| NamedPartition { topic: topic.name.clone(), partition })
}

fn ongoing(reassignments: Vec<v1::Reassignment>) -> Vec<OngoingTopicReassignment> {
    let mut topics: BTreeMap<String, Vec<OngoingPartitionReassignment>> = BTreeMap::new();
    for it in reassignments {
        let NamedPartition { topic, partition } = it.partition.unwrap_or_default();
        topics.entry(topic).or_default().push(OngoingPartitionReassignment {
            partition_index: i32::try_from(partition).unwrap_or(i32::MAX),
            replicas: node_ids(it.replicas),
            adding_replicas: node_ids(it.adding_replicas),
            removing_replicas: node_ids(it.removing_replicas),
        });
    }
    topics.into_iter().map(|(name, partitions)| OngoingTopicReassignment { name, partitions }).collect()
}

fn node_ids(nodes: Vec<u32>) -> Vec<i32> {
    nodes.into_iter().map(|node| i32::try_from(node).unwrap_or(i32::MAX)).collect()
}

#[cfg(test)]
mod tests {
    use vltava_broker_testing::single_replica;
    use vltava_metadata::{PartitionImage, record};
    use vltava_model::{ClusterId, Level, MetadataOffset, NodeId, TopicId, TopicPartition};

    use super::*;

    /// The topic `orders`: partition 0 is on brokers 1 and 2, partition 1 is being reassigned from those to
    /// 2, 3 and 4.
    fn image() -> Image {
        let nodes = |ids: &[u32]| ids.iter().copied().map(NodeId::new).collect::<Vec<_>>();
        let stays =
            PartitionImage { replicas: nodes(&[1, 2]), directories: vec![None; 2], ..single_replica() };
        let moves = PartitionImage {
            replicas: nodes(&[1, 2, 3, 4]),
            directories: vec![None; 4],
            adding: nodes(&[3, 4]),
            removing: nodes(&[1]),
            ..single_replica()
        };
        let topic = TopicId::new(1);
        let mut records = vec![record::cluster(ClusterId::new(5)), record::level(Level::HIGHEST)];
        records.push(record::topic(topic, "orders"));
        for (index, partition) in [(0, stays), (1, moves)] {
            let of = TopicPartition::new(topic, PartitionIndex::new(index));
            records.push(record::partition(of, &partition));
        }
        let mut image = Image::empty();
        image.apply(MetadataOffset::ZERO, &records).expect("the records are valid");
        image
    }

    fn request(allows: bool, partitions: &[(i32, Option<&[i32]>)]) -> AlterPartitionReassignmentsRequest {
        let partitions = partitions.iter().map(|(partition_index, replicas)| ReassignablePartition {
            partition_index: *partition_index,
            replicas: replicas.map(<[i32]>::to_vec),
        });
        let topic = ReassignableTopic { name: "orders".to_owned(), partitions: partitions.collect() };
        AlterPartitionReassignmentsRequest {
            allow_replication_factor_change: allows,
            topics: vec![topic],
            ..Default::default()
        }
    }

    #[test]
    fn each_partition_gets_its_own_outcome() {
        let requested = request(true, &[(0, Some(&[3])), (-1, None), (1, None), (7, Some(&[1, -2]))]);
        let (forwarded, refused) = split_valid(&image(), &requested);
        let target = |broker| v1::ReplicaAssignment { brokers: vec![broker] };
        let forwarded: Vec<_> =
            forwarded.into_iter().map(|it| (it.partition.map(|of| of.partition), it.target)).collect();
        assert_eq!(forwarded, [(Some(0), Some(target(3))), (Some(1), None)]);
        let decided = vec![(NONE, None), (85, Some("nothing to cancel".to_owned()))];
        let response = by_topic(requested.topics, merge_in_order(refused, decided));
        let codes: Vec<_> =
            response[0].partitions.iter().map(|of| (of.partition_index, of.error_code)).collect();
        assert_eq!(codes, [(0, 0), (-1, 3), (1, 85), (7, 39)]);
    }

    #[test]
    fn the_number_of_replicas_changes_only_where_that_is_allowed() {
        let image = image();
        let codes = |allows, partition, replicas: &[i32]| {
            let (_, refused) = split_valid(&image, &request(allows, &[(partition, Some(replicas))]));
            refused[0].as_ref().map_or(NONE, |(code, _)| *code)
        };
        assert_eq!([&[3][..], &[3, 4], &[1, 3, 4]].map(|to| codes(false, 0, to)), [38, 0, 38]);
        // The target replicas count, not the current ones.
        assert_eq!([&[1, 2][..], &[1, 2, 3], &[1, 2, 3, 4]].map(|to| codes(false, 1, to)), [38, 0, 38]);
        assert_eq!(codes(true, 0, &[3]), 0);
    }

    #[test]
    fn ongoing_reassignments_are_listed_by_topic() {
        let reassignment = |topic: &str, partition| v1::Reassignment {
            partition: Some(NamedPartition { topic: topic.to_owned(), partition }),
            replicas: vec![1, 2, 3],
            adding_replicas: vec![3],
            removing_replicas: vec![1],
            ..Default::default()
        };
        let listed = ongoing(vec![reassignment("b", 0), reassignment("a", 4), reassignment("b", 2)]);
        let indexes = |topic: &OngoingTopicReassignment| {
            (topic.name.clone(), topic.partitions.iter().map(|of| of.partition_index).collect::<Vec<_>>())
        };
        let names: Vec<_> = listed.iter().map(indexes).collect();
        assert_eq!(names, [("a".to_owned(), vec![4]), ("b".to_owned(), vec![0, 2])]);
        let OngoingPartitionReassignment { replicas, adding_replicas, removing_replicas, .. } =
            &listed[0].partitions[0];
        assert_eq!(
            (&replicas[..], &adding_replicas[..], &removing_replicas[..]),
            (&[1, 2, 3][..], &[3][..], &[1][..])
        );
    }
}
