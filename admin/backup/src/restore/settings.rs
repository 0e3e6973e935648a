//! Configs of the cluster and of groups, users, permissions and quotas. Only what the cluster lacks is added: whoever runs
//! the restore is to keep their password.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use prost::Message;
use serde::Serialize;
use vltava_client::Admin;
use vltava_model::access::AclHost;
use vltava_model::configs::table::SELF_HEALING_MODE;
use vltava_proto::v1::{
    Acl, AclFilter, AlterConfigsRequest, AlterUsersRequest, Catalog, ConfigResource, ConfigSource,
    ConfigTarget, QuotaRecord, ScramRecord,
};

use super::{Part, RestoreOptions};
use crate::job::{REQUESTS_AT_ONCE, try_each};
use crate::{BackupError, Job};

const ITEMS_PER_REQUEST: usize = 500;

/// How many were added.
#[derive(Serialize, Default, Debug)]
pub struct RestoredSettings {
    pub configs: u64,
    pub users: u64,
    pub acls: u64,
    pub quotas: u64,
    /// The backup has no hash of theirs, so they can't log in.
    pub users_without_password: Vec<String>,
}

/// What the backup has, and the cluster lacks.
#[derive(Default)]
pub(super) struct Missing {
    configs: Vec<(ConfigTarget, HashMap<String, String>)>,
    credentials: Vec<ScramRecord>,
    users_without_password: Vec<String>,
    acls: Vec<Acl>,
    quotas: Vec<QuotaRecord>,
}

fn failed(part: &str) -> impl FnOnce(BackupError) -> BackupError {
    move |error| error.within(format!("the {part} can't be restored (see --skip {part})"))
}

/// Those of `saved` that have another `key` than all of `present`.
fn lacking<T: Clone>(saved: &[T], present: &[T], key: impl Fn(&T) -> Vec<u8>) -> Vec<T> {
    let present: BTreeSet<_> = present.iter().map(&key).collect();
    saved.iter().filter(|it| !present.contains(&key(it))).cloned().collect()
}

impl Missing {
    /// Nothing, if topics are named.
    pub async fn find(
        job: &Job,
        admin: &Admin,
        catalog: &Catalog,
        options: &RestoreOptions,
    ) -> Result<Self, BackupError> {
        let is_wanted = |part| options.topics.is_empty() && !options.skipped.contains(&part);
        let mut missing = Self::default();
        if is_wanted(Part::Configs) {
            missing.configs = missing_configs(job, admin, catalog).await.map_err(failed("configs"))?;
        }
        if is_wanted(Part::Users) && !catalog.users.is_empty() {
            let present =
                job.retry(async || admin.describe_users(Vec::new()).await).await.map_err(failed("users"))?;
            let mut known: BTreeSet<&String> = present.iter().map(|user| &user.name).collect();
            missing.credentials =
                catalog.credentials.iter().filter(|it| !known.contains(&it.name)).cloned().collect();
            known.extend(catalog.credentials.iter().map(|it| &it.name));
            missing.users_without_password =
                catalog.users.iter().filter(|name| !known.contains(name)).cloned().collect();
        }
        if is_wanted(Part::Acls) && !catalog.acls.is_empty() {
            let present = job
                .retry(async || admin.describe_acls(AclFilter::default()).await)
                .await
                .map_err(failed("acls"))?;
            let saved = Vec::from_iter(catalog.acls.iter().map(restorable));
            missing.acls = lacking(&saved, &present, Message::encode_to_vec);
        }
        if is_wanted(Part::Quotas) && !catalog.quotas.is_empty() {
            let present =
                job.retry(async || admin.describe_quotas().await).await.map_err(failed("quotas"))?;
            missing.quotas = lacking(&catalog.quotas, &present, |it| {
                QuotaRecord { value: None, ..it.clone() }.encode_to_vec()
            });
        }
        Ok(missing)
    }

    pub fn report(&self) -> RestoredSettings {
        RestoredSettings {
            configs: self.configs.iter().map(|(_, set)| set.len() as u64).sum(),
            users: self.credentials.iter().map(|it| &it.name).collect::<BTreeSet<_>>().len() as u64,
            acls: self.acls.len() as u64,
            quotas: self.quotas.len() as u64,
            users_without_password: self.users_without_password.clone(),
        }
    }

