//! The state machine of a SASL login, with Kafka's rules for the order of requests. Pure: the mechanism's
//! results come in, responses go out.
//!
//! ```text
//! ApiVersions ─▶ SaslHandshake ─▶ SaslAuthenticate … ─▶ a session
//! ```
//! A client may skip ApiVersions. After a handshake of version 0 it sends raw SASL tokens, without Kafka's
//! headers.

use std::time::Duration;

use tokio::time::Instant;
use vltava_kafka::ApiKey;
use vltava_kafka::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use vltava_kafka::messages::sasl_handshake_response::SaslHandshakeResponse;
use vltava_model::ErrorCode;
use vltava_security::principal::Principal;
use vltava_security::sasl::{Exchange, ExchangeStep, Mechanism, Proof};

use super::errors::NONE;

/// The most characters of a client's mechanism name that are logged.
const LOGGED_NAME_MAX: usize = 50;

/// The first version of SaslHandshake whose clients send SaslAuthenticate.
pub const USES_SASL_AUTHENTICATE: i16 = 1;

/// The shortest time between two re-authentications.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Who has logged in on a connection, and how.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoginSession {
    pub principal: Principal,
    pub mechanism: Mechanism,
    /// When the session expires; `None` if it lasts as long as the connection.
    pub expires: Option<Instant>,
}

/// What the connection does after a response.
#[derive(PartialEq, Eq, Debug)]
pub enum LoginAction {
    /// Wait for the client's next message.
    Continue,
    /// The client has logged in and may send requests.
    Accept(LoginSession, Proof),
    /// Close the connection. The cause is for the log: clients get less detail.
    Refuse(String),
}

/// A login in progress.
pub struct Login {
    /// The mechanisms that the client may choose from.
    mechanisms: Vec<Mechanism>,
    /// On re-authentication, the connection's principal, which must not change.
    owner: Option<Principal>,
    state: LoginState,
}

enum LoginState {
    /// ApiVersions or SaslHandshake comes next.
    Initial,
    /// ApiVersions was handled: SaslHandshake comes next.
    AwaitingHandshake,
    /// A SASL token comes next.
    Authenticating { mechanism: Mechanism, exchange: Option<Exchange>, uses_raw_tokens: bool },
}

impl Login {
    /// The first login of a connection.
    pub fn new(mechanisms: &[Mechanism]) -> Self {
        Self { mechanisms: mechanisms.to_vec(), owner: None, state: LoginState::Initial }
    }

    /// A re-authentication (KIP-368), with the same user and mechanism.
    pub fn reauthenticate(session: &LoginSession) -> Self {
        let owner = Some(session.principal.clone());
        Self { mechanisms: vec![session.mechanism], owner, state: LoginState::AwaitingHandshake }
    }

    /// Whether the next message has no header.
    pub fn uses_raw_tokens(&self) -> bool {
        matches!(self.state, LoginState::Authenticating { uses_raw_tokens: true, .. })
    }

    /// ApiVersions is allowed once, before anything else.
    pub fn accepts_api_versions(&self) -> bool {
        matches!(self.state, LoginState::Initial)
    }

    pub fn mark_versions_sent(&mut self) {
        self.state = LoginState::AwaitingHandshake;
    }

    /// Handles SaslHandshake, which selects the mechanism by name.
    pub fn handshake(
        &mut self,
        name: &str,
        version: i16,
        begin: impl FnOnce(Mechanism) -> Exchange,
    ) -> (SaslHandshakeResponse, LoginAction) {
        let chosen = self.mechanisms.iter().copied().find(|mechanism| mechanism.name() == name);
        let (error_code, next) = match (&self.state, chosen) {
            (LoginState::Authenticating { .. }, _) => (
                ErrorCode::IllegalSaslState.number(),
                LoginAction::Refuse("unexpected second SaslHandshake request".to_owned()),
            ),
            (_, None) => {
                let name: String = name.chars().take(LOGGED_NAME_MAX).collect();
                let cause = format!("it requests the mechanism {name:?}, which is not enabled for it");
                (ErrorCode::UnsupportedSaslMechanism.number(), LoginAction::Refuse(cause))
            }
            (_, Some(mechanism)) => {
                let exchange = Some(begin(mechanism));
                let uses_raw_tokens = version < USES_SASL_AUTHENTICATE;
                self.state = LoginState::Authenticating { mechanism, exchange, uses_raw_tokens };
                (NONE, LoginAction::Continue)
            }
        };
        let mechanisms = self.mechanisms.iter().map(|mechanism| mechanism.name().to_owned()).collect();
        (SaslHandshakeResponse { error_code, mechanisms }, next)
    }

