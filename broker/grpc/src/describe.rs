//! DescribeTopics, with the offsets from the partitions' leaders, and DescribeCluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinSet;
use vltava_broker_core::admission::AdmissionPhase;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::{ConfigTarget, DamagedReplica, Image, TopicImage};
use vltava_model::{NodeId, PartitionIndex, Refusal, TopicPartition};
use vltava_proto::v1::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeTopicsRequest, DescribeTopicsResponse,
    OffsetQuery, PartitionDescription, RemoteLog, TopicDescription, offset_query,
};

use super::metadata;
use super::offsets::ask_leader;

/// Of the partitions whose leaders responded.
type LogBounds = BTreeMap<TopicPartition, Bounds>;

struct Bounds {
    /// `None` while the leader of a tiered partition can't read the store.
    log_start: Option<u64>,
    high_watermark: u64,
    remote_log: Option<RemoteLog>,
}

/// Needs a current image if all topics are requested, a named one is missing, or this broker has left the
/// cluster.
pub async fn topics(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: DescribeTopicsRequest,
) -> Result<DescribeTopicsResponse, Refusal> {
    let image = state.image();
    let has_left = state.admission.phase() == AdmissionPhase::Left;
    if has_left || request.names.is_empty() || metadata::lacks_topic(&image, caller, &request.names) {
        state.check_current(&image)?;
    }
    let without_offsets = request.without_offsets;
    let metadata_offset = without_offsets.then(|| image.offset().get());
    if metadata_offset.is_some() && metadata_offset == request.known_metadata_offset {
        return Ok(DescribeTopicsResponse { topics: Vec::new(), metadata_offset });
    }
    let selected: Vec<Result<Arc<TopicImage>, (String, Refusal)>> = if request.names.is_empty() {
        metadata::visible_topics(&image, caller).cloned().map(Ok).collect()
    } else {
        let named = |name: String| {
            metadata::find_topic(&image, caller, &name).cloned().map_err(|refusal| (name, refusal))
        };
        request.names.into_iter().map(named).collect()
    };
    let offsets = match without_offsets {
        true => LogBounds::new(),
        false => offsets(state, selected.iter().flatten()).await,
    };
    let describe = |topic: Result<Arc<TopicImage>, (String, Refusal)>| match topic {
        Ok(topic) => {
            let target = ConfigTarget::Topic(topic.name.clone());
            let may_describe_configs = may(caller, Operation::DescribeConfigs, &Resource::Topic(&topic.name));
            let configs = image.configs().of(&target).filter(|_| may_describe_configs);
            let config = state.topic_config(topic.id);
            TopicDescription {
                name: topic.name.to_string(),
                topic_id: topic.id.to_wire(),
                replication_factor: topic.replication_factor(),
                configs: configs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
                partitions: partitions(&topic, &offsets),
                error: None,
                internal: topic.is_internal,
                min_insync_replicas: Some(config.min_insync_replicas),
                min_insync_racks: Some(config.min_insync_racks),
                leader_preferred_racks: config.leader_preferred_racks.clone(),
            }
        }
        Err((name, refusal)) => {
            TopicDescription { error: Some(refusal.into()), name, ..TopicDescription::default() }
        }
    };
    Ok(DescribeTopicsResponse { topics: selected.into_iter().map(describe).collect(), metadata_offset })
}

fn partitions(topic: &TopicImage, offsets: &LogBounds) -> Vec<PartitionDescription> {
    topic
        .partitions()
        .map(|(index, partition)| {
            let found = offsets.get(&topic.topic_partition(index));
            PartitionDescription {
                metadata: Some(metadata::partition_metadata(index, partition)),
                log_start_offset: found.and_then(|it| it.log_start),
                high_watermark: found.map(|it| it.high_watermark),
                remote_log: found.and_then(|it| it.remote_log),
                missing_directories: partition.missing_directories.iter().map(|it| it.to_proto()).collect(),
                damaged_replicas: partition.damaged.iter().map(DamagedReplica::to_proto).collect(),
            }
        })
        .collect()
}

/// Asks each leader once per topic, all concurrently.
async fn offsets<'a>(
    state: &Arc<BrokerState>,
    topics: impl Iterator<Item = &'a Arc<TopicImage>>,
) -> LogBounds {
    let mut known = LogBounds::new();
    let mut tasks = JoinSet::new();
    for topic in topics {
        let mut by_leader: BTreeMap<NodeId, Vec<PartitionIndex>> = BTreeMap::new();
        for (index, partition) in topic.partitions() {
            if let Some(leader) = partition.leader {
                by_leader.entry(leader).or_default().push(index);
            }
        }
        for (leader, indexes) in by_leader {
            let state = state.clone();
            let topic = topic.clone();
            tasks.spawn(async move { bounds_at(&state, leader, &topic, &indexes).await });
        }
    }
    while let Some(result) = tasks.join_next().await {
        if let Ok(Some(result)) = result {
            known.extend(result);
        }
    }
    known
}

async fn bounds_at(
    state: &BrokerState,
    leader: NodeId,
    topic: &TopicImage,
    indexes: &[PartitionIndex],
) -> Option<LogBounds> {
    let earliest = indexes.iter().map(|index| offset_query(index, offset_query::At::Earliest(true)));
    let latest = indexes.iter().map(|index| offset_query(index, offset_query::At::Latest(true)));
    let results = ask_leader(state, leader, topic, earliest.chain(latest).collect()).await.ok()?;
    let (earliest, latest) = results.split_at_checked(indexes.len())?;
    let pairs = earliest.iter().zip(latest).filter_map(|(earliest, latest)| {
        let key = topic.topic_partition(PartitionIndex::new(earliest.partition));
        Some((
            key,
            Bounds {
                log_start: earliest.offset,
                high_watermark: latest.offset?,
                remote_log: earliest.remote_log,
            },
        ))
    });
    Some(pairs.collect())
}

fn offset_query(index: &PartitionIndex, at: offset_query::At) -> OffsetQuery {
    OffsetQuery { partition: index.get(), at: Some(at) }
}

/// Fails if the image is not current.
pub async fn cluster(
    state: &BrokerState,
    caller: &Caller,
    _: DescribeClusterRequest,
) -> Result<DescribeClusterResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    let image = state.image();
    state.check_current(&image)?;
    let (topics, partitions) = count(state, &image, caller);
    Ok(DescribeClusterResponse {
        cluster_id: state.cluster_id().to_wire(),
        controller_id: state.controller.node().map(NodeId::get),
        brokers: metadata::brokers(state, &image, caller),
        features: image.features().iter().map(|(name, level)| (name.to_owned(), level)).collect(),
        metadata_offset: image.offset().get(),
        topic_count: u32::try_from(topics).unwrap_or(u32::MAX),
        partition_count: u32::try_from(partitions).unwrap_or(u32::MAX),
    })
}

/// How many topics and partitions the caller may describe.
fn count(state: &BrokerState, image: &Image, caller: &Caller) -> (usize, usize) {
    if !state.access().is_enabled() {
        return (image.topic_count(), image.partition_count());
    }
    let visible = metadata::visible_topics(image, caller);
    visible.fold((0, 0), |(topics, partitions), topic| (topics + 1, partitions + topic.partitions().count()))
}
