//! Measures Vltava and Apache Kafka on one machine, in one run, with the same clients.
//!
//! | module | contents |
//! |---|---|
//! | `systems`, `process` | clusters of either system, configured alike |
//! | `source`, `delay` | the Kafka node that is mirrored, MirrorMaker, and a slow link |
//! | `jars` | downloads with Maven |
//! | `connection`, `topics` | a minimal Kafka client |
//! | `runtime` | runs the gRPC clients |
//! | `load`, `counters`, `memory_limit` | the limits of a load, and what it costs the brokers |
//! | `rows` | the benchmarks |
//! | `measure` | runs them on each system in turn |
//! | `report` | figures, ratios, targets |
//! | `warm_up` | whether a system has levelled off |
//! | `results`, `page`, `chart` | the result file, and the tables and chart that are made from it |

mod chart;
mod connection;
mod counters;
mod delay;
mod jars;
mod load;
mod measure;
mod memory_limit;
mod page;
mod process;
mod report;
mod results;
mod rows;
mod runtime;
mod source;
mod systems;
mod topics;
mod warm_up;

use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use load::{Plan, Span};
use measure::Contenders;
use results::{Conditions, Results};
use rows::Row;
use systems::Site;

/// An error ends its row and is shown in the row's place.
pub type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const DETAILS: &str = "\
Both systems run at once, one idle while the other is measured, and take turns. Each is warmed up
with small requests and then with the row's own load, until JIT compilation takes at most 5% of its
CPU time and the counted loads no longer improve steadily by more than 10%. A row that does not get
there within --warm-up is marked with †. Rows that measure timers or memory are not warmed up with
their own load. A load ends when its time is up or its bytes are sent, and its topic is deleted
behind it. Ratios are Vltava's figure by Kafka's of the same repetition: their median, then the
spread. Where Kafka is measured both ways, they are by the unsynced one; \"transactions\" has both.

Settings are those that the systems are released with, but for files of deleted topics, which
Kafka keeps for 1 s here and not for a minute, and what a row is about, such as where commits are
kept. \"Synced\" means that a record is on the disk of each replica that acknowledges it
(flush.messages=1, Vltava's default), \"unsynced\" that it is in the page cache (Kafka's default).

The mirror rows copy from one Kafka node into three Vltava replicas, with Vltava's own mirroring and
with MirrorMaker 2, which is tuned: 3 tasks, fetches of 8 MiB, an idempotent producer with five
requests in flight and batches of 256 KiB, and group offsets every 5 s.

Needs a JDK of Java 25 or later, Maven, a C++ compiler, Perl, 8 GB of memory, 10 GB of disk, and a
machine that does nothing else. The cache-lag rows need root, to limit the memory of the nodes.

