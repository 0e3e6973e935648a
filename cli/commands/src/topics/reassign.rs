//! `vltava topics reassign`: moves partitions to given brokers, and lists and cancels moves.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use indicatif::HumanDuration;
use serde::Serialize;
use vltava_health::moves::repair_name;
use vltava_model::{NodeId, PartitionIndex, TopicPartition};
use vltava_planner::Goal;
use vltava_proto::v1::Reassignment;

use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::moves::plan::{Plan, partitions};
use crate::moves::planner_input::{PlannerInput, new_assignment, old_assignment, partition_name};
use crate::moves::throttle::{self, Throttles};
use crate::moves::watch::CopiedBytes;
use crate::moves::{self, MoveArgs, MoveScope, Mover, plan_file, reassignments};
use crate::output::{self, Rows, grouped, numbers, or_dash};
use crate::text::one_line;
use crate::{disk_usage, files, rebalance};

/// The largest plan file: enough for some hundred thousand partitions.
const MAX_BYTES: u64 = 64 << 20;

/// Partitions in a table.
const ROWS_MAX: usize = 50;

/// Move partitions to brokers of your choice; show and cancel what is under way
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava topics reassign --list                            show progress
  vltava topics reassign --list --wait                     wait for completion
  vltava topics reassign orders --to 4,5,6                 the whole topic, spread over these brokers
  vltava topics reassign orders --partition 0 --to 4,5     exactly these replicas; the first one leads
  vltava topics reassign --file plan.json --throttle 50MB
  vltava topics reassign --cancel                          revert all unfinished partitions

