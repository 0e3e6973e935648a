//! Keeps applications of many client libraries connected while an operator does routine work. No error may
//! reach an application unless Kafka also causes it, none may stall, and no record may be lost or duplicated.
//!
//! | module | contents |
//! |---|---|
//! | `args`, `plan` | the command line; the operations and their seeded order |
//! | `nodes`, `certificates`, `topics` | the cluster, which is Vltava or Kafka |
//! | `application`, `workloads` | which clients run, and what they do |
//! | `round`, `context`, `admin` | the course of a round, its shared state, and the operator's requests |
//! | `node_operations`, `topic_operations` | the operations |
//! | `checkpoint`, `ledger`, `bystander` | the checks of progress, of records and of latency |
//! | `report`, `known_errors` | the violations, and the errors that are none |

mod admin;
mod application;
mod args;
mod bystander;
mod certificates;
mod checkpoint;
mod context;
mod known_errors;
mod ledger;
mod node_operations;
mod nodes;
mod plan;
mod report;
mod round;
mod topic_operations;
mod topics;
mod workloads;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::clients::{self, Driver, Library};
use crate::run_dir::RunDir;
use crate::{Fallible, RunOutcome, sandbox};
use admin::Admin;
use application::{Application, random_for};
pub use args::RoutineArgs;
use certificates::Certificates;
use context::Context;
use nodes::{Nodes, System};
use plan::Step;
use report::Report;
use round::{POLL_INTERVAL, Round};

/// Installs the libraries, enters the sandbox if that is allowed, and runs one round.
pub fn start(args: &RoutineArgs, seed: u64) -> Fallible<RunOutcome> {
    let steps = if args.steps.is_empty() { plan::draw(seed) } else { args.steps.clone() };
    if args.plan {
        println!("{}", Step::join(&steps));
        return Ok(RunOutcome::Passed);
    }
    let binary = crate::binary(args.bin.as_deref())?;
    if sandbox::is_inside() {
        sandbox::bring_up_loopback()?;
    } else {
        driver_libraries(args).iter().try_for_each(|library| clients::install(library.name()))?;
        if args.kafka {
            clients::install("kafka-server")?;
        }
        if sandbox::is_allowed() {
            return Err(sandbox::enter(seed, &binary));
        }
    }
    let parent = std::path::absolute(args.dir.clone().unwrap_or_else(std::env::temp_dir))?;
    let mut run_dir = RunDir::create(&parent, seed)?;
    let report = Arc::new(Report::create(&run_dir.path().join("run.log"), args.target())?);
    let system = if args.kafka { "Apache Kafka".to_owned() } else { crate::version(&binary)? };
    report.log(&format!("routine operations on {system}, seed {seed}; files: {}", run_dir.path().display()));
    report.log(&format!("steps: {}", Step::join(&steps)));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let is_interrupted = Arc::new(AtomicBool::new(false));
    runtime.spawn(crate::watch_for_interrupts(is_interrupted.clone()));
    let result = runtime.block_on(async {
        tokio::select! {
            result = run(args, seed, &steps, &binary, run_dir.path(), &report) => result,
            () = wait_until_set(&is_interrupted) => Ok(()),
        }
    });
    if is_interrupted.load(Ordering::SeqCst) {
        return Ok(RunOutcome::Interrupted);
    }
    print!("{}", report.summary());
    let has_passed = result.is_ok() && report.has_passed();
    if args.keep || !has_passed {
        run_dir.keep()?;
        eprintln!("all files are kept in {}", run_dir.path().display());
        eprintln!("to repeat the round: {}", args.replay_command(seed, &steps));
    }
    result.map(|()| if has_passed { RunOutcome::Passed } else { RunOutcome::Failed })
}

async fn wait_until_set(flag: &AtomicBool) {
    while !flag.load(Ordering::SeqCst) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The operator needs Java's driver, even if no application does.
fn driver_libraries(args: &RoutineArgs) -> Vec<Library> {
    let mut libraries = args.libraries();
    libraries.retain(|library| *library != Library::Java);
    libraries.insert(0, Library::Java);
    libraries
}

async fn run(
    args: &RoutineArgs,
    seed: u64,
    steps: &[Step],
    binary: &Path,
    dir: &Path,
    report: &Arc<Report>,
) -> Fallible<()> {
    let certificates = Certificates::create(binary, dir)?;
    let system = match &args.from {
        _ if args.kafka => System::Kafka,
        Some(earlier) => System::Vltava(fs::canonicalize(earlier)?),
        None => System::Vltava(binary.to_owned()),
    };
    let nodes = Nodes::prepare(system, dir, &certificates)?;
    let context = Arc::new(Context::new(seed, report.clone(), certificates, nodes.servers()));
    let drivers = driver_libraries(args).into_iter().map(|library| Driver::start(library, dir));
    let drivers = drivers.collect::<Fallible<Vec<Driver>>>()?;
    let java_port = drivers[0].port;
    let tested = drivers.iter().filter(|driver| args.libraries().contains(&driver.library));
    let applications = tested.flat_map(|driver| Application::all_of(driver, seed)).collect();
    let mut round = Round {
        admin: Admin::connect(java_port, &context.connection(Library::Java), report.clone()).await?,
        context,
        nodes,
        java_port,
        upgrade: args.from.is_some().then(|| binary.to_owned()),
        bystander_wait_max: Duration::from_millis(args.bystander_wait_ms),
        random: random_for(seed, ledger::OPERATOR),
        applications: Vec::new(),
        consumed: BTreeMap::new(),
    };
    let result = round.run(applications, args.dormant_partitions as usize, steps).await;
    // Otherwise the applications would report the end of the cluster.
    round.applications.clear();
    round.nodes.panics().iter().for_each(|panic| report.violation(panic));
    result
}
