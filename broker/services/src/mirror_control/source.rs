//! Requests to a mirror's source.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use vltava_kafka::messages::vltava_export_request::VltavaExportRequest;
use vltava_kafka_client::{Cluster, Error, Metadata, OffsetKind, TopicPartition as SourcePartition};
use vltava_model::{ErrorCode, Offset, Refusal};
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{MirrorExportRequest, MirrorExportResponse, MirroredTopicRecord};

use super::export_limits;
use super::view::{LocalTopic, blocked};

const MESSAGE_CHARS_MAX: usize = 1_000;

/// Hides the source's error code, which clients would attribute to this cluster.
pub(super) fn source_error(error: Error) -> Refusal {
    blocked(format!("at the source: {error}"))
}

pub(super) fn source_partition(topic: &str, index: u32) -> SourcePartition {
    SourcePartition { topic: topic.to_owned(), partition: index.cast_signed() }
}

/// The log ends of some of the source's topics.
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

    pub fn is_absent(&self, topic: &str) -> bool {
        self.metadata
            .topic(topic)
            .is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition))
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
        let ends = self.offsets.range(source_partition(name, 0)..).take_while(|(key, _)| key.topic == name);
        ends.map(|(_, end)| end.clone().map(Offset::get).map_err(source_error)).collect()
    }
}

/// Asks the broker at `address`, or any. Returns `None` if the source is not Vltava 0.4.0 or later.
pub(super) async fn export(
    source: &Cluster,
    address: Option<&str>,
    subject: Option<Subject>,
) -> Result<Option<MirrorExportResponse>, Refusal> {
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
    if !export_limits::is_acceptable(&response.body) {
        return Err(blocked("the source's export is too large"));
    }
    let export = MirrorExportResponse::decode(response.body);
    export.map(Some).map_err(|error| blocked(format!("the source's export is malformed: {error}")))
}

/// A topic that the source itself mirrors, or has mirrored.
pub(super) struct Lineage {
    pub record: MirroredTopicRecord,
    /// The cluster that it comes from; empty once its mirror is deleted.
    pub origin_cluster_id: Arc<str>,
}

/// By topic name; `None` as for [`export`].
pub(super) async fn lineages(source: &Cluster) -> Result<Option<BTreeMap<String, Lineage>>, Refusal> {
    let Some(export) = export(source, None, None).await? else { return Ok(None) };
    let mut lineages = BTreeMap::new();
    for mirror in export.mirrors {
        let origin: Arc<str> = mirror.settings.unwrap_or_default().source_cluster_id.into();
        for topic in mirror.topics {
            let record = topic.record.unwrap_or_default();
            lineages.insert(topic.name, Lineage { record, origin_cluster_id: origin.clone() });
        }
    }
    Ok(Some(lineages))
}