    /// Takes the exchange that processes the client's next token; [`Self::apply_step`] takes its result.
    /// `None` before a handshake.
    pub fn exchange(&mut self) -> Option<(Mechanism, Exchange)> {
        match &mut self.state {
            LoginState::Authenticating { mechanism, exchange, .. } => Some((*mechanism, exchange.take()?)),
            LoginState::Initial | LoginState::AwaitingHandshake => None,
        }
    }

    /// Turns the mechanism's result into a response.
    pub fn apply_step(
        &mut self,
        step: ExchangeStep,
        now: Instant,
    ) -> (SaslAuthenticateResponse, LoginAction) {
        let LoginState::Authenticating { mechanism, exchange, .. } = &mut self.state else {
            return unexpected();
        };
        let mechanism = *mechanism;
        match step {
            ExchangeStep::Continue { exchange: next, response } => {
                *exchange = Some(next);
                (success(response), LoginAction::Continue)
            }
            ExchangeStep::Done { name, response, session_lifetime, proof } => {
                let principal = Principal::user(&name);
                if let Some(owner) = self.owner.as_ref().filter(|owner| **owner != principal) {
                    let message =
                        format!("re-authentication cannot change the principal from {owner} to {principal}");
                    return (failed(message.clone()), LoginAction::Refuse(message));
                }
                let expires = session_lifetime.and_then(|lifetime| now.checked_add(lifetime));
                let mut response = success(response);
                response.session_lifetime_ms = session_lifetime.map_or(0, milliseconds);
                (response, LoginAction::Accept(LoginSession { principal, mechanism, expires }, proof))
            }
            ExchangeStep::Refused(refusal) => {
                (failed(mechanism.refusal()), LoginAction::Refuse(format!("{mechanism}: {refusal}")))
            }
        }
    }
}

fn success(auth_bytes: Vec<u8>) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        auth_bytes: auth_bytes.into(),
        error_message: None,
        ..SaslAuthenticateResponse::default()
    }
}

/// A session's lifetime on the wire, where 0 means unlimited.
fn milliseconds(lifetime: Duration) -> i64 {
    i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX).max(1)
}

fn failed(message: String) -> SaslAuthenticateResponse {
    refused(ErrorCode::SaslAuthenticationFailed, message)
}

fn refused(code: ErrorCode, message: String) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: code.number(),
        error_message: Some(message),
        ..SaslAuthenticateResponse::default()
    }
}

/// The response to SaslAuthenticate without a preceding handshake.
pub fn unexpected() -> (SaslAuthenticateResponse, LoginAction) {
    let message = "no SASL authentication is in progress: send SaslHandshake first".to_owned();
    (refused(ErrorCode::IllegalSaslState, message.clone()), LoginAction::Refuse(message))
}

/// The session of a connection, which its client renews before it expires (KIP-368).
pub struct Reauthentication {
    /// `None` on listeners without logins.
    session: Option<LoginSession>,
    login: Option<Login>,
    last_started: Option<Instant>,
}

/// How a request on an authenticated connection relates to its session.
pub enum RequestRole<'a> {
    /// An ordinary request.
    Request,
    /// Part of a re-authentication.
    Login(&'a mut Login),
    /// A request after the session has expired.
    SessionExpired,
}

impl Reauthentication {
    /// `session` is `None` if the listener requires no login.
    pub fn new(session: Option<LoginSession>) -> Self {
        Self { session, login: None, last_started: None }
    }

