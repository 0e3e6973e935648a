//! Moves replicas between this broker's log directories (ADR 54).
//!
//! A move copies the log while it is in use, has the shard finish the copy and pause the replica, and asks the
//! controller to record the new directory. The shard resumes the replica when the metadata have decided.

use std::io::ErrorKind;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use vltava_commitlog::log::{LogCopy, LogCopyError, LogReader, ReadError};
use vltava_model::{DirectoryId, LeaderEpoch, MetadataOffset, PartitionEpoch, TopicPartition};
use vltava_proto::v1::{DirectoryAssignment, MoveDirectoriesRequest, MovedReplica};
use vltava_storage::{is_full, is_out_of_descriptors};
use vltava_threads::{joined, offload_waiting};

use crate::rate_limiter::RateLimiter;
use crate::scrubber;
use crate::shard::command::{Command, SwapOutcome};
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;

const CONCURRENT_MOVES: usize = 4;
const STEP_BYTES: u64 = 1 << 20;
const RETRY_DELAY: Duration = Duration::from_millis(200);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// How soon a throttled move notices that a directory has failed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum MoveInterruption {
    #[error("the move was cancelled")]
    Cancelled,
    #[error("the replica or the target directory is offline")]
    Offline,
    #[error("the target directory has too little free space")]
    NoRoom,
    #[error(transparent)]
    Copy(#[from] LogCopyError),
}

/// Runs until the task is aborted.
pub async fn run(state: Arc<BrokerState>) {
    let limiter = RateLimiter::default();
    join_all((0..CONCURRENT_MOVES).map(|_| serve_queue(&state, &limiter))).await;
}

