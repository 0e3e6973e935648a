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
use crate::share::{self, ShareGroup};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupType {
    /// A member assigns the partitions.
    Classic,
    /// The coordinator assigns them.
    Consumer,
    /// Members share partitions, and acknowledge single records.
    Share,
    /// The coordinator assigns the tasks of a Kafka Streams application.
    Streams,
}

impl GroupType {
    /// Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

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
    /// Topics of a streams group are missing, or have the wrong partition counts.
    NotReady,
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

    fn of_share(group: &ShareGroup) -> Self {
        if group.members.is_empty() { Self::Empty } else { Self::Stable }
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
    pub group_type: GroupType,
}

impl GroupSummary {
    pub(crate) fn of(id: &GroupId, group: &Group) -> Self {
        let id = id.clone();
        if let Some(streams) = &group.streams {
            let group_type = GroupType::Streams;
            return Self { id, protocol_type: group_type.name().into(), state: streams.state(), group_type };
        }
        match &group.consumer {
            Some(consumer) => Self {
                id,
                protocol_type: CONSUMER.into(),
                state: consumer.state(),
                group_type: GroupType::Consumer,
            },
            None => Self {
                id,
                protocol_type: group.classic.protocol_type().cloned().unwrap_or_default(),
                state: GroupState::of(group.classic.phase()),
                group_type: GroupType::Classic,
            },
        }
    }

    pub(crate) fn of_share(id: &GroupId, group: &ShareGroup) -> Self {
        let (group_type, state) = (GroupType::Share, GroupState::of_share(group));
        Self { id: id.clone(), protocol_type: group_type.name().into(), state, group_type }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupDescription {
    pub group_type: GroupType,
    pub state: GroupState,
    /// For example `consumer`; empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    /// The protocol or assignor; empty until one is chosen.
    pub protocol: Arc<str>,
    pub members: Vec<MemberDescription>,
    /// Set unless it is a classic group.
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
    /// Set in consumer groups and share groups.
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

/// The part of a description that members of classic groups lack.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerMemberDescription {
    /// The epoch of the assignment that it follows.
    pub epoch: i32,
    pub rack: Option<Arc<str>>,
    /// The topics that it subscribes to by name.
    pub topics: Vec<Arc<str>>,
    /// The regular expression that it also subscribes by.
    pub pattern: Option<Arc<str>>,
    /// The partitions that it owns, with those that it has yet to revoke.
    pub assigned: Vec<TopicPartition>,
    /// Those that it has yet to revoke.
    pub revoking: Vec<TopicPartition>,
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
        if let Some(streams) = &group.streams {
            return streams.describe();
        }
        match &group.consumer {
            Some(consumer) => Self::of_consumer(consumer, cluster, settings),
            None => Self::of_classic(&group.classic),
        }
    }

    pub(crate) fn of_share(group: &ShareGroup, cluster: &dyn Cluster) -> Self {
        let member = |(id, member): (&MemberId, &share::Member)| {
            let partitions = &member.assignment.partitions;
            MemberDescription {
                member: id.clone(),
                instance: None,
                client_id: member.metadata.client_id.clone(),
                client_host: member.metadata.client_host.clone(),
                metadata: Bytes::new(),
                assignment: consumer_protocol::write_assignment(&consumer_protocol::by_topic_name(
                    cluster,
                    partitions.iter(),
                )),
                consumer: Some(ConsumerMemberDescription {
                    epoch: member.assignment.epoch,
                    rack: member.metadata.rack.clone(),
                    topics: member.metadata.topics.clone(),
                    pattern: None,
                    assigned: partitions.to_vec(),
                    revoking: Vec::new(),
                    target: partitions.to_vec(),
                    is_classic: false,
                }),
            }
        };
        Self {
            group_type: GroupType::Share,
            state: GroupState::of_share(group),
            protocol_type: GroupType::Share.name().into(),
            protocol: share::ASSIGNOR.into(),
            members: group.members.iter().map(member).collect(),
            epochs: Some(GroupEpochs { group: group.epoch, assignment: group.epoch }),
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
            group_type: GroupType::Classic,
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
                assigned: member.assigned.clone().union(member.revoking.clone()).keys().copied().collect(),
                revoking: member.revoking.keys().copied().collect(),
                target: member.target.iter().copied().collect(),
                is_classic: member.metadata.classic.is_some(),
            }),
        };
        let (epoch, assignment) = group.epochs();
        let assignor: Assignor = group.assignor(settings);
        Self {
            group_type: GroupType::Consumer,
            state: group.state(),
            protocol_type: CONSUMER.into(),
            protocol: assignor.to_string().into(),
            members: group.members().iter().map(member).collect(),
            epochs: Some(GroupEpochs { group: epoch, assignment }),
        }
    }
}
