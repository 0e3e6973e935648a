//! Requests, responses, markers and settings.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_model::{ErrorCode, ProducerEpoch, ProducerId, Refusal, Time};

use super::record::TransactionRecord;
use crate::ids::TransactionalId;
use crate::offsets::OffsetKey;
use crate::output::Token;

/// A producer, as its batches name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    pub id: ProducerId,
    /// Fences messages of earlier epochs.
    pub epoch: ProducerEpoch,
}

/// The inputs of a step besides the transactions and the request.
pub struct Context<'a> {
    /// For timeouts.
    pub now: Time,
    /// Milliseconds since 1970, for stored records.
    pub wall_ms: i64,
    /// Allocates an unused producer id; `None` while none is available.
    pub next_producer_id: &'a mut dyn FnMut() -> Option<ProducerId>,
}

/// A request for a transactional id. Its response waits, up to a limit, while the previous transaction's
/// markers are written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// `InitProducerId`.
    Init(Init),
    /// `AddPartitionsToTxn`; `AddOffsetsToTxn` with the partition of `__consumer_offsets` that has the group.
    Add(Add),
    /// `EndTxn`.
    End(End),
    /// An administrator's abort of this producer's open transaction, which fences the producer. A later
    /// transaction is not affected.
    Abort(Producer),
}

/// Initialises a producer, and fences all others with this transactional id. Aborts a transaction that one of
/// them left open.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Init {
    /// A transaction is aborted after this long.
    pub timeout: Duration,
    /// Set by a producer that recovers from an error: it is rejected if another producer was initialised
    /// meanwhile (KIP-360).
    pub current: Option<Producer>,
}

/// Adds partitions to the current transaction; the first ones begin it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Add {
    pub producer: Producer,
    pub partitions: Vec<OffsetKey>,
}

/// Ends a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct End {
    pub producer: Producer,
    /// Commits it; otherwise it is aborted.
    pub is_commit: bool,
    pub version: Version,
}

/// The versions of the protocol between client and coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Version {
    /// A producer keeps its epoch from one transaction to the next.
    V1,
    /// Each end of a transaction bumps the epoch (KIP-890).
    V2,
}

/// The producer's id and epoch from now on.
pub type Reply = Result<Producer, ErrorCode>;

#[derive(Default, Debug)]
pub struct Output {
    /// To be appended, in any order, all or none: the last state of each transactional id. `None` deletes it.
    pub records: BTreeMap<TransactionalId, Option<TransactionRecord>>,
    /// To be sent once the records are on stable storage.
    pub replies: Vec<(Token, Reply)>,
    /// To be written once the records are on stable storage.
    pub markers: Vec<Marker>,
    /// To be logged: the steps that were undone because they broke an invariant.
    pub violations: Vec<Refusal>,
}

/// Ends a transaction on some of its partitions. It may be sent to a partition several times.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker {
    pub id: TransactionalId,
    /// Distinguishes this request from all others of the state machine when outcomes are reported.
    pub number: u64,
    /// The producer, with the marker's epoch.
    pub producer: Producer,
    /// Whether the transaction is committed.
    pub is_commit: bool,
    /// With [`Version::V2`], a partition that has open records of the marker's own epoch rejects it: those
    /// belong to a later transaction.
    pub version: Version,
    pub partitions: Vec<OffsetKey>,
}

/// The result of writing a marker to one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It is durable on every in-sync replica, and has been applied. Or it is no longer needed: the partition
    /// was deleted, or the producer has a later epoch there.
    Written,
    /// It was rejected, or the outcome is unknown.
    Failed,
}

/// Limits and timeouts. Those that Kafka also has use its defaults.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `transaction.max.timeout.ms`.
    pub timeout_max: Duration,
    /// `transactional.id.expiration.ms`: the idle time after which a transactional id is deleted.
    pub expiration: Duration,
    /// The longest time that a request waits for the previous transaction's markers.
    pub max_wait: Duration,
    /// `transactional.id.max.count`. A broker gives each coordinator an equal share of it.
    pub ids_max: usize,
    /// How many partitions a transaction may have. Each added one writes all of them to the log again.
    pub partitions_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            timeout_max: Duration::from_secs(15 * 60),
            expiration: Duration::from_secs(7 * 24 * 60 * 60),
            max_wait: Duration::from_millis(500),
            ids_max: 10_000_000,
            partitions_max: 20_000,
        }
    }
}
