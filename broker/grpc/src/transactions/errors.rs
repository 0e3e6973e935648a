//! Errors for transactional producers, with the action to take on the transaction.

use tonic::Status;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::status;
use vltava_proto::v1::{ErrorAction, ErrorDetail};

/// Errors about records or offsets after which the transaction can't be committed. The producer may continue
/// with the next one unless it was fenced, which the abort reveals. An old epoch may also be that of a
/// transaction that timed out.
pub const ABORT_TRANSACTION: &[ErrorCode] = &[
    ErrorCode::InvalidTxnState,
    ErrorCode::TransactionAbortable,
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::InvalidProducerIdMapping,
    ErrorCode::OutOfOrderSequenceNumber,
    ErrorCode::UnknownProducerId,
    // Other members own the partitions by now, and redo the work.
    ErrorCode::IllegalGeneration,
    ErrorCode::UnknownMemberId,
    ErrorCode::StaleMemberEpoch,
    ErrorCode::FencedMemberEpoch,
];

/// The same for a commit: nothing was written, or the transaction timed out and was aborted.
pub const NOTHING_TO_COMMIT: &[ErrorCode] = &[ErrorCode::InvalidTxnState];

/// After an error in `aborts`, the detail tells the producer to abort its transaction.
pub fn detail(refusal: Refusal, aborts: &[ErrorCode]) -> ErrorDetail {
    let must_abort = aborts.contains(&refusal.code);
    let mut detail = ErrorDetail::from(refusal);
    if must_abort {
        detail.action = ErrorAction::Abort.into();
    }
    detail
}

/// The status of a call that any broker accepts: there is no leader to look up.
pub fn status(refusal: Refusal, aborts: &[ErrorCode]) -> Status {
    let code = refusal.code;
    let mut detail = detail(refusal, aborts);
    if detail.action() == ErrorAction::Refresh {
        // A topic that is still unknown was deleted after it was read.
        let is_gone = code == ErrorCode::UnknownTopicOrPartition;
        detail.action = if is_gone { ErrorAction::Abort } else { ErrorAction::Retry }.into();
    }
    status::from_detail(detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_aborts_a_transaction_that_it_can_redo() {
        let action = |code, aborts| {
            let status = status(Refusal::new(code, "why"), aborts);
            status::detail_of(&status).action()
        };
        assert_eq!(action(ErrorCode::NotCoordinator, ABORT_TRANSACTION), ErrorAction::Retry);
        assert_eq!(action(ErrorCode::IllegalGeneration, ABORT_TRANSACTION), ErrorAction::Abort);
        assert_eq!(action(ErrorCode::UnknownTopicOrPartition, ABORT_TRANSACTION), ErrorAction::Abort);
        assert_eq!(action(ErrorCode::OffsetMetadataTooLarge, ABORT_TRANSACTION), ErrorAction::GiveUp);
        assert_eq!(action(ErrorCode::ProducerFenced, ABORT_TRANSACTION), ErrorAction::Abort);
        assert_eq!(action(ErrorCode::ProducerFenced, NOTHING_TO_COMMIT), ErrorAction::GiveUp);
        assert_eq!(action(ErrorCode::InvalidTxnState, NOTHING_TO_COMMIT), ErrorAction::Abort);
    }
}
