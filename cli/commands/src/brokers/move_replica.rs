//! `vltava brokers move-replica`: moves replicas between the log directories of one broker.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use indicatif::HumanDuration;
use serde::Serialize;
use tokio::time::Instant;
use vltava_client::{Admin, ClientError};
use vltava_health::shell::CommandLine;
use vltava_health::size_text;
use vltava_model::ErrorCode;
use vltava_proto::v1::{
    AlterReplicaLogDirsRequest, DescribeLogDirsRequest, LogDir, LogDirMove, LogDirReplica,
};

use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::moves::NextCommands;
use crate::moves::copy_progress::{CopyRate, time_for};
use crate::moves::interruption::InterruptionNotice;
use crate::moves::watch::poll_interval;
use crate::output::{self, counted};
use crate::progress_line::ProgressLine;
use crate::text::one_line;

/// A broker does not list its directories atomically, so a replica that is just arriving can be absent briefly.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Without `--timeout`, how long the broker may be unavailable: enough for a restart.
const BROKER_TIMEOUT: Duration = Duration::from_secs(60);

/// Move replicas to another log directory of their broker
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava brokers move-replica 1 --topic orders --partition 0 --to /disk2/vltava
  vltava brokers move-replica 1 --topic orders --to /disk2/vltava --no-wait

The replica stays in service while it is copied, and the move continues if this command is interrupted. To cancel \
it, move the replica to the directory that it is still in. The broker config \
replica.alter.log.dirs.io.max.bytes.per.second limits the rate.")]
pub struct MoveReplicaArgs {
    /// The broker's `node.id`
    broker: u32,

    /// Topic name
    #[arg(long, value_name = "NAME")]
    topic: String,

    /// Partition number [default: all partitions of the topic on this broker]
    #[arg(long, value_name = "P")]
    partition: Option<u32>,

    /// The target log directory, as `vltava brokers describe` shows it
    #[arg(long, value_name = "PATH")]
    to: String,

    /// Start the operation without waiting for it to complete
    #[arg(long)]
    no_wait: bool,
}

/// The selected replicas and their target, which is also the command's output.
#[derive(Serialize, Debug)]
pub struct ReplicaMoveJob {
    pub broker: u32,
    pub topic: String,
    pub partitions: BTreeSet<u32>,
    pub path: String,
    pub done: bool,
}

#[derive(Default, PartialEq, Eq, Debug)]
struct ReplicaMoveProgress {
    arrived: usize,
    copying: usize,
    /// Partitions that are neither in the target directory nor being copied to it.
    stopped: Vec<u32>,
    copied_bytes: u64,
    total_bytes: u64,
}

pub async fn run(args: MoveReplicaArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?.with_failover();
    if !admin.describe_cluster().await?.brokers.iter().any(|broker| broker.node_id == args.broker) {
        return Err(not_registered(args.broker).into());
    }
    let directories = log_dirs(&admin, args.broker).await?;
    let mut job = ReplicaMoveJob::select(&args, &directories)?;
    job.start(&admin).await?;
    job.done = job.progress(&directories).arrived == job.partitions.len();
    if !job.done {
        let next_commands = args.next_commands();
        if args.no_wait {
            eprint!("{next_commands}");
        } else {
            job.wait(&admin, context, &next_commands).await?;
            job.done = true;
        }
    }
    output::print(context.format, &job, |job| {
        let replicas = counted(job.partitions.len() as u64, "replica");
        match job.done {
            true => format!("Done: {} holds {replicas} of {}.\n", one_line(&job.path), job.topic),
            false => format!("Begun: moving {replicas} of {} to {}.\n", job.topic, one_line(&job.path)),
        }
    })
}

impl MoveReplicaArgs {
    fn next_commands(&self) -> NextCommands {
        let [wait, cancel] = [self.to.as_str(), "CURRENT_DIRECTORY"].map(|path| {
            CommandLine::new("brokers move-replica")
                .operand(&self.broker.to_string())
                .option("--topic", &self.topic)
                .optional("--partition", self.partition)
                .option("--to", &path)
                .to_string()
        });
        NextCommands { wait, cancel }
    }
}

fn not_registered(id: u32) -> ClientError {
    let message = format!("no broker {id} is registered; `vltava brokers list` shows them");
    ClientError::new(ErrorCode::BrokerIdNotRegistered, message)
}

