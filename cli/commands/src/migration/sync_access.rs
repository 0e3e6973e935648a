//! `vltava mirror sync-access`: copies a source's ACLs, quotas and, from Vltava, its users.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::Serialize;
use vltava_client::Admin;
use vltava_kafka_client::Cluster;
use vltava_metadata::access::{acl_from_proto, acl_to_proto, quota_from_proto, quota_to_proto};
use vltava_model::access::Permission::{Allow, Deny};
use vltava_model::access::{Acl, Permission, ResourceType};
use vltava_proto::v1::{self, AclFilter, AlterUsersRequest, ErrorDetail, ScramRecord};

use super::access::{self, Quotas};
use super::source::SourceCluster;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::text::one_line;
use crate::{acls, client, confirmation, output, quotas};

const ITEMS_PER_REQUEST: usize = 500;

/// Copy the source's ACLs and quotas
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror sync-access kafka.properties --dry-run
  vltava mirror sync-access kafka.properties
  vltava mirror sync-access primary.properties --with-passwords --prune --yes

This copies once, with your permissions in both clusters. Run it again after changes at the source.")]
pub struct SyncAccessArgs {
    /// The source's client properties, with bootstrap.servers
    file: PathBuf,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Also remove the ACLs and quotas that the source does not have; users are never removed
    #[arg(long)]
    prune: bool,
    /// Also create missing users with their password hashes; the source must be Vltava
    #[arg(long)]
    with_passwords: bool,
    /// Overwrite this existing user's password with the source's; repeatable
    #[arg(long, value_name = "USER", requires = "with_passwords")]
    replace_password: Vec<String>,
    /// Leave this part alone; repeatable
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    skip: Vec<Part>,
    /// Do not ask before removing entries, or before copying an incomplete set
    #[arg(long, short)]
    yes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Part {
    Acls,
    Quotas,
    Users,
}

#[derive(Default)]
struct Plan {
    added_acls: Vec<Acl>,
    removed_acls: Vec<Acl>,
    /// Whether everybody may administer this cluster, because it has no ACL of its own.
    is_cluster_open: bool,
    set_quotas: Quotas,
    removed_quotas: Quotas,
    credentials: Vec<ScramRecord>,
    users_to_create: Vec<String>,
    unsupported: Vec<String>,
    notes: Vec<&'static str>,
}

#[derive(Serialize)]
struct Report<'a> {
    dry_run: bool,
    added_acls: Vec<acls::Entry>,
    removed_acls: Vec<acls::Entry>,
    set_quotas: Vec<quotas::Quota>,
    removed_quotas: Vec<quotas::Quota>,
    copied_users: BTreeSet<&'a str>,
    users_to_create: &'a [String],
    unsupported: &'a [String],
    notes: &'a [&'static str],
}

pub async fn run(args: SyncAccessArgs, context: &Context) -> CliResult {
    let source = SourceCluster::connect(&args.file, context).await?.cluster;
    let admin = client::admin(context)?;
    let mut plan = Plan::default();
    if !args.skip.contains(&Part::Acls) {
        plan.add_acls(&source, &admin, args.prune).await.map_err(unreadable("acls"))?;
    }
    if !args.skip.contains(&Part::Quotas) {
        plan.add_quotas(&source, &admin, args.prune).await.map_err(unreadable("quotas"))?;
    }
    if !args.skip.contains(&Part::Users) {
        plan.add_users(&source, &admin, &args).await.map_err(unreadable("users"))?;
    }
    if !args.dry_run {
        if !args.yes {
            plan.confirm().await?;
        }
        plan.apply(&admin)
            .await
            .map_err(|error| error.context("the copy is incomplete, and can be repeated"))?;
    }
    output::print(context.format, &plan.report(args.dry_run), render)?;
    match plan.unsupported.len() {
        0 => Ok(()),
        count => Err(CliError::failed(format!("{count} of the changes cannot be made"))),
    }
}

fn unreadable(part: &'static str) -> impl FnOnce(CliError) -> CliError {
    move |error| error.context(format!("nothing was changed (see --skip {part})"))
}

