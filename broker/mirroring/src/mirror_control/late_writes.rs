//! Finds writes at the source after a promotion. Kafka is not fenced, so a forgotten producer keeps writing where nobody
//! reads. They are recorded in the metadata, because the source may be gone when an operator looks.

use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_kafka_client::{Cluster, Metadata, OffsetKind};
use vltava_mirror::cutover::evidence;
use vltava_mirror::resync::surplus;
use vltava_model::{MirrorState, Refusal};
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{LateWritesReport, MirrorProblem, MirrorProblemKind as Kind};

use super::MirrorControl;
use super::source::SourceEnds;
use super::topic_sync::TopicSync;
use super::view::{LocalTopic, MirrorView, id_bytes, names};
use crate::mirror;

pub(super) async fn find(
    control: &MirrorControl,
    view: &MirrorView,
    source: &Cluster,
    sync: &TopicSync<'_>,
) -> Result<Vec<MirrorProblem>, Refusal> {
    let promoted = view.filter(|topic| topic.record.state == MirrorState::Promoted);
    let mut problems = Vec::new();
    if promoted.is_empty() {
        return Ok(problems);
    }
    let ends = SourceEnds::read(source, &names(&promoted), OffsetKind::HighWatermark).await?;
    let earlier = control.memories.of(&view.mirror.name).contents().topic_problems.clone();
    for topic in &promoted {
        let name = topic.name();
        let found = if sync.planner.follows_this_cluster(name) || ends.is_absent(name) {
            Ok(None)
        } else {
            examine(topic, &sync.planner.metadata, &ends)
        };
        let result = match found {
            Ok(Some(cause)) => {
                let problem = view.problem(Kind::LateWrites, name, &cause);
                // A running producer must not cause a metadata change in every round.
                let is_due = topic.record.late_writes.is_empty() || earlier.contains(&problem);
                problems.push(problem);
                if is_due { record(control, view, topic, cause).await } else { Ok(()) }
            }
            Ok(None) => record(control, view, topic, String::new()).await,
            Err(refusal) => Err(refusal),
        };
        problems.extend(result.err().map(|refusal| view.problem(Kind::Warning, name, refusal.message)));
    }
    Ok(problems)
}

/// Adds the recorded writes that the last round could not check. Only the broker that runs those rounds does so, since
/// it may have newer offsets than the metadata.
pub(super) fn add_recorded(control: &MirrorControl, view: &MirrorView, problems: &mut Vec<MirrorProblem>) {
    if OFFSETS.coordinator(&view.image, view.name()).is_some_and(|node| node != control.state.node_id) {
        return;
    }
    for topic in view.topics.values().filter(|topic| !topic.record.late_writes.is_empty()) {
        if !problems.iter().any(|it| it.kind() == Kind::LateWrites && it.topic == topic.name()) {
            problems.push(view.problem(Kind::LateWrites, topic.name(), &topic.record.late_writes));
        }
    }
}

async fn record(
    control: &MirrorControl,
    view: &MirrorView,
    topic: &LocalTopic,
    description: String,
) -> Result<(), Refusal> {
    if description == topic.record.late_writes {
        return Ok(());
    }
    let report =
        LateWritesReport { topic_id: id_bytes(topic.image.id), version: topic.record.version, description };
    mirror::change(&control.state, view.name(), Change::LateWrites(report)).await.map(drop)
}

fn examine(topic: &LocalTopic, metadata: &Metadata, ends: &SourceEnds) -> Result<Option<String>, Refusal> {
    // A forgotten producer auto-creates a deleted topic, and the recorded ends do not apply to that one.
    let is_recreated = metadata.topic(topic.name()).is_ok_and(|source| !topic.has_source(source));
    if is_recreated && ends.of_name(topic.name())?.iter().any(|end| *end > 0) {
        let cause = "it was created again at the source, and the records written there were not copied";
        return Ok(Some(cause.to_owned()));
    }
    let recorded: Vec<u64> = topic.record.ends.iter().map(|end| end.get()).collect();
    Ok(evidence::late_writes(&surplus(&ends.of(topic)?, &recorded)))
}

#[cfg(test)]
mod tests {
    use vltava_model::{Offset, TopicId};

    use super::*;
    use crate::mirror_control::decide::testing::*;

    fn examine_source(id: TopicId, end: u64) -> Result<Option<String>, Refusal> {
        let local = Local::mirroring(&[".*"])
            .copy_with("orders", MirrorState::Promoted, |it| it.ends = vec![Offset::new(9)]);
        let metadata = || {
            let mut metadata = source(&[]);
            metadata.topics.insert("orders".to_owned(), Ok(source_topic(id, 1)));
            metadata
        };
        examine(&local.view().topics["orders"], &metadata(), &SourceEnds::known(metadata(), "orders", &[end]))
    }

    #[test]
    fn records_beyond_the_cutover_or_in_a_new_topic_are_late() {
        assert_eq!(examine_source(source_id("orders"), 9), Ok(None));
        assert!(examine_source(source_id("orders"), 12).unwrap().unwrap().contains("9 to 11"));
        assert!(examine_source(TopicId::new(77), 2).unwrap().unwrap().contains("created again"));
    }
}
