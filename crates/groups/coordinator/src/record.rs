//! Stored records. Compaction keeps the last record of each key; one without a value deletes the key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_model::TopicPartition;

use crate::ids::{GroupId, InstanceId, MemberId};
use crate::offsets::{OffsetAndMetadata, OffsetKey};
use crate::request::Protocol;
use crate::share::ShareGroupFact;
use crate::streams::StreamsGroupFact;
use crate::transactions::Producer;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    Offset {
        group: GroupId,
        key: OffsetKey,
        /// `None` deletes it.
        value: Option<OffsetAndMetadata>,
    },
    /// An offset that takes effect when its producer's transaction commits. In the log, its batch is
    /// transactional and names the producer.
    PendingOffset { group: GroupId, key: OffsetKey, producer: Producer, value: OffsetAndMetadata },
    /// A classic group's members and their assignments.
    Group {
        group: GroupId,
        /// `None` deletes it.
        value: Option<GroupRecord>,
    },
    /// A part of a consumer group's state.
    Consumer { group: GroupId, fact: ConsumerGroupFact },
    /// A part of a share group's state.
    Share { group: GroupId, fact: ShareGroupFact },
    /// A part of a streams group's state.
    Streams { group: GroupId, fact: StreamsGroupFact },
}

/// Fixed overhead of a record, and of each member in one, in bytes.
pub(crate) const OVERHEAD_BYTES: usize = 200;
/// Size of a partition in a record, in bytes.
pub(crate) const PARTITION_BYTES: usize = 30;

impl Record {
    pub fn group(&self) -> &GroupId {
        match self {
            Self::PendingOffset { group, .. }
            | Self::Offset { group, .. }
            | Self::Group { group, .. }
            | Self::Consumer { group, .. }
            | Self::Share { group, .. }
            | Self::Streams { group, .. } => group,
        }
    }

    /// The estimated size in bytes, erring on the high side.
    pub fn size(&self) -> usize {
        let size = match self {
            Self::PendingOffset { key, value, .. } => key.topic.len() + value.metadata.len(),
            Self::Offset { key, value, .. } => {
                key.topic.len() + value.as_ref().map_or(0, |value| value.metadata.len())
            }
            Self::Group { value, .. } => value.as_ref().map_or(0, GroupRecord::size),
            Self::Consumer { fact, .. } => fact.size(),
            Self::Share { fact, .. } => fact.size(),
            Self::Streams { fact, .. } => fact.size(),
        };
        OVERHEAD_BYTES + self.group().as_str().len() + size
    }

    /// The first invariant that it breaks. It is checked before the record is appended, and never when it is replayed.
    pub fn violation(&self) -> Option<&'static str> {
        match self {
            Self::Group { value: Some(group), .. } => {
                let members: BTreeSet<_> = group.members.iter().map(|it| &it.member).collect();
                (members.len() != group.members.len()).then_some("a classic group has a member twice")
            }
            Self::Consumer { fact: ConsumerGroupFact::Current(_, Some(current)), .. }
                if !current.revoking.is_empty() =>
            {
                let revoking: BTreeSet<_> = current.revoking.iter().map(|(partition, _)| partition).collect();
                (current.assigned.iter().any(|(partition, _)| revoking.contains(partition)))
                    .then_some("a member both owns and revokes a partition")
            }
            Self::Share { fact: ShareGroupFact::State(_, Some(state)), .. } => {
                let progress = state.progress.as_ref()?;
                progress.records.check().is_err().then_some("no leader could load a share partition's state")
            }
            _ => None,
        }
    }
}

/// How many partitions a member can be assigned so that its records stay within `size` bytes. It may have as
/// many pending revocation.
pub(crate) fn partitions_max(size: usize, group: &GroupId, member: &MemberId) -> usize {
    size.saturating_sub(OVERHEAD_BYTES + group.as_str().len() + member.as_str().len()) / (2 * PARTITION_BYTES)
}

pub(crate) fn names_size(names: &[Arc<str>]) -> usize {
    names.iter().map(|name| name.len() + 3).sum()
}

pub(crate) fn optional_size(text: Option<&str>) -> usize {
    text.map_or(0, str::len)
}

/// The parts of a consumer group's state, each with a key of its own; `None` deletes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConsumerGroupFact {
    /// The group's epoch.
    Group(Option<ConsumerGroupRecord>),
    /// A member's metadata.
    Member(MemberId, Option<Arc<ConsumerMember>>),
    /// The epoch of the target assignment.
    Assignment(Option<AssignmentRecord>),
    /// A member's target assignment.
    Target(MemberId, Option<Vec<TopicPartition>>),
    /// A member's current assignment.
    Current(MemberId, Option<CurrentAssignment>),
    /// The topics that a regular expression matches.
    Pattern(Arc<str>, Option<PatternRecord>),
}

impl ConsumerGroupFact {
    fn size(&self) -> usize {
        match self {
            Self::Group(_) | Self::Assignment(_) => 0,
            Self::Member(id, value) => id.as_str().len() + value.as_ref().map_or(0, |value| value.size()),
            Self::Target(id, value) => {
                id.as_str().len() + PARTITION_BYTES * value.as_ref().map_or(0, Vec::len)
            }
            Self::Current(id, value) => {
                let held = value.as_ref().map_or(0, |value| value.assigned.len() + value.revoking.len());
                id.as_str().len() + PARTITION_BYTES * held
            }
            Self::Pattern(text, value) => {
                text.len() + value.as_ref().map_or(0, |value| names_size(&value.topics))
            }
        }
    }
}

