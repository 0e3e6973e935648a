//! Records the truncation of a former primary's logs, in the entry that makes the topic follow.

use vltava_metadata::{LogCut, LogCuts, TopicImage};
use vltava_model::ErrorCode;
use vltava_proto::v1::{MirrorState, MirrorTransition};

use super::{forbidden, invalid};
use crate::decide::{Refusal, View};

/// How many cuts of one partition are kept for replicas that are out of sync.
const CUTS_MAX: usize = 8;

/// The topic's cuts after a transition. Its change of state raises the leader epochs to those of the new cuts.
pub(super) fn after(
    view: &View,
    topic: &TopicImage,
    transition: &MirrorTransition,
) -> Result<LogCuts, Refusal> {
    let before = view.image.mirrors().topic(topic.id);
    let earlier = before.map(|before| before.cuts.clone()).unwrap_or_default();
    if transition.cuts.is_empty() {
        return Ok(earlier);
    }
    if transition.state() != MirrorState::Following
        || !transition.cuts.is_sorted_by(|one, next| one.partition < next.partition)
    {
        return Err(invalid("cuts must be sorted by partition, and make their topic follow"));
    }
    let requested = LogCuts::from_proto(&transition.cuts).map_err(invalid)?;
    if !before.is_some_and(|it| it.is_demoted && transition.expected_version == Some(it.version)) {
        let is_repetition = requested.all().iter().all(|cut| {
            let last = earlier.of(cut.partition).last();
            last.is_some_and(|last| last.offset == cut.offset && last.source_version == cut.source_version)
        });
        let what = format!("topic {} is no longer stopped for this resync: repeat the command", topic.name);
        return if is_repetition {
            Ok(earlier)
        } else {
            Err(Refusal::new(ErrorCode::InvalidUpdateVersion, what))
        };
    }
    let untouched = earlier.all().iter().filter(|cut| requested.of(cut.partition).is_empty());
    let mut cuts: Vec<_> = untouched.copied().collect();
    for cut in requested.all() {
        cuts.extend(of_partition(view, topic, earlier.of(cut.partition), *cut)?);
    }
    Ok(cuts.into_iter().collect())
}

fn of_partition(
    view: &View,
    topic: &TopicImage,
    earlier: &[LogCut],
    cut: LogCut,
) -> Result<Vec<LogCut>, Refusal> {
    let name = format!("{}-{}", topic.name, cut.partition);
    let partition =
        topic.partition(cut.partition).ok_or_else(|| invalid(format!("{name} does not exist")))?;
    if partition.leader.is_none() {
        return Err(forbidden(format!("{name} has no leader: see `vltava cluster health`")));
    }
    let tier = view.image.tiers().progress(topic.topic_partition(cut.partition));
    if tier.is_some_and(|tier| tier.manifest.end > cut.offset) {
        return Err(forbidden(format!(
            "{name} is tiered beyond offset {}: resync without --truncate",
            cut.offset
        )));
    }
    // The surplus was committed after the earlier cuts, so every in-sync replica has applied those.
    let mut cuts =
        if partition.isr.len() == partition.replicas.len() { Vec::new() } else { earlier.to_vec() };
    if cuts.len() >= CUTS_MAX {
        return Err(forbidden(format!(
            "a replica of {name} may have missed {CUTS_MAX} truncations: start its broker, or reassign it"
        )));
    }
    cuts.push(LogCut { leader_epoch: partition.leader_epoch.next(), ..cut });
    Ok(cuts)
}
