//! `vltava topics describe`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use vltava_health::topology::broker_racks;
use vltava_model::NodeId;
use vltava_model::racks::BrokerRacks;
use vltava_proto::v1::{PartitionDescription, TopicDescription};

use super::mirror_view::MirrorView;
use super::remote_view::RemoteView;
use super::schedule_view::ScheduleView;
use super::topic_id;
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::disk_usage::{self, DiskUsage};
use crate::exit::{CliError, CliResult};
use crate::moves::copy_progress::PartitionName;
use crate::moves::planner_input::{new_replicas, partition_name};
use crate::output::{self, Rows, numbers, or_dash};

/// Only the active controller lists moves, and problems are also looked for when there is none.
const MOVES_TIMEOUT: Duration = Duration::from_secs(2);

/// Show topics: leaders, replicas, ISR, offsets
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava topics describe                      all topics
  vltava topics describe orders payments
  vltava topics describe --only-problems      offline, under-replicated or corrupted partitions
  vltava topics describe orders --output json | jq '.topics[0].partitions[0].leader'

ISR lists the in-sync replicas. ELR lists the eligible leader replicas, which are outside the ISR but have \
all committed records (KIP-966). A damaged (corrupted) replica is not served, and is rebuilt as soon as \
another replica leads.")]
pub struct DescribeArgs {
    /// Topics to describe [default: all]
    names: Vec<String>,

    /// Show only partitions that are offline, under-replicated or have corrupted replicas
    #[arg(long)]
    only_problems: bool,
}

#[derive(Serialize)]
struct Topics {
    topics: Vec<Topic>,
}

#[derive(Serialize)]
struct Topic {
    name: String,
    topic_id: String,
    partition_count: usize,
    replication_factor: u32,
    configs: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    internal: bool,
    /// With each partition counted once; `None` if brokers did not respond.
    size_bytes: Option<u64>,
    partitions: Vec<Partition>,
    /// With `deliver.to`.
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<ScheduleView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror: Option<MirrorView>,
}

#[derive(Serialize)]
struct Partition {
    partition: u32,
    leader: Option<u32>,
    leader_epoch: u32,
    replicas: Vec<u32>,
    isr: Vec<u32>,
    elr: Vec<u32>,
    log_start_offset: Option<u64>,
    high_watermark: Option<u64>,
    /// Of the largest replica; `None` if brokers did not respond.
    size_bytes: Option<u64>,
    /// With `remote.storage.enable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    remote: Option<RemoteView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    damaged: Vec<DamagedReplicaView>,
    /// The worst one, with `--only-problems`.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<&'static str>,
}

#[derive(Serialize)]
struct DamagedReplicaView {
    broker: u32,
    what: String,
}

pub async fn run(args: DescribeArgs, context: &Context) -> CliResult {
    let mut errors = FirstError::default();
    let mut topics = Vec::new();
    let admin = client::admin(context)?;
    let (described, disks, mut mirrors) = tokio::join!(
        admin.describe_topics(args.names),
        disk_usage::ask(&admin),
        MirrorView::by_topic(&admin, context)
    );
    let (described, disks) = (described?, disk_usage::or_unknown(disks));
    let mut moves = Vec::new();
    if args.only_problems {
        // A user who may not list moves, or a cluster without a controller, has new replicas shown as behind.
        let listed = tokio::time::timeout(MOVES_TIMEOUT, admin.list_reassignments(Vec::new())).await;
        moves = listed.ok().and_then(Result::ok).unwrap_or_default();
    }
    let arriving = moves.iter().map(|it| (partition_name(it), new_replicas(it).collect())).collect();
    let mut racks = BrokerRacks::NONE;
    if args.only_problems && described.iter().any(|topic| topic.min_insync_racks > Some(1)) {
        racks = broker_racks(&client::metadata_with_failover(admin.client(), context).await?.brokers);
    }
    for topic in described {
        match &topic.error {
            Some(detail) => errors.add(client::resource_error(detail)),
            None if args.only_problems => topics.extend(problems(topic, &disks, &arriving, &racks)),
            None => {
                let schedule = admin.describe_schedule(&topic).await.unwrap_or_else(|error| {
                    errors.add(CliError::from(error).context(format!("asking what waits in {}", topic.name)));
                    None
                });
                topics.push(Topic { schedule: schedule.map(ScheduleView::from), ..view(topic, &disks) });
            }
        }
    }
    for topic in &mut topics {
        topic.mirror = mirrors.remove(&topic.name);
    }
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let result = errors.into_result();
    let is_well = args.only_problems && topics.is_empty() && result.is_ok();
    output::print(context.format, &Topics { topics }, |view| match is_well {
        true => "No partition has a problem.\n".to_owned(),
        false => table(view),
    })?;
    result
}

