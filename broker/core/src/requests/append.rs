//! Appends: passes a client's batch to the shard that owns the partition, and returns the result.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::oneshot;
use vltava_model::batch::{Batch, MAX_BATCH_BYTES};
use vltava_model::configs::{CleanupPolicy, TopicConfig};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal};

use super::membership::{self, Membership};
use super::schedule_fence;
use super::schema_ids::SchemaIdCheck;
use super::validation::{self, InvalidBatch, RecordError};
use super::{Caller, Operation, Resource, TopicRef, authorise, authorise_any_topic, may, target};
use crate::batch_admission::{BatchAttempt, BatchSequence, ClientKind, TopicKey};
use crate::cluster_time::HoldReason;
use crate::shard::command::{Acks, AppendOrigin, Command, Produce, ProduceAck, ProduceFailure};
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_TIMEOUT: Duration = Duration::from_secs(300);

/// Checks that the caller may be an idempotent producer without a transactional id.
///
/// # Errors
/// `CLUSTER_AUTHORIZATION_FAILED` when it may not write to any topic either.
pub fn authorise_producer(caller: &Caller) -> Result<(), Refusal> {
    if may(caller, Operation::IdempotentWrite, &Resource::Cluster) {
        return authorise(caller, Operation::IdempotentWrite, &Resource::Cluster);
    }
    authorise_any_topic(caller, Operation::Write)
}

/// Where and how a batch is appended.
#[derive(Clone, Copy, Debug)]
pub struct Append<'a> {
    pub topic: TopicRef<'a>,
    pub partition: PartitionIndex,
    /// When to acknowledge.
    pub acks: Acks,
    /// How long to wait for replication; zero means the default.
    pub timeout: Duration,
    /// The client's current leader epoch.
    pub expected_epoch: Option<LeaderEpoch>,
    /// The verification state of the batch's transaction; `None` where no transaction is allowed.
    pub transaction: Option<Membership>,
    pub client: ClientKind,
}

/// An accepted batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendResult {
    /// The offset of the first record; `None` with `acks=0`.
    pub base_offset: Option<Offset>,
    /// The first offset that can be read.
    pub log_start: Offset,
    /// Set with `LogAppendTime`.
    pub append_time_ms: Option<i64>,
    /// Whether it was taken for a retry, and so not appended.
    pub is_duplicate: bool,
}

/// A batch that was not acknowledged.
#[derive(Debug)]
pub struct AppendFailure {
    pub refusal: Refusal,
    /// The offending records, unless the batch as a whole is at fault.
    pub records: Vec<RecordError>,
    /// Whether it may be in the log anyway.
    pub is_in_doubt: bool,
}

impl From<InvalidBatch> for AppendFailure {
    fn from(InvalidBatch { refusal, records }: InvalidBatch) -> Self {
        Self { refusal, records, is_in_doubt: false }
    }
}

/// An append in flight. Results must be awaited in request order.
pub struct PendingAppend {
    queued: Result<QueuedAppend, Box<InvalidBatch>>,
}

/// A request that is queued at its shard.
struct QueuedAppend {
    handle: PartitionHandle,
    reply: oneshot::Receiver<Result<ProduceAck, ProduceFailure>>,
    append_time_ms: Option<i64>,
    /// With `acks=0` the write is not awaited, so the offset is meaningless.
    is_fire_and_forget: bool,
    arrived_at: Instant,
}

impl PendingAppend {
    fn new(queued: Result<QueuedAppend, InvalidBatch>) -> Self {
        Self { queued: queued.map_err(Box::new) }
    }

    /// Records a client's batch that did not reach its shard, which records the other refusals: see
    /// [`crate::batch_admission`]. Call it before the producer's next batch is begun.
    pub fn record_refusal(
        &self,
        state: &BrokerState,
        topic: TopicRef<'_>,
        partition: PartitionIndex,
        sequence: Option<BatchSequence>,
    ) {
        let (Err(invalid), Some(batch)) = (&self.queued, sequence) else { return };
        let id = topic.id.or_else(|| Some(topic.find_in(&state.image())?.id));
        let topic = id.map_or_else(|| TopicKey::unresolved(topic.name), TopicKey::Id);
        state.record_refusal(topic, partition, batch, invalid.refusal.code);
    }

