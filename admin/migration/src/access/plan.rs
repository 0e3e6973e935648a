//! The changes of `sync-access`, their order, and the differences that remain afterwards.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::access::{acl_to_proto, quota_to_proto};
use vltava_model::access::Permission::{Allow, Deny};
use vltava_model::access::{Acl, Permission, QuotaEntity, QuotaKey, ResourceType};
use vltava_model::text::one_line;
use vltava_proto::v1::{self, QuotaRecord, ScramRecord};

use super::SourceAcls;

const ITEMS_PER_REQUEST: usize = 500;

pub type Quotas = BTreeMap<(QuotaEntity, QuotaKey), f64>;

#[derive(Default)]
pub struct SourceQuotas {
    pub supported: Quotas,
    /// Describes each entry that has no equivalent in Vltava.
    pub unsupported: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("--replace-password: the source has no user {0}")]
pub struct UnknownUser(String);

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
    pub credentials: Vec<ScramRecord>,
    pub users_to_create: Vec<String>,
    pub surplus_users: Vec<String>,
    /// The users who keep a password hash that is not the source's.
    pub different_passwords: Vec<String>,
    pub unsupported: Vec<String>,
    pub notes: Vec<&'static str>,
}

/// One request. It may be sent only after all earlier ones have succeeded.
#[derive(PartialEq, Debug)]
pub enum Step {
    AlterQuotas(Vec<QuotaRecord>),
    CreateAcls(Vec<v1::Acl>),
    DeleteAcls(Vec<v1::Acl>),
    SetUsers(Vec<ScramRecord>),
}

