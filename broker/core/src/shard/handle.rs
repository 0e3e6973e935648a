//! Access to a shard and its partitions for the rest of the broker. The channels themselves stay hidden.

use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use vltava_model::TopicPartition;
use vltava_threads::lock;
use vltava_threads::queue::{SendError, Sender};

use super::command::Command;
use super::relief::{Relief, ShardSender};
use super::shared::PartitionShared;
use super::wake_batching::{Wake, WakeBatching};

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
    inner: Arc<ShardAccess>,
}

vltava_model::send_and_sync! {
    struct ShardAccess {
        queue: ShardSender<Command>,
        /// Weak, because the shard holds its own handle.
        runner: OnceLock<Weak<dyn InlineRunner>>,
        batching: Mutex<WakeBatching>,
    }
}

impl ShardHandle {
    pub fn new(queue: Sender<Command>) -> Self {
        let queue = ShardSender::new(queue, Arc::default());
        Self { inner: Arc::new(ShardAccess { queue, runner: OnceLock::new(), batching: Mutex::default() }) }
    }

    pub(super) fn set_runner(&self, runner: Weak<dyn InlineRunner>) {
        assert!(self.inner.runner.set(runner).is_ok(), "a shard starts once");
    }

    /// Runs a command that needs no I/O on the caller's thread if the shard is idle, and otherwise returns it.
    pub fn try_run(&self, command: Command) -> Option<Command> {
        match self.inner.runner.get().and_then(Weak::upgrade) {
            Some(runner) => runner.try_run(command),
            None => Some(command),
        }
    }

    pub(super) fn relief(&self) -> &Arc<Relief> {
        self.inner.queue.relief()
    }

    /// Queues a client's request, or fails if the queue is full. A closed shard drops the command, and with
    /// it the one-shot channel on which the caller waits.
    pub fn send(&self, command: Command) -> Result<(), QueueFull> {
        match self.inner.queue.send(command) {
            Ok(()) | Err(SendError::Disconnected(_)) => Ok(()),
            Err(SendError::Full(_)) => Err(QueueFull),
        }
    }

    /// Like [`Self::send_waiting`], but the requests of a burst share one wake-up.
    pub async fn send_batched(&self, command: Command, now: Instant) {
        if let Err(SendError::Full(command)) = self.inner.queue.send_without_wake(command) {
            return self.send_waiting(command).await;
        }
        let wake = lock(&self.inner.batching).on_request(now);
        match wake {
            Wake::Now => self.inner.queue.wake(),
            Wake::Covered => {}
            Wake::Deferred => {
                let shard = self.inner.clone();
                tokio::spawn(async move {
                    tokio::task::yield_now().await;
                    lock(&shard.batching).on_deferred_wake();
                    shard.queue.wake();
                });
            }
        }
    }

    /// Queues a command that must not be lost, and waits while the queue is full. The wait is the
    /// backpressure on the stream that it came from.
    pub async fn send_waiting(&self, command: Command) {
        let mut command = command;
        loop {
            match self.inner.queue.send(command) {
                Ok(()) | Err(SendError::Disconnected(_)) => return,
                Err(SendError::Full(back)) => command = back,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// The number of queued commands.
    pub fn depth(&self) -> usize {
        self.inner.queue.depth()
    }
}

/// Queues the commands of one replication message, and wakes each of their shards once, when it is dropped. A shard
/// that woke at the first command would fsync that alone, and report it in a message of its own.
#[derive(Default)]
pub struct CommandBurst {
    unwoken: Vec<ShardHandle>,
}

impl CommandBurst {
    /// Waits while the queue is full, as [`ShardHandle::send_waiting`] does.
    pub async fn send(&mut self, shard: &ShardHandle, command: Command) {
        if let Err(SendError::Full(command)) = shard.inner.queue.send_without_wake(command) {
            self.wake();
            shard.send_waiting(command).await;
        } else if !self.unwoken.iter().any(|known| Arc::ptr_eq(&known.inner, &shard.inner)) {
            self.unwoken.push(shard.clone());
        }
    }

    fn wake(&mut self) {
        self.unwoken.drain(..).for_each(|shard| shard.inner.queue.wake());
    }
}

impl Drop for CommandBurst {
    fn drop(&mut self) {
        self.wake();
    }
}

vltava_model::send_and_sync! {
    /// A partition's shared state, and the shard that owns it.
    #[derive(Clone)]
    pub struct PartitionHandle {
        shared: Arc<PartitionShared>,
        shard: ShardHandle,
    }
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

    pub fn shard(&self) -> &ShardHandle {
        &self.shard
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use vltava_model::DirectoryId;
    use vltava_threads::{Notifier, queue};

    use super::*;

    #[tokio::test]
    async fn the_commands_of_a_message_wake_their_shard_at_its_end_or_when_the_queue_is_full() {
        let (queue, _commands) = queue::bounded(&Notifier::new(), 2);
        let shard = ShardHandle::new(queue);
        let command = || Command::DirectoryFailed { directory: DirectoryId::new(1) };
        shard.relief().activate(Instant::now());
        shard.relief().take_wake();
        CommandBurst::default().send(&shard, command()).await;
        assert!(shard.relief().take_wake());
        let mut burst = CommandBurst::default();
        burst.send(&shard, command()).await;
        assert!(!shard.relief().take_wake());
        assert!(burst.send(&shard, command()).now_or_never().is_none());
        assert!(shard.relief().take_wake());
    }

    /// A shard that missed a wake-up would serve the request only at its next timer.
    #[tokio::test]
    async fn every_burst_ends_with_a_wake_up() {
        let (queue, _commands) = queue::unbounded(&Notifier::new());
        let shard = ShardHandle::new(queue);
        let now = Instant::now();
        let send = || {
            shard
                .send_batched(Command::DirectoryFailed { directory: DirectoryId::new(1) }, now)
                .now_or_never()
                .unwrap()
        };
        shard.relief().activate(now);
        shard.relief().take_wake();
        send();
        assert!(shard.relief().take_wake());
        for _ in 0..2 {
            send();
            send();
            assert!(!shard.relief().take_wake());
            while Arc::strong_count(&shard.inner) > 1 {
                tokio::task::yield_now().await;
            }
            assert!(shard.relief().take_wake());
        }
    }
}
