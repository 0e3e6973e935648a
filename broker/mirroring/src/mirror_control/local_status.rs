//! The mirrored partitions that this broker leads, and the problems that it knows of.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_broker_core::configs;
use vltava_metadata::{Image, TopicImage};
use vltava_mirror::cutover::evidence;
use vltava_model::{LeaderEpoch, MirrorState, Offset, TopicId, TopicPartition};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::MirrorProblemKind as Kind;
use vltava_proto::v1::{MirrorPartitionStatus, MirrorProblem};

use super::view::{MirrorView, id_bytes};
use super::{MirrorControl, late_writes, log_starts};

const PROBLEMS_MAX: usize = 100;
/// An election at the source is not a problem.
const STALLED_AFTER: Duration = Duration::from_secs(10);

const KIND_LABELS: [(Kind, &str); 6] = [
    (Kind::Stalled, "stalled"),
    (Kind::Failed, "failed"),
    (Kind::NotCopied, "not-copied"),
    (Kind::MissedOffsets, "missed-offsets"),
    (Kind::LateWrites, "late-writes"),
    (Kind::Stopped, "stopped"),
];

/// The partitions of these topics that this broker leads in `image`.
pub(super) fn partitions(
    control: &MirrorControl,
    image: &Image,
    topics: &BTreeSet<TopicId>,
) -> Vec<MirrorPartitionStatus> {
    let mut statuses = Vec::new();
    for topic in topics.iter().filter_map(|id| image.topic(*id)) {
        for (index, led) in topic.partitions().filter(|(_, it)| it.leader == Some(control.state.node_id)) {
            statuses.extend(partition_status(control, topic.topic_partition(index), led.leader_epoch));
        }
    }
    statuses
}

fn partition_status(
    control: &MirrorControl,
    partition: TopicPartition,
    epoch: LeaderEpoch,
) -> Option<MirrorPartitionStatus> {
    let handle = control.state.partition(partition)?;
    let shared = handle.shared();
    // Once the shard has this epoch, it accepts no append of an earlier mirror state.
    let (_, epoch_start, _) = shared.check_leader(Some(epoch)).ok()?;
    let end = shared.high_watermark();
    let mut status = MirrorPartitionStatus {
        topic_id: id_bytes(partition.topic),
        partition: partition.partition.get(),
        // A new leader's high watermark may be below its predecessor's.
        end_offset: (end >= epoch_start).then_some(end.get()),
        log_start_offset: shared.known_log_start().map(Offset::get),
        is_settled: shared.last_stable() == end && shared.log_end() == end,
        ..MirrorPartitionStatus::default()
    };
    if let Some(progress) = control.mirrors.progress(partition) {
        let current = progress.source.as_ref().filter(|_| progress.lag.is_some());
        status.source_end_offset = current.map(|source| source.high_watermark.get());
        status.source_stable_offset = current.map(|source| source.last_stable.get());
        status.last_source_end_offset = progress.source.as_ref().map(|source| source.high_watermark.get());
        status.last_contact_ms = progress.last_contact.map(|ago| ago.as_millis() as u64);
        status.source_log_start_offset = progress.source.as_ref().map(|source| source.log_start.get());
        status.may_lack_tombstones = progress.may_lack_tombstones;
        status.lag_ms = progress.lag_ms;
        status.error = progress.error.unwrap_or_default();
    }
    Some(status)
}

/// For `cluster health`.
pub fn all_problems(control: &MirrorControl) -> Vec<MirrorProblem> {
    let image = control.state.image();
    let views = image.mirrors().iter().map(|mirror| MirrorView::of(image.clone(), mirror.clone()));
    views.flat_map(|view| problems(control, &view)).collect()
}

pub fn read_only_partitions(image: &Image) -> u32 {
    let topics = image.mirrors().topics().filter(|topic| topic.state.is_read_only());
    topics.filter_map(|topic| image.topic(topic.id)).map(|topic| topic.partition_count()).sum()
}

