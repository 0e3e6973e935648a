//! Decisions by access control lists, with the rules of Kafka's `StandardAuthorizer`:
//!
//! 1. A super user may do everything.
//! 2. An entry applies to a request if its resource, principal, host and operation match. Entries that deny
//!    have precedence over those that allow.
//! 3. If no entry names the resource, for any principal, `allow.everyone.if.no.acl.found` decides. Otherwise
//!    the request is refused unless an entry allows it.
//!
//! The permission to read, write, delete or alter includes the permission to describe, and that to alter
//! configs includes the one to describe them. A denial has no such effect.
//!
//! | module | holds |
//! |---|---|
//! | `index` | the entries by caller and name, so that a decision reads only those that concern it |

mod index;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use vltava_model::access::acl::GROUP_PREFIX;
use vltava_model::access::{Acl, AclOperation, PatternType, Permission, ResourceType};

use self::index::{AclIndex, Patterns};
use crate::principal::Principal;

/// The configuration of the authorizer.
#[derive(Clone, Default, Debug)]
pub struct AuthorizerSettings {
    /// Whether access control is enabled: `authorizer.class.name` is set.
    pub enabled: bool,
    /// `super.users`
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_if_no_acl: bool,
}

/// Decides by access control lists. Copying it, and changing an entry, do not depend on the number of entries.
#[derive(Clone, Debug)]
pub struct Authorizer {
    settings: AuthorizerSettings,
    resources: BTreeMap<ResourceType, AclIndex>,
    group_denials: usize,
}

/// What has happened to an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclChange {
    Added,
    Removed,
}

impl AclChange {
    fn count(self, entries: &mut usize) {
        match self {
            Self::Added => *entries += 1,
            Self::Removed => *entries -= 1,
        }
    }
}

/// The principals whose ACLs apply to a request.
#[derive(Clone, Copy)]
pub struct Requester<'a> {
    pub user: &'a Principal,
    /// `None` for a token that does not list them.
    pub groups: Option<&'a [Principal]>,
}

impl<'a> From<&'a Principal> for Requester<'a> {
    fn from(user: &'a Principal) -> Self {
        Self { user, groups: Some(&[]) }
    }
}

/// Whether a request is allowed, and why.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decision<'a> {
    pub allowed: bool,
    pub reason: DecisionReason<'a>,
}

/// The reason for a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecisionReason<'a> {
    /// There is no authorizer, so everybody may do everything.
    Disabled,
    /// The principal is one of `super.users`.
    SuperUser,
    /// This entry decided.
    Acl(&'a Acl),
    /// No entry names the resource, so `allow.everyone.if.no.acl.found` decided.
    NoAcl,
    /// Some entry names the resource, but none allows the request.
    NotAllowed,
    /// The user could be in a group that is denied.
    UnknownGroups,
}

impl fmt::Display for DecisionReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disabled => f.write_str("access control is disabled"),
            Self::SuperUser => f.write_str("the principal is a super user"),
            Self::Acl(acl) => acl.fmt(f),
            Self::NoAcl => f.write_str("no ACL names the resource"),
            Self::NotAllowed => f.write_str("no ACL allows it"),
            Self::UnknownGroups => {
                f.write_str("its token lists no groups, and an ACL denies access to a group")
            }
        }
    }
}

impl Authorizer {
    /// Builds an index of all entries.
    pub fn new(settings: AuthorizerSettings, acls: impl IntoIterator<Item = Acl>) -> Self {
        let mut authorizer = Self { settings, resources: BTreeMap::new(), group_denials: 0 };
        acls.into_iter().for_each(|acl| authorizer.apply(AclChange::Added, &acl));
        authorizer
    }

    /// # Panics
    /// If a removed entry was not added before.
    pub fn apply(&mut self, change: AclChange, acl: &Acl) {
        if acl.permission == Permission::Deny && acl.principal.starts_with(GROUP_PREFIX) {
            change.count(&mut self.group_denials);
        }
        self.resources.entry(acl.resource).or_default().apply(change, acl);
    }

