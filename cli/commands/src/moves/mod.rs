//! Moves replicas and leaderships, for all commands that do: loads the cluster, plans, shows the plan,
//! submits it, and waits until it is done.
//!
//! The cluster completes submitted moves by itself. So a command may be interrupted at any time: it then
//! prints how to go on.
//!
//! | module | contents |
//! |---|---|
//! | `planner_input` | the cluster as the planner takes it |
//! | `plan` | a plan, to be shown and submitted |
//! | `plan_file` | plans in Kafka's JSON format |
//! | `submit` | requests that begin and cancel moves, and elect leaders |
//! | `throttle` | limits on what brokers copy in a second |
//! | `reassignments` | describes and cancels moves that are under way |
//! | `watch` | waits until all partitions have moved |
//! | `copy_progress` | how much is copied, and how long the rest takes |
//! | `directories` | evens out each broker's log directories |
//! | `interruption` | what an interrupted command prints |

pub mod copy_progress;
pub mod directories;
pub mod interruption;
pub mod plan;
pub mod plan_file;
pub mod planner_input;
pub mod reassignments;
pub mod submit;
pub mod throttle;
pub mod watch;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use clap::Args;
use indicatif::HumanDuration;
use serde::Serialize;
use tokio::time::Instant;
use vltava_client::Admin;
use vltava_health::moves::is_automatic;
use vltava_node::config::parse_size;
use vltava_proto::v1::{NamedPartition, PartitionReassignment, Reassignment, ReplicaAssignment};

use self::copy_progress::{CopiedAmount, CopyJob, PartitionName};
use self::interruption::InterruptionNotice;
use self::plan::{PartitionChange, Plan, partitions};
use self::planner_input::{PlannerInput, new_assignment, old_assignment, partition_name};
use self::submit::{SubmitOptions, elect, submit};
use self::throttle::{TemporaryThrottle, Throttles};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format};
use crate::{client, disk_usage};

/// How long to wait for what usually takes milliseconds: an election among replicas in sync, or metadata that
/// reach all brokers.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);

/// The flags of commands that move replicas.
#[derive(Args, Debug, Default)]
pub struct MoveArgs {
    /// Show the plan, the bytes to copy and the estimated duration without changing anything
    #[arg(long, alias = "validate-only")]
    pub dry_run: bool,

    /// Start the operation without waiting for it to complete
    #[arg(long)]
    pub no_wait: bool,

    /// Limit the bytes per second that each broker sends to new replicas, such as 50MB
    #[arg(long, value_name = "BYTES", value_parser = throttle)]
    pub throttle: Option<u64>,

    /// Allow the replication factor to decrease
    #[arg(long)]
    pub allow_fewer_replicas: bool,
}

fn throttle(text: &str) -> Result<u64, String> {
    match parse_size(text)? {
        0 => Err("the rate must be above 0 bytes per second".to_owned()),
        rate => Ok(rate),
    }
}

/// Commands to print for a move that goes on without this one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NextCommands {
    pub wait: String,
    pub cancel: String,
}

impl fmt::Display for NextCommands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { wait, cancel } = self;
        write!(
            f,
            "It continues in the background.\n  to wait for the end: {wait}\n  to cancel it:        \
             {cancel}\n"
        )
    }
}

/// The output of a command.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum MoveReport {
    /// Of a dry run.
    Plan(Plan),
    /// Of a plan that was submitted.
    Done(MoveSummary),
}

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize)]
pub struct MoveSummary {
    pub partitions: usize,
    /// Bytes to copy, or copied.
    pub bytes: u64,
    pub seconds: f64,
    /// Whether the move is complete; else the cluster completes it.
    pub done: bool,
}

impl MoveReport {
    /// Prints only a sentence for people, who have seen the plan before.
    pub fn print(&self, context: &Context) -> CliResult {
        output::print(context.format, self, Self::sentence)
    }

