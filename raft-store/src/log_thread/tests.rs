//! The order of requests, without openraft.

use std::sync::Arc;

use super::*;
use crate::memory_log::MemoryLog;
use crate::testing::{position, stored};

fn append(requests: &Sender<Request>, entries: Vec<LogEntry>) -> oneshot::Receiver<Result<(), String>> {
    let (responder, response) = oneshot::channel();
    let callback = |result: Result<(), &LogError>| drop(responder.send(result.map_err(ToString::to_string)));
    requests.blocking_send(Request::Append(entries, Box::new(callback))).unwrap();
    response
}

#[test]
fn a_failed_append_is_reported() {
    let (failure, watched) = FailureReporter::new();
    let (requests, thread) = spawn(MemoryLog::default(), failure, WriteTime::default()).unwrap();
    let appended = append(&requests, vec![stored(1, 0, 1), stored(1, 5, 1)]);
    assert!(appended.blocking_recv().unwrap().is_err());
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
    let (requests, thread) = spawn(log, failure, WriteTime::default()).unwrap();
    let mut first = append(&requests, vec![stored(1, 1, 10)]);
    let (read, entries) = oneshot::channel();
    requests.blocking_send(Request::Read(0..9, usize::MAX, read)).unwrap();
    assert_eq!(entries.blocking_recv().unwrap().unwrap(), [stored(1, 0, 10)]);
    let (vote, voted) = oneshot::channel();
    let record = VoteRecord { term: 2, voted_for: None, committed: false };
    requests.blocking_send(Request::SaveVote(record, vote)).unwrap();
    requests.blocking_send(Request::NoteCommitted(Some(position(1, 0)))).unwrap();
    let second = append(&requests, vec![stored(2, 2, 10)]);
    std::thread::sleep(RETRY_INTERVAL * 2);
    assert!(first.try_recv().is_err(), "nothing is acknowledged without room");
    has_room.store(true, std::sync::atomic::Ordering::Release);
    first.blocking_recv().unwrap().unwrap();
    second.blocking_recv().unwrap().unwrap();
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
    let (requests, thread) = spawn(log, failure.clone(), WriteTime::default()).unwrap();
    let (vote, voted) = oneshot::channel();
    let record = VoteRecord { term: 2, voted_for: None, committed: false };
    requests.blocking_send(Request::SaveVote(record, vote)).unwrap();
    failure.space_waits().give_up();
    assert!(matches!(voted.blocking_recv().unwrap().unwrap_err(), LogError::DiskFull));
    drop(requests);
    thread.join().unwrap();
    assert_eq!(watched.get(), None);
}

#[test]
fn nothing_that_depends_on_an_abandoned_append_is_stored() {
    let (log, has_room) = full_disk_log();
    let (failure, _watched) = FailureReporter::new();
    let (requests, thread) = spawn(log, failure.clone(), WriteTime::default()).unwrap();
    failure.space_waits().give_up();
    assert!(append(&requests, vec![stored(1, 1, 10)]).blocking_recv().unwrap().is_err());
    has_room.store(true, std::sync::atomic::Ordering::Release);
    requests.blocking_send(Request::NoteCommitted(Some(position(1, 1)))).unwrap();
    requests.blocking_send(Request::PurgeUpTo(position(1, 1))).unwrap();
    let (read, committed) = oneshot::channel();
    requests.blocking_send(Request::ReadCommitted(read)).unwrap();
    assert_eq!(committed.blocking_recv().unwrap().unwrap(), None);
    let (bounds, response) = oneshot::channel();
    requests.blocking_send(Request::Bounds(bounds)).unwrap();
    assert_eq!(response.blocking_recv().unwrap().unwrap().last, Some(position(1, 0)));
    drop(requests);
    thread.join().unwrap();
}
