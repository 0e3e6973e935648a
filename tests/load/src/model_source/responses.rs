//! The model source's responses. It offers no request that writes, and grants no fetch session.

use prost::Message;
use vltava_kafka::ApiKey;
use vltava_kafka::messages::api_versions_response::{ApiVersion, ApiVersionsResponse};
use vltava_kafka::messages::describe_configs_request::DescribeConfigsRequest;
use vltava_kafka::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::fetch_response::{
    AbortedTransaction, FetchResponse, FetchableTopicResponse, PartitionData,
};
use vltava_kafka::messages::list_groups_response::{ListGroupsResponse, ListedGroup};
use vltava_kafka::messages::list_offsets_request::ListOffsetsRequest;
use vltava_kafka::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_kafka::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use vltava_kafka::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use vltava_kafka::messages::vltava_export_response::VltavaExportResponse;
use vltava_model::ErrorCode;
use vltava_proto::v1::{MirrorDescription, MirrorExportResponse};

use super::log::TRANSACTIONAL;
use super::{GROUP, ModelLog, ModelSource, ModelTopic, SourceState};

const NODE: i32 = 1;
const EARLIEST: i64 = -2;
const READ_COMMITTED: i8 = 1;

fn error_unless<T>(found: Option<T>) -> i16 {
    found.map_or(ErrorCode::UnknownTopicOrPartition.number(), |_| 0)
}

pub(super) fn api_versions(state: &SourceState, is_legacy: bool) -> ApiVersionsResponse {
    let versions = [
        (ApiKey::ApiVersions, 2),
        (ApiKey::Metadata, if is_legacy { 6 } else { 12 }),
        (ApiKey::Fetch, if is_legacy { 8 } else { 13 }),
        (ApiKey::ListOffsets, 3),
        (ApiKey::DescribeConfigs, 2),
        (ApiKey::ListGroups, 4),
        (ApiKey::OffsetFetch, 7),
    ];
    let export = (!state.promotions.is_empty()).then_some((ApiKey::VltavaExport, 0));
    let api_keys = versions.into_iter().chain(export).map(|(key, max_version)| ApiVersion {
        api_key: key.number(),
        min_version: 0,
        max_version,
    });
    ApiVersionsResponse { api_keys: api_keys.collect(), ..Default::default() }
}

