//! Verifies a client's token: a JSON Web Token (RFC 7519) that an issuer has signed, with Kafka's rules and
//! names.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

use super::claims::{Claims, find_claim};
use super::jwks::Jwks;
use super::{MAX_NAME, excerpt};
use crate::principal::Principal;

#[cfg(test)]
mod tests;

/// Verifies tokens.
#[derive(Debug)]
pub struct TokenVerifier {
    pub keys: Jwks,
    /// The requirements for a token.
    pub rules: TokenRules,
}

/// The requirements for a token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenRules {
    /// `sasl.oauthbearer.expected.audience`: the token has to be for one of these. Empty for any audience.
    pub audiences: Vec<String>,
    /// `sasl.oauthbearer.expected.issuer`; `None` for any issuer.
    pub issuer: Option<String>,
    /// `sasl.oauthbearer.sub.claim.name`: the claim with the user's name.
    pub subject_claim: String,
    /// `sasl.oauthbearer.scope.claim.name`: the claim with the scopes.
    pub scope_claim: String,
    /// `sasl.oauthbearer.clock.skew.seconds`: the tolerated difference of the issuer's clock.
    pub clock_skew: Duration,
    /// `sasl.oauthbearer.principal.prefix`: precedes the names of this issuer's users and groups.
    pub prefix: String,
    /// The prefixes of the other issuers, with which no name of this one may begin.
    pub foreign_prefixes: Vec<String>,
    /// The names to which the nodes' certificates are mapped.
    pub node_names: Vec<String>,
}

impl Default for TokenRules {
    fn default() -> Self {
        Self {
            audiences: Vec::new(),
            issuer: None,
            subject_claim: "sub".into(),
            scope_claim: "scope".into(),
            clock_skew: Duration::from_secs(30),
            prefix: String::new(),
            foreign_prefixes: Vec::new(),
            node_names: Vec::new(),
        }
    }
}

/// The content of a valid token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Token {
    pub subject: String,
    pub claims: Claims,
    pub expires: SystemTime,
}

/// Why a token is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenError {
    #[error("not a signed JSON Web Token: {0}")]
    Malformed(&'static str),
    /// The algorithm is not supported, or offers no protection.
    #[error(
        "signed by {0:?}: accepted are RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512 and EdDSA"
    )]
    Algorithm(String),
    /// The issuer may have new keys: the caller should read them again, though not for every such token.
    #[error("no signing key matches it: id {:?}, algorithm {algorithm}", id.as_deref().unwrap_or_default())]
    UnknownKey { id: Option<String>, algorithm: String },
    /// The token was created or changed by somebody else.
    #[error("its signature is wrong")]
    Signature,
    #[error("it expired {0} seconds ago")]
    Expired(i64),
    /// The token is not valid yet, or a clock is wrong.
    #[error("its claim {claim:?} is {ahead} seconds ahead of the clock")]
    Early {
        /// The claim with the time.
        claim: &'static str,
        /// In seconds.
        ahead: i64,
    },
    #[error("its issuer {:?} is not the expected one", .0.as_deref().unwrap_or_default())]
    Issuer(Option<String>),
    #[error("its audience {0:?} includes no expected audience")]
    Audience(Vec<String>),
    #[error("its claim {0:?} is not a valid user name")]
    Subject(String),
    #[error(
        "its user name {0:?} is reserved for a certificate or an anonymous client: choose another \
         sasl.oauthbearer.sub.claim.name, or set sasl.oauthbearer.principal.prefix"
    )]
    ReservedSubject(String),
    #[error(
        "its claim {0:?} is missing, too long or not a list of groups, and an ACL denies access to a group"
    )]
    Groups(String),
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that every recipient has to understand.
    crit: Option<IgnoredAny>,
}

impl TokenVerifier {
    pub fn check(&self, token: &str, now: SystemTime) -> Result<Token, TokenError> {
        let parts = token.rsplit_once('.').and_then(|(signed, signature)| {
            signed.split_once('.').map(|(header, claims)| (signed, header, claims, signature))
        });
        let (signed, header, claims, signature) =
            parts.ok_or(TokenError::Malformed("it does not have three parts"))?;
        let header: Header = json(&decode(header)?)?;
        if header.crit.is_some() {
            return Err(TokenError::Malformed("it has unsupported critical header extensions"));
        }
        self.keys.verify(&header.alg, header.kid.as_deref(), signed.as_bytes(), &decode(signature)?)?;
        self.rules.accept(decode(claims)?, now)
    }
}

