//! The changes of `sync-access`, their order, and the differences that remain afterwards.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::access::{acl_to_proto, quota_to_proto};
use vltava_mirror::resync::surplus_origin;
use vltava_model::access::Permission::{Allow, Deny};
use vltava_model::access::{Acl, Permission, QuotaEntity, QuotaKey, ResourceType};
use vltava_proto::v1::{self, MirrorDescription, MirrorState, QuotaRecord, ScramRecord, ScramRemovedRecord};

use super::acls::is_for_group;
use super::{Enforcement, SourceAcls, UserPlan};

const ITEMS_PER_REQUEST: usize = 500;

pub type Quotas = BTreeMap<(QuotaEntity, QuotaKey), f64>;

#[derive(Default)]
pub struct SourceQuotas {
    pub supported: Quotas,
    /// Describes each entry that has no equivalent in Vltava.
    pub unsupported: Vec<String>,
}

#[derive(Default)]
pub struct AccessPlan {
    pub added_acls: Vec<Acl>,
    pub removed_acls: Vec<Acl>,
    /// Only this cluster has these, and they stay. The source may have revoked them.
    pub surplus_acls: Vec<Acl>,
    /// Whether everybody may administer this cluster, because it has no ACL of its own.
    is_cluster_open: bool,
    pub set_quotas: Quotas,
    pub removed_quotas: Quotas,
    pub surplus_quotas: Quotas,
    /// The new value; empty to remove the config.
    pub groups_claim: Option<String>,
    is_claim_overwritten: bool,
    /// Describes a groups claim that stays different from the source's.
    pub claim_difference: Option<String>,
    pub users: UserPlan,
    /// Whether revoked passwords may remain, because this cluster's could not be read.
    pub has_unread_passwords: bool,
    pub unsupported: Vec<String>,
    pub notes: Vec<&'static str>,
}

/// One request. It may be sent only after all earlier ones have succeeded.
#[derive(PartialEq, Debug)]
pub enum Step {
    AlterQuotas(Vec<QuotaRecord>),
    CreateAcls(Vec<v1::Acl>),
    DeleteAcls(Vec<v1::Acl>),
    /// An empty value removes the config.
    SetGroupsClaim(String),
    SetUsers(Vec<ScramRecord>),
    DeleteUsers(Vec<ScramRemovedRecord>),
}

impl AccessPlan {
    /// `is_open` says whether this cluster has `allow.everyone.if.no.acl.found=true`.
    pub fn add_acls(
        &mut self,
        mut source: SourceAcls,
        (local, mut enforcement): (&BTreeSet<Acl>, Enforcement),
        prunes: bool,
        is_open: bool,
    ) {
        if let Some(difference) = source.claim_difference(&enforcement) {
            let has_own_claim = enforcement.groups_claim.as_ref().is_some_and(|claim| !claim.is_empty());
            // A claim would put these into effect.
            let has_surplus_grants =
                source.surplus(local).any(|acl| acl.permission == Allow && is_for_group(acl));
            if has_surplus_grants || (has_own_claim && !prunes) {
                self.claim_difference = Some(difference);
            } else {
                self.is_claim_overwritten = has_own_claim;
                self.groups_claim.clone_from(&source.enforcement.groups_claim);
                enforcement.groups_claim.clone_from(&self.groups_claim);
            }
        }
        source.restrict_to(&enforcement);
        let plan = source.plan(local, prunes, is_open);
        self.added_acls = plan.added;
        self.removed_acls = plan.removed;
        if !prunes {
            self.surplus_acls = source.surplus(local).cloned().collect();
        }
        self.is_cluster_open = is_open && local.iter().all(|acl| acl.resource != ResourceType::Cluster);
        if !self.added_acls.is_empty() && is_open {
            self.notes.push("This cluster has allow.everyone.if.no.acl.found=true. A resource's first ACL locks out all other clients.");
        }
        self.unsupported.extend(source.unsupported.into_iter().chain(plan.withheld));
    }

