//! Finds the partitions that need a repair. The scan is repeated only when the metadata has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vltava_metadata::{BrokerImage, BrokerState, Image, PartitionImage};
use vltava_model::{DirectoryId, MetadataOffset, NodeId, TopicPartition};
use vltava_proto::v1::RepairKind;

#[derive(Debug, Default)]
pub(crate) struct DamageSurvey {
    offset: MetadataOffset,
    brokers: Vec<Arc<BrokerImage>>,
    pub brokers_changed_at: Duration,
    /// The brokers that may be given replicas: active, and neither cordoned nor drained.
    pub open: BTreeSet<NodeId>,
    /// Partitions with an offline replica that is not leaving.
    pub degraded: Vec<TopicPartition>,
    /// Replicas that have lost their records, and catch up on the same broker.
    pub emptied: Vec<(TopicPartition, NodeId)>,
    /// Partitions that span fewer racks than they could.
    pub narrow: Vec<TopicPartition>,
    /// When each failed directory was first seen.
    pub failed_since: BTreeMap<DirectoryId, Duration>,
}

impl DamageSurvey {
    pub fn update(&mut self, image: &Image, now: Duration) {
        if std::mem::replace(&mut self.offset, image.offset()) == image.offset() {
            return;
        }
        if !image.brokers().eq(&self.brokers) {
            self.brokers = image.brokers().cloned().collect();
            self.brokers_changed_at = now;
        }
        self.open = image.active_brokers().map(|broker| broker.node_id).collect();
        self.open.retain(|node| !image.is_cordoned(*node) && !image.broker_config(*node).is_drained);
        // A broker without a rack may be in any zone, so a move could narrow the spread.
        let has_racks = image.live_brokers().all(|broker| broker.rack.is_some());
        let open_racks: BTreeSet<&str> =
            self.open.iter().filter_map(|node| image.rack_of(*node)).filter(|_| has_racks).collect();
        let failed_before = std::mem::take(&mut self.failed_since);
        self.degraded.clear();
        self.narrow.clear();
        self.emptied.clear();
        // Their replicas never join the ISR.
        let leaving: BTreeSet<NodeId> = image
            .brokers()
            .map(|it| it.node_id)
            .filter(|node| image.broker_config(*node).is_leaving_isr)
            .collect();
        for (of, partition) in image.partitions() {
            let mut is_degraded = false;
            for node in partition.replicas.iter().copied().filter(|node| !partition.isr.contains(node)) {
                let fault = fault(image, partition, node);
                is_degraded |= fault.is_some() && !partition.removing.contains(&node);
                let is_moving = partition.adding.contains(&node) || partition.removing.contains(&node);
                if fault.is_none()
                    && partition.emptied.contains(&node)
                    && !is_moving
                    && !leaving.contains(&node)
                {
                    self.emptied.push((of, node));
                }
                if fault == Some(RepairKind::FailedDirectory)
                    && let Some(directory) = partition.directory_of(node)
                {
                    self.failed_since.insert(directory, *failed_before.get(&directory).unwrap_or(&now));
                }
            }
            if is_degraded {
                self.degraded.push(of);
            } else if !partition.has_pinned_racks
                && !partition.is_reassigning()
                && image.could_span_more_racks(&partition.replicas, &open_racks)
            {
                self.narrow.push(of);
            }
        }
    }
}

/// Why a replica is offline, if it is.
pub(crate) fn fault(image: &Image, partition: &PartitionImage, node: NodeId) -> Option<RepairKind> {
    match image.broker(node).filter(|broker| broker.state != BrokerState::Fenced) {
        None => Some(RepairKind::LostBroker),
        Some(broker) if broker.serves_directory(partition.directory_of(node)) => None,
        Some(_) => Some(RepairKind::FailedDirectory),
    }
}
