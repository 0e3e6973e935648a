//! Logins by SASL on connections of Kafka clients, and by the header `authorization` in gRPC and HTTP.
//!
//! Checking a plain password takes some milliseconds of a processor, and anybody can cause it. So at most
//! half of the processors do that, and correct passwords are remembered. SCRAM and tokens take little time on
//! the server, and are checked on the runtime's workers. Kerberos reads files, and shares the passwords' limit.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use tokio::sync::Semaphore;
use vltava_security::sasl::{
    Exchange, ExchangeStep, LoginFailure, MalformedMessage, Mechanism, Nonce, PasswordVerifier, Proof,
    ServerContext,
};

use crate::check_turns::CheckTurns;
use crate::configured_users::ListenerUsers;
use crate::password_uses::now_ms;
use crate::{Access, ListenerAccess};

/// How many headers with passwords may wait beyond the [`OWN_CHECKS`] of their addresses, so that each is checked within seconds.
/// Connections with SASL need no limit here, because the number of unauthenticated connections is limited.
const QUEUED_CHECKS_MAX: usize = 500;
/// An address can always have this many checks, whatever the others do.
const OWN_CHECKS: usize = 16;

/// State for logins in addition to the rules.
pub(crate) struct Logins {
    /// A random key of this process, without which the remembered passwords are useless.
    process_key: [u8; 32],
    check_turns: Arc<CheckTurns>,
    /// Permits for headers to wait for their turn.
    queue_permits: Semaphore,
    accepted: AtomicU64,
    refused: AtomicU64,
}

/// The user that a header has authenticated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthenticatedUser {
    pub name: String,
    /// When the user has to log in again; `None` for never.
    pub expires: Option<SystemTime>,
    pub proof: Proof,
}

