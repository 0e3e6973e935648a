//! The credentials of a request, and the secret that protects its user from forged changes.

use std::fmt;
use std::sync::LazyLock;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderValue};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::hmac;
use vltava_health::permissions::Decision;

/// The brokers verify it with each call. No other header says anything about the user.
#[derive(Clone, PartialEq, Eq)]
pub enum Login {
    Password {
        user: String,
        password: String,
    },
    /// A bearer token, which an authenticating proxy adds.
    Token(String),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Password { user, .. } => f.debug_tuple("User").field(user).finish(),
            Self::Token(_) => f.write_str("Token"),
        }
    }
}

impl Login {
    /// Reads the header `authorization`. Without a login, the browser is asked for a password.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        Self::parse(headers).filter(|_| !Self::is_logged_out(headers))
    }

    /// Whether the browser sends the placeholder of a logout, whose name no user can have.
    pub(crate) fn is_logged_out(headers: &HeaderMap) -> bool {
        matches!(Self::parse(headers), Some(Self::Password { user, .. }) if user == "ANONYMOUS")
    }

    fn parse(headers: &HeaderMap) -> Option<Self> {
        let (scheme, encoded) = headers.get(AUTHORIZATION).map(HeaderValue::to_str)?.ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("Bearer") {
            return Some(Self::Token(encoded.trim().to_owned()));
        }
        let decoded =
            STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("Basic"))?;
        let (user, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
        Some(Self::Password { user: user.to_owned(), password: password.to_owned() })
    }
}

/// A secret that only the console's own pages can read, and that requests for changes have to send. It depends on the
/// user whom a broker has verified, so it outlasts a refresh of that user's bearer token.
pub(crate) fn csrf_token(access: &Decision) -> String {
    static KEY: LazyLock<hmac::Key> =
        LazyLock::new(|| hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()));
    URL_SAFE_NO_PAD.encode(hmac::sign(&KEY, access.logged_in_user().unwrap_or_default().as_bytes()))
}
