//! The server's side of a login: one type for all mechanisms.
//!
//! ```text
//! begin ─▶ Exchange ─ step ─▶ Continue(Exchange, response) ─▶ …
//!                         ├─▶ Done(name, response)
//!                         └─▶ Refused(cause)
//! ```
//! A step consumes the exchange, so that one that has ended can't continue.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use vltava_model::access::{ScramCredential, ScramKeys, ScramMechanism};

use super::claims::{Claims, GroupsClaim};
use super::gssapi::{self, GssapiState, GssapiStep, TicketVerifier};
use super::plain::Plain;
use super::scram::server::{AwaitingProof, challenge};
use super::token::{Token, TokenError, TokenVerifier};
use super::{MalformedMessage, Mechanism, Nonce, PasswordVerifier, bearer, excerpt};

/// The maximum size of a message in bytes. Tokens are the longest.
pub const MAX_MESSAGE: usize = 60 << 10;

/// The users who can log in with a password.
pub trait Users {
    /// The credential of a user for a mechanism, without an old password that has expired.
    fn credential(&self, name: &str, mechanism: ScramMechanism) -> Option<ScramCredential>;
}

/// The server's state that decides about a login.
pub struct ServerContext<'a, U> {
    pub users: &'a U,
    pub passwords: &'a PasswordVerifier,
    /// `None` if no tokens are accepted.
    pub tokens: Option<&'a TokenVerifier>,
    /// A token must list its user's groups in this claim, because an ACL denies access to a group.
    pub required_claim: Option<&'a GroupsClaim>,
    pub now: SystemTime,
}

impl<U> ServerContext<'_, U> {
    pub fn check_token(&self, token: &str) -> Result<Token, LoginFailure> {
        let token = self.tokens.ok_or(LoginFailure::NoTokens)?.check(token, self.now)?;
        match self.required_claim.filter(|claim| token.claims.groups(claim).is_none()) {
            Some(claim) => Err(TokenError::Groups(claim.name.to_string()).into()),
            None => Ok(token),
        }
    }
}

/// A login that waits for the client's next message.
#[derive(Debug)]
pub struct Exchange(ExchangeState);

#[derive(Debug)]
enum ExchangeState {
    Plain,
    ScramFirst(ScramMechanism, Nonce),
    ScramFinal(Box<AwaitingProof>),
    Bearer,
    /// The client was told that its token is refused, and has to acknowledge that.
    BearerRefused(LoginFailure),
    Gssapi(GssapiState),
}

/// The result of a message from the client.
#[derive(Debug)]
pub enum ExchangeStep {
    /// The client has to send another message.
    Continue { exchange: Exchange, response: Vec<u8> },
    /// The login was successful.
    Done {
        name: String,
        /// To be sent to the client; may be empty.
        response: Vec<u8>,
        /// The time until the client has to log in again. Never zero, which means "never" to Kafka clients.
        session_lifetime: Option<Duration>,
        proof: Proof,
    },
    /// The login has failed. The client gets [`Mechanism::refusal`].
    Refused(LoginFailure),
}

/// What a client has logged in with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Proof {
    Password(PasswordId),
    Token(Claims),
    KerberosTicket,
}

/// Tells a user's passwords apart, by their stored keys.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordId(Bytes);

impl PasswordId {
    pub fn of(keys: &ScramKeys) -> Self {
        Self(keys.stored.clone())
    }

    pub fn is_of(&self, keys: &ScramKeys) -> bool {
        self.0 == keys.stored
    }
}

impl std::fmt::Debug for PasswordId {
    /// Omits the key, which would allow guessing the password offline.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PasswordId")
    }
}

/// Why a login has failed: for the log, not for the client.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LoginFailure {
    #[error("a message of {0} bytes is too long")]
    TooLong(usize),
    #[error("malformed message: {0}")]
    Malformed(#[from] MalformedMessage),
    /// The user does not exist, or has no credential for this mechanism.
    #[error("unknown user {0:?}, or one without a password for this mechanism")]
    UnknownUser(String),
    #[error("wrong password of user {0:?}")]
    WrongPassword(String),
    /// A user wanted to act as another one.
    #[error("user {name:?} asked to act as {wanted:?}")]
    OtherIdentity { name: String, wanted: String },
    /// The server has no keys to verify tokens.
    #[error("tokens are not accepted: no signing keys (JWKS) are available")]
    NoTokens,
    /// The token may be valid, so the client must not give up.
    #[error("the token cannot be verified until the identity provider's signing keys (JWKS) can be read")]
    KeysUnavailable,
    #[error("token refused: {0}")]
    Token(#[from] TokenError),
    #[error("Kerberos: {reason}")]
    Kerberos { reason: String, is_retriable: bool },
    /// The server does not know its users yet, or is checking too many passwords. The client may try again
    /// later.
    #[error("the server was temporarily unable to verify the credentials")]
    Busy,
}

impl LoginFailure {
    /// Whether the same credentials may be accepted later.
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Busy | Self::KeysUnavailable | Self::Kerberos { is_retriable: true, .. })
    }

    /// Whether a token could not be verified for lack of a key: the issuer's keys may have changed.
    pub fn lacks_key(&self) -> bool {
        matches!(self, Self::NoTokens | Self::Token(TokenError::UnknownKey { .. } | TokenError::Signature))
    }
}

impl ExchangeStep {
    /// Why a token is about to be refused. With newer keys, a new exchange may accept the same message.
    pub fn token_refusal(&self) -> Option<&LoginFailure> {
        match self {
            Self::Continue { exchange: Exchange(ExchangeState::BearerRefused(refusal)), .. } => Some(refusal),
            _ => None,
        }
    }
}

