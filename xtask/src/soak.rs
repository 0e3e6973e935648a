//! Searches for bugs for a given time, with simulation and chaos seeds that no earlier run has tried.

use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::{sim, tools};

const HELP: &str = "\
cargo xtask soak --minutes N [--only sim|chaos] [--from SEED] [--jobs N]

Alternates between simulation and chaos runs, which get equal time. The nodes are optimized and have overflow
checks. A failure does not end the search; the commands that repeat the failures are printed at the end.

  --minutes N   start runs for this long after the build; the last run may take a few minutes more
  --only KIND   run only the simulation, or only chaos
  --from SEED   the first seed (default: random)
  --jobs N      concurrent simulations (default: one for each CPU)";

const CHAOS_MODES: [&str; 12] = [
    "--bit-flips",
    "--backups",
    "--clients --combined --extra-faults --network proxy",
    "--tiers --registry",
    "--clients librdkafka --extra-faults --network proxy",
    "--secured",
    "--clients --combined --extra-faults",
    "--zones --zone-delay-ms 0",
    "--clients java,franz-go --extra-faults --rate 1000",
    "--combined --extra-faults",
    "--no-operator --combined --registry",
    "--no-operator --zones --zone-delay-ms 0",
];
const CHAOS_MINUTES_MIN: f64 = 0.5;
const CHAOS_MINUTES_MAX: f64 = 5.0;
/// Enough that the CPUs rarely idle while a batch waits for its slowest seed.
const SEEDS_PER_JOB: u64 = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Tool {
    Sim,
    Chaos,
}

impl Tool {
    fn name(self) -> &'static str {
        match self {
            Self::Sim => "sim",
            Self::Chaos => "chaos",
        }
    }
}

/// Decides what runs next.
struct Search {
    budget: Duration,
    only: Option<Tool>,
    jobs: u64,
    next_seed: u64,
    /// Starts from the first seed, so that short searches do not all use the same mode.
    next_mode: usize,
    sim_time: Duration,
    chaos_time: Duration,
}

struct Round {
    tool: Tool,
    args: String,
}

impl Search {
    fn parse(args: &[String], mut first_seed: u32, mut jobs: u32) -> Result<Self, String> {
        let mut minutes = None;
        let mut only = None;
        for option in args.chunks(2) {
            let [name, value] = option else { return Err(format!("{} needs a value", option[0])) };
            let number = value.parse::<u32>().ok().filter(|number| *number > 0);
            let number = number.ok_or_else(|| format!("{name} needs a positive whole number, not {value:?}"));
            match (name.as_str(), value.as_str()) {
                ("--minutes", _) => minutes = Some(number?),
                ("--from", _) => first_seed = number?,
                ("--jobs", _) => jobs = number?,
                ("--only", "sim") => only = Some(Tool::Sim),
                ("--only", "chaos") => only = Some(Tool::Chaos),
                _ => return Err(format!("unknown option: {name} {value}")),
            }
        }
        Ok(Self {
            budget: Duration::from_secs(60) * minutes.ok_or("--minutes is required")?,
            only,
            jobs: jobs.into(),
            next_seed: first_seed.into(),
            next_mode: first_seed as usize,
            sim_time: Duration::ZERO,
            chaos_time: Duration::ZERO,
        })
    }

    fn time_left(&self) -> Duration {
        self.budget.saturating_sub(self.sim_time + self.chaos_time)
    }

    fn next_round(&mut self) -> Option<Round> {
        if self.time_left().is_zero() {
            return None;
        }
        let tool =
            self.only.unwrap_or(if self.sim_time <= self.chaos_time { Tool::Sim } else { Tool::Chaos });
        let seed = self.next_seed;
        let args = match tool {
            Tool::Sim => {
                let seeds = self.jobs * SEEDS_PER_JOB;
                self.next_seed += seeds;
                format!("--from {seed} --seeds {seeds} --jobs {}", self.jobs)
            }
            Tool::Chaos => {
                let mode = CHAOS_MODES[self.next_mode % CHAOS_MODES.len()];
                self.next_seed += 1;
                self.next_mode += 1;
                let minutes_left = self.time_left().as_secs_f64() / 60.0;
                let minutes = (minutes_left / 2.0).clamp(CHAOS_MINUTES_MIN, CHAOS_MINUTES_MAX);
                format!("--seed {seed} --minutes {minutes:.1} --quiet {mode}")
            }
        };
        Some(Round { tool, args })
    }

