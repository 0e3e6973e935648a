//! `vltava rebalance`: distributes leaders, replicas and bytes among brokers.

use clap::Args;
use serde::Serialize;
use vltava_planner::Goal;

use crate::brokers::move_replica::ReplicaMoveJob;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::moves::plan::Plan;
use crate::moves::planner_input::PlannerInput;
use crate::moves::reassignments::Operation;
use crate::moves::{self, MoveArgs, MoveReport, MoveScope, MoveSummary, Mover, directories};
use crate::output;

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

Once no replica moves between brokers, each broker's log directories are evened out too. With --no-wait, run the \
command again for that. The broker config replica.alter.log.dirs.io.max.bytes.per.second limits those moves.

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
    let admin = mover.admin.clone();
    let between_brokers = mover.execute(&input, plan).await?;
    let is_copying = matches!(between_brokers, MoveReport::Done(MoveSummary { done: false, .. }));
    let mut directory_moves = match args.leaders_only || is_copying || !input.reassignments.is_empty() {
        true => Vec::new(),
        false => directories::plan(&admin).await?,
    };
    if !args.moves.dry_run {
        directories::execute(&mut directory_moves, &admin, context, !args.moves.no_wait).await?;
    }
    output::print(context.format, &RebalanceReport { between_brokers, directory_moves }, |report| {
        report.text(&args.moves)
    })
}

#[derive(Serialize)]
struct RebalanceReport {
    #[serde(flatten)]
    between_brokers: MoveReport,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    directory_moves: Vec<ReplicaMoveJob>,
}

impl RebalanceReport {
    fn text(&self, flags: &MoveArgs) -> String {
        let end = match &self.between_brokers {
            report if self.directory_moves.is_empty() => report.sentence(),
            MoveReport::Plan(_) => "Nothing was changed: this was a dry run.\n".to_owned(),
            MoveReport::Done(summary) if summary.partitions > 0 => self.between_brokers.sentence(),
            MoveReport::Done(_) if flags.no_wait => "Begun.\n".to_owned(),
            MoveReport::Done(_) => "Done.\n".to_owned(),
        };
        directories::describe(&self.directory_moves) + &end
    }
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
