//! Decides which ACLs `sync-access` adds and removes, so that no change grants access that the source denies.

use std::collections::BTreeSet;

use vltava_metadata::access::{acl_from_proto, canonical_host};
use vltava_model::access::acl::ANY;
use vltava_model::access::{Acl, AclOperation, PatternType, Permission};
use vltava_proto::v1;

use crate::verify::Findings;

const USER_PREFIX: &str = "User:";
const EVERYBODY: &str = "User:*";

#[derive(Default)]
pub struct SourceAcls {
    pub supported: BTreeSet<Acl>,
    /// Describes each entry that has no equivalent in Vltava.
    pub unsupported: Vec<String>,
    /// For each unsupported Deny ACL, one that covers whatever it may deny.
    unenforced_denials: Vec<Acl>,
}

#[derive(Default)]
pub struct AclPlan {
    pub added: Vec<Acl>,
    pub removed: Vec<Acl>,
    /// Describes each change that is left out because it could widen access.
    pub withheld: Vec<String>,
}

impl SourceAcls {
    pub fn insert(&mut self, entry: v1::Acl) {
        let reason = match acl_from_proto(&entry) {
            Ok(acl) if acl.host.contains(['/', '%']) && canonical_host(&acl.host).is_none() => {
                format!("ACL {acl}: address ranges and scopes are not supported")
            }
            Ok(acl) if acl.permission == Permission::Deny && !acl.principal.starts_with(USER_PREFIX) => {
                format!("ACL {acl}: only principals of type User can be denied")
            }
            Ok(acl) => {
                self.supported.insert(acl);
                return;
            }
            Err(error) => format!("ACL of {} on {}: {error}", entry.principal, entry.name),
        };
        self.unsupported.push(reason);
        self.unenforced_denials.extend(covering_acl(entry).filter(|acl| acl.permission == Permission::Deny));
    }

    /// `is_open` says whether this cluster has `allow.everyone.if.no.acl.found=true`.
    pub fn plan(&self, local: &BTreeSet<Acl>, prunes: bool, is_open: bool) -> AclPlan {
        let mut plan = AclPlan::default();
        for acl in self.supported.difference(local) {
            if acl.permission == Permission::Allow && self.overlaps_unenforced_denial(acl) {
                plan.withheld.push(format!(
                    "ACL {acl}: an unsupported Deny ACL limits it at the source; add a narrower one with `vltava acls add`"
                ));
            } else {
                plan.added.push(acl.clone());
            }
        }
        if !prunes {
            return plan;
        }
        let remaining: Vec<&Acl> = local.intersection(&self.supported).chain(&plan.added).collect();
        for acl in local.difference(&self.supported) {
            if acl.permission == Permission::Deny && self.overlaps_unenforced_denial(acl) {
                plan.withheld.push(format!("removing ACL {acl}: it may replace an unsupported Deny ACL"));
            } else if is_open && !remaining.iter().any(|other| covers_resources(other, acl)) {
                plan.withheld.push(format!(
                    "removing ACL {acl}: allow.everyone.if.no.acl.found would open the resource; if you want that, run `vltava acls remove`"
                ));
            } else {
                plan.removed.push(acl.clone());
            }
        }
        // An Allow ACL that stays still needs the Deny ACLs that limit it.
        let removed: BTreeSet<Acl> = plan.removed.iter().cloned().collect();
        let kept: Vec<&Acl> = local
            .difference(&self.supported)
            .filter(|acl| acl.permission == Permission::Allow && !removed.contains(*acl))
            .collect();
        let needed = plan.removed.extract_if(.., |acl| {
            acl.permission == Permission::Deny && kept.iter().any(|allow| overlaps(acl, allow))
        });
        plan.withheld.extend(needed.map(|acl| format!("removing ACL {acl}: it limits an ACL that is kept")));
        plan
    }

    pub fn compare(&self, local: &BTreeSet<Acl>) -> Findings {
        let missing = self
            .supported
            .difference(local)
            .map(|acl| format!("ACL {acl} is missing here: run `vltava mirror sync-access`"));
        let surplus = local
            .difference(&self.supported)
            .map(|acl| format!("ACL {acl} exists only here: `vltava mirror sync-access --prune` removes it"));
        Findings {
            identical: self.supported.intersection(local).count() as u64,
            differences: missing.chain(surplus).collect(),
            not_compared: self.unsupported.clone(),
            ..Findings::default()
        }
    }

