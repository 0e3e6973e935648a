//! Ends streams with their login. When the token or session expires, the client may reopen the stream with a
//! new one; when its user is deleted, it may not.

use std::future::pending;

use tokio::time::Instant;
use tonic::{Code, Status};
use vltava_broker_core::requests::Caller;
use vltava_model::ErrorCode;
use vltava_proto::status;
use vltava_proto::v1::ErrorAction;

const EXPIRED: &str = "the token or session that authenticated this stream has expired: authenticate again";

/// The error for an expired login.
fn expired_status() -> Status {
    let mut detail = status::detail(ErrorCode::SaslAuthenticationFailed, EXPIRED);
    // Unlike after a wrong password, the next login may succeed.
    detail.action = ErrorAction::Retry.into();
    status::from_detail(detail)
}

/// The same for clients that look only at the gRPC code. Invalid credentials then fail their next call.
fn unavailable_status() -> Status {
    // With any gRPC code but `UNAUTHENTICATED`, released Rust clients decide by the error code whether to retry.
    let mut detail = status::detail(ErrorCode::NetworkException, EXPIRED);
    detail.action = ErrorAction::Retry.into();
    status::with_code(Code::Unavailable, detail)
}

/// The error that ends a stream whose user was deleted.
fn deleted_status() -> Status {
    let message = "the user who authenticated this stream was deleted";
    status::status(ErrorCode::SaslAuthenticationFailed, message)
}

/// Fails with `UNAUTHENTICATED` if the caller's login has ended.
pub fn check(caller: &Caller) -> Result<(), Status> {
    match caller.expires {
        _ if caller.is_user_deleted() => Err(deleted_status()),
        Some(at) if at <= Instant::now() => Err(expired_status()),
        _ => Ok(()),
    }
}

/// Waits until the caller's login ends, which may be never. Returns the error of [`check`].
pub async fn end(caller: &Caller) -> Status {
    end_with(caller, expired_status).await
}

/// Like [`end`] for `PubSub` and `Queue`, whose temporary errors are all `UNAVAILABLE`.
pub async fn end_as_unavailable(caller: &Caller) -> Status {
    end_with(caller, unavailable_status).await
}

async fn end_with(caller: &Caller, on_expiry: fn() -> Status) -> Status {
    let expired = async {
        match caller.expires {
            Some(at) => tokio::time::sleep_until(at).await,
            None => pending().await,
        }
    };
    tokio::select! {
        () = expired => on_expiry(),
        () = caller.user_deleted() => deleted_status(),
    }
}