/// A consumer or streams group's epoch and subscribed topics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ConsumerGroupRecord {
    /// Rises when members or topics change.
    pub epoch: i32,
    /// A hash of the subscribed topics and their partition counts at the last assignment; a change triggers a
    /// new assignment.
    pub topics_hash: u64,
}

impl ConsumerGroupRecord {
    /// One bump covers all changes until the next assignment.
    pub(crate) fn bump_epoch(&mut self, target: AssignmentRecord) {
        if self.epoch == target.epoch {
            self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        }
    }
}

/// Metadata of the target assignment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AssignmentRecord {
    /// The group epoch that it was computed for.
    pub epoch: i32,
    /// When it was computed, in milliseconds since 1970.
    pub at_ms: i64,
}

/// The metadata of a consumer group's member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConsumerMember {
    /// Set for a static member.
    pub instance: Option<InstanceId>,
    pub rack: Option<Arc<str>>,
    /// `client.id`.
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The topics that it subscribes to by name, in alphabetical order.
    pub topics: Vec<Arc<str>>,
    /// The regular expression that it subscribes by as well.
    pub pattern: Option<Arc<str>>,
    /// How long it may take to revoke partitions.
    pub rebalance_timeout: Duration,
    /// The assignor that it requests.
    pub assignor: Option<Arc<str>>,
    /// Set for a member of the classic protocol.
    pub classic: Option<ClassicMember>,
}

impl ConsumerMember {
    fn size(&self) -> usize {
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let protocols_size: usize = protocols.map(|known| known.name.len() + known.metadata.len()).sum();
        let texts = [&self.rack, &self.pattern, &self.assignor].map(|text| optional_size(text.as_deref()));
        optional_size(self.instance.as_ref().map(InstanceId::as_str))
            + self.client_id.len()
            + self.client_host.len()
            + texts.iter().sum::<usize>()
            + names_size(&self.topics)
            + protocols_size
    }

    /// Its estimated size in a classic group's record, with its partitions, in bytes; errs on the high side.
    pub(crate) fn classic_size(&self, partitions: usize) -> usize {
        OVERHEAD_BYTES + self.size() + PARTITION_BYTES * partitions
    }
}

/// Metadata that only classic members have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClassicMember {
    pub session_timeout: Duration,
    /// Its protocols, in case the group becomes a classic one.
    pub protocols: Vec<Protocol>,
}

/// A member's current assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CurrentAssignment {
    /// The member epoch: that of the assignment which it has reached.
    pub epoch: i32,
    pub previous_epoch: i32,
    /// `None` for a state that only a later release knows.
    pub progress: Option<ReconciliationState>,
    /// The partitions that it owns, each with the epoch in which it was assigned.
    pub assigned: Vec<(TopicPartition, i32)>,
    /// The partitions that it has yet to revoke, also with their epochs.
    pub revoking: Vec<(TopicPartition, i32)>,
}

/// How far a member has reconciled towards its target assignment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReconciliationState {
    /// It has reached its target.
    Stable,
    /// It has yet to revoke partitions.
    Revoking,
    /// It waits for partitions that others have yet to revoke.
    Waiting,
}

/// The topics that a regular expression matches.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PatternRecord {
    /// Their names, in alphabetical order.
    pub topics: Vec<Arc<str>>,
    /// The metadata version that was matched.
    pub version: u64,
    /// When they were matched, in milliseconds since 1970.
    pub at_ms: i64,
}

/// A stored generation of a classic group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupRecord {
    /// For example `consumer`.
    pub protocol_type: Arc<str>,
    pub generation: i32,
    pub protocol: Option<Arc<str>>,
    pub leader: Option<MemberId>,
    /// Since when it has been stable or empty, in milliseconds since 1970.
    pub since_ms: Option<i64>,
    pub members: Vec<MemberRecord>,
}

impl GroupRecord {
    pub(crate) fn size(&self) -> usize {
        self.members.iter().map(member_size).sum()
    }
}

fn member_size(member: &MemberRecord) -> usize {
    OVERHEAD_BYTES
        + member.member.as_str().len()
        + optional_size(member.instance.as_ref().map(InstanceId::as_str))
        + member.client_id.len()
        + member.client_host.len()
        + member.subscription.len()
        + member.assignment.len()
}

/// A stored member of a classic group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberRecord {
    pub member: MemberId,
    /// Set for a static member.
    pub instance: Option<InstanceId>,
    /// `client.id`.
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout: Duration,
    pub session_timeout: Duration,
    /// Its metadata for the chosen protocol.
    pub subscription: Bytes,
    pub assignment: Bytes,
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn a_partition_is_not_both_owned_and_revoked() {
        let held = |index| vec![(TopicPartition::new(TopicId::new(1), PartitionIndex::new(index)), 1)];
        let is_refused = |revoking| {
            let current = CurrentAssignment { assigned: held(0), revoking, ..CurrentAssignment::default() };
            let fact = ConsumerGroupFact::Current("m".into(), Some(current));
            Record::Consumer { group: "g".into(), fact }.violation().is_some()
        };
        assert_eq!([Vec::new(), held(1), held(0)].map(is_refused), [false, false, true]);
    }
}
