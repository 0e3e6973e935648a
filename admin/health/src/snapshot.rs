//! Collects everything that a cluster's health depends on.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use vltava_client::{Admin, ClientError, TopicSurvey};
use vltava_model::access::AclOperation;
use vltava_model::racks::BrokerRacks;
use vltava_proto::v1::{
    BrokerCondition, BrokerLogDirs, BrokerState, ConfigResource, ConfigTarget, DescribeClusterResponse,
    DescribeLogDirsRequest, DescribeQuorumResponse, PartitionMetadata, RepairKind, TopicDescription,
};

use crate::healing::HealingStatus;
use crate::moves::Moves;
use crate::permissions::{Decision, Resource};
use crate::topology::broker_racks;

use crate::Problem;

/// The replication factors of the internal topics, and their default. The topics are created with fewer
/// replicas on fewer brokers.
const GROUPS_REPLICAS: &str = "offsets.topic.replication.factor";
const TRANSACTIONS_REPLICAS: &str = "transaction.state.log.replication.factor";
const REPLICAS_DEFAULT: usize = 3;

const TRANSACTIONS_TOPIC: &str = "__transaction_state";

const VOTERS: &str = "controller.quorum.voters";

/// How much longer than the other responses the state of self-healing may take. No verdict depends on it.
const HEALING_GRACE_PERIOD: Duration = Duration::from_millis(100);

/// The responses of the cluster, or their errors.
pub struct ClusterSnapshot {
    pub(super) quorum: Result<DescribeQuorumResponse, ClientError>,
    pub(super) cluster: Result<DescribeClusterResponse, ClientError>,
    pub(super) topics: Result<Arc<Vec<TopicDescription>>, ClientError>,
    pub(super) disks: Result<Vec<BrokerLogDirs>, ClientError>,
    /// Empty where the request failed.
    pub(super) moves: Moves,
    pub(super) conditions: Result<Vec<BrokerCondition>, ClientError>,
    /// `None` where the request failed.
    pub(super) healing: Option<HealingStatus>,
    pub(super) config: ConfigValues,
    /// The time of the snapshot, in milliseconds since 1970.
    pub(super) now_ms: i64,
}

/// Values of an active broker's config file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ConfigValues {
    /// [`GROUPS_REPLICAS`].
    pub groups_replicas: usize,
    /// [`TRANSACTIONS_REPLICAS`].
    pub transactions_replicas: usize,
    /// The `node.id`s in [`VOTERS`].
    pub voters: BTreeSet<u32>,
}

impl Default for ConfigValues {
    fn default() -> Self {
        Self {
            groups_replicas: REPLICAS_DEFAULT,
            transactions_replicas: REPLICAS_DEFAULT,
            voters: BTreeSet::new(),
        }
    }
}

impl ClusterSnapshot {
    pub async fn ask(admin: &Admin, survey: &TopicSurvey) -> Self {
        let mut required = Box::pin(Self::ask_required(admin, survey));
        let mut healing = pin!(async { admin.describe_healing().await.ok().map(HealingStatus::from) });
        tokio::select! {
            biased;
            mut snapshot = &mut required => {
                if snapshot.quorum.as_ref().is_ok_and(|quorum| quorum.leader_id.is_some()) {
                    snapshot.healing = tokio::time::timeout(HEALING_GRACE_PERIOD, healing).await.ok().flatten();
                }
                snapshot
            }
            healing = &mut healing => Self { healing, ..required.await },
        }
    }

