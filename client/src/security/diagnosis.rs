//! Errors of calls that come from how a client is secured: a login, a certificate, or TLS on one side only. Trying again doesn't help, so
//! they are told at once, with what to do.

use std::io;

use tonic::{Code, Status};
use vltava_model::ErrorCode;
use vltava_proto::status;
use vltava_proto::v1::ErrorAction;

use super::credentials::Who;
use super::{Security, protocol};
use crate::error::ClientError;

/// What TLS says when the other side ends a connection. HTTP/2 keeps nothing of an error but its text, and a server looks at a client's
/// certificate when the handshake is over for the client.
const ALERT: &str = "received fatal alert: ";

/// Why there is no encrypted connection to a server, if that is why a call failed.
fn of_tls(status: &Status, server: &str) -> Option<ClientError> {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        let text = error.to_string();
        if let Some(refused) = of_alert(&text, server) {
            return Some(refused);
        }
        let failed = error.downcast_ref::<io::Error>();
        if failed.is_some_and(|error| error.kind() == io::ErrorKind::InvalidData) {
            return Some(mismatch(text));
        }
        source = error.source();
    }
    None
}

fn of_alert(text: &str, server: &str) -> Option<ClientError> {
    let (_, alert) = text.split_once(ALERT)?;
    let why = "refuses this client's certificate, or wants one (ssl.keystore.location)";
    Some(mismatch(format!("{server} {why}: {alert}")))
}

fn mismatch(message: String) -> ClientError {
    ClientError::new(ErrorCode::InvalidConfig, message)
}

/// A login that was good and has ended is made anew with the next call.
fn of_ended_login(status: &Status) -> Option<ClientError> {
    let detail = status::detail_of(status);
    let has_ended = status.code() == Code::Unauthenticated && detail.action() == ErrorAction::Retry;
    has_ended.then(|| ClientError::new(ErrorCode::NetworkException, detail.message))
}

/// The error of a call where its status alone says that one of these is the cause.
pub(crate) fn of_status(status: &Status) -> Option<ClientError> {
    of_tls(status, "the server").or_else(|| of_ended_login(status))
}

/// The same for a call to `address`, of which more can be found out. `is_new`: no server has ever answered this client, so it may be that
/// none can.
pub(crate) async fn refusal(
    security: &Security,
    address: &str,
    status: &Status,
    is_new: bool,
) -> Option<ClientError> {
    if let Some(error) = of_tls(status, address).or_else(|| of_ended_login(status)) {
        return Some(error);
    }
    if status.code() == Code::Unauthenticated {
        return Some(login(security, address, &status::detail_of(status).message));
    }
    let is_broken = status.details().is_empty()
        && matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled);
    if !is_new || !is_broken {
        return None;
    }
    if security.dialer.is_encrypted() {
        let refused = protocol::refusal(&security.dialer, address).await?;
        return of_alert(&refused.to_string(), address);
    }
    if !protocol::is_tls(address).await {
        return None;
    }
    let message = "speaks TLS, and this client does not: it needs security.protocol=SSL or SASL_SSL";
    Some(mismatch(format!("{address} {message}")))
}

/// What is said of a login that was refused, beside what the server says: it does not tell whether there is such a user.
fn login(security: &Security, address: &str, said: &str) -> ClientError {
    let what = match security.credentials.who() {
        Some(Who::User(name)) => format!("the login of user '{name}'"),
        Some(Who::Token) => "the token".to_owned(),
        None => "a client without user and password".to_owned(),
    };
    ClientError::new(ErrorCode::SaslAuthenticationFailed, format!("{address} refuses {what}: {said}"))
}
