//! The state that a decision may read.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_metadata::{BrokerState, ConfigTarget, Image, PartitionImage, TopicImage};
use vltava_model::configs::ClusterConfig;
use vltava_model::configs::table::DRAINED;
use vltava_model::racks::BrokerRacks;
use vltava_model::{BrokerEpoch, ErrorCode, NodeId, PartitionIndex};
use vltava_proto::v1::NamedPartition;

use super::Refusal;
use crate::election_rules::ElectionRules;
use crate::elections::PartitionChange;
use crate::liveness::Liveness;

/// Defaults from the config file, and limits of decisions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The defaults of topics and of the cluster that the config file sets, by the names that they have on
    /// brokers.
    pub file: BTreeMap<String, String>,
    /// `delete.topic.enable`.
    pub can_delete_topics: bool,
    /// How many partitions one request may create.
    pub max_partitions_per_request: u32,
    /// How many leaderships one round of rebalancing may move.
    pub max_leader_moves: usize,
    /// How many producer ids a broker is given at once.
    pub producer_id_block: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            file: BTreeMap::new(),
            can_delete_topics: true,
            max_partitions_per_request: 10_000,
            max_leader_moves: 1_000,
            producer_id_block: 1_000,
        }
    }
}

impl Settings {
    /// A value of the config file.
    pub(super) fn in_file(&self, name: &str) -> Option<&str> {
        self.file.get(name).map(String::as_str)
    }
}

/// The only input of a decision besides its request.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The committed state plus the earlier decisions of this round.
    pub image: &'a Image,
    pub settings: &'a Settings,
    pub liveness: &'a Liveness,
    /// The time of the liveness table.
    pub now: Duration,
    /// The median of the brokers' wall clocks, once one of them has sent a heartbeat.
    pub wall_ms: Option<i64>,
    /// A fresh random seed for each decision.
    pub seed: [u8; 32],
}

impl View<'_> {
    /// A random source for this decision.
    pub(super) fn random(&self) -> StdRng {
        StdRng::from_seed(self.seed)
    }

    /// The cluster's configs, or the defaults if this version does not understand a value.
    pub(super) fn cluster_config(&self) -> ClusterConfig {
        self.image
            .cluster_config(&|name| self.settings.in_file(name).or(self.image.own_default(name)))
            .unwrap_or_default()
    }

    /// Whether a config of the cluster is set, dynamically or in the file.
    pub(super) fn is_configured(&self, name: &str) -> bool {
        self.image.configs().value(&ConfigTarget::Cluster, name).is_some()
            || self.settings.in_file(name).is_some()
    }

    /// A partition by name.
    pub(super) fn partition_named(
        &self,
        named: &NamedPartition,
    ) -> Result<(&TopicImage, PartitionIndex, &PartitionImage), Refusal> {
        let index = PartitionIndex::new(named.partition);
        let topic = self.image.topic_named(&named.topic);
        let found = topic.and_then(|topic| Some((&**topic, index, &**topic.partition(index)?)));
        found.ok_or_else(|| {
            let what = format!(
                "This server does not host this topic-partition: partition {} of topic {} does not exist",
                named.partition, named.topic
            );
            Refusal::new(ErrorCode::UnknownTopicOrPartition, what)
        })
    }

    /// Whether a broker's replica of a partition may be elected or join an ISR.
    pub(super) fn may_lead(&self, node: NodeId, partition: &PartitionImage) -> bool {
        self.image.broker(node).is_some_and(|broker| {
            broker.state == BrokerState::Active && broker.serves_directory(partition.directory_of(node))
        })
    }

    /// Whether a broker leads only what no other replica in sync can lead.
    pub(super) fn is_drained(&self, node: NodeId) -> bool {
        // Fencing asks this for every replica, and resolving a broker's config parses all of its defaults.
        let is_set = [ConfigTarget::Broker(node), ConfigTarget::Cluster]
            .iter()
            .any(|target| self.image.configs().value(target, DRAINED.name()).is_some());
        is_set && self.image.broker_config(node).is_drained
    }

    /// Whether an in-sync replica reports that it cannot reach a broker.
    pub(super) fn is_unreachable(&self, node: NodeId, partition: &PartitionImage) -> bool {
        self.liveness.reachability.is_unreachable(node, &partition.isr)
    }

    /// Starts a partition change that avoids electing replicas on drained brokers.
    pub(super) fn change<'c>(
        &self,
        before: &'c PartitionImage,
        rules: ElectionRules<'c>,
        may_lead: &'c dyn Fn(NodeId) -> bool,
    ) -> PartitionChange<'c> {
        let drained = before.replicas.iter().copied().filter(|node| self.is_drained(*node)).collect();
        PartitionChange::of(before, rules, may_lead)
            .with_drained(drained)
            .with_unreachable(
                before.replicas.iter().copied().filter(|node| self.is_unreachable(*node, before)).collect(),
            )
            .with_racks(self.racks_for(rules, &before.replicas))
    }

    /// The racks of these brokers, if the rules depend on them.
    pub(super) fn racks_for(&self, rules: ElectionRules, nodes: &[NodeId]) -> BrokerRacks {
        if rules.depends_on_racks() { self.image.racks_of(nodes) } else { BrokerRacks::NONE }
    }

    /// Refuses a request of a broker that is not registered under this epoch (any more).
    pub(super) fn check_epoch(&self, node: NodeId, epoch: BrokerEpoch) -> Result<(), Refusal> {
        match self.image.broker(node) {
            Some(broker) if broker.broker_epoch == epoch => Ok(()),
            Some(broker) => Err(Refusal::new(
                ErrorCode::StaleBrokerEpoch,
                format!("broker {node} is registered with epoch {}, not {epoch}", broker.broker_epoch),
            )),
            None => Err(Refusal::new(
                ErrorCode::StaleBrokerEpoch,
                format!("broker {node} is not registered (any more)"),
            )),
        }
    }
}
