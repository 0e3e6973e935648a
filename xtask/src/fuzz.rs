//! Runs the fuzz targets under libFuzzer, one after the other, and reports the results.
//!
//! The compiler's own passes instrument the code, so a stable toolchain is enough; a C++ compiler builds
//! libFuzzer. Targets are found by their folders in `tests/fuzz/corpus/`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::cargo;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// CPU minutes per target, at least one. On a busy machine they take longer in wall time.
    pub minutes: u64,
    pub target: Option<String>,
    /// Skip the targets that need the broker and controller crates.
    pub disks_only: bool,
    /// Afterwards, add the inputs that increase coverage to the committed corpora.
    pub merge: bool,
}

/// Compiler flags that instrument everything, dependencies included.
const INSTRUMENT: &str = "-Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares \
    -Ccodegen-units=1 --cfg fuzzing";
/// Inputs are not made longer than this.
const INPUT_MAX: u32 = 8192;
/// The memory limit; no target needs a tenth of it.
const MEMORY_MIB: u32 = 2048;
/// The time limit for one input, in seconds.
const TIMEOUT_SECONDS: u32 = 20;

/// Targets that the build without brokers and controllers lacks.
const CLUSTER_TARGETS: &[&str] = &["config", "groups", "messages", "metadata", "raft", "transactions", "wal"];

/// One target's outcome.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct TargetResult {
    executions: u64,
    coverage: u64,
    features: u64,
    crashes: Vec<String>,
    /// The CPU time used.
    cpu_time: Duration,
}

/// Parses the arguments after `cargo xtask fuzz`.
pub fn options(words: &[String]) -> Result<Options, String> {
    let mut options = Options { minutes: 1, ..Options::default() };
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} needs a value"));
        match word.as_str() {
            "--minutes" => {
                let minutes: NonZeroU64 =
                    value()?.parse().map_err(|_| "--minutes takes a whole number from 1".to_owned())?;
                options.minutes = minutes.get();
            }
            "--target" => options.target = Some(value()?.clone()),
            "--disks-only" => options.disks_only = true,
            "--merge" => options.merge = true,
            _ => return Err(format!("{word} is none of --minutes M, --target T, --disks-only, --merge")),
        }
    }
    Ok(options)
}

/// Builds, runs, and prints a table; returns the problems.
pub fn run(root: &Path, options: &Options) -> Vec<String> {
    match try_run(root, options) {
        Ok(problems) => problems,
        Err(problem) => vec![problem],
    }
}

fn try_run(root: &Path, options: &Options) -> Result<Vec<String>, String> {
    let targets = targets(root, options)?;
    let program = build(root, options)?;
    let mut problems = Vec::new();
    println!(
        "{:<12}{:>10}{:>14}{:>10}{:>10}{:>10}",
        "target", "minutes", "executions", "coverage", "features", "crashes"
    );
    for target in targets {
        let result = fuzz(root, &program, &target, options)?;
        let TargetResult { executions, coverage, features, crashes, cpu_time } = &result;
        let minutes = cpu_time.as_secs_f64() / 60.0;
        let found = crashes.len();
        println!("{target:<12}{minutes:>10.1}{executions:>14}{coverage:>10}{features:>10}{found:>10}");
        problems.extend(crashes.iter().map(|crash| {
            format!(
                "{target} fails with {crash}: fix its cause, and keep the input in tests/fuzz/corpus/{target}/"
            )
        }));
        if options.merge && crashes.is_empty() {
            merge(root, &program, &target)?;
        }
    }
    Ok(problems)
}

fn targets(root: &Path, options: &Options) -> Result<Vec<String>, String> {
    let entries = fs::read_dir(root.join("tests/fuzz/corpus"))
        .map_err(|error| format!("tests/fuzz/corpus: {error}"))?;
    let mut all: Vec<String> =
        entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    all.sort();
    all.retain(|name| !options.disks_only || !CLUSTER_TARGETS.contains(&name.as_str()));
    match &options.target {
        None => Ok(all),
        Some(name) if all.contains(name) => Ok(vec![name.clone()]),
        Some(name) => Err(format!("there is no target {name}; the targets are {}", all.join(", "))),
    }
}