async fn serve_queue(state: &Arc<BrokerState>, limiter: &RateLimiter) {
    let queue = &state.directory_moves;
    let mut changes = queue.changes();
    loop {
        while !state.is_stopping.load(Ordering::Acquire)
            && let Some((partition, target)) = queue.claim()
        {
            match state.partition(partition).zip(state.directories.of(partition)) {
                Some((handle, source)) if source != target => {
                    MoveAttempt { state, limiter, partition, handle, source, target }.run().await;
                }
                _ => queue.end(partition, target),
            }
            queue.release(partition);
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

struct MoveAttempt<'a> {
    state: &'a Arc<BrokerState>,
    limiter: &'a RateLimiter,
    partition: TopicPartition,
    handle: PartitionHandle,
    source: DirectoryId,
    target: DirectoryId,
}

impl MoveAttempt<'_> {
    /// Leaves the move in the queue if an election has overtaken it, so that it starts over.
    async fn run(&self) {
        let Self { state, partition, target, .. } = *self;
        let name = self.handle.shared().name();
        let path = state.directories.path(target).display();
        let Some(reader) = self.handle.shared().reader() else {
            return self.give_up(&MoveInterruption::Offline);
        };
        tracing::info!(partition = name, to = %path, "moving the replica to another log directory");
        match self.copy_and_pause(&reader).await {
            Ok(epoch) => return self.commit(epoch).await,
            Err(MoveInterruption::Cancelled) => {
                tracing::info!(partition = name, to = %path, "the move of the replica was cancelled");
            }
            Err(MoveInterruption::Offline) if state.is_stopping.load(Ordering::Acquire) => {
                tracing::info!(partition = name, to = %path, "the shutdown cancels the move of the replica");
                // The next start removes the copy.
                return state.directory_moves.end(partition, target);
            }
            Err(interruption) => {
                self.give_up(&interruption);
                if let MoveInterruption::Copy(error) = interruption {
                    self.handle_disk_error(&reader, error).await;
                }
            }
        }
        let directories = state.directories.clone();
        joined(offload_waiting(move || directories.abandon_copy(target, partition))).await;
    }

    fn give_up(&self, reason: &MoveInterruption) {
        tracing::warn!(
            partition = self.handle.shared().name(), to = %self.state.directories.path(self.target).display(), %reason,
            "cannot move the replica: it stays in its log directory. Check both disks, then request the move again"
        );
        self.state.directory_moves.end(self.partition, self.target);
    }

    async fn handle_disk_error(&self, reader: &LogReader, error: LogCopyError) {
        use ErrorKind::{AlreadyExists, InvalidData, NotFound, ResourceBusy};
        match error {
            LogCopyError::Source(ReadError::Io(error))
                if is_full(&error) || is_out_of_descriptors(&error) => {}
            LogCopyError::Source(error) => {
                scrubber::handle_read_error(self.state, self.handle.shared(), reader, &error)
            }
            LogCopyError::Target(error)
                if is_full(&error)
                    || is_out_of_descriptors(&error)
                    || matches!(error.kind(), AlreadyExists | InvalidData | NotFound | ResourceBusy) => {}
            LogCopyError::Target(error) => {
                let directories = self.state.directories.clone();
                let target = self.target;
                joined(offload_waiting(move || directories.fail(target, &error.to_string()))).await;
            }
        }
    }

    /// Returns the leader epoch in which the replica was paused.
    async fn copy_and_pause(&self, reader: &LogReader) -> Result<LeaderEpoch, MoveInterruption> {
        let Self { state, partition, target, .. } = *self;
        self.check(reader)?;
        let directories = state.directories.clone();
        let source = reader.clone();
        let topic = self.handle.shared().topic_name();
        let begun = joined(offload_waiting(move || directories.begin_copy(target, source, &topic))).await;
        let mut copy = Box::new(begun.map_err(LogCopyError::Target)?);
        loop {
            let bytes;
            (copy, bytes) = self.step(copy).await?;
            state.directory_moves.record_progress(partition, target, copy.size_bytes(), copy.end());
            self.throttle(reader, bytes).await?;
            if !copy.is_pass_complete() {
                continue;
            }
            if !self.can_commit().await {
                sleep(RETRY_DELAY).await;
                continue;
            }
            self.check(reader)?;
            let (reply, outcome) = oneshot::channel();
            self.handle.send_waiting(Command::PrepareSwap { partition, target, copy, reply }).await;
            match outcome.await.map_err(|_| MoveInterruption::Offline)? {
                SwapOutcome::Paused(epoch) => return Ok(epoch),
                SwapOutcome::Behind(returned) => copy = returned,
                SwapOutcome::Failed(error) => return Err(error.into()),
            }
        }
    }

    fn check(&self, reader: &LogReader) -> Result<(), MoveInterruption> {
        if self.state.directory_moves.target_of(self.partition) != Some(self.target) {
            return Err(MoveInterruption::Cancelled);
        }
        if self.handle.shared().is_read_by(reader) && !self.state.directories.has_failed(self.target) {
            Ok(())
        } else {
            Err(MoveInterruption::Offline)
        }
    }

    async fn step(&self, mut copy: Box<LogCopy>) -> Result<(Box<LogCopy>, usize), MoveInterruption> {
        let bytes_max =
            self.state.limits().directory_move_rate.map_or(STEP_BYTES, |rate| rate.min(STEP_BYTES));
        let directories = self.state.directories.clone();
        let target = self.target;
        let step = move || {
            if directories.room_for_moves(target) == 0 {
                return Err(MoveInterruption::NoRoom);
            }
            let bytes = copy.step(bytes_max as usize)?;
            Ok((copy, bytes))
        };
        joined(offload_waiting(step)).await
    }

    /// Waits as long as `bytes` take. A mistaken rate can demand days, so a new rate or a cancellation ends the wait.
    async fn throttle(&self, reader: &LogReader, bytes: usize) -> Result<(), MoveInterruption> {
        let mut changes = self.state.directory_moves.changes();
        let rate = self.state.limits().directory_move_rate;
        let Some(limit) = rate.and_then(NonZeroU64::new) else { return self.check(reader) };
        let until = self.limiter.reserve(bytes, limit);
        while Instant::now() < until {
            if self.check(reader).is_err() || self.state.limits().directory_move_rate != rate {
                self.limiter.reset();
                break;
            }
            // Either outcome is a reason to check again.
            let _ =
                tokio::time::timeout_at(until.min(Instant::now() + CHECK_INTERVAL), changes.changed()).await;
        }
        self.check(reader)
    }

    /// Only the controller can end a pause, so it must have responded just before.
    async fn can_commit(&self) -> bool {
        let state = self.state;
        state.read_index.catch_up().await
            && state.image().partition(self.partition).and_then(|it| it.directory_of(state.node_id))
                == Some(self.source)
    }

    /// Repeats the request until the metadata have a later leader epoch, in which no earlier request can succeed.
    async fn commit(&self, paused_in: LeaderEpoch) {
        let state = self.state;
        let paused_at = Instant::now();
        let undecided = || {
            let image = state.image();
            let current = image.partition(self.partition)?;
            (current.has_replica(state.node_id) && current.leader_epoch <= paused_in)
                .then_some(current.partition_epoch)
        };
        while let Some(partition_epoch) = undecided() {
            let result = timeout(COMMIT_TIMEOUT, self.request_commit(partition_epoch)).await;
            if undecided() == Some(partition_epoch) {
                tracing::debug!(?result, "cannot record the replica's new directory yet");
                sleep(RETRY_DELAY).await;
            }
        }
        if state.directories.of(self.partition) == Some(self.target) {
            state.directory_moves.end(self.partition, self.target);
            tracing::info!(
                partition = self.handle.shared().name(), to = %state.directories.path(self.target).display(),
                paused_ms = paused_at.elapsed().as_millis() as u64,
                "moved the replica to another log directory"
            );
        }
    }

    async fn request_commit(&self, partition_epoch: PartitionEpoch) -> Result<(), Status> {
        let assignment = DirectoryAssignment {
            topic_id: self.partition.topic.to_wire(),
            partition: self.partition.partition.get(),
            directory_id: self.target.to_wire(),
        };
        let request = MoveDirectoriesRequest {
            broker_id: self.state.node_id.get(),
            broker_epoch: self.state.broker_epoch().get(),
            replicas: vec![MovedReplica {
                assignment: Some(assignment),
                source_directory_id: self.source.to_wire(),
                partition_epoch: partition_epoch.get(),
            }],
        };
        let response =
            self.state.controller.controller().await?.move_directories(request).await?.into_inner();
        self.state.wait_for_metadata(MetadataOffset::new(response.metadata_offset)).await;
        let refused = response.results.into_iter().find_map(|result| result.error);
        refused.map_or(Ok(()), |detail| Err(vltava_proto::status::from_detail(detail)))
    }
}
