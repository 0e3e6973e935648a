//! Conversions between `Refusal`, `ErrorDetail` and the gRPC status.

use prost::Message;
use tonic::{Code, Status};
use vltava_model::{Cause, ErrorClass, ErrorCode, NodeId, Offset, Refusal};

use crate::v1::{ErrorAction, ErrorCause, ErrorDetail, RpcAny, RpcStatus};

const DETAIL_TYPE: &str = "type.googleapis.com/vltava.v1.ErrorDetail";

/// An error's typed detail; `message` says what happened and what to do.
pub fn detail(code: ErrorCode, message: impl Into<String>) -> ErrorDetail {
    let action = match code.class() {
        ErrorClass::Retry => ErrorAction::Retry,
        ErrorClass::Refresh => ErrorAction::Refresh,
        ErrorClass::GiveUp => ErrorAction::GiveUp,
    };
    ErrorDetail {
        code: code.number().into(),
        name: code.name().into(),
        action: action.into(),
        message: message.into(),
        ..ErrorDetail::default()
    }
}

impl From<Refusal> for ErrorDetail {
    fn from(refusal: Refusal) -> Self {
        let cause = match refusal.cause {
            None => ErrorCause::Unspecified,
            Some(Cause::Quota) => ErrorCause::Quota,
            Some(Cause::DeletionDisabled) => ErrorCause::DeletionDisabled,
            Some(Cause::KeyWithoutSchemaId) => ErrorCause::KeyWithoutSchemaId,
            Some(Cause::ValueWithoutSchemaId) => ErrorCause::ValueWithoutSchemaId,
        };
        Self {
            cause: cause.into(),
            record_index: refusal.record_index,
            leader_id: refusal.leader.map(NodeId::get),
            log_start_offset: refusal.log_start.map(Offset::get),
            high_watermark: refusal.high_watermark.map(Offset::get),
            ..detail(refusal.code, refusal.message)
        }
    }
}

impl From<&Refusal> for ErrorDetail {
    fn from(refusal: &Refusal) -> Self {
        refusal.clone().into()
    }
}

impl From<ErrorDetail> for Refusal {
    fn from(detail: ErrorDetail) -> Self {
        Self {
            code: code_of(&detail),
            cause: match detail.cause() {
                ErrorCause::Unspecified => None,
                ErrorCause::Quota => Some(Cause::Quota),
                ErrorCause::DeletionDisabled => Some(Cause::DeletionDisabled),
                ErrorCause::KeyWithoutSchemaId => Some(Cause::KeyWithoutSchemaId),
                ErrorCause::ValueWithoutSchemaId => Some(Cause::ValueWithoutSchemaId),
            },
            record_index: detail.record_index,
            leader: detail.leader_id.map(NodeId::new),
            leader_epoch: None,
            log_start: detail.log_start_offset.map(Offset::new),
            high_watermark: detail.high_watermark.map(Offset::new),
            message: detail.message,
        }
    }
}

/// The gRPC status of a refusal.
pub fn from_refusal(refusal: Refusal) -> Status {
    from_detail(refusal.into())
}

/// Converts another server's status to a [`Refusal`].
pub fn refusal_of(status: &Status) -> Refusal {
    detail_of(status).into()
}

/// The gRPC status for an error.
pub fn status(code: ErrorCode, message: impl Into<String>) -> Status {
    from_detail(detail(code, message))
}

/// The gRPC status that carries a detail.
pub fn from_detail(detail: ErrorDetail) -> Status {
    with_code(grpc_code(code_of(&detail)), detail)
}

/// Like [`from_detail`], for a service that chooses its own gRPC codes.
pub fn with_code(grpc: Code, detail: ErrorDetail) -> Status {
    let message = format!("{}: {}", detail.name, detail.message);
    let any = RpcAny { type_url: DETAIL_TYPE.into(), value: detail.encode_to_vec().into() };
    let details = RpcStatus { code: grpc as i32, message: message.clone(), details: vec![any] };
    Status::with_details(grpc, message, details.encode_to_vec().into())
}

