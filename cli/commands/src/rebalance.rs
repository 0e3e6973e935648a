//! `vltava rebalance`: distributes leaders, replicas and bytes among brokers.

use clap::Args;
use vltava_planner::Goal;

use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::moves::plan::Plan;
use crate::moves::planner_input::PlannerInput;
use crate::moves::reassignments::Operation;
use crate::moves::{self, MoveArgs, MoveScope, Mover};

/// Give each broker its share of leaders, replicas and bytes
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava rebalance --dry-run                show the plan and its estimated duration
  vltava rebalance --throttle 50MB
  vltava rebalance --leaders-only           copies nothing
  vltava rebalance --cancel

Run this after adding a broker or a rack. If every broker has a broker.rack, each partition is first spread \
over as many racks as possible. Apart from that, at most 20% more than the brokers' excess data is copied. \
Each broker's share is proportional to its disk capacity, cordoned brokers receive no replicas, and leaders \
follow leader.preferred.racks. Small imbalances are ignored, so a second run moves nothing.

The reassignment continues if this command is interrupted or a node fails. `vltava topics reassign --list` \
shows its progress.")]
pub struct RebalanceArgs {
    /// Balance only leadership among the existing replicas, without copying data
    #[arg(long, conflicts_with = "throttle")]
    leaders_only: bool,

    /// Cancel the reassignment in progress; unfinished partitions keep their original replicas
    #[arg(long, conflicts_with_all = ["leaders_only", "dry_run", "no_wait", "throttle"])]
    cancel: bool,

    #[command(flatten)]
    moves: MoveArgs,
}

pub async fn run(args: RebalanceArgs, context: &Context) -> CliResult {
    if args.cancel {
        return cancel_all(context, MoveScope::Manual).await;
    }
    let goal = if args.leaders_only { Goal::Leaders } else { Goal::Balance };
    let mover = Mover::new(context, &args.moves, "vltava rebalance --cancel")?;
    let input = mover.load_cluster().await?;
    let plan = Plan::of(&input, &goal)?;
    if input.has_new_leaders {
        eprintln!(
            "vltava: load is not evened out: leaders changed within the last minute, and still measure it"
        );
    }
    mover.execute(&input, plan).await?.print(context)
}

/// Cancels all moves. A decommission is refused here: it has a command of its own, which also ends the cordon
/// of the broker.
pub async fn cancel_all(context: &Context, scope: MoveScope) -> CliResult {
    let input = PlannerInput::ask(context, &crate::client::admin(context)?).await?;
    match Operation::of(&input) {
        Operation::Move => moves::cancel(context, scope, |_| true).await?.print(context),
        decommission @ Operation::Decommission(broker) => {
            let message = format!(
                "the reassignment in progress is the decommission of broker {broker}: `{}`",
                decommission.cancel()
            );
            Err(CliError::failed(message))
        }
    }
}
