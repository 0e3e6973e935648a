//! The log of a coordinator's partition: reads all of its records, and appends new ones.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_broker_core::batch_admission::ClientKind;
use vltava_broker_core::requests::append::{self, Append, AppendFailure, PendingAppend};
use vltava_broker_core::requests::membership::Membership;
use vltava_broker_core::requests::read::{self, Isolation, Limits, Position, ReadRole};
use vltava_broker_core::requests::{Caller, TopicRef, target};
use vltava_broker_core::shard::command::Acks;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_model::batch::{Batch, BatchBuilder, Compression, Record};
use vltava_model::{ErrorCode, LeaderEpoch, Refusal};

const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of one read.
const READ_BYTES: usize = 1024 * 1024;
/// The size at which a batch is closed.
const BATCH_BYTES: usize = 512 * 1024;

/// The result of appending records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendOutcome {
    /// Every in-sync replica has them.
    Durable,
    /// The log has none of them.
    Rejected(ErrorCode),
    /// The log may have some or all of them, or another coordinator may be writing to it by now.
    Unknown(ErrorCode),
}

/// A partition that this broker leads in a given epoch.
#[derive(Clone)]
pub struct StateLog {
    pub state: Arc<BrokerState>,
    pub handle: PartitionHandle,
    pub epoch: LeaderEpoch,
}

impl StateLog {
    /// Replays the whole log, and returns its record count. Every record present at the start will be
    /// committed, since this broker leads.
    ///
    /// # Errors
    /// `COORDINATOR_NOT_AVAILABLE` for undecodable records; others when the log can't be read now.
    pub async fn read<E: fmt::Display>(
        &self,
        mut replay: impl FnMut(&Batch, Record) -> Result<(), E>,
    ) -> Result<u64, Refusal> {
        let shared = self.handle.shared();
        // The metadata can name an offline replica as the leader, and its offsets look like those of an empty log.
        shared
            .check_leader(Some(self.epoch))
            .map_err(|code| target::explain(&self.state, self.handle.partition(), code))?;
        let mut next_offset = shared.log_start();
        let end = shared.log_end();
        let mut count = 0;
        while next_offset < end {
            let position = Position {
                handle: self.handle.clone(),
                offset: next_offset,
                max_bytes: READ_BYTES,
                epoch: Some(self.epoch),
                isolation: Isolation::ReadUncommitted,
                role: ReadRole::Leader,
            };
            let limits =
                Limits { min_bytes: 1, max_bytes: READ_BYTES, deadline: Instant::now() + READ_TIMEOUT };
            let slice = read::read_any(&self.state, &[position], limits, |bytes| bytes).await.pop();
            let slice = slice.expect("one position has one result")?;
            for batch in Batch::split(slice.bytes, usize::MAX).map_err(unreadable)? {
                for record in batch.records().map_err(unreadable)? {
                    let record = record.map_err(unreadable)?;
                    count += 1;
                    if record.offset >= next_offset {
                        replay(&batch, record).map_err(unreadable)?;
                    }
                }
            }
            next_offset = slice.next.max(next_offset);
            // Don't starve other tasks on this thread.
            tokio::task::yield_now().await;
        }
        Ok(count)
    }

    /// Appends key-value records in batches that are closed at `batch_max` bytes. Waits for every in-sync
    /// replica, at most `timeout` for each batch.
    pub async fn store(
        &self,
        records: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
        batch_max: usize,
        timeout: Duration,
    ) -> AppendOutcome {
        let mut all = None::<AppendOutcome>;
        let mut records = records.into_iter().peekable();
        while records.peek().is_some() {
            let now_ms = self.state.clock.now_ms();
            let mut batch = BatchBuilder::new(Compression::None);
            let mut added = Ok(());
            while batch.encoded_len_estimate() < BATCH_BYTES.min(batch_max)
                && added.is_ok()
                && let Some((key, value)) = records.next()
            {
                added = batch.append(now_ms, Some(&key), value.as_deref(), &[]);
            }
            let stored = match added {
                Ok(()) => self.wait(self.begin(batch, None, timeout).await).await,
                Err(error) => {
                    tracing::error!(
                        %error, partition = self.handle.shared().name(),
                        "a coordinator cannot append a record to its internal topic: the request fails. \
                         Report a bug with the log"
                    );
                    AppendOutcome::Rejected(ErrorCode::InvalidRequest)
                }
            };
            let stored = all.map_or(stored, |all| all.and(stored));
            if stored != AppendOutcome::Durable {
                return stored;
            }
            all = Some(stored);
        }
        AppendOutcome::Durable
    }