    pub fn sentence(&self) -> String {
        match self {
            Self::Plan(plan) if plan.partitions.is_empty() => "Nothing would change.\n".to_owned(),
            Self::Plan(_) => "Nothing was changed: this was a dry run.\n".to_owned(),
            Self::Done(moved) => moved.sentence(),
        }
    }
}

impl MoveSummary {
    fn sentence(&self) -> String {
        let (count, copied) = (partitions(self.partitions), disk_usage::size_text(Some(self.bytes)));
        let time = HumanDuration(Duration::from_secs_f64(self.seconds.max(1.0)));
        match (self.partitions, self.done) {
            (0, _) => "Nothing to do.\n".to_owned(),
            (_, false) => format!("Begun: {count}.\n"),
            (_, true) if self.bytes == 0 => format!("Done: {count} changed.\n"),
            (_, true) => format!("Done in {time}: {count} changed, {copied} copied.\n"),
        }
    }
}

/// Executes a plan, from its checks to the end of the last copy.
pub struct Mover<'a> {
    context: &'a Context,
    flags: &'a MoveArgs,
    next_commands: NextCommands,
    notice: InterruptionNotice,
    /// Set while the command runs.
    throttle: Option<TemporaryThrottle>,
    begun_at: Instant,
    pub admin: Admin,
}

impl<'a> Mover<'a> {
    /// `cancel` is the command that cancels the move.
    pub fn new(context: &'a Context, flags: &'a MoveArgs, cancel: impl Into<String>) -> CliResult<Self> {
        let throttle =
            flags.throttle.map(|rate| format!(" --throttle {}", throttle::flag(rate))).unwrap_or_default();
        let next_commands = NextCommands {
            wait: format!("vltava topics reassign --list --wait{throttle}"),
            cancel: cancel.into(),
        };
        Ok(Self {
            context,
            flags,
            next_commands,
            notice: InterruptionNotice::default(),
            throttle: None,
            begun_at: Instant::now(),
            admin: client::admin(context)?.with_failover(),
        })
    }

    /// Replaces the command that is printed for waiting.
    #[must_use]
    pub fn with_wait_command(mut self, command: &str) -> Self {
        self.next_commands.wait =
            self.next_commands.wait.replace("vltava topics reassign --list --wait", command);
        self
    }

    pub async fn load_cluster(&self) -> CliResult<PlannerInput> {
        PlannerInput::ask(self.context, &self.admin).await
    }

    /// Shows, submits and completes a plan, as far as the flags say.
    ///
    /// # Errors
    /// When the plan is refused, or the cluster does not respond any more.
    pub async fn execute(mut self, input: &PlannerInput, mut plan: Plan) -> CliResult<MoveReport> {
        if !self.flags.dry_run {
            self.check(input, &plan, |_| false).await?;
        }
        self.show_plan(&mut plan).await?;
        if self.flags.dry_run {
            return Ok(MoveReport::Plan(plan));
        }
        if plan.partitions.is_empty() {
            self.mention_reassignments(input);
            return Ok(MoveReport::Done(MoveSummary { done: true, ..MoveSummary::default() }));
        }
        self.begin(&plan, !input.has_manual_moves()).await?;
        self.finish(&plan).await.map(MoveReport::Done)
    }

    /// With an empty plan, there may still be moves under way.
    fn mention_reassignments(&self, input: &PlannerInput) {
        if let Some(repair) = reassignments::describe_automatic(input, |_| true) {
            eprintln!("vltava: the plan assumes that {repair} completes: see `vltava healing status`");
        }
        if input.has_manual_moves() {
            eprintln!(
                "vltava: {} is in progress\n  to wait for it: {}",
                reassignments::describe(input),
                self.next_commands.wait
            );
        }
    }

