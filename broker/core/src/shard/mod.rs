//! Shards: threads that own partitions.
//!
//! A partition has exactly one writer, its shard. A shard drains its queue, steps the state machines, writes
//! their appends, submits all of them to the journal as one group, and continues while that syncs. Disk I/O
//! never runs on a runtime worker.

pub mod command;
pub mod convert;
pub mod group;
pub mod handle;
pub mod proposal;
pub mod relief;
pub mod replica;
pub mod shared;
pub mod turn;
mod wake_batching;
pub mod worker;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use handle::ShardHandle;
use vltava_model::TopicPartition;

/// How often recovery points are saved, relaxed logs are synced, and idle logs release their tail cache.
pub const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct Shards {
    handles: Vec<ShardHandle>,
}

impl Shards {
    pub fn new(handles: Vec<ShardHandle>) -> Self {
        assert!(!handles.is_empty(), "a broker has at least one shard");
        Self { handles }
    }

    /// Which shard owns a partition: always the same one within a process.
    pub fn index(&self, partition: TopicPartition) -> usize {
        let mut hasher = DefaultHasher::new();
        partition.hash(&mut hasher);
        (hasher.finish() % self.handles.len() as u64) as usize
    }

    /// The shard that owns a partition.
    pub fn of(&self, partition: TopicPartition) -> &ShardHandle {
        &self.handles[self.index(partition)]
    }

    pub fn get(&self, index: usize) -> &ShardHandle {
        &self.handles[index]
    }

    pub fn iter(&self) -> impl Iterator<Item = &ShardHandle> {
        self.handles.iter()
    }
}