/// A topic with only those partitions that have a problem, if there are any. Replicas that are `arriving` by a
/// move are not expected to be in sync.
fn problems(
    topic: TopicDescription,
    disks: &DiskUsage,
    arriving: &BTreeMap<PartitionName, Vec<u32>>,
    racks: &BrokerRacks,
) -> Option<Topic> {
    let min_racks = topic.min_insync_racks.unwrap_or(1) as usize;
    let min_in_sync = topic.min_insync_replicas.unwrap_or(1) as usize;
    let mut topic = view(topic, disks);
    topic.partitions.retain_mut(|partition| {
        let arriving = arriving.get(&(topic.name.clone(), partition.partition));
        let is_behind = |broker: &u32| {
            !partition.isr.contains(broker) && !arriving.is_some_and(|new| new.contains(broker))
        };
        let has_behind = partition.replicas.iter().any(is_behind);
        partition.problem = match partition.leader {
            None => Some("no-leader"),
            Some(_) if has_behind && partition.isr.len() < min_in_sync => Some("below-min-insync"),
            Some(_) if racks.count(partition.isr.iter().copied().map(NodeId::new)) < min_racks => {
                Some("below-min-racks")
            }
            Some(_) if !partition.damaged.is_empty() => Some("damaged"),
            Some(_) => has_behind.then_some("under-replicated"),
        };
        partition.problem.is_some()
    });
    (!topic.partitions.is_empty()).then_some(topic)
}

fn view(topic: TopicDescription, disks: &DiskUsage) -> Topic {
    let mut partitions: Vec<Partition> = topic.partitions.into_iter().map(Partition::from).collect();
    partitions.sort_by_key(|partition| partition.partition);
    for partition in &mut partitions {
        partition.size_bytes = disks.partition(&topic.name, partition.partition);
    }
    Topic {
        size_bytes: disks.topic(&topic.name),
        name: topic.name,
        topic_id: topic_id(&topic.topic_id),
        partition_count: partitions.len(),
        replication_factor: topic.replication_factor,
        configs: topic.configs.into_iter().collect(),
        internal: topic.internal,
        partitions,
        schedule: None,
        mirror: None,
    }
}

impl From<PartitionDescription> for Partition {
    fn from(description: PartitionDescription) -> Self {
        let metadata = description.metadata.unwrap_or_default();
        Self {
            partition: metadata.partition,
            leader: metadata.leader,
            leader_epoch: metadata.leader_epoch,
            replicas: metadata.replicas,
            isr: metadata.isr,
            elr: metadata.elr,
            log_start_offset: description.log_start_offset,
            high_watermark: description.high_watermark,
            remote: description.remote_log.map(RemoteView::from),
            size_bytes: None,
            problem: None,
            damaged: description
                .damaged_replicas
                .into_iter()
                .map(|damaged| DamagedReplicaView { broker: damaged.broker_id, what: damaged.what })
                .collect(),
        }
    }
}

