//! `vltava quotas remove`.

use clap::Args;
use serde::Serialize;
use vltava_metadata::access::{quota_from_proto, quota_to_proto};
use vltava_model::access::QuotaKey;

use super::entity::{Entity, EntityArgs};
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output;

/// Take limits away
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava quotas remove --user alice                       all of alice's quotas
  vltava quotas remove --user alice consumer_byte_rate
  vltava quotas remove --user-defaults

After a quota is removed, the default quota applies, if there is one.")]
pub struct RemoveArgs {
    #[command(flatten)]
    entity: EntityArgs,

    /// Quotas to remove [default: all]
    #[arg(value_name = "QUOTA", value_parser = super::set::key)]
    quotas: Vec<QuotaKey>,

    /// Show what would be removed without removing it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct RemoveReport {
    #[serde(flatten)]
    entity: Entity,
    removed: Vec<&'static str>,
    changed: bool,
}

pub async fn run(args: RemoveArgs, context: &Context) -> CliResult {
    let entity = args.entity.entity()?;
    let admin = client::admin(context)?;
    let set = admin.describe_quotas().await?;
    // Skips quotas of later releases, which no flag can name.
    let set = set.iter().filter_map(|record| quota_from_proto(record).ok());
    let set =
        set.filter(|(of, key, _)| *of == entity && (args.quotas.is_empty() || args.quotas.contains(key)));
    let keys: Vec<QuotaKey> = set.map(|(_, key, _)| key).collect();
    if keys.is_empty() {
        let message = format!("nothing is set for {}: see `vltava quotas list`", Entity::from(&entity));
        return Err(CliError::new(Failure::NotFound, message));
    }
    let quotas = keys.iter().map(|key| quota_to_proto(&entity, *key, None)).collect();
    admin.alter_quotas(quotas, args.dry_run).await?;
    let removed = keys.iter().map(|key| key.name()).collect();
    let view = RemoveReport { entity: Entity::from(&entity), removed, changed: !args.dry_run };
    output::print(context.format, &view, |view| {
        let end = if view.changed { "" } else { "Nothing was changed: this was a dry run.\n" };
        let verb = if view.changed { "Removed" } else { "Would remove" };
        format!("{verb} {} of {}.\n{end}", view.removed.join(", "), view.entity)
    })
}
