//! The access rules of one broker or controller: fixed settings, and what the metadata says, which changes.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use vltava_metadata::AccessImage;
use vltava_model::Level;
use vltava_model::access::acl::GROUP_PREFIX;
use vltava_model::access::{Acl, AclHost};
use vltava_security::acls::{self, AclChange, Authorizer, Decision, DecisionReason, Requester};
use vltava_security::principal::Principal;
use vltava_security::quotas::{QuotaLimits, Windows};
use vltava_security::sasl::PasswordVerifier;
use vltava_security::sasl::claims::GroupsClaim;

use crate::audit::Audit;
use crate::issuer::Issuer;
use crate::logins::Logins;
use crate::password_uses::PasswordUses;
use crate::quotas::Usage;
use crate::{Caller, Operation, Resource};

/// The configuration of access control. By default there is no security.
#[derive(Clone, Default, Debug)]
pub struct AccessSettings {
    /// Settings of the authorizer.
    pub acls: acls::AuthorizerSettings,
    /// The identity providers of all listeners.
    pub issuers: Vec<Arc<Issuer>>,
    /// `connections.max.reauth.ms`: how long a login is good for.
    pub session_max: Option<Duration>,
    /// Whether the audit log also shows allowed requests.
    pub audit_allowed: bool,
    /// The time windows over which quotas are measured.
    pub quota_windows: Windows,
}

vltava_model::send_and_sync! {
    /// Decides who may log in, and what a caller may do.
    pub struct Access {
        pub(crate) settings: AccessSettings,
        /// Whether the callers with these rules are this node itself.
        is_node: bool,
        rules: ArcSwap<Rules>,
        pub(crate) audit: Arc<Audit>,
        pub(crate) logins: Logins,
        pub(crate) password_uses: PasswordUses,
        pub(crate) usage: Usage,
    }
}

/// The metadata's part of the rules, prepared for lookups. Replaced as a whole.
pub(crate) struct Rules {
    /// Whether any metadata has arrived. Until then no refusal may be final, or a restart of the node would
    /// make clients give up.
    pub has_metadata: bool,
    pub image: Arc<AccessImage>,
    pub authorizer: Authorizer,
    /// `None` while the ACLs of groups have no effect.
    pub groups_claim: Option<GroupsClaim>,
    pub passwords: Arc<PasswordVerifier>,
    /// `None` if there are no quotas, so that no request takes a lock for them.
    pub limits: Option<QuotaLimits>,
}

/// A decision with its reason, for administrators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExplainedDecision {
    pub allowed: bool,
    pub reason: String,
    /// The access control entry that decided, if there is one.
    pub acl: Option<Acl>,
}

/// Counters since the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct AccessCounters {
    /// Successful logins. Each call with a password or a token counts as one.
    pub logins: u64,
    pub refused_logins: u64,
    /// Requests that were refused for lack of permission.
    pub refused_requests: u64,
}

impl Access {
    /// Until the first call of [`Self::apply_metadata`], only super users and users with tokens are admitted.
    /// All others are told to try again.
    pub fn new(settings: AccessSettings) -> Arc<Self> {
        Self::build(settings, rand::random(), false)
    }

    /// Without access control: everybody may do everything.
    pub fn open() -> Arc<Self> {
        Self::new(AccessSettings::default())
    }

    /// The rules for [`Caller::node`]. Nobody logs in with them, so their key is no secret.
    pub(crate) fn for_node() -> Arc<Self> {
        Self::build(AccessSettings::default(), [0; 32], true)
    }

    /// Rules that allow nothing and accept no login.
    pub(crate) fn closed() -> Arc<Self> {
        let acls = acls::AuthorizerSettings { enabled: true, ..acls::AuthorizerSettings::default() };
        let access = Self::build(AccessSettings { acls, ..AccessSettings::default() }, [0; 32], false);
        access.apply_metadata(&Arc::default());
        access
    }

    fn build(settings: AccessSettings, process_key: [u8; 32], is_node: bool) -> Arc<Self> {
        let logins = Logins::new(process_key);
        // Entries may exist although none is known yet.
        let acls = acls::AuthorizerSettings { allow_if_no_acl: false, ..settings.acls.clone() };
        let rules = Rules {
            has_metadata: false,
            image: Arc::default(),
            authorizer: Authorizer::new(acls, []),
            groups_claim: None,
            passwords: Arc::new(logins.passwords(None)),
            limits: None,
        };
        Arc::new(Self {
            is_node,
            rules: ArcSwap::from_pointee(rules),
            audit: Arc::new(Audit::new(settings.audit_allowed)),
            logins,
            password_uses: PasswordUses::default(),
            usage: Usage::new(settings.quota_windows),
            settings,
        })
    }