async fn log_dirs(admin: &Admin, id: u32) -> Result<Vec<LogDir>, ClientError> {
    let request = DescribeLogDirsRequest { broker_ids: vec![id], ..DescribeLogDirsRequest::default() };
    let broker = admin.describe_log_dirs(request).await?.pop().ok_or_else(|| not_registered(id))?;
    broker.error.map_or(Ok(broker.log_dirs), |detail| Err(detail.into()))
}

impl ReplicaMoveJob {
    fn select(args: &MoveReplicaArgs, directories: &[LogDir]) -> CliResult<Self> {
        let broker = args.broker;
        let Some(target) = directories.iter().find(|it| Path::new(&it.path) == Path::new(&args.to)) else {
            let paths = Vec::from_iter(directories.iter().map(|it| one_line(&it.path))).join(", ");
            let message =
                format!("broker {broker} has no log directory {}; it has {paths}", one_line(&args.to));
            return Err(CliError::new(Failure::NotFound, message));
        };
        let partitions: BTreeSet<u32> = directories
            .iter()
            .flat_map(|directory| &directory.replicas)
            .filter(|it| it.topic == args.topic && args.partition.is_none_or(|index| index == it.partition))
            .map(|replica| replica.partition)
            .collect();
        if partitions.is_empty() {
            let index = args.partition.map(|index| format!("-{index}")).unwrap_or_default();
            let message = format!(
                "broker {broker} has no replica of {}{index}; `vltava brokers describe {broker}` lists its replicas",
                one_line(&args.topic)
            );
            return Err(CliError::new(Failure::NotFound, message));
        }
        Ok(Self { broker, topic: args.topic.clone(), partitions, path: target.path.clone(), done: false })
    }

    pub async fn start(&self, admin: &Admin) -> CliResult {
        let moves = self.partitions.iter().map(|partition| LogDirMove {
            topic: self.topic.clone(),
            partition: *partition,
            path: self.path.clone(),
        });
        let request = AlterReplicaLogDirsRequest { broker_id: self.broker, moves: moves.collect() };
        let results = admin.alter_replica_log_dirs(request).await?.results;
        let mut errors = FirstError::default();
        let mut accepted = 0;
        for (partition, result) in self.partitions.iter().zip(&results) {
            match &result.error {
                Some(detail) => {
                    errors.add(client::resource_error(detail).context(format!("{}-{partition}", self.topic)));
                }
                None => accepted += 1,
            }
        }
        errors.into_result().map_err(|error| match accepted {
            0 => error,
            _ => error.context(format!("only {accepted} of {} moves were accepted", results.len())),
        })
    }

