//! Access to a shard and its partitions for the rest of the broker. The channels themselves stay hidden.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use vltava_model::TopicPartition;
use vltava_threads::queue::{SendError, Sender};

use super::command::Command;
use super::shared::PartitionShared;
use super::standby::{ShardSender, Standby};

/// The delay before a full queue is retried.
const RETRY_DELAY: Duration = Duration::from_micros(500);

/// The shard's queue is full. Nothing was done, and the request may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the shard's queue is full")]
pub struct QueueFull;

/// Runs a shard's commands on the caller's thread.
pub(super) trait InlineRunner: Send + Sync {
    /// Never blocks. Returns the command if it has to be queued instead.
    fn try_run(&self, command: Command) -> Option<Command>;
}

/// Sends commands to one shard.
#[derive(Clone)]
pub struct ShardHandle {
    queue: Arc<ShardSender<Command>>,
    /// Weak, because the shard holds its own handle.
    runner: Arc<OnceLock<Weak<dyn InlineRunner>>>,
}

impl ShardHandle {
    pub fn new(queue: Sender<Command>) -> Self {
        Self { queue: Arc::new(ShardSender::new(queue, Arc::default())), runner: Arc::default() }
    }

    pub(super) fn set_runner(&self, runner: Weak<dyn InlineRunner>) {
        assert!(self.runner.set(runner).is_ok(), "a shard starts once");
    }

    fn try_run(&self, command: Command) -> Option<Command> {
        match self.runner.get().and_then(Weak::upgrade) {
            Some(runner) => runner.try_run(command),
            None => Some(command),
        }
    }

    pub(super) fn standby(&self) -> &Arc<Standby> {
        self.queue.standby()
    }

    /// Queues a client's request, or fails if the queue is full. A closed shard drops the command, and with
    /// it the one-shot channel on which the caller waits.
    pub fn send(&self, command: Command) -> Result<(), QueueFull> {
        match self.queue.send(command) {
            Ok(()) | Err(SendError::Disconnected(_)) => Ok(()),
            Err(SendError::Full(_)) => Err(QueueFull),
        }
    }

    /// Queues a command that must not be lost, and waits while the queue is full. The wait is the
    /// backpressure on the stream that it came from.
    pub async fn send_waiting(&self, command: Command) {
        let mut command = command;
        loop {
            match self.queue.send(command) {
                Ok(()) | Err(SendError::Disconnected(_)) => return,
                Err(SendError::Full(back)) => command = back,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// The number of queued commands.
    pub fn depth(&self) -> usize {
        self.queue.depth()
    }
}

/// A partition's shared state, and the shard that owns it.
#[derive(Clone)]
pub struct PartitionHandle {
    shared: Arc<PartitionShared>,
    shard: ShardHandle,
}

impl PartitionHandle {
    pub fn new(shared: Arc<PartitionShared>, shard: ShardHandle) -> Self {
        Self { shared, shard }
    }

    pub fn partition(&self) -> TopicPartition {
        self.shared.partition()
    }

    /// The state that can be read without asking the shard.
    pub fn shared(&self) -> &Arc<PartitionShared> {
        &self.shared
    }

    /// As [`ShardHandle::send`].
    pub fn send(&self, command: Command) -> Result<(), QueueFull> {
        self.shard.send(command)
    }

    /// As [`ShardHandle::send_waiting`].
    pub async fn send_waiting(&self, command: Command) {
        self.shard.send_waiting(command).await;
    }

    /// Like [`Self::send_waiting`], but an idle shard is not woken for a command that needs no I/O: that runs on
    /// the caller's thread.
    pub async fn run_or_send(&self, command: Command) {
        if let Some(command) = self.shard.try_run(command) {
            self.shard.send_waiting(command).await;
        }
    }
}