impl Plan {
    async fn add_acls(&mut self, source: &Cluster, admin: &Admin, prunes: bool) -> CliResult {
        let Some(listing) = access::acls(source).await? else {
            self.notes.push("The source has no authorizer, so no ACLs are copied or removed.");
            return Ok(());
        };
        let local = admin.describe_acls(AclFilter::default()).await?;
        let local: BTreeSet<Acl> =
            local.iter().map(acl_from_proto).collect::<Result<_, _>>().map_err(CliError::failed)?;
        let is_open = listing.supported != local && allows_without_acls(admin).await?;
        let plan = listing.plan(&local, prunes, is_open);
        self.added_acls = plan.added;
        self.removed_acls = plan.removed;
        self.is_cluster_open = is_open && local.iter().all(|acl| acl.resource != ResourceType::Cluster);
        if !self.added_acls.is_empty() && is_open {
            self.notes.push("This cluster has allow.everyone.if.no.acl.found=true. A resource's first ACL locks out all other clients.");
        }
        self.unsupported.extend(listing.unsupported.into_iter().chain(plan.withheld));
        Ok(())
    }

    async fn add_quotas(&mut self, source: &Cluster, admin: &Admin, prunes: bool) -> CliResult {
        let Some(listing) = access::quotas(source).await? else {
            self.notes.push(
                "The source cannot list its quotas (Kafka before 2.6). Set them with `vltava quotas set`.",
            );
            return Ok(());
        };
        self.set_quotas = listing.supported;
        for record in admin.describe_quotas().await? {
            let (entity, key, value) = quota_from_proto(&record).map_err(CliError::failed)?;
            let subject = (entity, key);
            match self.set_quotas.get(&subject).copied() {
                None if prunes => _ = self.removed_quotas.insert(subject, value.unwrap_or_default()),
                wanted if wanted == value => _ = self.set_quotas.remove(&subject),
                _ => {}
            }
        }
        self.unsupported.extend(listing.unsupported);
        Ok(())
    }

    async fn add_users(&mut self, source: &Cluster, admin: &Admin, args: &SyncAccessArgs) -> CliResult {
        let local: BTreeSet<String> =
            admin.describe_users(Vec::new()).await?.into_iter().map(|user| user.name).collect();
        if args.with_passwords {
            self.credentials = access::credentials(source).await?;
            self.credentials
                .retain(|user| !local.contains(&user.name) || args.replace_password.contains(&user.name));
            let unknown = args
                .replace_password
                .iter()
                .find(|name| self.credentials.iter().all(|user| user.name != **name));
            if let Some(name) = unknown {
                return Err(CliError::usage(format!(
                    "--replace-password: the source has no user {}",
                    one_line(name)
                )));
            }
        } else if let Some(users) = access::users(source).await? {
            self.users_to_create = users.difference(&local).cloned().collect();
        } else {
            self.notes.push(
                "The source cannot list its users (Kafka before 2.7). Add them with `vltava users create`.",
            );
        }
        Ok(())
    }

    /// A removal or an omission can lock clients out.
    async fn confirm(&self) -> CliResult {
        if self.removed_acls.is_empty() && self.removed_quotas.is_empty() && self.unsupported.is_empty() {
            return Ok(());
        }
        if !confirmation::is_possible() {
            return Err(CliError::usage(
                "this would remove entries, or leave some out: review it with --dry-run, then add --yes",
            ));
        }
        let is_confirmed =
            confirmation::ask(format!("{}Continue? [y/N] ", render(&self.report(true)))).await?;
        if is_confirmed { Ok(()) } else { Err(CliError::failed("nothing was changed")) }
    }

    /// Each ACL of a request fails by itself, so Deny ACLs have their own requests, before Allow ACLs and users.
    /// ACLs on the cluster come last, because they may take away the caller's own permission to continue.
    async fn apply(&self, admin: &Admin) -> CliResult {
        let set =
            self.set_quotas.iter().map(|((entity, key), value)| quota_to_proto(entity, *key, Some(*value)));
        let removed = self.removed_quotas.keys().map(|(entity, key)| quota_to_proto(entity, *key, None));
        for records in set.chain(removed).collect::<Vec<_>>().chunks(ITEMS_PER_REQUEST) {
            admin.alter_quotas(records.to_vec(), false).await?;
        }
        for permission in [Deny, Allow] {
            create_acls(admin, &select(&self.added_acls, false, &[permission])).await?;
        }
        self.remove_acls(admin, false).await?;
        // In an open cluster an Allow ACL widens nothing, and a Deny ACL alone would lock the caller out.
        let cluster_rest: &[Permission] = if self.is_cluster_open {
            &[Deny, Allow]
        } else {
            create_acls(admin, &select(&self.added_acls, true, &[Deny])).await?;
            &[Allow]
        };
        for set in self.credentials.chunks(ITEMS_PER_REQUEST) {
            let results =
                admin.alter_users(AlterUsersRequest { set: set.to_vec(), delete: Vec::new() }).await?;
            first_error(results.into_iter().map(|result| result.error))?;
        }
        create_acls(admin, &select(&self.added_acls, true, cluster_rest)).await?;
        self.remove_acls(admin, true).await
    }

