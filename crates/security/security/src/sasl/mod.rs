//! SASL logins, each as an exchange of messages. Takes bytes, and returns bytes, a user's name or a refusal.
//!
//! | module | holds |
//! |---|---|
//! | [`mechanism`] | the mechanisms, with Kafka's names |
//! | [`exchange`] | the server's side of any login |
//! | [`client`] | the client's side |
//! | [`scram`] | SCRAM (RFC 5802, RFC 7677): messages, keys, and the credential that is made of a password |
//! | [`gssapi`] | the server's side of GSSAPI (RFC 4752), without Kerberos itself |
//! | [`passwords`] | checks of plain passwords, and credentials for users that do not exist |
//! | [`token`] | checks of OAuth 2 tokens, which are JWTs (RFC 7519) |
//! | [`claims`] | the groups in a token |
//! | [`jwks`] | the keys that tokens are signed with (RFC 7517) |
//! | `plain`, `bearer` | the messages of PLAIN (RFC 4616) and OAUTHBEARER (RFC 7628) |
//!
//! # What an unauthenticated client learns
//! Nothing about users. A client that tries an unknown user gets a challenge like any other, and fails at the
//! proof; checking a plain password for it takes the usual time, and every failure is answered with
//! [`Mechanism::refusal`]. Only the log has the cause, from [`exchange::LoginFailure`].
//!
//! # Passwords are taken as they are
//! RFC 5802 requires normalisation by SASLprep. Kafka's brokers, tools and clients hash the UTF-8 bytes as
//! they are, and the credentials from Kafka's tools are made that way, so the same is done here. For ASCII
//! passwords there is no difference.

mod bearer;
pub mod claims;
pub mod client;
pub mod exchange;
mod gs2;
pub mod gssapi;
pub mod jwks;
pub mod mechanism;
mod password_cache;
pub mod passwords;
mod plain;
pub mod scram;
pub mod token;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use client::{ClientExchange, Login};
pub use exchange::{Exchange, ExchangeStep, LoginFailure, PasswordId, Proof, ServerContext, Users};
pub use mechanism::Mechanism;
pub use passwords::PasswordVerifier;
pub use scram::Nonce;

/// The longest user name, in bytes.
pub const MAX_NAME: usize = 255;
/// The longest password, in bytes.
pub const MAX_PASSWORD: usize = 1024;

/// A message that is invalid for its mechanism.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct MalformedMessage(pub &'static str);

/// The beginning of a text from an unauthenticated client, for an error message.
fn excerpt(text: &str) -> String {
    const CHARACTERS: usize = 100;
    vltava_model::text::excerpt(text, CHARACTERS)
}
