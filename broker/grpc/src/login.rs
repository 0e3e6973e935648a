//! Ends streams with their login. When the token or session expires, the client may reopen the stream with a
//! new one; when its user is deleted, it may not.

use std::future::pending;

use tokio::time::Instant;
use tonic::Status;
use vltava_broker_core::requests::Caller;
use vltava_model::ErrorCode;
use vltava_proto::status;
use vltava_proto::v1::ErrorAction;

/// The error for an expired login.
fn expired_status() -> Status {
    let message = "the token or session that authenticated this stream has expired: authenticate again";
    let mut detail = status::detail(ErrorCode::SaslAuthenticationFailed, message);
    // Unlike after a wrong password, the next login may succeed.
    detail.action = ErrorAction::Retry.into();
    status::from_detail(detail)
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
    let expired = async {
        match caller.expires {
            Some(at) => tokio::time::sleep_until(at).await,
            None => pending().await,
        }
    };
    tokio::select! {
        () = expired => expired_status(),
        () = caller.user_deleted() => deleted_status(),
    }
}
