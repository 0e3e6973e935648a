//! Recognises call errors caused by a login, a certificate, or TLS on one side only. A retry doesn't help, so
//! they are reported at once, with a remedy.

use std::io;

use tonic::{Code, Status};
use vltava_model::ErrorCode;
use vltava_proto::status;
use vltava_proto::v1::ErrorAction;

use super::credentials::Identity;
use super::{Security, tls_probe};
use crate::error::ClientError;

/// The text of a TLS alert. Matched as text because HTTP/2 keeps nothing else of an error, and the server
/// checks a client's certificate only after the client has finished the handshake.
const ALERT: &str = "received fatal alert: ";

/// The TLS error behind a failed call, if there is one.
fn from_tls(status: &Status, server: &str) -> Option<ClientError> {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        let text = error.to_string();
        if let Some(refused) = from_alert(&text, server) {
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

fn from_alert(text: &str, server: &str) -> Option<ClientError> {
    let (_, alert) = text.split_once(ALERT)?;
    let why = "refuses this client's certificate, or wants one (ssl.keystore.location)";
    Some(mismatch(format!("{server} {why}: {alert}")))
}

fn mismatch(message: String) -> ClientError {
    ClientError::new(ErrorCode::InvalidConfig, message)
}

/// An expired login is retriable: the next call logs in again.
fn from_expired_login(status: &Status) -> Option<ClientError> {
    let detail = status::detail_of(status);
    let has_expired = status.code() == Code::Unauthenticated && detail.action() == ErrorAction::Retry;
    has_expired.then(|| ClientError::new(ErrorCode::NetworkException, detail.message))
}

/// The security error that a status shows by itself, if any.
pub(crate) fn from_status(status: &Status) -> Option<ClientError> {
    from_tls(status, "the server").or_else(|| from_expired_login(status))
}

/// As [`from_status`], but may also probe `address`. `is_new`: no server has responded to this client yet, so
/// its settings may be wrong.
pub(crate) async fn diagnose(
    security: &Security,
    address: &str,
    status: &Status,
    is_new: bool,
) -> Option<ClientError> {
    if let Some(error) = from_tls(status, address).or_else(|| from_expired_login(status)) {
        return Some(error);
    }
    if status.code() == Code::Unauthenticated {
        return Some(login_error(security, address, &status::detail_of(status).message));
    }
    let is_broken = status.details().is_empty()
        && matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled);
    if !is_new || !is_broken {
        return None;
    }
    if security.dialer.is_encrypted() {
        let refused = tls_probe::close_error(&security.dialer, address).await?;
        return from_alert(&refused.to_string(), address);
    }
    if !tls_probe::is_tls(address).await {
        return None;
    }
    let message = "speaks TLS, and this client does not: it needs security.protocol=SSL or SASL_SSL";
    Some(mismatch(format!("{address} {message}")))
}

/// The error for a rejected login. Adds who tried: the server does not reveal whether the user exists.
fn login_error(security: &Security, address: &str, reason: &str) -> ClientError {
    let what = match security.credentials.identity() {
        Some(Identity::User(name)) => format!("the login of user '{name}'"),
        #[cfg(feature = "oauth")]
        Some(Identity::Token) if security.credentials.provider().is_some() => {
            let message = format!("the OAuth login at {address} failed: {reason}");
            return ClientError::new(ErrorCode::SaslAuthenticationFailed, message);
        }
        Some(Identity::Token) => "the token".to_owned(),
        None => "a client without user and password".to_owned(),
    };
    ClientError::new(ErrorCode::SaslAuthenticationFailed, format!("{address} refuses {what}: {reason}"))
}