    /// A handshake starts a re-authentication if the session expires, at most once a second.
    pub fn classify(&mut self, key: ApiKey, version: i16, now: Instant) -> RequestRole<'_> {
        let Some(session) = &self.session else { return RequestRole::Request };
        let renews =
            key == ApiKey::SaslHandshake && version >= USES_SASL_AUTHENTICATE && session.expires.is_some();
        if renews
            && self.login.is_none()
            && self
                .last_started
                .is_none_or(|last_started| now - last_started >= REAUTHENTICATION_INTERVAL_MIN)
        {
            self.last_started = Some(now);
            self.login = Some(Login::reauthenticate(session));
        }
        match &mut self.login {
            Some(login) => RequestRole::Login(login),
            None if session.expires.is_some_and(|expires| expires <= now) => RequestRole::SessionExpired,
            None => RequestRole::Request,
        }
    }

    /// The client has logged in again.
    pub fn renewed(&mut self, session: LoginSession) {
        *self = Self { session: Some(session), login: None, last_started: self.last_started };
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::access::ScramMechanism;
    use vltava_security::sasl::{LoginFailure, Nonce};

    use super::*;

    const SCRAM: Mechanism = Mechanism::Scram(ScramMechanism::Sha256);

    fn begin(mechanism: Mechanism) -> Exchange {
        Exchange::begin(mechanism, Nonce::new([0; 24]))
    }

    fn done(name: &str, lifetime: Option<u64>) -> ExchangeStep {
        let session_lifetime = lifetime.map(Duration::from_secs);
        ExchangeStep::Done {
            name: name.to_owned(),
            response: b"v=".to_vec(),
            session_lifetime,
            proof: Proof::KerberosTicket,
        }
    }

    /// A login whose mechanism is chosen.
    fn chosen(version: i16) -> Login {
        let mut login = Login::new(&[SCRAM, Mechanism::Plain]);
        let (response, next) = login.handshake("PLAIN", version, begin);
        assert_eq!((response.error_code, next), (0, LoginAction::Continue));
        assert_eq!(response.mechanisms, ["SCRAM-SHA-256", "PLAIN"]);
        login
    }

    #[test]
    fn a_login_goes_from_a_handshake_to_a_session() {
        let mut login = chosen(1);
        let now = Instant::now();
        let (mechanism, exchange) = login.exchange().expect("a message is waited for");
        assert_eq!(mechanism, Mechanism::Plain);
        let (response, next) =
            login.apply_step(ExchangeStep::Continue { exchange, response: b"r=".to_vec() }, now);
        assert_eq!(
            (response.error_code, &response.auth_bytes[..], next),
            (0, &b"r="[..], LoginAction::Continue)
        );
        assert!(login.exchange().is_some());
        let (response, next) = login.apply_step(done("alice", Some(60)), now);
        assert_eq!((response.error_code, response.session_lifetime_ms), (0, 60_000));
        let expires = Some(now + Duration::from_secs(60));
        let session =
            LoginSession { principal: Principal::user("alice"), mechanism: Mechanism::Plain, expires };
        assert_eq!(next, LoginAction::Accept(session, Proof::KerberosTicket));
    }

    #[test]
    fn a_session_without_an_end_has_a_lifetime_of_0() {
        let mut login = chosen(1);
        let (response, next) = login.apply_step(done("alice", None), Instant::now());
        assert_eq!(response.session_lifetime_ms, 0);
        assert!(matches!(next, LoginAction::Accept(LoginSession { expires: None, .. }, _)), "{next:?}");
    }

    #[test]
    fn only_clients_of_handshake_version_0_send_raw_tokens() {
        assert!(chosen(0).uses_raw_tokens() && !chosen(1).uses_raw_tokens());
    }

    #[test]
    fn versions_are_asked_for_once_and_before_the_handshake() {
        let mut login = Login::new(&[SCRAM]);
        assert!(login.accepts_api_versions());
        login.mark_versions_sent();
        assert!(!login.accepts_api_versions());
        assert_eq!(login.handshake("SCRAM-SHA-256", 1, begin).1, LoginAction::Continue);
        assert!(!login.accepts_api_versions());
    }

    /// Asserts that the connection closes, and returns the client's error.
    fn refused(next: &LoginAction, error_code: i16) -> Option<ErrorCode> {
        assert!(matches!(next, LoginAction::Refuse(_)), "{next:?}");
        ErrorCode::from_number(error_code)
    }

    #[test]
    fn a_disabled_mechanism_is_refused_with_the_enabled_ones() {
        let (response, next) = Login::new(&[SCRAM]).handshake("PLAIN", 1, begin);
        assert_eq!(refused(&next, response.error_code), Some(ErrorCode::UnsupportedSaslMechanism));
        assert_eq!(response.mechanisms, ["SCRAM-SHA-256"]);
    }

    #[test]
    fn messages_come_in_their_order() {
        assert!(Login::new(&[SCRAM]).exchange().is_none(), "no mechanism is chosen");
        let (response, next) = chosen(1).handshake("PLAIN", 1, begin);
        assert_eq!(refused(&next, response.error_code), Some(ErrorCode::IllegalSaslState));
    }

    #[test]
    fn a_client_learns_only_that_its_login_has_failed() {
        let step = ExchangeStep::Refused(LoginFailure::UnknownUser("eve".to_owned()));
        let (response, next) = chosen(1).apply_step(step, Instant::now());
        assert_eq!(refused(&next, response.error_code), Some(ErrorCode::SaslAuthenticationFailed));
        assert_eq!(response.error_message, Some(Mechanism::Plain.refusal()));
        assert!(
            matches!(&next, LoginAction::Refuse(cause) if cause.contains("unknown user \"eve\"")),
            "{next:?}"
        );
    }

    #[test]
    fn reauthentication_keeps_the_user_and_mechanism() {
        let session = LoginSession { principal: Principal::user("alice"), mechanism: SCRAM, expires: None };
        let (response, _) = Login::reauthenticate(&session).handshake("PLAIN", 1, begin);
        assert_eq!(response.error_code, ErrorCode::UnsupportedSaslMechanism.number());
        assert_eq!(response.mechanisms, ["SCRAM-SHA-256"]);

        let log_in = |name| {
            let mut login = Login::reauthenticate(&session);
            assert_eq!(login.handshake("SCRAM-SHA-256", 1, begin).1, LoginAction::Continue);
            login.apply_step(done(name, None), Instant::now())
        };
        assert_eq!(log_in("alice").1, LoginAction::Accept(session.clone(), Proof::KerberosTicket));
        let (response, next) = log_in("bob");
        assert_eq!(refused(&next, response.error_code), Some(ErrorCode::SaslAuthenticationFailed));
        assert!(response.auth_bytes.is_empty());
    }

    #[test]
    fn a_session_that_is_not_renewed_ends() {
        let now = Instant::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        let session = |seconds| LoginSession {
            principal: Principal::user("alice"),
            mechanism: SCRAM,
            expires: Some(at(seconds)),
        };
        let mut reauthentication = Reauthentication::new(Some(session(60)));
        assert!(matches!(reauthentication.classify(ApiKey::Fetch, 12, at(59)), RequestRole::Request));
        assert!(matches!(reauthentication.classify(ApiKey::Fetch, 12, at(60)), RequestRole::SessionExpired));
        assert!(matches!(reauthentication.classify(ApiKey::SaslHandshake, 1, at(61)), RequestRole::Login(_)));
        assert!(
            matches!(reauthentication.classify(ApiKey::Fetch, 12, at(61)), RequestRole::Login(_)),
            "no request comes between"
        );
        reauthentication.renewed(session(120));
        assert!(matches!(reauthentication.classify(ApiKey::Fetch, 12, at(61)), RequestRole::Request));
        assert!(
            matches!(reauthentication.classify(ApiKey::SaslHandshake, 1, at(61)), RequestRole::Request),
            "too soon"
        );
        assert!(matches!(reauthentication.classify(ApiKey::SaslHandshake, 1, at(62)), RequestRole::Login(_)));
    }

    #[test]
    fn a_session_without_an_end_is_not_renewed() {
        let session = LoginSession { principal: Principal::user("alice"), mechanism: SCRAM, expires: None };
        for session in [Some(session), None] {
            let mut reauthentication = Reauthentication::new(session);
            assert!(matches!(
                reauthentication.classify(ApiKey::SaslHandshake, 1, Instant::now()),
                RequestRole::Request
            ));
        }
    }
}
