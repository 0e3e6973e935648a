//! Free space of the log directories: how much there is, whether it is enough for appends, and the reserve
//! that lets deletions run on a full disk.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use vltava_model::{DirectoryId, TopicPartition};
use vltava_storage::FileSystemSpace;
use vltava_threads::lock;

use super::{Directories, Directory};

/// How long a measurement of free space is cached.
const FREE_SPACE_TTL: Duration = Duration::from_millis(200);

/// A journal takes at most this fraction of the space that it shares with new records.
const JOURNAL_SPACE_DIVISOR: u64 = 4;

/// The capacity of a log directory's disk.
pub struct Usage {
    pub path: PathBuf,
    /// In bytes.
    pub total: u64,
    /// In bytes.
    pub free: u64,
    pub has_failed: bool,
}

/// How suitable a disk is for new replicas, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) enum Fullness {
    #[default]
    HasRoom,
    /// Self-healing moves replicas off it.
    AboveLimit,
    RejectsWrites,
}

/// Free bytes on a directory's disk. If the query fails, the next write detects the broken disk.
fn free_bytes(directory: &Directory) -> u64 {
    query_free_bytes(directory).unwrap_or(u64::MAX)
}

fn query_free_bytes(directory: &Directory) -> Option<u64> {
    directory.storage.space(&directory.path).ok().map(|space| space.free_bytes)
}

/// A journal does not grow while the spare space is unknown.
fn journal_limit(max_bytes: u64, journal_bytes: u64, spare_bytes: Option<u64>) -> u64 {
    max_bytes.min(
        spare_bytes
            .map_or(journal_bytes, |spare| spare.saturating_add(journal_bytes) / JOURNAL_SPACE_DIVISOR),
    )
}

impl Directories {
    /// Queries one disk.
    pub fn space(&self, id: DirectoryId) -> std::io::Result<FileSystemSpace> {
        self.get(id).storage.space(self.path(id))
    }

    /// How many bytes may move to a directory without causing one of the [`Self::shortfalls`]. Queries the disk.
    pub fn room_for_moves(&self, id: DirectoryId) -> u64 {
        self.spare_bytes(id).saturating_sub(self.min_free_bytes)
    }

    /// Queries the disks.
    pub fn usage(&self) -> Vec<(DirectoryId, Usage)> {
        let usage = |(id, directory): (&DirectoryId, &Directory)| {
            let space = self.space(*id).unwrap_or_default();
            let usage = Usage {
                path: directory.path.clone(),
                total: space.total_bytes,
                free: space.free_bytes,
                has_failed: self.has_failed(*id),
            };
            (*id, usage)
        };
        self.all.iter().map(usage).collect()
    }

    /// Whether there is space for more records. Queries the disk a few times a second.
    pub fn has_room(&self, id: DirectoryId) -> bool {
        let directory = self.get(id);
        let mut space = lock(&directory.space);
        let free = match *space {
            Some((measured_at, free)) if measured_at.elapsed() < FREE_SPACE_TTL => free,
            _ => {
                let free = free_bytes(directory);
                let before = space.replace((Instant::now(), free));
                let has_changed = self.is_enough(free) != before.is_none_or(|(_, free)| self.is_enough(free));
                if has_changed {
                    self.log_space_change(directory, free);
                }
                free
            }
        };
        self.is_enough(free)
    }

    /// How many bytes can be written before appends are refused. Queries the disk.
    pub fn spare_bytes(&self, id: DirectoryId) -> u64 {
        free_bytes(self.get(id)).saturating_sub(self.min_free_bytes.max(1))
    }

    /// The working directories that have too little space to keep deleted topics, each with the bytes that it
    /// lacks. The margin is twice `log.dir.free.bytes.min`, so that they go before appends are refused.
    /// Queries the disks.
    pub fn shortfalls(&self) -> BTreeMap<DirectoryId, u64> {
        let wanted = self.min_free_bytes.max(1).saturating_mul(2);
        let lacks = |id: DirectoryId| (id, wanted.saturating_sub(free_bytes(self.get(id))));
        self.working().into_iter().map(lacks).filter(|(_, bytes)| *bytes > 0).collect()
    }

