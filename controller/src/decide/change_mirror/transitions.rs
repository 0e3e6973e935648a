//! Changes the states of a mirror's topics, and records their missed offsets and late writes.

use std::collections::BTreeSet;

use vltava_metadata::{Mirror, MirroredTopic, MissedRange, PartitionImage, TopicImage, record};
use vltava_model::{ErrorCode, LeaderEpoch, Level, MirrorState, TopicId};
use vltava_proto::v1::{
    LateWritesReport, MetadataRecord, MirrorTransition, MirroredTopicRecord, MissedOffsetsReport,
};

use super::{FORMER_IDS_MAX, forbidden, invalid};
use crate::decide::mirror_rules::next_version;
use crate::decide::undelete_topic::new_leader_epochs;
use crate::decide::{Refusal, View, takeover};

const REASON_BYTES_MAX: usize = 1_000;
/// The leaders' logs have the older ranges.
const MISSED_RANGES_MAX: usize = 64;

pub(super) fn apply(
    view: &View,
    mirror: &Mirror,
    transitions: &[MirrorTransition],
) -> Result<Vec<MetadataRecord>, Refusal> {
    let mut ids = BTreeSet::new();
    let mut records = Vec::new();
    let mut epochs = Vec::new();
    for transition in transitions {
        let topic = find_topic(view, &transition.topic_id)?;
        if !ids.insert(topic.id) {
            return Err(invalid(format!("topic {} is named twice", topic.name)));
        }
        let before = view.image.mirrors().topic(topic.id).map(|before| &**before);
        if transition.detach && before.is_none_or(|before| before.mirror.is_none()) {
            continue;
        }
        let mut after = successor(view, mirror, topic, transition)?;
        after.truncations = super::truncations::after(view, topic, transition)?;
        if transition.clear_missed {
            after.missed.clear();
        }
        if before != Some(&after) {
            records.push(record::mirrored_topic(&after));
        }
        if before.is_none_or(|before| before.state != after.state) {
            // New truncations must be in one entry with their epochs, or a leader could append records that they remove.
            let target = if transition.cuts.is_empty() { &mut epochs } else { &mut records };
            target.extend(match after.state {
                MirrorState::Promoted => takeover::leader_epochs(view, topic),
                _ if relies_on_ends(before, &after) && view.image.level() >= Level::LEADER_HANDOVER => {
                    epochs_without_handover(topic)
                }
                _ => new_leader_epochs(topic, LeaderEpoch::ZERO),
            });
        }
    }
    records.extend(epochs);
    Ok(records)
}

/// Whether a cutover is about to record a copy's ends, or a former primary becomes a copy because its ends match.
fn relies_on_ends(before: Option<&MirroredTopic>, after: &MirroredTopic) -> bool {
    !after.is_demoted
        && (after.state == MirrorState::Stopped || before.is_some_and(|before| before.is_demoted))
}

/// New leader epochs that give up the longer logs of absent replicas, as an unclean election does. A handover to one of them
/// would move the end.
fn epochs_without_handover(topic: &TopicImage) -> Vec<MetadataRecord> {
    let raised = topic.partitions().map(|(index, before)| {
        let leader_epoch = before.leader_epoch.next();
        let after = PartitionImage {
            leader_epoch,
            partition_epoch: before.partition_epoch.next(),
            unclean_epoch: Some(leader_epoch),
            ..PartitionImage::clone(before)
        };
        record::partition(topic.topic_partition(index), &after)
    });
    raised.collect()
}

fn find_topic<'a>(view: &View<'a>, id: &[u8]) -> Result<&'a TopicImage, Refusal> {
    let id = TopicId::from_slice(id).ok_or_else(|| invalid("a topic id must be 16 bytes"))?;
    match view.image.topic(id) {
        Some(topic) if topic.is_internal => Err(Refusal::internal_topic(&topic.name)),
        Some(topic) => Ok(topic),
        None => Err(Refusal::new(ErrorCode::UnknownTopicId, format!("no topic has id {id}"))),
    }
}

fn find_state<'a>(
    view: &View<'a>,
    mirror: &Mirror,
    topic: &TopicImage,
) -> Result<&'a MirroredTopic, Refusal> {
    match view.image.mirrors().topic(topic.id) {
        Some(mirrored) if mirrored.belongs_to(&mirror.name) => Ok(mirrored),
        _ => Err(forbidden(format!("topic {} does not belong to mirror {}", topic.name, mirror.name))),
    }
}

fn truncated(text: &str) -> String {
    let kept = text.char_indices().take_while(|(at, next)| at + next.len_utf8() <= REASON_BYTES_MAX);
    kept.map(|(_, next)| next).collect()
}