    fn overlaps_unenforced_denial(&self, acl: &Acl) -> bool {
        self.unenforced_denials.iter().any(|denial| overlaps(denial, acl))
    }
}

/// Replaces the unsupported parts with wildcards. `None` if the resource type or the operation does not exist here.
fn covering_acl(mut entry: v1::Acl) -> Option<Acl> {
    ANY.clone_into(&mut entry.host);
    if !entry.principal.starts_with(USER_PREFIX) {
        EVERYBODY.clone_into(&mut entry.principal);
    }
    let any_name =
        v1::Acl { pattern: PatternType::Literal.number().into(), name: ANY.to_owned(), ..entry.clone() };
    acl_from_proto(&entry).or_else(|_| acl_from_proto(&any_name)).ok()
}

/// Whether both may apply to one request, from any host.
fn overlaps(denial: &Acl, other: &Acl) -> bool {
    let has_common_principal =
        denial.principal == other.principal || [&*denial.principal, &*other.principal].contains(&EVERYBODY);
    // Other operations imply the two that describe.
    let has_common_operation = [denial.operation, AclOperation::All].contains(&other.operation)
        || matches!(
            denial.operation,
            AclOperation::All | AclOperation::Describe | AclOperation::DescribeConfigs
        );
    has_common_principal
        && has_common_operation
        && (covers_resources(denial, other) || covers_resources(other, denial))
}

fn covers_resources(wide: &Acl, narrow: &Acl) -> bool {
    let is_single = |acl: &Acl| acl.pattern == PatternType::Literal && &*acl.name != ANY;
    wide.resource == narrow.resource && wide.names(&narrow.name) && (is_single(narrow) || !is_single(wide))
}

#[cfg(test)]
pub(super) mod tests {
    use vltava_metadata::access::acl_to_proto;
    use vltava_model::access::Permission::{Allow, Deny};
    use vltava_model::access::ResourceType;

    use super::*;

    pub fn acl(permission: Permission, principal: &str, prefix: &str) -> Acl {
        Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Prefixed,
            name: prefix.into(),
            principal: principal.into(),
            host: ANY.into(),
            operation: AclOperation::Read,
            permission,
        }
    }

    #[test]
    fn an_allow_is_not_copied_without_the_deny_that_limits_it() {
        let denial = acl_to_proto(&acl(Deny, "User:eve", "pay"));
        let unrelated = Acl { operation: AclOperation::Write, ..acl(Allow, "User:eve", "pay") };
        for unsupported in [
            v1::Acl { host: "10.0.0.0/8".to_owned(), ..denial.clone() },
            v1::Acl { principal: "Group:guests".to_owned(), ..denial.clone() },
            v1::Acl { pattern: 99, ..denial },
        ] {
            let mut source = SourceAcls::default();
            source.insert(unsupported);
            source.supported.extend([
                acl(Allow, EVERYBODY, "p"),
                acl(Allow, "User:eve", "payroll"),
                unrelated.clone(),
            ]);
            let plan = source.plan(&BTreeSet::from([acl(Deny, "User:eve", "pay")]), true, false);
            assert_eq!((plan.added, plan.removed, plan.withheld.len()), (vec![unrelated.clone()], vec![], 3));
        }
    }

    #[test]
    fn missing_and_revoked_acls_are_differences() {
        let mut source = SourceAcls::default();
        source.supported.extend([acl(Allow, "User:alice", "pay"), acl(Deny, "User:eve", "pay")]);
        source.insert(acl_to_proto(&acl(Deny, "Group:guests", "pay")));
        let findings = source.compare(&[acl(Allow, "User:alice", "pay"), acl(Allow, "User:bob", "p")].into());
        assert_eq!((findings.identical, findings.differences.len(), findings.not_compared.len()), (1, 2, 1));
    }

    #[test]
    fn pruning_opens_no_resource() {
        let mut source = SourceAcls::default();
        source.supported.insert(acl(Allow, "User:alice", "pay"));
        let covered = acl(Allow, "User:bob", "payroll");
        let local =
            BTreeSet::from([covered.clone(), acl(Allow, "User:eve", "p"), acl(Deny, "User:eve", "pay")]);
        assert_eq!(source.plan(&local, true, true).removed, [covered]);
        assert_eq!(source.plan(&local, true, false).removed.len(), 3);
    }
}