    /// Estimates how long the plan takes, and prints it for people.
    pub async fn show_plan(&self, plan: &mut Plan) -> CliResult {
        if plan.partitions.is_empty() {
            return Ok(());
        }
        if self.flags.dry_run && plan.adds_replicas() {
            // Only a warning, because a dry run does not need the permission to move partitions.
            let options = SubmitOptions { validate_only: true, ..SubmitOptions::default() };
            if let Err(error) = self.submit(plan, options).await {
                eprintln!("vltava: without --dry-run, this plan would be refused: {error}");
            }
        }
        let senders = plan.senders();
        let throttles = match self.flags.throttle {
            Some(rate) => Throttles::all(&senders, rate),
            None => Throttles::ask(&self.admin, &senders).await?,
        };
        plan.estimate_duration(&throttles);
        match self.context.format {
            Format::Table => output::write_out(plan.table(&throttles).as_bytes()),
            Format::Json => Ok(()),
        }
    }

    /// Validates a plan without changing anything. `is_ours` selects the moves under way that may continue
    /// beside it.
    ///
    /// # Errors
    /// When the plan must not begin.
    pub async fn check(
        &self,
        input: &PlannerInput,
        plan: &Plan,
        is_ours: impl Fn(&Reassignment) -> bool,
    ) -> CliResult {
        if plan.adds_replicas() {
            one_at_a_time(input, is_ours)?;
        }
        let schemas = vltava_model::schema_registry::TOPIC;
        if plan
            .partitions
            .iter()
            .any(|it| it.topic == schemas && it.replicas.len() < it.replicas_before.len())
        {
            eprintln!(
                "vltava: warning: a built-in registry adds replicas to {schemas} again, up to offsets.topic.replication.factor"
            );
        }
        if let Some(PartitionChange { topic, partition, replicas, replicas_before, .. }) =
            plan.with_fewer_replicas().filter(|_| !self.flags.allow_fewer_replicas)
        {
            let (had, has) = (replicas_before.len(), replicas.len());
            return Err(CliError::failed(format!(
                "{topic}-{partition} has {had} replicas and would have {has}: add --allow-fewer-replicas to confirm this"
            )));
        }
        self.submit(plan, SubmitOptions { validate_only: true, ..SubmitOptions::default() }).await
    }

    async fn submit(&self, plan: &Plan, options: SubmitOptions) -> CliResult {
        let wanted = |it: &PartitionChange| PartitionReassignment {
            partition: Some(it.named()),
            target: Some(ReplicaAssignment { brokers: it.replicas.clone() }),
        };
        let wanted: Vec<_> = plan.partitions.iter().map(wanted).collect();
        let options = SubmitOptions { allow_fewer_replicas: self.flags.allow_fewer_replicas, ..options };
        submit(&self.admin, &wanted, options).await
    }

    /// Submits a plan, which the cluster completes by itself from then on. With `alone` it is refused if
    /// other moves are under way.
    pub async fn begin(&mut self, plan: &Plan, alone: bool) -> CliResult {
        let alone = alone && plan.adds_replicas();
        if plan.adds_replicas() {
            self.set_throttle().await?;
        }
        self.notice.set(&self.next_commands);
        let Err(error) = self.submit(plan, SubmitOptions { alone, ..SubmitOptions::default() }).await else {
            return Ok(());
        };
        // If none of the partitions is under way, nothing has begun.
        let input = self.load_cluster().await?;
        let job = plan.copy_job();
        let (ours, others): (Vec<_>, Vec<_>) =
            input.manual_moves().partition(|it| job.0.contains_key(&partition_name(it)));
        if ours.is_empty() {
            self.remove_throttle().await?;
            self.notice.clear();
        }
        Err(if alone && ours.is_empty() && !others.is_empty() {
            reassignments::refusal(&input)
        } else {
            error
        })
    }

    /// Whether a move is under way that this command has begun.
    pub fn has_begun(&self) -> bool {
        self.notice.is_set()
    }

    /// Waits for the end of a plan that was begun, unless the flags say otherwise.
    ///
    /// # Errors
    /// When the cluster does not respond any more, or somebody else moved the partitions meanwhile.
    pub async fn finish(&mut self, plan: &Plan) -> CliResult<MoveSummary> {
        if !plan.adds_replicas() {
            return self.elect_leaders(plan, Some(SETTLE_TIMEOUT)).await;
        }
        if self.flags.no_wait {
            return Ok(self.leave_running(&plan.copy_job()));
        }
        let moved = self.wait_until_moved(&plan.copy_job()).await?;
        self.verify(plan).await?;
        Ok(moved)
    }

