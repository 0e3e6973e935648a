//! `vltava groups delete-offsets` and `vltava groups delete`.

use std::collections::HashSet;

use clap::Args;
use futures_util::{StreamExt, stream};
use serde::Serialize;

use super::partition_selection::{self, PartitionSelection};
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output;
use crate::text::one_line;

const CONCURRENT_DELETIONS: usize = 64;

/// Delete committed offsets of a group
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava groups delete-offsets billing --topic orders
  vltava groups delete-offsets billing --topic orders:0,3 --topic payments

The group's next consumer of these partitions starts according to its `auto.offset.reset`. Offsets cannot \
be deleted for topics that the group's members subscribe to.")]
pub struct DeleteOffsetsArgs {
    /// Group ID
    group: String,

    /// Topic, optionally with partitions as in orders:0,1 (repeatable)
    #[arg(long = "topic", value_name = "TOPIC[:P,P]", required = true)]
    topics: Vec<PartitionSelection>,
}

#[derive(Serialize)]
struct DeleteOffsetsReport {
    group: String,
    deleted: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: u32,
}

pub async fn offsets(args: DeleteOffsetsArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let partitions = partition_selection::with_committed_offsets(&admin, &args.group, &args.topics).await?;
    let (mut errors, mut deleted) = (FirstError::default(), Vec::new());
    for result in admin.delete_group_offsets(&args.group, partitions).await? {
        let partition = result.partition.unwrap_or_default();
        match &result.error {
            None => deleted.push(Partition { topic: partition.topic, partition: partition.partition }),
            Some(detail) => {
                errors.add(
                    client::resource_error(detail)
                        .context(format!("{}-{}", partition.topic, partition.partition)),
                );
            }
        }
    }
    output::print(context.format, &DeleteOffsetsReport { group: args.group, deleted }, |view| {
        let group = one_line(&view.group);
        let line = |at: &Partition| {
            format!("Deleted the offset of {}-{} of group {group}.\n", at.topic, at.partition)
        };
        view.deleted.iter().map(line).collect()
    })?;
    errors.into_result()
}

/// Delete groups without members, with their offsets
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava groups delete billing
  vltava groups delete billing audit --if-exists")]
pub struct DeleteArgs {
    /// Groups to delete
    #[arg(required = true)]
    groups: Vec<String>,

    /// Succeed for groups that do not exist
    #[arg(long)]
    if_exists: bool,
}

pub async fn run(args: DeleteArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let (mut errors, mut deleted) = (FirstError::default(), Vec::new());
    let mut named = HashSet::new();
    let deletions = args
        .groups
        .into_iter()
        .filter(|group| named.insert(group.clone()))
        .map(|group| async { (admin.delete_group(&group).await, group) });
    for (result, group) in
        stream::iter(Vec::from_iter(deletions)).buffered(CONCURRENT_DELETIONS).collect::<Vec<_>>().await
    {
        match result.map_err(CliError::from) {
            Ok(()) => deleted.push(group),
            Err(error) if error.failure() == Failure::NotFound && args.if_exists => {}
            Err(error) => errors.add(error),
        }
    }
    output::print_deleted(context.format, "group", deleted)?;
    errors.into_result()
}