/// Builds the program that contains all targets.
fn build(root: &Path, options: &Options) -> Result<PathBuf, String> {
    let host = host()?;
    let out = root.join("target/fuzz");
    let mut cargo = cargo::command(&root.join("tests/fuzz/libfuzzer"));
    cargo.env("RUSTFLAGS", INSTRUMENT);
    // An explicit `--target` keeps the instrumentation out of build scripts and macros.
    cargo.args(["build", "--release", "--quiet", "--target", &host, "--target-dir"]).arg(&out);
    if options.disks_only {
        cargo.arg("--no-default-features");
    }
    match cargo.status() {
        Ok(status) if status.success() => Ok(out.join(host).join("release/vltava-libfuzzer")),
        Ok(_) => Err("the targets don't build".to_owned()),
        Err(error) => Err(format!("cargo: {error}")),
    }
}

fn host() -> Result<String, String> {
    let version = Command::new("rustc").arg("-vV").output().map_err(|error| format!("rustc: {error}"))?;
    let version = String::from_utf8_lossy(&version.stdout).into_owned();
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned).ok_or("rustc -vV prints no host".to_owned())
}

/// Where new inputs are collected, apart from the committed corpus.
fn working_corpus(root: &Path, target: &str) -> PathBuf {
    root.join("target/fuzz/corpus").join(target)
}

/// Runs a target repeatedly until it has used its CPU time: libFuzzer's own limit is in wall time.
fn fuzz(root: &Path, program: &Path, target: &str, options: &Options) -> Result<TargetResult, String> {
    let all = Duration::from_secs(options.minutes * 60);
    let mut result = TargetResult::default();
    while result.cpu_time < all && result.crashes.is_empty() {
        let left = (all - result.cpu_time).as_secs().max(1);
        let more = run_once(root, program, target, left)?;
        if more.cpu_time.is_zero() {
            return Err(format!("{target}: exited without using any CPU time"));
        }
        result.add(more);
    }
    Ok(result)
}

/// Runs a target for `seconds` of wall time.
fn run_once(root: &Path, program: &Path, target: &str, seconds: u64) -> Result<TargetResult, String> {
    let failed = |error: std::io::Error| format!("{target}: {error}");
    let crashes = root.join("target/fuzz/crashes");
    let found = working_corpus(root, target);
    let seeds = root.join("target/fuzz/seeds").join(target);
    for dir in [&crashes, &found, &seeds] {
        fs::create_dir_all(dir).map_err(failed)?;
    }
    let mut child = Command::new(program)
        .env("VLTAVA_FUZZ_TARGET", target)
        .env("VLTAVA_FUZZ_SEEDS", &seeds)
        .arg(format!("-max_total_time={seconds}"))
        .arg(format!("-max_len={INPUT_MAX}"))
        .arg(format!("-rss_limit_mb={MEMORY_MIB}"))
        .arg(format!("-timeout={TIMEOUT_SECONDS}"))
        .arg(format!("-artifact_prefix={}/{target}-", crashes.display()))
        .arg("-print_final_stats=1")
        .args([&found, &seeds, &root.join("tests/fuzz/corpus").join(target)])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    let stderr = child.stderr.take().expect("stderr is piped");
    let mut result = TargetResult::default();
    let mut last = Vec::new();
    for line in BufReader::new(stderr).lines() {
        let line = line.map_err(failed)?;
        result.read(&line);
        last.push(line);
        if last.len() > 60 {
            last.remove(0);
        }
    }
    result.cpu_time = processor_time(&child).map_err(failed)?;
    let status = child.wait().map_err(failed)?;
    if !status.success() {
        eprintln!("{}", last.join("\n"));
        if result.crashes.is_empty() {
            return Err(format!("{target}: ended with {status}"));
        }
    }
    Ok(result)
}

/// The user CPU time of a child that has not been reaped. The kernel counts it in hundredths of a second.
fn processor_time(child: &Child) -> std::io::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", child.id()))?;
    ticks_of(&stat).map(|ticks| Duration::from_millis(ticks * 10)).ok_or_else(|| {
        std::io::Error::new(std::io::ErrorKind::InvalidData, format!("/proc/*/stat says {stat:?}"))
    })
}