    /// Waits for the result. After an error the batch may or may not be in the log.
    pub async fn wait(self, state: &BrokerState) -> Result<AppendResult, Refusal> {
        self.outcome(state).await.map_err(|unappended| unappended.refusal)
    }

    /// Like [`Self::wait`], but the error says whether the log may have the batch, and which records are
    /// invalid.
    pub async fn outcome(self, state: &BrokerState) -> Result<AppendResult, AppendFailure> {
        match self.queued {
            Ok(queued) => queued.wait(state).await,
            Err(invalid) => Err(AppendFailure::from(*invalid)),
        }
    }
}

impl QueuedAppend {
    async fn wait(self, state: &BrokerState) -> Result<AppendResult, AppendFailure> {
        let Self { handle, reply, append_time_ms, is_fire_and_forget, arrived_at } = self;
        // A shard that drops the sender has closed the partition.
        let closed = ProduceFailure::InDoubt(ErrorCode::NotLeaderOrFollower);
        let produced = reply.await.unwrap_or(Err(closed)).map_err(|unacknowledged| {
            let refusal = match unacknowledged {
                ProduceFailure::OutOfTurn => Refusal::new(
                    unacknowledged.code(),
                    "nothing was written, because an earlier batch of this producer may be outstanding: \
                     retry all unacknowledged batches in order",
                ),
                _ => target::explain(state, handle.partition(), unacknowledged.code()),
            };
            let is_in_doubt = matches!(unacknowledged, ProduceFailure::InDoubt(_));
            AppendFailure { refusal, records: Vec::new(), is_in_doubt }
        })?;
        state.metrics.produce_time.observe(arrived_at.elapsed());
        Ok(AppendResult {
            base_offset: (!is_fire_and_forget).then_some(produced.base_offset),
            log_start: produced.log_start,
            append_time_ms,
            is_duplicate: produced.is_duplicate,
        })
    }
}

/// Validates a request and queues it at its shard. Appends keep the order of the calls. `encoded` builds the batch
/// once the partition is known to be here. It waits while the queue is full, for the
/// validation of an unknown schema id, and before a new leader replaces a scheduled record.
pub async fn begin(
    state: &Arc<BrokerState>,
    caller: &Caller,
    append: &Append<'_>,
    encoded: impl FnOnce(i64) -> Result<Bytes, Refusal>,
    now: Instant,
) -> PendingAppend {
    match prepare(state, caller, append, TopicLimits::Apply, encoded, now).await {
        Ok((queued, command)) => {
            queued.handle.shard().send_batched(command, now).await;
            PendingAppend::new(Ok(queued))
        }
        Err(invalid) => PendingAppend::new(Err(invalid)),
    }
}

/// Like [`begin`], but wakes the shard at once, without waiting for the other requests of a burst.
pub async fn begin_at_once(
    state: &Arc<BrokerState>,
    caller: &Caller,
    append: &Append<'_>,
    encoded: impl FnOnce(i64) -> Result<Bytes, Refusal>,
    now: Instant,
) -> PendingAppend {
    queue(prepare(state, caller, append, TopicLimits::Apply, encoded, now).await).await
}

/// Like [`begin_at_once`], for records that the broker copies. They were checked against the topic's limits
/// when their step began: if a repeated one were refused, nobody could tell whether the first was appended.
pub async fn begin_copies(
    state: &Arc<BrokerState>,
    append: &Append<'_>,
    batch: Bytes,
    scheduling: Scheduling,
) -> PendingAppend {
    let (node, now) = (Caller::node(), Instant::now());
    queue(prepare(state, &node, append, TopicLimits::Waived(scheduling), |_| Ok(batch), now).await).await
}

/// Whether the topic's `deliver.to` applies to a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scheduling {
    Apply,
    Skip,
}

/// Whether the topic's rules for sizes, keys and timestamps apply to a batch.
#[derive(PartialEq, Eq)]
enum TopicLimits {
    Apply,
    Waived(Scheduling),
}