impl Logins {
    pub fn new(process_key: [u8; 32]) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            process_key,
            check_turns: CheckTurns::new((processors / 2).max(1)),
            queue_permits: Semaphore::new(QUEUED_CHECKS_MAX),
            accepted: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        }
    }

    /// Checks passwords with the cluster's secret. A cluster without a secret has no users yet.
    pub fn passwords(&self, login_secret: Option<&[u8; 32]>) -> PasswordVerifier {
        PasswordVerifier::new(login_secret.unwrap_or(&self.process_key), &self.process_key)
    }

    /// The numbers of accepted and refused logins.
    pub fn counts(&self) -> (u64, u64) {
        (self.accepted.load(Ordering::Relaxed), self.refused.load(Ordering::Relaxed))
    }

    fn count<T>(&self, login: &Result<T, LoginFailure>) {
        let counter = if login.is_ok() { &self.accepted } else { &self.refused };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

impl Access {
    pub fn begin(&self, mechanism: Mechanism) -> Exchange {
        Exchange::begin(mechanism, Nonce::new(rand::random()))
    }
}

impl ListenerAccess {
    /// Processes a client's message. Passwords are hashed outside of the runtime's workers. At the end of a
    /// login, the caller has to write the result into the audit log:
    /// [`Self::audit_login`].
    pub async fn step(&self, host: IpAddr, exchange: Exchange, message: Bytes) -> ExchangeStep {
        let mut step = self.advance(host, exchange, &message).await;
        if let Some(refusal) = step.token_refusal().filter(|refusal| refusal.lacks_key()).cloned()
            && let Some(issuer) = &self.issuer
        {
            step = match issuer.renew(&refusal).await {
                Ok(()) => self.advance(host, self.access.begin(Mechanism::OAuthBearer), &message).await,
                Err(outage) => ExchangeStep::Refused(outage),
            };
        }
        match &mut step {
            ExchangeStep::Continue { .. } => {}
            ExchangeStep::Done { session_lifetime, .. } => {
                *session_lifetime =
                    (*session_lifetime).into_iter().chain(self.access.settings.session_max).min();
                self.access.logins.count(&Ok(()));
            }
            ExchangeStep::Refused(refusal) => self.access.logins.count::<()>(&Err(refusal.clone())),
        }
        step
    }

    /// Authenticates a user by the header `authorization`: `Basic` with name and password (RFC 7617), or
    /// `Bearer` with a token (RFC 6750).
    ///
    /// # Errors
    /// The reason, for the log. Clients must not learn it, only whether it is retriable.
    pub async fn authenticate(
        &self,
        host: IpAddr,
        authorization: &str,
    ) -> Result<AuthenticatedUser, LoginFailure> {
        let login = match Credentials::parse(authorization) {
            Ok(Credentials::Password(message)) => self.check_password(host, message).await,
            Ok(Credentials::Token(token)) => self.check_token(token).await,
            Err(malformed) => Err(malformed.into()),
        };
        self.access.logins.count(&login);
        let mut login = login?;
        let session_end = self.access.settings.session_max.and_then(|max| SystemTime::now().checked_add(max));
        login.expires = login.expires.into_iter().chain(session_end).min();
        Ok(login)
    }

    async fn check_password(&self, host: IpAddr, message: Bytes) -> Result<AuthenticatedUser, LoginFailure> {
        let exchange = self.access.begin(Mechanism::Plain);
        let is_queued =
            self.is_slow(&exchange, &message) && self.access.logins.check_turns.checks_of(host) >= OWN_CHECKS;
        let _queue_permit = if is_queued {
            Some(self.access.logins.queue_permits.try_acquire().map_err(|_| LoginFailure::Busy)?)
        } else {
            None
        };
        match self.advance(host, exchange, &message).await {
            ExchangeStep::Done { name, proof, .. } => Ok(AuthenticatedUser { name, expires: None, proof }),
            ExchangeStep::Refused(refusal) => Err(refusal),
            ExchangeStep::Continue { .. } => unreachable!("PLAIN has one message"),
        }
    }

    async fn check_token(&self, token: &str) -> Result<AuthenticatedUser, LoginFailure> {
        let check = || self.with_server(false, |server| server.check_token(token));
        let token = match (check(), &self.issuer) {
            (Err(refusal), Some(issuer)) if refusal.lacks_key() => {
                issuer.renew(&refusal).await.and_then(|()| check())?
            }
            (checked, _) => checked?,
        };
        Ok(AuthenticatedUser {
            name: token.subject,
            expires: Some(token.expires),
            proof: Proof::Token(token.claims),
        })
    }

    /// Processes a message, waiting for its turn if it is slow.
    async fn advance(&self, host: IpAddr, exchange: Exchange, message: &Bytes) -> ExchangeStep {
        if exchange.needs_users() && !self.access.rules().has_metadata {
            return ExchangeStep::Refused(LoginFailure::Busy);
        }
        let is_plain = exchange.is_plain();
        if !self.is_slow(&exchange, message) {
            return self.with_server(is_plain, |server| exchange.step(message, server));
        }
        let turn = self.access.logins.check_turns.wait(host).await;
        let listener = self.clone();
        let message = message.clone();
        // The turn stays with the work, which continues even if the client disconnects.
        let check = vltava_threads::offload(move || {
            let _turn = turn;
            listener.with_server(is_plain, |server| exchange.step(&message, server))
        });
        check.await.unwrap_or_else(|error| match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(_) => ExchangeStep::Refused(LoginFailure::Busy),
        })
    }

    fn is_slow(&self, exchange: &Exchange, message: &[u8]) -> bool {
        self.with_server(exchange.is_plain(), |server| exchange.is_slow(message, server))
    }

    fn with_server<T>(
        &self,
        is_plain: bool,
        use_context: impl FnOnce(&ServerContext<'_, ListenerUsers<'_>>) -> T,
    ) -> T {
        let rules = self.access.rules();
        let tokens = self.issuer.as_ref().and_then(|issuer| issuer.verifier());
        use_context(&ServerContext {
            users: &ListenerUsers {
                stored: &rules.image,
                configured: &self.users,
                is_plain,
                now_ms: now_ms(),
            },
            passwords: &rules.passwords,
            tokens: tokens.as_deref(),
            required_claim: rules.groups_claim.as_ref().filter(|claim| claim.has_denial),
            now: SystemTime::now(),
        })
    }
}

