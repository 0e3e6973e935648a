//! The versions of the transaction protocol, and what errors mean for a transaction.

use vltava_model::ErrorCode;

use crate::RequestError;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Version {
    /// Clients add partitions to a transaction before they write to them, as those built on librdkafka do.
    V1,
    /// Brokers add them (KIP-890).
    V2,
}

impl Version {
    pub const fn produce_version(self) -> i16 {
        match self {
            Self::V1 => 10,
            Self::V2 => 13,
        }
    }

    pub const fn init_producer_id_version(self) -> i16 {
        match self {
            Self::V1 => 4,
            Self::V2 => 5,
        }
    }

    pub const fn end_txn_version(self) -> i16 {
        match self {
            Self::V1 => 1,
            Self::V2 => 5,
        }
    }

    pub const fn txn_offset_commit_version(self) -> i16 {
        match self {
            Self::V1 => 3,
            Self::V2 => 5,
        }
    }
}

/// The producer's id and epoch, as requests have them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerIdentity {
    pub id: i64,
    pub epoch: i16,
}

/// Whether a coordinator that returned this error has certainly stored nothing.
pub fn is_not_executed(error: &RequestError) -> bool {
    let RequestError::Refused(code) = error else { return false };
    matches!(
        code,
        ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidProducerIdMapping
            | ErrorCode::InvalidTxnState
            | ErrorCode::TransactionAbortable
            | ErrorCode::ConcurrentTransactions
            | ErrorCode::CoordinatorLoadInProgress
    )
}
