//! SCRAM (RFC 5802, and RFC 7677 for SHA-256): client and server prove to each other that they know the keys
//! of a password, and send nothing that would let a listener log in.
//!
//! ```text
//! client                                       server
//!   n,,n=alice,r=CLIENT                  ->
//!                                        <-    r=CLIENT+SERVER,s=SALT,i=ITERATIONS
//!   c=biws,r=CLIENT+SERVER,p=PROOF       ->
//!                                        <-    v=SIGNATURE
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `messages` | these four |
//! | `keys` | what is derived from a password, and proofs |
//! | `server`, `client` | the two sides |

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use vltava_model::access::{ScramCredential, ScramKeys, ScramMechanism};

use super::MAX_PASSWORD;

pub(super) mod client;
pub(super) mod keys;
mod messages;
pub(super) mod server;
use keys::{Hash, SaltedPassword};

/// The default number of iterations, as in Kafka's tools. Users that do not exist seem to have this number,
/// so another one shows that a user exists.
pub const ITERATIONS: u32 = 4096;
/// The same range as in Kafka.
pub const ALLOWED_ITERATIONS: RangeInclusive<u32> = ITERATIONS..=16_384;
/// The longest salt, in bytes.
pub const MAX_SALT: usize = 256;

/// The number of random bytes for [`salt`].
pub const SALT_RANDOMNESS: usize = 17;

/// A random value that is unique for each exchange.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Nonce(String);

impl Nonce {
    /// `random` has to be from a cryptographic source.
    pub fn new(random: [u8; 24]) -> Self {
        Self(BASE64.encode(random))
    }

    /// For the examples in the standards.
    #[cfg(test)]
    pub(super) fn literal(text: &str) -> Self {
        Self(text.into())
    }
}

/// Why a credential can't be created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ScramCredentialError {
    /// With fewer iterations the password could be guessed, with more a login would take too long.
    #[error("{0} iterations, where {min} to {max} are allowed", min = ALLOWED_ITERATIONS.start(), max = ALLOWED_ITERATIONS.end())]
    Iterations(u32),
    /// Empty or too long.
    #[error("a salt of {0} bytes, where 1 to {most} are allowed", most = MAX_SALT)]
    Salt(usize),
    /// Empty or too long.
    #[error("a password of {0} bytes, where 1 to {most} are allowed", most = MAX_PASSWORD)]
    Password(usize),
    /// Not of the length of the mechanism's hash.
    #[error("a salted password of {found} bytes, where {mechanism} has {expected}")]
    SaltedPassword { mechanism: ScramMechanism, expected: usize, found: usize },
}

/// Creates the credential that a server stores for a password. Takes a millisecond or more.
pub fn credential(
    mechanism: ScramMechanism,
    password: &str,
    salt: Bytes,
    iterations: u32,
) -> Result<ScramCredential, ScramCredentialError> {
    if password.is_empty() || password.len() > MAX_PASSWORD {
        return Err(ScramCredentialError::Password(password.len()));
    }
    let rounds = check(&salt, iterations)?;
    let salted = SaltedPassword::derive(Hash::of(mechanism), password, &salt, rounds);
    Ok(to_credential(mechanism, &salted, salt, iterations))
}

/// As [`credential`], for a password that the client has salted, as in Kafka's AlterUserScramCredentials.
pub fn credential_of_salted(
    mechanism: ScramMechanism,
    salted_password: &[u8],
    salt: Bytes,
    iterations: u32,
) -> Result<ScramCredential, ScramCredentialError> {
    check(&salt, iterations)?;
    let expected = Hash::of(mechanism).len();
    let found = salted_password.len();
    if expected != found {
        return Err(ScramCredentialError::SaltedPassword { mechanism, expected, found });
    }
    let salted = SaltedPassword::given(Hash::of(mechanism), salted_password);
    Ok(to_credential(mechanism, &salted, salt, iterations))
}

fn check(salt: &[u8], iterations: u32) -> Result<NonZeroU32, ScramCredentialError> {
    if salt.is_empty() || salt.len() > MAX_SALT {
        return Err(ScramCredentialError::Salt(salt.len()));
    }
    NonZeroU32::new(iterations)
        .filter(|_| ALLOWED_ITERATIONS.contains(&iterations))
        .ok_or(ScramCredentialError::Iterations(iterations))
}

fn to_credential(
    mechanism: ScramMechanism,
    salted: &SaltedPassword,
    salt: Bytes,
    iterations: u32,
) -> ScramCredential {
    let keys = salted.keys();
    ScramCredential {
        mechanism,
        salt,
        iterations,
        keys: ScramKeys {
            stored: Bytes::copy_from_slice(&keys.stored),
            server: Bytes::copy_from_slice(&keys.server),
        },
        old: None,
    }
}