fn without_limits(config: &TopicConfig, scheduling: Scheduling) -> TopicConfig {
    TopicConfig {
        max_message_bytes: u64::MAX,
        cleanup: CleanupPolicy::DELETE,
        timestamp_before_max_ms: u64::MAX,
        timestamp_after_max_ms: u64::MAX,
        delivery: config.delivery.clone().filter(|_| scheduling == Scheduling::Apply),
        ..config.clone()
    }
}

async fn queue(prepared: Result<(QueuedAppend, Command), InvalidBatch>) -> PendingAppend {
    match prepared {
        Ok((queued, command)) => {
            queued.handle.send_waiting(command).await;
            PendingAppend::new(Ok(queued))
        }
        Err(invalid) => PendingAppend::new(Err(invalid)),
    }
}

/// A request that was rejected before its partition was resolved, so that it keeps its place among the
/// others.
pub fn refused(refusal: Refusal) -> PendingAppend {
    PendingAppend::new(Err(refusal.into()))
}

/// The size of the largest batch that a topic accepts.
pub fn max_batch_bytes(state: &BrokerState, config: &TopicConfig) -> usize {
    config.max_message_bytes.min(state.options.max_batch_bytes.min(MAX_BATCH_BYTES) as u64) as usize
}

/// Validates a request, and builds the command for its shard.
async fn prepare(
    state: &Arc<BrokerState>,
    caller: &Caller,
    append: &Append<'_>,
    limits: TopicLimits,
    encoded: impl FnOnce(i64) -> Result<Bytes, Refusal>,
    now: Instant,
) -> Result<(QueuedAppend, Command), InvalidBatch> {
    let handle = target::partition(state, caller, Operation::Write, append.topic, append.partition)?;
    let mut config = state.topic_config(handle.partition().topic);
    if let TopicLimits::Waived(scheduling) = limits {
        config = Arc::new(without_limits(&config, scheduling));
    }
    // With a clock that is behind, the records would be due too early.
    if config.delivery.is_some()
        && let Err(why @ (HoldReason::Unconfirmed | HoldReason::Disagreement)) = state.clock.certain_ms()
    {
        let message = format!("no records can be scheduled now: {why}");
        return Err(Refusal::new(ErrorCode::LeaderNotAvailable, message).into());
    }
    let max = max_batch_bytes(state, &config);
    let wall_ms = if config.delivery.is_some() { state.clock.latest_ms() } else { state.clock.now_ms() };
    let encoded = encoded(wall_ms)?;
    if encoded.len() > max {
        let bytes = encoded.len();
        let config = config.max_message_bytes;
        let message = match max as u64 == config {
            true => format!("the batch has {bytes} bytes, max.message.bytes is {max}"),
            false => format!(
                "the batch has {bytes} bytes; the limit is {max}, even if max.message.bytes is larger"
            ),
        };
        return Err(Refusal::new(ErrorCode::MessageTooLarge, message).into());
    }
    let batch = Batch::parse(encoded)?;
    if batch.header().is_transactional {
        append.transaction.ok_or_else(no_transactional_id)?;
        membership::check_metadata(state)?;
    }
    // The broker's own appends are dead letters, or copies of records that were checked before.
    let mut schema_ids = match caller.is_node() {
        true => None,
        false => SchemaIdCheck::for_topic(state, handle.partition().topic, &config),
    };
    let validation::ValidatedBatch { batch, append_time_ms, warning } = match &mut schema_ids {
        Some(check) => {
            validation::validate_and_visit(batch, &config, wall_ms, max, |record| check.visit(&record))?
        }
        None => validation::validate(batch, &config, wall_ms, max)?,
    };
    if let Some(check) = schema_ids {
        check.finish(state, &batch, now.into()).await?;
    }
    if let Some(warning) = warning
        && let Some(left_out) = vltava_transport::client_log::admit(caller.host)
    {
        tracing::warn!(partition = handle.shared().name(), client = %caller.host, "{warning}{left_out}");
    }
    handle.shared().traffic().topic().producers().record(caller, wall_ms);
    let timeout = if append.timeout.is_zero() { DEFAULT_TIMEOUT } else { append.timeout.min(MAX_TIMEOUT) };
    let attempt = BatchAttempt { connection: caller.connection, arrived_at: now };
    let client = |joined_at| AppendOrigin::Client { joined_at, client: append.client, attempt };
    let (expected_epoch, origin) = match append.transaction {
        Some(Membership::Confirmed(end)) => (Some(end.epoch), client(Some(end.offset))),
        Some(Membership::Offsets(end)) => (Some(end.epoch), AppendOrigin::Groups { joined_at: end.offset }),
        Some(Membership::NotLeader) => {
            return Err(target::explain(state, handle.partition(), ErrorCode::NotLeaderOrFollower).into());
        }
        Some(Membership::Unverified) | None => (append.expected_epoch, client(None)),
    };
    // A mirrored topic refuses the batch, and its leader does not load the schedule.
    let is_delivered_here = config.delivery.is_some() && !config.is_read_only_mirror();
    let expected_epoch = match is_delivered_here && schedule_fence::has_replacement(&batch)? {
        // Boxed, so that the future of every other append stays small.
        true => Some(Box::pin(schedule_fence::wait(state, &handle, expected_epoch, now.into())).await?),
        false => expected_epoch,
    };
    let (sender, reply) = oneshot::channel();
    let command = Command::Produce(Box::new(Produce {
        partition: handle.partition(),
        batch,
        acks: effective_acks(append.acks, &config),
        deadline: now + timeout,
        expected_epoch,
        origin,
        timer: state.slow_writes.start_timer(now),
        reply: sender,
    }));
    let is_fire_and_forget = append.acks == Acks::None;
    Ok((QueuedAppend { handle, reply, append_time_ms, is_fire_and_forget, arrived_at: now }, command))
}

