//! Ordering and grouping of requests, without openraft.

use std::sync::Mutex;

use super::*;
use crate::memory_log::MemoryLog;
use crate::testing::{position, stored};

/// Blocks in each append until it is released, and records the size of each group.
struct GatedLog {
    log: MemoryLog,
    open: std::sync::mpsc::Receiver<()>,
    groups: Arc<Mutex<Vec<usize>>>,
}

impl MetaLog for GatedLog {
    fn append(&mut self, entries: &[LogEntry]) -> Result<(), LogError> {
        self.open.recv().unwrap();
        self.groups.lock().unwrap().push(entries.len());
        self.log.append(entries)
    }

    fn truncate_from(&mut self, index: u64) -> Result<(), LogError> {
        self.log.truncate_from(index)
    }

    fn purge_up_to(&mut self, upto: Position) -> Result<(), LogError> {
        self.log.purge_up_to(upto)
    }

    fn save_vote(&mut self, vote: VoteRecord) -> Result<(), LogError> {
        self.log.save_vote(vote)
    }

    fn read_vote(&self) -> Option<VoteRecord> {
        self.log.read_vote()
    }

    fn note_committed(&mut self, committed: Option<Position>) {
        self.log.note_committed(committed);
    }

    fn save_committed(&mut self) -> Result<(), LogError> {
        self.log.save_committed()
    }

    fn read_committed(&self) -> Option<Position> {
        self.log.read_committed()
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<LogEntry>, LogError> {
        self.log.read(range, max_bytes)
    }

    fn bounds(&self) -> LogBounds {
        self.log.bounds()
    }
}

#[test]
fn queued_appends_form_one_group_and_complete_in_order() {
    let (gate, open) = std::sync::mpsc::channel();
    let groups = Arc::new(Mutex::new(Vec::new()));
    let log = GatedLog { log: MemoryLog::default(), open, groups: groups.clone() };
    let (failure, _) = FailureReporter::new();
    let (requests, thread) = spawn(log, failure).unwrap();
    let done = Arc::new(Mutex::new(Vec::new()));
    let append = |index: u64| {
        let done = done.clone();
        let callback: AppendCallback =
            Box::new(move |result| done.lock().unwrap().push((index, result.is_ok())));
        requests.blocking_send(Request::Append(vec![stored(1, index, 10)], callback)).unwrap();
    };
    append(0);
    // Give the thread time to take the first append and block in it.
    std::thread::sleep(Duration::from_millis(50));
    for index in 1..5 {
        append(index);
        requests.blocking_send(Request::NoteCommitted(Some(position(1, 0)))).unwrap();
    }
    let (vote, voted) = oneshot::channel();
    let record = VoteRecord { term: 2, voted_for: None, committed: false };
    requests.blocking_send(Request::SaveVote(record, vote)).unwrap();
    append(5);
    assert!(done.lock().unwrap().is_empty(), "nothing is acknowledged before it is durable");
    for _ in 0..3 {
        gate.send(()).unwrap();
    }
    // Any further append must fail rather than block.
    drop(gate);
    voted.blocking_recv().unwrap().unwrap();
    drop(requests);
    thread.join().unwrap();
    assert_eq!(*groups.lock().unwrap(), [1, 4, 1], "the vote keeps its place");
    assert_eq!(*done.lock().unwrap(), (0..6).map(|index| (index, true)).collect::<Vec<_>>());
}

#[test]
fn after_an_error_nothing_succeeds_in_a_group() {
    let (failure, watched) = FailureReporter::new();
    let (requests, thread) = spawn(MemoryLog::default(), failure).unwrap();
    let (sender, results) = std::sync::mpsc::channel();
    let callback: AppendCallback = Box::new(move |result| sender.send(result.is_ok()).unwrap());
    requests.blocking_send(Request::Append(vec![stored(1, 0, 1), stored(1, 5, 1)], callback)).unwrap();
    assert!(!results.recv().unwrap());
    assert!(watched.get().unwrap().contains("does not follow"));
    drop(requests);
    thread.join().unwrap();
}

/// Fails with `DiskFull` until `has_room` is set.
struct FullDiskLog {
    log: MemoryLog,
    has_room: Arc<std::sync::atomic::AtomicBool>,
}

impl FullDiskLog {
    fn check(&self) -> Result<(), LogError> {
        if self.has_room.load(std::sync::atomic::Ordering::Acquire) {
            Ok(())
        } else {
            Err(LogError::DiskFull)
        }
    }
}

impl MetaLog for FullDiskLog {
    fn append(&mut self, entries: &[LogEntry]) -> Result<(), LogError> {
        self.check()?;
        self.log.append(entries)
    }

