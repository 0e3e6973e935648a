//! The users in a node's config file, which one listener accepts in addition to the cluster's users.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use vltava_metadata::AccessImage;
use vltava_model::access::{ScramCredential, ScramMechanism};
use vltava_security::sasl;

/// Clones share the credentials.
#[derive(Clone, Default)]
pub struct ConfiguredUsers(Arc<BTreeMap<String, Vec<ScramCredential>>>);

impl ConfiguredUsers {
    /// Takes a credential for each mechanism by user name.
    pub fn new(credentials: BTreeMap<String, Vec<ScramCredential>>) -> Self {
        Self(Arc::new(credentials))
    }

    pub(crate) fn has_password(&self, name: &str, password: &sasl::PasswordId) -> bool {
        self.0.get(name).into_iter().flatten().any(|credential| password.is_of(&credential.keys))
    }
}

impl fmt::Debug for ConfiguredUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// All users who can authenticate on a listener. As in Kafka, a user who is both configured and stored has the
/// configured password for PLAIN, and the stored one for SCRAM.
pub(crate) struct ListenerUsers<'a> {
    pub stored: &'a AccessImage,
    pub configured: &'a ConfiguredUsers,
    pub is_plain: bool,
    pub now_ms: i64,
}

impl sasl::Users for ListenerUsers<'_> {
    fn credential(&self, name: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        let configured =
            self.configured.0.get(name).and_then(|all| all.iter().find(|it| it.mechanism == mechanism));
        let stored = self.stored.credential(name, mechanism);
        let mut credential =
            if self.is_plain { configured.or(stored) } else { stored.or(configured) }?.clone();
        credential.old.take_if(|old| old.valid_until_ms <= self.now_ms);
        Some(credential)
    }
}
