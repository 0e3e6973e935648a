//! Records the truncation of a former primary's logs, in the entry that makes the topic follow.

use vltava_metadata::{LogTruncation, LogTruncations, TopicImage};
use vltava_model::ErrorCode;
use vltava_proto::v1::{MirrorState, MirrorTransition};

use super::{forbidden, invalid};
use crate::decide::{Refusal, View};

/// How many truncations of one partition are kept for replicas that are out of sync.
const TRUNCATIONS_MAX: usize = 8;

/// The topic's truncations after a transition. Its change of state raises the leader epochs to those of the new truncations.
pub(super) fn after(
    view: &View,
    topic: &TopicImage,
    transition: &MirrorTransition,
) -> Result<LogTruncations, Refusal> {
    let before = view.image.mirrors().topic(topic.id);
    let earlier = before.map(|before| before.truncations.clone()).unwrap_or_default();
    if transition.cuts.is_empty() {
        return Ok(earlier);
    }
    if transition.state() != MirrorState::Following
        || !transition.cuts.is_sorted_by(|one, next| one.partition < next.partition)
    {
        return Err(invalid("truncations must be sorted by partition, and make their topic follow"));
    }
    let requested = LogTruncations::from_proto(&transition.cuts).map_err(invalid)?;
    if !before.is_some_and(|it| it.is_demoted && transition.expected_version == Some(it.version)) {
        let is_repetition = requested.all().iter().all(|truncation| {
            let last = earlier.of(truncation.partition).last();
            last.is_some_and(|last| {
                last.offset == truncation.offset && last.source_version == truncation.source_version
            })
        });
        let what = format!("topic {} is no longer stopped for this resync: repeat the command", topic.name);
        return if is_repetition {
            Ok(earlier)
        } else {
            Err(Refusal::new(ErrorCode::InvalidUpdateVersion, what))
        };
    }
    let untouched = earlier.all().iter().filter(|truncation| requested.of(truncation.partition).is_empty());
    let mut truncations: Vec<_> = untouched.copied().collect();
    for truncation in requested.all() {
        truncations.extend(of_partition(view, topic, earlier.of(truncation.partition), *truncation)?);
    }
    Ok(truncations.into_iter().collect())
}

fn of_partition(
    view: &View,
    topic: &TopicImage,
    earlier: &[LogTruncation],
    truncation: LogTruncation,
) -> Result<Vec<LogTruncation>, Refusal> {
    let name = format!("{}-{}", topic.name, truncation.partition);
    let partition =
        topic.partition(truncation.partition).ok_or_else(|| invalid(format!("{name} does not exist")))?;
    if partition.leader.is_none() {
        return Err(forbidden(format!("{name} has no leader: see `vltava cluster health`")));
    }
    let tier = view.image.tiers().progress(topic.topic_partition(truncation.partition));
    if tier.is_some_and(|tier| tier.manifest.end > truncation.offset) {
        return Err(forbidden(format!(
            "{name} is tiered beyond offset {}: resync without --truncate",
            truncation.offset
        )));
    }
    // The surplus was committed after the earlier truncations, so every in-sync replica has applied those.
    let mut truncations =
        if partition.isr.len() == partition.replicas.len() { Vec::new() } else { earlier.to_vec() };
    if truncations.len() >= TRUNCATIONS_MAX {
        return Err(forbidden(format!(
            "a replica of {name} may have missed {TRUNCATIONS_MAX} truncations: start its broker, or reassign it"
        )));
    }
    truncations.push(LogTruncation { leader_epoch: partition.leader_epoch.next(), ..truncation });
    Ok(truncations)
}