Examples, in the project's folder:
  cargo build --release -p vltava-cli                             the binary that is measured
  cargo run --release --manifest-path bench/compare/Cargo.toml    every row
  ... -- --headline                                               the main rows
  ... -- --quick                                                  each row once
  ... -- --json run.json                                          start a run, or continue it
  ... -- --json run.json --rows mix --redo --warm-up 600          replace a row that has a †
  ... -- --json run.json --render PAGE.md                         update its tables and chart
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
    /// Checks that rows work: one small load each, without warm-up. The figures mean nothing
    #[arg(long, conflicts_with = "quick")]
    smoke: bool,
    /// Only the main rows, with shorter loads and at most 60 s of warm-up
    #[arg(long, conflicts_with_all = ["quick", "smoke"])]
    headline: bool,
    /// Only these rows, comma-separated
    #[arg(long, value_delimiter = ',', value_name = "ROW,..")]
    rows: Vec<String>,
    /// Names the rows, and measures nothing
    #[arg(long)]
    list: bool,
    /// How often each figure is taken; 3 unless --quick
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    repetitions: Option<u32>,
    /// The limit for warming up each cluster, and again each row; 180, or 25 with --quick
    #[arg(long, value_name = "SECONDS")]
    warm_up: Option<u64>,
    /// Saves all samples after each row. Rows that the file already has are skipped, unless they failed
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Measures the rows again even if the file of --json has them
    #[arg(long, requires = "json", requires = "rows")]
    redo: bool,
    /// Fills the blocks of a Markdown page from `<!-- rows ID ... -->` to `<!-- end -->` with the file of --json, and writes a chart
    #[arg(long, value_name = "PAGE", requires = "json", conflicts_with = "rows")]
    render: Option<PathBuf>,
    /// The result file of another run, for the rows of the page that the file of --json lacks; may be repeated
    #[arg(long, value_name = "FILE", requires = "render")]
    with_run: Vec<PathBuf>,
    /// The `vltava` binary; must be a release build
    #[arg(long, env = "VLTAVA_BIN", value_name = "FILE", default_value = "target/release/vltava")]
    vltava: PathBuf,
    /// Another `vltava` binary, such as the last release, that takes turns with it in each repetition
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Measures neither Kafka nor MirrorMaker, to compare two binaries quickly
    #[arg(long)]
    without_kafka: bool,
    /// Also prints system calls, context switches and page faults for produce and idle rows. Needs perf and root, and slows the nodes
    #[arg(long, conflicts_with = "json")]
    counters: bool,
    /// A folder with the jars of a Kafka release; without it Maven downloads them
    #[arg(long, value_name = "DIR")]
    kafka: Option<PathBuf>,
    /// The `java` launcher for Kafka and its clients; by default that of the newest installed JDK
    #[arg(long, value_name = "FILE")]
    java: Option<PathBuf>,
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
    let chosen = |row: &&Row| match args.rows.as_slice() {
        [] => !args.headline || rows::HEADLINE.contains(&row.id),
        ids => ids.iter().any(|id| id == row.id),
    };
    if args.list {
        rows::ALL
            .iter()
            .filter(chosen)
            .for_each(|row| println!("{:<30} {} node(s): {}", row.id, row.nodes, row.about));
        return Ok(());
    }
    if let Some(unknown) = args.rows.iter().find(|id| rows::ALL.iter().all(|row| row.id != id.as_str())) {
        return Err(format!("no row is named '{unknown}': see --list").into());
    }
    if let (Some(page), Some(path)) = (&args.render, &args.json) {
        let read = |path: &PathBuf| -> Fallible<Results> {
            Ok(Results::read(path)?.ok_or_else(|| format!("{} does not exist", path.display()))?)
        };
        let runs: Vec<_> = [path].into_iter().chain(&args.with_run).map(read).collect::<Fallible<_>>()?;
        return page::write(&runs, page);
    }
    let plan = plan(&args);
    let jars = match args.kafka {
        Some(jars) => jars,
        None => jars::kafka()?,
    };
    let site = Site {
        vltava: args.vltava,
        jars,
        java: args.java.unwrap_or_else(jars::newest_java),
        dir: args.dir,
        has_counters: args.counters,
        kafka_config: args.kafka_config,
        vltava_config: args.vltava_config,
    };
    let baseline = args.baseline.map(|vltava| Site { vltava, ..site.clone() }.without_deleted_topics());
    let site = site.without_deleted_topics();
    raise_open_files()?;
    let kafka = (!args.without_kafka).then_some(&site);
    let contenders = Contenders { kafka, vltava: &site, baseline: baseline.as_ref() };
    let mut results = Results::resume(args.json.as_deref(), conditions(&contenders, &plan)?)?;
    results.conditions.iter().for_each(|(name, value)| println!("{name}: {value}"));
    let save = |results: &Results| args.json.as_ref().map_or(Ok(()), |path| results.write(path));
    // An unwritable file should not cost a row.
    save(&results)?;
    let pending: Vec<_> =
        rows::ALL.iter().filter(chosen).filter(|row| args.redo || !results.has(row.id)).collect();
    println!("{} row(s) to measure\n", pending.len());
    measure::all(&contenders, &plan, &pending, |result| {
        results.insert(result);
        save(&results)
    })?;
    println!("\n{}", report::table(&results.rows));
    match pending.iter().filter(|row| !results.has(row.id)).count() {
        0 => Ok(()),
        failed => Err(format!("{failed} of {} rows failed: see above", pending.len()).into()),
    }
}

fn plan(args: &Args) -> Plan {
    let plan = |warm_up, seconds, bytes, repetitions| Plan {
        warm_up: Duration::from_secs(args.warm_up.unwrap_or(warm_up)),
        measured: Span { time: Duration::from_secs(seconds), bytes },
        repetitions: args.repetitions.unwrap_or(repetitions),
    };
    match (args.smoke, args.quick) {
        (true, _) => plan(0, 1, Span::FULL_BYTES / 20, 1),
        (false, true) => plan(25, 3, Span::FULL_BYTES, 1),
        (false, false) if args.headline => plan(60, 3, Span::FULL_BYTES, 3),
        (false, false) => plan(180, 5, Span::FULL_BYTES, 3),
    }
}

/// What must stay the same within one result file. The warm-up limit and the repetitions may differ by row.
fn conditions(sites: &Contenders<&Site>, plan: &Plan) -> Fallible<Conditions> {
    let site = sites.vltava;
    let cpus = std::fs::read_to_string("/proc/cpuinfo")?;
    let cpu = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1));
    let kernel = first_line(Command::new("uname").arg("-srm"))?;
    let all = [
        ("Versions", versions(site)?),
        ("Binary", identify(&site.vltava)?),
        ("Baseline", sites.baseline.map(|site| identify(&site.vltava)).transpose()?.unwrap_or_default()),
        ("Host", format!("{}, {kernel}", cpu.unwrap_or("unknown CPU"))),
        ("Each load", plan.measured.to_string()),
        (
            "Kafka settings",
            sites.kafka.map_or("not measured".to_owned(), |site| site.kafka_config.join("; ")),
        ),
        ("Vltava settings", site.vltava_config.join("; ")),
        ("Clients", if cfg!(debug_assertions) { "debug build" } else { "release build" }.to_owned()),
    ];
    Ok(all
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.to_owned(), value))
        .collect())
}

/// A binary's version and a hash, which tells builds of one version apart.
fn identify(binary: &Path) -> Fallible<String> {
    let mut hasher = DefaultHasher::new();
    hasher.write(&std::fs::read(binary).map_err(|error| format!("{}: {error}", binary.display()))?);
    Ok(format!("{}, hash {:016x}", first_line(Command::new(binary).arg("--version"))?, hasher.finish()))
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
        .map_err(|error| format!("{error}; cargo build --release -p vltava-cli makes it"))?;
    let java = first_line(Command::new(&site.java).arg("-version"))?;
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