/// Creates a salt that looks like those of Kafka's tools: a number of 130 bits in base 36. So users look the
/// same whichever tool created them, and so do users that do not exist.
pub fn salt(random: [u8; SALT_RANDOMNESS]) -> Bytes {
    const BASE: u16 = 36;
    let mut number = random;
    number[0] &= 0b11;
    let mut digits = Vec::with_capacity(26);
    loop {
        // Long division byte by byte: the quotient remains, and the remainder is the next digit from the
        // right.
        let mut remainder = 0;
        for byte in &mut number {
            let value = (remainder << 8) | u16::from(*byte);
            *byte = (value / BASE) as u8;
            remainder = value % BASE;
        }
        digits.push(b"0123456789abcdefghijklmnopqrstuvwxyz"[usize::from(remainder)]);
        if number.iter().all(|byte| *byte == 0) {
            break;
        }
    }
    digits.reverse();
    digits.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 5802, whose hash no mechanism here has, by the parts that all hashes share.
    #[test]
    fn the_example_of_rfc_5802_comes_out_with_its_hash() {
        let hash = Hash {
            digest: &ring::digest::SHA1_FOR_LEGACY_USE_ONLY,
            hmac: ring::hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            pbkdf2: ring::pbkdf2::PBKDF2_HMAC_SHA1,
        };
        let client_first = messages::ClientFirst::write("user", "fyko+d2lbbFgONRv9qkxdawL");
        assert_eq!(client_first, "n=user,r=fyko+d2lbbFgONRv9qkxdawL");
        let server_first = "r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,s=QSXCR+Q6sek8bf92,i=4096";
        let challenge = messages::ServerFirst::parse(server_first).unwrap();
        let without_proof = messages::ClientFinal::write("n,,", challenge.nonce);
        let exchange = messages::signed(&client_first, server_first, &without_proof);
        let keys = SaltedPassword::derive(hash, "pencil", &challenge.salt, challenge.iterations).keys();
        let proof = keys::prove(hash, &keys, &exchange);
        assert_eq!(
            messages::ClientFinal::with_proof(&without_proof, &proof),
            "c=biws,r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts="
        );
        assert!(keys::is_proof(hash, &keys.stored, &exchange, &proof));
        let signature = hash.sign(&keys.server, exchange.as_bytes());
        assert_eq!(messages::ServerFinal::write(signature.as_ref()), "v=rmF9pqV8S7suAoZWja4dJRkFsKQ=");
    }

    #[test]
    fn a_salt_is_a_number_in_base_36() {
        let mut random = [0; SALT_RANDOMNESS];
        assert_eq!(salt(random), "0");
        random[SALT_RANDOMNESS - 2..].copy_from_slice(&46_655_u16.to_be_bytes());
        assert_eq!(salt(random), "zzz");
        // Two to the power of 130, less one.
        assert_eq!(salt([0xff; SALT_RANDOMNESS]), "1omfro7zwmumr3umxudzyj6scf");
    }

    #[test]
    fn a_salted_password_makes_the_credential_of_the_password() {
        for &mechanism in ScramMechanism::ALL {
            let salt = Bytes::from_static(b"salt");
            let made = credential(mechanism, "secret", salt.clone(), 5000).unwrap();
            let mut salted = vec![0; Hash::of(mechanism).len()];
            let rounds = NonZeroU32::new(5000).unwrap();
            ring::pbkdf2::derive(Hash::of(mechanism).pbkdf2, rounds, &salt, b"secret", &mut salted);
            assert!(credential_of_salted(mechanism, &salted, salt.clone(), 5000) == Ok(made));
            let short = credential_of_salted(mechanism, &salted[1..], salt, 5000);
            assert!(matches!(short, Err(ScramCredentialError::SaltedPassword { .. })));
        }
    }

    #[test]
    fn unsafe_credentials_are_not_made() {
        let make = |password, salt: &'static [u8], iterations| {
            credential(ScramMechanism::Sha256, password, Bytes::from_static(salt), iterations).map(|_| ())
        };
        assert_eq!(make("secret", b"salt", 4095), Err(ScramCredentialError::Iterations(4095)));
        assert_eq!(make("secret", b"salt", 16_385), Err(ScramCredentialError::Iterations(16_385)));
        assert_eq!(make("secret", b"salt", 0), Err(ScramCredentialError::Iterations(0)));
        assert_eq!(make("secret", b"", 4096), Err(ScramCredentialError::Salt(0)));
        assert_eq!(make("", b"salt", 4096), Err(ScramCredentialError::Password(0)));
    }
}
