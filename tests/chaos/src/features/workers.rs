//! Processes of `vltava work`, and so streams of `Queue.Work`, in a group with key ordering. They are killed and stopped
//! at random, and their jobs succeed, fail once, outlast their locks or are rejected.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::Child;
use std::time::Duration;

use rand::RngExt;
use rustix::process::{Pid, Signal, kill_process};
use vltava_load::Run;
use vltava_tests::wait;

use super::numbers::{self, CLASSES, Numbers, TOPIC};
use crate::Fallible;
use crate::cluster_cli::ClusterCli;
use crate::load::Load;

const GROUP: &str = "workers";
const WORKERS: usize = 2;
/// Has a line with the number of each job whose program has run to its end.
const FINISHED_FILE: &str = "finished-jobs.txt";
const JOB: &str = r#"n=$VLTAVA_RECORD_HEADER_N
[ $((n % 10)) = 1 ] && [ "$VLTAVA_RECORD_ATTEMPT" = 1 ] && exit 1
[ $((n % 50)) = 2 ] && sleep 4
echo "$n" >> "$0"
[ $((n % 10)) != 0 ] || exit 65"#;
/// The delivery limit is so high that only rejected jobs are dead-lettered.
const CONFIGS: [&str; 5] = [
    "key.order=true",
    "record.lock.duration.ms=3000",
    "session.timeout.ms=6000",
    "delivery.count.limit=25",
    "release.backoff.mode=off",
];
const STEP: Duration = Duration::from_secs(1);
/// The mean number of steps after which a worker is replaced.
const LIFETIME_STEPS: u32 = 40;
/// For the backlog on a recovered cluster.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(70);
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

/// It is killed when it is dropped.
struct Worker(Child);

impl Worker {
    fn start(cli: &ClusterCli) -> Fallible<Self> {
        let log = File::options().create(true).append(true).open(cli.dir.join("workers.log"))?;
        let mut command = cli.command(&format!("work {TOPIC} --group {GROUP} --parallel 4 -- sh -c"));
        Ok(Self(command.args([JOB, FINISHED_FILE]).stdout(log.try_clone()?).stderr(log).spawn()?))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub fn start(load: &mut Load, cli: &ClusterCli, numbers: &Numbers) -> Fallible<()> {
    let configs = CONFIGS.map(|config| format!("--add-config share.{config}")).join(" ");
    cli.run(&format!("configs alter --group {GROUP} {configs}"))?;
    fs::write(cli.dir.join(FINISHED_FILE), "")?;
    let run = load.expect_progress(GROUP);
    let cli = cli.clone();
    let numbers = numbers.clone();
    load.tasks.spawn_blocking(move || {
        if let Err(error) = supervise(&run, &cli, &numbers) {
            run.report(format!("vltava work: {error}"));
        }
    });
    Ok(())
}

fn supervise(run: &Run, cli: &ClusterCli, numbers: &Numbers) -> Fallible<()> {
    let mut random = run.random(GROUP);
    let mut workers = (0..WORKERS).map(|_| Worker::start(cli)).collect::<Fallible<Vec<_>>>()?;
    let mut stopping = Vec::new();
    let mut counted = 0;
    while !run.is_stopped() {
        std::thread::sleep(STEP);
        for worker in &mut workers {
            if let Some(status) = worker.0.try_wait()? {
                return Err(format!("a worker exited by itself ({status}): see workers.log").into());
            }
            if random.random_ratio(1, LIFETIME_STEPS) {
                kill_process(
                    Pid::from_child(&worker.0),
                    if random.random() { Signal::TERM } else { Signal::KILL },
                )?;
                stopping.push(std::mem::replace(worker, Worker::start(cli)?));
            }
        }
        let count = finished_jobs(cli)?.len();
        (counted..count).for_each(|_| run.note_commit(GROUP));
        counted = count;
    }
    wait::until("the jobs", DRAIN_TIMEOUT, || {
        std::thread::sleep(STEP);
        check_outcomes(cli, &numbers.acknowledged()).map_err(|error| error.to_string())
    })?;
    for mut worker in stopping {
        wait::until("a stopped worker's exit", EXIT_TIMEOUT, || {
            worker.0.try_wait().ok().flatten().ok_or_else(|| "it is running".to_owned())
        })?;
    }
    Ok(())
}

fn finished_jobs(cli: &ClusterCli) -> Fallible<Vec<u64>> {
    Ok(fs::read_to_string(cli.dir.join(FINISHED_FILE))?.lines().map(str::parse).collect::<Result<_, _>>()?)
}

fn check_outcomes(cli: &ClusterCli, jobs: &BTreeSet<u64>) -> Fallible<()> {
    let dead_letters = cli.run(&format!("consume dlq.{GROUP} --from-beginning --to-end --output json"))?;
    Ok(check(jobs, &finished_jobs(cli)?, &numbers::parse_lines(&dead_letters)?)?)
}

/// A job may be repeated at any time, so only its first completion is ordered.
fn check(jobs: &BTreeSet<u64>, finished: &[u64], dead_letters: &[u64]) -> Result<(), String> {
    let mut unfinished = jobs.clone();
    for job in finished {
        if unfinished.remove(job)
            && let Some(earlier) =
                unfinished.range(..job).find(|earlier| **earlier % CLASSES == job % CLASSES)
        {
            return Err(format!("job {job} finished before job {earlier}, which has the same key"));
        }
    }
    if let Some(job) = unfinished.first() {
        return Err(format!("{} jobs have not finished, such as {job}", unfinished.len()));
    }
    match jobs.iter().find(|job| job.is_multiple_of(10) != dead_letters.contains(job)) {
        Some(job) => Err(format!("job {job} must have a dead letter if and only if it was rejected")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_may_repeat_but_are_not_skipped_reordered_or_wrongly_dead_lettered() {
        let jobs = BTreeSet::from([3, 4, 10]);
        assert_eq!(check(&jobs, &[3, 10, 3, 5, 4], &[10, 10]), Ok(()));
        assert!(check(&jobs, &[3, 10], &[10]).is_err());
        assert!(check(&jobs, &[10, 3, 4], &[10]).is_err());
        assert!(check(&jobs, &[3, 4, 10], &[]).is_err());
        assert!(check(&jobs, &[3, 4, 10], &[4, 10]).is_err());
    }
}
