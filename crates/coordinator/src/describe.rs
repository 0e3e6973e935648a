//! Descriptions of groups for administrators.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use vltava_model::{PartitionIndex, TopicPartition};

use crate::assignors::Assignor;
use crate::classic::{ClassicGroup, ClassicPhase, Member};
use crate::cluster::Cluster;
use crate::consumer::{self, ConsumerGroup};
use crate::consumer_protocol::{self, CONSUMER, Subscription};
use crate::group::Group;
use crate::ids::{GroupId, InstanceId, MemberId};
use crate::offsets::OffsetKey;
use crate::settings::Settings;

/// A group's state, by Kafka's names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupState {
    /// It has no members.
    Empty,
    /// Waiting for the members to join.
    PreparingRebalance,
    /// The leader assigns partitions.
    CompletingRebalance,
    /// Every member has its partitions.
    Stable,
    /// There is no target assignment for the current group epoch yet.
    Assigning,
    /// Members revoke partitions, or wait for others to do so.
    Reconciling,
}

impl GroupState {
    pub(crate) fn of(phase: ClassicPhase) -> Self {
        match phase {
            ClassicPhase::Empty => Self::Empty,
            ClassicPhase::Preparing { .. } => Self::PreparingRebalance,
            ClassicPhase::Completing => Self::CompletingRebalance,
            ClassicPhase::Stable => Self::Stable,
        }
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSummary {
    pub id: GroupId,
    /// For example `consumer`; empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    pub state: GroupState,
    /// Whether it is a consumer group, not a classic one.
    pub is_consumer: bool,
}

impl GroupSummary {
    pub(crate) fn of(id: &GroupId, group: &Group) -> Self {
        let id = id.clone();
        let is_consumer = group.consumer.is_some();
        match &group.consumer {
            Some(consumer) => {
                Self { id, protocol_type: CONSUMER.into(), state: consumer.state(), is_consumer }
            }
            None => Self {
                id,
                protocol_type: group.classic.protocol_type().cloned().unwrap_or_default(),
                state: GroupState::of(group.classic.phase()),
                is_consumer,
            },
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupDescription {
    pub state: GroupState,
    /// For example `consumer`; empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    /// The protocol or assignor; empty until one is chosen.
    pub protocol: Arc<str>,
    pub members: Vec<MemberDescription>,
    /// Set for a consumer group.
    pub epochs: Option<GroupEpochs>,
}

/// The epochs of a consumer group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupEpochs {
    /// Rises when members or topics change.
    pub group: i32,
    /// The epoch of the target assignment.
    pub assignment: i32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberDescription {
    pub member: MemberId,
    /// Set for a static member.
    pub instance: Option<InstanceId>,
    /// `client.id`.
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Its protocol metadata; empty unless the group is stable.
    pub metadata: Bytes,
    /// Its partitions, in the format of classic consumers; empty in a classic group that is not stable.
    pub assignment: Bytes,
    /// Set in a consumer group.
    pub consumer: Option<ConsumerMemberDescription>,
}

impl MemberDescription {
    /// Its partitions, if it is a consumer; empty unless the group is stable.
    pub fn partitions(&self) -> Vec<OffsetKey> {
        let named = consumer_protocol::read_assignment(&self.assignment).unwrap_or_default().into_iter();
        named.flat_map(offset_keys).collect()
    }
}

fn offset_keys((topic, partitions): (Arc<str>, Vec<u32>)) -> impl Iterator<Item = OffsetKey> {
    partitions
        .into_iter()
        .map(move |partition| OffsetKey { topic: topic.clone(), partition: PartitionIndex::new(partition) })
}

/// The part of a description that only members of consumer groups have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerMemberDescription {
    /// The epoch of the assignment that it follows.
    pub epoch: i32,
    pub rack: Option<Arc<str>>,
    /// The topics that it subscribes to by name.
    pub topics: Vec<Arc<str>>,
    /// The regular expression that it also subscribes by.
    pub pattern: Option<Arc<str>>,
    /// The partitions that it owns.
    pub assigned: Vec<TopicPartition>,
    /// Its target assignment.
    pub target: Vec<TopicPartition>,
    /// Whether it is a member of the classic protocol.
    pub is_classic: bool,
}

/// The state in which a member can resume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberResumeState {
    /// Negative for a static member that has left temporarily.
    pub epoch: i32,
    /// The partitions that it owns or has yet to revoke.
    pub partitions: Vec<TopicPartition>,
}

impl GroupDescription {
    pub(crate) fn of(group: &Group, cluster: &dyn Cluster, settings: &Settings) -> Self {
        match &group.consumer {
            Some(consumer) => Self::of_consumer(consumer, cluster, settings),
            None => Self::of_classic(&group.classic),
        }
    }

    fn of_classic(group: &ClassicGroup) -> Self {
        let is_stable = group.phase() == ClassicPhase::Stable;
        let protocol = group.protocol().filter(|_| is_stable).cloned().unwrap_or_default();
        let member = |(id, member): (&MemberId, &Member)| MemberDescription {
            member: id.clone(),
            instance: member.instance.clone(),
            client_id: member.client.id.clone(),
            client_host: member.client.host.clone(),
            metadata: if is_stable { member.metadata(&protocol) } else { Bytes::new() },
            assignment: if is_stable { member.assignment.clone() } else { Bytes::new() },
            consumer: None,
        };
        Self {
            state: GroupState::of(group.phase()),
            protocol_type: group.protocol_type().cloned().unwrap_or_default(),
            members: group.members().iter().map(member).collect(),
            protocol,
            epochs: None,
        }
    }

    fn of_consumer(group: &ConsumerGroup, cluster: &dyn Cluster, settings: &Settings) -> Self {
        let member = |(id, member): (&MemberId, &consumer::Member)| MemberDescription {
            member: id.clone(),
            instance: member.metadata.instance.clone(),
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            metadata: Subscription::write(&group.topics_of(&member.metadata)),
            assignment: consumer_protocol::write_assignment(&consumer_protocol::by_topic_name(
                cluster,
                member.assigned.keys(),
            )),
            consumer: Some(ConsumerMemberDescription {
                epoch: member.epoch,
                rack: member.metadata.rack.clone(),
                topics: member.metadata.topics.clone(),
                pattern: member.metadata.pattern.clone(),
                assigned: member.assigned.keys().copied().collect(),
                target: member.target.iter().copied().collect(),
                is_classic: member.metadata.classic.is_some(),
            }),
        };
        let (epoch, assignment) = group.epochs();
        let assignor: Assignor = group.assignor(settings);
        Self {
            state: group.state(),
            protocol_type: CONSUMER.into(),
            protocol: assignor.to_string().into(),
            members: group.members().iter().map(member).collect(),
            epochs: Some(GroupEpochs { group: epoch, assignment }),
        }
    }
}
