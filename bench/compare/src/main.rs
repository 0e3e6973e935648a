//! Measures Vltava and Apache Kafka on one machine, in one run, with the same clients.
//!
//! | module | contents |
//! |---|---|
//! | `systems`, `process` | clusters of either system, configured alike |
//! | `connection`, `topics` | a minimal Kafka client |
//! | `load` | the limits of a load, and what it costs the brokers |
//! | `rows` | the benchmarks |
//! | `measure` | runs them on each system in turn |
//! | `report` | figures, ratios, targets |

mod connection;
mod load;
mod measure;
mod process;
mod report;
mod rows;
mod systems;
mod topics;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use load::{Plan, Span};
use measure::Contenders;
use rows::Row;
use systems::Site;

/// An error ends its row and is shown in the row's place.
pub type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const DETAILS: &str = "\
Both systems run at once, one idle while the other is measured, and take turns. Each is warmed up
by small requests; then each row's load is put on it once more than --repetitions says, and the
first one does not count; rebalances, killed coordinators, memory and compaction are taken without
that first one. A load ends when its time is up or its bytes are sent, and its topic is deleted
behind it. Ratios are Vltava's figure by Kafka's of the same repetition: their median, then the
spread. Where Kafka is measured both ways, they are by the unsynced one; \"transactions\" has both.

Settings are those that the systems are released with, but for files of deleted topics, which
Kafka keeps for 1 s here and not for a minute, and what a row is about, such as where commits are
kept. \"Synced\" means that a record is on the disk of each replica that acknowledges it
(flush.messages=1, Vltava's default), \"unsynced\" that it is in the page cache (Kafka's default).

Java compiles code while it runs: after too short a warm-up Kafka needs up to ten times the CPU.
Vltava limits the rate at which it compacts, and Kafka does not: each repetition of the row
\"compaction\" takes Vltava some 4 minutes.

Needs a JDK of Java 17, Maven, a C++ compiler, Perl, 8 GB of memory, 10 GB of disk, and a machine that
does nothing else.

Examples, in the project's folder:
  cargo build --release                                           the binary that is measured
  cargo run --release --manifest-path bench/compare/Cargo.toml    everything, about two hours
  ... -- --quick                                                  each row once, about 50 minutes
  ... -- --rows backlog,one-in-flight --warm-up 90                some rows; --list names them
  ... -- --baseline old/vltava --without-kafka                    is a change better or worse?
  ... -- --kafka-config num.io.threads=4 --vltava-config 'num.io.threads = 4'";

/// Vltava beside Apache Kafka on one machine
#[derive(Parser, Debug)]
#[command(name = "vltava-compare", version, max_term_width = 120, after_help = DETAILS)]
struct Args {
    /// Every row once, with shorter loads
    #[arg(long)]
    quick: bool,
    /// Only these rows, comma-separated
    #[arg(long, value_delimiter = ',', value_name = "ROW,..")]
    rows: Vec<String>,
    /// Names all rows, and measures nothing
    #[arg(long)]
    list: bool,
    /// How often each figure is taken; 3 unless --quick
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    repetitions: Option<u32>,
    /// How long each cluster is warmed up, the same for both; 60 unless --quick
    #[arg(long, value_name = "SECONDS")]
    warm_up: Option<u64>,
    /// Writes all figures, each sample among them, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// The `vltava` binary; must be a release build
    #[arg(long, env = "VLTAVA_BIN", value_name = "FILE", default_value = "target/release/vltava")]
    vltava: PathBuf,
    /// Another `vltava` binary, such as the last release, that is measured beside it
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Leaves Kafka out, to compare two binaries quickly
    #[arg(long)]
    without_kafka: bool,
    /// A folder with the jars of a Kafka release; without it Maven downloads them
    #[arg(long, value_name = "DIR")]
    kafka: Option<PathBuf>,
    /// Where temporary directories are made: the disk that is measured
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
    /// A line for the configuration of Kafka's nodes; may be repeated
    #[arg(long, value_name = "LINE")]
    kafka_config: Vec<String>,
    /// A line for the configuration of Vltava's nodes; may be repeated
    #[arg(long, value_name = "LINE")]
    vltava_config: Vec<String>,
}