pub(super) fn problems(control: &MirrorControl, view: &MirrorView) -> Vec<MirrorProblem> {
    let mut problems = {
        let memory = control.memories.of(&view.mirror.name);
        let contents = memory.contents();
        [&contents.topic_problems[..], &contents.state_problems[..]].concat()
    };
    late_writes::add_recorded(control, view, &mut problems);
    if view.is_promoted() {
        // A round from before a failover may still be waiting for the lost source.
        problems.retain(|problem| problem.kind() != Kind::Stalled);
    }
    for topic in view.topics.values().filter(|topic| topic.record.state.is_read_only()) {
        problems.extend(evidence::problems(
            topic.name(),
            &topic.record.to_record(),
            control.state.clock.now_ms(),
        ));
        if topic.record.state == MirrorState::Following {
            problems.extend(fetch_problem(control, view, &topic.image));
            problems.extend(log_starts::warning(control, view, &topic.image));
        }
    }
    // A mirror whose topics are blocked is waiting for a resync, and is still needed.
    let is_unused = view.topics.is_empty() && problems.iter().all(|problem| problem.topic.is_empty());
    if is_unused && configs::cluster(&view.image, &control.state.options).auto_create_topics {
        let cause = "it has no topics, but keeps matching names from being auto-created: delete it if it is not needed";
        problems.push(view.problem(Kind::Warning, "", cause));
    }
    if view.has_only_discovery_paused() && view.topics.values().any(|it| it.is_synced()) {
        let cause =
            "the mirror is paused, so the source's new topics are not copied: run `vltava mirror resume`";
        problems.push(view.problem(Kind::Warning, "", cause));
    }
    problems.dedup();
    // A diverged group blocks a cutover, so other warnings must not displace it.
    problems.sort_by_key(|problem| (problem.kind() == Kind::Warning).then_some(problem.group_id.is_empty()));
    problems.truncate(PROBLEMS_MAX);
    problems
}

/// The most serious problem among the partitions that this broker leads.
fn fetch_problem(control: &MirrorControl, view: &MirrorView, topic: &TopicImage) -> Option<MirrorProblem> {
    let mut warning = None;
    for (index, _) in topic.partitions().filter(|(_, it)| it.leader == Some(control.state.node_id)) {
        let Some(progress) = control.mirrors.progress(topic.topic_partition(index)) else { continue };
        let is_overdue = progress.last_contact.map(|ago| ago > STALLED_AFTER);
        match progress.error {
            // With a known lag the source responds, and the error is local, such as a full disk.
            Some(error) if is_overdue != Some(false) || progress.lag.is_some() => {
                return Some(view.problem(Kind::Stalled, &topic.name, error));
            }
            None if is_overdue == Some(true) && progress.lag.is_none() => {
                return Some(view.problem(Kind::Stalled, &topic.name, "the source does not respond"));
            }
            _ if progress.may_lack_tombstones => warning = Some(evidence::MISSED_TOMBSTONES),
            _ if progress.is_uncompared => {
                warning =
                    warning.or(Some("the last record was not compared, because the source no longer has it"));
            }
            _ => {}
        }
    }
    warning.map(|cause| view.problem(Kind::Warning, &topic.name, cause))
}

/// The samples for `/metrics`. Every broker reports the problems that are in the metadata.
pub fn samples(control: &MirrorControl) -> Vec<Sample> {
    let image = control.state.image();
    let mut series = Vec::new();
    for mirror in image.mirrors().iter() {
        let problems = problems(control, &MirrorView::of(image.clone(), mirror.clone()));
        for (kind, label) in KIND_LABELS {
            let count = problems.iter().filter(|problem| problem.kind() == kind).count();
            series.push((vec![mirror.name.to_string(), label.to_owned()], count as f64));
        }
    }
    vec![Sample {
        name: "vltava_mirror_problems",
        help: "Problems of a mirror that this broker knows of, up to 100. `vltava mirror status` lists them.",
        value: MetricValue::Gauges { labels: &["mirror", "kind"], values: series },
    }]
}
