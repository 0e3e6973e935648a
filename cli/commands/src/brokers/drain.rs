//! `vltava brokers drain`: a broker leads nothing, and keeps its data, until it is put back.

use clap::Args;
use serde::Serialize;
use vltava_client::Admin;
use vltava_model::configs::table::DRAINED;
use vltava_model::{ErrorCode, NodeId};
use vltava_planner::Goal;

use super::configure;
use crate::context::Context;
use crate::exit::CliResult;
use crate::moves::plan::{Plan, partitions};
use crate::moves::{MoveArgs, MoveReport, MoveSummary, Mover};
use crate::output;

/// Take all leaderships from a broker until it is put back; its data stays
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava brokers drain 3
  vltava brokers drain 3 --dry-run
  vltava brokers drain 3 --undo            let it lead partitions again

Draining copies no data and does not interrupt clients. The broker stays drained across restarts, and \
leads a partition only if no other in-sync replica can; `vltava brokers list` shows the state. Use it for \
a slow or unreliable machine. A restart does not need it, because a graceful shutdown transfers \
leadership.")]
pub struct DrainArgs {
    /// The broker's `node.id`
    id: u32,

    /// Show the new leaders without changing anything
    #[arg(long)]
    dry_run: bool,

    /// Start the operation without waiting for it to complete
    #[arg(long)]
    no_wait: bool,

    /// Allow the broker to lead partitions again
    #[arg(long, visible_alias = "cancel")]
    undo: bool,
}

#[derive(Serialize)]
struct DrainReport {
    id: u32,
    #[serde(flatten)]
    moved: MoveSummary,
}

pub async fn run(args: DrainArgs, context: &Context) -> CliResult {
    let id = args.id;
    let flags = MoveArgs { dry_run: args.dry_run, no_wait: args.no_wait, ..MoveArgs::default() };
    let mut mover = Mover::new(context, &flags, format!("vltava brokers drain {id} --undo"))?
        .with_wait_command(&format!("vltava brokers drain {id}"));
    let mut input = mover.load_cluster().await?;
    input.broker(id)?;
    if args.undo {
        if !args.dry_run {
            set_drained(&mover.admin, id, false).await?;
        }
        input.set_drained(id, false);
        let plan = Plan::of(&input, &Goal::Leaders)?;
        return mover.execute(&input, plan).await?.print(context);
    }
    let mut plan = Plan::of(&input, &Goal::Drain(NodeId::new(id)))?;
    mover.show_plan(&mut plan).await?;
    if args.dry_run {
        return MoveReport::Plan(plan).print(context);
    }
    mover.check(&input, &plan, |_| true).await?;
    // First, so that the controller gives it no leadership meanwhile.
    set_drained(&mover.admin, id, true).await?;
    mover.begin(&plan, false).await?;
    let moved = mover.elect_leaders(&plan, None).await?;
    let undo =
        format!("  a restart does not end the drain; to put it back: vltava brokers drain {id} --undo\n");
    output::print(context.format, &DrainReport { id, moved }, |view| match view.moved {
        MoveSummary { partitions: 0, .. } => format!("Broker {id} is drained and leads nothing.\n{undo}"),
        MoveSummary { partitions: count, done: true, .. } => {
            format!("Broker {id} is drained: {} got another leader.\n{undo}", partitions(count))
        }
        MoveSummary { partitions: count, .. } => {
            format!("Begun: {} get another leader.\n{undo}", partitions(count))
        }
    })
}

/// Records in the metadata whether a broker is drained.
async fn set_drained(admin: &Admin, id: u32, is_drained: bool) -> CliResult {
    match configure(admin, id, &DRAINED, is_drained.then_some("true")).await {
        Ok(()) => Ok(()),
        // The cluster can't record it before its upgrade is finalized, and release 0.2.0 not at all:
        // leaderships may come back then.
        Err(error) if error.code() == ErrorCode::InvalidConfig => {
            if is_drained {
                eprintln!(
                    "vltava: leaderships may come back to broker {id}, for instance when others stop: {error}"
                );
            }
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}