    /// Whether a partition's disk was too full at the last measurement. Does no I/O.
    pub fn is_disk_full(&self, partition: TopicPartition) -> bool {
        let Some(id) = self.of(partition) else { return false };
        lock(&self.get(id).space).is_some_and(|(_, free)| !self.is_enough(free))
    }

    /// Whether a partition's disk had room for this much more at the last measurement. Does no I/O.
    pub fn has_headroom(&self, partition: TopicPartition, bytes: u64) -> bool {
        let Some(id) = self.of(partition) else { return true };
        lock(&self.get(id).space).is_none_or(|(_, free)| self.is_enough(free.saturating_sub(bytes)))
    }

    fn is_enough(&self, free: u64) -> bool {
        free >= self.min_free_bytes.max(1)
    }

    fn log_space_change(&self, directory: &Directory, free: u64) {
        let path = directory.path.display();
        let least = self.min_free_bytes;
        if self.is_enough(free) {
            tracing::info!(directory = %path, free, "the disk has free space again: writes are accepted");
        } else {
            tracing::error!(
                directory = %path,
                free,
                least,
                "the disk is full: writes are refused until log.dir.free.bytes.min are free. Delete records (vltava topics \
                 delete-records) or topics, shorten retention.ms, or enlarge the disk"
            );
        }
    }

    /// Finds the disks that new replicas should avoid. Queries the disks.
    pub fn measure_fullness(&self, max_percent: u32) {
        for id in self.working() {
            let Ok(FileSystemSpace { used_bytes, free_bytes, .. }) = self.space(id) else { continue };
            *lock(&self.get(id).fullness) = if !self.is_enough(free_bytes) {
                Fullness::RejectsWrites
            } else if used_bytes > used_bytes.saturating_add(free_bytes) / 100 * u64::from(max_percent) {
                Fullness::AboveLimit
            } else {
                Fullness::HasRoom
            };
        }
    }

    /// Lets each journal grow to `max_bytes` if its disk has the space, and makes it shrink otherwise.
    /// Queries the disks.
    pub fn limit_journals(&self, max_bytes: u64) {
        for id in self.working() {
            let spare_bytes =
                query_free_bytes(self.get(id)).map(|free| free.saturating_sub(self.min_free_bytes));
            // Not cloned, because a shutdown needs the only reference.
            if let Some(journal) = &*lock(&self.get(id).journal) {
                journal.set_size_limit(journal_limit(max_bytes, journal.metrics().size_bytes, spare_bytes));
            }
        }
    }

    /// Has each journal erase its files once they hold data older than `max_age`. That needs a new file, so it
    /// waits while the disk is full.
    pub fn erase_journals(&self, max_age: Duration) {
        for id in self.working().into_iter().filter(|id| self.has_room(*id)) {
            if let Some(journal) = &*lock(&self.get(id).journal) {
                journal.erase_older_than(max_age, Instant::now());
            }
        }
    }

    /// Restores the space reserve where it was used.
    pub fn set_room_aside(&self) {
        for (id, directory) in self.all.iter().filter(|(id, _)| !self.has_failed(**id)) {
            // A separate statement, so that the lock is released before `fail` takes it.
            let set_aside = lock(&directory.handle).create_reserve();
            if let Err(error) = set_aside {
                tracing::error!(
                    directory = %directory.path.display(), %error,
                    "cannot restore the space reserve: the log directory goes offline. Check the disk, and \
                     see `vltava cluster health` for the repair"
                );
                self.fail(*id, &error.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_leaves_most_of_a_filling_disk_to_records() {
        assert_eq!(journal_limit(8 << 30, 2 << 30, Some(u64::MAX)), 8 << 30);
        assert_eq!(journal_limit(8 << 30, 2 << 30, Some(6 << 30)), 2 << 30);
        assert_eq!(journal_limit(8 << 30, 2 << 30, Some(0)), 512 << 20);
    }

    #[test]
    fn a_journal_keeps_its_size_if_the_disk_cannot_be_queried() {
        assert_eq!(journal_limit(8 << 30, 2 << 30, None), 2 << 30);
    }
}
