//! Gets tokens with OAuth's client credentials grant (RFC 6749, section 4.4).
//!
//! A token is replaced in the background after half of its lifetime, so a short outage of the provider delays no call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::Semaphore;
use vltava_client_config::OAuthClient;
use vltava_model::locking::MutexExt;
use vltava_model::text::{excerpt, one_line};

use crate::{Method, WebClient, WebError, WebRequest, WebResponse};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The provider gets at most one request in this time, however many calls need a token.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The interval doubles with each throttled request up to this time, unless the provider names its own.
const THROTTLED_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// A longer `Retry-After` is taken for a mistake.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
/// The part of its lifetime after which a token is replaced.
const RENEWAL_PART: f64 = 0.5;
/// For a token whose expiry the provider does not reveal.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(60);
/// If a broker refuses a token that is this new, it would refuse the next one too.
const NEW_TOKEN_AGE: Duration = Duration::from_secs(20);
/// Above the number of mirrors that a cluster can have.
const SHARED_CLIENTS_MAX: usize = 256;
const FORM_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'*');

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the identity provider at {server} issued no token: {reason}")]
pub struct TokenRequestError {
    server: String,
    reason: String,
    /// False only if the provider itself has refused the client or its request.
    pub is_retriable: bool,
    is_throttled: bool,
    retry_after: Option<Duration>,
}

pub struct TokenClient {
    settings: OAuthClient,
    cache: Mutex<TokenCache>,
    request_permit: Arc<Semaphore>,
}

impl std::fmt::Debug for TokenClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenClient").field("id", &self.settings.id).finish_non_exhaustive()
    }
}

/// It uses the wall clock, which also advances while the machine is suspended.
#[derive(Default)]
struct TokenCache {
    token: Option<Arc<IssuedToken>>,
    last_attempt: Option<SystemTime>,
    error: Option<TokenRequestError>,
    /// How many requests in a row the provider has throttled.
    throttled_count: u32,
}

pub struct IssuedToken {
    /// Printable ASCII.
    pub text: String,
    was_accepted: AtomicBool,
    requested_at: SystemTime,
    lifetime: Duration,
}

impl IssuedToken {
    pub fn mark_accepted(&self) {
        self.was_accepted.store(true, Ordering::Relaxed);
    }
}

impl TokenCache {
    /// The token, unless it has used up this part of its lifetime.
    fn younger_than(&self, part: f64, now: SystemTime) -> Option<Arc<IssuedToken>> {
        let token = self.token.as_ref()?;
        (now.duration_since(token.requested_at).ok()? < token.lifetime.mul_f64(part)).then(|| token.clone())
    }

    fn is_due(&self, now: SystemTime) -> bool {
        let since_attempt = self.last_attempt.and_then(|at| now.duration_since(at).ok());
        self.younger_than(RENEWAL_PART, now).is_none()
            && since_attempt.is_none_or(|time| time >= self.interval())
    }

    /// The time between the last request and the next one.
    fn interval(&self) -> Duration {
        let doubled = REQUEST_INTERVAL_MIN * 2_u32.saturating_pow(self.throttled_count);
        let requested = self.error.as_ref().and_then(|error| error.retry_after);
        requested
            .map_or(doubled.min(THROTTLED_INTERVAL_MAX), |it| it.clamp(REQUEST_INTERVAL_MIN, RETRY_AFTER_MAX))
    }
}

impl TokenClient {
    pub fn new(settings: OAuthClient) -> Arc<Self> {
        Arc::new(Self { settings, cache: Mutex::default(), request_permit: Arc::new(Semaphore::new(1)) })
    }

    /// One client for equal settings, for callers that read them again for each connection.
    pub fn shared(settings: OAuthClient) -> Arc<Self> {
        static ALL: Mutex<Vec<Arc<TokenClient>>> = Mutex::new(Vec::new());
        let mut all = ALL.locked();
        if let Some(client) = all.iter().find(|client| client.settings == settings) {
            return client.clone();
        }
        if all.len() == SHARED_CLIENTS_MAX {
            all.remove(0);
        }
        let client = Self::new(settings);
        all.push(client.clone());
        client
    }

    /// Waits for the provider only if there is no valid token.
    pub async fn token(self: &Arc<Self>) -> Result<Arc<IssuedToken>, TokenRequestError> {
        self.token_younger_than(0.95).await
    }

    /// Waits for the provider if the token is due for renewal.
    pub async fn fresh_token(self: &Arc<Self>) -> Result<Arc<IssuedToken>, TokenRequestError> {
        self.token_younger_than(RENEWAL_PART).await
    }

    async fn token_younger_than(self: &Arc<Self>, part: f64) -> Result<Arc<IssuedToken>, TokenRequestError> {
        let is_due = self.cache.locked().is_due(SystemTime::now());
        if is_due && let Ok(permit) = self.request_permit.clone().try_acquire_owned() {
            let client = self.clone();
            // A task, so that a slow provider's token is kept even if the caller has timed out.
            tokio::spawn(async move {
                client.renew().await;
                drop(permit);
            });
        }
        if let Some(token) = self.cache.locked().younger_than(part, SystemTime::now()) {
            return Ok(token);
        }
        drop(self.request_permit.acquire().await);
        let cache = self.cache.locked();
        cache.younger_than(1.0, SystemTime::now()).ok_or_else(|| {
            cache.error.clone().unwrap_or_else(|| self.error("its last one has expired or was refused"))
        })
    }