/// Many clients default to `acks=1`, and the next leader may lack what only this one has. So a topic that promises
/// durability acknowledges only committed records.
fn effective_acks(requested: Acks, config: &TopicConfig) -> Acks {
    match requested {
        Acks::Leader if config.is_synced() && !config.allows_unsafe_leader_acks => Acks::All,
        requested => requested,
    }
}

fn no_transactional_id() -> Refusal {
    let message = "the batch is part of a transaction, and the request names no transactional id";
    Refusal::new(ErrorCode::InvalidRecord, message)
}

#[cfg(test)]
mod tests {
    use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
    use vltava_model::locking::MutexExt;
    use vltava_model::{ProducerEpoch, ProducerId, Sequence};
    use vltava_storage::MemoryStorage;

    use super::*;
    use crate::batch_admission::{Leader, Position, Verdict};
    use crate::testing;

    fn sequence(base: u32) -> BatchSequence {
        let stamp = ProducerStamp {
            id: ProducerId::new(7),
            epoch: ProducerEpoch::ZERO,
            base_sequence: Sequence::new(base),
        };
        let mut batch = BatchBuilder::new(Compression::None).producer(stamp);
        batch.append(1_000, None, None, &[]).unwrap();
        BatchSequence::peek(&batch.build()).unwrap()
    }

    #[tokio::test]
    async fn a_batch_that_never_reaches_its_shard_holds_up_the_next_one() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "t").await;
        let partition = handle.partition();
        let topics =
            [TopicRef::named("t"), TopicRef::with_id(partition.topic), TopicRef::named("not-yet-created")];
        for (base, topic) in (0..).step_by(10).zip(topics) {
            let pending = refused(Refusal::new(ErrorCode::UnknownTopicOrPartition, ""));
            let leader = Leader {
                topic: partition.topic,
                topic_name: if topic.name == "t" { "" } else { topic.name },
                partition: partition.partition,
                took_over_at: None,
                producer_expiration: Duration::MAX,
            };
            pending.record_refusal(&state, topic, partition.partition, Some(sequence(base)));
            let now = Instant::now();
            let next = Position::Gap(sequence(base + 1));
            assert_eq!(
                state.batch_admission.locked().decide(
                    next,
                    BatchAttempt { connection: 0, arrived_at: now },
                    &leader,
                    now
                ),
                Verdict::Retry,
                "{topic:?}"
            );
        }
    }
}
