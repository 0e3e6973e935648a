//! Runs a task on all brokers of this cluster, including this one, and merges their responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use vltava_broker_core::peers::Route;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_metadata::{BrokerState as RegistrationState, TopicImage};
use vltava_model::{LeaderEpoch, NodeId, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::{
    CheckMirrorSourceRequest, MirrorGroupStatus, MirrorPartitionStatus, MirrorProblem, MirrorTask,
    MirrorTaskRequest, MirrorTaskResponse,
};

use super::view::{blocked, id_bytes};

const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);
/// For tasks that wait for the source or for coordinators.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
/// How often and how long stopped partitions are polled until their last records are replicated.
const SETTLE_INTERVAL: Duration = Duration::from_millis(50);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Reports {
    pub partitions: BTreeMap<TopicPartition, MirrorPartitionStatus>,
    pub groups: BTreeMap<String, MirrorGroupStatus>,
    pub problems: Vec<MirrorProblem>,
    pub errors: Vec<Refusal>,
    group_partitions: BTreeSet<u32>,
}

impl Reports {
    /// Fails unless the task succeeded for all groups.
    pub fn check_groups(&self, state: &BrokerState) -> Result<(), Refusal> {
        if let Some(error) = self.errors.first() {
            return Err(blocked(&error.message));
        }
        let count = OFFSETS.find(&state.image()).map_or(0, |topic| topic.partition_count());
        match (0..count).find(|index| !self.group_partitions.contains(index)) {
            Some(index) => {
                Err(blocked(format!("the groups of {}-{index} have no coordinator", OFFSETS.name)))
            }
            None => Ok(()),
        }
    }

    /// The high watermarks of all partitions.
    pub fn ends(&self, topic: &TopicImage) -> Result<Vec<u64>, Refusal> {
        let ends = topic.partitions().map(|(index, _)| {
            let end = self.partitions.get(&topic.topic_partition(index)).and_then(|status| status.end_offset);
            end.ok_or_else(|| {
                blocked(format!("{}-{index} has no leader: see `vltava cluster health`", topic.name))
            })
        });
        ends.collect()
    }

    /// The same, if they can't advance without a new write.
    pub fn settled_ends(&self, topic: &TopicImage) -> Result<Vec<u64>, Refusal> {
        for (index, _) in topic.partitions() {
            if self.partitions.get(&topic.topic_partition(index)).is_some_and(|status| !status.is_settled) {
                let name = &topic.name;
                return Err(blocked(format!(
                    "{name}-{index} has unreplicated records or an open transaction"
                )));
            }
        }
        self.ends(topic)
    }

    pub fn may_lack_tombstones(&self, topic: &TopicImage) -> bool {
        let mut statuses =
            topic.partitions().filter_map(|(index, _)| self.partitions.get(&topic.topic_partition(index)));
        statuses.any(|status| status.may_lack_tombstones)
    }

    /// The log start offsets of all partitions.
    pub fn starts(&self, topic: &TopicImage) -> Result<Vec<u64>, Refusal> {
        let starts = topic.partitions().map(|(index, _)| {
            let start = self.partitions.get(&topic.topic_partition(index)).and_then(|it| it.log_start_offset);
            start.ok_or_else(|| {
                blocked(format!(
                    "the log start of {}-{index} is unknown: see `vltava cluster health`",
                    topic.name
                ))
            })
        });
        starts.collect()
    }

    fn add(&mut self, response: MirrorTaskResponse) {
        for status in response.partitions {
            if let Some(topic) = TopicId::from_slice(&status.topic_id) {
                self.partitions
                    .insert(TopicPartition::new(topic, PartitionIndex::new(status.partition)), status);
            }
        }
        self.groups.extend(response.groups.into_iter().map(|group| (group.group_id.clone(), group)));
        self.problems.extend(response.problems);
        self.group_partitions.extend(response.group_partitions);
    }
}

fn live_brokers(state: &BrokerState) -> Vec<NodeId> {
    state.image().brokers().filter(|it| it.state != RegistrationState::Fenced).map(|it| it.node_id).collect()
}

/// Each broker first applies all metadata that this one has.
pub(super) async fn run(
    state: &BrokerState,
    mirror: &str,
    task: MirrorTask,
    topics: &[Arc<TopicImage>],
) -> Reports {
    run_everywhere(state, task_request(state, mirror, task, topics)).await
}

