//! Ends streams with their session. After an expiry, the client may reopen the stream with other credentials; when its
//! user is deleted, it may not.

use tonic::{Code, Status};
use vltava_access::SessionEnd;
use vltava_broker_core::requests::Caller;
use vltava_model::ErrorCode;
use vltava_proto::status;
use vltava_proto::v1::ErrorAction;

const EXPIRED: &str =
    "the token, password or session that authenticated this stream has expired: authenticate again";

/// The error that ends a stream.
pub fn status_of(end: SessionEnd) -> Status {
    let message = match end {
        SessionEnd::Expired => EXPIRED,
        SessionEnd::UserDeleted => "the user who authenticated this stream was deleted",
        SessionEnd::OtherPrincipal => {
            "fresh credentials must be of the same principal and kind as the stream's first ones"
        }
    };
    let mut detail = status::detail(ErrorCode::SaslAuthenticationFailed, message);
    if end == SessionEnd::Expired {
        // Unlike after a wrong password, the next login may succeed.
        detail.action = ErrorAction::Retry.into();
    }
    status::from_detail(detail)
}

/// The same for `PubSub` and `Queue`, whose temporary errors are all `UNAVAILABLE`. Invalid credentials then fail the
/// next call.
pub fn gateway_status_of(end: SessionEnd) -> Status {
    if end != SessionEnd::Expired {
        return status_of(end);
    }
    // With any gRPC code but `UNAUTHENTICATED`, released Rust clients decide by the error code whether to retry.
    let mut detail = status::detail(ErrorCode::NetworkException, EXPIRED);
    detail.action = ErrorAction::Retry.into();
    status::with_code(Code::Unavailable, detail)
}

/// Fails with `UNAUTHENTICATED` if the caller's session has ended.
pub fn check(caller: &Caller) -> Result<(), Status> {
    caller.session_end().map_or(Ok(()), |end| Err(status_of(end)))
}

/// Waits until the caller's session ends, which may be never. Returns the error of [`check`].
pub async fn end(caller: &Caller) -> Status {
    status_of(caller.wait_for_session_end().await)
}
