//! The keys that verify tokens. A task reads them at the start, then every `refresh`, and soon after a token
//! names an unknown key, because issuers change their keys.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use vltava_security::sasl::token::{TokenRules, TokenVerifier};
use vltava_transport::Pem;

use crate::KeySource;

/// The minimum time between two reads, even if tokens name unknown keys: anybody can send such a token.
const READ_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The time before another attempt after a failed read.
const RETRY_BACKOFF: Duration = Duration::from_secs(30);
/// How long a login waits for newer keys. A read may have to wait for `READ_INTERVAL_MIN`, and takes some
/// time itself.
/// Kafka listeners end a login after 10 s.
const RENEW_TIMEOUT: Duration = Duration::from_secs(8);

/// How tokens are checked.
#[derive(Clone, Debug)]
pub struct TokenSettings {
    /// `sasl.oauthbearer.jwks.endpoint.url`
    pub source: KeySource,
    /// `ssl.truststore.location`: authorities for the server that has the keys, in addition to those of the
    /// system.
    pub truststore: Option<Pem>,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`
    pub refresh: Duration,
    /// The requirements for a token.
    pub rules: TokenRules,
}

/// The keys for tokens. The task that reads them ends when this is dropped.
pub(crate) struct Keys {
    state: Arc<KeyState>,
    _reader: JoinSet<()>,
}

struct KeyState {
    settings: TokenSettings,
    /// From the latest successful read.
    tokens: ArcSwapOption<TokenVerifier>,
    /// Notified when newer keys are needed.
    read_request: Notify,
    /// Notified after each read, even a failed one.
    reads: watch::Sender<()>,
}

impl Keys {
    /// Starts the task that reads the keys.
    pub fn new(settings: TokenSettings) -> Self {
        let (tokens, read_request, reads) = (ArcSwapOption::empty(), Notify::new(), watch::Sender::new(()));
        let state = Arc::new(KeyState { settings, tokens, read_request, reads });
        let mut reader = JoinSet::new();
        reader.spawn(read_loop(state.clone()));
        Self { state, _reader: reader }
    }

    /// The current keys, with the requirements.
    pub fn tokens(&self) -> Option<Arc<TokenVerifier>> {
        self.state.tokens.load_full()
    }

    /// Requests another read, and waits for it for a limited time.
    pub async fn renew(&self) {
        let mut reads = self.state.reads.subscribe();
        self.state.read_request.notify_one();
        // After a timeout the key is still missing, and the login is refused for that.
        let _ = timeout(RENEW_TIMEOUT, reads.changed()).await;
    }
}

async fn read_loop(state: Arc<KeyState>) {
    let TokenSettings { source, truststore, refresh, rules } = &state.settings;
    loop {
        let next = match source.read(truststore.as_ref()).await {
            Ok(keys) => {
                tracing::debug!(%source, ?keys, "read the keys of tokens");
                state.tokens.store(Some(Arc::new(TokenVerifier { keys, rules: rules.clone() })));
                *refresh
            }
            Err(error) => {
                let kept = state.tokens.load().is_some();
                tracing::warn!(%source, %error, kept, "cannot load the token signing keys (JWKS): retrying");
                RETRY_BACKOFF.min(*refresh)
            }
        };
        state.reads.send_replace(());
        sleep(READ_INTERVAL_MIN).await;
        let _ = timeout(next.saturating_sub(READ_INTERVAL_MIN), state.read_request.notified()).await;
    }
}

#[cfg(test)]
mod tests {
    use vltava_security::sasl::LoginFailure;
    use vltava_security::sasl::token::TokenError;

    use super::*;
    use crate::testing::{KEYS, token};
    use crate::{Access, AccessSettings, AuthenticatedUser};

    /// Logs in with a token while the file with the keys is replaced.
    #[tokio::test(start_paused = true)]
    async fn new_keys_are_read_when_a_token_needs_them_and_old_ones_stay_if_that_fails() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys.json");
        std::fs::write(&path, KEYS.replace(r#""kid":"1""#, r#""kid":"0""#)).unwrap();
        let source = path.to_str().unwrap().parse().unwrap();
        let (refresh, rules) = (Duration::from_secs(3600), TokenRules::default());
        let tokens = TokenSettings { source, truststore: None, refresh, rules };
        let access = Access::new(AccessSettings { tokens: Some(tokens), ..AccessSettings::default() });

        let (header, expires) = token();
        let refused = access.authenticate(&header, &crate::ConfiguredUsers::default()).await;
        assert!(matches!(refused, Err(LoginFailure::Token(TokenError::UnknownKey { .. }))), "{refused:?}");
        std::fs::write(&path, KEYS).unwrap();
        let alice = Ok(AuthenticatedUser { name: "alice".into(), expires: Some(expires) });
        assert_eq!(access.authenticate(&header, &crate::ConfiguredUsers::default()).await, alice);

        std::fs::remove_file(&path).unwrap();
        access.keys.as_ref().unwrap().renew().await;
        assert_eq!(access.authenticate(&header, &crate::ConfiguredUsers::default()).await, alice);
    }
}
