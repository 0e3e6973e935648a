//! `vltava mirror sync-access`: copies a source's ACLs, quotas and, from Vltava, its users.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::Serialize;
use vltava_client::Admin;
use vltava_health::permissions::{Decision, Resource};
use vltava_kafka_client::Cluster;
use vltava_metadata::access::quota_from_proto;
use vltava_migration::access::{
    AccessPlan, Enforcement, LocalUsers, Passwords, Quotas, Step, UserPlan, is_standby,
};
use vltava_migration::is_denial;
use vltava_model::access::{AclOperation, ResourceType};
use vltava_model::configs::table::GROUPS_CLAIM;
use vltava_model::{ErrorCode, Level};
use vltava_proto::status;
use vltava_proto::v1::{
    self, AclFilter, AlterConfigsRequest, AlterUsersRequest, ConfigResource, ConfigTarget, ErrorDetail,
};

use super::source::SourceCluster;
use super::{access, enforcement};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::text::one_line;
use crate::{acls, client, confirmation, output, quotas, times};

/// Copy the source's ACLs and quotas
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror sync-access kafka.properties --dry-run
  vltava mirror sync-access kafka.properties
  vltava mirror sync-access primary.properties --with-passwords --prune --prune-users

This copies once, with your permissions in both clusters. Run it again after changes at the source.
It exits with 1 if a change is left out, or if access remains that the source has revoked.")]
pub struct SyncAccessArgs {
    /// The source's client properties, with bootstrap.servers
    file: PathBuf,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Also remove the ACLs and quotas that the source does not have. It asks first, unless all topics here are unpromoted copies
    #[arg(long)]
    prune: bool,
    /// The same for users, except your own, and for passwords that differ; the source must be Vltava
    #[arg(long)]
    prune_users: bool,
    /// Also create missing users with their password hashes, and compare the others; the source must be Vltava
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

#[derive(Serialize)]
struct Report<'a> {
    dry_run: bool,
    added_acls: Vec<acls::Entry>,
    removed_acls: Vec<acls::Entry>,
    set_quotas: Vec<quotas::Quota>,
    removed_quotas: Vec<quotas::Quota>,
    groups_claim: Option<&'a str>,
    claim_difference: Option<&'a str>,
    copied_users: BTreeSet<&'a str>,
    removed_users: &'a [String],
    users_to_create: &'a [String],
    surplus_acls: Vec<acls::Entry>,
    surplus_quotas: Vec<quotas::Quota>,
    surplus_users: &'a [String],
    #[serde(skip)]
    is_user_list_complete: bool,
    different_passwords: &'a [String],
    unsupported: &'a [String],
    notes: &'a [&'static str],
}

pub async fn run(args: SyncAccessArgs, context: &Context) -> CliResult {
    let connected = SourceCluster::connect(&args.file, context).await?;
    let source = &connected.cluster;
    let admin = client::admin(context)?;
    let access = Decision::ask(&admin, AclOperation::Describe, Resource::Cluster).await?;
    let caller = access.logged_in_user();
    let mut plan = AccessPlan::default();
    if !args.skip.contains(&Part::Acls) {
        plan_acls(&mut plan, source, &admin, args.prune).await.map_err(unreadable("acls"))?;
    }
    if !args.skip.contains(&Part::Quotas) {
        plan_quotas(&mut plan, source, &admin, args.prune).await.map_err(unreadable("quotas"))?;
    }
    if !args.skip.contains(&Part::Users) {
        plan_users(&mut plan, source, &admin, &args, caller).await.map_err(unreadable("users"))?;
    }
    if !args.dry_run {
        if !args.yes
            && plan.needs_confirmation(false, caller)
            && plan.needs_confirmation(is_only_standby(&connected, &admin).await?, caller)
        {
            confirm(&plan).await?;
        }
        for step in plan.steps() {
            apply(&admin, step)
                .await
                .map_err(|error| error.context("the copy is incomplete, and can be repeated"))?;
        }
    }
    output::print(context.format, &report(&plan, args.dry_run), render)?;
    plan.failure().map_or(Ok(()), |cause| Err(CliError::failed(cause)))
}

/// The target of a migration from Kafka is being prepared for its own clients, so it is no standby.
async fn is_only_standby(source: &SourceCluster, admin: &Admin) -> CliResult<bool> {
    let topics = admin.list_topics().await?;
    let names = topics.iter().filter(|topic| !topic.internal).map(|topic| topic.name.as_str());
    Ok(enforcement::source_features(&source.cluster).await?.is_vltava
        && admin.describe_conditions().await?.iter().all(|broker| broker.hidden_topics == 0)
        && is_standby(&source.mirrors(admin).await?, names))
}

