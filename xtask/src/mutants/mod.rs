//! Enables known bugs, one in each process, and checks that the tests find them.
//!
//! One build contains them all (the model's feature `seeded-bugs`); an environment variable enables one when
//! a harness starts. A harness finds a bug if it fails with it, and passes without.

#[path = "../../../crates/foundations/model/src/seeded/bugs.rs"]
mod bugs;
mod plan;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::test_program::TestProgram;
use crate::tools;
use bugs::{Harm, SeededBug};
use plan::{Harness, Recipe, SLICE, harnesses};

/// The variable that names the bug, as in the model.
const VARIABLE: &str = "VLTAVA_BUG";

const HELP: &str = "\
cargo xtask mutants [--bug NAME]... [--slice] [--list]

  --bug NAME   only this bug
  --slice      only a handful that is found within seconds
  --list       list the bugs and the harnesses that should find them";

/// Runs the command and returns the problems.
pub fn run(root: &Path, arguments: impl Iterator<Item = String>) -> Vec<String> {
    let chosen = match choose(arguments) {
        Ok(Choice::Run(chosen)) => chosen,
        Ok(Choice::List) => {
            list();
            return Vec::new();
        }
        Err(problem) => return vec![format!("{problem}\n{HELP}")],
    };
    let found = Builds::new(root, &chosen).and_then(|builds| find(&builds, &chosen));
    match found {
        Ok(findings) => judge(&findings),
        Err(problem) => vec![problem],
    }
}

enum Choice {
    List,
    Run(Vec<SeededBug>),
}

fn choose(mut arguments: impl Iterator<Item = String>) -> Result<Choice, String> {
    let mut chosen = Vec::new();
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--list" => return Ok(Choice::List),
            "--slice" => chosen.extend(SLICE),
            "--bug" => {
                let name = arguments.next().ok_or("--bug needs a name")?;
                let bug = SeededBug::ALL.iter().find(|bug| bug.name() == name);
                chosen.push(*bug.ok_or_else(|| format!("no bug is called {name:?}; --list names them"))?);
            }
            _ => return Err(format!("unknown argument {argument:?}")),
        }
    }
    Ok(Choice::Run(if chosen.is_empty() { SeededBug::ALL.to_vec() } else { chosen }))
}

fn list() {
    for bug in SeededBug::ALL {
        let names: Vec<_> = harnesses(*bug).iter().map(|harness| harness.recipe().name).collect();
        println!("{:<30} {:<8} {}; {}", bug.name(), bug.row(), bug.what(), names.join(", then "));
    }
}

/// The harnesses' programs, built once for all bugs.
struct Builds {
    runs: PathBuf,
    programs: Vec<TestProgram>,
}

impl Builds {
    fn new(root: &Path, chosen: &[SeededBug]) -> Result<Self, String> {
        let target = tools::target(root);
        let recipes = chosen.iter().flat_map(|bug| harnesses(*bug)).map(|harness| harness.recipe());
        let (units, others): (Vec<Recipe>, Vec<Recipe>) = recipes.partition(Recipe::is_unit);
        let profile = format!("--profile={}", tools::profile());
        let mut programs = Vec::new();
        // Cargo builds each named target in each named package, so one command would build many more programs.
        for recipes in [units, others].iter().filter(|recipes| !recipes.is_empty()) {
            let selection: BTreeSet<String> = recipes.iter().flat_map(Recipe::cargo_options).collect();
            let mut options = vec!["--features=vltava-model/seeded-bugs", &profile];
            options.extend(selection.iter().map(String::as_str));
            programs.extend(TestProgram::build(root, &options)?);
        }
        let runs = target.join("mutants");
        fs::create_dir_all(&runs).map_err(|error| format!("{}: {error}", runs.display()))?;
        Ok(Self { runs, programs })
    }

