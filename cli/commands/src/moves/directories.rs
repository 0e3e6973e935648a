//! Evens out each broker's log directories, as the last step of a rebalance.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::Admin;
use vltava_planner::{Disk, DiskMove, even_out_disks};
use vltava_proto::v1::{BrokerLogDirs, DescribeLogDirsRequest, LogDir};

use super::NextCommands;
use crate::brokers::move_replica::ReplicaMoveJob;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::counted;
use crate::text::one_line;

/// The moves for all brokers.
pub async fn plan(admin: &Admin) -> CliResult<Vec<ReplicaMoveJob>> {
    Ok(admin
        .describe_log_dirs(DescribeLogDirsRequest::default())
        .await?
        .iter()
        .flat_map(plan_broker)
        .collect())
}

fn plan_broker(broker: &BrokerLogDirs) -> Vec<ReplicaMoveJob> {
    let directories: Vec<&LogDir> = broker.log_dirs.iter().filter(|it| !it.has_failed).collect();
    // Until those moves have ended, the sizes count them twice.
    let is_moving = directories.iter().any(|it| !it.future_replicas.is_empty());
    let error = broker.error.as_ref().map(|error| error.message.as_str());
    if let Some(reason) = error.or(is_moving.then_some("replicas are moving")) {
        eprintln!(
            "vltava: the log directories of broker {} are not evened out: {}",
            broker.broker_id,
            one_line(reason)
        );
        return Vec::new();
    }
    let disk = |directory: &&LogDir| Disk {
        // A broker keeps twice its minimum free during a move.
        free_bytes: directory.free_bytes.saturating_sub(directory.min_free_bytes.saturating_mul(2)),
        replicas: directory.replicas.iter().map(|it| it.size_bytes.unwrap_or(0)).collect(),
    };
    let mut jobs: BTreeMap<(&str, &str), BTreeSet<u32>> = BTreeMap::new();
    for DiskMove { from, replica, to } in even_out_disks(&Vec::from_iter(directories.iter().map(disk))) {
        let replica = &directories[from].replicas[replica];
        jobs.entry((&replica.topic, &directories[to].path)).or_default().insert(replica.partition);
    }
    let job = |((topic, path), partitions): ((&str, &str), _)| ReplicaMoveJob {
        broker: broker.broker_id,
        topic: topic.to_owned(),
        partitions,
        path: path.to_owned(),
        done: false,
    };
    jobs.into_iter().map(job).collect()
}

pub async fn execute(
    jobs: &mut [ReplicaMoveJob],
    admin: &Admin,
    context: &Context,
    should_wait: bool,
) -> CliResult {
    for job in &*jobs {
        job.start(admin).await?;
    }
    for job in jobs.iter_mut().filter(|_| should_wait) {
        let next_commands = NextCommands {
            wait: format!("vltava brokers describe {}", job.broker),
            cancel: format!(
                "vltava brokers move-replica {} --topic TOPIC --to CURRENT_DIRECTORY",
                job.broker
            ),
        };
        job.wait(admin, context, &next_commands).await?;
        job.done = true;
    }
    Ok(())
}

/// One line for each directory that receives replicas.
pub fn describe(jobs: &[ReplicaMoveJob]) -> String {
    let mut counts: BTreeMap<(u32, &str), u64> = BTreeMap::new();
    for job in jobs {
        *counts.entry((job.broker, &job.path)).or_default() += job.partitions.len() as u64;
    }
    let line = |((broker, path), count): ((u32, &str), u64)| {
        format!(
            "Broker {broker}: {} to {} from its other log directories.\n",
            counted(count, "replica"),
            one_line(path)
        )
    };
    counts.into_iter().map(line).collect()
}
