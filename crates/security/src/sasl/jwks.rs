//! The public keys of an issuer that verify its tokens: a JSON Web Key Set (RFC 7517).
//!
//! The key determines the algorithm, not the token: an RSA key verifies only RSA signatures, a key on a curve
//! only those of this curve. Signatures with shared secrets and the algorithm "none" are not supported.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;

use super::excerpt;
use super::token::TokenError;

/// The maximum size of a document in bytes.
pub const MAX_DOCUMENT: usize = 1 << 20;
/// The maximum number of keys in a document. A token without a key id is tried with each of them.
const MAX_KEYS: usize = 64;

/// The keys of an issuer for supported algorithms.
pub struct Jwks(Vec<Key>);

#[derive(Debug, thiserror::Error)]
pub enum JwksError {
    #[error("a key set of {0} bytes, where {most} are allowed", most = MAX_DOCUMENT)]
    TooLong(usize),
    #[error("not a JSON Web Key Set: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("a key set of {0} keys, where {most} are allowed", most = MAX_KEYS)]
    TooMany(usize),
    /// No key is for a supported algorithm.
    #[error(
        "none of the {0} keys in the set is for signatures by RSA of 2048 bits and more, or on the curves P-256 or P-384"
    )]
    NoKeys(usize),
}

struct Key {
    id: Option<String>,
    /// The only algorithm for which the key may be used, if it names one.
    algorithm: Option<String>,
    public: PublicKey,
}

enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
}

/// The signature algorithm of a token.
#[derive(Clone, Copy)]
enum Algorithm {
    Rsa(&'static RsaParameters),
    P256,
    P384,
}

/// A key in a document. Other members are ignored.
#[derive(Deserialize)]
struct JsonWebKey {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    key_ops: Option<Vec<String>>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<serde_json::Value>,
}

impl Jwks {
    /// Reads a document. Keys that are not for signatures, not for supported algorithms, or invalid are
    /// ignored (RFC 7517, section 5).
    pub fn parse(text: &str) -> Result<Self, JwksError> {
        if text.len() > MAX_DOCUMENT {
            return Err(JwksError::TooLong(text.len()));
        }
        let Document { keys } = serde_json::from_str(text)?;
        let found = keys.len();
        if found > MAX_KEYS {
            return Err(JwksError::TooMany(found));
        }
        let understood = keys.into_iter().filter_map(|key| JsonWebKey::deserialize(key).ok());
        let usable: Vec<Key> = understood.filter_map(JsonWebKey::into_key).collect();
        if usable.is_empty() { Err(JwksError::NoKeys(found)) } else { Ok(Self(usable)) }
    }

    /// Verifies a signature with the key that a token names, or with any key if it names none.
    pub(super) fn verify(
        &self,
        algorithm: &str,
        key_id: Option<&str>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), TokenError> {
        let how = Algorithm::named(algorithm).ok_or_else(|| TokenError::Algorithm(excerpt(algorithm)))?;
        let mut candidates = self
            .0
            .iter()
            .filter(|key| key.id.is_none() || key_id.is_none() || key.id.as_deref() == key_id)
            .filter(|key| key.algorithm.as_deref().is_none_or(|only| only == algorithm))
            .filter(|key| key.public.is_for(how))
            .peekable();
        if candidates.peek().is_none() {
            let id = key_id.map(excerpt);
            return Err(TokenError::UnknownKey { id, algorithm: algorithm.into() });
        }
        let is_valid = candidates.any(|key| key.public.verify(how, message, signature));
        is_valid.then_some(()).ok_or(TokenError::Signature)
    }
}

impl fmt::Debug for Jwks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|key| key.id.as_deref().unwrap_or("without id"))).finish()
    }
}

impl Algorithm {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::P256,
            "ES384" => Self::P384,
            _ => return None,
        })
    }
}

impl PublicKey {
    fn is_for(&self, algorithm: Algorithm) -> bool {
        matches!(
            (self, algorithm),
            (Self::Rsa(_), Algorithm::Rsa(_))
                | (Self::P256(_), Algorithm::P256)
                | (Self::P384(_), Algorithm::P384)
        )
    }

    fn verify(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let on_curve = |algorithm, point: &[u8]| {
            UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok()
        };
        match (self, algorithm) {
            (Self::Rsa(key), Algorithm::Rsa(parameters)) => {
                key.verify(parameters, message, signature).is_ok()
            }
            (Self::P256(point), Algorithm::P256) => on_curve(&signature::ECDSA_P256_SHA256_FIXED, point),
            (Self::P384(point), Algorithm::P384) => on_curve(&signature::ECDSA_P384_SHA384_FIXED, point),
            _ => false,
        }
    }
}

impl JsonWebKey {
    fn into_key(self) -> Option<Key> {
        let signs = self.purpose.as_deref().is_none_or(|purpose| purpose == "sig")
            && self.key_ops.as_ref().is_none_or(|operations| operations.iter().any(|done| done == "verify"));
        if !signs {
            return None;
        }
        let public = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => self.rsa()?,
            ("EC", Some("P-256")) => PublicKey::P256(self.point(32)?),
            ("EC", Some("P-384")) => PublicKey::P384(self.point(48)?),
            _ => return None,
        };
        Some(Key { id: self.kid, algorithm: self.alg, public })
    }

    fn rsa(&self) -> Option<PublicKey> {
        const LENGTHS: std::ops::RangeInclusive<usize> = 2048 / 8..=8192 / 8;
        let n = decode(&self.n)?;
        let e = decode(&self.e)?;
        // Some issuers write a leading zero byte, as other formats require.
        let n = n[n.iter().position(|byte| *byte != 0)?..].to_vec();
        LENGTHS.contains(&n.len()).then_some(PublicKey::Rsa(RsaPublicKeyComponents { n, e }))
    }

    /// The uncompressed point with both coordinates, each with `length` bytes.
    fn point(&self, length: usize) -> Option<Vec<u8>> {
        const UNCOMPRESSED: u8 = 4;
        let x = decode(&self.x)?;
        let y = decode(&self.y)?;
        (x.len() == length && y.len() == length).then(|| [&[UNCOMPRESSED][..], &x, &y].concat())
    }
}

fn decode(member: &Option<String>) -> Option<Vec<u8>> {
    BASE64.decode(member.as_deref()?).ok()
}
