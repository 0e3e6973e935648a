//! The command line.

use crate::run::Plan;
use crate::search::Search;

pub const HELP: &str = "\
vltava-sim --seed S [--seconds N] [--queues 0|1] [--tiers 0|1] [--combined 0|1] [--zones 0|1]
           [--mirror 0|1] [--pubsub 0|1] [--varied 0|1] [--short 0|1] [--healing 0|1] [--days N]
           [--slow 0|1] [--trace]
                                              runs one seed
vltava-sim --seeds N [--from S] [--jobs J] [--seconds N] [--queues 0|1] [--tiers 0|1] [--combined 0|1]
           [--zones 0|1] [--mirror 0|1] [--pubsub 0|1] [--varied 0|1] [--short 0|1] [--limit S]
           [--healing 0|1] [--days N] [--slow 0|1] [--branches 0|1]
                                              runs many, each in a process of its own

  --seed S      the seed; everything follows from it
  --seconds N   how long faults are injected, in simulated seconds; by default drawn from the seed
  --queues 0|1  whether there are share groups and scheduled records; by default drawn from the seed
  --tiers 0|1   whether old records go to a remote store; by default drawn from the seed
  --combined 0|1
                whether topics that combine features replace all other workloads; by default drawn
                from the seed, or 0 with --queues
  --zones 0|1   whether machines are in three zones, with link delays, zone faults and follower reads;
                by default drawn from the seed, or 0 with --queues, --tiers or --combined
  --mirror 0|1  whether a model of a Kafka cluster is mirrored; by default drawn from the seed, or 0
                with any of the four options above
  --pubsub 0|1  whether clients call Publish and Subscribe; by default in every fifth seed, or 0 with
                --queues, --tiers or --combined; with --short 1, the only workload of every ninth seed
  --varied 0|1  whether the nodes' layout, sizes and thresholds are drawn from the seed, with the faults
                and clients that recorded seeds lack; by default 1, or 0 with --queues
  --short 0|1   whether one workload runs for a few seconds, instead of all (0)
  --healing 0|1 whether the cluster has to repair itself without an operator, under one workload; by
                default in every eleventh seed, or 0 with any option from --queues to --varied
  --days N      age a cluster by N days, with idle time skipped, instead of the run that the options above select
  --slow 0|1    whether one node or all are slow for a minute, instead of the run that the options above select (0)
  --trace       print every event
  --seeds N     how many seeds
  --from S      the first of them (1)
  --jobs J      how many processes at a time (1)
  --limit S     how long one seed may take, in real seconds (300)
  --branches 0|1
                whether the search fails if no seed reaches one of the marked branches; by default 1
                for 500 seeds or more without options that select what they run
VLTAVA_SIM_LOG=debug prints the daemons' logs with simulated times.";

/// So many seeds reach even the rarest marked branch several times.
const SEEDS_FOR_ALL_BRANCHES: u64 = 500;

pub enum Command {
    Run(Plan),
    Search(Search),
}

/// An empty error means `--help`.
pub fn parse(mut args: impl Iterator<Item = String>) -> Result<Command, String> {
    let mut plan = Plan {
        seed: 0,
        duration: None,
        has_queues: None,
        has_tiers: None,
        is_combined: None,
        has_zones: None,
        has_mirror: None,
        has_pubsub: None,
        is_varied: None,
        is_healing: None,
        is_short: false,
        days: None,
        is_slow: false,
        trace: false,
    };
    let mut search =
        Search { seeds: 0, from: 1, jobs: 1, limit: 300, run_args: Vec::new(), needs_all_branches: false };
    let mut needs_all_branches = None;
    let mut seed = None;
    while let Some(arg) = args.next() {
        if arg == "--help" {
            return Err(String::new());
        }
        if arg == "--trace" {
            plan.trace = true;
            continue;
        }
        let value = args.next().ok_or_else(|| format!("{arg} needs a value"))?;
        let number: u64 = value.parse().map_err(|_| format!("{arg} {value}: not a number"))?;
        match arg.as_str() {
            "--seed" => seed = Some(number),
            "--seconds" => {
                plan.duration = Some(number * 1000);
                search.run_args.extend([arg, value]);
            }
            "--queues" => {
                plan.has_queues = Some(number != 0);
                search.run_args.extend([arg, value]);
            }
            "--tiers" => {
                plan.has_tiers = Some(number != 0);
                search.run_args.extend([arg, value]);
            }
            "--combined" => {
                plan.is_combined = Some(number != 0);
                search.run_args.extend([arg, value]);
            }
            "--zones" => {
                plan.has_zones = Some(number != 0);
                search.run_args.extend([arg, value]);
            }
            "--mirror" => {
                plan.has_mirror = Some(number != 0);
                search.run_args.extend([arg, value]);
            }
            "--pubsub" => {
                plan.has_pubsub = Some(number != 0);
                search.run_args.extend([arg, value]);
            }
            "--varied" => {
                plan.is_varied = Some(number != 0);
                search.run_args.extend([arg, value]);
            }
            "--healing" => {
                plan.is_healing = Some(number != 0);
                search.run_args.extend([arg, value]);
            }
            "--short" => {
                plan.is_short = number != 0;
                search.run_args.extend([arg, value]);
            }
            "--days" => {
                plan.days = Some(number);
                search.run_args.extend([arg, value]);
            }
            "--slow" => {
                plan.is_slow = number != 0;
                search.run_args.extend([arg, value]);
            }
            "--branches" => needs_all_branches = Some(number != 0),
            "--seeds" => search.seeds = number,
            "--from" => search.from = number,
            "--jobs" => search.jobs = number.max(1) as usize,
            "--limit" => search.limit = number,
            _ => return Err(format!("{arg} is unknown")),
        }
    }
    if plan.is_combined == Some(true) && plan.has_queues.is_some() {
        return Err("--combined 1 replaces the workload that --queues selects: omit one of them".to_owned());
    }
    let selections = [
        plan.has_queues,
        plan.has_tiers,
        plan.is_combined,
        plan.has_zones,
        plan.has_mirror,
        plan.has_pubsub,
        plan.is_varied,
    ];
    if selections.iter().any(Option::is_some) {
        plan.is_healing.get_or_insert(false);
    }
    if plan.is_short {
        if plan.has_queues.or(plan.is_combined).is_some() || plan.is_varied == Some(false) {
            return Err(
                "--short 1 draws its own workload and settings: omit --queues, --combined and --varied"
                    .to_owned(),
            );
        }
        plan.is_combined = Some(false);
        plan.has_tiers.get_or_insert(false);
    }
    if plan.has_pubsub == Some(true) && plan.is_combined == Some(true) {
        return Err("--combined 1 replaces the workload that --pubsub selects: omit one of them".to_owned());
    }
    search.needs_all_branches =
        needs_all_branches.unwrap_or(search.seeds >= SEEDS_FOR_ALL_BRANCHES && search.run_args.is_empty());
    match (seed, search.seeds) {
        (Some(seed), 0) => Ok(Command::Run(Plan { seed, ..plan })),
        (None, 1..) => Ok(Command::Search(search)),
        _ => Err("one of --seed and --seeds is needed".to_owned()),
    }
}