    pub async fn wait(&self, admin: &Admin, context: &Context, next_commands: &NextCommands) -> CliResult {
        let timeout = context.timeout.unwrap_or(BROKER_TIMEOUT);
        let mut notice = InterruptionNotice::default();
        notice.set(next_commands);
        let mut line = ProgressLine::new();
        let mut rate = CopyRate::default();
        let begun_at = Instant::now();
        let mut responded_at = begun_at;
        let mut idle_since = None;
        loop {
            let requested_at = Instant::now();
            match log_dirs(admin, self.broker).await {
                Ok(directories) => {
                    responded_at = Instant::now();
                    let progress = self.progress(&directories);
                    idle_since = idle_since.or(Some(responded_at)).filter(|_| progress.copying == 0);
                    if idle_since
                        .is_some_and(|at| progress.stopped.is_empty() || at.elapsed() >= ARRIVAL_TIMEOUT)
                    {
                        notice.clear();
                        return self.check_arrival(&progress);
                    }
                    rate.record(begun_at.elapsed(), progress.copied_bytes);
                    line.show(begun_at.elapsed(), &self.progress_text(&progress, rate.per_second()));
                }
                Err(error) if error.is_retriable() && responded_at.elapsed() < timeout => {
                    idle_since = None;
                    line.show(begun_at.elapsed(), &format!("waiting for broker {}: {error}", self.broker));
                }
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(poll_interval(begun_at.elapsed(), requested_at.elapsed())).await;
        }
    }

    fn check_arrival(&self, progress: &ReplicaMoveProgress) -> CliResult {
        let Some(first) = progress.stopped.first() else { return Ok(()) };
        Err(CliError::failed(format!(
            "{} did not arrive in {}, for example {}-{first}: the move was cancelled or failed; see the log of \
             broker {}",
            counted(progress.stopped.len() as u64, "replica"),
            one_line(&self.path),
            self.topic,
            self.broker
        )))
    }

    fn progress(&self, directories: &[LogDir]) -> ReplicaMoveProgress {
        let target = directories.iter().find(|it| it.path == self.path && !it.has_failed);
        let sizes = self.sizes(directories.iter().flat_map(|it| &it.replicas));
        let arrived = self.sizes(target.into_iter().flat_map(|it| &it.replicas));
        let copies = self.sizes(target.into_iter().flat_map(|it| &it.future_replicas));
        let mut progress = ReplicaMoveProgress::default();
        for partition in &self.partitions {
            let size = sizes.get(partition).copied().unwrap_or(0);
            progress.total_bytes += size;
            if let Some(copied) = copies.get(partition) {
                progress.copying += 1;
                progress.copied_bytes += size.min(*copied);
            } else if arrived.contains_key(partition) {
                progress.arrived += 1;
                progress.copied_bytes += size;
            } else {
                progress.stopped.push(*partition);
            }
        }
        progress
    }

    /// The sizes of the topic's replicas by partition.
    fn sizes<'a>(&self, replicas: impl Iterator<Item = &'a LogDirReplica>) -> BTreeMap<u32, u64> {
        replicas
            .filter(|it| it.topic == self.topic)
            .map(|it| (it.partition, it.size_bytes.unwrap_or(0)))
            .collect()
    }

    fn progress_text(&self, progress: &ReplicaMoveProgress, bytes_per_second: Option<u64>) -> String {
        let left =
            bytes_per_second.and_then(|rate| time_for(progress.total_bytes - progress.copied_bytes, rate));
        format!(
            "{} of {}, {} of {}{}",
            progress.arrived,
            counted(self.partitions.len() as u64, "replica"),
            size_text(progress.copied_bytes),
            size_text(progress.total_bytes),
            left.map(|time| format!(", {} left", HumanDuration(time))).unwrap_or_default()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(topic: &str, partition: u32, bytes: u64) -> LogDirReplica {
        LogDirReplica { topic: topic.into(), partition, size_bytes: Some(bytes), ..LogDirReplica::default() }
    }

    /// `t-0` is in `/b`, `t-1` is moving there, and `t-2` is not.
    fn directories() -> [LogDir; 2] {
        [
            LogDir {
                path: "/a".into(),
                replicas: vec![replica("t", 1, 100), replica("t", 2, 100)],
                ..LogDir::default()
            },
            LogDir {
                path: "/b".into(),
                replicas: vec![replica("t", 0, 100), replica("other", 2, 7)],
                future_replicas: vec![replica("t", 1, 30)],
                ..LogDir::default()
            },
        ]
    }

    fn select(partition: Option<u32>, to: &str) -> CliResult<ReplicaMoveJob> {
        let args = MoveReplicaArgs { broker: 1, topic: "t".into(), partition, to: to.into(), no_wait: false };
        ReplicaMoveJob::select(&args, &directories())
    }

    #[test]
    fn the_directory_and_the_replica_must_exist() {
        assert_eq!(select(Some(1), "/b/").unwrap().path, "/b");
        assert!(select(None, "/c").unwrap_err().to_string().ends_with("it has /a, /b"));
        assert_eq!(select(Some(3), "/b").unwrap_err().failure(), Failure::NotFound);
    }

    #[test]
    fn a_move_that_ends_elsewhere_or_in_a_failed_directory_is_an_error() {
        let job = select(None, "/b").unwrap();
        let mut directories = directories();
        let progress = job.progress(&directories);
        assert_eq!(job.progress_text(&progress, Some(10)), "1 of 3 replicas, 130B of 300B, 17 seconds left");
        let error = job.check_arrival(&progress).unwrap_err().to_string();
        assert!(error.starts_with("1 replica did not arrive in /b, for example t-2"), "{error}");
        directories[1].has_failed = true;
        assert_eq!(job.progress(&directories).stopped, [0, 1, 2]);
    }
}