A plan is a file in Kafka's format. `vltava rebalance --dry-run --output json > plan.json` writes one to review and edit; \
so does `kafka-reassign-partitions.sh --generate`:
  {\"version\": 1, \"partitions\": [{\"topic\": \"orders\", \"partition\": 0, \"replicas\": [4, 5]}]}

The reassignment continues if this command is interrupted or a node fails.")]
#[command(group = clap::ArgGroup::new("what").required(true).args(["to", "file", "list", "cancel"]))]
pub struct ReassignArgs {
    /// Topic name
    #[arg(required_unless_present_any = ["file", "list", "cancel"], conflicts_with = "file")]
    name: Option<String>,

    /// Partition number [default: all partitions]
    #[arg(long, value_name = "P", requires = "name")]
    partition: Option<u32>,

    /// Target brokers. A whole topic keeps its replication factor: change that with `topics alter --replication-factor`
    #[arg(long, value_name = "BROKERS", value_delimiter = ',', requires = "name")]
    to: Vec<u32>,

    /// A plan in Kafka's format
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Show the progress of reassignments and anything that blocks them
    #[arg(long, conflicts_with_all = ["dry_run", "no_wait"])]
    list: bool,

    /// With --list, wait for completion. With --throttle, apply the limit and remove it afterwards
    #[arg(long, requires = "list", conflicts_with_all = ["to", "file", "cancel"])]
    wait: bool,

    /// Cancel the reassignment in progress; unfinished partitions keep their original replicas
    #[arg(long, conflicts_with_all = ["dry_run", "no_wait", "throttle"])]
    cancel: bool,

    /// With --cancel or --wait, include the moves of self-healing. A cancelled repair is only postponed
    #[arg(long, conflicts_with_all = ["to", "file"])]
    include_automatic: bool,

    #[command(flatten)]
    moves: MoveArgs,
}

impl ReassignArgs {
    const fn scope(&self) -> MoveScope {
        if self.include_automatic { MoveScope::All } else { MoveScope::Manual }
    }

    /// Whether the flags select a move that is under way.
    fn selects(&self, it: &Reassignment) -> bool {
        let (topic, partition) = partition_name(it);
        self.name.as_ref().is_none_or(|name| *name == topic)
            && self.partition.is_none_or(|wanted| wanted == partition)
    }

    fn goal(&self, input: &PlannerInput) -> CliResult<Goal> {
        if let Some(path) = &self.file {
            let text = files::read_up_to(path, MAX_BYTES)?;
            return plan_file::goal(&text, input).map_err(|error| error.context(path.display()));
        }
        let topic = input.topic(self.name.as_deref().unwrap_or_default())?;
        for broker in &self.to {
            input.broker(*broker)?;
        }
        let brokers = plan_file::brokers(&self.to).map_err(CliError::usage)?;
        Ok(match self.partition {
            Some(partition) => {
                let of = TopicPartition::new(topic, PartitionIndex::new(partition));
                Goal::Exactly([(of, brokers)].into())
            }
            None => {
                let brokers: BTreeSet<NodeId> = brokers.into_iter().collect();
                Goal::Within { topics: [topic].into(), brokers }
            }
        })
    }
}

pub async fn run(args: ReassignArgs, context: &Context) -> CliResult {
    if args.list {
        return list(&args, context).await;
    }
    if args.cancel {
        return match args.name {
            None => rebalance::cancel_all(context, args.scope()).await,
            Some(_) => moves::cancel(context, args.scope(), |it| args.selects(it)).await?.print(context),
        };
    }
    let mover = Mover::new(context, &args.moves, "vltava topics reassign --cancel")?;
    let input = mover.load_cluster().await?;
    let plan = Plan::of(&input, &args.goal(&input)?)?;
    let in_one_rack = plan.count_newly_in_one_rack();
    if in_one_rack > 0 {
        eprintln!(
            "vltava: warning: {} will have all replicas in one rack, and can't be used while that is down",
            partitions(in_one_rack)
        );
    }
    mover.execute(&input, plan).await?.print(context)
}

#[derive(Serialize)]
struct ReassignmentList {
    #[serde(skip)]
    description: String,
    #[serde(skip)]
    throttle: Option<String>,
    #[serde(skip)]
    time_left: Option<Duration>,
    /// The lowest throttle of a broker that sends replicas.
    max_bytes_per_second: Option<u64>,
    partitions: Vec<ReassignmentView>,
}

#[derive(Serialize)]
struct ReassignmentView {
    topic: String,
    partition: u32,
    replicas_before: Vec<u32>,
    replicas: Vec<u32>,
    /// `None` while a broker with a new replica does not respond.
    copied_bytes: Option<u64>,
    bytes_to_copy: u64,
    /// What the move waits for, other than copying.
    waits_for: Vec<String>,
    /// Why self-healing started it; `None` for a manual move.
    repair: Option<&'static str>,
}

async fn list(args: &ReassignArgs, context: &Context) -> CliResult {
    if args.moves.throttle.is_some() && !args.wait {
        return Err(CliError::usage(
            "--throttle stays in effect until it is removed: add --wait, which removes it on completion",
        ));
    }
    let mover = Mover::new(context, &args.moves, "vltava topics reassign --cancel")?;
    let input = mover.load_cluster().await?;
    if args.wait {
        args.scope().mention_excluded(&input, |it| args.selects(it));
        let job = input.copy_job(|it| args.scope().includes(it) && args.selects(it));
        return mover.wait_for(&job).await?.print(context);
    }
    let job = input.copy_job(|it| args.selects(it));
    let mut copied = CopiedBytes::default();
    copied.update(&mover.admin, &job, &job.0.keys().cloned().collect()).await?;
    let selected = input.reassignments.iter().filter(|it| job.0.contains_key(&partition_name(it)));
    let is_blocked = selected.clone().any(|it| reassignments::obstacles(it).next().is_some());
    // Scripts poll the JSON output, so it does not wait for a measurement.
    let time_left = match context.format {
        output::Format::Table if !is_blocked => copied.measure_time_left(&mover.admin, &job).await?,
        _ => None,
    };
    let senders: BTreeSet<u32> =
        input.reassignments.iter().flat_map(|it| it.replicas.iter().copied()).collect();
    let throttles = Throttles::ask(&mover.admin, &senders.into_iter().collect::<Vec<_>>()).await?;
    let view = |it: &Reassignment| {
        let name = partition_name(it);
        let copies = &job.0[&name];
        ReassignmentView {
            replicas_before: old_assignment(it),
            replicas: new_assignment(it),
            copied_bytes: copies
                .iter()
                .map(|(broker, size)| Some(copied.of(&name, *broker)?.min(*size)))
                .sum(),
            bytes_to_copy: copies.iter().map(|(_, size)| size).sum(),
            waits_for: reassignments::obstacles(it)
                .chain(vltava_health::moves::lagging(it))
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect(),
            repair: repair_name(it),
            topic: name.0,
            partition: name.1,
        }
    };
    let manual = input.has_manual_moves().then(|| reassignments::describe(&input));
    let operations = manual.into_iter().chain(reassignments::describe_automatic(&input, |_| true));
    let view = ReassignmentList {
        description: Vec::from_iter(operations).join(" and "),
        throttle: throttles.text(),
        time_left,
        max_bytes_per_second: throttles.lowest().map(|(rate, _)| rate),
        partitions: selected.map(view).collect(),
    };
    output::print(context.format, &view, table)
}

fn table(view: &ReassignmentList) -> String {
    if view.partitions.is_empty() {
        return "No reassignment is in progress.\n".to_owned();
    }
    let throttle = view.throttle.as_ref().map(|text| format!(", {}", throttle::with_config_name(text)));
    let throttle = throttle.unwrap_or_default();
    // Scripts may take the rest of the line as "waits for", so manual moves alone get no further column.
    let has_repairs = view.partitions.iter().any(|row| row.repair.is_some());
    let mut headings = vec!["topic", "partition", "replicas", "copied", "size", "waits for"];
    headings.extend(has_repairs.then_some("repair"));
    let mut rows = Rows::new(&headings);
    for row in view.partitions.iter().take(ROWS_MAX) {
        let [copied, size] = [row.copied_bytes, Some(row.bytes_to_copy)].map(disk_usage::size_text);
        let cells = [
            one_line(&row.topic),
            row.partition.to_string(),
            format!("{}->{}", numbers(&row.replicas_before), numbers(&row.replicas)),
            copied,
            size,
            or_dash(Some(row.waits_for.join("; ")).filter(|text| !text.is_empty())),
        ];
        rows.add(cells.into_iter().chain(has_repairs.then(|| or_dash(row.repair))));
    }
    let more = match view.partitions.len().checked_sub(ROWS_MAX + 1) {
        None => String::new(),
        Some(more) => format!("and {} more; --output json shows all\n", grouped(more as u64 + 1)),
    };
    let left = view.time_left.map(|time| format!(", about {} left", HumanDuration(time))).unwrap_or_default();
    format!("In progress: {}{throttle}{left}\n{}{more}", view.description, rows.render())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Cli;

    fn parse(flags: &str) -> Result<(), String> {
        let args = ["vltava", "topics", "reassign"].into_iter().chain(flags.split_whitespace());
        Cli::try_parse_from(args).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn contradictory_flags_are_refused() {
        for right in [
            "t --to 1,2",
            "t --partition 3 --to 1 --dry-run --throttle 50MB",
            "--file plan.json --no-wait",
            "--list",
            "t --list --wait --throttle 1MiB",
            "--cancel",
            "t --partition 0 --cancel",
        ] {
            parse(right).unwrap();
        }
        for wrong in [
            "",
            "t",
            "--to 1",
            "t --file f",
            "--list --cancel",
            "t --to 1 --wait",
            "--cancel --dry-run",
            "t --to 1 --throttle 0",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_long_list_is_truncated_with_a_count() {
        let row = |partition| ReassignmentView {
            topic: "t".into(),
            partition,
            replicas_before: vec![1, 2],
            replicas: vec![3, 2],
            copied_bytes: Some(1024),
            bytes_to_copy: 2048,
            repair: None,
            waits_for: if partition == 1 { vec!["broker 3 is down".into()] } else { Vec::new() },
        };
        let view = |count: u32| ReassignmentList {
            description: "a move".into(),
            throttle: Some("at most 1MB/s".into()),
            time_left: None,
            max_bytes_per_second: Some(1_000_000),
            partitions: (0..count).map(row).collect(),
        };
        assert_eq!(table(&view(0)), "No reassignment is in progress.\n");
        let estimated = ReassignmentList { time_left: Some(Duration::from_secs(240)), ..view(1) };
        assert!(table(&estimated).contains(", about 4 minutes left\n"));
        let mut automatic = view(1);
        automatic.partitions[0].repair = Some("lost-broker");
        assert!(table(&automatic).ends_with("  lost-broker\n"));
        let text = table(&view(3000));
        assert!(
            text.starts_with("In progress: a move, at most 1MB/s (leader.replication.throttled.rate)\n"),
            "{text}"
        );
        assert!(text.contains("1          1,2->3,2  1.00KiB  2.00KiB  broker 3 is down\n"), "{text}");
        assert!(text.ends_with("and 2,950 more; --output json shows all\n"), "{text}");
    }
}