fn unreadable(part: &'static str) -> impl FnOnce(CliError) -> CliError {
    move |error| error.context(format!("nothing was changed (see --skip {part})"))
}

async fn plan_acls(plan: &mut AccessPlan, source: &Cluster, admin: &Admin, prunes: bool) -> CliResult {
    let Some(mut listing) = access::acls(source).await? else {
        plan.notes.push("The source has no authorizer, so no ACLs are copied or removed.");
        return Ok(());
    };
    let local = access::local_acls(admin).await?;
    let is_open = listing.supported != local && allows_without_acls(admin).await?;
    listing.enforcement.groups_claim = enforcement::source_claim(source).await?;
    let enforcement = Enforcement {
        has_subnets: client::has_level(admin, Level::ACL_SUBNETS).await?,
        groups_claim: Some(enforcement::local_claim(admin).await?),
    };
    plan.add_acls(listing, (&local, enforcement), prunes, is_open);
    Ok(())
}

async fn plan_quotas(plan: &mut AccessPlan, source: &Cluster, admin: &Admin, prunes: bool) -> CliResult {
    let Some(listing) = access::quotas(source).await? else {
        plan.notes
            .push("The source cannot list its quotas (Kafka before 2.6). Set them with `vltava quotas set`.");
        return Ok(());
    };
    let mut local = Quotas::new();
    for record in admin.describe_quotas().await? {
        let (entity, key, value) = quota_from_proto(&record).map_err(CliError::failed)?;
        local.extend(value.map(|value| ((entity, key), value)));
    }
    plan.add_quotas(listing, local, prunes);
    Ok(())
}

async fn plan_users(
    plan: &mut AccessPlan,
    source: &Cluster,
    admin: &Admin,
    args: &SyncAccessArgs,
    caller: Option<&str>,
) -> CliResult {
    let local = LocalUsers {
        users: admin.describe_users(Vec::new()).await?,
        prunes: args.prune_users,
        caller: caller.map(str::to_owned),
    };
    if args.with_passwords {
        let credentials = access::credentials(source).await?.ok_or_else(|| {
            CliError::usage("only Vltava 0.4 or later exports passwords: omit --with-passwords, and run `vltava users create`")
        })?;
        let hashes = match access::local_credentials(admin).await {
            Err(error) if is_denial(error.code()) => {
                plan.has_unread_passwords = true;
                Vec::new()
            }
            hashes => hashes?,
        };
        // A cluster that cannot store old passwords gets only the new ones.
        let can_rotate = client::has_level(admin, Level::PASSWORD_ROTATION).await?;
        let now_ms = if can_rotate { times::now_ms() } else { i64::MAX };
        let [original, own] = [credentials, hashes].map(|records| Passwords::new(records, now_ms));
        plan.users = UserPlan::of_passwords(&original, &local, &own, &args.replace_password)
            .map_err(CliError::usage)?;
    } else if let Some(users) = access::users(source).await? {
        let is_vltava = enforcement::source_features(source).await?.is_vltava;
        plan.users = UserPlan::of_names(&users, is_vltava, &local);
        if is_vltava && !local.users.is_empty() {
            plan.notes
                .push("Passwords are not compared without --with-passwords, so revoked ones may remain.");
        }
    } else {
        plan.notes.push(
            "The source cannot list its users (Kafka before 2.7). Add them with `vltava users create`.",
        );
    }
    Ok(())
}

async fn confirm(plan: &AccessPlan) -> CliResult {
    if !confirmation::is_possible() {
        return Err(CliError::usage(
            "this would leave entries out, remove your own, or remove some from a cluster that has a promoted topic or \
             one of its own: review it with --dry-run, then add --yes",
        ));
    }
    let is_confirmed = confirmation::ask(format!("{}Continue? [y/N] ", render(&report(plan, true)))).await?;
    if is_confirmed { Ok(()) } else { Err(CliError::failed("nothing was changed")) }
}

