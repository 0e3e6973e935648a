//! The journal from its users' point of view.

mod basics;
mod checkpoints;
mod claim;
mod crash;
mod damage;
mod erasure;
mod faults;
mod model_log;
mod overlap;
mod restart;
mod write_out;

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use vltava_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};

use super::*;
use vltava_storage::{MemoryStorage, Storage, StorageFile};

/// Small enough that files fill, grow and are used again within a short test.
fn tiny() -> JournalOptions {
    JournalOptions {
        file_bytes: 32 << 10,
        first_bytes: 16 << 10,
        growth_bytes: 4 << 10,
        ahead_bytes: 6 << 10,
        base_files: 3,
        checkpoint_bytes_per_partition: 16 << 10,
        checkpoint_frames: u64::MAX,
        group_bytes_max: 8 << 10,
        segment_sync_bytes: 3 << 10,
        partition_bytes_max: u64::MAX,
        queue_max: 64,
        queue_bytes_max: 1 << 20,
        stall_max: Duration::from_secs(10),
        evicts_pages: true,
        fresh_salt: 0x5a17,
    }
}

fn dir() -> PathBuf {
    PathBuf::from("/log/journal")
}

fn partition(index: u32) -> TopicPartition {
    TopicPartition::new(TopicId::new(7), PartitionIndex::new(index))
}

/// Records the journal's notifications.
#[derive(Default)]
struct RecordingObserver {
    synced: Mutex<Vec<(TopicPartition, Offset)>>,
    failed: Mutex<Vec<JournalError>>,
}

impl JournalObserver for RecordingObserver {
    fn synced(&self, partition: TopicPartition, end: Offset, _append_epoch: Option<LeaderEpoch>) {
        self.synced.lock().unwrap().push((partition, end));
    }

    fn save_durable_ends(&self) {}

    fn failed(&self, error: &JournalError) {
        self.failed.lock().unwrap().push(error.clone());
    }
}

fn start(storage: &MemoryStorage, options: JournalOptions) -> Journal {
    start_observed(storage, options, Arc::new(()))
}

fn start_observed(
    storage: &MemoryStorage,
    options: JournalOptions,
    observer: Arc<dyn JournalObserver>,
) -> Journal {
    let recovered = Journal::recover(storage, &dir()).unwrap();
    Journal::start(Arc::new(storage.clone()), recovered, options, observer).unwrap()
}

/// Creates `/log` and a segment file in it, durably.
fn segment(storage: &MemoryStorage, name: &str) -> Arc<dyn StorageFile> {
    storage.create_dir_all(Path::new("/log")).unwrap();
    storage.sync_dir(Path::new("/")).unwrap();
    let file = storage.create(&Path::new("/log").join(name)).unwrap();
    storage.sync_dir(Path::new("/log")).unwrap();
    file
}

/// An append with one byte per record.
fn append(index: u32, base: u64, bytes: Vec<u8>, segment: &Arc<dyn StorageFile>) -> JournalEntry {
    let end_offset = Offset::new(base + bytes.len() as u64);
    let body = EntryBody::Append {
        base_offset: Offset::new(base),
        end_offset,
        bytes: Bytes::from(bytes),
        segment: Arc::clone(segment),
    };
    JournalEntry { partition: partition(index), leader_epoch: LeaderEpoch::new(4), body }
}

fn entry(index: u32, body: EntryBody) -> JournalEntry {
    JournalEntry { partition: partition(index), leader_epoch: LeaderEpoch::new(4), body }
}

type Outcome = Result<(), JournalError>;

/// Submits, and returns a receiver for the outcome.
fn submit(journal: &Journal, entries: Vec<JournalEntry>) -> Result<mpsc::Receiver<Outcome>, SubmitError> {
    let (send, receive) = mpsc::channel();
    let done = Box::new(move |outcome| send.send(outcome).unwrap_or_default());
    journal.submit(entries, done).map(|()| receive).map_err(|refused| refused.error)
}

/// Submits and waits.
fn commit(journal: &Journal, entries: Vec<JournalEntry>) -> Outcome {
    submit(journal, entries).unwrap().recv().unwrap()
}

/// Waits for a condition; panics after 20 s.
fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for the condition");
        std::thread::yield_now();
    }
}