/// The 14th field of `/proc/PID/stat` (proc(5)). The second is a name in parentheses that may contain
/// anything.
fn ticks_of(stat: &str) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    after_name.split_whitespace().nth(11)?.parse().ok()
}

impl TargetResult {
    /// Adds the results of another run of the same target.
    fn add(&mut self, more: Self) {
        self.executions += more.executions;
        self.coverage = self.coverage.max(more.coverage);
        self.features = self.features.max(more.features);
        self.crashes.extend(more.crashes);
        self.cpu_time += more.cpu_time;
    }

    /// Extracts figures from a line of libFuzzer's output.
    fn read(&mut self, line: &str) {
        let mut words = line.split_whitespace().peekable();
        while let Some(word) = words.next() {
            let number = words.peek().and_then(|number| number.parse::<u64>().ok());
            match (word, number) {
                ("cov:", Some(number)) => self.coverage = number,
                ("ft:", Some(number)) => self.features = number,
                ("stat::number_of_executed_units:", Some(number)) => self.executions = number,
                _ => {}
            }
        }
        if let Some((_, path)) = line.split_once("Test unit written to ") {
            self.crashes.push(path.trim().to_owned());
        }
    }
}

/// Adds minimized inputs that increase coverage to the committed corpus.
fn merge(root: &Path, program: &Path, target: &str) -> Result<(), String> {
    let status = Command::new(program)
        .env("VLTAVA_FUZZ_TARGET", target)
        .args(["-merge=1", "-reduce_inputs=1"])
        .args([root.join("tests/fuzz/corpus").join(target), working_corpus(root, target)])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{target}: merging ended with {status}")),
        Err(error) => Err(format!("{target}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn options_are_parsed_and_invalid_ones_rejected() {
        let read = options(&words("--minutes 5 --target log --merge")).unwrap();
        assert_eq!(
            read,
            Options { minutes: 5, target: Some("log".to_owned()), merge: true, disks_only: false }
        );
        assert_eq!(options(&[]).unwrap().minutes, 1);
        for nonsense in ["--minutes", "--minutes x", "--minutes 0", "--fast", "log"] {
            assert!(options(&words(nonsense)).is_err(), "{nonsense}");
        }
    }

    #[test]
    fn figures_are_parsed_from_libfuzzer_output() {
        let mut result = TargetResult::default();
        result.read("#524288 pulse  cov: 1437 ft: 5310 corp: 402/12Kb lim: 4096 exec/s: 21845 rss: 91Mb");
        result.read("stat::number_of_executed_units: 611234");
        result.read("artifact_prefix='x/'; Test unit written to x/log-crash-0abc");
        let crashes = vec!["x/log-crash-0abc".to_owned()];
        let read = TargetResult {
            executions: 611_234,
            coverage: 1437,
            features: 5310,
            crashes,
            cpu_time: Duration::ZERO,
        };
        assert_eq!(result, read);
        result.add(TargetResult {
            executions: 1,
            coverage: 1500,
            cpu_time: Duration::from_secs(3),
            ..TargetResult::default()
        });
        assert_eq!(
            (result.executions, result.coverage, result.features, result.cpu_time.as_secs()),
            (611_235, 1500, 5310, 3)
        );
    }

    #[test]
    fn cpu_time_is_parsed_whatever_the_process_name() {
        let stat = "7 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 4242 77 0";
        assert_eq!(ticks_of(stat), Some(4242));
        assert_eq!(ticks_of("7 (a"), None);
        let own = fs::read_to_string("/proc/self/stat").unwrap();
        assert!(ticks_of(&own).is_some(), "{own}");
    }

    #[test]
    fn every_target_has_its_folder() {
        let root = crate::root();
        let all = targets(&root, &Options::default()).unwrap();
        let listed = fs::read_to_string(root.join("tests/fuzz/src/targets/mod.rs")).unwrap();
        let names: Vec<&str> =
            listed.split("name: \"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
        assert_eq!(all, names);
        assert!(CLUSTER_TARGETS.iter().all(|name| names.contains(name)));
    }
}
