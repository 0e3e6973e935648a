//! The thread that owns the log. Requests arrive through one bounded queue and are executed strictly in
//! order. It does not depend on openraft.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::oneshot;
use vltava_threads::{JoinHandle, WakeReason};

use crate::failure::FailureReporter;
use crate::meta_log::{LogBounds, LogEntry, LogError, MetaLog};
use crate::space_wait::RETRY_INTERVAL;
use crate::types::{Position, VoteRecord};
use crate::write_time::WriteTime;

/// A sender waits while the queue is full.
const QUEUE_CAPACITY: usize = 256;
/// After this much idle time, a committed position that no other write has saved is written on its own.
const IDLE_TIMEOUT: Duration = Duration::from_millis(50);

pub(crate) type Responder<T> = oneshot::Sender<Result<T, LogError>>;

/// Gets the result of an append, on the log's thread.
pub(crate) type AppendCallback = Box<dyn FnOnce(Result<(), &LogError>) + Send>;

pub(crate) enum Request {
    Append(Vec<LogEntry>, AppendCallback),
    TruncateFrom(u64, Responder<()>),
    PurgeUpTo(Position),
    SaveVote(VoteRecord, Responder<()>),
    ReadVote(Responder<Option<VoteRecord>>),
    NoteCommitted(Option<Position>),
    ReadCommitted(Responder<Option<Position>>),
    Read(Range<u64>, usize, Responder<Vec<LogEntry>>),
    Bounds(Responder<LogBounds>),
}

impl Request {
    const fn is_read_only(&self) -> bool {
        matches!(self, Self::Read(..) | Self::Bounds(_) | Self::ReadVote(_) | Self::ReadCommitted(_))
    }
}

/// Starts the thread for `log`. It closes the log and exits when the last sender is dropped.
pub(crate) fn spawn<L: MetaLog>(
    log: L,
    failure: FailureReporter,
    write_time: WriteTime,
) -> std::io::Result<(Sender<Request>, JoinHandle)> {
    let (sender, requests) = mpsc::channel(QUEUE_CAPACITY);
    // Only used for receiving with a timeout. A simulated thread may end within another runtime, where none can be dropped.
    let build = || tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = vltava_threads::simulator().is_none().then(build).transpose()?;
    let log_thread = LogThread {
        log,
        requests,
        deferred: VecDeque::new(),
        failure,
        write_time,
        runtime,
        has_abandoned: false,
    };
    let run = move || {
        log_thread.failure.monitor_current_thread();
        log_thread.run();
    };
    let thread = vltava_threads::spawn("raft-log", run)?;
    Ok((sender, thread))
}

/// The result of waiting for a request.
enum NextRequest {
    Request(Request),
    /// No request arrived in time.
    Idle,
    /// All senders are dropped.
    Closed,
}

struct LogThread<L> {
    log: L,
    requests: Receiver<Request>,
    /// Requests that were taken off the queue before their turn, in order.
    deferred: VecDeque<Request>,
    failure: FailureReporter,
    write_time: WriteTime,
    runtime: Option<tokio::runtime::Runtime>,
    /// A change was given up on a full disk. Later ones, and the committed position, may depend on it.
    has_abandoned: bool,
}

impl<L: MetaLog> LogThread<L> {
    fn run(mut self) {
        let mut has_unsaved_commit = false;
        loop {
            let next = match self.deferred.pop_front() {
                Some(request) => NextRequest::Request(request),
                None => self.next(has_unsaved_commit.then_some(IDLE_TIMEOUT)),
            };
            let request = match next {
                NextRequest::Request(request) => request,
                NextRequest::Idle => {
                    has_unsaved_commit = false;
                    self.save_committed();
                    continue;
                }
                NextRequest::Closed => break,
            };
            has_unsaved_commit |= matches!(request, Request::NoteCommitted(_));
            self.handle(request);
        }
        self.save_committed();
    }

    fn save_committed(&mut self) {
        match self.log.save_committed() {
            // It is saved with the next change.
            Err(LogError::DiskFull) => {}
            // The next request gets the failure, too.
            saved => drop(self.report_failure(saved)),
        }
    }

    /// Applies a change. On a full disk it retries until there is space, because changes must keep their
    /// order and openraft treats any error as fatal. Reads are served meanwhile.
    fn change(&mut self, change: impl Fn(&mut L) -> Result<(), LogError>) -> Result<(), LogError> {
        if self.has_abandoned {
            return Err(LogError::DiskFull);
        }
        let result = self.write_time.clone().measure(|| self.retry_while_full(change));
        self.has_abandoned = matches!(result, Err(LogError::DiskFull));
        result
    }

