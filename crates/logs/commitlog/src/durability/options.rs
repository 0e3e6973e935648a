//! The journal's settings and its observer.

use std::time::Duration;

use vltava_model::thresholds::Threshold;
use vltava_model::{LeaderEpoch, Offset, TopicPartition};

use super::error::JournalError;
use super::format::{FILE_HEADER_BYTES, FRAME_HEADER_BYTES, GROUP_HEADER_BYTES};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalOptions {
    /// The maximum size of a file.
    pub file_bytes: u64,
    /// The size of a new file.
    pub first_bytes: u64,
    /// The largest step in which a file grows by writing zeroes. The sync of a group may have to write that much more.
    pub growth_bytes: u64,
    /// How much zeroed space is kept ready after the newest group.
    pub ahead_bytes: u64,
    /// How many files there may be whatever the limit of [`super::Journal::set_size_limit`].
    pub base_files: usize,
    /// How much the journal takes for each written partition before a checkpoint syncs their segments.
    pub checkpoint_bytes_per_partition: u64,
    /// So many frames in full files start a checkpoint, whatever their size, because a replay costs time per frame.
    pub checkpoint_frames: u64,
    /// The maximum size of the batches in a group. A larger submission is split.
    pub group_bytes_max: u64,
    /// If a partition has so many bytes in a group, its segment is synced instead.
    pub segment_sync_bytes: u64,
    /// If a partition has written so many bytes since the last checkpoint began, its segments are synced too. A
    /// replay holds the frames of one partition in memory, which are at most twice as large.
    pub partition_bytes_max: u64,
    /// The maximum number of submissions that wait.
    pub queue_max: usize,
    /// The maximum number of bytes that wait.
    pub queue_bytes_max: u64,
    /// How long a group waits for space, while no fsync completes, before the disk counts as failed.
    pub stall_max: Duration,
    /// Whether synced groups leave the page cache while there are more than the base files. Only the next start reads them.
    pub evicts_pages: bool,
    /// A random number that a new journal keeps in its files. It distinguishes groups from bytes that a
    /// client chose.
    pub fresh_salt: u64,
}

impl Default for JournalOptions {
    fn default() -> Self {
        Self {
            file_bytes: 64 << 20,
            first_bytes: Threshold::JournalFirstSize.or(4 << 20),
            growth_bytes: Threshold::JournalGrowth.or(1 << 20),
            ahead_bytes: Threshold::JournalAhead.or(8 << 20),
            base_files: 4,
            checkpoint_bytes_per_partition: 384 << 10,
            checkpoint_frames: 8_000_000,
            group_bytes_max: 4 << 20,
            segment_sync_bytes: Threshold::SegmentSync.or(256 << 10),
            partition_bytes_max: 64 << 20,
            queue_max: 4096,
            queue_bytes_max: 64 << 20,
            stall_max: Duration::from_secs(60),
            evicts_pages: true,
            fresh_salt: 0,
        }
    }
}

impl JournalOptions {
    /// The maximum length of a group: any empty file has space for one.
    pub(super) fn group_len_max(&self) -> u64 {
        self.group_bytes_max.min(self.first_bytes - FILE_HEADER_BYTES)
    }

    /// The maximum number of frames in a group: they all fit without their batches.
    pub(super) fn group_frames_max(&self) -> usize {
        (self.group_len_max() as usize - GROUP_HEADER_BYTES) / FRAME_HEADER_BYTES
    }

    /// The smallest step in which a file grows.
    pub(super) fn growth_bytes_min(&self) -> u64 {
        self.growth_bytes.div_ceil(4)
    }

    /// Panics when the settings contradict each other.
    pub(super) fn check(&self) {
        assert!(self.first_bytes >= 2 * FILE_HEADER_BYTES, "journal files must begin with at least 8 KiB");
        assert!(
            self.file_bytes >= self.first_bytes,
            "a journal file's maximum size is below its initial size"
        );
        assert!(self.base_files >= 2, "a journal needs two files: one is released while the other fills");
        assert!(self.growth_bytes > 0 && self.group_bytes_max >= FILE_HEADER_BYTES);
    }
}

/// Gets events on the journal's threads, so it must not panic, and only [`Self::save_durable_ends`] may block.
pub trait JournalObserver: Send + Sync {
    /// Everything that `partition` submitted up to `end` is on stable storage in its segments. The recovery
    /// point may move there, or to the log's end if the log was truncated since.
    ///
    /// `append_epoch` is the leader epoch of the entry that appended up to `end`, if that is known. The two are a
    /// [`super::DurableEnd`].
    fn synced(&self, partition: TopicPartition, end: Offset, append_epoch: Option<LeaderEpoch>);

    /// Files are about to be freed, and with them the only proof of the ends that were reported so far. It may wait for
    /// the disk, but not for a submitter, which may be waiting for one of those files.
    fn save_durable_ends(&self);

    /// The journal failed for good. Called once.
    fn failed(&self, error: &JournalError);
}

impl JournalObserver for () {
    fn synced(&self, _partition: TopicPartition, _end: Offset, _append_epoch: Option<LeaderEpoch>) {}

    fn save_durable_ends(&self) {}

    fn failed(&self, _error: &JournalError) {}
}
