//! Waits until partitions have moved, also while brokers and controllers fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::HumanDuration;
use tokio::time::Instant;
use vltava_client::{Admin, ClientError};
use vltava_health::moves::is_automatic;
use vltava_proto::v1::{BrokerLogDirs, DescribeLogDirsRequest, Reassignment};

use super::copy_progress::{CopiedAmount, CopyJob, CopyRate, MIN_WINDOW, PartitionName, time_for};
use super::plan::partitions;
use super::planner_input::partition_name;
use super::reassignments::count_obstacles;
use super::throttle::Throttles;
use crate::context::Context;
use crate::disk_usage;
use crate::exit::CliResult;
use crate::output::grouped;
use crate::progress_line::ProgressLine;

/// The pause between two requests: short at first, so that small moves end at once.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// A pause is at least this many times as long as the requests took: with many thousand partitions they are
/// expensive.
const PAUSE_FACTOR: u32 = 5;

/// How often the throttles are read.
const THROTTLE_INTERVAL: Duration = Duration::from_secs(10);

/// The sizes of new replicas in bytes, by partition and broker.
#[derive(Debug, Default)]
pub struct CopiedBytes(BTreeMap<(PartitionName, u32), u64>);

impl CopiedBytes {
    /// Asks the brokers with new replicas. Those that do not respond keep their previous sizes.
    pub async fn update(
        &mut self,
        admin: &Admin,
        job: &CopyJob,
        under_way: &BTreeSet<PartitionName>,
    ) -> Result<(), ClientError> {
        let copies =
            job.0.iter().filter(|(place, _)| under_way.contains(*place)).flat_map(|(_, copies)| copies);
        let brokers: BTreeSet<u32> = copies.map(|(broker, _)| *broker).collect();
        if !brokers.is_empty() {
            let request =
                DescribeLogDirsRequest { broker_ids: brokers.into_iter().collect(), ..Default::default() };
            self.learn(&admin.describe_log_dirs(request).await?, job);
        }
        Ok(())
    }

    /// Updates the sizes again after a short time, and returns how long the rest of the job takes at that rate;
    /// `None` if nothing is left, or nothing was copied.
    pub async fn measure_time_left(
        &mut self,
        admin: &Admin,
        job: &CopyJob,
    ) -> Result<Option<Duration>, ClientError> {
        let all = job.0.keys().cloned().collect();
        let bytes =
            |sizes: &Self| job.copied(&all, |place, broker| sizes.of(place, broker).unwrap_or(0)).bytes;
        let total = job.total().bytes;
        if bytes(self) == total {
            return Ok(None);
        }
        let begun_at = Instant::now();
        let mut rate = CopyRate::default();
        rate.record(Duration::ZERO, bytes(self));
        tokio::time::sleep(MIN_WINDOW).await;
        self.update(admin, job, &all).await?;
        rate.record(begun_at.elapsed(), bytes(self));
        Ok(rate.per_second().and_then(|per_second| time_for(total - bytes(self), per_second)))
    }

    fn learn(&mut self, found: &[BrokerLogDirs], job: &CopyJob) {
        for broker in found {
            for replica in broker.log_dirs.iter().flat_map(|directory| &directory.replicas) {
                let place = (replica.topic.clone(), replica.partition);
                if job.0.contains_key(&place) {
                    self.0.insert((place, broker.broker_id), replica.size_bytes.unwrap_or(0));
                }
            }
        }
    }

    /// `None` while the broker has not responded.
    pub fn of(&self, place: &PartitionName, broker: u32) -> Option<u64> {
        self.0.get(&(place.clone(), broker)).copied()
    }
}

/// Waits until no partition of a job is under way.
///
/// # Errors
/// When the request is refused, or the cluster has not responded for `--timeout`.
pub async fn watch(context: &Context, admin: &Admin, job: &CopyJob) -> CliResult {
    let mut watcher = MoveWatcher {
        job,
        admin,
        begun_at: Instant::now(),
        line: ProgressLine::new(),
        copied: CopiedBytes::default(),
        rate: CopyRate::default(),
        throttles: (None, Throttles::default()),
    };
    let mut responded_at = watcher.begun_at;
    loop {
        let requested_at = Instant::now();
        match watcher.update().await {
            Ok(true) => return Ok(()),
            Ok(false) => responded_at = Instant::now(),
            Err(error) => {
                let is_over = context.timeout.is_some_and(|timeout| responded_at.elapsed() >= timeout);
                if is_over || !error.is_retriable() {
                    return Err(error.into());
                }
            }
        }
        tokio::time::sleep(poll_interval(watcher.begun_at.elapsed(), requested_at.elapsed())).await;
    }
}

pub fn poll_interval(elapsed: Duration, request_time: Duration) -> Duration {
    (elapsed / 4).clamp(MIN_PAUSE, MAX_PAUSE).max(request_time * PAUSE_FACTOR)
}

