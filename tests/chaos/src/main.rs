//! Injects faults into a cluster of real processes (network partitions, power cuts, kills) while clients
//! record a history, then checks that every guarantee held.
//!
//! | module | contents |
//! |---|---|
//! | `args` | the command line |
//! | `sandbox` | Linux namespaces for the run, so that nothing is left behind |
//! | `run_dir` | the directory of the run's files |
//! | `net` | the network between nodes, which can be cut and throttled |
//! | `zones` | the rack of each node and client |
//! | `disk` | disks that lose unsynced data, fail, fill up and slow down |
//! | `cluster` | the nodes' processes |
//! | `security` | TLS, and a user for the load |
//! | `sign_on` | an OAuth provider or a KDC for that user, and checks of logins |
//! | `cluster_view`, `cluster_cli` | queries for leaders, ISRs and the quorum; the command line |
//! | `faults` | the kinds of faults, one in each file |
//! | `plan`, `nemesis` | the schedule of faults, drawn from a seed, and its execution |
//! | `unavailability`, `isr_watcher` | when faults made a partition unwritable; its ISR over time |
//! | `load` | clients |
//! | `clients` | client libraries as the load |
//! | `features` | streams groups, quotas, client metrics, workers, search and the console as further load |
//! | `routine` | an operator's routine work instead of faults, which no application may notice |
//! | `backups` | backups during the faults, and their restores |
//! | `registry` | registrations and deletions of schemas during the faults |
//! | `final_checks` | healing, recovery, the final read, comparing the disks |
//! | `run_log`, `summary` | the history, the log and the violations; the final report |

mod args;
mod backups;
mod clients;
mod cluster;
mod cluster_cli;
mod cluster_view;
mod disk;
mod faults;
mod features;
mod final_checks;
mod isr_watcher;
mod load;
mod nemesis;
mod net;
mod plan;
mod registry;
mod routine;
mod run_dir;
mod run_log;
mod sandbox;
mod security;
mod sign_on;
mod store;
mod summary;
mod unavailability;
mod zones;

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use tokio::runtime::Runtime;
use vltava_history::check::{self, Verdict};
use vltava_history::report;
use vltava_load::workload::queues::Queues;
use vltava_load::workload::schedules::Schedules;
use vltava_tests::cargo;

use args::{Args, Mode, NetworkKind};
use backups::BackupLoad;
use clients::Driver;
use cluster::{Cluster, ClusterOptions, Servers};
use cluster_cli::ClusterCli;
use cluster_view::ClusterView;
use faults::{KINDS, Testbed};
use isr_watcher::IsrWatcher;
use load::{Load, LoadOptions};
use nemesis::{FaultStats, Nemesis};
use net::{Namespaces, NetworkBackend, Proxies};
use plan::PlannedFault;
use registry::RegistryLoad;
use run_dir::RunDir;
use run_log::RunLog;
use sign_on::SignOn;
use summary::Summary;

/// An error ends the run: it is not a violation, but not a pass either.
pub type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

enum RunOutcome {
    Passed,
    Failed,
    Interrupted,
}

fn main() -> ExitCode {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        // A disk without its thread would hang the node that uses it, so any panic aborts the run.
        std::process::abort();
    }));
    let mut args = Args::parse();
    if let Some(Mode::Routine(routine)) = &args.mode {
        return exit_code(routine::start(routine, choose_seed(routine.seed)));
    }
    args.clients.sort();
    args.clients.dedup();
    if !args.clients.is_empty() && args.partitions < 2 {
        eprintln!("--clients needs at least 2 partitions, one for each member of a group");
        return ExitCode::from(2);
    }
    let kinds: Vec<&str> = KINDS.iter().map(|kind| kind.name).collect();
    if let Some(unknown) = args.faults.iter().find(|name| *name != "none" && !kinds.contains(&name.as_str()))
    {
        eprintln!("unknown fault `{unknown}`; the kinds are {}", kinds.join(", "));
        return ExitCode::from(2);
    }
    let seed = choose_seed(args.seed);
    args.seed = Some(seed);
    if args.plan {
        print!("{}", format_plan(&plan::draw(&args.plan_options(seed, true))));
        return ExitCode::SUCCESS;
    }
    exit_code(start(&args, seed))
}

fn choose_seed(requested: Option<u64>) -> u64 {
    // The process inside the sandbox needs the same seed, and gets it through the environment.
    let seed = requested.or_else(|| std::env::var("VLTAVA_CHAOS_SEED").ok()?.parse().ok());
    seed.unwrap_or_else(|| u64::from(rand::random::<u32>()))
}

