//! Errors of transactions.

use vltava_model::ErrorCode;
use vltava_proto::v1::ErrorAction;

use crate::error::ClientError;

/// Why a transaction was not committed. The variant says what the application should do next.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// Nothing took effect: repeat the work in a new transaction.
    #[error("the transaction was aborted: {0}")]
    Aborted(ClientError),
    /// Nothing took effect, and a retry would fail again: for example, a record exceeds its topic's limit.
    #[error("the transaction was refused: {0}")]
    Refused(ClientError),
    /// A newer producer has taken over the transactional id: this instance should exit.
    #[error("the producer was fenced by a newer one: {0}")]
    Fenced(ClientError),
    /// It may have been committed: no broker responded in time. The next transaction begins once the outcome
    /// is known.
    #[error("the transaction may have been committed: {0}")]
    Unknown(ClientError),
}

/// The action that the broker recommends, or the default for a client-side error.
pub(super) fn action(error: &ClientError) -> ErrorAction {
    match error.detail() {
        Some(detail) => detail.action(),
        None if error.is_retriable() => ErrorAction::Retry,
        None => ErrorAction::GiveUp,
    }
}

impl TransactionError {
    /// Classifies an error of a record or of sending offsets.
    pub(super) fn from_write_error(error: ClientError) -> Self {
        match action(&error) {
            ErrorAction::GiveUp | ErrorAction::Unspecified => Self::Refused(error),
            ErrorAction::Retry | ErrorAction::Refresh | ErrorAction::Abort => Self::Aborted(error),
        }
    }

    /// Classifies an error of a commit or abort.
    pub(super) fn from_end_error(error: ClientError, is_commit: bool) -> Self {
        match error.code() {
            ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidProducerIdMapping => Self::Fenced(error),
            _ if error.is_retriable() && is_commit => Self::Unknown(error),
            _ if error.is_retriable() => Self::Aborted(error),
            _ => Self::Refused(error),
        }
    }
}
