//! `Debug` for messages that contain keys. It omits them, because logs are widely readable.

use std::fmt;

use crate::v1::{LoginSecretRecord, OldPassword, ScramRecord};

impl fmt::Debug for ScramRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramRecord")
            .field("name", &self.name)
            .field("mechanism", &self.mechanism())
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for OldPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OldPassword").field("valid_until_ms", &self.valid_until_ms).finish_non_exhaustive()
    }
}

impl fmt::Debug for LoginSecretRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginSecretRecord").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::v1::metadata_record::Record;
    use crate::v1::{AlterUsersRequest, MetadataRecord, ScramMechanism};

    #[test]
    fn no_message_shows_the_keys_in_it() {
        let key = || Bytes::from_static(b"key");
        let scram = ScramRecord {
            name: "alice".into(),
            mechanism: ScramMechanism::Sha256.into(),
            salt: key(),
            iterations: 4096,
            stored_key: key(),
            server_key: key(),
            old: None,
        };
        let old = OldPassword { valid_until_ms: 1, stored_key: key(), server_key: key() };
        let request = AlterUsersRequest { set: vec![scram], ..AlterUsersRequest::default() };
        let secret = Record::LoginSecret(LoginSecretRecord { secret: key() });
        let shown = format!("{request:?} {old:?} {:?}", MetadataRecord { record: Some(secret) });
        assert!(shown.contains("alice") && shown.contains("4096"), "{shown}");
        assert!(!shown.contains("key"), "{shown}");
    }
}
