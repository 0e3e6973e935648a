//! ACLs, SCRAM users and quotas. Only stores them: they are enforced elsewhere.

use std::fmt;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, ordmap, ordset};
use vltava_model::Level;
use vltava_model::access::{Acl, QuotaEntity, QuotaKey, ScramCredential, ScramMechanism};
use vltava_proto::v1;

use crate::access::{acl_from_proto, credential_from_proto, mechanism_from_proto, quota_from_proto};
use crate::error::RecordError;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessImage {
    acls: OrdSet<Acl>,
    /// By name, with one credential for each mechanism, sorted. The list is never empty.
    users: OrdMap<Arc<str>, Arc<[ScramCredential]>>,
    quotas: OrdMap<(QuotaEntity, QuotaKey), Limit>,
    login_secret: Option<LoginSecret>,
    /// A copy of the cluster config, so that it changes together with the ACLs that it activates.
    pub(super) groups_claim: Option<Arc<str>>,
    /// A copy of the feature level for the same reason; `None` at the first one.
    pub(super) level: Option<Level>,
}

/// Always finite, so that `Eq` holds.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Limit(f64);

impl Eq for Limit {}

#[derive(Clone, Copy, PartialEq, Eq)]
struct LoginSecret([u8; 32]);

impl fmt::Debug for LoginSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginSecret")
    }
}

impl AccessImage {
    /// The limit on ACLs, on users and on quotas, each counted separately.
    pub const ENTRIES_MAX: usize = 100_000;

    /// All ACLs, sorted.
    pub fn acls(&self) -> impl Iterator<Item = &Acl> {
        self.acls.iter()
    }

    /// The ACLs that only one of two images has. Visits only the differences.
    pub fn acls_changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a Acl> {
        before.acls.diff(&self.acls).map(|change| match change {
            ordset::DiffItem::Add(acl) | ordset::DiffItem::Remove(acl) => acl,
        })
    }

    /// The quotas that were set, changed or removed since an earlier image. Visits only the differences.
    pub fn quotas_changed_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = &'a (QuotaEntity, QuotaKey)> {
        before.quotas.diff(&self.quotas).map(|change| match change {
            ordmap::DiffItem::Add(quota, _)
            | ordmap::DiffItem::Remove(quota, _)
            | ordmap::DiffItem::Update { new: (quota, _), .. } => quota,
        })
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        self.acls.contains(acl)
    }

    pub fn acl_count(&self) -> usize {
        self.acls.len()
    }

    pub fn credential(&self, name: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.credentials(name).iter().find(|credential| credential.mechanism == mechanism)
    }

    /// A user's credentials, sorted by mechanism; empty for an unknown user.
    pub fn credentials(&self, name: &str) -> &[ScramCredential] {
        self.users.get(name).map_or(&[], |credentials| &**credentials)
    }

    /// Each credential with its user, by name and mechanism.
    pub fn users(&self) -> impl Iterator<Item = (&str, &ScramCredential)> {
        self.users
            .iter()
            .flat_map(|(name, credentials)| credentials.iter().map(|credential| (&**name, credential)))
    }

    pub fn user_count(&self) -> usize {
        self.users.len()
    }

    /// All quotas, in order.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaEntity, QuotaKey, f64)> {
        self.quotas.iter().map(|((entity, key), limit)| (entity, *key, limit.0))
    }

    pub fn quota(&self, entity: &QuotaEntity, key: QuotaKey) -> Option<f64> {
        self.quotas.get(&(entity.clone(), key)).map(|limit| limit.0)
    }

    pub fn quota_count(&self) -> usize {
        self.quotas.len()
    }

    /// `None` while the ACLs of groups have no effect.
    pub fn groups_claim(&self) -> Option<&Arc<str>> {
        self.groups_claim.as_ref()
    }

    pub fn level(&self) -> Level {
        self.level.unwrap_or(Level::FIRST)
    }

    /// A secret shared by all nodes and nobody else; generated with the first user.
    pub fn login_secret(&self) -> Option<&[u8; 32]> {
        self.login_secret.as_ref().map(|secret| &secret.0)
    }

    pub(super) fn replay_acl(&mut self, record: &v1::Acl) -> Result<(), RecordError> {
        let acl = acl_from_proto(record)?;
        if self.acls.contains(&acl) {
            return Err(RecordError::Exists(format!("the ACL `{acl}`")));
        }
        self.acls.insert(acl);
        Ok(())
    }

    pub(super) fn replay_acl_removed(&mut self, record: &v1::Acl) -> Result<(), RecordError> {
        let acl = acl_from_proto(record)?;
        match self.acls.remove(&acl) {
            Some(_) => Ok(()),
            None => Err(RecordError::Missing(format!("the ACL `{acl}`"))),
        }
    }

    pub(super) fn replay_scram(&mut self, record: &v1::ScramRecord) -> Result<(), RecordError> {
        let (name, credential) = credential_from_proto(record)?;
        if credential.old.is_some() && self.level() < Level::PASSWORD_ROTATION {
            let what = "an old password";
            return Err(RecordError::TooEarly { what, needs: Level::PASSWORD_ROTATION, level: self.level() });
        }
        let mut credentials = self.other_credentials(&name, credential.mechanism);
        credentials.push(credential);
        credentials.sort_by_key(|credential| credential.mechanism);
        self.users.insert(name, credentials.into());
        Ok(())
    }

    pub(super) fn replay_scram_removed(
        &mut self,
        record: &v1::ScramRemovedRecord,
    ) -> Result<(), RecordError> {
        let mechanism = mechanism_from_proto(record.mechanism)?;
        if self.credential(&record.name, mechanism).is_none() {
            return Err(RecordError::Missing(format!("a password of {} for {mechanism}", record.name)));
        }
        let remaining = self.other_credentials(&record.name, mechanism);
        if remaining.is_empty() {
            self.users.remove(record.name.as_str());
        } else {
            self.users.insert(record.name.as_str().into(), remaining.into());
        }
        Ok(())
    }

    /// A user's credentials for all other mechanisms.
    fn other_credentials(&self, name: &str, mechanism: ScramMechanism) -> Vec<ScramCredential> {
        let credentials = self.credentials(name).iter();
        credentials.filter(|credential| credential.mechanism != mechanism).cloned().collect()
    }

    pub(super) fn replay_quota(&mut self, record: &v1::QuotaRecord) -> Result<(), RecordError> {
        let (entity, key, value) = quota_from_proto(record)?;
        match value {
            Some(value) => self.quotas.insert((entity, key), Limit(value)),
            None => self.quotas.remove(&(entity, key)),
        };
        Ok(())
    }

    pub(super) fn replay_login_secret(&mut self, record: &v1::LoginSecretRecord) -> Result<(), RecordError> {
        if self.login_secret.is_some() {
            return Err(RecordError::Exists("the login secret".into()));
        }
        let secret =
            <[u8; 32]>::try_from(&*record.secret).map_err(|_| RecordError::Malformed("login secret"))?;
        self.login_secret = Some(LoginSecret(secret));
        Ok(())
    }
}