    fn truncate_from(&mut self, index: u64) -> Result<(), LogError> {
        self.check()?;
        self.log.truncate_from(index)
    }

    fn purge_up_to(&mut self, upto: Position) -> Result<(), LogError> {
        self.check()?;
        self.log.purge_up_to(upto)
    }

    fn save_vote(&mut self, vote: VoteRecord) -> Result<(), LogError> {
        self.check()?;
        self.log.save_vote(vote)
    }

    fn read_vote(&self) -> Option<VoteRecord> {
        self.log.read_vote()
    }

    fn note_committed(&mut self, committed: Option<Position>) {
        self.log.note_committed(committed);
    }

    fn save_committed(&mut self) -> Result<(), LogError> {
        self.check()?;
        self.log.save_committed()
    }

    fn read_committed(&self) -> Option<Position> {
        self.log.read_committed()
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<LogEntry>, LogError> {
        self.log.read(range, max_bytes)
    }

    fn bounds(&self) -> LogBounds {
        self.log.bounds()
    }
}

fn full_disk_log() -> (FullDiskLog, Arc<std::sync::atomic::AtomicBool>) {
    let has_room = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let mut log = MemoryLog::default();
    log.append(&[stored(1, 0, 10)]).unwrap();
    (FullDiskLog { log, has_room: has_room.clone() }, has_room)
}

#[test]
fn a_change_on_a_full_disk_keeps_its_order_while_reads_are_served() {
    let (log, has_room) = full_disk_log();
    let (failure, watched) = FailureReporter::new();
    let (requests, thread) = spawn(log, failure).unwrap();
    let (sender, done) = std::sync::mpsc::channel();
    let appended = sender.clone();
    let callback: AppendCallback = Box::new(move |result| appended.send(("append", result.is_ok())).unwrap());
    requests.blocking_send(Request::Append(vec![stored(1, 1, 10)], callback)).unwrap();
    let (read, entries) = oneshot::channel();
    requests.blocking_send(Request::Read(0..9, usize::MAX, read)).unwrap();
    assert_eq!(entries.blocking_recv().unwrap().unwrap(), [stored(1, 0, 10)]);
    let (vote, voted) = oneshot::channel();
    let record = VoteRecord { term: 2, voted_for: None, committed: false };
    requests.blocking_send(Request::SaveVote(record, vote)).unwrap();
    requests.blocking_send(Request::NoteCommitted(Some(position(1, 0)))).unwrap();
    let callback: AppendCallback = Box::new(move |result| sender.send(("again", result.is_ok())).unwrap());
    requests.blocking_send(Request::Append(vec![stored(2, 2, 10)], callback)).unwrap();
    assert!(done.recv_timeout(RETRY_INTERVAL * 2).is_err(), "nothing is acknowledged without room");
    has_room.store(true, std::sync::atomic::Ordering::Release);
    assert_eq!([done.recv().unwrap(), done.recv().unwrap()], [("append", true), ("again", true)]);
    voted.blocking_recv().unwrap().unwrap();
    let (bounds, response) = oneshot::channel();
    requests.blocking_send(Request::Bounds(bounds)).unwrap();
    assert_eq!(response.blocking_recv().unwrap().unwrap().last, Some(position(2, 2)));
    drop(requests);
    thread.join().unwrap();
    assert_eq!(watched.get(), None);
}

#[test]
fn a_closing_store_stops_waiting_for_space() {
    let (log, _) = full_disk_log();
    let (failure, watched) = FailureReporter::new();
    let (requests, thread) = spawn(log, failure.clone()).unwrap();
    let (vote, voted) = oneshot::channel();
    let record = VoteRecord { term: 2, voted_for: None, committed: false };
    requests.blocking_send(Request::SaveVote(record, vote)).unwrap();
    failure.space_waits().give_up();
    assert!(matches!(*voted.blocking_recv().unwrap().unwrap_err(), LogError::DiskFull));
    drop(requests);
    thread.join().unwrap();
    assert_eq!(watched.get(), None);
}
