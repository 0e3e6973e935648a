//! The partitions of one fetch session, and which of them the next fetch has to read (ADR 58).
//!
//! A partition whose consumer has caught up is parked: fetches skip it until it changes. Parking keeps no handle and no
//! permission, so records are returned only after the same checks as without a session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_broker_core::wake_set::{SlotTrigger, WakeSet};
use vltava_kafka::messages::fetch_response::PartitionData;

use crate::errors::NONE;

/// A topic as the client names it: by id from version 13 on, else by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicKey {
    /// Zeroes if the topic is given by name.
    pub id: [u8; 16],
    /// Empty if the topic is given by id.
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    pub topic: Arc<TopicKey>,
    pub index: i32,
}

/// The fields of a fetch request for one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionFetchParams {
    pub offset: i64,
    pub max_bytes: i32,
    /// The leader epoch that the client expects.
    pub leader_epoch: i32,
    /// The leader epoch of the last record that it has read.
    pub last_epoch: i32,
}

/// A partition that a fetch reads.
#[derive(Clone, Debug)]
pub struct FetchTarget {
    pub key: PartitionKey,
    pub params: PartitionFetchParams,
    /// Its place in the session's read order, which also names it in the session's [`WakeSet`].
    pub slot: u64,
    /// The fetches that skipped it while it was parked. The metrics count them as empty ones.
    pub skipped_fetches: u64,
}

impl FetchTarget {
    pub const fn new(key: PartitionKey, params: PartitionFetchParams) -> Self {
        Self { key, params, slot: 0, skipped_fetches: 0 }
    }
}

/// What a fetch has found for a [`FetchTarget`].
pub struct TargetResponse {
    pub data: PartitionData,
    /// Set if the partition can be parked.
    pub trigger: Option<SlotTrigger>,
}

/// The offsets in the last response for a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentOffsets {
    high_watermark: i64,
    log_start: i64,
}

impl SentOffsets {
    pub const UNSENT: Self = Self { high_watermark: -1, log_start: -1 };

    /// Records a response. Returns whether it has anything new for the client.
    pub fn record_response(&mut self, response: &PartitionData) -> bool {
        let is_failed = response.error_code != NONE;
        let has_changed = is_failed
            || has_records(response)
            || response.preferred_read_replica != -1
            || response.diverging_epoch.end_offset != -1
            || (self.high_watermark, self.log_start) != (response.high_watermark, response.log_start_offset);
        // The first response after an error is always sent.
        let high_watermark = if is_failed { -1 } else { response.high_watermark };
        *self = Self { high_watermark, log_start: response.log_start_offset };
        has_changed
    }
}

fn has_records(response: &PartitionData) -> bool {
    response.records.as_ref().is_some_and(|records| !records.is_empty())
}

struct CachedPartition {
    key: PartitionKey,
    params: PartitionFetchParams,
    sent: SentOffsets,
    /// The number of the last fetch that read it.
    last_fetch: u64,
    /// Marks its slot when it changes while it is parked.
    trigger: Option<SlotTrigger>,
}

#[derive(Default)]
pub struct CachedPartitions {
    /// In read order: a partition that returned records moves to the end, so that none starves.
    by_slot: BTreeMap<u64, CachedPartition>,
    slots: BTreeMap<PartitionKey, u64>,
    next_slot: u64,
    /// The slots that are not parked.
    active: BTreeSet<u64>,
    fetches: u64,
    /// The parked slots whose partitions have changed.
    pub changed: Arc<WakeSet<u64>>,
}

impl CachedPartitions {
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn contains(&self, key: &PartitionKey) -> bool {
        self.slots.contains_key(key)
    }

    /// Adds or updates a partition, and returns its slot.
    pub fn set(&mut self, key: PartitionKey, params: PartitionFetchParams) -> u64 {
        let Some(slot) = self.slots.get(&key).copied() else {
            let last_fetch = self.fetches;
            return self.push(CachedPartition {
                key,
                params,
                sent: SentOffsets::UNSENT,
                last_fetch,
                trigger: None,
            });
        };
        self.partition(slot).params = params;
        self.active.insert(slot);
        slot
    }

    pub fn forget(&mut self, key: &PartitionKey) {
        if let Some(slot) = self.slots.remove(key) {
            self.remove(slot);
        }
    }

    pub fn unpark_all(&mut self) {
        self.active = self.by_slot.keys().copied().collect();
    }

    /// The partitions that a new fetch has to read, in order.
    pub fn begin_fetch(&mut self) -> Vec<FetchTarget> {
        self.fetches += 1;
        self.unpark_changed();
        let active: Vec<u64> = self.active.iter().copied().collect();
        active.into_iter().map(|slot| self.target(slot)).collect()
    }

    /// The further partitions that the current fetch has to read.
    pub fn continue_fetch(&mut self) -> Vec<FetchTarget> {
        self.unpark_changed().into_iter().map(|slot| self.target(slot)).collect()
    }

    /// Returns whether the response has anything new for the client.
    pub fn record_response(&mut self, slot: u64, response: &mut TargetResponse) -> bool {
        let partition = self.partition(slot);
        let has_changed = partition.sent.record_response(&response.data);
        if has_records(&response.data) {
            let partition = self.remove(slot);
            self.push(partition);
        } else if response.trigger.is_some() {
            partition.trigger = response.trigger.take();
            self.active.remove(&slot);
        }
        has_changed
    }

    /// Parks a partition if its response has nothing new for the client, and returns whether it did.
    pub fn park_if_unchanged(&mut self, slot: u64, mut response: TargetResponse) -> bool {
        let mut sent = self.partition(slot).sent;
        let is_unchanged = response.trigger.is_some() && !sent.record_response(&response.data);
        if is_unchanged {
            self.record_response(slot, &mut response);
        }
        is_unchanged
    }

    fn unpark_changed(&mut self) -> BTreeSet<u64> {
        let mut changed = self.changed.take();
        // A mark can outlive its slot.
        changed.retain(|slot| self.by_slot.contains_key(slot) && self.active.insert(*slot));
        changed
    }

    fn target(&mut self, slot: u64) -> FetchTarget {
        let fetches = self.fetches;
        let partition = self.partition(slot);
        partition.trigger = None;
        let skipped_fetches =
            fetches.saturating_sub(std::mem::replace(&mut partition.last_fetch, fetches) + 1);
        FetchTarget { key: partition.key.clone(), params: partition.params, slot, skipped_fetches }
    }

    fn partition(&mut self, slot: u64) -> &mut CachedPartition {
        self.by_slot.get_mut(&slot).expect("the slot is in use")
    }

    fn push(&mut self, partition: CachedPartition) -> u64 {
        let slot = self.next_slot;
        self.next_slot += 1;
        self.slots.insert(partition.key.clone(), slot);
        self.by_slot.insert(slot, partition);
        self.active.insert(slot);
        slot
    }

    fn remove(&mut self, slot: u64) -> CachedPartition {
        self.active.remove(&slot);
        self.by_slot.remove(&slot).expect("the slot is in use")
    }
}
