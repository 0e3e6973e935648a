//! Checks plain passwords, and generates credentials for users that do not exist.

use std::num::NonZeroU32;

use bytes::Bytes;
use ring::hmac;
use vltava_model::access::{ScramCredential, ScramKeys, ScramMechanism};

use super::exchange::{LoginFailure, PasswordId, Users};
use super::password_cache::PasswordCache;
use super::scram::keys::{Hash, SaltedPassword, same};
use super::scram::{ITERATIONS, SALT_RANDOMNESS, salt};

/// Checks passwords for a whole broker.
pub struct PasswordVerifier {
    decoys: hmac::Key,
    cache: PasswordCache,
}

/// The credential against which a login is checked.
#[derive(Debug)]
pub(super) struct CredentialLookup {
    /// The user's credential, or a generated one.
    pub credential: ScramCredential,
    user_exists: bool,
}

impl CredentialLookup {
    /// The keys of the password that an existing user has proven to know. `is_proven` takes a stored key.
    pub fn admit(&self, is_proven: impl Fn(&[u8]) -> bool, name: &str) -> Result<&ScramKeys, LoginFailure> {
        match (self.user_exists, self.credential.all_keys().find(|keys| is_proven(&keys.stored))) {
            (true, Some(keys)) => Ok(keys),
            (true, None) => Err(LoginFailure::WrongPassword(name.into())),
            (false, _) => Err(LoginFailure::UnknownUser(name.into())),
        }
    }
}

impl PasswordVerifier {
    /// `cluster_secret` generates the challenges for users that do not exist. It has to be the same on every
    /// broker and after every start: otherwise such a challenge would change, while those of existing users
    /// do not. `process_key` is random and not stored.
    pub fn new(cluster_secret: &[u8], process_key: &[u8; 32]) -> Self {
        Self {
            decoys: hmac::Key::new(hmac::HMAC_SHA256, cluster_secret),
            cache: PasswordCache::new(process_key),
        }
    }

    /// Checks a plain password: it is correct if the user could log in with it by any SCRAM mechanism.
    ///
    /// Takes some milliseconds of a processor unless it is [remembered](Self::remembered), so it should not run on a
    /// runtime's worker.
    pub fn check(&self, users: &impl Users, name: &str, password: &str) -> Result<PasswordId, LoginFailure> {
        if let Some(id) = self.remembered(users, name, password) {
            return Ok(id);
        }
        let mut verdict = Err(LoginFailure::UnknownUser(name.into()));
        // Checks all mechanisms for everybody, because the time would otherwise show who exists.
        for &mechanism in ScramMechanism::ALL {
            let user = self.find(users, name, mechanism);
            let ScramCredential { salt, iterations, .. } = &user.credential;
            let rounds = NonZeroU32::new(*iterations).unwrap_or(NonZeroU32::MIN);
            let derived = SaltedPassword::derive(Hash::of(mechanism), password, salt, rounds).keys();
            match user.admit(|stored| same(&derived.stored, stored), name) {
                Ok(keys) => {
                    self.cache.add(password, mechanism, keys);
                    verdict = verdict.or(Ok(PasswordId::of(keys)));
                }
                Err(LoginFailure::UnknownUser(_)) => {}
                Err(wrong) => verdict = verdict.or(Err(wrong)),
            }
        }
        verdict
    }

    /// The password of the user, if it was checked recently and was correct. Takes microseconds.
    pub fn remembered(&self, users: &impl Users, name: &str, password: &str) -> Option<PasswordId> {
        ScramMechanism::ALL.iter().find_map(|&mechanism| {
            let credential = users.credential(name, mechanism)?;
            credential
                .all_keys()
                .find(|keys| self.cache.contains(password, mechanism, keys))
                .map(PasswordId::of)
        })
    }

    /// The user's credential, or a generated one.
    pub(super) fn find(&self, users: &impl Users, name: &str, mechanism: ScramMechanism) -> CredentialLookup {
        // Generated also for existing users, so that both cases take the same time.
        let decoy = self.decoy(name, mechanism);
        match users.credential(name, mechanism) {
            Some(credential) => CredentialLookup { credential, user_exists: true },
            None => CredentialLookup { credential: decoy, user_exists: false },
        }
    }