    /// Runs a harness with a bug, or without one.
    fn run(&self, harness: Harness, bug: Option<SeededBug>, seeds: Seeds) -> Result<Outcome, String> {
        let recipe = harness.recipe();
        let program = self
            .programs
            .iter()
            .find(|it| it.working_dir.ends_with(recipe.folder) && it.target == recipe.target);
        let program = program.ok_or_else(|| format!("{} was not built", recipe.target))?;
        let bug_name = bug.map_or("none", SeededBug::name);
        let log = self.runs.join(format!("{harness:?}-{bug_name}.log"));
        let begun = Instant::now();
        let status = run_program(program, &recipe, bug, seeds, &log)
            .map_err(|error| format!("{}: {error}", program.executable.display()))?;
        let took = begun.elapsed();
        let printed = fs::read(&log).map_err(|error| format!("{}: {error}", log.display()))?;
        let printed = String::from_utf8_lossy(&printed);
        if !printed.contains(&format!("running {} test", recipe.tests.len())) {
            return Err(format!("{} does not have all tests it should: see {}", recipe.name, log.display()));
        }
        Ok(Outcome { status, took, seed: failing_seed(&printed) })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Seeds {
    All,
    First(u32),
    Only(u32),
}

/// The result of one run of a harness.
struct Outcome {
    status: RunStatus,
    took: Duration,
    /// The seed that failed.
    seed: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RunStatus {
    Passed,
    Failed,
    TimedOut,
}

fn run_program(
    program: &TestProgram,
    recipe: &Recipe,
    bug: Option<SeededBug>,
    seeds: Seeds,
    log: &Path,
) -> io::Result<RunStatus> {
    let log_file = File::create(log)?;
    let mut command = program.command();
    command.args(["--test-threads=1", "--include-ignored", "--exact"]).args(recipe.tests);
    command.stdin(Stdio::null()).stdout(log_file.try_clone()?).stderr(log_file);
    // Make random cases reproducible, and skip shrinking.
    command.env("PROPTEST_RNG_SEED", "1").env("PROPTEST_MAX_SHRINK_ITERS", "0");
    command.env_remove(VARIABLE);
    if let Some(bug) = bug {
        command.env(VARIABLE, bug.name());
    }
    if let Some((name, most)) = recipe.seeds {
        match seeds {
            Seeds::All => command.env(name, most.to_string()),
            Seeds::First(count) => command.env(name, count.min(most).to_string()),
            Seeds::Only(seed) => {
                command.envs([name, "VLTAVA_SIM_FIRST_SEED"].map(|it| (it, seed.to_string())))
            }
        };
    }
    let mut child = command.spawn()?;
    let until = Instant::now() + recipe.timeout;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(if status.success() { RunStatus::Passed } else { RunStatus::Failed });
        }
        if Instant::now() >= until {
            child.kill()?;
            child.wait()?;
            return Ok(RunStatus::TimedOut);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The seed that a harness reports as failing, or the number of random cases that it passed first.
fn failing_seed(printed: &str) -> Option<u32> {
    printed.lines().find_map(|line| {
        let line = line.trim();
        let rest = line.strip_prefix("seed ").or_else(|| line.strip_prefix("successes: "))?;
        let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
        digits.parse().ok()
    })
}

/// The result for one bug.
struct Finding {
    bug: SeededBug,
    /// The harness that found it, with the time and the seed.
    found: Option<(Harness, Outcome)>,
}

/// Searches for one bug on each CPU.
fn find(builds: &Builds, chosen: &[SeededBug]) -> Result<Vec<Finding>, String> {
    print_row(&["bug", "area", "loses data", "found by", "seeds", "seconds"]);
    print_row(&["---"; 6]);
    let verified = Mutex::new(Vec::new());
    let remaining = Mutex::new(chosen.iter());
    let work = || -> Vec<Result<Finding, String>> {
        std::iter::from_fn(|| remaining.lock().unwrap_or_else(PoisonError::into_inner).next())
            .map(|bug| find_one(builds, *bug, &verified).inspect(Finding::print))
            .collect()
    };
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..cpus).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker does not panic")).collect()
    })
}

/// `verified` lists the runs that are known to pass without a bug.
fn find_one(
    builds: &Builds,
    bug: SeededBug,
    verified: &Mutex<Vec<(Harness, Seeds)>>,
) -> Result<Finding, String> {
    for &harness in harnesses(bug) {
        let outcome = builds.run(harness, Some(bug), Seeds::All)?;
        if outcome.status != RunStatus::Failed {
            continue;
        }
        let seeds = match outcome.seed {
            Some(seed) if harness.has_single_seeds() => Seeds::Only(seed),
            _ => Seeds::First(20),
        };
        // Held during the run, because all runs of a program without a bug write to the same log.
        let mut verified = verified.lock().unwrap_or_else(PoisonError::into_inner);
        if !verified.contains(&(harness, seeds)) {
            must_pass(builds, harness, seeds)?;
            verified.push((harness, seeds));
        }
        return Ok(Finding { bug, found: Some((harness, outcome)) });
    }
    Ok(Finding { bug, found: None })
}

/// A harness that fails without a bug proves nothing.
fn must_pass(builds: &Builds, harness: Harness, seeds: Seeds) -> Result<(), String> {
    let outcome = builds.run(harness, None, seeds)?;
    match outcome.status {
        RunStatus::Passed => Ok(()),
        RunStatus::Failed | RunStatus::TimedOut => {
            let name = harness.recipe().name;
            Err(format!("{name} does not pass without a bug: see {}", builds.runs.display()))
        }
    }
}

impl Finding {
    fn print(&self) {
        let loses = if self.bug.harm() == Harm::LosesData { "yes" } else { "no" };
        let (by, seeds, seconds) = match &self.found {
            None => ("**nobody**", String::new(), String::new()),
            Some((harness, outcome)) => {
                let seeds = outcome.seed.map_or(String::new(), |seed| (seed + 1).to_string());
                (harness.recipe().name, seeds, format!("{:.1}", outcome.took.as_secs_f64()))
            }
        };
        print_row(&[&format!("`{}`", self.bug.name()), self.bug.row(), loses, by, &seeds, &seconds]);
    }
}

fn print_row(cells: &[&str]) {
    println!("| {} |", cells.join(" | "));
}

/// All bugs that lose data must be found, and 95 % of all.
fn judge(findings: &[Finding]) -> Vec<String> {
    let missed: Vec<_> = findings.iter().filter(|finding| finding.found.is_none()).collect();
    println!("\n{} of {} found", findings.len() - missed.len(), findings.len());
    let losing = missed.iter().filter(|finding| finding.bug.harm() == Harm::LosesData);
    let mut problems: Vec<_> =
        losing.map(|finding| format!("{} loses data, and no harness found it", finding.bug.name())).collect();
    if missed.len() * 100 > findings.len() * 5 {
        problems.push(format!("{} of {} were not found", missed.len(), findings.len()));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(bug: SeededBug, is_found: bool) -> Finding {
        let outcome = Outcome { status: RunStatus::Failed, took: Duration::ZERO, seed: Some(3) };
        Finding { bug, found: is_found.then_some((Harness::Partition, outcome)) }
    }

    #[test]
    fn a_missed_bug_that_loses_data_is_a_problem_and_so_are_many_of_others() {
        let all = |missed: &[SeededBug]| -> Vec<Finding> {
            SeededBug::ALL.iter().map(|bug| finding(*bug, !missed.contains(bug))).collect()
        };
        assert_eq!(judge(&all(&[])), Vec::<String>::new());
        assert_eq!(judge(&all(&[SeededBug::NeverProposesAgain])), Vec::<String>::new());
        assert_eq!(judge(&all(&[SeededBug::AcksBeforeSync])).len(), 1);
        assert_eq!(judge(&[finding(SeededBug::NeverProposesAgain, false)]).len(), 1);
    }

    #[test]
    fn seeds_are_read_from_what_harnesses_print() {
        assert_eq!(failing_seed("thread 'x' panicked\nseed 12: a record is lost\n"), Some(12));
        assert_eq!(failing_seed("\tsuccesses: 7\n"), Some(7));
        assert_eq!(failing_seed("test result: ok"), None);
    }

    #[test]
    fn arguments_choose_bugs() {
        let chosen = |line: &str| match choose(line.split_whitespace().map(str::to_owned)) {
            Ok(Choice::Run(chosen)) => chosen.len(),
            Ok(Choice::List) => 0,
            Err(_) => usize::MAX,
        };
        assert_eq!(chosen(""), SeededBug::ALL.len());
        assert_eq!(chosen("--bug AcksBeforeSync"), 1);
        assert_eq!(chosen("--slice"), SLICE.len());
        assert_eq!(chosen("--list"), 0);
        assert_eq!(chosen("--bug Nonsense"), usize::MAX);
    }
}
