//! Compares the log starts of both clusters.
//!
//! A mirror only appends, so it can't repair a copy that starts later than its source. A former primary has such a log
//! if its retention or DeleteRecords ran after the standby's last fetch.

use std::time::Duration;

use vltava_kafka_client::{Cluster, OffsetKind};
use vltava_metadata::TopicImage;
use vltava_mirror::resync::surplus;
use vltava_model::Refusal;
use vltava_proto::v1::{MirrorProblem, MirrorProblemKind, MissedOffsets};

use super::MirrorControl;
use super::brokers::Reports;
use super::source::SourceEnds;
use super::view::{LocalTopic, MirrorView, blocked, names};

/// Every deletion waits briefly for the groups and results that depend on it.
const HOLD_WARNING_AFTER: Duration = Duration::from_secs(10);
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

/// Fails unless the topics start where the source does.
pub(super) async fn check(
    control: &MirrorControl,
    source: &Cluster,
    topics: &[LocalTopic],
    reports: &Reports,
) -> Result<(), Refusal> {
    let source_starts = SourceEnds::read(source, &names(topics), OffsetKind::LogStart).await?;
    for topic in topics.iter().filter(|topic| is_comparable(control, &topic.image)) {
        // Otherwise deleted records would stay, and a former primary could not follow without copying them again.
        let mut statuses = topic
            .image
            .partitions()
            .filter_map(|(index, _)| reports.partitions.get(&topic.image.topic_partition(index)));
        if statuses
            .any(|it| it.log_start_offset.is_some() && it.log_start_offset < it.source_log_start_offset)
        {
            return Err(blocked(format!(
                "topic {} still has records that the source has deleted: see `vltava mirror status`",
                topic.name()
            )));
        }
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
    if let Some(hold) = control.memories.of(&view.mirror.name).contents().log_start_holds.get(&topic.id)
        && hold.since.elapsed() >= HOLD_WARNING_AFTER
    {
        let cause = format!("the copy keeps records that the source has deleted: {}", hold.cause);
        return Some(view.problem(MirrorProblemKind::Warning, &topic.name, cause));
    }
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
