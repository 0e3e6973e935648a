//! `retention.until.consumed`: the lowest offset that the listed groups have committed. A partition's leader
//! requests it from the groups' coordinators before retention deletes records by time or size. Unless all of
//! them respond, retention deletes nothing.
//!
//! A group may be reset after its coordinator has responded. So a response is valid only for a while
//! ([`VALIDITY`]), and a commit that rewinds an offset is acknowledged only once all earlier responses have
//! expired.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use vltava_broker_core::configs;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_core::state::BrokerState;
#[cfg(doc)]
use vltava_broker_core::state::consumed_offsets::VALIDITY;
use vltava_broker_core::state::consumed_offsets::{ConsumedOffset, ConsumedOffsets};
use vltava_coordinator::{GroupId, OffsetKey};
use vltava_model::configs::TopicConfig;
use vltava_model::{ErrorCode, NodeId, Offset, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::{CommittedOffset, GroupCommits, ListCommittedRequest};

use super::{GroupCoordinators, requests};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A group's committed offsets.
type Commits = BTreeMap<TopicPartition, Offset>;

/// A topic whose retention waits for groups, with its partitions that are led here.
struct RetainedTopic {
    config: Arc<TopicConfig>,
    partitions: Vec<TopicPartition>,
}

/// Fetches committed offsets from the coordinators, and logs once for each group why retention waits for it.
#[derive(Default)]
pub struct ConsumedOffsetsFetcher {
    warned: BTreeSet<(TopicId, GroupId, &'static str)>,
}

impl ConsumedOffsetsFetcher {
    /// Refreshes the retention limits of partitions that are led here: all of them when `is_due`, else those
    /// on a full disk.
    pub async fn refresh(&mut self, groups: &Arc<GroupCoordinators>, is_due: bool) {
        let state = &groups.state;
        // Without a session, other brokers may lead and coordinate by now, and a group may have been reset
        // there.
        let is_current = state.check_current(&state.image()).is_ok();
        let waiting = if is_current { retained_topics(state, is_due) } else { BTreeMap::new() };
        let consumed =
            if waiting.is_empty() { ConsumedOffsets::new() } else { self.fetch(groups, &waiting).await };
        state.consumed.store(Arc::new(consumed));
    }

    async fn fetch(
        &mut self,
        coordinators: &Arc<GroupCoordinators>,
        waiting: &BTreeMap<TopicId, RetainedTopic>,
    ) -> ConsumedOffsets {
        let state = &coordinators.state;
        let requested_at = Instant::now();
        let known = fetch_commits(coordinators, waiting).await;
        let mut consumed = ConsumedOffsets::new();
        let mut blocked = BTreeSet::new();
        for (topic, RetainedTopic { config, partitions }) in waiting {
            for partition in partitions {
                let read = config.retention_until_consumed.iter().map(|group| {
                    let group = GroupId::from(group.clone());
                    let offset = known.get(&group).map(|commits| commits.get(partition).copied());
                    let reason = match offset {
                        Some(Some(offset)) => return Some(offset),
                        Some(None) => "it has committed no offset of some partitions",
                        None => "its coordinator is not available",
                    };
                    blocked.insert((*topic, group, reason));
                    None
                });
                // No short circuit, so that every blocking group is logged.
                let read: Vec<_> = read.collect();
                if let Some(lowest) =
                    read.into_iter().collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().min())
                {
                    let groups = config.retention_until_consumed.clone();
                    consumed.insert(*partition, ConsumedOffset { groups, lowest, requested_at });
                }
            }
        }
        for (topic, group, reason) in blocked.difference(&self.warned) {
            let topic = state.image().topic(*topic).map(|topic| topic.name.to_string()).unwrap_or_default();
            tracing::warn!(%topic, %group, "retention deletes nothing until the group has read it, and {reason}");
        }
        // Topics that this round skipped keep their warnings.
        self.warned.retain(|(topic, ..)| !waiting.contains_key(topic));
        self.warned.extend(blocked);
        consumed
    }
}

fn retained_topics(state: &BrokerState, is_due: bool) -> BTreeMap<TopicId, RetainedTopic> {
    let mut waiting: BTreeMap<TopicId, RetainedTopic> = BTreeMap::new();
    for (partition, handle) in state.partitions().iter() {
        if handle.shared().leader_epoch().is_none() || !(is_due || state.directories.is_disk_full(*partition))
        {
            continue;
        }
        let config = state.topic_config(partition.topic);
        // Retention deletes nothing from a topic that is only compacted, so it need not wait for groups there.
        if config.cleanup.delete && !config.retention_until_consumed.is_empty() {
            let of_topic = || RetainedTopic { config, partitions: Vec::new() };
            waiting.entry(partition.topic).or_insert_with(of_topic).partitions.push(*partition);
        }
    }
    waiting
}

/// The committed offsets of each group whose coordinator responds.
async fn fetch_commits(
    coordinators: &Arc<GroupCoordinators>,
    waiting: &BTreeMap<TopicId, RetainedTopic>,
) -> BTreeMap<GroupId, Commits> {
    let image = coordinators.state.image();
    let mut by_coordinator: BTreeMap<NodeId, BTreeSet<GroupId>> = BTreeMap::new();
    for group in waiting.values().flat_map(|waiting| waiting.config.retention_until_consumed.iter()) {
        let group = GroupId::from(group.clone());
        if let Some(node) = requests::known_coordinator(&image, &group) {
            by_coordinator.entry(node).or_default().insert(group);
        }
    }
    let topics: Vec<TopicId> = waiting.keys().copied().collect();
    let mut tasks = JoinSet::new();
    for (node, groups) in by_coordinator {
        let coordinators = coordinators.clone();
        let topics = topics.clone();
        tasks.spawn(async move {
            if node != coordinators.state.node_id {
                return list_remote(&coordinators.state, node, groups, &topics).await;
            }
            // The broker's maintenance waits for this, and a coordinator may be waiting for replicas.
            let found =
                tokio::time::timeout(RESPONSE_TIMEOUT, list_local(&coordinators, groups, &topics)).await;
            found.map_err(|_| {
                Refusal::new(ErrorCode::RequestTimedOut, "this broker's group coordinators timed out")
            })
        });
    }
    let mut known = BTreeMap::new();
    for response in tasks.join_all().await {
        match response {
            Ok(response) => known.extend(response),
            Err(refusal) => tracing::debug!(%refusal, "can't fetch committed offsets from a coordinator"),
        }
    }
    known
}

async fn list_remote(
    state: &BrokerState,
    node: NodeId,
    groups: BTreeSet<GroupId>,
    topics: &[TopicId],
) -> Result<Vec<(GroupId, Commits)>, Refusal> {
    let request = ListCommittedRequest {
        group_ids: groups.iter().map(ToString::to_string).collect(),
        topic_ids: topics.iter().map(|topic| topic.to_bytes().to_vec().into()).collect(),
    };
    let call = async |route: Route| route.group_peer().list_committed(request).await;
    let response = state.peers.request(node, RESPONSE_TIMEOUT, call).await?;
    Ok(response.groups.into_iter().map(from_proto).collect())
}

/// The committed offsets of locally coordinated groups, for those of `topics` whose retention waits for them.
/// Groups that are unavailable now are omitted.
pub async fn list_local(
    coordinators: &GroupCoordinators,
    groups: impl IntoIterator<Item = GroupId>,
    topics: &[TopicId],
) -> Vec<(GroupId, Commits)> {
    let state = &coordinators.state;
    let image = state.image();
    if state.check_current(&image).is_err() {
        // Another broker may coordinate them by now, and may have rewound these offsets.
        return Vec::new();
    }
    let named = topics.iter().map(|id| image.topic(*id).map(|topic| (topic.name.clone(), *id)));
    // The requester may know a topic that this broker does not yet: without it, the response would look
    // complete.
    let Some(ids) = named.collect::<Option<BTreeMap<Arc<str>, TopicId>>>() else { return Vec::new() };
    let caller = Caller::node();
    let mut found = Vec::new();
    for group in groups {
        // For other topics this broker does not know yet that retention relies on the response.
        let ids = ids.iter().filter(|(_, topic)| waits_for(state, **topic, &group));
        let ids: BTreeMap<Arc<str>, TopicId> = ids.map(|(name, topic)| (name.clone(), *topic)).collect();
        let dead_letter_topic =
            configs::share_group(&image, &state.options, group.as_str()).dead_letter_topic;
        let dead_letter_topic = dead_letter_topic.and_then(|name| ids.get(&name).copied());
        let id = group.clone();
        let commits = requests::ask(coordinators, &caller, Operation::Describe, &group, move |turn| {
            *turn.reported_at = turn.context.now;
            let mut commits = Commits::new();
            for (key, committed) in turn.groups.all_lowest_offsets(&id) {
                // An offset without a topic id may belong to an earlier topic of that name.
                if let Some(topic) = ids.get(&key.topic)
                    && committed.topic_id == Some(*topic)
                {
                    commits.insert(TopicPartition::new(*topic, key.partition), committed.offset);
                }
            }
            let shared = turn.groups.all_share_progress(&id);
            let shared = shared.filter(|(partition, _)| ids.values().any(|topic| *topic == partition.topic));
            commits.extend(shared.map(|(partition, progress)| (partition, progress.records.start())));
            commits
        });
        if let Ok(mut commits) = commits.await {
            // A group has consumed a dead letter once that is redriven or discarded, whether or not it has read it.
            commits.retain(|partition, _| Some(partition.topic) != dead_letter_topic);
            for (partition, open) in coordinators.open_dead_letters.load().0.get(&group).into_iter().flatten()
            {
                if Some(partition.topic) == dead_letter_topic {
                    commits.insert(*partition, open.first_open);
                }
            }
            found.push((group, commits));
        }
    }
    found
}

/// Whether a topic's retention waits for a group: its offsets of that topic must not expire.
pub fn is_waited_for(state: &BrokerState, group: &GroupId, key: &OffsetKey) -> bool {
    let Some(topic) = state.image().topic_named(&key.topic).map(|topic| topic.id) else { return false };
    waits_for(state, topic, group)
}

fn waits_for(state: &BrokerState, topic: TopicId, group: &GroupId) -> bool {
    state.topic_config(topic).retention_until_consumed.iter().any(|named| **named == *group.as_str())
}

pub fn to_proto((group, commits): (GroupId, Commits)) -> GroupCommits {
    GroupCommits { group_id: group.to_string(), offsets: commits.into_iter().map(offset_to_proto).collect() }
}

fn offset_to_proto((partition, offset): (TopicPartition, Offset)) -> CommittedOffset {
    CommittedOffset {
        topic_id: partition.topic.to_bytes().to_vec().into(),
        partition: partition.partition.get(),
        offset: offset.get(),
    }
}

fn from_proto(sent: GroupCommits) -> (GroupId, Commits) {
    (sent.group_id.into(), sent.offsets.into_iter().filter_map(offset_from_proto).collect())
}

fn offset_from_proto(sent: CommittedOffset) -> Option<(TopicPartition, Offset)> {
    let topic = TopicId::from_slice(&sent.topic_id)?;
    let partition = TopicPartition::new(topic, PartitionIndex::new(sent.partition));
    Some((partition, Offset::new(sent.offset)))
}