fn main() -> ExitCode {
    match run(Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("vltava-compare: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: Args) -> Fallible<()> {
    if args.list {
        rows::ALL.iter().for_each(|row| println!("{:<24} {}", row.id, row.about));
        return Ok(());
    }
    if let Some(unknown) = args.rows.iter().find(|id| rows::ALL.iter().all(|row| row.id != id.as_str())) {
        return Err(format!("no row is named '{unknown}': see --list").into());
    }
    let jars = match args.kafka {
        Some(jars) => jars,
        None => fetch_kafka()?,
    };
    let site = Site {
        vltava: args.vltava,
        jars,
        dir: args.dir,
        kafka_config: args.kafka_config,
        vltava_config: args.vltava_config,
    };
    let (warm_up, seconds, repetitions) = if args.quick { (25, 3, 1) } else { (60, 5, 3) };
    let plan = Plan {
        warm_up: Duration::from_secs(args.warm_up.unwrap_or(warm_up)),
        measured: Span { time: Duration::from_secs(seconds), bytes: 2_000_000_000 },
        repetitions: args.repetitions.unwrap_or(repetitions),
    };
    println!("{}", versions(&site)?);
    let baseline = args.baseline.map(|vltava| Site { vltava, ..site.clone() }.without_deleted_topics());
    let site = site.without_deleted_topics();
    if let Some(baseline) = &baseline {
        println!("baseline: {}", first_line(Command::new(&baseline.vltava).arg("--version"))?);
    }
    println!("{plan}\n");
    raise_open_files()?;
    let kafka = Some(&site).filter(|_| !args.without_kafka);
    let contenders = Contenders { kafka, vltava: &site, baseline: baseline.as_ref() };
    let chosen = |row: &&Row| args.rows.is_empty() || args.rows.iter().any(|id| id == row.id);
    let done = measure::all(&contenders, &plan, rows::ALL.iter().filter(chosen).collect());
    println!("\n{}", report::table(&done));
    if let Some(path) = &args.json {
        std::fs::write(path, serde_json::to_string_pretty(&report::json(&done))?)
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    match done.iter().filter(|result| result.problem.is_some()).count() {
        0 => Ok(()),
        failed => Err(format!("{failed} of {} rows failed: see above", done.len()).into()),
    }
}

/// Downloads Kafka's jars into `target/kafka` with Maven, unless they are already there.
fn fetch_kafka() -> Fallible<PathBuf> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let jars = here.join("target/kafka");
    let complete = here.join("target/kafka/complete");
    if !complete.exists() {
        println!("Downloading Apache Kafka with Maven");
        let status = Command::new("mvn")
            .args(["--quiet", "--batch-mode", "--file"])
            .arg(here.join("pom.xml"))
            .args([
                "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies",
                "-DincludeScope=runtime",
            ])
            .arg(format!("-DoutputDirectory={}", jars.display()))
            .status()
            .map_err(|error| {
                format!("mvn does not run: {error}; --kafka names a folder with Kafka's jars")
            })?;
        if !status.success() {
            return Err("Maven failed to download Kafka: see above".into());
        }
        std::fs::write(complete, "")?;
    }
    Ok(jars)
}

/// Some rows have more connections than the usual soft limit allows.
fn raise_open_files() -> Fallible<()> {
    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}

/// The first line that a program prints.
fn first_line(command: &mut Command) -> Fallible<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("{program} does not run: {error}"))?;
    let text = [output.stdout, output.stderr].concat();
    Ok(String::from_utf8_lossy(&text).lines().next().unwrap_or_default().to_owned())
}

/// The versions of both systems and of what they run on.
fn versions(site: &Site) -> Fallible<String> {
    let vltava = first_line(Command::new(&site.vltava).arg("--version"))
        .map_err(|error| format!("{error}; cargo build --release makes it"))?;
    let java = first_line(Command::new("java").arg("-version"))?;
    let mut kafka = None;
    let jars = std::fs::read_dir(&site.jars).map_err(|error| format!("{}: {error}", site.jars.display()))?;
    for entry in jars {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if let Some(version) = name.strip_prefix("kafka-tools-").and_then(|rest| rest.strip_suffix(".jar")) {
            kafka = Some(version.to_owned());
        }
    }
    let kafka = kafka.ok_or_else(|| format!("{} has no kafka-tools-VERSION.jar", site.jars.display()))?;
    let cores = std::thread::available_parallelism()?;
    let (_, librdkafka) = rdkafka::util::get_rdkafka_version();
    Ok(format!("{vltava}; Apache Kafka {kafka} on {java}; librdkafka {librdkafka}; {cores} processors"))
}