impl Exchange {
    /// Begins a login. Only SCRAM uses the nonce. GSSAPI can only succeed through [`Self::gssapi`].
    pub fn begin(mechanism: Mechanism, nonce: Nonce) -> Self {
        Self(match mechanism {
            Mechanism::Plain => ExchangeState::Plain,
            Mechanism::Scram(mechanism) => ExchangeState::ScramFirst(mechanism, nonce),
            Mechanism::OAuthBearer => ExchangeState::Bearer,
            Mechanism::Gssapi => ExchangeState::Gssapi(GssapiState::Ticket(Box::new(|_| {
                Err(LoginFailure::Kerberos {
                    reason: "the listener has no keytab".into(),
                    is_retriable: false,
                })
            }))),
        })
    }

    pub fn gssapi(verifier: TicketVerifier) -> Self {
        Self(ExchangeState::Gssapi(GssapiState::Ticket(verifier)))
    }

    fn is_gssapi(&self) -> bool {
        matches!(self.0, ExchangeState::Gssapi(_))
    }

    pub fn is_plain(&self) -> bool {
        matches!(self.0, ExchangeState::Plain)
    }

    /// Whether the login depends on the users in the metadata. Those with tokens are only known to their
    /// issuer.
    pub fn needs_users(&self) -> bool {
        !matches!(self.0, ExchangeState::Bearer | ExchangeState::BearerRefused(_))
    }

    /// Whether the message takes milliseconds of a processor, and should not be processed on a runtime's
    /// worker: it has a plain password that is not remembered (see [`PasswordVerifier::check`]), or is for
    /// the Kerberos library, which reads files.
    pub fn is_slow<U: Users>(&self, message: &[u8], server: &ServerContext<'_, U>) -> bool {
        let ExchangeState::Plain = self.0 else { return self.is_gssapi() };
        let remembers = |plain: Plain<'_>| {
            server.passwords.remembered(server.users, plain.name, plain.password).is_some()
        };
        Plain::parse(message).is_ok_and(|plain| !remembers(plain))
    }

    /// Processes a message from the client.
    pub fn step<U: Users>(self, message: &[u8], server: &ServerContext<'_, U>) -> ExchangeStep {
        let max = if self.is_gssapi() { gssapi::MAX_MESSAGE } else { MAX_MESSAGE };
        if message.len() > max {
            return ExchangeStep::Refused(LoginFailure::TooLong(message.len()));
        }
        self.advance(message, server).unwrap_or_else(ExchangeStep::Refused)
    }

    fn advance<U: Users>(
        self,
        message: &[u8],
        server: &ServerContext<'_, U>,
    ) -> Result<ExchangeStep, LoginFailure> {
        match self.0 {
            ExchangeState::Plain => {
                let Plain { authorisation_id, name, password } = Plain::parse(message)?;
                may_act_as(name, Some(authorisation_id).filter(|id| !id.is_empty()))?;
                let password = server.passwords.check(server.users, name, password)?;
                Ok(ExchangeStep::Done {
                    name: name.into(),
                    response: Vec::new(),
                    session_lifetime: None,
                    proof: Proof::Password(password),
                })
            }
            ExchangeState::ScramFirst(mechanism, nonce) => {
                let (challenged, response) =
                    challenge(mechanism, &nonce, message, server.users, server.passwords)?;
                Ok(ExchangeStep::Continue {
                    exchange: Self(ExchangeState::ScramFinal(Box::new(challenged))),
                    response,
                })
            }
            ExchangeState::ScramFinal(challenged) => challenged.finish(message),
            ExchangeState::Bearer => Ok(match admit_token(message, server) {
                Ok(done) => done,
                Err(refusal) => ExchangeStep::Continue {
                    exchange: Self(ExchangeState::BearerRefused(refusal)),
                    response: bearer::REFUSAL.into(),
                },
            }),
            ExchangeState::BearerRefused(refusal) => Err(refusal),
            ExchangeState::Gssapi(state) => Ok(match state.step(message)? {
                GssapiStep::Continue(state, response) => {
                    ExchangeStep::Continue { exchange: Self(ExchangeState::Gssapi(state)), response }
                }
                GssapiStep::Done(name) => ExchangeStep::Done {
                    name,
                    response: Vec::new(),
                    session_lifetime: None,
                    proof: Proof::KerberosTicket,
                },
            }),
        }
    }
}

fn admit_token<U>(message: &[u8], server: &ServerContext<'_, U>) -> Result<ExchangeStep, LoginFailure> {
    let message = bearer::Bearer::parse(message)?;
    let token = server.check_token(message.token)?;
    let prefix = server.tokens.map_or("", |tokens| &tokens.rules.prefix);
    may_act_as(&token.subject[prefix.len()..], message.authorisation_id.as_deref())?;
    // A token that has just expired may be accepted because of the tolerated clock difference. It then lasts
    // for a second.
    let lifetime = token.expires.duration_since(server.now).unwrap_or_default().max(Duration::from_secs(1));
    Ok(ExchangeStep::Done {
        name: token.subject,
        response: Vec::new(),
        session_lifetime: Some(lifetime),
        proof: Proof::Token(token.claims),
    })
}

/// Checks that a client wants to act as itself. Acting for others is not supported.
pub(super) fn may_act_as(name: &str, wanted: Option<&str>) -> Result<(), LoginFailure> {
    match wanted {
        Some(wanted) if wanted != name => {
            Err(LoginFailure::OtherIdentity { name: name.into(), wanted: excerpt(wanted) })
        }
        _ => Ok(()),
    }
}