    /// Drops a token that a broker has refused. Returns whether a new one may be accepted, as after the provider has
    /// withdrawn a key.
    pub fn discard(&self, token: &Arc<IssuedToken>) -> bool {
        let age = token.requested_at.elapsed().unwrap_or(Duration::MAX);
        let is_outdated =
            token.was_accepted.load(Ordering::Relaxed) || age >= NEW_TOKEN_AGE.min(token.lifetime * 3 / 4);
        self.cache.locked().token.take_if(|cached| is_outdated && Arc::ptr_eq(cached, token));
        is_outdated
    }

    async fn renew(&self) {
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, self.request()).await;
        let result =
            response.unwrap_or_else(|_| Err(self.error(format!("no response within {RESPONSE_TIMEOUT:?}"))));
        let mut cache = self.cache.locked();
        if let (Err(error), None, Some(_)) = (&result, &cache.error, &cache.token) {
            tracing::warn!(%error, "the OAuth token cannot be renewed: retrying");
        }
        cache.last_attempt = Some(SystemTime::now());
        let is_throttled = result.as_ref().is_err_and(|error| error.is_throttled);
        cache.throttled_count = if is_throttled { cache.throttled_count.saturating_add(1) } else { 0 };
        cache.error = result.map(|token| cache.token = Some(Arc::new(token))).err();
    }

    async fn request(&self) -> Result<IssuedToken, TokenRequestError> {
        let OAuthClient { url, id, secret, scope, audience, is_header_encoded, web } = &self.settings;
        let encode = |text| utf8_percent_encode(text, FORM_ESCAPES);
        let credentials = if *is_header_encoded {
            format!("{}:{}", encode(id), encode(secret))
        } else {
            format!("{id}:{secret}")
        };
        let authorization = format!("Basic {}", BASE64_STANDARD.encode(credentials));
        let mut form = "grant_type=client_credentials".to_owned();
        for (name, value) in [("scope", scope), ("audience", audience)] {
            form.extend(value.iter().map(|value| format!("&{name}={}", encode(value))));
        }
        let request = WebRequest {
            method: Method::POST,
            authorization: Some(&authorization),
            body: Some(form.into()),
            is_form: true,
            ..WebRequest::default()
        };
        let requested_at = SystemTime::now();
        let response = WebClient::new(web.clone()).exchange(url, request, RESPONSE_BYTES_MAX).await;
        let response = response.map_err(|error| match error {
            WebError::Tls(_) => self.error(format!(
                "{error}; its CA belongs in the option ssl.truststore.location of sasl.jaas.config"
            )),
            error => self.error(error),
        });
        self.parse(&response?, requested_at)
    }

    fn parse(
        &self,
        response: &WebResponse,
        requested_at: SystemTime,
    ) -> Result<IssuedToken, TokenRequestError> {
        let status = response.status;
        // A proxy's error page is not JSON, and is reported by its status.
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if status == 429 || (status == 503 && response.retry_after.is_some()) {
            let reason = format!("it is throttling requests (status {status}); the next one is delayed");
            return Err(TokenRequestError {
                is_throttled: true,
                retry_after: response.retry_after,
                ..self.error(reason)
            });
        }
        // Okta has `errorCode` for an unknown client. The description is left out, because it may quote the secret.
        if let (400 | 401 | 403, Some(code)) = (status, body["error"].as_str().or(body["errorCode"].as_str()))
        {
            // Only Entra's number tells an expired secret from a wrong one.
            let number = body["error_codes"][0].as_u64().map(|number| format!(" (AADSTS{number})"));
            let reason = format!(
                "{}{}; check the client's id, secret, scope and audience",
                one_line(&excerpt(code, 60)),
                number.unwrap_or_default()
            );
            let is_retriable = matches!(code, "server_error" | "temporarily_unavailable");
            return Err(TokenRequestError { is_retriable, ..self.error(reason) });
        }
        let is_token = |text: &&str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        let text = body["access_token"].as_str().filter(is_token).ok_or_else(|| {
            self.error(format!("its response has status {status}; if this persists, check sasl.oauthbearer.token.endpoint.url"))
        })?;
        // Some providers send the number as a string.
        let seconds = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
        let seconds = seconds.or_else(|| seconds_left(text, requested_at));
        let lifetime =
            seconds.map_or(LIFETIME_DEFAULT, |seconds| Duration::from_secs(seconds.min(u32::MAX.into())));
        Ok(IssuedToken { text: text.into(), was_accepted: false.into(), requested_at, lifetime })
    }

    fn error(&self, reason: impl ToString) -> TokenRequestError {
        TokenRequestError {
            server: self.settings.url.server().to_owned(),
            reason: reason.to_string(),
            is_retriable: true,
            is_throttled: false,
            retry_after: None,
        }
    }
}

fn seconds_left(token: &str, now: SystemTime) -> Option<u64> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let expiry = serde_json::from_slice::<Value>(&claims).ok()?["exp"].as_u64()?;
    expiry.checked_sub(now.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

#[cfg(test)]
impl TokenClient {
    /// Makes the cache look as it would after this time.
    pub(crate) fn age_by(&self, time: Duration) {
        let mut cache = self.cache.locked();
        cache.last_attempt = cache.last_attempt.map(|at| at - time.max(REQUEST_INTERVAL_MIN));
        cache.token.iter_mut().for_each(|token| Arc::get_mut(token).unwrap().requested_at -= time);
    }
}