    /// Ends the command without waiting for its copies.
    pub fn leave_running(&mut self, job: &CopyJob) -> MoveSummary {
        let CopiedAmount { partitions, bytes } = job.total();
        eprint!("{}", self.next_commands);
        self.notice.clear();
        MoveSummary { partitions, bytes, ..MoveSummary::default() }
    }

    /// Completes a plan that copies nothing: elects the planned leaders, at most until `timeout`.
    pub async fn elect_leaders(&mut self, plan: &Plan, timeout: Option<Duration>) -> CliResult<MoveSummary> {
        let timeout = if self.flags.no_wait { Some(Duration::ZERO) } else { timeout };
        let done = self
            .elect_first_replicas(plan.partitions.iter().map(PartitionChange::named).collect(), timeout)
            .await?;
        self.notice.clear();
        let seconds = self.begun_at.elapsed().as_secs_f64();
        Ok(MoveSummary { partitions: plan.partitions.len(), bytes: 0, seconds, done })
    }

    /// Elects the first replica of each partition. A new replica may not be able to lead at once, so this is
    /// repeated until `timeout`. Returns whether all first replicas lead.
    async fn elect_first_replicas(
        &self,
        mut partitions: Vec<NamedPartition>,
        timeout: Option<Duration>,
    ) -> CliResult<bool> {
        let (begun_at, wait) = (Instant::now(), self.admin.client().wait_for("electing leaders"));
        loop {
            let waiting = elect(&self.admin, &partitions).await?;
            let Some((first, why)) = waiting.first() else { return Ok(true) };
            let (count, name) = (plan::partitions(waiting.len()), submit::name(first));
            if timeout.is_some_and(|timeout| begun_at.elapsed() >= timeout) {
                eprintln!(
                    "vltava: the planned leader of {count} can't lead yet: {name}: {why}\n  `vltava topics elect-leaders` tries again"
                );
                return Ok(false);
            }
            wait.because(format_args!("{count} to go: {name}: {why}"));
            partitions = waiting.into_iter().map(|(partition, _)| partition).collect();
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits for moves that are under way, whoever began them.
    pub async fn wait_for(mut self, job: &CopyJob) -> CliResult<MoveReport> {
        self.set_throttle().await?;
        self.notice.set(&self.next_commands);
        self.wait_until_moved(job).await.map(MoveReport::Done)
    }

    /// Waits until all partitions have moved, elects their first replicas, and removes the throttle.
    ///
    /// # Errors
    /// When the cluster does not respond any more.
    pub async fn wait_until_moved(&mut self, job: &CopyJob) -> CliResult<MoveSummary> {
        watch::watch(self.context, &self.admin, job).await?;
        let named = |(topic, partition): &PartitionName| NamedPartition {
            topic: topic.clone(),
            partition: *partition,
        };
        self.elect_first_replicas(job.0.keys().map(named).collect(), Some(SETTLE_TIMEOUT)).await?;
        self.remove_throttle().await?;
        self.notice.clear();
        let CopiedAmount { partitions, bytes } = job.total();
        Ok(MoveSummary { partitions, bytes, seconds: self.begun_at.elapsed().as_secs_f64(), done: true })
    }

    /// Applies `--throttle`, unless that has been done.
    pub async fn set_throttle(&mut self) -> CliResult {
        if let Some(rate) = self.flags.throttle.filter(|_| self.throttle.is_none()) {
            self.throttle = Some(TemporaryThrottle::set(&self.admin, rate).await?);
        }
        Ok(())
    }

    async fn remove_throttle(&mut self) -> CliResult {
        if let Some(throttle) = self.throttle.take() {
            throttle.remove(&self.admin).await?;
        }
        Ok(())
    }

    async fn automatic_moves(&self) -> CliResult<BTreeMap<PartitionName, Reassignment>> {
        let moves = self.admin.list_reassignments(Vec::new()).await?;
        Ok(moves.into_iter().filter(is_automatic).map(|it| (partition_name(&it), it)).collect())
    }

    /// Checks that the partitions have the planned replicas. A move also ends when it is cancelled.
    async fn verify(&self, plan: &Plan) -> CliResult {
        let begun_at = Instant::now();
        loop {
            let metadata = client::metadata_with_failover(self.admin.client(), self.context).await?;
            let mut misplaced = plan.misplaced(&metadata);
            if !misplaced.is_empty() {
                // Self-healing may be moving a partition whose leader the plan changed, or one that has arrived.
                let repairs = self.automatic_moves().await?;
                misplaced.retain(|planned| {
                    let repair = repairs.get(&(planned.topic.clone(), planned.partition));
                    repair.is_none_or(|it| {
                        ![old_assignment(it), new_assignment(it)].contains(&planned.replicas)
                    })
                });
            }
            let Some(first) = misplaced.first() else { return Ok(()) };
            // The broker that was asked may have older metadata than the controller.
            if begun_at.elapsed() >= SETTLE_TIMEOUT {
                let (count, name) = (partitions(misplaced.len()), submit::name(&first.named()));
                return Err(CliError::failed(format!(
                    "{count} did not reach the planned replicas, for example {name}: the reassignment was cancelled or replaced"
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// # Errors
/// When other manual moves are under way.
pub fn one_at_a_time(input: &PlannerInput, is_ours: impl Fn(&Reassignment) -> bool) -> CliResult {
    match input.manual_moves().all(is_ours) {
        true => Ok(()),
        false => Err(reassignments::refusal(input)),
    }
}

/// Whether a command also applies to the moves of self-healing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MoveScope {
    Manual,
    All,
}

impl MoveScope {
    pub fn includes(self, it: &Reassignment) -> bool {
        self == Self::All || !is_automatic(it)
    }

    /// Tells the user about selected moves that are out of this scope.
    pub fn mention_excluded(self, input: &PlannerInput, is_selected: impl Fn(&Reassignment) -> bool) {
        if let Some(repair) =
            reassignments::describe_automatic(input, |it| !self.includes(it) && is_selected(it))
        {
            eprintln!("vltava: {repair} continues: see `vltava healing status`");
        }
    }
}

/// Cancels the selected moves. That takes effect at once, unless too few of the old replicas are in sync.
pub async fn cancel(
    context: &Context,
    scope: MoveScope,
    is_selected: impl Fn(&Reassignment) -> bool,
) -> CliResult<Cancellation> {
    let admin = client::admin(context)?.with_failover();
    let input = PlannerInput::ask(context, &admin).await?;
    let selected: Vec<&Reassignment> =
        input.reassignments.iter().filter(|it| scope.includes(it) && is_selected(it)).collect();
    scope.mention_excluded(&input, is_selected);
    reassignments::cancel(&admin, &selected).await?;
    let job = CopyJob(selected.iter().map(|it| (partition_name(it), Vec::new())).collect());
    let back = tokio::time::timeout(SETTLE_TIMEOUT, watch::watch(context, &admin, &job)).await;
    Ok(Cancellation { cancelled: selected.len(), done: back.map_or(Ok(false), |back| back.map(|()| true))? })
}

/// The output of a cancellation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Cancellation {
    /// Partitions.
    pub cancelled: usize,
    /// Whether all partitions have their old replicas again; else the cluster completes that.
    pub done: bool,
}

impl Cancellation {
    pub fn print(&self, context: &Context) -> CliResult {
        output::print(context.format, self, Self::sentence)
    }

    pub fn sentence(&self) -> String {
        match (self.cancelled, self.done) {
            (0, _) => "No reassignment was in progress.\n".to_owned(),
            (count, true) => {
                format!("Cancelled: {} went back to the brokers that they had.\n", partitions(count))
            }
            (count, false) => format!(
                "Cancelled: {} go back to the brokers that they had, when enough of these are in sync: `vltava topics reassign --list` \
                 shows what they wait for.\n",
                partitions(count)
            ),
        }
    }
}
