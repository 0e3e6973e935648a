//! The stored form of a user's password (RFC 5802): enough to verify a login, not enough to log in.

use std::fmt;

use bytes::Bytes;

use super::kafka_enum;

kafka_enum! {
    /// The hash of a SCRAM exchange.
    ScramMechanism {
        /// SHA-256.
        Sha256 = 1, "SCRAM-SHA-256";
        /// SHA-512.
        Sha512 = 2, "SCRAM-SHA-512";
    }
}

/// A user's credential for one mechanism.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The hash function that the keys were derived with.
    pub mechanism: ScramMechanism,
    /// A random salt, unique to the user.
    pub salt: Bytes,
    /// The number of hash iterations.
    pub iterations: u32,
    /// Those of the current password.
    pub keys: ScramKeys,
    /// The password before a rotation. It has the same salt and iterations, because a server announces them
    /// before it learns which password a client has.
    pub old: Option<OldPassword>,
}

/// The keys that are derived from one password.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramKeys {
    /// Verifies the client's proof.
    pub stored: Bytes,
    /// Proves to the client that the server has the credential.
    pub server: Bytes,
}

/// A password that stays valid for some time after a rotation.
#[derive(Clone, PartialEq, Eq)]
pub struct OldPassword {
    /// Its keys.
    pub keys: ScramKeys,
    /// When it stops being valid, in milliseconds since 1970.
    pub valid_until_ms: i64,
}

impl ScramCredential {
    /// The keys of the current password, then those of the old one, whether or not it is still valid.
    pub fn all_keys(&self) -> impl Iterator<Item = &ScramKeys> {
        std::iter::once(&self.keys).chain(self.old.as_ref().map(|old| &old.keys))
    }
}

impl fmt::Debug for ScramCredential {
    /// Omits the keys, which would allow guessing the password offline.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScramCredential({}, {} iterations)", self.mechanism, self.iterations)
    }
}
