//! `vltava rebalance`: distributes leaders, replicas and bytes among brokers.

use clap::Args;
use vltava_planner::Goal;

use crate::args::Context;
use crate::exit::{CliError, CliResult};
use crate::moves::plan::Plan;
use crate::moves::planner_input::PlannerInput;
use crate::moves::reassignments::Operation;
use crate::moves::{self, MoveArgs, Mover};

/// Give each broker its share of leaders, replicas and bytes
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava rebalance --dry-run                what would move, and how long that takes
  vltava rebalance --throttle 50MB
  vltava rebalance --leaders-only           copies nothing
  vltava rebalance --cancel

After a broker has joined, this fills it. A broker's share is that of its disks in those of all brokers. Replicas stay in as many racks as they are in; cordoned brokers get none. \
Only what brokers have too much is copied, and a fifth more at most. Small differences are left alone, so a second run moves nothing.

It goes on by itself when this command is interrupted, whatever becomes of brokers and controllers: `vltava topics reassign --list` \
shows it.")]
pub struct RebalanceArgs {
    /// Even out only who leads, among the replicas that there are: copies nothing
    #[arg(long, conflicts_with = "throttle")]
    leaders_only: bool,

    /// Cancel what is under way: partitions that have not arrived go back
    #[arg(long, conflicts_with_all = ["leaders_only", "dry_run", "no_wait", "throttle"])]
    cancel: bool,

    #[command(flatten)]
    moves: MoveArgs,
}

pub async fn run(args: RebalanceArgs, context: &Context) -> CliResult {
    if args.cancel {
        return cancel_all(context).await;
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
pub async fn cancel_all(context: &Context) -> CliResult {
    let input = PlannerInput::ask(context, &crate::client::admin(context)?).await?;
    match Operation::of(&input) {
        Operation::Move => moves::cancel(context, |_| true).await?.print(context),
        decommission @ Operation::Decommission(broker) => {
            let message = format!(
                "what is under way is the decommission of broker {broker}: `{}`",
                decommission.cancel()
            );
            Err(CliError::failed(message))
        }
    }
}
