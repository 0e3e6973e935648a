//! Runs the tiers of tests that `cargo test --workspace` omits, and checks that every test belongs to a tier.

mod table;
mod targets;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

pub use table::Feature;
use table::{RUNNABLE_TIERS, TABLE, Table, Test};

use crate::test_program::TestProgram;
use crate::tools;

const USAGE: &str =
    "usage: cargo xtask test [ci] [extended] [--with-nodes | --without-nodes] [-- --RUNNER-OPTION=VALUE...]
       cargo xtask test --check
To run one scenario: cargo test --workspace --test smoke --test scenarios NAME";

struct Suite {
    program: TestProgram,
    tests: Vec<Test>,
}

impl Suite {
    /// Whether its tests run nodes in real time. At a low priority, those would miss their timeouts.
    fn runs_nodes(&self) -> bool {
        let TestProgram { working_dir, target, .. } = &self.program;
        working_dir.ends_with("tests") || (working_dir.ends_with("controller") && target == "integration")
    }

    fn run(&self, runner_options: &[String]) -> Result<(), String> {
        let title = format!("{} ({})", self.tests[0].folder, self.program.target);
        let mut command = Command::new("nice");
        if self.runs_nodes() {
            command.arg("-n0").stdout(Stdio::inherit());
        } else {
            command.arg("-n19");
        }
        command.arg(&self.program.executable).current_dir(&self.program.working_dir).stderr(Stdio::inherit());
        command.args(["--include-ignored", "--exact"]).args(self.tests.iter().map(|test| &test.name));
        let output = command.args(runner_options).output().map_err(|error| format!("{title}: {error}"))?;
        println!("{}Finished {title}", String::from_utf8_lossy(&output.stdout));
        if output.status.success() { Ok(()) } else { Err(format!("tests of {title} failed")) }
    }
}

pub fn run(root: &Path, args: &[String]) -> Vec<String> {
    let mut parts = args.splitn(2, |arg| arg == "--");
    let tiers = parts.next().unwrap_or_default();
    let runner_options = parts.next().unwrap_or_default();
    let (tiers, runs_nodes) = match tiers {
        [tiers @ .., last] if last == "--with-nodes" => (tiers, Some(true)),
        [tiers @ .., last] if last == "--without-nodes" => (tiers, Some(false)),
        _ => (tiers, None),
    };
    let tiers = match tiers {
        // The runner would add a name to the tier's tests, instead of selecting among them.
        _ if runner_options.iter().any(|option| !option.starts_with('-')) => return vec![USAGE.to_owned()],
        [only] if only == "--check" => &[],
        [_, ..] if tiers.iter().all(|tier| RUNNABLE_TIERS.contains(&tier.as_str())) => tiers,
        _ => return vec![USAGE.to_owned()],
    };
    check_and_run(root, tiers, runs_nodes, runner_options).unwrap_or_else(|problem| vec![problem])
}

/// `runs_nodes` selects only the suites that do, or only the others.
fn check_and_run(
    root: &Path,
    tiers: &[String],
    runs_nodes: Option<bool>,
    runner_options: &[String],
) -> Result<Vec<String>, String> {
    let text = read(&root.join(TABLE))?;
    let table = Table::parse(&text)?;
    let mut suites = build_suites(root)?;
    let mut problems = targets::check(root, &suites)?;
    problems.extend(table.check(suites.iter().flat_map(|suite| &suite.tests), |path| read(&root.join(path))));
    if !problems.is_empty() {
        return Ok(problems);
    }
    let is_selected = |test: &Test| tiers.iter().any(|tier| table.tier_of(test) == Some(tier));
    suites.retain_mut(|suite| {
        suite.tests.retain(is_selected);
        !suite.tests.is_empty() && runs_nodes.is_none_or(|wanted| wanted == suite.runs_nodes())
    });
    let (scenarios, others): (Vec<_>, Vec<_>) = suites.into_iter().partition(Suite::runs_nodes);
    let run_all = |suites: Vec<Suite>| -> Vec<String> {
        suites.iter().filter_map(|suite| suite.run(runner_options).err()).collect()
    };
    // Scenarios mostly wait and the other tests compute, so they run side by side.
    Ok(std::thread::scope(|scope| {
        let others = scope.spawn(|| run_all(others));
        [run_all(scenarios), others.join().expect("running programs does not panic")].concat()
    }))
}

pub fn features(root: &Path) -> Result<Vec<Feature>, String> {
    let features = Table::parse(&read(&root.join(TABLE))?)?.features;
    match features.iter().flat_map(|feature| &feature.folders).find(|folder| !root.join(folder).exists()) {
        Some(folder) => {
            Err(format!("{TABLE}: a feature's folder {folder} does not exist: correct or remove it"))
        }
        None => Ok(features),
    }
}

fn build_suites(root: &Path) -> Result<Vec<Suite>, String> {
    let build = |options: &[&str]| TestProgram::build(root, &[&["--workspace"], options].concat());
    let mut programs = build(&["--tests"])?;
    // Separate builds, because Cargo ignores `--test` next to `--tests`, and the feature would recompile the server.
    programs.extend(build(&["--test=scenarios"])?);
    programs.extend(build(&["--features", tools::CHAOS_FEATURES, "--bin=vltava-chaos"])?);
    programs.extend(build(&["--features=vltava-interleavings/explore", "--test=interleavings"])?);
    programs.sort_by(|one, other| one.working_dir.cmp(&other.working_dir));
    let mut suites = Vec::new();
    for program in programs {
        let folder = program.working_dir.strip_prefix(root).expect("members are below the workspace");
        let ignored = program.list(&["--ignored"])?;
        let tests = program.list(&[])?.into_iter().map(|name| Test {
            folder: folder.display().to_string(),
            is_ignored: ignored.contains(&name),
            is_in_default_program: program.is_default,
            name,
        });
        suites.push(Suite { tests: tests.collect(), program });
    }
    Ok(suites)
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}
