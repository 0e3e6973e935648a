//! `vltava brokers drain`: brokers lead nothing, and keep their data, until they are put back.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use vltava_client::{Admin, ClientError};
use vltava_health::shell;
use vltava_model::NodeId;
use vltava_model::configs::table::{DRAINED, DRAINED_LEAVE_ISR};
use vltava_planner::Goal;

use super::{config_target, configure};
use crate::context::Context;
use crate::exit::CliResult;
use crate::moves::plan::{Plan, partitions};
use crate::moves::planner_input::PlannerInput;
use crate::moves::{MoveArgs, MoveReport, MoveSummary, Mover};
use crate::output::{self, numbers};
use crate::text::one_line;

/// How long a broker may take to apply the metadata that drain it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Take all leaderships from a broker or a rack until it is put back; its data stays
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava brokers drain 3
  vltava brokers drain 3 --dry-run
  vltava brokers drain --rack a            all brokers of an availability zone
  vltava brokers drain 3 --leave-isr       also keep acks=all from waiting for a slow broker
  vltava brokers drain 3 --undo            let it lead partitions again

Draining copies no data and does not interrupt clients. The broker stays drained across restarts, and \
leads a partition only if no other in-sync replica can; `vltava brokers list` shows the state. Use it for \
a slow or unreliable machine. A restart does not need it, because a graceful shutdown transfers \
leadership.")]
pub struct DrainArgs {
    /// The `node.id` of each broker
    #[arg(value_name = "ID", value_delimiter = ',', required_unless_present = "rack")]
    ids: Vec<u32>,

    /// Select all brokers with this `broker.rack`
    #[arg(long, value_name = "NAME", conflicts_with = "ids")]
    rack: Option<String>,

    /// Also leave each ISR that has enough other members; the broker keeps replicating, and rejoins when needed
    #[arg(long, conflicts_with = "undo")]
    leave_isr: bool,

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

impl DrainArgs {
    /// The command that drains the same brokers.
    fn command(&self) -> String {
        match &self.rack {
            Some(rack) => format!("vltava brokers drain --rack {}", shell::word(rack)),
            None => format!("vltava brokers drain {}", numbers(&self.ids)),
        }
    }

    /// The selected brokers, sorted and distinct.
    fn brokers(&self, input: &PlannerInput) -> CliResult<Vec<u32>> {
        let ids: BTreeSet<u32> = match &self.rack {
            Some(rack) => input.brokers_in(rack)?,
            None => self.ids.iter().map(|id| input.broker(*id).map(|_| *id)).collect::<CliResult<_>>()?,
        };
        Ok(ids.into_iter().collect())
    }
}

#[derive(Serialize)]
struct DrainReport {
    /// Set if exactly one broker is drained.
    id: Option<u32>,
    ids: Vec<u32>,
    rack: Option<String>,
    #[serde(flatten)]
    moved: MoveSummary,
}

impl DrainReport {
    fn sentence(&self) -> String {
        let (subject, lead) = match (&self.rack, self.id) {
            (Some(rack), _) => (format!("Rack {} is", one_line(rack)), "leads"),
            (None, Some(id)) => (format!("Broker {id} is"), "leads"),
            (None, None) => (format!("Brokers {} are", numbers(&self.ids)), "lead"),
        };
        let count = partitions(self.moved.partitions);
        match self.moved {
            MoveSummary { partitions: 0, .. } => format!("{subject} drained and {lead} nothing."),
            MoveSummary { done: true, .. } => format!("{subject} drained: {count} got another leader."),
            MoveSummary { .. } => format!("Begun: {count} get another leader."),
        }
    }
}

pub async fn run(args: DrainArgs, context: &Context) -> CliResult {
    let command = args.command();
    let flags = MoveArgs { dry_run: args.dry_run, no_wait: args.no_wait, ..MoveArgs::default() };
    let mut mover = Mover::new(context, &flags, format!("{command} --undo"))?.with_wait_command(&command);
    let mut input = mover.load_cluster().await?;
    let ids = args.brokers(&input)?;
    if args.undo {
        if !args.dry_run {
            configure(&mover.admin, &ids, &DRAINED, None).await?;
            // A later drain must not inherit it.
            configure(&mover.admin, &ids, &DRAINED_LEAVE_ISR, None).await?;
        }
        ids.iter().for_each(|id| input.set_drained(*id, false));
        let plan = Plan::of(&input, &Goal::Leaders)?;
        return mover.execute(&input, plan).await?.print(context);
    }
    let mut plan = Plan::of(&input, &Goal::Drain(ids.iter().copied().map(NodeId::new).collect()))?;
    mover.show_plan(&mut plan).await?;
    if args.dry_run {
        return MoveReport::Plan(plan).print(context);
    }
    mover.check(&input, &plan, |_| true).await?;
    if args.leave_isr {
        // It takes effect with the drain.
        configure(&mover.admin, &ids, &DRAINED_LEAVE_ISR, Some("true")).await?;
    }
    // First, so that the controller gives them no leadership meanwhile.
    configure(&mover.admin, &ids, &DRAINED, Some("true")).await?;
    mover.begin(&plan, false).await?;
    let moved = mover.elect_leaders(&plan, None).await?;
    if !args.no_wait {
        wait_for_readers(&mover.admin, &input, &ids).await;
    }
    let id = ids.first().copied().filter(|_| ids.len() == 1);
    let isr_note = match args.leave_isr {
        true => {
            "\n  its replicas leave the ISRs that have enough other members: see `vltava topics describe`"
        }
        false => "",
    };
    output::print(context.format, &DrainReport { id, ids, rack: args.rack, moved }, |report| {
        format!(
            "{}{isr_note}\n  a restart does not end the drain; to put it back: {command} --undo\n",
            report.sentence()
        )
    })
}

/// A broker redirects the consumers that read from it as a follower once it knows that it is drained. It may be
/// drained because it does not respond, so a missing confirmation is only reported.
async fn wait_for_readers(admin: &Admin, input: &PlannerInput, ids: &[u32]) {
    let deadline = tokio::time::Instant::now() + CONFIRM_TIMEOUT;
    let serving = input.cluster.brokers.iter().filter(|broker| broker.is_active && broker.rack.is_some());
    for id in serving.map(|broker| broker.node.get()).filter(|id| ids.contains(id)) {
        let cause = match tokio::time::timeout_at(deadline, wait_until_applied(admin, id)).await {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it did not confirm the drain in time".to_owned(),
        };
        eprintln!("vltava: consumers may still read from broker {id}: {cause}");
    }
}

/// Each broker describes its own configs, from the metadata that it has applied.
async fn wait_until_applied(admin: &Admin, id: u32) -> Result<(), ClientError> {
    loop {
        let described = admin.describe_configs(vec![config_target(&[id])]).await?;
        let mut entries = described.iter().flat_map(|description| &description.entries);
        if entries.any(|entry| entry.name == DRAINED.name() && entry.value == "true") {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