    /// Hands a batch to the partition's shard. Batches are appended in the order of these calls.
    pub async fn begin(
        &self,
        batch: BatchBuilder,
        transaction: Option<Membership>,
        timeout: Duration,
    ) -> PendingAppend {
        let partition = self.handle.partition();
        let append = Append {
            topic: TopicRef::with_id(partition.topic),
            partition: partition.partition,
            acks: Acks::All,
            timeout,
            expected_epoch: Some(self.epoch),
            transaction,
            client: ClientKind::Pipelining,
        };
        let now = std::time::Instant::now();
        append::begin_at_once(&self.state, &Caller::node(), &append, |_| Ok(batch.build()), now).await
    }

    /// Waits until every in-sync replica has a batch.
    pub async fn wait(&self, pending: PendingAppend) -> AppendOutcome {
        let Err(AppendFailure { refusal, is_in_doubt, .. }) = pending.outcome(&self.state).await else {
            return AppendOutcome::Durable;
        };
        tracing::debug!(partition = self.handle.shared().name(), %refusal, is_in_doubt, "a coordinator can't store records now");
        match AppendOutcome::from(&refusal) {
            AppendOutcome::Rejected(code) if is_in_doubt => AppendOutcome::Unknown(code),
            stored => stored,
        }
    }
}

impl AppendOutcome {
    /// Combines the outcomes of two appends.
    #[must_use]
    pub fn and(self, others: Self) -> Self {
        match (self, others) {
            (Self::Durable, Self::Durable) => Self::Durable,
            (Self::Rejected(code), Self::Rejected(_)) => Self::Rejected(code),
            (Self::Unknown(code), _) | (_, Self::Unknown(code)) => Self::Unknown(code),
            (Self::Durable, Self::Rejected(_)) | (Self::Rejected(_), Self::Durable) => {
                Self::Unknown(ErrorCode::CoordinatorNotAvailable)
            }
        }
    }
}

/// Classifies the reason why nothing was appended.
impl From<&Refusal> for AppendOutcome {
    fn from(refusal: &Refusal) -> Self {
        match refusal.code {
            ErrorCode::MessageTooLarge => Self::Rejected(ErrorCode::InvalidRequest),
            ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch => {
                Self::Unknown(ErrorCode::NotCoordinator)
            }
            _ => Self::Rejected(ErrorCode::CoordinatorNotAvailable),
        }
    }
}

fn unreadable(error: impl fmt::Display) -> Refusal {
    Refusal::new(
        ErrorCode::CoordinatorNotAvailable,
        format!(
            "a coordinator's record can't be read: {error}. If a later release wrote it, upgrade this broker"
        ),
    )
}

#[cfg(test)]
mod tests {
    use vltava_broker_core::shard::command::Command;
    use vltava_broker_core::shard::shared::ReplicaRole;
    use vltava_broker_testing as testing;
    use vltava_model::Offset;
    use vltava_storage::{Fault, FaultPoint, MemoryStorage};

    use super::*;

    #[tokio::test]
    async fn an_offline_replica_is_not_loaded_as_an_empty_log() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "__state").await;
        let log = StateLog { state, handle, epoch: LeaderEpoch::ZERO };
        let replay = |_: &Batch, _| Ok::<_, String>(());
        assert_eq!(log.read(replay).await, Ok(0));
        log.handle.shared().set_role(ReplicaRole::Offline);
        assert_eq!(log.read(replay).await.unwrap_err().code, ErrorCode::KafkaStorageError);
    }

    #[tokio::test]
    async fn an_append_to_a_full_disk_is_rejected_not_in_doubt() {
        let storage = MemoryStorage::new();
        let (state, handle) = testing::lead_internal(&storage, "__state").await;
        let log = StateLog { state, handle, epoch: LeaderEpoch::ZERO };
        let record = || [(Bytes::from_static(b"key"), None)];
        let timeout = Duration::from_secs(20);

        assert_eq!(log.store(record(), BATCH_BYTES, timeout).await, AppendOutcome::Durable);
        let error = std::io::ErrorKind::StorageFull;
        storage.inject(Fault { at: FaultPoint::Write, path: ".log".into(), after: 0, times: 1, error });
        let refused = AppendOutcome::Rejected(ErrorCode::CoordinatorNotAvailable);
        assert_eq!(log.store(record(), BATCH_BYTES, timeout).await, refused);
        assert_eq!(log.handle.shared().log_end(), Offset::new(1));
        let (done, closed) = tokio::sync::oneshot::channel();
        log.handle.send_waiting(Command::Close { done }).await;
        let _ = closed.await;
    }
}