    pub fn add_quotas(&mut self, source: SourceQuotas, local: Quotas, prunes: bool) {
        self.set_quotas = source.supported;
        for (subject, value) in local {
            match self.set_quotas.get(&subject) {
                None if prunes => _ = self.removed_quotas.insert(subject, value),
                None => _ = self.surplus_quotas.insert(subject, value),
                Some(wanted) if *wanted == value => _ = self.set_quotas.remove(&subject),
                Some(_) => {}
            }
        }
        self.unsupported.extend(source.unsupported);
    }

    /// An omission can lock clients out. So can a removal, except on a standby, whose only client is the caller.
    pub fn needs_confirmation(&self, is_standby: bool, caller: Option<&str>) -> bool {
        let is_callers =
            |acl: &Acl| caller.is_some_and(|name| acl.principal.strip_prefix("User:") == Some(name));
        let removes = !self.removed_acls.is_empty()
            || !self.removed_quotas.is_empty()
            || !self.users.removed.is_empty()
            || !self.users.overwritten.is_empty()
            || self.is_claim_overwritten;
        (removes && !is_standby) || self.removed_acls.iter().any(is_callers) || !self.unsupported.is_empty()
    }

    /// Why this cluster does not have the source's access after the steps.
    pub fn failure(&self) -> Option<String> {
        let revoked = self.surplus_acls.iter().filter(|acl| acl.permission == Allow).count()
            + usize::from(self.claim_difference.is_some());
        let revoked_users = self.users.revoked_count();
        let left_out = self.unsupported.len();
        let causes = [
            (revoked > 0).then(|| {
                format!("this cluster still grants access that the source does not ({revoked}): remove it with --prune")
            }),
            (revoked_users > 0).then(|| {
                format!("this cluster still accepts passwords that the source does not ({revoked_users}): remove them with --prune-users")
            }),
            (left_out > 0).then(|| format!("{left_out} of the changes cannot be made")),
            self.has_unread_passwords.then(|| {
                "passwords were not compared: get the permissions for `vltava backup create --with-passwords` on this cluster".to_owned()
            }),
        ];
        Some(Vec::from_iter(causes.into_iter().flatten()).join("; ")).filter(|text| !text.is_empty())
    }

    /// Each ACL of a request fails by itself, so Deny ACLs have their own requests, before the claim, Allow ACLs and users.
    /// ACLs on the cluster come last, because they may take away the caller's own permission to continue.
    pub fn steps(&self) -> Vec<Step> {
        let set =
            self.set_quotas.iter().map(|((entity, key), value)| quota_to_proto(entity, *key, Some(*value)));
        let removed = self.removed_quotas.keys().map(|(entity, key)| quota_to_proto(entity, *key, None));
        let mut steps = requests(&Vec::from_iter(set.chain(removed)), Step::AlterQuotas);
        steps.extend(requests(&select(&self.added_acls, false, &[Deny]), Step::CreateAcls));
        steps.extend(self.groups_claim.clone().map(Step::SetGroupsClaim));
        steps.extend(requests(&select(&self.added_acls, false, &[Allow]), Step::CreateAcls));
        steps.extend(self.removals(false));
        // In an open cluster an Allow ACL widens nothing, and a Deny ACL alone would lock the caller out.
        let cluster_rest: &[Permission] = if self.is_cluster_open {
            &[Deny, Allow]
        } else {
            steps.extend(requests(&select(&self.added_acls, true, &[Deny]), Step::CreateAcls));
            &[Allow]
        };
        steps.extend(requests(&self.users.credentials, Step::SetUsers));
        steps.extend(requests(&self.users.removed_credentials, Step::DeleteUsers));
        steps.extend(requests(&select(&self.added_acls, true, cluster_rest), Step::CreateAcls));
        steps.extend(self.removals(true));
        steps
    }

