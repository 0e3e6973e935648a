//! Compares the log starts of both clusters.
//!
//! A mirror only appends, so it can't repair a copy that starts later than its source. A former primary has such a log
//! if its retention or DeleteRecords ran after the standby's last fetch.

use vltava_kafka_client::{Cluster, OffsetKind};
use vltava_metadata::TopicImage;
use vltava_model::Refusal;
use vltava_proto::v1::{MirrorProblem, MirrorProblemKind, MissedOffsets};

use super::MirrorControl;
use super::brokers::Reports;
use super::source::SourceEnds;
use super::view::{LocalTopic, MirrorView, blocked, names, surplus};

const REMEDY: &str = "copy it again with `vltava mirror resync --topic`";

/// The source's offsets below the local log starts. The caller reads `source_starts` after `reports`, so that retention
/// between the two makes no difference.
pub(super) fn missing(
    topic: &TopicImage,
    reports: &Reports,
    source_starts: &SourceEnds,
) -> Result<Vec<MissedOffsets>, Refusal> {
    let source = source_starts.of_name(&topic.name)?;
    let mut local = reports.starts(topic)?;
    local.truncate(source.len());
    Ok(surplus(&local, &source))
}

/// Each cluster removes a scheduled topic's delivered records on its own.
pub(super) fn is_comparable(control: &MirrorControl, topic: &TopicImage) -> bool {
    control.state.topic_config(topic.id).delivery.is_none()
}

/// Fails unless the topics have the oldest records of the source.
pub(super) async fn check(
    control: &MirrorControl,
    source: &Cluster,
    topics: &[LocalTopic],
    reports: &Reports,
) -> Result<(), Refusal> {
    let source_starts = SourceEnds::read(source, &names(topics), OffsetKind::LogStart).await?;
    for topic in topics.iter().filter(|topic| is_comparable(control, &topic.image)) {
        if !missing(&topic.image, reports, &source_starts)?.is_empty() {
            return Err(blocked(format!(
                "topic {} lacks the source's oldest records: {REMEDY}",
                topic.name()
            )));
        }
    }
    Ok(())
}

/// For the partitions that this broker leads, as of their last fetch.
pub(super) fn warning(
    control: &MirrorControl,
    view: &MirrorView,
    topic: &TopicImage,
) -> Option<MirrorProblem> {
    let cause = topic.partitions().find_map(|(index, _)| {
        let partition = topic.topic_partition(index);
        let local = control.state.partition(partition)?.shared().known_log_start()?;
        let source = control.mirrors.progress(partition)?.source?.log_start;
        (source < local).then(|| {
            format!("partition {index} lacks the source's offsets {source} to {}: {REMEDY}", local.get() - 1)
        })
    })?;
    is_comparable(control, topic).then(|| view.problem(MirrorProblemKind::Warning, &topic.name, cause))
}
