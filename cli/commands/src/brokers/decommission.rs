//! `vltava brokers decommission`: cordons a broker, moves its replicas to others, and unregisters it.
//!
//! Each step is recorded in the metadata, and is skipped when it is done already. So the command can be
//! interrupted and run again.

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tokio::time::Instant;
use vltava_client::Admin;
use vltava_health::moves::is_automatic;
use vltava_model::configs::table::CORDONED_LOG_DIRS;
use vltava_model::{ErrorCode, NodeId};
use vltava_planner::Goal;
use vltava_proto::v1::{AwaitedReplica, Reassignment, ReplicaObstacle};

use super::configure;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::moves::plan::Plan;
use crate::moves::planner_input::PlannerInput;
use crate::moves::{self, Cancellation, MoveArgs, MoveReport, MoveScope, MoveSummary, Mover};
use crate::{client, output};

/// How long the controllers' decisions may take to reach all brokers.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// Move everything from a broker to others, then take it out of the cluster
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava brokers decommission 3 --dry-run               show the plan and its estimated duration
  vltava brokers decommission 3 --throttle 50MB
  vltava brokers decommission 3 --cancel                keep the broker in the cluster

No partition's replica count drops at any time. If the broker is lost, its replicas are copied from other \
brokers. Once it is empty it is unregistered, and you can stop its process.

The reassignment continues if this command is interrupted or a node fails. Run the command again to wait \
for completion and unregister the broker.")]
pub struct DecommissionArgs {
    /// The broker's `node.id`
    id: u32,

    /// Cancel the decommission and its unfinished moves, or readmit a decommissioned broker
    #[arg(long, conflicts_with_all = ["dry_run", "no_wait", "throttle", "allow_fewer_replicas"])]
    cancel: bool,

    #[command(flatten)]
    moves: MoveArgs,
}

#[derive(Serialize)]
struct DecommissionReport {
    id: u32,
    #[serde(flatten)]
    moved: MoveSummary,
    unregistered: bool,
}

pub async fn run(args: DecommissionArgs, context: &Context) -> CliResult {
    let id = args.id;
    if args.cancel {
        return cancel(id, context).await;
    }
    let again = format!("vltava brokers decommission {id}");
    let mut mover = Mover::new(context, &args.moves, format!("{again} --cancel"))?.with_wait_command(&again);
    let is_ours = |it: &Reassignment| belongs_to(it, id);
    let mut input = mover.load_cluster().await?;
    let left = |_| {
        let message = format!(
            "no broker {id} is registered; if it was decommissioned, `{again} --cancel` takes it back"
        );
        CliError::new(Failure::NotFound, message)
    };
    let mut is_cordoned = input.broker(id).map_err(left)?.is_cordoned;
    let mut all = MoveSummary { done: true, ..MoveSummary::default() };
    while args.moves.dry_run || !is_empty(&input, id) {
        if !args.moves.dry_run {
            moves::one_at_a_time(&input, is_ours)?;
        }
        let mut plan = Plan::of(&input, &Goal::Empty(NodeId::new(id)))?;
        if !args.moves.dry_run {
            mover.check(&input, &plan, is_ours).await?;
        }
        mover.show_plan(&mut plan).await?;
        if args.moves.dry_run {
            return MoveReport::Plan(plan).print(context);
        }
        if !is_cordoned {
            cordon(&mover.admin, id, true).await?;
        }
        if let Err(error) = mover.begin(&plan, !input.has_manual_moves()).await {
            if !is_cordoned && !mover.has_begun() {
                cordon(&mover.admin, id, false).await?;
            }
            return Err(error);
        }
        is_cordoned = true;
        // The plan omits the replicas that an earlier run or self-healing is moving already.
        let mut job = plan.copy_job();
        job.0.extend(input.copy_job(is_ours).0);
        mover.set_throttle().await?;
        if args.moves.no_wait {
            let moved = match input.reassignments.iter().any(|it| is_automatic(it) && is_ours(it)) {
                true => mover.leave_running(&job),
                false => mover.finish(&plan).await?,
            };
            return print(context, &DecommissionReport { id, moved, unregistered: false });
        }
        let moved = mover.wait_until_moved(&job).await?;
        all = MoveSummary {
            partitions: all.partitions + moved.partitions,
            bytes: all.bytes + moved.bytes,
            ..moved
        };
        input = reload_cluster(&mover, id).await?;
    }
    if !is_cordoned {
        cordon(&mover.admin, id, true).await?;
    }
    match mover.admin.unregister_broker(id).await {
        // It was registered at the start, so an attempt whose response was lost has succeeded.
        Err(error) if error.code() == ErrorCode::BrokerIdNotRegistered => {}
        Err(error) => return Err(error.into()),
        Ok(_) => {}
    }
    print(context, &DecommissionReport { id, moved: all, unregistered: true })?;
    remind_of_vote(&mover.admin, id).await
}

