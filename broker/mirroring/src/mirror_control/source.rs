//! Requests to a mirror's source.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use vltava_kafka::messages::vltava_export_request::VltavaExportRequest;
use vltava_kafka_client::{
    Cluster, Error, Metadata, OffsetKind, Reservation, TopicPartition as SourcePartition,
};
use vltava_mirror::source_losses::SourceLosses;
use vltava_model::{ClusterId, ErrorCode, Offset, Refusal, TopicId};
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{MirrorExportRequest, MirrorExportResponse, MirrorState, MirroredTopicRecord};

use super::export_limits;
use super::view::{LocalTopic, blocked};

const MESSAGE_CHARS_MAX: usize = 1_000;
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Hides the source's error code, which clients would attribute to this cluster.
pub(super) fn source_error(error: Error) -> Refusal {
    blocked(format!("at the source: {error}"))
}

pub(super) fn source_partition(topic: &str, index: u32) -> SourcePartition {
    SourcePartition { topic: topic.to_owned(), partition: index.cast_signed() }
}

/// No broker lists the groups of an offline coordinator, so their last commits would be skipped without an error.
/// `metadata` shows this only if the source's user may describe the offsets topic.
pub(super) fn check_coordinators(metadata: &Metadata) -> Result<(), Refusal> {
    let partitions = metadata.partitions_of(OFFSETS_TOPIC);
    match partitions.iter().find(|it| metadata.leader_address(&it.topic, it.partition).is_err()) {
        Some(offline) => Err(blocked(format!(
            "{offline} has no leader at the source, so the last commits of its groups can't be copied: start its brokers"
        ))),
        None => Ok(()),
    }
}

/// The log ends, or starts, of some of the source's topics.
pub(super) struct SourceEnds {
    metadata: Metadata,
    offsets: BTreeMap<SourcePartition, Result<Offset, Error>>,
}

impl SourceEnds {
    pub async fn read(source: &Cluster, topics: &[String], kind: OffsetKind) -> Result<Self, Refusal> {
        let metadata = source.metadata(Some(topics)).await.map_err(source_error)?;
        let partitions: Vec<_> = topics.iter().flat_map(|topic| metadata.partitions_of(topic)).collect();
        let offsets = source.list_offsets(&metadata, &partitions, kind).await;
        Ok(Self { metadata, offsets })
    }

    #[cfg(test)]
    pub fn known(metadata: Metadata, topic: &str, offsets: &[u64]) -> Self {
        let offsets =
            (0..).zip(offsets).map(|(index, at)| (source_partition(topic, index), Ok(Offset::new(*at))));
        Self { metadata, offsets: offsets.collect() }
    }

    pub fn is_absent(&self, topic: &str) -> bool {
        self.metadata
            .topic(topic)
            .is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition))
    }

    pub fn topic_id(&self, topic: &str) -> Option<TopicId> {
        self.metadata.topic(topic).ok()?.id
    }

    pub fn get(&self, partition: &SourcePartition) -> Option<Offset> {
        self.offsets.get(partition)?.as_ref().ok().copied()
    }

    /// One end for each partition at the source, which may have more than the local topic.
    pub fn of(&self, topic: &LocalTopic) -> Result<Vec<u64>, Refusal> {
        let name = topic.name();
        if !topic.has_source(self.metadata.topic(name).map_err(source_error)?) {
            return Err(blocked(format!("topic {name} was deleted and created again at the source")));
        }
        self.of_name(name)
    }

    /// The same, whichever topic has this name at the source.
    pub fn of_name(&self, name: &str) -> Result<Vec<u64>, Refusal> {
        self.metadata.topic(name).map_err(source_error)?;
        let ends = self.offsets.range(source_partition(name, 0)..).take_while(|(key, _)| key.topic == name);
        ends.map(|(_, end)| end.clone().map(Offset::get).map_err(source_error)).collect()
    }
}

pub(super) struct Export {
    pub contents: MirrorExportResponse,
    pub memory: Reservation,
}