impl TokenRules {
    pub(super) fn is_foreign(&self, name: &str) -> bool {
        self.prefix.is_empty() && self.foreign_prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    fn accept(&self, document: Vec<u8>, now: SystemTime) -> Result<Token, TokenError> {
        let claims: &Map<String, Value> = &json(&document)?;
        let expires = self.check_times(claims, now)?;

        let issuer = claims.get("iss").and_then(Value::as_str);
        if self.issuer.is_some() && self.issuer.as_deref() != issuer {
            return Err(TokenError::Issuer(issuer.map(excerpt)));
        }

        let audiences = claims.get("aud").map(texts).unwrap_or_default();
        let is_for_us = audiences.iter().any(|audience| self.audiences.iter().any(|own| own == audience));
        if !is_for_us && !self.audiences.is_empty() {
            return Err(TokenError::Audience(audiences.into_iter().map(excerpt).collect()));
        }

        let subject = find_claim(claims, &self.subject_claim).and_then(Value::as_str).unwrap_or_default();
        if subject.trim().is_empty() || subject.len() > MAX_NAME || self.is_foreign(subject) {
            return Err(TokenError::Subject(self.subject_claim.clone()));
        }
        let subject = format!("{}{subject}", self.prefix);
        if is_distinguished_name(&subject)
            || self.node_names.contains(&subject)
            || subject == Principal::anonymous().name()
        {
            return Err(TokenError::ReservedSubject(excerpt(&subject)));
        }
        Ok(Token { subject, claims: Claims::new(document, self), expires })
    }

    /// Checks the times of a token, and returns its expiration.
    fn check_times(&self, claims: &Map<String, Value>, now: SystemTime) -> Result<SystemTime, TokenError> {
        fn whole_seconds(duration: Duration) -> i64 {
            i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
        }
        let now = whole_seconds(now.duration_since(UNIX_EPOCH).unwrap_or_default());
        let skew = whole_seconds(self.clock_skew);
        let expires = seconds(claims, "exp")?.ok_or(TokenError::Malformed("it has no claim \"exp\""))?;
        if now >= expires.saturating_add(skew) {
            return Err(TokenError::Expired(now - expires));
        }
        if let Some(begins) = seconds(claims, "nbf")?
            && begins > now.saturating_add(skew)
        {
            return Err(TokenError::Early { claim: "nbf", ahead: begins - now });
        }
        // As in Kafka, the time of issue is not compared with the clock, because the issuer's clock may be
        // ahead.
        seconds(claims, "iat")?;
        Ok(UNIX_EPOCH + Duration::from_secs(expires.unsigned_abs()))
    }
}

/// Whether a name begins like a certificate's subject, with an attribute's name or number and its value.
fn is_distinguished_name(name: &str) -> bool {
    // The padding of base 64 has no value after it.
    let Some((attribute, _)) = name.trim_end_matches('=').split_once('=') else { return false };
    attribute.bytes().all(|byte| byte.is_ascii_alphabetic())
        || attribute.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

/// Reads a time in seconds since 1970, perhaps with a fraction.
fn seconds(claims: &Map<String, Value>, claim: &str) -> Result<Option<i64>, TokenError> {
    /// The end of the year 9999. Later times are mistakes, and could cause an overflow.
    const LAST: f64 = 253_402_300_799.0;
    let Some(value) = claims.get(claim) else { return Ok(None) };
    let seconds = value.as_f64().filter(|seconds| (0.0..=LAST).contains(seconds));
    seconds.map(|seconds| Some(seconds as i64)).ok_or(TokenError::Malformed("a time claim is invalid"))
}

/// Reads a claim that is a text or a list of texts.
fn texts(claim: &Value) -> Vec<&str> {
    match claim {
        Value::Array(all) => all.iter().filter_map(Value::as_str).collect(),
        one => one.as_str().into_iter().collect(),
    }
}

fn json<T: DeserializeOwned>(part: &[u8]) -> Result<T, TokenError> {
    serde_json::from_slice(part).map_err(|_| TokenError::Malformed("a part is not the expected JSON"))
}

fn decode(part: &str) -> Result<Vec<u8>, TokenError> {
    BASE64.decode(part).map_err(|_| TokenError::Malformed("a part is not in base 64"))
}