    fn removals(&self, is_cluster: bool) -> impl Iterator<Item = Step> {
        [Allow, Deny].into_iter().flat_map(move |permission| {
            requests(&select(&self.removed_acls, is_cluster, &[permission]), Step::DeleteAcls)
        })
    }
}

/// Whether this cluster has nothing of its own: it has topics, and each is an unpromoted copy in these mirrors of one source.
pub fn is_standby<'a>(mirrors: &[MirrorDescription], topics: impl IntoIterator<Item = &'a str>) -> bool {
    let records = mirrors.iter().flat_map(|mirror| &mirror.topics);
    let copies =
        records.filter(|topic| topic.record.as_ref().is_some_and(|it| it.state() != MirrorState::Promoted));
    let copies: BTreeSet<&str> = copies.map(|topic| topic.name.as_str()).collect();
    mirrors.iter().all(|mirror| mirror.hidden_topics == 0)
        && !copies.is_empty()
        && topics.into_iter().all(|name| copies.contains(name) || surplus_origin(name).is_some())
}

fn requests<T: Clone>(items: &[T], step: fn(Vec<T>) -> Step) -> Vec<Step> {
    items.chunks(ITEMS_PER_REQUEST).map(|chunk| step(chunk.to_vec())).collect()
}

fn select(acls: &[Acl], is_cluster: bool, permissions: &[Permission]) -> Vec<v1::Acl> {
    acls.iter()
        .filter(|acl| {
            (acl.resource == ResourceType::Cluster) == is_cluster && permissions.contains(&acl.permission)
        })
        .map(acl_to_proto)
        .collect()
}

#[cfg(test)]
mod tests {
    use vltava_metadata::access::quota_from_proto;

    use super::*;
    use crate::access::acls::tests::{acl, source_of, with_claim};

    fn user(name: &str) -> ScramRecord {
        ScramRecord { name: name.to_owned(), ..ScramRecord::default() }
    }

    fn quotas(rates: &[(&str, f64)]) -> Quotas {
        let entries = rates.iter().map(|(user, rate)| {
            let user = Some(v1::QuotaName { name: Some((*user).to_owned()) });
            let record = QuotaRecord { user, key: "producer_byte_rate".to_owned(), ..QuotaRecord::default() };
            let (entity, key, _) = quota_from_proto(&record).unwrap();
            ((entity, key), *rate)
        });
        entries.collect()
    }

    #[test]
    fn revoked_entries_are_either_removed_or_reported() {
        for prunes in [false, true] {
            let mut plan = AccessPlan::default();
            plan.add_acls(
                SourceAcls::default(),
                (&[acl(Allow, "User:eve", "pay")].into(), Enforcement::default()),
                prunes,
                false,
            );
            let source = SourceQuotas { supported: quotas(&[("a", 1.0), ("b", 2.0)]), unsupported: vec![] };
            plan.add_quotas(source, quotas(&[("a", 1.0), ("b", 3.0), ("eve", 4.0)]), prunes);
            assert_eq!(plan.set_quotas, quotas(&[("b", 2.0)]));
            assert_eq!([plan.removed_acls.len(), plan.removed_quotas.len()], [usize::from(prunes); 2]);
            assert_eq!([plan.surplus_acls.len(), plan.surplus_quotas.len()], [usize::from(!prunes); 2]);
            let asks = |is_standby, caller| plan.needs_confirmation(is_standby, Some(caller));
            assert_eq!([asks(false, "me"), asks(true, "me"), asks(true, "eve")], [prunes, false, prunes]);
            assert_eq!(plan.failure().is_some_and(|cause| cause.contains("--prune")), !prunes);
        }
    }

    #[test]
    fn a_surplus_deny_is_no_revoked_access() {
        let mut plan = AccessPlan::default();
        plan.add_acls(
            SourceAcls::default(),
            (&[acl(Deny, "User:eve", "pay")].into(), Enforcement::default()),
            false,
            false,
        );
        assert_eq!((plan.surplus_acls.len(), plan.failure()), (1, None));
    }

