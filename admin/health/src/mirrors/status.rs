//! A mirror's progress as users see it. `None` is unknown, and a sum with an unknown part is unknown.

use serde::Serialize;
use vltava_model::MirrorState;
use vltava_proto::v1::{
    MirrorDescription, MirrorGroupState, MirrorGroupStatus, MirrorPartitionStatus, MirrorTopicStatus,
};

use super::MirrorFindings;
use crate::Problem;

#[derive(Serialize, Debug)]
pub struct MirrorStatus {
    pub name: String,
    pub source_cluster_id: String,
    /// In offsets, over all topics that are not promoted.
    pub lag: Option<u64>,
    pub lag_ms: Option<u64>,
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
    pub topics: Vec<TopicStatus>,
    pub groups: Vec<GroupStatus>,
}

#[derive(Serialize, Debug)]
pub struct TopicStatus {
    pub name: String,
    pub state: &'static str,
    /// Why it is in this state, or what holds up its copy.
    pub reason: String,
    pub lag: Option<u64>,
    pub lag_ms: Option<u64>,
    /// The longest time since a partition's leader heard from the source.
    pub last_contact_ms: Option<u64>,
    pub partitions: Vec<PartitionStatus>,
}

#[derive(Serialize, Debug)]
pub struct PartitionStatus {
    pub partition: u32,
    pub end_offset: Option<u64>,
    pub source_end_offset: Option<u64>,
    pub lag: Option<u64>,
    pub lag_ms: Option<u64>,
    /// The first offset that was written in this cluster.
    pub promoted_at: Option<u64>,
}

#[derive(Serialize, Debug)]
pub struct GroupStatus {
    pub name: String,
    pub state: &'static str,
    pub can_move: bool,
    pub reason: String,
}

/// A state of a later release counts as failed.
pub fn state_of(topic: &MirrorTopicStatus) -> MirrorState {
    topic.record.as_ref().and_then(|record| record.state().to_model()).unwrap_or(MirrorState::Failed)
}

fn longest(mut times: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    times.try_fold(0, |longest: u64, time| Some(longest.max(time?)))
}

fn total(mut lags: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    lags.try_fold(0, |total: u64, lag| Some(total.saturating_add(lag?)))
}

impl MirrorStatus {
    pub fn of(description: &MirrorDescription) -> Self {
        let settings = description.settings.clone().unwrap_or_default();
        let topics: Vec<_> = description.topics.iter().map(TopicStatus::of).collect();
        let copying = || topics.iter().filter(|topic| topic.state != MirrorState::Promoted.name());
        let is_known = description.hidden_topics == 0 && !topics.is_empty();
        let findings = MirrorFindings::of(&description.problems);
        let mut warnings: Vec<_> = findings.warnings.into_iter().map(|warning| warning.what).collect();
        if description.hidden_topics > 0 {
            warnings
                .push(format!("you may not describe {} of the mirror's topics", description.hidden_topics));
        }
        Self {
            name: settings.name,
            source_cluster_id: settings.source_cluster_id,
            lag: total(copying().map(|topic| topic.lag)).filter(|_| is_known),
            lag_ms: longest(copying().map(|topic| topic.lag_ms)).filter(|_| is_known),
            problems: findings
                .problems
                .iter()
                .map(|Problem { what, remedy, .. }| format!("{what}. Remedy: {remedy}"))
                .collect(),
            warnings,
            groups: description.groups.iter().map(GroupStatus::of).collect(),
            topics,
        }
    }
}

impl TopicStatus {
    fn of(topic: &MirrorTopicStatus) -> Self {
        let state = state_of(topic);
        let record = topic.record.clone().unwrap_or_default();
        let partitions: Vec<_> =
            topic.partitions.iter().map(|it| PartitionStatus::of(it, state, &record.ends)).collect();
        let reason = match state {
            MirrorState::Following => topic.partitions.iter().find_map(obstacle).unwrap_or_default(),
            MirrorState::Promoted if record.failover => "by failover".to_owned(),
            _ => record.reason,
        };
        Self {
            name: topic.name.clone(),
            state: state.name(),
            reason,
            lag: total(partitions.iter().map(|partition| partition.lag)),
            lag_ms: longest(partitions.iter().map(|partition| partition.lag_ms)),
            last_contact_ms: longest(topic.partitions.iter().map(|partition| partition.last_contact_ms)),
            partitions,
        }
    }
}

fn obstacle(status: &MirrorPartitionStatus) -> Option<String> {
    let partition = status.partition;
    if !status.error.is_empty() {
        return Some(format!("partition {partition}: {}", status.error));
    }
    let stable = status.source_stable_offset?;
    (stable < status.source_end_offset? && status.end_offset? >= stable)
        .then(|| format!("partition {partition} waits for the source's open transaction at offset {stable}"))
}

impl PartitionStatus {
    fn of(status: &MirrorPartitionStatus, state: MirrorState, recorded_ends: &[u64]) -> Self {
        // A failed topic's source may have other records at the same offsets, and so may a shorter log.
        let is_comparable = !matches!(state, MirrorState::Failed | MirrorState::Promoted);
        let ends = status.source_end_offset.zip(status.end_offset).filter(|_| is_comparable);
        let lag = ends.and_then(|(source, local)| source.checked_sub(local));
        Self {
            partition: status.partition,
            end_offset: status.end_offset,
            source_end_offset: status.source_end_offset,
            lag,
            lag_ms: lag.and_then(|lag| if lag == 0 { Some(0) } else { status.lag_ms }),
            promoted_at: recorded_ends.get(status.partition as usize).copied(),
        }
    }
}

impl GroupStatus {
    fn of(group: &MirrorGroupStatus) -> Self {
        let state = match group.state() {
            MirrorGroupState::Unspecified => "unknown",
            MirrorGroupState::Active => "active",
            MirrorGroupState::Behind => "behind",
            MirrorGroupState::Ready => "ready",
            MirrorGroupState::Moved => "moved",
        };
        let can_move = group.state() == MirrorGroupState::Ready;
        Self { name: group.group_id.clone(), state, can_move, reason: group.reason.clone() }
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{self, MirroredTopicRecord};

    use super::*;

    /// Each partition ends at offset 10 here.
    fn lag(state: v1::MirrorState, source_ends: &[Option<u64>]) -> Option<u64> {
        let partitions = source_ends.iter().map(|end| MirrorPartitionStatus {
            end_offset: Some(10),
            source_end_offset: *end,
            ..MirrorPartitionStatus::default()
        });
        let topic = MirrorTopicStatus {
            record: Some(MirroredTopicRecord { state: state.into(), ..MirroredTopicRecord::default() }),
            partitions: partitions.collect(),
            ..MirrorTopicStatus::default()
        };
        MirrorStatus::of(&MirrorDescription { topics: vec![topic], ..MirrorDescription::default() }).lag
    }

    #[test]
    fn unknown_lag_is_never_zero() {
        assert_eq!(lag(v1::MirrorState::Following, &[Some(12), Some(13)]), Some(5));
        assert_eq!(lag(v1::MirrorState::Following, &[Some(10), None]), None);
        assert_eq!(lag(v1::MirrorState::Following, &[Some(9)]), None);
        assert_eq!(lag(v1::MirrorState::Failed, &[Some(10)]), None);
        assert_eq!(MirrorStatus::of(&MirrorDescription::default()).lag, None);
    }
}