/// Succeeds once all groups have been copied in rounds that began after this call, or are reported as problems.
pub(super) async fn sync_states(state: &BrokerState, mirror: &str) -> Result<Reports, Refusal> {
    let before = coordinator_epochs(state);
    let request =
        MirrorTaskRequest { states_only: true, ..task_request(state, mirror, MirrorTask::Sync, &[]) };
    let mut reports = run_everywhere(state, request).await;
    if before.is_none() || before != coordinator_epochs(state) {
        return Err(blocked("some groups have no coordinator here: see `vltava cluster health`"));
    }
    reports.errors.pop().map_or(Ok(reports), Err)
}

/// `None` unless every group has a coordinator.
fn coordinator_epochs(state: &BrokerState) -> Option<Vec<LeaderEpoch>> {
    OFFSETS.find(&state.image())?.partitions().map(|(_, it)| it.leader.map(|_| it.leader_epoch)).collect()
}

fn task_request(
    state: &BrokerState,
    mirror: &str,
    task: MirrorTask,
    topics: &[Arc<TopicImage>],
) -> MirrorTaskRequest {
    MirrorTaskRequest {
        name: mirror.to_owned(),
        task: task.into(),
        topic_ids: topics.iter().map(|topic| id_bytes(topic.id)).collect(),
        metadata_offset: state.image().offset().get(),
        states_only: false,
    }
}

async fn run_everywhere(state: &BrokerState, request: MirrorTaskRequest) -> Reports {
    let calls: Vec<_> =
        live_brokers(state).into_iter().map(|node| run_at(state, node, request.clone())).collect();
    let mut reports = Reports::default();
    for response in join_all(calls).await {
        match response {
            Ok(response) => reports.add(response),
            Err(refusal) => reports.errors.push(refusal),
        }
    }
    reports
}

async fn run_at(
    state: &BrokerState,
    node: NodeId,
    request: MirrorTaskRequest,
) -> Result<MirrorTaskResponse, Refusal> {
    let is_local = matches!(
        request.task(),
        MirrorTask::ReadPartitions | MirrorTask::Report | MirrorTask::HoldTransactions
    );
    let call = async |route: Route| route.mirror_peer().run_mirror_task(request).await;
    state.peers.request(node, if is_local { LOCAL_TIMEOUT } else { SYNC_TIMEOUT }, call).await
}

/// Reads stopped partitions once they have settled, or as they are after a few seconds.
pub(super) async fn read_settled(state: &BrokerState, mirror: &str, topics: &[Arc<TopicImage>]) -> Reports {
    read_until(state, mirror, topics, |reports, topic| reports.settled_ends(topic).is_ok()).await
}

/// Also waits for the log starts, which the leader of a tiered partition reads again in each epoch.
pub(super) async fn read_bounds(state: &BrokerState, mirror: &str, topics: &[Arc<TopicImage>]) -> Reports {
    read_until(state, mirror, topics, |reports, topic| {
        reports.settled_ends(topic).is_ok() && reports.starts(topic).is_ok()
    })
    .await
}

async fn read_until(
    state: &BrokerState,
    mirror: &str,
    topics: &[Arc<TopicImage>],
    is_complete: fn(&Reports, &TopicImage) -> bool,
) -> Reports {
    let started_at = tokio::time::Instant::now();
    loop {
        let reports = run(state, mirror, MirrorTask::ReadPartitions, topics).await;
        if topics.iter().all(|topic| is_complete(&reports, topic)) || started_at.elapsed() > SETTLE_TIMEOUT {
            return reports;
        }
        tokio::time::sleep(SETTLE_INTERVAL).await;
    }
}

/// Returns the source's cluster id, if every live broker reaches the same cluster.
pub(super) async fn check_source(state: &BrokerState, source: &str) -> Result<String, Refusal> {
    let calls: Vec<_> =
        live_brokers(state).into_iter().map(|node| check_source_at(state, node, source)).collect();
    let mut ids = join_all(calls).await.into_iter().collect::<Result<BTreeSet<_>, _>>()?;
    if ids.len() > 1 {
        return Err(blocked(format!(
            "the brokers' files {source}.properties lead to different clusters: {ids:?}"
        )));
    }
    ids.pop_first().ok_or_else(|| blocked("no broker is active"))
}

async fn check_source_at(state: &BrokerState, node: NodeId, source: &str) -> Result<String, Refusal> {
    let request = CheckMirrorSourceRequest { source: source.to_owned() };
    let call = async |route: Route| route.mirror_peer().check_mirror_source(request).await;
    match state.peers.request(node, SYNC_TIMEOUT, call).await {
        Ok(response) => Ok(response.cluster_id),
        Err(refusal) => Err(blocked(format!("broker {node} cannot use the source: {}", refusal.message))),
    }
}
