//! `vltava brokers list` and `describe`.

use std::collections::BTreeMap;

use serde::Serialize;
use vltava_proto::v1::{BrokerMetadata, BrokerState, LogDir, LogDirReplica, MetadataResponse, TopicMetadata};

use crate::client;
use crate::context::Context;
use crate::disk_usage::{self, DiskUsage};
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, Rows, or_dash};

#[derive(Serialize)]
struct Brokers {
    controller_id: Option<u32>,
    brokers: Vec<Broker>,
}

#[derive(Serialize)]
struct Broker {
    id: u32,
    state: &'static str,
    /// Gets no new replicas.
    cordoned: bool,
    /// Leads only partitions that no other in-sync replica can lead.
    drained: bool,
    rack: Option<String>,
    broker_epoch: u64,
    endpoints: Vec<String>,
    leaders: usize,
    replicas: usize,
    in_sync: usize,
    /// `None` if the broker did not respond.
    log_dirs: Option<Vec<Directory>>,
}

#[derive(Serialize)]
struct Directory {
    path: String,
    failed: bool,
    log_bytes: u64,
    free_bytes: u64,
    disk_bytes: u64,
}

#[derive(Serialize)]
struct BrokerDescription {
    #[serde(flatten)]
    broker: Broker,
    partitions: Vec<HostedReplica>,
}

#[derive(Serialize)]
struct HostedReplica {
    topic: String,
    partition: u32,
    leads: bool,
    in_sync: bool,
    /// `None` if the broker did not report it.
    directory: Option<String>,
    /// The target of an unfinished move between log directories.
    moving_to: Option<String>,
}

pub async fn list(context: &Context) -> CliResult {
    let (metadata, disks) = metadata_and_disks(context).await?;
    let mut brokers: Vec<Broker> =
        metadata.brokers.into_iter().map(|broker| view(broker, &metadata.topics, &disks)).collect();
    brokers.sort_by_key(|broker| broker.id);
    let view = Brokers { controller_id: metadata.controller_id, brokers };
    output::print(context.format, &view, |view| {
        let headings = ["id", "state", "leaders", "replicas", "in sync", "size", "free", "rack", "endpoints"];
        let mut rows = Rows::new(&headings);
        view.brokers.iter().for_each(|broker| rows.add(cells(broker)));
        rows.render()
    })?;
    client::check_is_current(view.controller_id)
}

async fn metadata_and_disks(context: &Context) -> CliResult<(MetadataResponse, DiskUsage)> {
    let admin = client::admin(context)?;
    let (metadata, disks) = tokio::join!(client::metadata(context), disk_usage::ask(&admin));
    Ok((metadata?, disk_usage::or_unknown(disks)))
}

fn cells(broker: &Broker) -> [String; 9] {
    let directories = || broker.log_dirs.iter().flatten();
    [
        broker.id.to_string(),
        state_text(broker),
        broker.leaders.to_string(),
        broker.replicas.to_string(),
        broker.in_sync.to_string(),
        disk_usage::size_text(directories().map(|directory| directory.log_bytes).reduce(|a, b| a + b)),
        // Of the fullest disk, which limits the broker.
        disk_usage::size_text(directories().map(|directory| directory.free_bytes).min()),
        broker.rack.clone().unwrap_or_else(|| "-".into()),
        broker.endpoints.join(","),
    ]
}