    #[test]
    fn the_acls_of_groups_are_copied_only_with_their_claim() {
        let acls = [
            acl(Allow, "Group:staff", "pay"),
            acl(Allow, "User:app", "pay"),
            acl(Deny, "Group:guests", "pay"),
        ];
        let plan = |local_acls: &[Acl], claim, prunes| {
            let mut plan = AccessPlan::default();
            let local = local_acls.iter().cloned().collect();
            plan.add_acls(source_of(&acls, with_claim("groups")), (&local, with_claim(claim)), prunes, false);
            plan
        };
        let outcome =
            |plan: AccessPlan| (plan.groups_claim.is_some(), plan.added_acls.len(), plan.failure().is_some());
        assert_eq!(outcome(plan(&[], "groups", false)), (false, 3, false));
        assert_eq!(outcome(plan(&[], "", false)), (true, 3, false));
        assert_eq!(outcome(plan(&[], "roles", false)), (false, 0, true));
        assert_eq!(outcome(plan(&[], "roles", true)), (true, 3, false));
        assert!(plan(&[], "roles", true).needs_confirmation(false, None));
        let dormant = [acl(Allow, "Group:former", "pay")];
        assert_eq!(outcome(plan(&dormant, "", false)), (false, 0, true), "the claim would activate it");
    }

    #[test]
    fn a_cluster_is_a_standby_until_it_has_a_topic_of_its_own() {
        let mirror = |states: &[MirrorState], hidden_topics| {
            let topics = states.iter().zip(["a", "b"]).map(|(&state, name)| v1::MirrorTopicStatus {
                name: name.to_owned(),
                record: Some(v1::MirroredTopicRecord { state: state.into(), ..Default::default() }),
                ..Default::default()
            });
            [MirrorDescription { topics: topics.collect(), hidden_topics, ..Default::default() }]
        };
        let copies = mirror(&[MirrorState::Following, MirrorState::Paused], 0);
        assert!(is_standby(&copies, ["a", "b", "a-surplus-0123abcd"]));
        assert!(!is_standby(&copies, ["a", "b", "own"]));
        assert!(!is_standby(&mirror(&[MirrorState::Following, MirrorState::Promoted], 0), ["a", "b"]));
        assert!(!is_standby(&mirror(&[MirrorState::Following], 1), ["a"]) && !is_standby(&[], []));
    }

    #[test]
    fn no_step_widens_access_or_locks_the_caller_out() {
        let topic = [Allow, Deny].map(|permission| acl(permission, "User:eve", "pay"));
        let cluster = topic.clone().map(|acl| Acl { resource: ResourceType::Cluster, ..acl });
        let mut plan = AccessPlan {
            added_acls: [cluster.clone(), topic.clone()].concat(),
            removed_acls: topic.to_vec(),
            groups_claim: Some("groups".to_owned()),
            users: UserPlan { credentials: vec![user("eve")], ..UserPlan::default() },
            ..AccessPlan::default()
        };
        let expected = [
            Step::CreateAcls(vec![acl_to_proto(&topic[1])]),
            Step::SetGroupsClaim("groups".to_owned()),
            Step::CreateAcls(vec![acl_to_proto(&topic[0])]),
            Step::DeleteAcls(vec![acl_to_proto(&topic[0])]),
            Step::DeleteAcls(vec![acl_to_proto(&topic[1])]),
            Step::CreateAcls(vec![acl_to_proto(&cluster[1])]),
            Step::SetUsers(vec![user("eve")]),
            Step::CreateAcls(vec![acl_to_proto(&cluster[0])]),
        ];
        assert_eq!(plan.steps(), expected);
        plan.is_cluster_open = true;
        assert_eq!(plan.steps()[6..], [Step::CreateAcls(cluster.iter().map(acl_to_proto).collect())]);
    }
}