async fn apply(admin: &Admin, step: Step) -> CliResult {
    match step {
        Step::AlterQuotas(records) => {
            admin.alter_quotas(records, false).await?;
            Ok(())
        }
        Step::CreateAcls(acls) => {
            first_error(admin.create_acls(acls).await?.into_iter().map(|result| result.error))
        }
        Step::DeleteAcls(acls) => {
            let results = admin.delete_acls(acls.iter().map(exact_filter).collect(), false).await?;
            first_error(results.into_iter().map(|result| result.error))
        }
        Step::SetGroupsClaim(claim) => {
            let target = Some(ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() });
            let mut request = AlterConfigsRequest { target, ..Default::default() };
            match claim.is_empty() {
                true => request.clear.push(GROUPS_CLAIM.name().to_owned()),
                false => _ = request.set.insert(GROUPS_CLAIM.name().to_owned(), claim),
            }
            admin.alter_configs(request).await?;
            Ok(())
        }
        Step::DeleteUsers(delete) => {
            let results = admin.alter_users(AlterUsersRequest { delete, ..Default::default() }).await?;
            // A new password for one mechanism has already removed the old one for the other.
            let is_failure = |error: &ErrorDetail| status::code_of(error) != ErrorCode::ResourceNotFound;
            first_error(results.into_iter().map(|result| result.error.filter(is_failure)))
        }
        Step::SetUsers(set) => {
            let results = admin.alter_users(AlterUsersRequest { set, ..Default::default() }).await?;
            first_error(results.into_iter().map(|result| result.error))
        }
    }
}

fn report(plan: &AccessPlan, dry_run: bool) -> Report<'_> {
    Report {
        dry_run,
        added_acls: plan.added_acls.iter().map(acls::Entry::from).collect(),
        removed_acls: plan.removed_acls.iter().map(acls::Entry::from).collect(),
        set_quotas: quota_views(&plan.set_quotas),
        removed_quotas: quota_views(&plan.removed_quotas),
        groups_claim: plan.groups_claim.as_deref(),
        claim_difference: plan.claim_difference.as_deref(),
        removed_users: &plan.users.removed,
        copied_users: plan.users.credentials.iter().map(|user| user.name.as_str()).collect(),
        users_to_create: &plan.users.to_create,
        surplus_acls: plan.surplus_acls.iter().map(acls::Entry::from).collect(),
        surplus_quotas: quota_views(&plan.surplus_quotas),
        surplus_users: &plan.users.surplus,
        is_user_list_complete: plan.users.is_source_complete,
        different_passwords: &plan.users.different_passwords,
        unsupported: &plan.unsupported,
        notes: &plan.notes,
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
    if let Some(claim) = report.groups_claim {
        sections.push(format!("{copied} the config {}={}\n", GROUPS_CLAIM.name(), one_line(claim)));
    }
    if !report.removed_users.is_empty() {
        sections.push(format!("{removed} these users: {}\n", one_line(&report.removed_users.join(", "))));
    }
    if !report.copied_users.is_empty() {
        let names = Vec::from_iter(report.copied_users.iter().copied()).join(", ");
        sections.push(format!("{copied} these users: {}\n", one_line(&names)));
    }
    if !report.surplus_acls.is_empty() {
        let table = acls::table(&report.surplus_acls);
        sections.push(format!("The source does not have these ACLs. Remove them with --prune:\n{table}"));
    }
    if !report.surplus_quotas.is_empty() {
        let table = quotas::table(&report.surplus_quotas);
        sections.push(format!("The source does not have these quotas. Remove them with --prune:\n{table}"));
    }
    if let Some(difference) = report.claim_difference {
        sections.push(format!(
            "{}. Copy it with --prune, and repeat that if it first has to remove ACLs of groups.\n",
            one_line(difference)
        ));
    }
    if !report.surplus_users.is_empty() {
        let names = one_line(&report.surplus_users.join(", "));
        let remedy = match report.is_user_list_complete {
            true => "Remove them with --prune-users",
            false => "Remove revoked ones with `vltava users delete`",
        };
        sections.push(format!("The source does not list these users. {remedy}: {names}\n"));
    }
    if !report.different_passwords.is_empty() {
        let names = one_line(&report.different_passwords.join(", "));
        sections.push(format!(
            "These users keep another password hash than at the source. Copy it with --prune-users, or for your own user with \
             --replace-password: {names}\n"
        ));
    }
    if !report.users_to_create.is_empty() {
        let names = one_line(&report.users_to_create.join(", "));
        sections
            .push(format!("Passwords are not copied. Add these users with `vltava users create`: {names}\n"));
    }
    sections.extend(report.unsupported.iter().map(|entry| format!("Left out: {}\n", one_line(entry))));
    if sections.is_empty() {
        sections.push("There is nothing to change.\n".to_owned());
    }
    sections.extend(report.notes.iter().map(|note| format!("{note}\n")));
    sections.join("\n")
}