fn exit_code(outcome: Fallible<RunOutcome>) -> ExitCode {
    match outcome {
        Ok(RunOutcome::Passed) => ExitCode::SUCCESS,
        Ok(RunOutcome::Failed) => ExitCode::from(1),
        Ok(RunOutcome::Interrupted) => ExitCode::from(130),
        Err(error) => {
            eprintln!("the run itself failed: {error}");
            ExitCode::from(2)
        }
    }
}

/// Builds the binary under test, enters the sandbox if that is allowed, and runs.
fn start(args: &Args, seed: u64) -> Fallible<RunOutcome> {
    if sandbox::is_inside() {
        sandbox::bring_up_loopback()?;
        return run(args, seed);
    }
    let binary = binary(args.bin.as_deref())?;
    args.clients.iter().try_for_each(|library| clients::install(library.name()))?;
    if args.sign_on == Some(SignOn::Kerberos) {
        clients::install("kdc")?;
    }
    if sandbox::is_allowed() {
        return Err(sandbox::enter(seed, &binary));
    }
    if args.network == NetworkKind::Netns {
        return Err("network namespaces are not allowed here: they need root".into());
    }
    eprintln!("NO NAMESPACES of its own for this run: they need root");
    run(&Args { bin: Some(binary), ..args.clone() }, seed)
}

/// The binary under test.
fn binary(requested: Option<&Path>) -> Fallible<PathBuf> {
    if let Some(binary) = requested {
        return Ok(fs::canonicalize(binary).map_err(|error| format!("{}: {error}", binary.display()))?);
    }
    let root =
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).ok_or("this crate is not in a workspace")?;
    let built = cargo::command(root).args(["build", "--release", "--quiet", "-p", "vltava-cli"]).status()?;
    if !built.success() {
        return Err("the binary does not build".into());
    }
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    Ok(fs::canonicalize(target.join("release/vltava"))?)
}

fn format_plan(plan: &[PlannedFault]) -> String {
    let mut text = String::new();
    for fault in plan {
        let _ = writeln!(
            text,
            "{:>8.2}s {} for {:.2} s",
            fault.at.as_secs_f64(),
            fault.kind.name,
            fault.duration.as_secs_f64()
        );
    }
    text
}

fn network_backend(args: &Args, nodes: Vec<u32>, runtime: &Runtime) -> Fallible<Box<dyn NetworkBackend>> {
    if args.network != NetworkKind::Proxy && sandbox::is_inside() {
        return Ok(Box::new(Namespaces::new(nodes)?));
    }
    Ok(Box::new(Proxies::new(nodes, runtime.handle().clone())?))
}

/// An upper bound for the time that a run takes after its last fault.
const FINAL_CHECKS_MAX: Duration = Duration::from_secs(30 * 60);
const START_TIMEOUT: Duration = Duration::from_secs(90);