/// Asks the broker at `address`, or any. Returns `None` if the source is not Vltava 0.4.0 or later.
pub(super) async fn export(
    source: &Cluster,
    address: Option<&str>,
    subject: Option<Subject>,
) -> Result<Option<Export>, Refusal> {
    let request = VltavaExportRequest { body: MirrorExportRequest { subject }.encode_to_vec().into() };
    let response = match address {
        Some(address) => source.call(address, &request).await,
        None => source.call_any(&request).await,
    };
    let response = match response {
        Err(Error::Unsupported { .. }) => return Ok(None),
        response => response.map_err(source_error)?,
    };
    if response.error_code != 0 {
        let message: String =
            response.error_message.unwrap_or_default().chars().take(MESSAGE_CHARS_MAX).collect();
        return Err(blocked(format!("at the source: {message}")));
    }
    let bytes = export_limits::decoded_bytes(&response.body)
        .ok_or_else(|| blocked("the source's export is malformed"))?;
    let memory = source.reserve(bytes).map_err(source_error)?;
    // From a slice, so that no field keeps the whole response alive.
    let export = MirrorExportResponse::decode(&response.body[..]);
    export
        .map(|contents| Some(Export { contents, memory }))
        .map_err(|error| blocked(format!("the source's export is malformed: {error}")))
}

/// Empty for Kafka and for releases up to 0.5.0, which do not record their losses.
pub(super) async fn losses(source: &Cluster) -> Result<SourceLosses, Refusal> {
    let export = export(source, None, Some(Subject::LostRecords(true))).await?;
    Ok(export.map(|export| SourceLosses::new(&export.contents.lost_records)).unwrap_or_default())
}

/// A topic that the source itself mirrors, or has mirrored.
pub(super) struct Lineage {
    pub record: MirroredTopicRecord,
    /// The cluster that it comes from; empty once its mirror is deleted.
    pub origin_cluster_id: Arc<str>,
}

impl Lineage {
    pub fn is_copy(&self) -> bool {
        self.record.state() != MirrorState::Promoted
    }

    /// Whether the source's topic is a read-only copy of one in this cluster.
    pub fn follows(&self, cluster_id: ClusterId) -> bool {
        self.is_copy() && ClusterId::of_text(&self.origin_cluster_id) == cluster_id
    }
}

/// By topic name; `None` as for [`export`].
pub(super) async fn lineages(source: &Cluster) -> Result<Option<BTreeMap<String, Lineage>>, Refusal> {
    let Some(export) = export(source, None, None).await? else { return Ok(None) };
    let mut lineages = BTreeMap::new();
    for mirror in export.contents.mirrors {
        let origin: Arc<str> = mirror.settings.unwrap_or_default().source_cluster_id.into();
        for topic in mirror.topics {
            let record = topic.record.unwrap_or_default();
            lineages.insert(topic.name, Lineage { record, origin_cluster_id: origin.clone() });
        }
    }
    Ok(Some(lineages))
}

#[cfg(test)]
mod tests {
    use vltava_kafka_client::{Partition, Topic};

    use super::*;

    #[test]
    fn an_offline_group_coordinator_is_a_blocker() {
        let brokers = BTreeMap::from([(1, "kafka-1:9092".to_owned())]);
        let mut metadata = Metadata { brokers, ..Metadata::default() };
        assert!(check_coordinators(&metadata).is_ok(), "the source has never had a group");
        for (second, is_online) in [(Some(1), true), (Some(2), false), (None, false)] {
            let partitions =
                [Some(1), second].map(|leader| Partition { leader, leader_epoch: None, replicas: 1 });
            let topic = Topic { id: None, is_internal: true, partitions: partitions.to_vec() };
            metadata.topics.insert(OFFSETS_TOPIC.to_owned(), Ok(topic));
            assert_eq!(check_coordinators(&metadata).is_ok(), is_online, "leader {second:?}");
        }
    }
}
