//! The replicas that this broker lacked when it started, as after the replacement of its machine. It is not ready
//! until they are in sync, so that a rollout does not go on to the next copy.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Instant;

use vltava_metadata::Image;
use vltava_model::{DirectoryId, MetadataOffset, NodeId, TopicPartition};
use vltava_threads::lock;

#[derive(Default)]
pub struct LostReplicas(Mutex<Losses>);

#[derive(Default)]
struct Losses {
    /// Those that have not been in sync yet. Nothing is added after the start.
    partitions: BTreeSet<TopicPartition>,
    total: usize,
    /// How many of them have a leader, as of `counted_at`.
    awaited: usize,
    counted_at: Option<MetadataOffset>,
    reverted: Option<RevertedDisks>,
}

#[derive(Clone)]
pub struct RevertedDisks {
    pub found_at: Instant,
    pub directories: Vec<DirectoryId>,
    /// The partitions whose only copy they hold. Their newer records are lost.
    pub last_copies: Vec<TopicPartition>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RebuildProgress {
    pub remaining: usize,
    pub total: usize,
}

impl LostReplicas {
    /// Finds them in the first image of this process. `placed` gives the directory that each replica is in now.
    pub fn find(&self, image: &Image, node: NodeId, placed: impl Fn(TopicPartition) -> Option<DirectoryId>) {
        let reverted =
            image.broker(node).map(|broker| broker.reverted_directories.clone()).unwrap_or_default();
        let mut partitions = BTreeSet::new();
        let mut last_copies = Vec::new();
        for of in image.partitions_on(node).filter(|of| image.topic(of.topic).is_some()) {
            let (Some(state), Some(directory)) = (image.partition(of), placed(of)) else { continue };
            let is_empty =
                state.emptied.contains(&node) || state.directory_of(node).is_some_and(|id| id != directory);
            if is_empty && !state.adding.contains(&node) {
                partitions.insert(of);
            } else if !is_empty && reverted.contains(&directory) {
                last_copies.push(of);
            }
        }
        let reverted = (!reverted.is_empty()).then(|| RevertedDisks {
            found_at: Instant::now(),
            directories: reverted,
            last_copies,
        });
        *lock(&self.0) = Losses { total: partitions.len(), partitions, reverted, ..Losses::default() };
    }

    /// `None` if none is left that has a leader to copy from.
    pub fn progress(&self, image: &Image, node: NodeId) -> Option<RebuildProgress> {
        let losses = &mut *lock(&self.0);
        if !losses.partitions.is_empty() && losses.counted_at.replace(image.offset()) != Some(image.offset())
        {
            let live = |of: &TopicPartition| image.topic(of.topic)?.partition(of.partition);
            losses
                .partitions
                .retain(|of| live(of).is_some_and(|it| it.has_replica(node) && !it.isr.contains(&node)));
            // The replicas of a broker that is drained with `--leave-isr` do not join the ISR.
            losses.awaited = match image.broker_config(node).is_leaving_isr {
                true => 0,
                false => losses.partitions.iter().filter_map(live).filter(|it| it.leader.is_some()).count(),
            };
        }
        (losses.awaited > 0).then_some(RebuildProgress { remaining: losses.awaited, total: losses.total })
    }

    /// Stops waiting for them, and returns how many were left.
    pub fn waive(&self, image: &Image, node: NodeId) -> usize {
        self.progress(image, node);
        let mut losses = lock(&self.0);
        losses.awaited = 0;
        std::mem::take(&mut losses.partitions).len()
    }

    pub fn reverted(&self) -> Option<RevertedDisks> {
        lock(&self.0).reverted.clone()
    }
}
