//! The stored state of a transactional id: the fields of Kafka's `TransactionLogValue`, and what identifies
//! retries.

use std::fmt;
use std::time::Duration;

use imbl::OrdSet;
use vltava_model::{ProducerEpoch, ProducerId};

use super::request::{Producer, Version};
use crate::offsets::OffsetKey;

/// The last epoch that a producer gets. The next one is reserved for the markers of its last transaction.
pub(super) const LAST_EPOCH: ProducerEpoch = ProducerEpoch::new(i16::MAX as u16 - 1);

/// The whole state of a transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionRecord {
    /// Its producer. While a transaction ends, the epoch is that of its markers.
    pub producer: Producer,
    /// The producer id before the last epoch overflow.
    pub previous_id: Option<ProducerId>,
    /// While a transaction that exhausts the epochs is ending: the next producer id.
    pub next_id: Option<ProducerId>,
    /// How the last transaction ended: with [`Version::V2`], the epoch was bumped.
    pub version: Version,
    /// A transaction is aborted after this long.
    pub timeout: Duration,
    pub state: TransactionState,
    /// The partitions of a transaction that is ongoing or about to end.
    pub partitions: OrdSet<OffsetKey>,
    /// When this changed, in milliseconds since 1970.
    pub updated_ms: i64,
    /// When the current or last transaction began, in milliseconds since 1970.
    pub started_ms: Option<i64>,
    pub retries: RetryState,
}

/// Identifies retried requests, so that they get the same response from any coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RetryState {
    /// The producer's previous id and epoch, while no other producer can have the current ones.
    pub previous: Option<Producer>,
    /// The producer whose transaction was aborted last, for an administrator's abort.
    pub aborted: Option<Producer>,
}

impl TransactionRecord {
    /// The retry state that follows from Kafka's fields, for a record that is stored without one.
    pub fn implied_retries(&self) -> RetryState {
        let Producer { id, epoch } = self.producer;
        let is_epoch_bumped =
            self.version == Version::V2 && (self.state.is_ending() || self.state.is_ended());
        let previous = match epoch.get().checked_sub(1) {
            _ if !is_epoch_bumped => None,
            Some(epoch) => Some(Producer { id, epoch: ProducerEpoch::new(epoch) }),
            None => self.previous_id.map(|id| Producer { id, epoch: LAST_EPOCH }),
        };
        let is_aborted =
            matches!(self.state, TransactionState::PrepareAbort | TransactionState::CompleteAbort);
        RetryState { previous, aborted: is_aborted.then(|| previous.unwrap_or(self.producer)) }
    }
}

/// The numbers are those stored in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum TransactionState {
    /// The producer has not begun one.
    Empty = 0,
    /// The producer is writing.
    Ongoing = 1,
    /// It will be committed, on every partition.
    PrepareCommit = 2,
    /// It will be aborted, on every partition.
    PrepareAbort = 3,
    /// It was committed.
    CompleteCommit = 4,
    /// It was aborted.
    CompleteAbort = 5,
}

impl TransactionState {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Its number in the log.
    pub const fn number(self) -> i8 {
        self as i8
    }

    /// Kafka has further numbers, for states that are never stored.
    pub fn from_number(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.number() == number)
    }

    /// Whether its markers are being written.
    pub fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether `next` may follow. In particular, a decided outcome never changes, and no transaction ends undecided.
    pub(super) fn may_precede(self, next: Self) -> bool {
        match self {
            Self::Ongoing => matches!(next, Self::Ongoing | Self::PrepareCommit | Self::PrepareAbort),
            Self::PrepareCommit => next == Self::CompleteCommit,
            Self::PrepareAbort => next == Self::CompleteAbort,
            // An abort of a transaction without writes completes at once.
            Self::Empty | Self::CompleteCommit | Self::CompleteAbort => {
                matches!(next, Self::Empty | Self::Ongoing | Self::CompleteAbort)
            }
        }
    }

    pub(super) fn is_ended(self) -> bool {
        matches!(self, Self::CompleteCommit | Self::CompleteAbort)
    }
}

/// As Kafka's tools name it.
impl fmt::Display for TransactionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