fn print(context: &Context, view: &DecommissionReport) -> CliResult {
    output::print(context.format, view, |view| {
        let moved = MoveReport::Done(view.moved).sentence();
        match view.unregistered {
            false => moved,
            true => format!("{moved}Broker {} has left the cluster: its process can be stopped.\n", view.id),
        }
    })
}

/// Whether a move belongs to the decommission: it removes a replica from the broker, or waits for the broker,
/// which is down and would never copy the partition.
fn belongs_to(it: &Reassignment, id: u32) -> bool {
    let is_lost = |awaited: &AwaitedReplica| {
        awaited.broker_id == id && awaited.obstacle() == ReplicaObstacle::BrokerDown
    };
    it.removing_replicas.contains(&id) || it.awaited_replicas.iter().any(is_lost)
}

/// Whether the broker has no replica, not even one that is being moved away.
fn is_empty(input: &PlannerInput, id: u32) -> bool {
    !input.reassignments.iter().any(|it| it.replicas.contains(&id))
        && !input.cluster.partitions.iter().any(|it| it.replicas.contains(&NodeId::new(id)))
}

/// Loads the cluster after a move. The broker may still have replicas: of topics that were created before it
/// was cordoned, or because somebody cancelled the move.
async fn reload_cluster(mover: &Mover<'_>, id: u32) -> CliResult<PlannerInput> {
    let begun_at = Instant::now();
    loop {
        let input = mover.load_cluster().await?;
        // Self-healing may empty the broker although the decommission was cancelled.
        let is_cancelled = input.broker(id).is_ok_and(|broker| !broker.is_cordoned);
        if is_empty(&input, id) && !is_cancelled {
            return Ok(input);
        }
        if begun_at.elapsed() >= METADATA_TIMEOUT {
            return match input.broker(id)?.is_cordoned {
                true => Ok(input),
                false => Err(CliError::failed(format!(
                    "the decommission was cancelled by another request: broker {id} stays"
                ))),
            };
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn cordon(admin: &Admin, id: u32, is_cordoned: bool) -> CliResult {
    Ok(configure(admin, &[id], &CORDONED_LOG_DIRS, is_cordoned.then_some("*")).await?)
}

#[derive(Serialize)]
struct CancelReport {
    id: u32,
    #[serde(flatten)]
    cancellation: Cancellation,
}

/// Ends the cordon first: by that, a `decommission` that still waits elsewhere notices the cancellation.
async fn cancel(id: u32, context: &Context) -> CliResult {
    cordon(&client::admin(context)?, id, false).await?;
    let cancellation =
        moves::cancel(context, MoveScope::Manual, |it| it.removing_replicas.contains(&id)).await?;
    output::print(context.format, &CancelReport { id, cancellation }, |view| {
        let moves = match view.cancellation.cancelled {
            0 => String::new(),
            _ => view.cancellation.sentence(),
        };
        format!("{moves}Broker {id} is given replicas again; `vltava rebalance` gives it its share.\n")
    })
}

/// The node may also be a controller, whose vote still counts for the majority.
async fn remind_of_vote(admin: &Admin, id: u32) -> CliResult {
    if admin.describe_quorum().await?.voters.iter().any(|voter| voter.id == id) {
        eprintln!("vltava: node {id} still has a vote among the controllers: `vltava quorum remove {id}`");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decommission_continues_its_own_moves_and_those_that_wait_for_a_lost_broker() {
        let reassignment = |removing: &[u32], obstacle: ReplicaObstacle| Reassignment {
            replicas: vec![1, 2, 3],
            removing_replicas: removing.to_vec(),
            awaited_replicas: vec![AwaitedReplica { broker_id: 3, obstacle: obstacle.into() }],
            ..Default::default()
        };
        assert!(belongs_to(&reassignment(&[3], ReplicaObstacle::Copying), 3));
        assert!(belongs_to(&reassignment(&[], ReplicaObstacle::BrokerDown), 3));
        assert!(!belongs_to(&reassignment(&[], ReplicaObstacle::Copying), 3));
        assert!(!belongs_to(&reassignment(&[1], ReplicaObstacle::BrokerDown), 2));
    }
}
