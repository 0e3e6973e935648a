//! What self-healing remembers, and its queries.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_model::NodeId;
use vltava_model::configs::table::{DEFAULT_REPLICATION_FACTOR, SELF_HEALING_MODE};
use vltava_model::configs::{HealingConfig, HealingMode, Layer};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_proto::v1::{self, BrokerRecord, HealingRecord};

use super::{BrokerState, ConfigTarget, Image, PartitionImage};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HealingImage(Arc<HealingRecord>);

// The record has no floating-point field.
impl Eq for HealingImage {}

impl HealingImage {
    pub(super) fn replay(&mut self, record: &HealingRecord) {
        self.0 = Arc::new(record.clone());
    }

    /// An absence and its approval end in the same record as the fencing, so no failover can carry them over to the
    /// broker's next absence.
    pub(super) fn replay_broker(&mut self, broker: &BrokerRecord) {
        let position = self.0.absences.iter().position(|absence| absence.node_id == broker.node_id);
        if let Some(position) = position.filter(|_| broker.state() != v1::BrokerState::Fenced) {
            Arc::make_mut(&mut self.0).absences.remove(position);
        }
    }
}

impl Image {
    pub fn healing(&self) -> &HealingRecord {
        &self.healing.0
    }

    /// This cluster's default of a config, if it depends on its brokers or on the release that formed it.
    pub fn own_default(&self, name: &str) -> Option<&'static str> {
        if name == DEFAULT_REPLICATION_FACTOR.name() {
            const FACTORS: [&str; PartitionImage::DEFAULT_REPLICAS as usize] = ["1", "2", "3"];
            // A stopped broker counts, so that a topic that is created during a restart is replicated too.
            let usable = self.brokers().filter(|broker| !self.is_cordoned(broker.node_id));
            return FACTORS.into_iter().zip(usable).map(|(factor, _)| factor).last();
        }
        (self.healing().is_on_by_default && name == SELF_HEALING_MODE.name())
            .then_some(HealingMode::On.name())
    }

    /// The effective configs of self-healing. The cluster only advises below the feature level, and if this release
    /// cannot parse a value.
    pub fn healing_config<'a>(&'a self, file: Layer<'_, 'a>) -> HealingConfig {
        let of_cluster = |name: &str| self.configs.value(&ConfigTarget::Cluster, name);
        HealingConfig::resolve(&[&of_cluster, &|name| file(name).or(self.own_default(name))])
            .unwrap_or_default()
    }

    /// Whether a broker counts towards the majority that confirms the cluster's time. A stopped one does. An
    /// evacuated one does not until it returns, or losses that are months apart would add up to a majority.
    pub fn has_clock_vote(&self, node: NodeId) -> bool {
        let mut absences = self.healing().absences.iter();
        let is_evacuated = absences.any(|it| it.node_id == node.get() && it.is_evacuated);
        self.broker(node).is_some() && (!is_evacuated || seeded(SeededBug::CountsEvacuatedClocks))
    }

    /// The fenced brokers, and the unregistered ones that have replicas of live topics.
    pub fn missing_brokers(&self) -> BTreeSet<NodeId> {
        let known = self.brokers().map(|broker| broker.node_id).chain(self.topics.live.index().holders());
        known.filter(|node| self.broker(*node).is_none_or(|it| it.state == BrokerState::Fenced)).collect()
    }
}