    fn record(&mut self, tool: Tool, took: Duration) {
        match tool {
            Tool::Sim => self.sim_time += took,
            Tool::Chaos => self.chaos_time += took,
        }
    }
}

/// Runs the command and returns the problems.
pub fn run(root: &Path, args: impl Iterator<Item = String>) -> Vec<String> {
    let args: Vec<String> = args.collect();
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        println!("{HELP}");
        return Vec::new();
    }
    let random_seed = RandomState::new().hash_one(0) as u32;
    let cpus = std::thread::available_parallelism().map_or(1, |cpus| cpus.get() as u32);
    match Search::parse(&args, random_seed, cpus) {
        Ok(search) => match build(root, search.only) {
            Ok(folder) => run_rounds(search, &folder),
            Err(problem) => vec![problem],
        },
        Err(problem) => vec![format!("{problem}\n\n{HELP}")],
    }
}

/// Returns the folder with the binaries for chaos. The simulator's is next to it.
fn build(root: &Path, only: Option<Tool>) -> Result<PathBuf, String> {
    let profile = tools::profile();
    eprintln!("soak: building");
    if only != Some(Tool::Chaos) {
        sim::binary(root, sim::SEARCH_PROFILE)?;
    }
    if only != Some(Tool::Sim) {
        tools::library(root, "vltava-chaos-clock")?;
        tools::binary(root, &profile, "vltava-chaos")?;
        tools::binary(root, &profile, "vltava")?;
    }
    Ok(tools::target(root).join(tools::folder(&profile)))
}

fn run_rounds(mut search: Search, folder: &Path) -> Vec<String> {
    let server = folder.join("vltava");
    let mut failures = Vec::new();
    let mut passed = 0;
    while let Some(Round { tool, args }) = search.next_round() {
        let mut command = Command::new(match tool {
            Tool::Sim => folder.with_file_name(sim::SEARCH_PROFILE).join("vltava-sim"),
            Tool::Chaos => folder.join("vltava-chaos"),
        });
        command.args(args.split(' '));
        let mut replay = format!("cargo xtask {} {args}", tool.name());
        if tool == Tool::Chaos {
            command.arg("--bin").arg(&server);
            replay = format!("{replay} --bin {}", server.display());
        }
        eprintln!("soak: {} s left, {} failed: {replay}", search.time_left().as_secs(), failures.len());
        let started_at = Instant::now();
        match command.status() {
            Ok(status) if status.success() => passed += 1,
            Ok(status) if status.code() == Some(1) => failures.push(format!("FAILED: {replay}")),
            // The tool itself is broken or was interrupted, so further rounds would find nothing.
            result => {
                let reason = result.map_or_else(|error| error.to_string(), |status| status.to_string());
                failures.push(format!("ABORTED ({reason}): {replay}"));
                break;
            }
        }
        search.record(tool, started_at.elapsed());
    }
    println!("rounds: {passed} passed, {} failed", failures.len());
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Search, String> {
        Search::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>(), 120, 2)
    }

    #[test]
    fn the_tools_share_the_time_and_repeat_no_seed() {
        let mut search = parse("--minutes 6").unwrap();
        let mut rounds = Vec::new();
        while let Some(round) = search.next_round() {
            search.record(round.tool, Duration::from_secs(if round.tool == Tool::Sim { 60 } else { 120 }));
            rounds.push(round.args);
        }
        let expected = [
            "--from 120 --seeds 16 --jobs 2",
            "--seed 136 --minutes 2.5 --quiet --bit-flips",
            "--from 137 --seeds 16 --jobs 2",
            "--from 153 --seeds 16 --jobs 2",
            "--seed 169 --minutes 0.5 --quiet --backups",
        ];
        assert_eq!(rounds, expected);
    }

    #[test]
    fn invalid_options_are_refused() {
        for line in ["", "--minutes", "--minutes 0", "--minutes -1", "--minutes 1 --only all", "--hours 1"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_tool_that_cannot_run_fails_the_search() {
        let failures = run_rounds(parse("--minutes 1").unwrap(), Path::new("/nonexistent"));
        assert!(failures.len() == 1 && failures[0].starts_with("ABORTED"), "{failures:?}");
    }
}