fn run(args: &Args, seed: u64) -> Fallible<RunOutcome> {
    // Nodes resolve relative paths against their config files.
    let parent = std::path::absolute(args.dir.clone().unwrap_or_else(std::env::temp_dir))?;
    let mut run_dir = RunDir::create(&parent, seed)?;
    if args.sign_on == Some(SignOn::Kerberos) {
        for (name, value) in sign_on::kerberos_environment(run_dir.path()) {
            // SAFETY: this process has no other thread yet.
            unsafe { std::env::set_var(name, value) };
        }
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let stop = Arc::new(AtomicBool::new(false));
    runtime.spawn(watch_for_interrupts(stop.clone()));

    let cluster_options = ClusterOptions {
        roles: args.roles(),
        binary: args.bin.clone().ok_or("the binary was not found outside the sandbox")?,
        disks: args.disk,
        has_cloud_disks: args.cloud_disk,
        retention: args.span() + FINAL_CHECKS_MAX,
        overrides: args.node_overrides(),
        is_secured: args.secured,
        sign_on: args.sign_on,
        has_tiers: args.tiers,
        has_zones: args.zones,
        has_registry: args.registry,
        s3_server: args.s3_server.clone(),
    };
    let mut backend = network_backend(args, (1..=cluster_options.roles.len() as u32).collect(), &runtime)?;
    let mut network = backend.describe();
    if args.zones {
        if args.zone_delay_ms > 0 {
            backend.delay_zones(args.zone_delay_ms, run_dir.path())?;
        }
        let _ = write!(network, ", in three zones with uplink delays of {} ms", args.zone_delay_ms);
    }
    let cluster = {
        let _entered = runtime.enter();
        Cluster::prepare(run_dir.path(), &cluster_options, backend)?
    };
    let has_lossy_disks = cluster.nodes().iter().all(|node| node.disk.is_lossy());
    let plan = plan::draw(&args.plan_options(seed, has_lossy_disks));
    let title = format!(
        "chaos: {} controllers{} {} brokers{}{}, {:.1} minutes, seed {seed}; network: {network}; disks: {}",
        args.controllers,
        if args.combined { " combined with" } else { "," },
        args.brokers,
        if args.secured { " with TLS, logins and access control lists" } else { "" },
        if args.tiers { ", tiered storage" } else { "" },
        args.minutes,
        if has_lossy_disks { "lose unsynced data, fail, fill up, slow down (FUSE)" } else { "plain" }
    );
    let version = version(&cluster_options.binary)?;
    eprintln!("{title}\nbinary: {version}; files: {}\nplan: {} faults", run_dir.path().display(), plan.len());
    fs::write(run_dir.path().join("plan.txt"), format_plan(&plan))?;
    let history = run_dir.path().join("history.vlh");
    let run_log =
        RunLog::new(&history, &run_dir.path().join("run.log"), seed, &title, &version, !args.quiet)?;
    let run = Run {
        args,
        seed,
        runtime: &runtime,
        run_log: Arc::new(run_log),
        queues: Queues::default(),
        schedules: Schedules::new(faults::UNNOTICED_CLOCK_STEP),
        stop: &stop,
    };
    let outcome = run.execute(cluster, &plan, &history);
    let should_keep = args.keep || !matches!(outcome, Ok(RunOutcome::Passed | RunOutcome::Interrupted));
    if should_keep {
        run_dir.keep()?;
        eprintln!("all files are kept in {}", run_dir.path().display());
    }
    // The clients of an aborted run wait for a cluster that is gone: they end with the process.
    std::mem::forget(runtime);
    outcome
}

async fn watch_for_interrupts(stop: Arc<AtomicBool>) {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut int), Ok(mut term)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return;
    };
    loop {
        tokio::select! {
            _ = int.recv() => {}
            _ = term.recv() => {}
        }
        if stop.swap(true, Ordering::SeqCst) {
            // The second signal skips the cleanup; inside the sandbox the kernel does it.
            std::process::exit(130);
        }
        eprintln!("interrupted: shutting down (interrupt again to exit at once)");
    }
}

fn version(binary: &Path) -> Fallible<String> {
    let output = Command::new(binary).arg("--version").output();
    let output = output.map_err(|error| format!("can't run {}: {error}", binary.display()))?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

struct Run<'a> {
    args: &'a Args,
    seed: u64,
    runtime: &'a Runtime,
    run_log: Arc<RunLog>,
    queues: Queues,
    schedules: Schedules,
    stop: &'a AtomicBool,
}