pub async fn describe(id: u32, context: &Context) -> CliResult {
    let (metadata, disks) = metadata_and_disks(context).await?;
    let end = client::check_is_current(metadata.controller_id);
    let Some(broker) = metadata.brokers.into_iter().find(|broker| broker.node_id == id) else {
        end?;
        return Err(CliError::new(
            Failure::NotFound,
            format!("no broker {id} is registered; `vltava brokers list` shows them"),
        ));
    };
    let directories = disks.broker(id).map(|broker| broker.log_dirs.as_slice()).unwrap_or_default();
    let mut current = replica_paths(directories, |directory| &directory.replicas);
    let mut future = replica_paths(directories, |directory| &directory.future_replicas);
    let mut partitions = Vec::new();
    for topic in &metadata.topics {
        let here = topic.partitions.iter().filter(|partition| partition.replicas.contains(&id));
        partitions.extend(here.map(|partition| HostedReplica {
            topic: topic.name.clone(),
            partition: partition.partition,
            leads: partition.leader == Some(id),
            in_sync: partition.isr.contains(&id),
            directory: current.remove(&(topic.name.as_str(), partition.partition)),
            moving_to: future.remove(&(topic.name.as_str(), partition.partition)),
        }));
    }
    partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    let view = BrokerDescription { broker: view(broker, &metadata.topics, &disks), partitions };
    output::print(context.format, &view, |view| {
        let broker = &view.broker;
        let mut text = format!(
            "Broker: {}  State: {}  Rack: {}  Epoch: {}  Endpoints: {}\n",
            broker.id,
            state_text(broker),
            broker.rack.as_deref().unwrap_or("-"),
            broker.broker_epoch,
            broker.endpoints.join(",")
        );
        for Directory { path, failed, log_bytes, free_bytes, disk_bytes } in broker.log_dirs.iter().flatten()
        {
            let [logs, free, disk] =
                [log_bytes, free_bytes, disk_bytes].map(|bytes| disk_usage::size_text(Some(*bytes)));
            let failed = if *failed { "  FAILED" } else { "" };
            text.push_str(&format!("  Directory: {path}  Logs: {logs}  Free: {free} of {disk}{failed}\n"));
        }
        let headings = ["topic", "partition", "role", "in sync", "directory", "moving to"];
        let columns = if directories.len() > 1 { headings.len() } else { headings.len() - 2 };
        let mut rows = Rows::new(&headings[..columns]);
        for hosted in &view.partitions {
            let role = if hosted.leads { "leader" } else { "follower" };
            let in_sync = if hosted.in_sync { "yes" } else { "no" };
            let cells = [
                hosted.topic.clone(),
                hosted.partition.to_string(),
                role.to_owned(),
                in_sync.to_owned(),
                or_dash(hosted.directory.as_ref()),
                or_dash(hosted.moving_to.as_ref()),
            ];
            rows.add(cells.into_iter().take(columns));
        }
        text.extend(rows.render().lines().map(|line| format!("  {line}\n")));
        text
    })?;
    end
}

/// The directory of each listed replica, by topic and partition.
fn replica_paths(
    directories: &[LogDir],
    list: fn(&LogDir) -> &[LogDirReplica],
) -> BTreeMap<(&str, u32), String> {
    let paths = directories.iter().flat_map(|directory| {
        list(directory).iter().map(|it| ((it.topic.as_str(), it.partition), directory.path.clone()))
    });
    paths.collect()
}

fn view(broker: BrokerMetadata, topics: &[TopicMetadata], disks: &DiskUsage) -> Broker {
    let id = broker.node_id;
    let directory = |found: &LogDir| Directory {
        path: found.path.clone(),
        failed: found.has_failed,
        log_bytes: found.replica_bytes,
        free_bytes: found.free_bytes,
        disk_bytes: found.total_bytes,
    };
    let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
    Broker {
        id,
        state: state(broker.state()),
        cordoned: broker.is_cordoned,
        drained: broker.is_drained,
        broker_epoch: broker.broker_epoch,
        leaders: partitions().filter(|partition| partition.leader == Some(id)).count(),
        replicas: partitions().filter(|partition| partition.replicas.contains(&id)).count(),
        in_sync: partitions().filter(|partition| partition.isr.contains(&id)).count(),
        endpoints: broker.endpoints.iter().map(ToString::to_string).collect(),
        rack: broker.rack,
        log_dirs: disks.broker(id).map(|found| found.log_dirs.iter().map(directory).collect()),
    }
}

/// A broker's state, and whether it is cordoned or drained, in one word so that columns stay separate for
/// `awk`.
fn state_text(broker: &Broker) -> String {
    let marks = [("cordoned", broker.cordoned), ("drained", broker.drained)];
    let marks = marks.iter().filter(|(_, is_set)| *is_set).map(|(mark, _)| *mark);
    std::iter::once(broker.state).chain(marks).collect::<Vec<_>>().join(",")
}

pub fn state(state: BrokerState) -> &'static str {
    match state {
        BrokerState::Unspecified => "unknown",
        BrokerState::Fenced => "fenced",
        BrokerState::Active => "active",
        BrokerState::ShuttingDown => "stopping",
    }
}
