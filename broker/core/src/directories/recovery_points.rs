//! The checkpoint of recovery points: the offset up to which each log's segments are synced.
//!
//! Knows its file, not when a point is valid or has to be lowered.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use vltava_model::{Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_storage::Storage;
use vltava_storage::checkpoint::{CheckpointKind, read_checkpoint, write_checkpoint};
use vltava_threads::lock;

pub(super) const FILE: &str = "recovery-point-offset-checkpoint";
const KIND: CheckpointKind = CheckpointKind(*b"rcvp");
const VERSION: u16 = 1;
const POINT_BYTES: usize = 28;

pub(super) struct RecoveryPoints {
    pub(super) known: BTreeMap<TopicPartition, Offset>,
    /// If the file was readable, a log that it lacks was never synced.
    pub(super) source: CheckpointSource,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckpointSource {
    Read,
    Lost,
}

/// The points of one log directory, which its shards and its journal's background thread save.
pub(super) struct SharedRecoveryPoints {
    /// Locked for as long as the file is written.
    points: Mutex<RecoveryPoints>,
    /// Points that came without waiting for that lock. Its next holder applies them before anything else, so
    /// none of them can undo a later truncation or deletion.
    queued: Mutex<BTreeMap<TopicPartition, Offset>>,
    /// Whether the checkpoint was [`CheckpointSource::Lost`] when it was last locked.
    was_lost: AtomicBool,
}

impl SharedRecoveryPoints {
    pub(super) fn new(points: RecoveryPoints) -> Arc<Self> {
        let was_lost = AtomicBool::new(points.source == CheckpointSource::Lost);
        Arc::new(Self { points: Mutex::new(points), queued: Mutex::default(), was_lost })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, RecoveryPoints> {
        let mut points = lock(&self.points);
        points.known.extend(std::mem::take(&mut *lock(&self.queued)));
        self.was_lost.store(points.source == CheckpointSource::Lost, Ordering::Relaxed);
        points
    }

    /// Adds points for the next write, without waiting for a disk. Refuses them while the checkpoint is lost:
    /// then somebody has to find out whether they complete it.
    pub(super) fn queue(&self, points: impl Iterator<Item = (TopicPartition, Offset)>) -> bool {
        let is_accepted = !self.was_lost.load(Ordering::Relaxed);
        if is_accepted {
            lock(&self.queued).extend(points);
        }
        is_accepted
    }
}

impl RecoveryPoints {
    /// Reads the checkpoint in the log directory `path`.
    pub(super) fn read(storage: &dyn Storage, path: &Path) -> Self {
        let found = read_checkpoint(storage, &path.join(FILE), KIND);
        let (payload, source) = match found {
            Ok(Some(checkpoint)) if checkpoint.version == VERSION => {
                (checkpoint.payload, CheckpointSource::Read)
            }
            // Not written yet: nothing was synced yet.
            Ok(None) => (Vec::new(), CheckpointSource::Read),
            Ok(Some(_)) => (Vec::new(), CheckpointSource::Lost),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot read the recovery points: all logs are scanned in full, so this start takes \
                     longer. Check the disk if this recurs"
                );
                (Vec::new(), CheckpointSource::Lost)
            }
        };
        Self { known: payload.as_chunks().0.iter().filter_map(decode).collect(), source }
    }

    /// For a damaged directory, where it is unknown what was synced.
    pub(super) fn lost() -> Self {
        Self { known: BTreeMap::new(), source: CheckpointSource::Lost }
    }

    /// Durably writes the checkpoint in the log directory `path`. On an error the file is unchanged.
    pub(super) fn write(&self, storage: &dyn Storage, path: &Path) -> io::Result<()> {
        let mut payload = Vec::with_capacity(self.known.len() * POINT_BYTES);
        for (partition, offset) in &self.known {
            payload.extend_from_slice(&partition.topic.to_bytes());
            payload.extend_from_slice(&partition.partition.get().to_be_bytes());
            payload.extend_from_slice(&offset.get().to_be_bytes());
        }
        write_checkpoint(storage, &path.join(FILE), KIND, VERSION, &payload)
    }

    /// The offset up to which a log is synced; `None` if unknown.
    pub(super) fn of(&self, partition: TopicPartition) -> Option<Offset> {
        match (self.known.get(&partition), self.source) {
            (Some(point), _) => Some(*point),
            (None, CheckpointSource::Read) => Some(Offset::ZERO),
            (None, CheckpointSource::Lost) => None,
        }
    }
}

fn decode(bytes: &[u8; POINT_BYTES]) -> Option<(TopicPartition, Offset)> {
    let topic = TopicId::from_slice(bytes.get(..16)?)?;
    let partition = u32::from_be_bytes(bytes.get(16..20)?.try_into().ok()?);
    let offset = u64::from_be_bytes(bytes.get(20..28)?.try_into().ok()?);
    Some((TopicPartition::new(topic, PartitionIndex::new(partition)), Offset::new(offset)))
}