    fn retry_while_full(&mut self, change: impl Fn(&mut L) -> Result<(), LogError>) -> Result<(), LogError> {
        let mut has_waited = false;
        loop {
            match change(&mut self.log) {
                Err(LogError::DiskFull) if !self.failure.space_waits().is_given_up() => {}
                done => {
                    if has_waited && done.is_ok() {
                        tracing::info!(
                            "the disk of the metadata log has free space again: metadata changes resume"
                        );
                    }
                    return done;
                }
            }
            if !has_waited {
                has_waited = true;
                tracing::error!(
                    "the disk of the metadata log is full: this controller writes no metadata changes \
                     until space is freed. Delete records (vltava topics delete-records), or enlarge the \
                     disk"
                );
            }
            self.serve_reads();
        }
    }

    /// Serves reads for one retry interval.
    fn serve_reads(&mut self) {
        let until = Instant::now() + RETRY_INTERVAL;
        loop {
            while let Some(request) = self.deferred.pop_front_if(|first| first.is_read_only()) {
                self.handle(request);
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            match self.next(Some(left)) {
                NextRequest::Request(request) => self.deferred.push_back(request),
                NextRequest::Idle => return,
                // The requester of the change is gone as well.
                NextRequest::Closed => return self.failure.space_waits().give_up(),
            }
        }
    }

    /// Waits for a request, up to `limit` if there is one.
    fn next(&mut self, limit: Option<Duration>) -> NextRequest {
        if let Some(simulator) = vltava_threads::simulator() {
            let requests = &self.requests;
            let woken = simulator.park(&|| !requests.is_empty() || requests.is_closed(), limit);
            return match (self.requests.try_recv(), woken) {
                (Ok(request), _) => NextRequest::Request(request),
                (Err(TryRecvError::Empty), WakeReason::TimedOut) => NextRequest::Idle,
                (Err(_), _) => NextRequest::Closed,
            };
        }
        let next = match limit.zip(self.runtime.as_ref()) {
            None => self.requests.blocking_recv(),
            Some((limit, runtime)) => {
                let requests = &mut self.requests;
                match runtime.block_on(async { tokio::time::timeout(limit, requests.recv()).await }) {
                    Ok(next) => next,
                    Err(_) => return NextRequest::Idle,
                }
            }
        };
        next.map_or(NextRequest::Closed, NextRequest::Request)
    }

    fn handle(&mut self, request: Request) {
        match request {
            Request::Append(entries, callback) => self.append(entries, callback),
            Request::TruncateFrom(index, responder) => {
                let result = self.change(|log| log.truncate_from(index));
                self.respond(responder, result);
            }
            Request::PurgeUpTo(upto) => {
                let result = self.change(|log| log.purge_up_to(upto));
                // The next request gets the failure, too.
                drop(self.report_failure(result));
            }
            Request::SaveVote(vote, responder) => {
                let result = self.change(|log| log.save_vote(vote));
                self.respond(responder, result);
            }
            Request::ReadVote(responder) => self.respond(responder, Ok(self.log.read_vote())),
            Request::NoteCommitted(_) if self.has_abandoned => {}
            Request::NoteCommitted(committed) => self.log.note_committed(committed),
            Request::ReadCommitted(responder) => self.respond(responder, Ok(self.log.read_committed())),
            Request::Read(range, max_bytes, responder) => {
                let result = self.log.read(range, max_bytes);
                self.respond(responder, result);
            }
            Request::Bounds(responder) => self.respond(responder, Ok(self.log.bounds())),
        }
    }

    /// Appends that have queued up share one fsync. Otherwise a leader's log would fall ever further behind faster followers.
    fn append(&mut self, mut entries: Vec<LogEntry>, callback: AppendCallback) {
        let mut callbacks = vec![callback];
        let mut committed = None;
        while callbacks.len() < QUEUE_CAPACITY
            && let Some(request) = self.deferred.pop_front().or_else(|| self.requests.try_recv().ok())
        {
            match request {
                Request::Append(more, callback) => {
                    entries.extend(more);
                    callbacks.push(callback);
                }
                Request::NoteCommitted(_) => committed = Some(request),
                other => {
                    self.deferred.push_front(other);
                    break;
                }
            }
        }
        // The committed position must never pass the end of the stored log.
        committed.into_iter().for_each(|request| self.deferred.push_front(request));
        let result = self.change(|log| log.append(&entries));
        let result = self.report_failure(result);
        for callback in callbacks {
            callback(result.as_ref().copied());
        }
    }

    fn respond<T>(&self, responder: Responder<T>, result: Result<T, LogError>) {
        // The requester may have been cancelled; the change stays.
        let _ = responder.send(self.report_failure(result));
    }

    fn report_failure<T>(&self, result: Result<T, LogError>) -> Result<T, LogError> {
        result.inspect_err(|error| {
            // An abandoned change is not a failure: the store is closing.
            if !matches!(error, LogError::DiskFull) {
                self.failure.report(&format!("Raft log: {error}"));
            }
        })
    }
}

#[cfg(test)]
mod tests;
