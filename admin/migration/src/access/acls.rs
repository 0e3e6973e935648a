//! Decides which ACLs `sync-access` adds and removes, so that no change grants access that the source denies.

use std::collections::BTreeSet;

use vltava_metadata::access::acl_from_proto;
use vltava_model::access::acl::{ANY, GROUP_PREFIX};
use vltava_model::access::{Acl, AclHost, AclOperation, PatternType, Permission};
use vltava_model::configs::table::GROUPS_CLAIM;
use vltava_proto::v1;

use crate::verify::Findings;

const USER_PREFIX: &str = "User:";
const EVERYBODY: &str = "User:*";

/// The settings that decide which of a cluster's ACLs have an effect.
#[derive(Clone, Default, Debug)]
pub struct Enforcement {
    pub has_subnets: bool,
    /// Empty if it is not set. `None` for Kafka, where only a custom authorizer knows groups.
    pub groups_claim: Option<String>,
}

#[derive(Default)]
pub struct SourceAcls {
    pub supported: BTreeSet<Acl>,
    /// Describes each entry that has no equivalent in Vltava.
    pub unsupported: Vec<String>,
    pub enforcement: Enforcement,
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
            Ok(acl) if acl.host.contains(['/', '%']) && AclHost::parse(&acl.host).is_none() => {
                format!("ACL {acl}: its host is neither an IP address nor a subnet")
            }
            Ok(acl) if acl.permission == Permission::Deny && !is_user_or_group(&acl.principal) => {
                format!("ACL {acl}: only users and named groups can be denied")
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

    /// Makes the ACLs unsupported that would deny less, or allow more, under `local` than at the source.
    pub fn restrict_to(&mut self, local: &Enforcement) {
        for acl in std::mem::take(&mut self.supported) {
            let Some(obstacle) = obstacle(&acl, &self.enforcement, local) else {
                self.supported.insert(acl);
                continue;
            };
            self.unsupported.push(format!("ACL {acl}: {obstacle}"));
            self.unenforced_denials.extend((acl.permission == Permission::Deny).then_some(acl));
        }
    }

    /// The local ACLs that the source does not have, except those that may stand in for an unsupported Deny ACL.
    pub fn surplus<'a>(&'a self, local: &'a BTreeSet<Acl>) -> impl Iterator<Item = &'a Acl> {
        let surplus = local.difference(&self.supported);
        surplus.filter(|acl| acl.permission == Permission::Allow || !self.overlaps_unenforced_denial(acl))
    }

    /// Describes how the source's groups claim differs from the local one, if it does.
    pub fn claim_difference(&self, local: &Enforcement) -> Option<String> {
        let own = local.groups_claim.as_deref().unwrap_or_default();
        let source = self.enforcement.groups_claim.as_deref().filter(|claim| *claim != own)?;
        Some(format!("{} is {own:?} here, and {source:?} at the source", GROUPS_CLAIM.name()))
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

    pub fn compare(mut self, local: &BTreeSet<Acl>, enforcement: &Enforcement) -> Findings {
        let claim = self.claim_difference(enforcement);
        // A different claim is one finding, and not one for each ACL of a group.
        let groups_claim = self.enforcement.groups_claim.clone().or_else(|| enforcement.groups_claim.clone());
        self.restrict_to(&Enforcement { groups_claim, ..*enforcement });
        let claim = claim.map(|difference| format!("{difference}: run `vltava mirror sync-access --prune`"));
        let missing = self
            .supported
            .difference(local)
            .map(|acl| format!("ACL {acl} is missing here: run `vltava mirror sync-access`"));
        let surplus = self
            .surplus(local)
            .map(|acl| format!("ACL {acl} exists only here: `vltava mirror sync-access --prune` removes it"));
        Findings {
            identical: self.supported.intersection(local).count() as u64,
            differences: claim.into_iter().chain(missing).chain(surplus).collect(),
            not_compared: self.unsupported.clone(),
            ..Findings::default()
        }
    }

    fn overlaps_unenforced_denial(&self, acl: &Acl) -> bool {
        self.unenforced_denials.iter().any(|denial| overlaps(denial, acl))
    }
}

pub(super) fn is_for_group(acl: &Acl) -> bool {
    acl.principal.starts_with(GROUP_PREFIX)
}

/// Custom authorizers take `Group:*` for all groups, and Vltava for a name.
fn is_user_or_group(principal: &str) -> bool {
    principal.starts_with(USER_PREFIX) || principal.strip_prefix(GROUP_PREFIX).is_some_and(|name| name != ANY)
}

fn obstacle(acl: &Acl, source: &Enforcement, local: &Enforcement) -> Option<String> {
    let is_allow = acl.permission == Permission::Allow;
    if AclHost::is_subnet(&acl.host) && !local.has_subnets {
        return Some("subnets need a finalized upgrade here: run `vltava upgrade finalize`".to_owned());
    }
    if AclHost::is_subnet(&acl.host) && is_allow && !source.has_subnets {
        return Some("the source does not enforce subnets, so it would allow more here".to_owned());
    }
    let own = local.groups_claim.as_deref().unwrap_or_default();
    let has_same_groups = source.groups_claim.as_deref().map_or(!own.is_empty(), |claim| claim == own);
    // Without a claim, an Allow ACL of a group has no effect.
    if !is_for_group(acl) || has_same_groups || (is_allow && own.is_empty()) {
        return None;
    }
    Some(match source.groups_claim {
        Some(_) => format!("{} differs from the source's", GROUPS_CLAIM.name()),
        None => format!("a group can be denied only if this cluster sets {}", GROUPS_CLAIM.name()),
    })
}

/// Replaces the unsupported parts with wildcards. `None` if the resource type or the operation does not exist here.
fn covering_acl(mut entry: v1::Acl) -> Option<Acl> {
    if AclHost::parse(&entry.host).is_none() {
        ANY.clone_into(&mut entry.host);
    }
    if !is_user_or_group(&entry.principal) {
        EVERYBODY.clone_into(&mut entry.principal);
    }
    let any_name =
        v1::Acl { pattern: PatternType::Literal.number().into(), name: ANY.to_owned(), ..entry.clone() };
    acl_from_proto(&entry).or_else(|_| acl_from_proto(&any_name)).ok()
}

/// Whether both may apply to one request. Any user may be in any group.
fn overlaps(denial: &Acl, other: &Acl) -> bool {
    let has_common_principal = denial.principal == other.principal
        || [denial, other].into_iter().any(|acl| *acl.principal == *EVERYBODY || is_for_group(acl));
    let [denied_hosts, other_hosts] =
        [denial, other].map(|acl| AclHost::parse(&acl.host).unwrap_or(AclHost::ALL));
    // Other operations imply the two that describe.
    let has_common_operation = [denial.operation, AclOperation::All].contains(&other.operation)
        || matches!(
            denial.operation,
            AclOperation::All | AclOperation::Describe | AclOperation::DescribeConfigs
        );
    has_common_principal
        && denied_hosts.overlaps(other_hosts)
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
            v1::Acl { host: "10.0.0.0/255.0.0.0".to_owned(), ..denial.clone() },
            v1::Acl { principal: "Role:guests".to_owned(), ..denial.clone() },
            v1::Acl { principal: "Group:guests".to_owned(), ..denial.clone() },
            v1::Acl { pattern: 99, ..denial },
        ] {
            let mut source = SourceAcls::default();
            source.insert(unsupported);
            source.restrict_to(&Enforcement::default());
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
        let findings = source.compare(
            &[acl(Allow, "User:alice", "pay"), acl(Allow, "User:bob", "p"), acl(Deny, "Group:guests", "pay")]
                .into(),
            &Enforcement::default(),
        );
        assert_eq!((findings.identical, findings.differences.len(), findings.not_compared.len()), (1, 2, 1));
    }

    pub fn with_claim(claim: &str) -> Enforcement {
        Enforcement { has_subnets: true, groups_claim: Some(claim.to_owned()) }
    }

    pub fn source_of(acls: &[Acl], enforcement: Enforcement) -> SourceAcls {
        let mut source = SourceAcls { enforcement, ..SourceAcls::default() };
        acls.iter().for_each(|acl| source.insert(acl_to_proto(acl)));
        source
    }

    #[test]
    fn a_subnet_is_copied_only_where_it_opens_nothing() {
        let from = |permission, host: &str| Acl { host: host.into(), ..acl(permission, "User:eve", "pay") };
        let acls = [
            from(Deny, "10.0.0.0/8"),
            from(Allow, "10.1.0.0/16"),
            from(Allow, "10.1.2.3"),
            from(Allow, "11.1.2.3"),
        ];
        let copied_hosts = |has_subnets: [bool; 2]| {
            let [source, local] =
                has_subnets.map(|has_subnets| Enforcement { has_subnets, groups_claim: None });
            let mut source = source_of(&acls, source);
            source.restrict_to(&local);
            Vec::from_iter(
                source.plan(&BTreeSet::new(), false, false).added.iter().map(|acl| acl.host.to_string()),
            )
        };
        assert_eq!(copied_hosts([true, true]).len(), 4);
        assert_eq!(copied_hosts([false, true]), ["10.0.0.0/8", "10.1.2.3", "11.1.2.3"]);
        assert_eq!(copied_hosts([true, false]), ["11.1.2.3"]);
    }

    #[test]
    fn another_groups_claim_is_a_difference() {
        let acls = [acl(Allow, "Group:staff", "pay"), acl(Deny, "Group:guests", "pay")];
        for (local, differences) in [("groups", 0), ("roles", 1), ("", 1)] {
            let findings =
                source_of(&acls, with_claim("groups")).compare(&acls.clone().into(), &with_claim(local));
            assert_eq!(
                (findings.differences.len(), findings.not_compared.len()),
                (differences, 0),
                "{local}"
            );
        }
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