fn table(view: &Topics) -> String {
    let blocks: Vec<String> = view.topics.iter().map(block).collect();
    blocks.join("\n")
}

fn block(topic: &Topic) -> String {
    let configs = match topic.configs.is_empty() {
        true => "-".to_owned(),
        false => {
            topic.configs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
        }
    };
    let headings =
        ["partition", "leader", "epoch", "replicas", "isr", "elr", "log start", "high watermark", "size"];
    let has_problems = topic.partitions.iter().any(|partition| partition.problem.is_some());
    let is_tiered = topic.partitions.iter().any(|partition| partition.remote.is_some());
    let headings = headings.into_iter().chain(RemoteView::HEADINGS.into_iter().filter(|_| is_tiered));
    let headings: Vec<&str> = headings.chain(has_problems.then_some("problem")).collect();
    let mut rows = Rows::new(&headings);
    for partition in &topic.partitions {
        let cells = [
            partition.partition.to_string(),
            or_dash(partition.leader),
            partition.leader_epoch.to_string(),
            numbers(&partition.replicas),
            numbers(&partition.isr),
            numbers(&partition.elr),
            or_dash(partition.log_start_offset),
            or_dash(partition.high_watermark),
            disk_usage::size_text(partition.size_bytes),
        ];
        let remote = RemoteView::cells(partition.remote.as_ref()).into_iter().filter(|_| is_tiered);
        rows.add(cells.into_iter().chain(remote).chain(partition.problem.map(str::to_owned)));
    }
    let mut table: String = rows.render().lines().map(|line| format!("  {line}\n")).collect();
    for partition in &topic.partitions {
        for DamagedReplicaView { broker, what } in &partition.damaged {
            table.push_str(&format!(
                "  partition {}: the replica on broker {broker} is corrupted and not served: {what}\n",
                partition.partition
            ));
        }
    }
    table.extend(topic.schedule.iter().map(ScheduleView::text));
    table.extend(topic.mirror.iter().map(MirrorView::text));
    let kind = if topic.internal { "  Internal" } else { "" };
    format!(
        "Topic: {}  Id: {}  Partitions: {}  Replicas: {}  Size: {}  Configs: {configs}{kind}\n{table}",
        topic.name,
        topic.topic_id,
        topic.partition_count,
        topic.replication_factor,
        disk_usage::size_text(topic.size_bytes),
    )
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{BrokerLogDirs, DamagedReplica, LogDir, LogDirReplica, PartitionMetadata};

    use super::*;

    fn topics() -> Topics {
        let metadata = |partition, leader| PartitionMetadata {
            partition,
            leader,
            leader_epoch: 4,
            replicas: vec![1, 2, 3],
            isr: vec![2, 3],
            elr: vec![],
        };
        let description = TopicDescription {
            name: "t".into(),
            topic_id: vec![0xab; 16].into(),
            replication_factor: 3,
            configs: [("retention.ms".to_owned(), "5".to_owned())].into(),
            partitions: vec![
                PartitionDescription {
                    metadata: Some(metadata(1, None)),
                    log_start_offset: None,
                    remote_log: None,
                    high_watermark: None,
                    damaged_replicas: vec![DamagedReplica {
                        broker_id: 1,
                        what: "0.log: damaged at byte 7".into(),
                        was_eligible: true,
                    }],
                    missing_directories: Vec::new(),
                },
                PartitionDescription {
                    metadata: Some(metadata(0, Some(2))),
                    log_start_offset: Some(0),
                    remote_log: None,
                    high_watermark: Some(10),
                    damaged_replicas: Vec::new(),
                    missing_directories: Vec::new(),
                },
            ],
            error: None,
            internal: false,
            ..TopicDescription::default()
        };
        let replica = |partition, size_bytes| LogDirReplica {
            topic: "t".into(),
            partition,
            size_bytes,
            ..LogDirReplica::default()
        };
        let log_dirs = vec![LogDir { replicas: vec![replica(0, Some(2048))], ..LogDir::default() }];
        let disks = DiskUsage::from(vec![BrokerLogDirs { broker_id: 2, log_dirs, error: None }]);
        Topics { topics: vec![view(description, &disks)] }
    }

    #[test]
    fn json_has_the_documented_shape() {
        let partition = |partition, leader: &str, start: &str, end: &str, size: &str, damaged: &str| {
            format!(
                r#"{{"partition":{partition},"leader":{leader},"leader_epoch":4,"replicas":[1,2,3],"isr":[2,3],"elr":[],"log_start_offset":{start},"high_watermark":{end},"size_bytes":{size}{damaged}}}"#
            )
        };
        let expected = format!(
            r#"{{"topics":[{{"name":"t","topic_id":"{}","partition_count":2,"replication_factor":3,"configs":{{"retention.ms":"5"}},"size_bytes":2048,"partitions":[{},{}]}}]}}"#,
            "ab".repeat(16),
            partition(0, "2", "0", "10", "2048", ""),
            partition(
                1,
                "null",
                "null",
                "null",
                "null",
                r#","damaged":[{"broker":1,"what":"0.log: damaged at byte 7"}]"#
            ),
        );
        assert_eq!(serde_json::to_string(&topics()).unwrap(), expected);
    }

    #[test]
    fn only_partitions_with_a_problem_are_left_each_with_its_worst() {
        let states: [(Option<u32>, &[u32]); 6] = [
            (Some(1), &[1, 2, 3]),
            (None, &[1]),
            (Some(1), &[1]),
            (Some(1), &[1, 2]),
            (Some(1), &[1, 2]),
            (Some(1), &[1, 2]),
        ];
        let partition = |(partition, (leader, isr)): (u32, (Option<u32>, &[u32]))| {
            let (replicas, isr) = (vec![1, 2, 3], isr.to_vec());
            PartitionDescription {
                metadata: Some(PartitionMetadata { partition, leader, replicas, isr, ..Default::default() }),
                damaged_replicas: (partition == 4).then(DamagedReplica::default).into_iter().collect(),
                ..Default::default()
            }
        };
        let mut topic = TopicDescription {
            name: "t".into(),
            partitions: (0..).zip(states).map(partition).collect(),
            min_insync_replicas: Some(2),
            ..Default::default()
        };
        let arriving = [(("t".to_owned(), 5), vec![3])].into();
        let found = problems(topic.clone(), &DiskUsage::default(), &arriving, &BrokerRacks::NONE).unwrap();
        let listed: Vec<_> = found.partitions.iter().map(|it| (it.partition, it.problem.unwrap())).collect();
        assert_eq!(
            listed,
            [(1, "no-leader"), (2, "below-min-insync"), (3, "under-replicated"), (4, "damaged")]
        );
        let text = block(&found);
        assert!(text.contains("Partitions: 6") && text.contains("SIZE  PROBLEM\n"), "{text}");
        topic.partitions.truncate(1);
        assert!(problems(topic, &DiskUsage::default(), &arriving, &BrokerRacks::NONE).is_none());
    }

    #[test]
    fn the_table_has_a_row_for_each_partition() {
        let text = table(&topics());
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].starts_with("Topic: t  Id: abab") && lines[0].ends_with("Configs: retention.ms=5"));
        assert_eq!(
            lines[1],
            "  PARTITION  LEADER  EPOCH  REPLICAS  ISR  ELR  LOG START  HIGH WATERMARK  SIZE"
        );
        assert_eq!(
            lines[2],
            "  0          2       4      1,2,3     2,3  -    0          10              2.00KiB"
        );
        assert_eq!(lines[3], "  1          -       4      1,2,3     2,3  -    -          -               -");
        let damaged =
            "  partition 1: the replica on broker 1 is corrupted and not served: 0.log: damaged at byte 7";
        assert_eq!(lines[4], damaged);
    }
}
