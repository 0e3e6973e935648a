//! `vltava topics alter`.

use clap::Args;
use serde::Serialize;
use vltava_client::Admin;
use vltava_model::configs::table::DELIVER_TO;
use vltava_planner::Goal;
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget, CreatePartitionsRequest};

use crate::client;
use crate::context::Context;
use crate::exit::CliResult;
use crate::moves::plan::Plan;
use crate::moves::planner_input::partition_name;
use crate::moves::{self, MoveArgs, MoveReport, MoveScope, Mover};
use crate::output::{self, Format};
use crate::schedule_warnings;
use crate::text;

/// Add partitions and replicas, set and clear configs
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava topics alter orders --partitions 12
  vltava topics alter orders --config retention.ms=7d --delete-config segment.bytes
  vltava topics alter orders --replication-factor 3 --throttle 50MB
  vltava topics alter orders --cancel                          unfinished partitions keep their old replicas

The partition count can only increase, and increasing it changes which partition a key maps to. It is \
refused while scheduled records wait in the topic, or a group with share.key.order has lag there. Copying to \
new replicas continues if this command is interrupted.")]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true)
    .args(["partitions", "configs", "delete_configs", "replication_factor", "cancel"]))]
pub struct AlterArgs {
    /// Topic name
    name: String,

    /// New partition count
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,

    /// Config to set (repeatable)
    #[arg(long = "config", value_name = "NAME=VALUE", value_parser = text::config)]
    configs: Vec<(String, String)>,

    /// Config to reset to its default (repeatable)
    #[arg(long = "delete-config", value_name = "NAME")]
    delete_configs: Vec<String>,

    /// New replication factor
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u32).range(1..))]
    replication_factor: Option<u32>,

    /// Cancel a replication factor change in progress
    #[arg(long, conflicts_with_all = ["partitions", "configs", "delete_configs", "replication_factor", "dry_run", "no_wait", "throttle"])]
    cancel: bool,

    #[command(flatten)]
    moves: MoveArgs,
}

#[derive(Serialize)]
struct AlterReport {
    name: String,
    partition_count: Option<u32>,
    set: Vec<String>,
    cleared: Vec<String>,
    altered: bool,
    /// Only with `--replication-factor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    replicas: Option<MoveReport>,
}

pub async fn run(args: AlterArgs, context: &Context) -> CliResult {
    if args.cancel {
        return moves::cancel(context, MoveScope::Manual, |it| partition_name(it).0 == args.name)
            .await?
            .print(context);
    }
    let altered = alter(&args, &client::admin(context)?).await?;
    let Some(count) = args.replication_factor else {
        return output::print(context.format, &altered, AlterReport::sentence);
    };
    let others = args.partitions.is_some() || !args.configs.is_empty() || !args.delete_configs.is_empty();
    if others && context.format == Format::Table {
        output::write_out(altered.sentence().as_bytes())?;
    }
    let mover = Mover::new(context, &args.moves, format!("vltava topics alter {} --cancel", args.name))?;
    let input = mover.load_cluster().await?;
    let topics = [input.topic(&args.name)?].into();
    let plan = Plan::of(&input, &Goal::Replicas { topics, count: count as usize })?;
    let report = mover.execute(&input, plan).await?;
    match context.format {
        Format::Table => report.print(context),
        Format::Json => output::print(
            context.format,
            &AlterReport { replicas: Some(report), ..altered },
            AlterReport::sentence,
        ),
    }
}

/// Changes configs and the number of partitions, which copies nothing.
async fn alter(args: &AlterArgs, admin: &Admin) -> CliResult<AlterReport> {
    let validate_only = args.moves.dry_run;
    // Configs first: they may be refused, and added partitions can't be removed.
    if !args.configs.is_empty() || !args.delete_configs.is_empty() {
        let target = ConfigTarget { resource: ConfigResource::Topic.into(), name: args.name.clone() };
        let request = AlterConfigsRequest {
            target: Some(target),
            set: args.configs.iter().cloned().collect(),
            clear: args.delete_configs.clone(),
            validate_only,
        };
        schedule_warnings::unset_target(admin, &args.name, &request).await;
        admin.alter_configs(request).await?;
    }
    if let Some(total_count) = args.partitions {
        let request = CreatePartitionsRequest {
            topic: args.name.clone(),
            total_count,
            assignments: Vec::new(),
            validate_only,
        };
        admin.create_partitions(request).await?;
    }
    let is_route_changed =
        args.partitions.is_some() || args.configs.iter().any(|(name, _)| name == DELIVER_TO.name());
    if is_route_changed && !validate_only {
        schedule_warnings::partition_counts(admin, &args.name).await;
    }
    Ok(AlterReport {
        name: args.name.clone(),
        partition_count: args.partitions,
        set: args.configs.iter().map(|(name, _)| name.clone()).collect(),
        cleared: args.delete_configs.clone(),
        altered: !validate_only,
        replicas: None,
    })
}

impl AlterReport {
    fn sentence(&self) -> String {
        let verb = if self.altered { "Altered" } else { "Nothing is wrong with the change of" };
        format!("{verb} topic {}.\n", self.name)
    }
}