/// The credentials in a header.
enum Credentials<'a> {
    /// As a message of PLAIN, with the same limits.
    Password(Bytes),
    Token(&'a str),
}

impl<'a> Credentials<'a> {
    fn parse(authorization: &'a str) -> Result<Self, MalformedMessage> {
        let (scheme, credentials) =
            authorization.trim().split_once(' ').ok_or(MalformedMessage("the header has no credentials"))?;
        let credentials = credentials.trim_start();
        match mechanism_of(scheme) {
            Some(Mechanism::Plain) => {
                let decoded =
                    BASE64.decode(credentials).map_err(|_| MalformedMessage("it is not in base 64"))?;
                let colon = decoded.iter().position(|byte| *byte == b':');
                let (name, password) = decoded.split_at(colon.ok_or(MalformedMessage("it has no colon"))?);
                Ok(Self::Password([b"\0", name, b"\0", &password[1..]].concat().into()))
            }
            Some(Mechanism::OAuthBearer) => Ok(Self::Token(credentials)),
            _ => Err(MalformedMessage("the header is neither Basic nor Bearer")),
        }
    }
}

/// The mechanism that corresponds to a header's scheme; `None` for an unknown scheme.
pub(crate) fn mechanism_of(scheme: &str) -> Option<Mechanism> {
    if scheme.eq_ignore_ascii_case("Basic") {
        Some(Mechanism::Plain)
    } else if scheme.eq_ignore_ascii_case("Bearer") {
        Some(Mechanism::OAuthBearer)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use vltava_metadata::AccessImage;
    use vltava_model::access::ScramMechanism;
    use vltava_security::sasl::client::{ClientExchange, ClientStep};
    use vltava_security::sasl::{Login, MAX_PASSWORD, PasswordId};

    use super::*;
    use crate::testing::{access_with, basic, image, rotated_image};
    use crate::{AccessCounters, AccessSettings, ConfiguredUsers};

    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn access() -> Arc<Access> {
        let session_max = Some(Duration::from_secs(600));
        let access = access_with(AccessSettings { session_max, ..AccessSettings::default() });
        access.apply_metadata(&image(&[], &[("alice", "se:cret")], &[]));
        access
    }

    fn listener(access: &Arc<Access>) -> ListenerAccess {
        ListenerAccess { access: access.clone(), ..ListenerAccess::open("KAFKA") }
    }

    /// Logs a client in as a connection does.
    async fn log_in(access: &Arc<Access>, login: &Login) -> Result<(String, Option<Duration>), LoginFailure> {
        log_in_with(access, login, &ConfiguredUsers::default()).await
    }

    async fn log_in_with(
        access: &Arc<Access>,
        login: &Login,
        users: &ConfiguredUsers,
    ) -> Result<(String, Option<Duration>), LoginFailure> {
        let (mut client, mut message) = ClientExchange::begin(login, &Nonce::new(rand::random()));
        let listener = ListenerAccess { users: users.clone(), ..listener(access) };
        let mut exchange = access.begin(login.mechanism());
        loop {
            match listener.step(HOST, exchange, message.into()).await {
                ExchangeStep::Done { name, session_lifetime, .. } => return Ok((name, session_lifetime)),
                ExchangeStep::Refused(refusal) => return Err(refusal),
                ExchangeStep::Continue { exchange: next_exchange, response } => {
                    match client.step(&response).unwrap() {
                        ClientStep::Continue { client: next_client, message: next_message } => {
                            (client, message, exchange) = (next_client, next_message, next_exchange);
                        }
                        ClientStep::Done => panic!("the server waits for more"),
                    }
                }
            }
        }
    }

    #[tokio::test]
    async fn users_log_in_by_each_mechanism_with_passwords() {
        let access = access();
        let results = async |name: &str, password: &str| {
            let mut results = vec![log_in(&access, &Login::plain(name, password).unwrap()).await];
            for &mechanism in ScramMechanism::ALL {
                results.push(log_in(&access, &Login::scram(mechanism, name, password).unwrap()).await);
            }
            results
        };
        let alice = Ok(("alice".to_owned(), Some(Duration::from_secs(600))));
        assert_eq!(results("alice", "se:cret").await, vec![alice; 3]);
        assert_eq!(
            results("alice", "wrong").await,
            vec![Err(LoginFailure::WrongPassword("alice".into())); 3]
        );
        assert_eq!(results("eve", "wrong").await, vec![Err(LoginFailure::UnknownUser("eve".into())); 3]);
        assert_eq!(access.counters(), AccessCounters { logins: 3, refused_logins: 6, refused_requests: 0 });
    }

    #[tokio::test]
    async fn configured_users_authenticate_on_their_listener_only() {
        let access = access();
        let configured = image(&[], &[("alice", "configured"), ("bob", "configured")], &[]);
        let credentials = |name: &str| {
            let all = ScramMechanism::ALL.iter().map(|it| configured.credential(name, *it).unwrap().clone());
            (name.to_owned(), all.collect())
        };
        let users = ConfiguredUsers::new(["alice", "bob"].map(credentials).into());
        let scram = |name, password| Login::scram(ScramMechanism::Sha512, name, password).unwrap();
        let plain = |name, password| Login::plain(name, password).unwrap();
        for (login, is_accepted) in [
            (plain("bob", "configured"), true),
            (scram("bob", "configured"), true),
            (plain("bob", "wrong"), false),
            (plain("alice", "configured"), true),
            (plain("alice", "se:cret"), false),
            (scram("alice", "se:cret"), true),
            (scram("alice", "configured"), false),
        ] {
            assert_eq!(
                log_in_with(&access, &login, &users).await.is_ok(),
                is_accepted,
                "{:?}",
                login.mechanism()
            );
        }
        assert!(log_in(&access, &plain("bob", "configured")).await.is_err());
        let listener = ListenerAccess { users, access, ..ListenerAccess::open("KAFKA") };
        let has_session = |name: &str, image: &AccessImage| {
            let proof = Proof::Password(PasswordId::of(&image.credentials(name)[0].keys));
            listener.session(name, &proof, None).is_some()
        };
        assert!(!has_session("bob", &configured) && !has_session("alice", &configured));
        assert!(has_session("alice", &listener.access.rules().image), "deleting the stored user must end it");
    }

    #[tokio::test]
    async fn both_passwords_of_a_rotation_log_in_by_each_mechanism_until_the_old_one_expires() {
        let access = access();
        for (valid_until_ms, is_old_valid) in [(i64::MAX, true), (now_ms(), false)] {
            access.apply_metadata(&rotated_image("alice", "new", "old", valid_until_ms));
            for (password, is_valid) in [("new", true), ("old", is_old_valid), ("other", false)] {
                let scram = ScramMechanism::ALL.iter().map(|it| Login::scram(*it, "alice", password));
                for login in scram.chain([Login::plain("alice", password)]).map(Result::unwrap) {
                    assert_eq!(
                        log_in(&access, &login).await.is_ok(),
                        is_valid,
                        "{password} by {}",
                        login.mechanism()
                    );
                }
            }
        }
    }

    #[tokio::test]
    async fn logins_are_retriable_until_metadata_arrives() {
        let access = access_with(AccessSettings::default());
        let scram = Login::scram(ScramMechanism::Sha256, "alice", "se:cret").unwrap();
        assert_eq!(log_in(&access, &scram).await, Err(LoginFailure::Busy));
        assert_eq!(
            listener(&access).authenticate(HOST, &basic("alice", "se:cret")).await,
            Err(LoginFailure::Busy)
        );
    }

    #[tokio::test]
    async fn a_header_logs_in_by_name_and_password() {
        let access = access();
        let login = listener(&access).authenticate(HOST, &basic("alice", "se:cret")).await.unwrap();
        assert_eq!(login.name, "alice");
        let lifetime = login.expires.unwrap().duration_since(SystemTime::now()).unwrap();
        assert!(lifetime <= Duration::from_secs(600) && lifetime > Duration::from_secs(500));
        let refused = [
            (basic("alice", "secret"), LoginFailure::WrongPassword("alice".into())),
            (basic("bob", "secret"), LoginFailure::UnknownUser("bob".into())),
            ("Bearer a.b.c".into(), LoginFailure::NoTokens),
        ];
        for (header, refusal) in refused {
            assert_eq!(listener(&access).authenticate(HOST, &header).await, Err(refusal));
        }
        let long = "x".repeat(MAX_PASSWORD + 1);
        let malformed =
            ["", "Basic", "Basic x", "Basic YWxpY2U=", "Digest x", &basic("", "x"), &basic("alice", &long)];
        for header in malformed {
            let refusal = listener(&access).authenticate(HOST, header).await.unwrap_err();
            assert!(matches!(refusal, LoginFailure::Malformed(_)), "{header}: {refusal}");
        }
    }

    #[tokio::test]
    async fn the_queue_of_password_checks_is_bounded() {
        let access = access();
        assert!(listener(&access).authenticate(HOST, &basic("alice", "se:cret")).await.is_ok());
        let mut held = Vec::new();
        while let Ok(turn) = tokio::time::timeout(Duration::ZERO, access.logins.check_turns.wait(HOST)).await
        {
            held.push(turn);
        }
        let waiting: Vec<_> = (0..QUEUED_CHECKS_MAX + OWN_CHECKS.saturating_sub(held.len()))
            .map(|number| {
                let access = access.clone();
                tokio::spawn(async move {
                    listener(&access).authenticate(HOST, &basic("alice", &number.to_string())).await
                })
            })
            .collect();
        while access.logins.queue_permits.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(
            listener(&access).authenticate(HOST, &basic("alice", "wrong")).await,
            Err(LoginFailure::Busy)
        );
        let scram = Login::scram(ScramMechanism::Sha256, "alice", "se:cret").unwrap();
        assert!(log_in(&access, &scram).await.is_ok(), "others log in meanwhile");
        assert!(
            listener(&access).authenticate(HOST, &basic("alice", "se:cret")).await.is_ok(),
            "a correct password is cached"
        );
        let (other, wrong) = (listener(&access), basic("alice", "wrong"));
        let queued =
            tokio::time::timeout(Duration::ZERO, other.authenticate([10, 0, 0, 2].into(), &wrong)).await;
        assert!(queued.is_err(), "another address waits for its turn: {queued:?}");
        waiting.iter().for_each(|task| task.abort());
        drop(held);
        for task in waiting {
            assert!(task.await.is_err(), "it was aborted");
        }
        let wrong = listener(&access).authenticate(HOST, &basic("alice", "wrong")).await;
        assert_eq!(wrong, Err(LoginFailure::WrongPassword("alice".into())));
    }

    /// The limit includes the clients' work, and allows for a busy machine.
    #[tokio::test]
    async fn a_thousand_clients_log_in_by_scram_within_seconds() {
        let (access, began) = (access(), Instant::now());
        let login = Login::scram(ScramMechanism::Sha512, "alice", "se:cret").unwrap();
        for _ in 0..1000 {
            assert!(log_in(&access, &login).await.is_ok());
        }
        assert!(began.elapsed() < Duration::from_secs(30), "{:?}", began.elapsed());
    }
}