    async fn remove_acls(&self, admin: &Admin, is_cluster: bool) -> CliResult {
        for permission in [Allow, Deny] {
            for acls in select(&self.removed_acls, is_cluster, &[permission]).chunks(ITEMS_PER_REQUEST) {
                let results = admin.delete_acls(acls.iter().map(exact_filter).collect(), false).await?;
                first_error(results.into_iter().map(|result| result.error))?;
            }
        }
        Ok(())
    }

    fn report(&self, dry_run: bool) -> Report<'_> {
        Report {
            dry_run,
            added_acls: self.added_acls.iter().map(acls::Entry::from).collect(),
            removed_acls: self.removed_acls.iter().map(acls::Entry::from).collect(),
            set_quotas: quota_views(&self.set_quotas),
            removed_quotas: quota_views(&self.removed_quotas),
            copied_users: self.credentials.iter().map(|user| user.name.as_str()).collect(),
            users_to_create: &self.users_to_create,
            unsupported: &self.unsupported,
            notes: &self.notes,
        }
    }
}

/// Whether this cluster has `allow.everyone.if.no.acl.found=true`. A wildcard ACL hides that for its resource type.
async fn allows_without_acls(admin: &Admin) -> CliResult<bool> {
    for resource in [ResourceType::Topic, ResourceType::TransactionalId, ResourceType::User] {
        if acls::is_open(admin, resource, "?").await? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn select(acls: &[Acl], is_cluster: bool, permissions: &[Permission]) -> Vec<v1::Acl> {
    acls.iter()
        .filter(|acl| {
            (acl.resource == ResourceType::Cluster) == is_cluster && permissions.contains(&acl.permission)
        })
        .map(acl_to_proto)
        .collect()
}

async fn create_acls(admin: &Admin, acls: &[v1::Acl]) -> CliResult {
    for acls in acls.chunks(ITEMS_PER_REQUEST) {
        first_error(admin.create_acls(acls.to_vec()).await?.into_iter().map(|result| result.error))?;
    }
    Ok(())
}

fn exact_filter(acl: &v1::Acl) -> AclFilter {
    let v1::Acl { resource, pattern, name, principal, host, operation, permission } = acl.clone();
    AclFilter {
        resource,
        pattern,
        name: Some(name),
        principal: Some(principal),
        host: Some(host),
        operation,
        permission,
    }
}

fn first_error(errors: impl Iterator<Item = Option<ErrorDetail>>) -> CliResult {
    errors.flatten().next().map_or(Ok(()), |error| Err(client::resource_error(&error)))
}

fn quota_views(values: &Quotas) -> Vec<quotas::Quota> {
    values.iter().map(|((entity, key), value)| quotas::Quota::new(entity, *key, *value)).collect()
}

fn render(report: &Report<'_>) -> String {
    let [copied, removed] =
        if report.dry_run { ["Would copy", "Would remove"] } else { ["Copied", "Removed"] };
    let mut sections = Vec::new();
    for (verb, entries) in [(copied, &report.added_acls), (removed, &report.removed_acls)] {
        if !entries.is_empty() {
            sections.push(format!("{verb} these ACLs:\n{}", acls::table(entries)));
        }
    }
    for (verb, entries) in [(copied, &report.set_quotas), (removed, &report.removed_quotas)] {
        if !entries.is_empty() {
            sections.push(format!("{verb} these quotas:\n{}", quotas::table(entries)));
        }
    }
    if !report.copied_users.is_empty() {
        let names = Vec::from_iter(report.copied_users.iter().copied()).join(", ");
        sections.push(format!("{copied} these users: {}\n", one_line(&names)));
    }
    if sections.is_empty() {
        sections.push("There is nothing to change.\n".to_owned());
    }
    if !report.users_to_create.is_empty() {
        let names = one_line(&report.users_to_create.join(", "));
        sections
            .push(format!("Passwords are not copied. Add these users with `vltava users create`: {names}\n"));
    }
    sections.extend(report.unsupported.iter().map(|entry| format!("Left out: {}\n", one_line(entry))));
    sections.extend(report.notes.iter().map(|note| format!("{note}\n")));
    sections.join("\n")
}