    /// Applies new metadata, at a cost that depends on what has changed. Only one task may call it.
    pub fn apply_metadata(&self, image: &Arc<AccessImage>) {
        let before = self.rules.load();
        if before.has_metadata && Arc::ptr_eq(&before.image, image) {
            return;
        }
        let level = image.level();
        let authorizer = if before.has_metadata && before.image.level() == level {
            let mut authorizer = before.authorizer.clone();
            for acl in image.acls_changed_since(&before.image) {
                let change = if image.contains(acl) { AclChange::Added } else { AclChange::Removed };
                authorizer.apply(change, &as_enforced(acl, level));
            }
            authorizer
        } else {
            Authorizer::new(self.settings.acls.clone(), image.acls().map(|acl| as_enforced(acl, level)))
        };
        let has_denial = authorizer.has_group_denial();
        let groups_claim = image.groups_claim().map(|name| GroupsClaim { name: name.clone(), has_denial });
        let passwords = if before.image.login_secret() == image.login_secret() {
            before.passwords.clone()
        } else {
            Arc::new(self.logins.passwords(image.login_secret()))
        };
        let mut limits = before.limits.clone().unwrap_or_default();
        for (entity, key) in image.quotas_changed_since(&before.image) {
            limits.set(entity.clone(), *key, image.quota(entity, *key));
        }
        let limits = (image.quota_count() > 0).then_some(limits);
        self.rules.store(Arc::new(Rules {
            has_metadata: true,
            image: image.clone(),
            authorizer,
            groups_claim,
            passwords,
            limits,
        }));
        self.password_uses.apply_metadata(image);
    }

    /// Whether there is an authorizer. Without one, everybody may do everything.
    pub fn is_enabled(&self) -> bool {
        self.settings.acls.enabled
    }

    /// Whether a principal may do something, and why, for administrators. Nothing is logged.
    pub fn explain(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: &Resource<'_>,
    ) -> ExplainedDecision {
        let rules = self.rules();
        let Decision { allowed, reason } =
            rules.authorizer.decide(principal.into(), host, operation, resource.kind(), resource.name());
        let acl = match reason {
            DecisionReason::Acl(acl) => Some(acl.clone()),
            _ => None,
        };
        ExplainedDecision { allowed, reason: reason.to_string(), acl }
    }

    pub fn issuers(&self) -> &[Arc<Issuer>] {
        &self.settings.issuers
    }

    /// It includes those that the command line of release 0.5.0 stored for `User:Group:NAME`.
    pub fn inactive_group_acls(&self) -> usize {
        let image = self.rules().image.clone();
        let is_inactive = |acl: &&Acl| match acl.principal.strip_prefix("User:") {
            Some(name) => name.starts_with(GROUP_PREFIX),
            None => acl.principal.starts_with(GROUP_PREFIX) && image.groups_claim().is_none(),
        };
        image.acls().filter(is_inactive).count()
    }

    /// Counts the ACLs whose host or type of principal no client can have.
    pub fn unmatchable_acls(&self) -> usize {
        let image = self.rules().image.clone();
        let is_matchable = |acl: &Acl| {
            let has_known_type =
                acl.principal.starts_with("User:") || acl.principal.starts_with(GROUP_PREFIX);
            has_known_type && AclHost::parse(&as_enforced(acl, image.level()).host).is_some()
        };
        image.acls().filter(|acl| !is_matchable(acl)).count()
    }

    /// The counters for `/metrics`.
    pub fn counters(&self) -> AccessCounters {
        let (logins, refused_logins) = self.logins.counts();
        AccessCounters { logins, refused_logins, refused_requests: self.audit.refused_count() }
    }

    pub(crate) fn rules(&self) -> Guard<Arc<Rules>> {
        self.rules.load()
    }

    pub(crate) fn is_node(&self) -> bool {
        self.is_node
    }
}

/// Until an upgrade is finalized, a subnet matches nobody, as on the nodes that still run the previous release.
fn as_enforced(acl: &Acl, level: Level) -> Acl {
    match level < Level::ACL_SUBNETS && AclHost::is_subnet(&acl.host) {
        true => Acl { host: Arc::default(), ..acl.clone() },
        false => acl.clone(),
    }
}