    pub fn cluster_configs(&self) -> impl Iterator<Item = (&str, &str)> {
        let of_cluster =
            self.configs.iter().filter(|(target, _)| target.resource() == ConfigResource::Cluster);
        of_cluster.flat_map(|(_, set)| set).map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub async fn set_configs(
        &self,
        job: &Job,
        admin: &Admin,
        resource: ConfigResource,
        validate_only: bool,
    ) -> Result<(), BackupError> {
        let wanted = self.configs.iter().filter(|(target, _)| target.resource() == resource);
        let set = try_each(wanted, REQUESTS_AT_ONCE, async |(target, set)| {
            let request = AlterConfigsRequest {
                target: Some(target.clone()),
                set: set.clone(),
                validate_only,
                ..AlterConfigsRequest::default()
            };
            job.retry(async || admin.alter_configs(request.clone()).await).await
        });
        set.await.map(drop).map_err(failed("configs"))
    }

    /// After the records: quotas would slow them down.
    pub async fn set_access(&self, job: &Job, admin: &Admin) -> Result<(), BackupError> {
        for set in self.credentials.chunks(ITEMS_PER_REQUEST) {
            let alter = async || {
                let results =
                    admin.alter_users(AlterUsersRequest { set: set.to_vec(), ..Default::default() }).await?;
                results.into_iter().try_for_each(|result| BackupError::check(result.error))
            };
            job.retry(alter).await.map_err(failed("users"))?;
        }
        for quotas in self.quotas.chunks(ITEMS_PER_REQUEST) {
            job.retry(async || admin.alter_quotas(quotas.to_vec(), false).await)
                .await
                .map_err(failed("quotas"))?;
        }
        for acls in self.acls.chunks(ITEMS_PER_REQUEST) {
            let create = async || {
                admin
                    .create_acls(acls.to_vec())
                    .await?
                    .into_iter()
                    .try_for_each(|result| BackupError::check(result.error))
            };
            job.retry(create).await.map_err(failed("acls"))?;
        }
        Ok(())
    }
}

/// Release 0.6.0 stored malformed subnets, which are refused now. Such an ACL matches nobody, but closes its resource
/// under `allow.everyone.if.no.acl.found`, so it is restored with a host that has the same effect.
fn restorable(acl: &Acl) -> Acl {
    let host = match AclHost::parse(&acl.host) {
        Some(_) => acl.host.clone(),
        None => acl.host.replace('/', "%2F"),
    };
    Acl { host, ..acl.clone() }
}

async fn missing_configs(
    job: &Job,
    admin: &Admin,
    catalog: &Catalog,
) -> Result<Vec<(ConfigTarget, HashMap<String, String>)>, BackupError> {
    let mut saved: BTreeMap<_, HashMap<_, _>> = BTreeMap::new();
    // Restoring the mode could turn on repairs in a cluster that has not opted in.
    for config in catalog.configs.iter().filter(|config| config.name != SELF_HEALING_MODE.name()) {
        let set = saved.entry((config.resource, config.resource_name.clone())).or_default();
        set.extend(config.value.clone().map(|value| (config.name.clone(), value)));
    }
    let missing = try_each(saved, REQUESTS_AT_ONCE, async |((resource, name), mut set)| {
        let target = ConfigTarget { resource, name };
        let present = job
            .retry(async || admin.describe_configs(vec![target.clone()]).await)
            .await?
            .pop()
            .unwrap_or_default();
        BackupError::check(present.error)?;
        let own = match target.resource() {
            ConfigResource::Group => ConfigSource::Group,
            _ => ConfigSource::Cluster,
        };
        // A mix of two subscriptions with the same name would select what neither does.
        if present.entries.iter().any(|entry| entry.source() == ConfigSource::ClientMetrics) {
            set.clear();
        }
        set.retain(|name, _| {
            present.entries.iter().all(|entry| entry.name != *name || entry.source() != own)
        });
        Ok((target, set))
    });
    Ok(missing.await?.into_iter().filter(|(_, set)| !set.is_empty()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_malformed_subnet_is_restored_with_another_host() {
        let host = |host: &str| restorable(&Acl { host: host.into(), ..Acl::default() }).host;
        for kept in ["*", "10.0.0.0/8", "a.example"] {
            assert_eq!(host(kept), kept);
        }
        let replaced = host("10.0.0.0/33");
        assert!(!AclHost::is_subnet(&replaced) && AclHost::parse(&replaced).is_none(), "{replaced}");
    }
}