    /// A credential for a user that does not exist: always the same for a name, and without a known password.
    fn decoy(&self, name: &str, mechanism: ScramMechanism) -> ScramCredential {
        let tag = |mechanism| hmac::sign(&self.decoys, format!("{mechanism} {name}").as_bytes());
        // Some users have one salt for both mechanisms and others have two, so the same goes for those that do not exist.
        let [first, own] = [ScramMechanism::Sha256, mechanism].map(tag);
        let tag = if first.as_ref()[SALT_RANDOMNESS] % 2 == 0 { first } else { own };
        let seed: &[u8] = tag.as_ref();
        let mut random = [0; SALT_RANDOMNESS];
        random.copy_from_slice(&seed[..SALT_RANDOMNESS]);
        let key = Bytes::from(vec![0; Hash::of(mechanism).len()]);
        ScramCredential {
            mechanism,
            salt: salt(random),
            iterations: ITERATIONS,
            keys: ScramKeys { stored: key.clone(), server: key },
            old: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{UserTable, passwords};
    use super::*;

    #[test]
    fn a_plain_password_is_right_if_it_is_that_of_any_mechanism() {
        let mut users = UserTable::default();
        let passwords = passwords();
        users.add("alice", ScramMechanism::Sha256, "old");
        users.add("alice", ScramMechanism::Sha512, "new");
        users.add("bob", ScramMechanism::Sha512, "bob's");
        for (name, password) in [("alice", "old"), ("alice", "new"), ("bob", "bob's")] {
            assert!(passwords.check(&users, name, password).is_ok(), "{name}");
        }
        for (name, password) in [("alice", "bob's"), ("bob", "old"), ("bob", "")] {
            assert_eq!(
                passwords.check(&users, name, password),
                Err(LoginFailure::WrongPassword(name.into()))
            );
        }
        assert_eq!(passwords.check(&users, "eve", "old"), Err(LoginFailure::UnknownUser("eve".into())));
    }

    #[test]
    fn a_right_password_is_remembered_until_it_changes() {
        let mut users = UserTable::default();
        let passwords = passwords();
        users.add("alice", ScramMechanism::Sha256, "first");
        assert_eq!(passwords.remembered(&users, "alice", "first"), None);
        assert!(passwords.check(&users, "alice", "wrong").is_err());
        assert_eq!(passwords.remembered(&users, "alice", "wrong"), None);
        assert!(passwords.check(&users, "alice", "first").is_ok());
        assert!(passwords.remembered(&users, "alice", "first").is_some());

        users.add("alice", ScramMechanism::Sha256, "second");
        assert_eq!(passwords.remembered(&users, "alice", "first"), None);
        assert!(passwords.check(&users, "alice", "first").is_err());
        users = UserTable::default();
        assert!(passwords.check(&users, "alice", "first").is_err());
    }

    #[test]
    fn a_decoy_credential_is_stable_and_unique_per_user() {
        let users = UserTable::default();
        let passwords = passwords();
        let salt_of = |passwords: &PasswordVerifier, name, mechanism| {
            let found = passwords.find(&users, name, mechanism);
            assert_eq!(
                found.admit(|_| true, name).map(drop),
                Err(LoginFailure::UnknownUser(name.into())),
                "whatever is proven"
            );
            found.credential.salt
        };
        let first = salt_of(&passwords, "eve", ScramMechanism::Sha256);
        assert_eq!(
            first,
            salt_of(&PasswordVerifier::new(b"cluster", &[2; 32]), "eve", ScramMechanism::Sha256)
        );
        assert_ne!(first, salt_of(&passwords, "eva", ScramMechanism::Sha256));
        assert_ne!(first, salt_of(&PasswordVerifier::new(b"other", &[1; 32]), "eve", ScramMechanism::Sha256));
    }
}
