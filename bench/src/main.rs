//! Measures a cluster of real processes against targets, and against the machine's own limits.
//!
//! | module | contents |
//! |---|---|
//! | `cluster` | `vltava server` processes with the default config |
//! | `floors`, `stream` | baselines of disk, loopback, gRPC and memory |
//! | `load`, `ack_probe` | load generators, and the timing of their acks |
//! | `stand_ins` | brokers that only follow the metadata, for large clusters |
//! | `topics` | creating topics and verifying their record counts |
//! | `rows` | the benchmarks |
//! | `report` | figures, targets, the table |
//! | `usage`, `cpu_times` | CPU and memory from `/proc` |
//! | `idle_disk` | waits for the disk between rows |

mod ack_probe;
mod cluster;
mod cpu_times;
mod floors;
mod idle_disk;
mod load;
mod report;
mod rows;
mod stand_ins;
mod stream;
mod topics;
mod usage;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use serde_json::json;

use cluster::Site;
use load::Span;
use report::Row;
use rows::Bench;

/// An error ends its row and is shown in the row's place.
pub type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const DETAILS: &str = "\
Every row starts a cluster of its own with shipped defaults: acks=all means that each in-sync replica has the
record on stable storage. Topics have 3 replicas and min.insync.replicas=2, records have 1 KiB. Each figure is the median
of its repetitions, with the least and the most beside it; a target is met when the median meets it. Open loops time each
record from when it was due. After each load the log end offsets are compared with what was acknowledged: a row that
miscounts fails. Client and servers share the machine; what its processors did and the load average stand with each row,
so that a busy machine shows, and one whose host is busy.

Examples:
  cargo build --release -p vltava-cli
  cargo run --release -p vltava-bench                              everything, about 25 minutes
  cargo run --release -p vltava-bench -- --quick                   shorter loads, about 13 minutes
  cargo run --release -p vltava-bench -- --rows one-in-flight,start
  cargo run --release -p vltava-bench -- --quick --json /tmp/figures.json
  VLTAVA_BIN=/usr/bin/vltava cargo run --release -p vltava-bench   another binary";

/// Measures Vltava: latency, rate, CPU and memory, and the gaps that failures leave
#[derive(Parser, Debug)]
#[command(name = "vltava-bench", version, max_term_width = 120, after_help = DETAILS)]
struct Args {
    /// Loads of 3 s after 1 s of warm-up, instead of 15 s after 5 s
    #[arg(long)]
    quick: bool,
    /// Only these rows, comma-separated; floors are always taken
    #[arg(long, value_delimiter = ',', value_name = "ROW,..")]
    rows: Vec<String>,
    /// Names all rows, and measures nothing
    #[arg(long)]
    list: bool,
    /// How often each figure is taken
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    repetitions: u32,
    /// Writes all figures, each sample among them, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// The `vltava` binary; must be a release build
    #[arg(long, env = "VLTAVA_BIN", value_name = "FILE", default_value = "target/release/vltava")]
    binary: PathBuf,
    /// Where temporary directories are made: the disk that is measured
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("vltava-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &Args) -> Fallible<ExitCode> {
    if args.list {
        rows::ALL.iter().for_each(|row| println!("{:<24} {}", row.id, row.about));
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(unknown) = args.rows.iter().find(|id| rows::ALL.iter().all(|row| row.id != id.as_str())) {
        return Err(format!("no row is named '{unknown}': see --list").into());
    }
    if !args.binary.is_file() {
        let binary = args.binary.display();
        return Err(format!("{binary} does not exist: cargo build --release -p vltava-cli makes it").into());
    }
    let seconds = if args.quick { (1, 3) } else { (5, 15) };
    let span = Span { warm_up: Duration::from_secs(seconds.0), measured: Duration::from_secs(seconds.1) };
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    println!("vltava-bench {}: {} on {cores} cores", env!("CARGO_PKG_VERSION"), args.binary.display());
    println!("{} repetitions of {:?} after {:?}\n", args.repetitions, span.measured, span.warm_up);
    let floors = floors::measure_all(&args.dir)?;
    print!("{}  note: load average {}\n\n", floors.text(), usage::load_average());
    let mut done = vec![floors];
    let bench = Bench {
        site: Site { binary: args.binary.clone(), dir: args.dir.clone() },
        runtime: tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?,
        repetitions: args.repetitions,
        span,
    };
    let is_selected = |id: &str| args.rows.is_empty() || args.rows.iter().any(|row| row == id);
    rows::measure(&bench, is_selected, |row| {
        println!("{}", row.text());
        done.push(row);
    });
    let (met, of) = done.iter().map(Row::score).fold((0, 0), |sum, row| (sum.0 + row.0, sum.1 + row.1));
    println!("{met} of {of} targets met");
    if let Some(path) = &args.json {
        let rows: Vec<_> = done.iter().map(Row::json).collect();
        let all = json!({ "version": env!("CARGO_PKG_VERSION"), "cores": cores, "quick": args.quick, "rows": rows });
        std::fs::write(path, serde_json::to_string_pretty(&all)?)?;
    }
    // Producer tasks of failed rows may still wait for brokers that are gone.
    bench.runtime.shutdown_background();
    Ok(ExitCode::SUCCESS)
}