fn successor(
    view: &View,
    mirror: &Mirror,
    topic: &TopicImage,
    transition: &MirrorTransition,
) -> Result<MirroredTopic, Refusal> {
    let mut after = MirroredTopic::from_record(&MirroredTopicRecord {
        topic_id: transition.topic_id.clone(),
        mirror: mirror.name.to_string(),
        state: transition.state,
        source_topic_id: transition.source_topic_id.clone(),
        reason: truncated(&transition.reason),
        ends: transition.ends.clone(),
        failover: transition.failover,
        time_ms: transition.time_ms,
        version: next_version(view),
        ..MirroredTopicRecord::default()
    })
    .map_err(invalid)?;
    let mirrors = view.image.mirrors();
    if transition.attach && after.state == MirrorState::Stopped && !mirrors.is_read_only(topic.id) {
        after.is_demoted = true;
        // Unlike a promotion, a failover did not need the operator to accept this.
        after.may_lack_tombstones =
            mirrors.topic(topic.id).is_some_and(|before| before.is_failover && before.may_lack_tombstones);
        let earlier = mirrors.topic(topic.id).into_iter().flat_map(|before| before.other_ids());
        after.former_topic_ids =
            earlier.filter(|id| Some(*id) != after.source_topic_id).take(FORMER_IDS_MAX).collect();
    } else {
        let before = find_state(view, mirror, topic)?;
        // A resync or a reversal has completed since the request was planned, and nothing would undo this stop.
        if transition.attach && after.state == MirrorState::Stopped && !before.is_demoted {
            let what = format!("another request has made topic {} a copy: repeat the command", topic.name);
            return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, what));
        }
        after.source_topic_id = before.source_topic_id.or(after.source_topic_id);
        after.former_topic_ids.clone_from(&before.former_topic_ids);
        after.is_demoted = before.is_demoted && after.state == MirrorState::Stopped;
        after.missed.clone_from(&before.missed);
        after.created_ms = before.created_ms;
        after.may_lack_tombstones = before.may_lack_tombstones;
        if is_repetition(before, &after) {
            return Ok(before.clone());
        }
        check_order(topic, before.state, after.state)?;
    }
    let version = mirrors.topic(topic.id).map_or(0, |before| before.version);
    if transition.expected_version.is_some_and(|expected| expected != version) {
        let what = format!("the mirror state of topic {} was changed by another request", topic.name);
        return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, what));
    }
    if transition.detach && after.state == MirrorState::Promoted {
        return Ok(MirroredTopic { mirror: None, ..after });
    }
    let count = topic.partition_count() as usize;
    if after.ends.len() != count && (after.state == MirrorState::Promoted || !after.ends.is_empty()) {
        return Err(invalid(format!(
            "topic {} has {count} partitions, and each needs an end offset",
            topic.name
        )));
    }
    Ok(after)
}

/// The first reason of a failure and the first ends of a promotion stay, whatever a later request says.
fn is_repetition(before: &MirroredTopic, after: &MirroredTopic) -> bool {
    match after.state {
        MirrorState::Stopped => {
            *before == MirroredTopic { version: before.version, time_ms: before.time_ms, ..after.clone() }
        }
        state => before.state == state,
    }
}

fn check_order(topic: &TopicImage, before: MirrorState, after: MirrorState) -> Result<(), Refusal> {
    let name = &topic.name;
    if before == MirrorState::Promoted {
        return Err(forbidden(format!(
            "topic {name} is promoted, and may have records that the source lacks"
        )));
    }
    if after == MirrorState::Promoted && before != MirrorState::Stopped {
        return Err(forbidden(format!(
            "topic {name} is {before}, and must be stopped before it is promoted"
        )));
    }
    Ok(())
}

pub(super) fn record_missed(
    view: &View,
    mirror: &Mirror,
    report: &MissedOffsetsReport,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let topic = find_topic(view, &report.topic_id)?;
    let before = find_state(view, mirror, topic)?;
    let range = MissedRange::from_proto(&report.offsets.unwrap_or_default()).map_err(invalid)?;
    // Its successor may have copied what a former leader lacks.
    if topic
        .partition(range.partition)
        .is_none_or(|partition| partition.leader_epoch.get() != report.leader_epoch)
    {
        return Err(Refusal::new(ErrorCode::FencedLeaderEpoch, "the broker no longer leads the partition"));
    }
    let mut after = before.clone();
    let adjacent = after.missed.iter_mut().find(|other| {
        other.partition == range.partition && other.start <= range.end && range.start <= other.end
    });
    match adjacent {
        Some(other) => {
            other.start = other.start.min(range.start);
            other.end = other.end.max(range.end);
        }
        None => after.missed.push(range),
    }
    if after.missed.len() > MISSED_RANGES_MAX {
        after.missed.remove(0);
    }
    Ok(if after == *before { Vec::new() } else { vec![record::mirrored_topic(&after)] })
}

pub(super) fn record_missed_tombstones(
    view: &View,
    mirror: &Mirror,
    topic_id: &[u8],
) -> Result<Vec<MetadataRecord>, Refusal> {
    let before = find_state(view, mirror, find_topic(view, topic_id)?)?;
    let after = MirroredTopic { may_lack_tombstones: true, ..before.clone() };
    Ok(if after == *before { Vec::new() } else { vec![record::mirrored_topic(&after)] })
}

pub(super) fn record_late_writes(
    view: &View,
    mirror: &Mirror,
    report: &LateWritesReport,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let before = find_state(view, mirror, find_topic(view, &report.topic_id)?)?;
    let after = MirroredTopic { late_writes: truncated(&report.description), ..before.clone() };
    let is_current = before.state == MirrorState::Promoted && before.version == report.version;
    Ok(if is_current && after != *before { vec![record::mirrored_topic(&after)] } else { Vec::new() })
}