    pub fn has_group_denial(&self) -> bool {
        self.settings.enabled && self.group_denials > 0
    }

    /// Whether `requester` on `host` may do `operation` on the resource `name`.
    pub fn decide(
        &self,
        requester: Requester<'_>,
        host: IpAddr,
        operation: AclOperation,
        resource: ResourceType,
        name: &str,
    ) -> Decision<'_> {
        if let Some(decision) = self.for_all_resources(requester) {
            return decision;
        }
        let Some(index) = self.resources.get(&resource) else { return self.without_acl() };
        let mut allowing = None;
        let candidates = index.callers(requester, host).flat_map(|patterns| patterns.matching(name));
        for acl in candidates.filter(|acl| applies_to(acl, operation)) {
            match acl.permission {
                Permission::Deny => return Decision { allowed: false, reason: DecisionReason::Acl(acl) },
                Permission::Allow => allowing = allowing.or(Some(acl)),
            }
        }
        match allowing {
            Some(acl) => Decision { allowed: true, reason: DecisionReason::Acl(acl) },
            None if index.names(name) => Decision { allowed: false, reason: DecisionReason::NotAllowed },
            None => self.without_acl(),
        }
    }

    /// Whether `requester` on `host` may do `operation` on at least one resource of the type, whether it
    /// exists or not. Idempotent producers need [`AclOperation::Write`] on any topic.
    ///
    /// An entry that allows counts unless everything that it names is denied: `ab` by the prefix `a`, but not
    /// by `abc`.
    pub fn decide_any(
        &self,
        requester: Requester<'_>,
        host: IpAddr,
        operation: AclOperation,
        resource: ResourceType,
    ) -> Decision<'_> {
        if let Some(decision) = self.for_all_resources(requester) {
            return decision;
        }
        let Some(index) = self.resources.get(&resource) else { return self.without_acl() };
        if self.settings.allow_if_no_acl && !index.names_all() {
            return self.without_acl();
        }
        let callers: Vec<&Patterns> = index.callers(requester, host).collect();
        let denies = |acl: &Acl| acl.permission == Permission::Deny && applies_to(acl, operation);
        let denied = |allowing: &Acl| {
            let pattern = allowing.pattern;
            let name = &*allowing.name;
            callers.iter().any(|patterns| match pattern {
                _ if index::is_for_all(allowing) => patterns.matching_prefix("").any(denies),
                PatternType::Literal => patterns.matching(name).any(denies),
                PatternType::Prefixed => patterns.matching_prefix(name).any(denies),
            })
        };
        let allowing = callers
            .iter()
            .flat_map(|patterns| patterns.all())
            .filter(|acl| acl.permission == Permission::Allow && applies_to(acl, operation))
            .find(|acl| !denied(acl));
        match allowing {
            Some(acl) => Decision { allowed: true, reason: DecisionReason::Acl(acl) },
            None => Decision { allowed: false, reason: DecisionReason::NotAllowed },
        }
    }

    /// The decision, if it does not depend on the request.
    fn for_all_resources(&self, requester: Requester<'_>) -> Option<Decision<'static>> {
        if !self.settings.enabled {
            Some(Decision { allowed: true, reason: DecisionReason::Disabled })
        } else if self.settings.super_users.contains(requester.user) {
            Some(Decision { allowed: true, reason: DecisionReason::SuperUser })
        } else if self.group_denials > 0 && requester.groups.is_none() {
            Some(Decision { allowed: false, reason: DecisionReason::UnknownGroups })
        } else {
            None
        }
    }

    fn without_acl(&self) -> Decision<'static> {
        Decision { allowed: self.settings.allow_if_no_acl, reason: DecisionReason::NoAcl }
    }
}

/// Whether an entry applies to an operation.
fn applies_to(acl: &Acl, requested: AclOperation) -> bool {
    use AclOperation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    acl.operation == requested
        || acl.operation == All
        || acl.permission == Permission::Allow
            && match requested {
                Describe => matches!(acl.operation, Read | Write | Delete | Alter),
                DescribeConfigs => acl.operation == AlterConfigs,
                _ => false,
            }
}