/// The typed detail of a status. A status that carries none (from a proxy, a broken connection, another
/// server) is given the one that fits its gRPC code.
pub fn detail_of(status: &Status) -> ErrorDetail {
    let sent = RpcStatus::decode(status.details()).ok().and_then(|details| {
        let any = details.details.into_iter().find(|any| any.type_url == DETAIL_TYPE)?;
        ErrorDetail::decode(any.value).ok()
    });
    sent.unwrap_or_else(|| {
        let code = match status.code() {
            // Transport failures (a reset stream, a truncated body) come as Unknown or Internal. Our servers
            // always send a detail, so it is unknown whether the request took effect.
            Code::Unavailable | Code::Cancelled | Code::Aborted | Code::Unknown | Code::Internal => {
                ErrorCode::NetworkException
            }
            Code::DeadlineExceeded => ErrorCode::RequestTimedOut,
            Code::ResourceExhausted => ErrorCode::ThrottlingQuotaExceeded,
            Code::OutOfRange => ErrorCode::MessageTooLarge,
            Code::Unimplemented => ErrorCode::UnsupportedVersion,
            Code::InvalidArgument => ErrorCode::InvalidRequest,
            Code::Unauthenticated => ErrorCode::SaslAuthenticationFailed,
            _ => ErrorCode::UnknownServerError,
        };
        detail(code, status.message())
    })
}

const OUTVOTED_HEADER: &str = "vltava-outvoted";

/// The response of a controller that refuses the leader. It has no detail, so that callers treat the controller as unreachable.
pub fn outvoted() -> Status {
    let mut status = Status::unavailable("it was outvoted by controllers that lack metadata");
    status.metadata_mut().insert(OUTVOTED_HEADER, 1.into());
    status
}

/// Whether a status is [`outvoted`].
pub fn is_outvoted(status: &Status) -> bool {
    status.metadata().contains_key(OUTVOTED_HEADER)
}

/// The message of a failed call's innermost cause: `Connection refused` instead of `transport error`.
pub fn cause_of(status: &Status) -> String {
    let mut cause = std::error::Error::source(status);
    while let Some(inner) = cause.and_then(std::error::Error::source) {
        cause = Some(inner);
    }
    cause.map_or_else(|| detail_of(status).message, ToString::to_string)
}

/// The code of a detail; one that this version does not know becomes the unknown error, its action kept in
/// the detail.
pub fn code_of(detail: &ErrorDetail) -> ErrorCode {
    i16::try_from(detail.code).ok().and_then(ErrorCode::from_number).unwrap_or(ErrorCode::UnknownServerError)
}

/// The gRPC code that generic clients and proxies understand.
fn grpc_code(code: ErrorCode) -> Code {
    use ErrorCode::*;
    match code {
        OffsetOutOfRange => Code::OutOfRange,
        CorruptMessage => Code::DataLoss,
        UnknownTopicOrPartition
        | UnknownTopicId
        | ResourceNotFound
        | VoterNotFound
        | GroupIdNotFound
        | TransactionalIdNotFound
        | BrokerIdNotRegistered => Code::NotFound,
        TopicAlreadyExists | DuplicateResource | DuplicateVoter => Code::AlreadyExists,
        ThrottlingQuotaExceeded => Code::ResourceExhausted,
        TopicAuthorizationFailed
        | GroupAuthorizationFailed
        | ClusterAuthorizationFailed
        | TransactionalIdAuthorizationFailed => Code::PermissionDenied,
        SaslAuthenticationFailed => Code::Unauthenticated,
        UnsupportedVersion => Code::Unimplemented,
        RequestTimedOut => Code::DeadlineExceeded,
        NetworkException => Code::Unavailable,
        UnknownServerError => Code::Internal,
        _ => match code.class() {
            ErrorClass::Retry => Code::Unavailable,
            ErrorClass::Refresh => Code::FailedPrecondition,
            ErrorClass::GiveUp => Code::InvalidArgument,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_and_a_records_index_reach_the_receiver() {
        let invalid =
            |cause| Refusal { cause, record_index: Some(2), ..Refusal::new(ErrorCode::InvalidRecord, "no") };
        let causes = [None, Some(Cause::KeyWithoutSchemaId), Some(Cause::ValueWithoutSchemaId)];
        for refusal in
            causes.map(invalid).into_iter().chain([Refusal::over_quota("no"), Refusal::deletion_disabled()])
        {
            assert_eq!(refusal_of(&from_refusal(refusal.clone())), refusal);
        }
    }

    #[test]
    fn every_code_survives_the_status() {
        for code in ErrorCode::ALL {
            let mut sent = detail(*code, "why");
            sent.leader_id = Some(3);
            let read = detail_of(&from_detail(sent.clone()));
            assert_eq!(read, sent);
            assert_eq!(code_of(&read), *code);
        }
    }

    #[test]
    fn a_status_without_detail_is_classified() {
        let read = detail_of(&Status::unavailable("connection refused"));
        assert_eq!(code_of(&read), ErrorCode::NetworkException);
        // The status when a server is killed.
        let read = detail_of(&Status::unknown("h2 protocol error: error reading a body from connection"));
        assert_eq!(code_of(&read), ErrorCode::NetworkException);
    }
}