impl AccessPlan {
    /// `is_open` says whether this cluster has `allow.everyone.if.no.acl.found=true`.
    pub fn add_acls(&mut self, source: SourceAcls, local: &BTreeSet<Acl>, prunes: bool, is_open: bool) {
        let plan = source.plan(local, prunes, is_open);
        self.added_acls = plan.added;
        self.removed_acls = plan.removed;
        if !prunes {
            self.surplus_acls = local.difference(&source.supported).cloned().collect();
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

    /// For a source whose passwords are not read.
    pub fn add_users(&mut self, source: &BTreeSet<String>, local: &BTreeSet<String>) {
        self.users_to_create = source.difference(local).cloned().collect();
        self.surplus_users = local.difference(source).cloned().collect();
    }

    /// Existing users keep their passwords unless they are in `replaced`.
    pub fn add_credentials(
        &mut self,
        mut source: Vec<ScramRecord>,
        local: &BTreeSet<String>,
        local_hashes: &[ScramRecord],
        replaced: &[String],
    ) -> Result<(), UnknownUser> {
        let names: BTreeSet<String> = source.iter().map(|user| user.name.clone()).collect();
        if let Some(name) = replaced.iter().find(|name| !names.contains(*name)) {
            return Err(UnknownUser(one_line(name)));
        }
        self.different_passwords = different_passwords(&source, local_hashes);
        self.different_passwords.retain(|name| !replaced.contains(name));
        source.retain(|user| !local.contains(&user.name) || replaced.contains(&user.name));
        self.credentials = source;
        self.surplus_users = local.difference(&names).cloned().collect();
        Ok(())
    }

    /// A removal or an omission can lock clients out.
    pub fn needs_confirmation(&self) -> bool {
        !(self.removed_acls.is_empty() && self.removed_quotas.is_empty() && self.unsupported.is_empty())
    }

    /// Each ACL of a request fails by itself, so Deny ACLs have their own requests, before Allow ACLs and users.
    /// ACLs on the cluster come last, because they may take away the caller's own permission to continue.
    pub fn steps(&self) -> Vec<Step> {
        let set =
            self.set_quotas.iter().map(|((entity, key), value)| quota_to_proto(entity, *key, Some(*value)));
        let removed = self.removed_quotas.keys().map(|(entity, key)| quota_to_proto(entity, *key, None));
        let mut steps = requests(&Vec::from_iter(set.chain(removed)), Step::AlterQuotas);
        for permission in [Deny, Allow] {
            steps.extend(requests(&select(&self.added_acls, false, &[permission]), Step::CreateAcls));
        }
        steps.extend(self.removals(false));
        // In an open cluster an Allow ACL widens nothing, and a Deny ACL alone would lock the caller out.
        let cluster_rest: &[Permission] = if self.is_cluster_open {
            &[Deny, Allow]
        } else {
            steps.extend(requests(&select(&self.added_acls, true, &[Deny]), Step::CreateAcls));
            &[Allow]
        };
        steps.extend(requests(&self.credentials, Step::SetUsers));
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

/// The users of both clusters who lack one of the source's password hashes here. Hashes are salted, so this includes a
/// password that was set to the same text in each cluster.
pub fn different_passwords(source: &[ScramRecord], local: &[ScramRecord]) -> Vec<String> {
    let mut by_name: BTreeMap<&str, Vec<&ScramRecord>> = BTreeMap::new();
    for hash in local {
        by_name.entry(&hash.name).or_default().push(hash);
    }
    let different =
        source.iter().filter(|hash| by_name.get(&*hash.name).is_some_and(|own| !own.contains(hash)));
    BTreeSet::from_iter(different.map(|hash| hash.name.clone())).into_iter().collect()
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
    use crate::access::acls::tests::acl;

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
            plan.add_acls(SourceAcls::default(), &[acl(Allow, "User:eve", "pay")].into(), prunes, false);
            let source = SourceQuotas { supported: quotas(&[("a", 1.0), ("b", 2.0)]), unsupported: vec![] };
            plan.add_quotas(source, quotas(&[("a", 1.0), ("b", 3.0), ("eve", 4.0)]), prunes);
            assert_eq!(plan.set_quotas, quotas(&[("b", 2.0)]));
            assert_eq!([plan.removed_acls.len(), plan.removed_quotas.len()], [usize::from(prunes); 2]);
            assert_eq!([plan.surplus_acls.len(), plan.surplus_quotas.len()], [usize::from(!prunes); 2]);
            assert_eq!(plan.needs_confirmation(), prunes);
        }
    }

    #[test]
    fn only_missing_and_named_users_get_a_password() {
        let changed = |name| ScramRecord { iterations: 1, ..user(name) };
        let hashes = [user("same"), changed("kept"), changed("named"), user("revoked")];
        let local = hashes.iter().map(|hash| hash.name.clone()).collect();
        let source = ["same", "kept", "named", "new"].map(user).to_vec();
        let mut plan = AccessPlan::default();
        assert!(plan.add_credentials(source.clone(), &local, &hashes, &["revoked".to_owned()]).is_err());
        plan.add_credentials(source, &local, &hashes, &["named".to_owned()]).unwrap();
        assert_eq!(plan.credentials, ["named", "new"].map(user));
        assert_eq!(plan.surplus_users, ["revoked"]);
        assert_eq!(plan.different_passwords, ["kept"]);
    }

    #[test]
    fn no_step_widens_access_or_locks_the_caller_out() {
        let topic = [Allow, Deny].map(|permission| acl(permission, "User:eve", "pay"));
        let cluster = topic.clone().map(|acl| Acl { resource: ResourceType::Cluster, ..acl });
        let mut plan = AccessPlan {
            added_acls: [cluster.clone(), topic.clone()].concat(),
            removed_acls: topic.to_vec(),
            credentials: vec![user("eve")],
            ..AccessPlan::default()
        };
        let expected = [
            Step::CreateAcls(vec![acl_to_proto(&topic[1])]),
            Step::CreateAcls(vec![acl_to_proto(&topic[0])]),
            Step::DeleteAcls(vec![acl_to_proto(&topic[0])]),
            Step::DeleteAcls(vec![acl_to_proto(&topic[1])]),
            Step::CreateAcls(vec![acl_to_proto(&cluster[1])]),
            Step::SetUsers(vec![user("eve")]),
            Step::CreateAcls(vec![acl_to_proto(&cluster[0])]),
        ];
        assert_eq!(plan.steps(), expected);
        plan.is_cluster_open = true;
        assert_eq!(plan.steps()[5..], [Step::CreateAcls(cluster.iter().map(acl_to_proto).collect())]);
    }
}
