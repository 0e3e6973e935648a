//! `vltava-history`: checks recorded histories and generates examples. Exit codes: 0 pass, 1 fail, 3
//! inconclusive, 2 if a file can't be read or written.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use vltava_history::format::Writer;
use vltava_history::generate::{HistoryOptions, break_history, good_history};
use vltava_history::{Judgement, Options, ViolationKind, check_file, report};

/// Checks the history of a cluster's clients.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check a history and print a summary.
    Check {
        /// The history file.
        file: PathBuf,
        /// Print the full report: also every fault, and throughput and latency over time.
        #[arg(long)]
        full: bool,
        /// Seconds after the end of a fault in which unavailability is excused.
        #[arg(long, default_value_t = 10.0, value_parser = parse_seconds)]
        settle: f64,
        /// Seconds without an ack, while no fault is active, that count as a violation.
        #[arg(long, value_parser = parse_seconds)]
        unavailable: Option<f64>,
        /// How many violations of each kind are reported in detail.
        #[arg(long, default_value_t = 20)]
        told: u64,
    },
    /// Generate a valid or a broken history.
    Example {
        /// The file to write.
        file: PathBuf,
        /// The same seed generates the same history.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// How long the load runs.
        #[arg(long, default_value_t = 120)]
        seconds: u64,
        /// How many producers.
        #[arg(long, default_value_t = 4)]
        producers: u32,
        /// The most records that a producer sends at once.
        #[arg(long, default_value_t = 40)]
        batch: u32,
        /// Inject one violation of this kind, named as in the summary.
        #[arg(long = "break", value_parser = parse_kind)]
        broken: Option<ViolationKind>,
    },
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.0..=1e9).contains(&seconds) => Ok(seconds),
        _ => Err("expected a number of seconds".to_owned()),
    }
}

fn parse_kind(name: &str) -> Result<ViolationKind, String> {
    let known = ViolationKind::ALL.into_iter().find(|kind| kind.name() == name);
    known.ok_or_else(|| format!("the kinds are {}", ViolationKind::ALL.map(ViolationKind::name).join(", ")))
}

fn main() -> ExitCode {
    let result = match Arguments::parse().command {
        Command::Check { file, full, settle, unavailable, told } => {
            let settle = Duration::from_secs_f64(settle);
            let unavailable = unavailable.map(Duration::from_secs_f64);
            check(&file, full, Options { settle, unavailable, detailed_max: told })
        }
        Command::Example { file, seed, seconds, producers, batch, broken } => {
            let length = Duration::from_secs(seconds);
            let fault_interval = Duration::from_secs(10);
            let shape = HistoryOptions {
                length,
                producers,
                batch,
                fault_interval,
                partitions: 4,
                ..HistoryOptions::SMALL
            };
            example(&file, seed, shape, broken)
        }
    };
    result.unwrap_or_else(|error| {
        eprintln!("{error}");
        ExitCode::from(2)
    })
}

fn check(file: &Path, is_full: bool, options: Options) -> Result<ExitCode, String> {
    let verdict = check_file(file, options).map_err(|error| format!("{}: {error}", file.display()))?;
    print!("{}", if is_full { report::full(&verdict) } else { report::summary(&verdict) });
    Ok(match verdict.judgement() {
        Judgement::Pass => ExitCode::SUCCESS,
        Judgement::Fail => ExitCode::FAILURE,
        Judgement::Inconclusive => ExitCode::from(3),
    })
}

fn example(
    file: &Path,
    seed: u64,
    shape: HistoryOptions,
    broken: Option<ViolationKind>,
) -> Result<ExitCode, String> {
    let mut events = good_history(seed, shape);
    if let Some(kind) = broken {
        let place = break_history(&mut events, kind, seed);
        let place =
            place.ok_or("this violation can't be injected here: try another seed or a longer history")?;
        println!("{kind}: {place}");
    }
    let write = || -> std::io::Result<()> {
        let mut writer = Writer::new(File::create(file)?)?;
        events.iter().try_for_each(|event| writer.append(event))?;
        writer.flush()
    };
    write().map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(ExitCode::SUCCESS)
}
