//! Runs many seeds, each in a process of its own, so that runs can't affect each other.

use std::collections::{BTreeSet, VecDeque};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use crate::coverage::BranchCoverage;
use crate::{combined, entropy};

pub struct Search {
    /// The number of seeds.
    pub seeds: u64,
    /// The first seed.
    pub from: u64,
    /// How many run at a time.
    pub jobs: usize,
    /// How long one may take, in real seconds.
    pub limit: u64,
    /// Arguments for each run.
    pub run_args: Vec<String>,
    /// Whether the search fails unless it reaches every marked branch.
    pub needs_all_branches: bool,
}

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

struct Progress {
    started: Instant,
    /// The processor time of earlier children: a build, if the builder exec'd this program.
    cpu_before: Duration,
    total: u64,
    done: u64,
    failed: Vec<u64>,
    /// All runs together.
    simulated_s: u64,
}

impl Progress {
    fn describe(&self) -> String {
        let elapsed = self.started.elapsed().as_secs_f64().max(0.001);
        let cpu = entropy::children_cpu().saturating_sub(self.cpu_before).as_secs_f64().max(0.001);
        let left = (self.total - self.done) as f64 * elapsed / (self.done as f64).max(1.0);
        format!(
            "{} of {} seeds in {elapsed:.0} s ({:.2} seeds/s, {left:.0} s left), {} failed; {:.1} simulated \
             hours, {:.0} simulated minutes in a minute of processor time, {:.0} seeds in an hour of it",
            self.done,
            self.total,
            self.done as f64 / elapsed,
            self.failed.len(),
            self.simulated_s as f64 / 3600.0,
            self.simulated_s as f64 / cpu,
            self.done as f64 * 3600.0 / cpu,
        )
    }
}

struct Job {
    seed: u64,
    started: Instant,
    child: Child,
}

/// Prints the seeds that failed.
pub fn search(search: &Search) -> ExitCode {
    let mut waiting: VecDeque<u64> = (search.from..search.from + search.seeds).collect();
    let mut running: Vec<Job> = Vec::new();
    let mut coverage = BranchCoverage::default();
    let mut pairs = BTreeSet::new();
    let mut reported_at = Instant::now();
    let mut progress = Progress {
        started: reported_at,
        cpu_before: entropy::children_cpu(),
        total: search.seeds,
        done: 0,
        failed: Vec::new(),
        simulated_s: 0,
    };
    while !waiting.is_empty() || !running.is_empty() {
        while running.len() < search.jobs
            && let Some(seed) = waiting.pop_front()
        {
            match start(search, seed) {
                Ok(child) => running.push(Job { seed, started: Instant::now(), child }),
                Err(error) => {
                    eprintln!("a run can not be started: {error}");
                    return ExitCode::FAILURE;
                }
            }
        }
        let mut exited = Vec::new();
        let mut still_running = Vec::new();
        for job in running {
            match poll_job(job, search.limit) {
                (true, job) => exited.push(job),
                (false, job) => still_running.push(job),
            }
        }
        running = still_running;
        for job in exited {
            progress.done += 1;
            let seed = job.seed;
            let output = job.child.wait_with_output();
            let text = output.as_ref().map(|o| String::from_utf8_lossy(&o.stdout).into_owned());
            let text = text.unwrap_or_default();
            progress.simulated_s += simulated_seconds(&text);
            coverage.add_run(&text);
            pairs.extend(combined::parse_pairs(&text));
            if !output.is_ok_and(|output| output.status.success()) {
                progress.failed.push(seed);
                println!("FAILED seed {seed}:\n{}", text.lines().take(12).collect::<Vec<_>>().join("\n"));
            }
        }
        if reported_at.elapsed() > PROGRESS_INTERVAL {
            reported_at = Instant::now();
            eprintln!("{}", progress.describe());
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    if !pairs.is_empty() {
        println!("{}", combined::describe_coverage(&pairs));
    }
    println!("{}", coverage.describe());
    let lacks_branches = search.needs_all_branches && !coverage.unreached().is_empty();
    if lacks_branches {
        println!("FAILED: no seed reached {:?}", coverage.unreached());
    }
    println!("{}: {:?}", progress.describe(), progress.failed);
    if progress.failed.is_empty() && !lacks_branches { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Parses the simulated seconds from a run's output.
fn simulated_seconds(text: &str) -> u64 {
    let parts = text.lines().last().unwrap_or_default().split_once(" simulated_s ");
    parts.and_then(|(_, seconds)| seconds.trim().parse().ok()).unwrap_or(0)
}

fn start(search: &Search, seed: u64) -> std::io::Result<Child> {
    Command::new(std::env::current_exe()?)
        .args(["--seed", &seed.to_string()])
        .args(&search.run_args)
        // A run soon reuses what it has freed, and exits within seconds.
        .env("MIMALLOC_PURGE_DELAY", "-1")
        // Most of a huge page would be zeroed for nothing.
        .env("MIMALLOC_ALLOW_THP", "0")
        // It would go to the discarded stream.
        .env("RUST_BACKTRACE", "0")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
}

/// Whether a run has exited. One that exceeds the limit is killed.
fn poll_job(mut job: Job, limit: u64) -> (bool, Job) {
    let has_exited = !matches!(job.child.try_wait(), Ok(None));
    if !has_exited && job.started.elapsed() > Duration::from_secs(limit) {
        println!("seed {} takes longer than {limit} s", job.seed);
        // It may have exited just now.
        let _ = job.child.kill();
    }
    (has_exited, job)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_seconds_are_parsed_from_the_last_line() {
        assert_eq!(simulated_seconds("PROBLEM x\ntrace 00 entropy 11 events 5 simulated_s 67\n"), 67);
        assert_eq!(simulated_seconds("PANIC on b11"), 0);
    }
}
