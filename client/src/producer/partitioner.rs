//! Which partition a record goes to.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

use vltava_model::PartitionIndex;
use vltava_model::key_hash::partition_of_key;
use vltava_model::locking::MutexExt;

/// Chooses the partition of each record that does not name one.
pub trait Partitioner: Send + Sync {
    /// The partition for a record of `size` bytes, one of `count` (at least 1).
    fn partition(&self, topic: &str, key: Option<&[u8]>, size: usize, count: u32) -> PartitionIndex;

    /// `partitioner.rack.aware`: whether the producer calls [`Self::partition_in_rack`] when its client has a
    /// [rack](crate::Client::with_rack) that leads some of the topic's partitions.
    fn is_rack_aware(&self) -> bool {
        false
    }

    /// As [`Self::partition`], given the partitions that are led in the client's rack: at least one, in
    /// ascending order. By default, a record without a key goes to one of those.
    fn partition_in_rack(
        &self,
        topic: &str,
        key: Option<&[u8]>,
        size: usize,
        count: u32,
        local: &[PartitionIndex],
    ) -> PartitionIndex {
        if key.is_some() || local.is_empty() {
            return self.partition(topic, key, size, count);
        }
        let choice = self.partition(topic, None, size, local.len() as u32);
        local[choice.get() as usize % local.len()]
    }
}

/// Makes another partitioner choose among the partitions that are led in the client's
/// [rack](crate::Client::with_rack), for records without a key (KIP-1123). If there are none, it chooses among all.
///
/// This saves cross-zone traffic, but skews the partitions unless producers are spread evenly over the racks.
pub struct RackAware<P>(pub P);

impl<P: Partitioner> Partitioner for RackAware<P> {
    fn partition(&self, topic: &str, key: Option<&[u8]>, size: usize, count: u32) -> PartitionIndex {
        self.0.partition(topic, key, size, count)
    }

    fn is_rack_aware(&self) -> bool {
        true
    }

    fn partition_in_rack(
        &self,
        topic: &str,
        key: Option<&[u8]>,
        size: usize,
        count: u32,
        local: &[PartitionIndex],
    ) -> PartitionIndex {
        self.0.partition_in_rack(topic, key, size, count, local)
    }
}

/// Kafka's default: records with a key are partitioned by its hash; others stick to one partition for a
/// batch's worth of bytes, then switch to another (KIP-480, KIP-794).
pub struct Sticky {
    stick_bytes: usize,
    current: Mutex<BTreeMap<String, (PartitionIndex, usize)>>,
}

impl Default for Sticky {
    fn default() -> Self {
        Self::new(16 * 1024)
    }
}

impl Sticky {
    /// Switches partitions after `stick_bytes`; `batch.size` is a good choice.
    pub fn new(stick_bytes: usize) -> Self {
        Self { stick_bytes, current: Mutex::default() }
    }
}

impl Partitioner for Sticky {
    fn partition(&self, topic: &str, key: Option<&[u8]>, size: usize, count: u32) -> PartitionIndex {
        if let Some(key) = key {
            return partition_of_key(key, count);
        }
        let mut current = self.current.locked();
        if let Some((partition, given)) = current.get_mut(topic)
            && *given < self.stick_bytes
            && partition.get() < count
        {
            *given += size;
            return *partition;
        }
        let last = current.get(topic).map(|(partition, _)| *partition);
        let mut next = rand::random_range(0..count);
        if count > 1 && last == Some(PartitionIndex::new(next)) {
            next = (next + 1) % count;
        }
        current.insert(topic.to_owned(), (PartitionIndex::new(next), size));
        PartitionIndex::new(next)
    }
}

/// Cycles through the partitions, ignoring the key.
#[derive(Default)]
pub struct RoundRobin {
    next: AtomicU32,
}

impl Partitioner for RoundRobin {
    fn partition(&self, _topic: &str, _key: Option<&[u8]>, _size: usize, count: u32) -> PartitionIndex {
        PartitionIndex::new(self.next.fetch_add(1, Ordering::Relaxed) % count)
    }
}

/// Picks a random partition, ignoring the key.
pub struct Random;

impl Partitioner for Random {
    fn partition(&self, _topic: &str, _key: Option<&[u8]>, _size: usize, count: u32) -> PartitionIndex {
        PartitionIndex::new(rand::random_range(0..count))
    }
}

/// Partitions by the key's hash, as Kafka's clients do; records without a key go to a random partition.
pub struct KeyHash;

impl Partitioner for KeyHash {
    fn partition(&self, topic: &str, key: Option<&[u8]>, size: usize, count: u32) -> PartitionIndex {
        match key {
            Some(key) => partition_of_key(key, count),
            None => Random.partition(topic, None, size, count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sticky_stays_then_moves() {
        let sticky = Sticky::new(100);
        let first = sticky.partition("t", None, 60, 3);
        assert_eq!(sticky.partition("t", None, 60, 3), first);
        assert_ne!(sticky.partition("t", None, 60, 3), first);
        let keyed = sticky.partition("t", Some(b"k"), 60, 3);
        assert!((0..10).all(|_| sticky.partition("t", Some(b"k"), 60, 3) == keyed));
    }

    #[test]
    fn round_robin_goes_round() {
        let robin = RoundRobin::default();
        let seen: Vec<u32> = (0..6).map(|_| robin.partition("t", None, 1, 3).get()).collect();
        assert_eq!(seen, [0, 1, 2, 0, 1, 2]);
    }

    #[test]
    fn only_records_without_a_key_stay_in_the_rack() {
        let partitioner = RackAware(Sticky::new(1));
        let local = [2, 5].map(PartitionIndex::new);
        let mut chosen = [(); 2].map(|()| partitioner.partition_in_rack("t", None, 1, 6, &local));
        chosen.sort_unstable();
        assert_eq!(chosen, local);
        for key in 0..20 {
            assert_eq!(
                partitioner.partition_in_rack("t", Some(&[key]), 1, 6, &local),
                partition_of_key(&[key], 6)
            );
        }
    }
}