impl Rules {
    pub fn decide(&self, caller: &Caller, operation: Operation, resource: &Resource<'_>) -> Decision<'_> {
        self.with_groups(caller, |requester| {
            self.authorizer.decide(requester, caller.host, operation, resource.kind(), resource.name())
        })
    }

    pub fn with_groups<T>(&self, caller: &Caller, decide: impl FnOnce(Requester<'_>) -> T) -> T {
        match caller.groups.as_ref().zip(self.groups_claim.as_ref()) {
            Some((groups, claim)) => {
                decide(Requester { user: &caller.principal, groups: groups.in_claim(claim).as_deref() })
            }
            None => decide(Requester::from(&caller.principal)),
        }
    }
}

impl fmt::Debug for Access {
    /// Omits users and secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("settings", &self.settings).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::ErrorClass;
    use vltava_model::access::{Permission, ResourceType};

    use super::*;
    use crate::caller::UNKNOWN_HOST;
    use crate::testing::{access, allow, caller, image, image_at};
    use crate::{authorise, may};

    #[test]
    fn a_new_image_applies_at_once() {
        let entry = allow("User:alice", Operation::Read, ResourceType::Topic, "orders");
        let (orders, access) = (Resource::Topic("orders"), access(&[]));
        let alice = caller(&access, "alice");
        assert!(authorise(&alice, Operation::Read, &orders).is_err());
        access.apply_metadata(&image(&[entry], &[], &[]));
        assert_eq!(authorise(&alice, Operation::Read, &orders), Ok(()));
        access.apply_metadata(&image(&[], &[], &[]));
        assert!(!may(&alice, Operation::Read, &orders));
        assert_eq!(access.counters().refused_requests, 1, "lists refuse nothing");
    }

    #[test]
    fn a_stored_subnet_takes_effect_when_the_upgrade_is_finalized() {
        let allowed = allow("User:alice", Operation::Read, ResourceType::Topic, "orders");
        let denied = |host: &str| Acl { permission: Permission::Deny, host: host.into(), ..allowed.clone() };
        let misspelt = Acl { principal: "user:alice".into(), ..denied("*") };
        let acls = [allowed.clone(), denied("10.0.0.0/8"), denied("a.example"), misspelt];
        let access = access(&[]);
        for (level, is_allowed, unmatchable) in [(Level::LOWEST, true, 3), (Level::ACL_SUBNETS, false, 2)] {
            access.apply_metadata(&image_at(level, &acls, &[], &[]));
            assert_eq!(
                may(&caller(&access, "alice"), Operation::Read, &Resource::Topic("orders")),
                is_allowed
            );
            assert_eq!(access.unmatchable_acls(), unmatchable);
        }
    }

    #[test]
    fn refusals_are_retriable_until_metadata_arrives() {
        let super_users = [Principal::user("root")].into();
        let acls = acls::AuthorizerSettings { enabled: true, super_users, allow_if_no_acl: true };
        let access = Access::new(AccessSettings { acls, ..AccessSettings::default() });
        let resources = [Resource::Topic("orders"), Resource::Group("workers"), Resource::Cluster];
        let check = |name, resource| authorise(&caller(&access, name), Operation::Read, &resource);
        for resource in resources {
            let refusal = check("alice", resource).unwrap_err();
            assert_ne!(refusal.code.class(), ErrorClass::GiveUp, "{refusal}");
            assert_eq!(check("root", resource), Ok(()));
        }
        assert_eq!(access.counters().refused_requests, 0);
        access.apply_metadata(&image(&[], &[], &[]));
        assert!(resources.into_iter().all(|resource| check("alice", resource).is_ok()));
    }

    #[test]
    fn an_administrator_learns_which_entry_decides() {
        let entry = allow("User:alice", Operation::Read, ResourceType::Topic, "orders");
        let access = access(std::slice::from_ref(&entry));
        let explain = |name: &str, resource| {
            access.explain(&Principal::user(name), UNKNOWN_HOST, Operation::Describe, &resource)
        };
        let reason = "Allow User:alice Read on Topic orders (Literal) from *".into();
        let by_entry = ExplainedDecision { allowed: true, reason, acl: Some(entry) };
        assert_eq!(explain("alice", Resource::Topic("orders")), by_entry);
        let refused = ExplainedDecision { allowed: false, reason: "no ACL allows it".into(), acl: None };
        assert_eq!(explain("bob", Resource::Topic("orders")), refused);
    }
}
