//! The gRPC codes of `PubSub`. Its clients have no metadata to refresh and read no error details, so every error
//! that a retry can resolve is `UNAVAILABLE`.

use tonic::{Code, Status};
use vltava_model::{ErrorClass, ErrorCode, Refusal};
use vltava_proto::status;
use vltava_proto::v1::{ErrorAction, ErrorDetail};

pub fn from_refusal(refusal: Refusal) -> Status {
    use ErrorCode::*;
    let code = match refusal.code {
        UnknownTopicOrPartition | UnknownTopicId => Code::NotFound,
        InvalidProducerEpoch | OutOfOrderSequenceNumber | InconsistentTopicId | InvalidTxnState => {
            Code::FailedPrecondition
        }
        PolicyViolation | GroupIdNotFound | InconsistentGroupProtocol => Code::FailedPrecondition,
        GroupMaxSizeReached => Code::ResourceExhausted,
        FencedInstanceId => Code::Aborted,
        // Subscribing again restores the membership.
        UnknownMemberId | FencedMemberEpoch | IllegalGeneration => Code::Unavailable,
        code if code.class() == ErrorClass::GiveUp => return status::from_refusal(refusal),
        _ => Code::Unavailable,
    };
    with_code(code, refusal)
}

pub fn with_code(code: Code, refusal: Refusal) -> Status {
    let is_retriable = matches!(code, Code::Unavailable | Code::Aborted | Code::ResourceExhausted);
    let action = if is_retriable { ErrorAction::Retry } else { ErrorAction::GiveUp };
    status::with_code(code, ErrorDetail { action: action.into(), leader_id: None, ..refusal.into() })
}

pub fn invalid(message: impl Into<String>) -> Status {
    status::status(ErrorCode::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_errors_are_unavailable_and_permanent_ones_are_not() {
        use ErrorCode::*;
        let code = |error| from_refusal(Refusal::new(error, "why")).code();
        for error in
            [NotLeaderOrFollower, NotCoordinator, RequestTimedOut, ThrottlingQuotaExceeded, UnknownMemberId]
        {
            assert_eq!(code(error), Code::Unavailable, "{error:?}");
        }
        assert_eq!(code(UnknownTopicId), Code::NotFound);
        assert_eq!(code(TopicAuthorizationFailed), Code::PermissionDenied);
        assert_eq!(code(MessageTooLarge), Code::InvalidArgument);
    }
}