impl Run<'_> {
    fn execute(&self, mut cluster: Cluster, plan: &[PlannedFault], history: &Path) -> Fallible<RunOutcome> {
        let nodes: Vec<u32> = cluster.nodes().iter().map(|node| node.id).collect();
        for node in nodes {
            cluster.start(node)?;
        }
        let servers = cluster.servers();
        let view = ClusterView::new(self.runtime.handle().clone(), &servers.grpc, cluster.administrator()?)?;
        let mut testbed = Testbed::new(cluster, view, !self.args.no_operator);
        testbed.has_sled = self.args.sled;
        let outcome = self.run_load_and_faults(&mut testbed, servers, plan, history);
        testbed.is_over.store(true, Ordering::SeqCst);
        if !matches!(outcome, Ok(RunOutcome::Passed | RunOutcome::Interrupted)) {
            self.export_disks(&mut testbed, history)?;
        }
        outcome
    }

    fn run_load_and_faults(
        &self,
        testbed: &mut Testbed,
        servers: Servers,
        plan: &[PlannedFault],
        history: &Path,
    ) -> Fallible<RunOutcome> {
        final_checks::wait_ready(testbed, START_TIMEOUT)?;
        let timeout = Duration::from_secs(self.args.whole_within);
        let dir = history.with_file_name("");
        let drivers = self.args.clients.iter().map(|library| Driver::start(*library, &dir));
        let options = LoadOptions {
            drivers: drivers.collect::<Fallible<_>>()?,
            servers,
            security: testbed.cluster.create_client_user()?,
            administrator: testbed.cluster.administrator()?,
            moved_within: (!self.args.no_moves && !self.args.no_operator).then_some(timeout),
            rate: self.args.rate,
            partitions: self.args.partitions,
            has_tiers: self.args.tiers,
            has_zones: self.args.zones,
            has_pubsub: !self.args.secured,
            queues: self.queues.clone(),
            schedules: self.schedules.clone(),
            seed: self.seed,
        };
        let mut load = self.runtime.block_on(Load::start(options.clone(), self.run_log.clone()))?;
        let cli = ClusterCli {
            binary: self.args.bin.clone().ok_or("the binary was not found outside the sandbox")?,
            dir,
            servers: options.servers.grpc.clone(),
            command_config: self.args.secured.then_some(Path::new(security::ADMINISTRATOR)),
        };
        if !self.args.features.is_empty() {
            features::start(&self.args.features, &mut load, &testbed.cluster, &cli, self.runtime)?;
        }
        self.runtime
            .block_on(async { sign_on::start_probes(&mut load, &testbed.cluster, &options.security) });
        let backup_load = self.args.backups.then(|| self.start_backups(&options, cli)).transpose()?;
        let registry_load =
            self.args.registry.then(|| RegistryLoad::start(testbed.cluster.registries(), self.seed));
        self.run_log.log("the load has started");
        let start = Instant::now();
        let end = start + self.args.span();
        let watcher = IsrWatcher::start(testbed.view.clone(), self.run_log.clone());
        let mut stats = Nemesis::new(testbed, &self.run_log).run(plan, start, end, self.stop)?;
        stats.timeline.set_isr_history(watcher.stop()?);
        if self.stop.load(Ordering::SeqCst) {
            return Ok(RunOutcome::Interrupted);
        }
        final_checks::heal(testbed)?;
        let recovered_after = final_checks::wait_recovered(testbed, &load, &self.run_log, timeout)?;
        if self.args.zones {
            match load.follower_reads() {
                0 => self.run_log.violation("consumers with a rack read no record from a follower"),
                records => println!("read from followers by the Kafka protocol: {records}"),
            }
        }
        load.print_progress();
        if let Some(load) = registry_load {
            println!("{}", load.finish(&self.run_log));
        }
        let backups = backup_load.map(|load| load.finish(&self.run_log));
        let comparison = final_checks::verify(testbed, load, &options, &self.run_log, self.runtime)?;
        if let Some(backups) = backups {
            println!("{}", backups.check(self.runtime, &self.run_log));
        }
        let verdict = check::check_file(history, check::Options::default())?;
        self.report_results(&verdict, &stats, testbed, &comparison, recovered_after, history)
    }

    fn start_backups(&self, options: &LoadOptions, cli: ClusterCli) -> Fallible<BackupLoad> {
        let client =
            self.runtime.block_on(async { load::new_run(options, self.run_log.clone()).grpc_client() });
        BackupLoad::start(cli, &client, self.runtime, self.run_log.clone())
    }

    fn report_results(
        &self,
        verdict: &Verdict,
        stats: &FaultStats,
        testbed: &Testbed,
        comparison: &final_checks::ReplicaComparison,
        recovered_after: Option<Duration>,
        history: &Path,
    ) -> Fallible<RunOutcome> {
        let violations = self.run_log.violations();
        let summary = Summary {
            verdict,
            has_built_in_clients: self.args.clients.is_empty(),
            queues: &self.queues,
            schedules: &self.schedules,
            stats,
            testbed,
            comparison,
            recovered_after,
            violations: &violations,
        };
        let text = summary.text();
        println!("{text}");
        fs::write(history.with_file_name("summary.txt"), &text)?;
        let report_file = history.with_file_name("report.txt");
        fs::write(&report_file, report::full(verdict))?;
        if let Some(copy) = &self.args.report {
            fs::copy(&report_file, copy).map_err(|error| format!("{}: {error}", copy.display()))?;
        }
        if summary.has_passed() {
            return Ok(RunOutcome::Passed);
        }
        eprintln!("to repeat the faults: {}", self.args.replay_command(self.seed));
        Ok(RunOutcome::Failed)
    }

    /// Copies the FUSE disks, which vanish with this process, into the run's directory.
    fn export_disks(&self, testbed: &mut Testbed, history: &Path) -> Fallible<()> {
        testbed.cluster.kill_all();
        for node in testbed.cluster.nodes() {
            node.disk.export(&history.with_file_name(format!("kept{}", node.id)))?;
        }
        Ok(())
    }
}