    async fn ask_required(admin: &Admin, survey: &TopicSurvey) -> Self {
        let disks = DescribeLogDirsRequest { without_replicas: true, ..DescribeLogDirsRequest::default() };
        let (quorum, cluster, topics, disks, moves, conditions) = tokio::join!(
            admin.describe_quorum(),
            admin.describe_cluster(),
            survey.refresh(admin),
            admin.describe_log_dirs(disks),
            admin.list_reassignments(Vec::new()),
            admin.describe_conditions(),
        );
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            config: ConfigValues::ask(admin, &cluster).await.unwrap_or_default(),
            quorum,
            cluster,
            topics,
            disks,
            moves: moves.unwrap_or_default().into(),
            conditions,
            healing: None,
            now_ms: i64::try_from(now.as_millis()).unwrap_or(i64::MAX),
        }
    }

    /// The error when every request failed.
    pub fn unreachable(&self) -> Option<&ClientError> {
        let is_any_known = self.cluster.is_ok() || self.topics.is_ok() || self.disks.is_ok();
        self.quorum.as_ref().err().filter(|_| !is_any_known)
    }

    /// The conditions that are known.
    pub(super) fn conditions(&self) -> &[BrokerCondition] {
        self.conditions.as_deref().unwrap_or_default()
    }

    /// The topics that are missing here, because the caller may not describe them.
    pub(super) fn hidden_topics(&self) -> Option<Problem> {
        let count = self.conditions().iter().map(|it| it.hidden_topics).max().filter(|count| *count > 0)?;
        let what = format!("the topics that this user may not describe were not checked ({count})");
        Some(Problem::new("hidden-topics", what, "ask as a user that may describe all topics"))
    }

    /// Registered brokers that do not serve now.
    pub(super) fn unavailable(&self) -> BTreeSet<u32> {
        let brokers = self.cluster.iter().flat_map(|cluster| &cluster.brokers);
        let is_unavailable = |state| state != BrokerState::Active;
        brokers.filter(|broker| is_unavailable(broker.state())).map(|broker| broker.node_id).collect()
    }

    /// Brokers that run, but that the controllers do not let join.
    pub(super) fn refused(&self) -> BTreeSet<u32> {
        self.conditions()
            .iter()
            .filter(|it| it.registration_refusal.is_some())
            .map(|it| it.broker_id)
            .collect()
    }

    /// `None` if the brokers could not be listed.
    pub(super) fn broker_racks(&self) -> Option<BrokerRacks> {
        self.cluster.as_ref().ok().map(|cluster| broker_racks(&cluster.brokers))
    }

    pub(super) fn is_repairing(&self, kind: RepairKind, node: u32) -> bool {
        self.healing.as_ref().is_some_and(|healing| healing.is_repairing(kind, node))
    }

    /// Whether self-healing has rebuilt all of a broker's replicas elsewhere.
    pub(super) fn is_evacuated(&self, broker: u32) -> bool {
        let mut recent = self.healing.iter().flat_map(|healing| &healing.recent);
        recent.any(|it| it.node == Some(broker) && it.complete)
            && self.topics.is_ok()
            && !self.partitions().any(|partition| partition.replicas.contains(&broker))
    }

    /// The largest number of replicas of a partition.
    pub(super) fn replicas_max(&self) -> usize {
        self.partitions().map(|partition| partition.replicas.len()).max().unwrap_or(0)
    }

    /// A broker that has a replica but is not registered, as after the undeletion of a topic that it held.
    pub(super) fn unregistered_replica(&self) -> Option<u32> {
        let registered: BTreeSet<u32> =
            self.cluster.as_ref().ok()?.brokers.iter().map(|it| it.node_id).collect();
        self.partitions()
            .flat_map(|partition| &partition.replicas)
            .copied()
            .find(|id| !registered.contains(id))
    }

    /// Brokers that lead a partition.
    pub(super) fn leaders(&self) -> BTreeSet<u32> {
        let mut leaders = BTreeSet::new();
        // Not `collect`, which would sort one id per partition.
        leaders.extend(self.partitions().filter_map(|partition| partition.leader));
        leaders
    }

    fn partitions(&self) -> impl Iterator<Item = &PartitionMetadata> {
        let topics = self.topics.iter().flat_map(|topics| topics.iter());
        topics.flat_map(|topic| &topic.partitions).filter_map(|partition| partition.metadata.as_ref())
    }
}

impl ConfigValues {
    /// How many replicas an internal topic is to have.
    pub fn replicas_of(&self, topic: &str) -> usize {
        if topic == TRANSACTIONS_TOPIC { self.transactions_replicas } else { self.groups_replicas }
    }

    /// Asks an active broker.
    async fn ask(admin: &Admin, cluster: &Result<DescribeClusterResponse, ClientError>) -> Option<Self> {
        let mut brokers = cluster.as_ref().ok()?.brokers.iter();
        let broker = brokers.find(|broker| broker.state() == BrokerState::Active)?;
        // Only a warning depends on it, which is not worth a refusal in the audit log.
        let access = Decision::ask(admin, AclOperation::DescribeConfigs, Resource::Cluster).await.ok()?;
        if !access.is_allowed {
            return None;
        }
        let target =
            ConfigTarget { resource: ConfigResource::Broker.into(), name: broker.node_id.to_string() };
        let described = admin.describe_configs(vec![target]).await.ok()?;
        let entries = described.iter().flat_map(|described| &described.entries);
        let mut config = Self::default();
        for entry in entries {
            match entry.name.as_str() {
                GROUPS_REPLICAS => config.groups_replicas = entry.value.parse().unwrap_or(REPLICAS_DEFAULT),
                TRANSACTIONS_REPLICAS => {
                    config.transactions_replicas = entry.value.parse().unwrap_or(REPLICAS_DEFAULT);
                }
                VOTERS => config.voters = voters(&entry.value),
                _ => {}
            }
        }
        Some(config)
    }
}

/// The `node.id`s of `1@a:7093,2@b:7093`.
fn voters(text: &str) -> BTreeSet<u32> {
    let id = |voter: &str| voter.split_once('@')?.0.trim().parse().ok();
    text.split(',').filter_map(id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_are_parsed() {
        assert_eq!(voters("1@10.0.0.1:7093, 22@[::1]:7093"), [1, 22].into());
        assert_eq!(voters(""), BTreeSet::new());
    }
}
