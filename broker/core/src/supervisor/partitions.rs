//! Finds the topics and partitions for which a service has duties.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_model::configs::TopicConfig;
use vltava_model::{LeaderEpoch, TopicId, TopicPartition};

use crate::shard::handle::PartitionHandle;
use crate::state::{BrokerState, Configs};

/// A partition that this broker leads according to its metadata.
pub struct LedPartition {
    pub handle: PartitionHandle,
    pub epoch: LeaderEpoch,
}

impl PartialEq for LedPartition {
    fn eq(&self, other: &Self) -> bool {
        self.handle.partition() == other.handle.partition() && self.epoch == other.epoch
    }
}

pub fn led_partitions(
    state: &BrokerState,
    topics: impl IntoIterator<Item = TopicId>,
) -> BTreeMap<TopicPartition, LedPartition> {
    let image = state.image();
    let mut all = BTreeMap::new();
    for topic in topics.into_iter().filter_map(|id| image.topic(id)) {
        for (index, led) in topic.partitions().filter(|(_, it)| it.leader == Some(state.node_id)) {
            let partition = topic.topic_partition(index);
            if let Some(handle) = state.partition(partition) {
                all.insert(partition, LedPartition { handle, epoch: led.leader_epoch });
            }
        }
    }
    all
}

/// The topics whose configs enable a feature. They are cached, because most metadata changes affect no config.
pub struct TopicSelection {
    is_selected: fn(&TopicConfig) -> bool,
    all: Arc<Configs>,
    selected: Configs,
}

impl TopicSelection {
    pub fn new(is_selected: fn(&TopicConfig) -> bool) -> Self {
        Self { is_selected, all: Arc::default(), selected: Configs::default() }
    }

    pub fn current(&mut self, state: &BrokerState) -> &Configs {
        let all = state.configs.load_full();
        if !all.ptr_eq(&self.all) {
            let selected = all.iter().filter(|(_, config)| (self.is_selected)(config));
            self.selected = selected.map(|(id, config)| (*id, config.clone())).collect();
            self.all = all;
        }
        &self.selected
    }
}
