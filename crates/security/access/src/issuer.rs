//! An identity provider's signing keys. They are read at the start, at intervals, and soon after a token names an
//! unknown key. The last ones stay in use while the provider is down, until they are too old.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use vltava_security::sasl::LoginFailure;
use vltava_security::sasl::jwks::{Jwks, JwksError};
use vltava_security::sasl::token::{TokenError, TokenRules, TokenVerifier};
use vltava_threads::{joined, offload};

use crate::KeySource;
use crate::stored_keys::StoredKeys;

/// The minimum time between two reads, even if tokens name unknown keys: anybody can send such a token.
const READ_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// How long a login waits for newer keys. Kafka listeners end a login after 10 s.
const RENEW_TIMEOUT: Duration = Duration::from_secs(8);
/// The time between two warnings about one outage.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// How tokens are checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenSettings {
    pub source: KeySource,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`
    pub refresh: Duration,
    /// `sasl.oauthbearer.jwks.max.age.ms`
    pub max_age: Duration,
    pub rules: TokenRules,
    /// Whether the source's discovery document supplies the issuer of the rules.
    pub discovers_issuer: bool,
    /// Whether a listener offers OAUTHBEARER with these settings, so that the node is not ready without keys.
    pub is_required: bool,
}

#[derive(Debug)]
pub struct Issuer {
    pub settings: TokenSettings,
    state: watch::Sender<KeyState>,
    read_request: Notify,
}

#[derive(Default, Debug)]
struct KeyState {
    /// The latest key set, even if it has no usable key.
    stored: Option<Arc<StoredKeys>>,
    verifier: Option<Arc<TokenVerifier>>,
    /// When the latest finished read began.
    attempted_at: Option<Instant>,
    error: Option<String>,
}

pub struct KeyStatus {
    /// `None` without keys, and once they have expired.
    pub age: Option<Duration>,
    /// Why the latest read failed.
    pub error: Option<String>,
}

impl Issuer {
    /// It has no keys before [`Self::run`].
    pub fn new(settings: TokenSettings) -> Arc<Self> {
        Arc::new(Self { settings, state: watch::Sender::default(), read_request: Notify::new() })
    }

    pub fn status(&self) -> KeyStatus {
        let state = self.state.borrow();
        KeyStatus { age: self.age(&state), error: state.error.clone() }
    }

    fn age(&self, state: &KeyState) -> Option<Duration> {
        // A clock that is far behind must not keep old keys alive either.
        let age = state.stored.as_ref()?.read_at.elapsed().unwrap_or_else(|ahead| ahead.duration());
        (state.verifier.is_some() && age < self.settings.max_age).then_some(age)
    }

    pub(crate) fn verifier(&self) -> Option<Arc<TokenVerifier>> {
        let state = self.state.borrow();
        self.age(&state).and(state.verifier.clone())
    }

    /// Waits for a read that begins after this call. Only that shows that a key does not exist. For a wrong signature,
    /// which rarely means a new key under an old id, a recent read is enough.
    pub(crate) async fn renew(&self, refusal: &LoginFailure) -> Result<(), LoginFailure> {
        if self.state.borrow().error.is_some() {
            return Err(LoginFailure::KeysUnavailable);
        }
        let is_recent = self.state.borrow().attempted_at.is_some_and(|at| at.elapsed() < READ_INTERVAL_MIN);
        if is_recent && *refusal == TokenError::Signature.into() {
            return Ok(());
        }
        let requested_at = Some(Instant::now());
        let mut states = self.state.subscribe();
        self.read_request.notify_one();
        // The first keys end the wait too, so that clients of a starting node are not delayed.
        let has_keys = self.verifier().is_some();
        let read = states.wait_for(|state| {
            state.attempted_at >= requested_at
                || (!has_keys && state.attempted_at.is_some() && self.age(state).is_some())
        });
        match timeout(RENEW_TIMEOUT, read).await {
            Ok(Ok(state)) if state.error.is_none() => Ok(()),
            _ => Err(LoginFailure::KeysUnavailable),
        }
    }

    /// Loads the keys that were stored in `directory`, and then reads the provider's until it is dropped.
    pub async fn run(self: Arc<Self>, directory: Option<PathBuf>) {
        let TokenSettings { source, refresh, max_age, .. } = &self.settings;
        if let Some(directory) = directory {
            let issuer = self.clone();
            let stored = joined(offload(move || StoredKeys::load(&directory, &issuer.settings))).await;
            let loaded = stored
                .map_err(|error| error.to_string())
                .and_then(|keys| keys.map_or(Ok(()), |it| self.replace(it)));
            if let Err(error) = loaded {
                tracing::warn!(%source, error, "the stored token signing keys are unusable");
            }
        }
        let mut next_warning = Instant::now();
        loop {
            let began = Instant::now();
            let error = Box::pin(self.read()).await.err();
            if let Some(error) = error.as_ref().filter(|_| next_warning <= began) {
                next_warning = began + WARNING_INTERVAL;
                let kept = self.verifier().is_some();
                tracing::warn!(%source, %error, kept, "cannot load the token signing keys (JWKS): retrying");
            }
            let interval = if error.is_some() { Duration::ZERO } else { (*max_age / 2).min(*refresh) };
            self.state.send_modify(|state| {
                state.attempted_at = Some(began);
                state.error = error;
            });
            sleep(READ_INTERVAL_MIN).await;
            // A corrected clock can make the keys expire early.
            while began.elapsed() < interval && self.verifier().is_some() {
                if timeout(READ_INTERVAL_MIN, self.read_request.notified()).await.is_ok() {
                    break;
                }
            }
        }
    }

    async fn read(&self) -> Result<(), String> {
        let document = self.settings.source.read().await.map_err(|error| error.to_string())?;
        self.replace(StoredKeys::new(&self.settings, document, SystemTime::now()))
    }

    /// A set without usable keys replaces the earlier ones too, because the provider has withdrawn those.
    fn replace(&self, stored: StoredKeys) -> Result<(), String> {
        let keys = match Jwks::parse(&stored.document) {
            parsed @ (Ok(_) | Err(JwksError::NoKeys(_))) => parsed,
            Err(error) => return Err(error.to_string()),
        };
        let mut rules = self.settings.rules.clone();
        if self.settings.discovers_issuer {
            let missing =
                "no discovery document names the issuer of these keys: set sasl.oauthbearer.expected.issuer";
            rules.issuer = Some(stored.discovered_issuer.clone().ok_or(missing)?);
        }
        let known = self.state.borrow().verifier.clone();
        if let Ok(Jwks { skipped, .. }) = &keys
            && !skipped.is_empty()
            && known.is_none_or(|known| known.keys.skipped != *skipped)
        {
            tracing::warn!(source = %self.settings.source, ?skipped, "some token signing keys are invalid or unsupported");
        }
        let result = keys.as_ref().map(drop).map_err(ToString::to_string);
        self.state.send_modify(|state| {
            state.stored = Some(Arc::new(stored));
            state.verifier = keys.ok().map(|keys| Arc::new(TokenVerifier { keys, rules }));
        });
        result
    }

    /// Writes each new key set to `directory`, until it is dropped. It is separate from [`Self::run`], so that a
    /// hanging disk does not stop the reads.
    pub async fn store(self: Arc<Self>, directory: PathBuf) {
        let mut states = self.state.subscribe();
        let mut written = None;
        loop {
            let latest =
                states.wait_for(|state| state.stored != written).await.map(|state| state.stored.clone());
            let Ok(Some(keys)) = latest else { return };
            let directory = directory.clone();
            match joined(offload(move || keys.save(&directory).map(|()| keys))).await {
                Ok(keys) => written = Some(keys),
                Err(error) => {
                    tracing::warn!(%error, "cannot store the token signing keys for a restart: retrying");
                    sleep(WARNING_INTERVAL).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::ListenerAccess;
    use crate::source::KeyDocument;
    use crate::testing::{KEYS, token};

    const HOUR: Duration = Duration::from_secs(3600);

    fn settings(file: &Path) -> TokenSettings {
        let source = file.to_str().unwrap().parse().unwrap();
        TokenSettings {
            source,
            refresh: HOUR,
            max_age: 24 * HOUR,
            rules: TokenRules::default(),
            discovers_issuer: false,
            is_required: true,
        }
    }

    async fn start(settings: TokenSettings, directory: &Path) -> ListenerAccess {
        let issuer = Issuer::new(settings);
        tokio::spawn(issuer.clone().run(Some(directory.into())));
        issuer.state.subscribe().wait_for(|state| state.attempted_at.is_some()).await.unwrap();
        ListenerAccess { issuer: Some(issuer), ..ListenerAccess::open("KAFKA") }
    }

    async fn log_in(listener: &ListenerAccess) -> Result<(), LoginFailure> {
        sleep(READ_INTERVAL_MIN + Duration::from_secs(1)).await;
        listener.authenticate([127, 0, 0, 1].into(), &token().0).await.map(drop)
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_key_is_the_clients_mistake_only_if_the_provider_says_so() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys.json");
        let listener = start(settings(&path), directory.path()).await;
        assert_eq!(log_in(&listener).await, Err(LoginFailure::KeysUnavailable));
        fs::write(&path, KEYS.replace(r#""kid":"1""#, r#""kid":"0""#)).unwrap();
        assert!(matches!(log_in(&listener).await, Err(LoginFailure::Token(TokenError::UnknownKey { .. }))));
        fs::remove_file(&path).unwrap();
        assert_eq!(log_in(&listener).await, Err(LoginFailure::KeysUnavailable));

        fs::write(&path, KEYS.replace("f83O", "AAAA")).unwrap();
        assert_eq!(log_in(&listener).await, Err(TokenError::Signature.into()));
        fs::write(&path, KEYS).unwrap();
        assert_eq!(log_in(&listener).await, Ok(()), "a new key can have an old id");

        for (document, is_accepted) in [(KEYS, true), ("<html>", true), (r#"{"keys":[]}"#, false)] {
            fs::write(&path, document).unwrap();
            sleep(2 * HOUR).await;
            assert_eq!(log_in(&listener).await.is_ok(), is_accepted, "{document}");
        }
    }

    fn keys(issuer: Option<&str>) -> KeyDocument {
        KeyDocument { text: KEYS.into(), issuer: issuer.map(Into::into) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_discovered_issuer_is_enforced_also_after_a_restart_and_keys_without_one_are_unusable() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let settings = TokenSettings { discovers_issuer: true, ..settings(&directory.join("absent")) };
        for (issuer, refusal) in
            [(Some("https://tenant"), TokenError::Issuer(None).into()), (None, LoginFailure::KeysUnavailable)]
        {
            StoredKeys::new(&settings, keys(issuer), SystemTime::now()).save(directory).unwrap();
            assert_eq!(log_in(&start(settings.clone(), directory).await).await, Err(refusal));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stored_keys_serve_only_their_own_source_and_issuer_until_they_expire() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let own = settings(&directory.join("absent"));
        StoredKeys::new(&own, keys(None), SystemTime::now() - 2 * HOUR).save(directory).unwrap();
        assert_eq!(log_in(&start(own.clone(), directory).await).await, Ok(()));
        let rules = TokenRules { issuer: Some("other".into()), ..TokenRules::default() };
        for other in [
            settings(&directory.join("other")),
            TokenSettings { rules, ..own.clone() },
            TokenSettings { max_age: HOUR, ..own },
        ] {
            assert_eq!(log_in(&start(other, directory).await).await, Err(LoginFailure::KeysUnavailable));
        }
    }
}