/// Self-healing may move a partition of the job for its own reasons. That counts only if it makes one of the job's
/// copies.
fn is_part_of(job: &CopyJob, it: &Reassignment) -> bool {
    job.0.get(&partition_name(it)).is_some_and(|copies| {
        !is_automatic(it) || copies.iter().any(|(broker, _)| it.adding_replicas.contains(broker))
    })
}

struct MoveWatcher<'a> {
    job: &'a CopyJob,
    admin: &'a Admin,
    begun_at: Instant,
    line: ProgressLine,
    copied: CopiedBytes,
    rate: CopyRate,
    /// With the time when they were read.
    throttles: (Option<Instant>, Throttles),
}

impl MoveWatcher<'_> {
    /// Updates the progress once. Returns whether all partitions have moved.
    async fn update(&mut self) -> Result<bool, ClientError> {
        let all = self.admin.list_reassignments(Vec::new()).await?;
        let moves: Vec<&Reassignment> = all.iter().filter(|it| is_part_of(self.job, it)).collect();
        if moves.is_empty() {
            return Ok(true);
        }
        let under_way: BTreeSet<PartitionName> = moves.iter().map(|it| partition_name(it)).collect();
        self.copied.update(self.admin, self.job, &under_way).await?;
        let done = self.job.copied(&under_way, |place, broker| self.copied.of(place, broker).unwrap_or(0));
        let at = self.begun_at.elapsed();
        self.rate.record(at, done.bytes);
        if self.throttles.0.is_none_or(|requested_at| requested_at.elapsed() >= THROTTLE_INTERVAL) {
            let senders: BTreeSet<u32> = moves.iter().flat_map(|it| it.replicas.iter().copied()).collect();
            let senders: Vec<u32> = senders.into_iter().collect();
            self.throttles = (Some(Instant::now()), Throttles::ask(self.admin, &senders).await?);
        }
        let obstacles = count_obstacles(moves.iter().copied());
        self.line.show(
            at,
            &progress_text(done, self.job.total(), &obstacles, self.rate.per_second(), &self.throttles.1),
        );
        Ok(false)
    }
}

/// The most important facts come first, since a terminal may be narrow.
fn progress_text(
    done: CopiedAmount,
    all: CopiedAmount,
    obstacles: &BTreeMap<String, usize>,
    per_second: Option<u64>,
    throttles: &Throttles,
) -> String {
    let mut text = format!("{} of {}", grouped(done.partitions as u64), partitions(all.partitions));
    for (what, count) in obstacles {
        text.push_str(&format!(", {} waiting: {what}", grouped(*count as u64)));
    }
    if all.bytes > 0 {
        let [copied, size] = [done.bytes, all.bytes].map(|bytes| disk_usage::size_text(Some(bytes)));
        text.push_str(&format!(", {copied} of {size}"));
        let left = all.bytes - done.bytes;
        if let Some(per_second) = per_second.filter(|_| left > 0) {
            text.push_str(&format!(", {}/s", disk_usage::size_text(Some(per_second))));
            if let Some(time) = time_for(left, per_second) {
                text.push_str(&format!(", {} left", HumanDuration(time)));
            }
        }
    }
    if let Some(throttle) = throttles.text() {
        text.push_str(&format!(" ({throttle})"));
    }
    text
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::RepairKind;

    use super::*;

    #[test]
    fn an_automatic_move_is_awaited_only_if_it_makes_a_copy_of_the_job() {
        let job = CopyJob([((String::new(), 0), vec![(2, 100)])].into());
        for (repair, broker, is_awaited) in [
            (RepairKind::Unspecified, 3, true),
            (RepairKind::FullDisk, 3, false),
            (RepairKind::LostBroker, 2, true),
        ] {
            let it =
                Reassignment { repair: repair.into(), adding_replicas: vec![broker], ..Default::default() };
            assert_eq!(is_part_of(&job, &it), is_awaited, "{repair:?}");
        }
    }

    #[test]
    fn progress_says_how_far_it_is_and_how_long_it_takes() {
        let done = |partitions, bytes| CopiedAmount { partitions, bytes };
        let throttles = Throttles::all(&[1, 2], 50_000_000);
        let progress_text = |done, all, obstacles: &[&str], per_second, throttles| {
            let obstacles = obstacles.iter().map(|what| ((*what).to_owned(), 7)).collect();
            progress_text(done, all, &obstacles, per_second, throttles)
        };
        assert_eq!(
            progress_text(done(12, 1 << 30), done(3600, 3 << 30), &[], Some(8 << 20), &throttles),
            "12 of 3,600 partitions, 1.00GiB of 3.00GiB, 8.00MiB/s, 4 minutes left (at most 50.00MB/s from each broker)"
        );
        let none = Throttles::default();
        assert_eq!(progress_text(done(1, 0), done(2, 0), &[], Some(0), &none), "1 of 2 partitions");
        assert_eq!(
            progress_text(done(0, 5), done(1, 9), &["broker 4 is down"], Some(0), &none),
            "0 of 1 partition, 7 waiting: broker 4 is down, 5B of 9B, 0B/s"
        );
    }
}