pub(super) fn metadata(
    source: &ModelSource,
    state: &SourceState,
    request: &MetadataRequest,
) -> MetadataResponse {
    let names: Vec<_> = match &request.topics {
        Some(topics) => topics.iter().filter_map(|topic| topic.name.as_ref()).collect(),
        None => state.topics.keys().collect(),
    };
    let topics = names.into_iter().map(|name| {
        let topic = state.topics.get(name);
        let partitions =
            (0..).zip(topic.into_iter().flat_map(|topic| &topic.partitions)).map(|(partition_index, log)| {
                MetadataResponsePartition {
                    partition_index,
                    leader_id: NODE,
                    leader_epoch: log.epoch.cast_signed(),
                    replica_nodes: vec![NODE],
                    isr_nodes: vec![NODE],
                    ..Default::default()
                }
            });
        MetadataResponseTopic {
            error_code: error_unless(topic),
            name: Some(name.clone()),
            topic_id: topic.map(|topic| topic.id.to_bytes()).unwrap_or_default(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    let broker = MetadataResponseBroker {
        node_id: NODE,
        host: source.host.clone(),
        port: source.port.into(),
        rack: None,
    };
    MetadataResponse {
        brokers: vec![broker],
        cluster_id: Some(state.cluster_id.to_owned()),
        topics: topics.collect(),
        ..Default::default()
    }
}

fn find_topic<'a>(state: &'a SourceState, requested: &FetchTopic) -> Option<(&'a String, &'a ModelTopic)> {
    state
        .topics
        .iter()
        .find(|(name, topic)| **name == requested.topic || topic.id.to_bytes() == requested.topic_id)
}

pub(super) fn is_oversized(state: &SourceState, request: &FetchRequest) -> bool {
    request
        .topics
        .iter()
        .filter_map(|topic| find_topic(state, topic))
        .any(|(name, _)| state.oversized_topic == Some(name.as_str()))
}

pub(super) fn fetch(state: &SourceState, request: &FetchRequest) -> FetchResponse {
    assert_eq!(request.isolation_level, READ_COMMITTED);
    let mut bytes = 0;
    let mut responses = Vec::new();
    for topic in &request.topics {
        let mut partitions = Vec::new();
        for partition in &topic.partitions {
            let log = find_topic(state, topic)
                .and_then(|(_, found)| found.partitions.get(partition.partition as usize));
            let room = (request.max_bytes as usize).saturating_sub(bytes);
            let data = fetch_partition(log, partition, room, bytes == 0)
                .unwrap_or_else(|code| PartitionData { error_code: code.number(), ..Default::default() });
            bytes += data.records.as_ref().map_or(0, |records| records.len());
            partitions.push(PartitionData { partition_index: partition.partition, ..data });
        }
        responses.push(FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions,
        });
    }
    FetchResponse { responses, ..Default::default() }
}

fn fetch_partition(
    log: Option<&ModelLog>,
    request: &FetchPartition,
    room: usize,
    is_first: bool,
) -> Result<PartitionData, ErrorCode> {
    let log = log.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let offset = request.fetch_offset.cast_unsigned();
    if u32::try_from(request.current_leader_epoch).is_ok_and(|epoch| epoch != log.epoch) {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if !(log.start..=log.end).contains(&offset) {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let aborted =
        log.aborted.iter().filter(|aborted| aborted.end > offset).map(|aborted| AbortedTransaction {
            producer_id: TRANSACTIONAL.id.get().cast_signed(),
            first_offset: aborted.start.cast_signed(),
        });
    Ok(PartitionData {
        high_watermark: log.end.cast_signed(),
        last_stable_offset: log.last_stable().cast_signed(),
        log_start_offset: log.start.cast_signed(),
        aborted_transactions: Some(aborted.collect()),
        records: Some(log.read(offset, room.min(request.partition_max_bytes as usize), is_first)),
        ..Default::default()
    })
}

pub(super) fn list_offsets(state: &SourceState, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let log = state
                .topics
                .get(&topic.name)
                .and_then(|found| found.partitions.get(partition.partition_index as usize));
            let offset = log.map(|log| match partition.timestamp {
                EARLIEST => log.start,
                _ if request.isolation_level == READ_COMMITTED => log.last_stable(),
                _ => log.end,
            });
            ListOffsetsPartitionResponse {
                partition_index: partition.partition_index,
                error_code: error_unless(log),
                offset: offset.map_or(-1, u64::cast_signed),
                ..Default::default()
            }
        });
        ListOffsetsTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}

pub(super) fn configs(state: &SourceState, request: &DescribeConfigsRequest) -> DescribeConfigsResponse {
    let results = request.resources.iter().map(|resource| {
        let topic = state.topics.get(&resource.resource_name);
        let configs = topic.into_iter().flat_map(|topic| &topic.configs).map(|(name, value)| {
            DescribeConfigsResourceResult {
                name: (*name).to_owned(),
                value: Some((*value).to_owned()),
                ..Default::default()
            }
        });
        DescribeConfigsResult {
            error_code: if resource.resource_name == GROUP { 0 } else { error_unless(topic) },
            error_message: None,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            configs: configs.collect(),
        }
    });
    DescribeConfigsResponse { results: results.collect(), ..Default::default() }
}

pub(super) fn groups(state: &SourceState) -> ListGroupsResponse {
    let group = ListedGroup {
        group_id: GROUP.to_owned(),
        protocol_type: state.group_protocol.unwrap_or("consumer").to_owned(),
        group_state: "Empty".to_owned(),
        ..Default::default()
    };
    ListGroupsResponse { groups: vec![group], ..Default::default() }
}

pub(super) fn group_offsets(state: &SourceState) -> OffsetFetchResponse {
    let topics = state.topics.iter().map(|(name, topic)| {
        let partitions =
            (0..).zip(&topic.partitions).map(|(partition_index, log)| OffsetFetchResponsePartition {
                partition_index,
                committed_offset: log.last_stable().cast_signed(),
                ..Default::default()
            });
        OffsetFetchResponseTopic { name: name.clone(), partitions: partitions.collect() }
    });
    OffsetFetchResponse { topics: topics.collect(), ..Default::default() }
}

pub(super) fn export(state: &SourceState) -> VltavaExportResponse {
    let mirror = MirrorDescription { topics: state.promotions.clone(), ..Default::default() };
    let export = MirrorExportResponse { mirrors: vec![mirror], ..Default::default() };
    VltavaExportResponse { body: export.encode_to_vec().into(), ..Default::default() }
}
