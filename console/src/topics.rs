//! Topics, and the partitions of one.

use std::collections::BTreeMap;

use serde::Serialize;
use vltava_client::{ClientError, TopicSchedule};
use vltava_health::moves::Moves;
use vltava_health::overview::Traffic;
use vltava_health::permissions::Resource;
use vltava_model::ErrorCode;
use vltava_model::access::AclOperation;
use vltava_model::access::acl::ANY;
use vltava_proto::v1::{PartitionDescription, PartitionMetadata, RemoteLog, TopicDescription, TopicMetadata};

use crate::activity;
use crate::disks::Disks;
use crate::list::{Cell, Columns, Page, count, page};
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

#[derive(Serialize, PartialEq, Debug)]
pub struct Topic {
    name: String,
    internal: bool,
    partition_count: usize,
    replication_factor: u32,
    size_bytes: Option<u64>,
    /// Partitions without a leader, or with replicas that are not in sync.
    not_in_sync: usize,
    leaderless: usize,
    /// Partitions that new replicas still copy.
    arriving: usize,
    traffic: Option<Traffic>,
}

const TOPICS: Columns<Topic> = &[
    ("name", |topic| Cell::Topic(&topic.name)),
    ("partition_count", |topic| count(topic.partition_count)),
    ("replication_factor", |topic| Cell::Number(Some(topic.replication_factor.into()))),
    ("size_bytes", |topic| Cell::Number(topic.size_bytes)),
    ("not_in_sync", |topic| count(topic.not_in_sync)),
    ("written", |topic| Cell::Number(topic.traffic.as_ref().map(|traffic| traffic.written_bytes))),
    ("read", |topic| Cell::Number(topic.traffic.as_ref().map(|traffic| traffic.read_bytes))),
];

#[derive(Serialize, PartialEq, Debug)]
pub struct TopicDetails {
    name: String,
    internal: bool,
    replication_factor: u32,
    min_insync_replicas: Option<u32>,
    min_insync_racks: Option<u32>,
    /// Only those that were set for the topic.
    configs: BTreeMap<String, String>,
    size_bytes: Option<u64>,
    /// `None` unless the leaders of all partitions responded.
    records: Option<u64>,
    traffic: Option<Traffic>,
    /// With `deliver.to`.
    schedule: Option<Schedule>,
    /// With `remote.storage.enable`, of the partitions whose leaders responded.
    remote: Option<RemoteTotals>,
}

#[derive(Serialize, Clone, Copy, Default, PartialEq, Debug)]
struct RemoteTotals {
    segments: u64,
    bytes: u64,
    unsaved_bytes: u64,
    unsaved_age_ms: u64,
}

impl RemoteTotals {
    fn with(self, log: RemoteLog) -> Self {
        Self {
            segments: self.segments + log.segments,
            bytes: self.bytes + log.bytes,
            unsaved_bytes: self.unsaved_bytes + log.unsaved_bytes,
            unsaved_age_ms: self.unsaved_age_ms.max(log.unsaved_age_ms),
        }
    }
}

#[derive(Serialize, PartialEq, Debug)]
struct Schedule {
    waiting: u64,
    next_due_ms: Option<i64>,
    last_due_ms: Option<i64>,
    refused: u64,
    hold: Option<String>,
    is_complete: bool,
}

impl From<TopicSchedule> for Schedule {
    fn from(it: TopicSchedule) -> Self {
        Self {
            waiting: it.waiting(),
            next_due_ms: it.next_due_ms(),
            last_due_ms: it.last_due_ms(),
            refused: it.refused(),
            hold: it.hold().map(str::to_owned),
            is_complete: it.is_complete,
        }
    }
}

#[derive(Serialize, PartialEq, Debug)]
pub struct Partition {
    partition: u32,
    leader: Option<u32>,
    replicas: Vec<u32>,
    /// Replicas that are not in sync, without `arriving` ones.
    behind: Vec<u32>,
    /// New replicas, which still copy the partition.
    arriving: Vec<u32>,
    not_in_sync: usize,
    damaged: Vec<DamagedReplica>,
    log_start_offset: Option<u64>,
    /// With `remote.storage.enable`: the first offset on the leader's disk.
    local_log_start_offset: Option<u64>,
    /// The first offset behind the segments in the remote store, if it has any.
    remote_end_offset: Option<u64>,
    high_watermark: Option<u64>,
    /// The number of offsets between the two. There may be fewer records: end markers and compaction take
    /// offsets.
    records: Option<u64>,
    size_bytes: Option<u64>,
}

#[derive(Serialize, PartialEq, Debug)]
struct DamagedReplica {
    broker: u32,
    what: String,
}

const PARTITIONS: Columns<Partition> = &[
    ("partition", |at| Cell::Number(Some(at.partition.into()))),
    ("leader", |at| Cell::Number(at.leader.map(u64::from))),
    ("not_in_sync", |at| count(at.not_in_sync)),
    ("log_start_offset", |at| Cell::Number(at.log_start_offset)),
    ("high_watermark", |at| Cell::Number(at.high_watermark)),
    ("records", |at| Cell::Number(at.records)),
    ("size_bytes", |at| Cell::Number(at.size_bytes)),
];

/// `/api/topics`.
pub async fn list(ApiRequest { session, query }: ApiRequest) -> Result<Json<Page<Topic>>, ApiError> {
    let (topics, disks, moves, rates) =
        tokio::join!(session.topics(), session.disks(), session.moves(), session.rates());
    let mut rows = rows(&topics?, &disks, &moves);
    rows.iter_mut().for_each(|row| row.traffic = activity::of_topic(rates.as_deref(), &row.name));
    let mut page = page(rows, TOPICS, &query)?.with_incomplete(activity::incomplete(rates.as_deref()));
    let shown = page.rows.iter().map(|row| row.name.clone()).collect();
    if let Some(mut histories) = activity::histories(&session, shown).await {
        for row in &mut page.rows {
            // The current rates stay, since the rows are sorted by them.
            if let (Some(traffic), Some(found)) = (&mut row.traffic, histories.topics.remove(&row.name)) {
                (traffic.written_history, traffic.read_history) = (found.written_history, found.read_history);
            }
        }
    }
    Ok(Json(page.with_hidden(&session, Resource::Topic(ANY)).await?))
}

/// `/api/topic?name=`.
pub async fn describe(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<Partition, TopicDetails>>, ApiError> {
    let name = query.required("name")?;
    let rates = activity::histories(&session, vec![name.to_owned()]);
    let (topic, disks, moves, rates) =
        tokio::join!(find(&session, name), session.disks(), session.moves(), rates);
    let topic = topic?;
    let schedule = session.admin.describe_schedule(&topic).await?;
    let (mut about, partitions) = details(topic, &disks, &moves);
    about.schedule = schedule.map(Schedule::from);
    about.traffic = activity::of_topic(rates.as_ref(), name);
    let incomplete = about
        .records
        .is_none()
        .then(|| "Some partitions are unavailable, so the totals are incomplete.".to_owned());
    Ok(Json(page(partitions, PARTITIONS, &query)?.with_about(about).with_incomplete(incomplete)))
}

/// A topic with the offsets of its partitions.
///
/// # Errors
/// When it does not exist, or the user may not see it.
pub async fn find(session: &BrowserSession, name: &str) -> Result<TopicDescription, ApiError> {
    session.require(AclOperation::Describe, Resource::Topic(name)).await?;
    let found = session.admin.describe_topics(vec![name.to_owned()]).await?.into_iter().next();
    let found = found.ok_or_else(|| {
        ClientError::new(ErrorCode::UnknownTopicOrPartition, format!("no topic is named '{name}'"))
    })?;
    match found.error {
        Some(error) => Err(ClientError::from(error).into()),
        None => Ok(found),
    }
}

/// A topic as a broker without a controller has it in its metadata.
pub fn last_known(topic: TopicMetadata) -> TopicDescription {
    let replicas = topic.partitions.first().map_or(0, |first| first.replicas.len());
    let partition =
        |metadata| PartitionDescription { metadata: Some(metadata), ..PartitionDescription::default() };
    TopicDescription {
        name: topic.name,
        topic_id: topic.topic_id,
        replication_factor: u32::try_from(replicas).unwrap_or(u32::MAX),
        partitions: topic.partitions.into_iter().map(partition).collect(),
        internal: topic.internal,
        ..TopicDescription::default()
    }
}

/// By name, with internal topics last.
fn rows(topics: &[TopicDescription], disks: &Disks, moves: &Moves) -> Vec<Topic> {
    let row = |topic: &TopicDescription| {
        let lacks = |at: &PartitionMetadata| at.leader.is_none() || !moves.behind(&topic.name, at).is_empty();
        let arrives = |at: &PartitionMetadata| !moves.arriving(&topic.name, at).is_empty();
        let partitions = || topic.partitions.iter().filter_map(|partition| partition.metadata.as_ref());
        Topic {
            name: topic.name.clone(),
            internal: topic.internal,
            partition_count: topic.partitions.len(),
            replication_factor: topic.replication_factor,
            size_bytes: disks.topic(&topic.name, topic.partitions.len()),
            not_in_sync: partitions().filter(|at| lacks(at)).count(),
            leaderless: partitions().filter(|at| at.leader.is_none()).count(),
            arriving: partitions().filter(|at| arrives(at)).count(),
            traffic: None,
        }
    };
    let mut rows: Vec<Topic> = topics.iter().map(row).collect();
    rows.sort_by(|a, b| (a.internal, &a.name).cmp(&(b.internal, &b.name)));
    rows
}

fn details(topic: TopicDescription, disks: &Disks, moves: &Moves) -> (TopicDetails, Vec<Partition>) {
    let name = topic.name;
    let partition = |described: PartitionDescription| {
        let at = described.metadata.unwrap_or_default();
        let offsets = described.log_start_offset.zip(described.high_watermark);
        let behind = moves.behind(&name, &at);
        Partition {
            size_bytes: disks.partition(&name, at.partition),
            partition: at.partition,
            leader: at.leader,
            not_in_sync: behind.len(),
            behind,
            arriving: moves.arriving(&name, &at),
            damaged: described
                .damaged_replicas
                .into_iter()
                .map(|damaged| DamagedReplica { broker: damaged.broker_id, what: damaged.what })
                .collect(),
            log_start_offset: described.log_start_offset,
            local_log_start_offset: described.remote_log.map(|log| log.local_log_start_offset),
            remote_end_offset: described.remote_log.filter(|log| log.segments > 0).map(|log| log.end_offset),
            high_watermark: described.high_watermark,
            records: offsets.map(|(start, end)| end.saturating_sub(start)),
            replicas: at.replicas,
        }
    };
    let remote_logs = topic.partitions.iter().filter_map(|described| described.remote_log);
    let remote =
        remote_logs.fold(None::<RemoteTotals>, |totals, log| Some(totals.unwrap_or_default().with(log)));
    let mut partitions: Vec<Partition> = topic.partitions.into_iter().map(partition).collect();
    partitions.sort_by_key(|at| at.partition);
    let about = TopicDetails {
        size_bytes: disks.topic(&name, partitions.len()),
        internal: topic.internal,
        replication_factor: topic.replication_factor,
        min_insync_replicas: topic.min_insync_replicas,
        min_insync_racks: topic.min_insync_racks,
        configs: topic.configs.into_iter().collect(),
        records: partitions.iter().map(|at| at.records).sum(),
        traffic: None,
        schedule: None,
        remote,
        name,
    };
    (about, partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str, partitions: &[(Option<u32>, &[u32])]) -> TopicDescription {
        let partition = |(number, (leader, isr)): (u32, &(Option<u32>, &[u32]))| PartitionDescription {
            metadata: Some(PartitionMetadata {
                partition: number,
                leader: *leader,
                replicas: vec![1, 2, 3],
                isr: isr.to_vec(),
                ..PartitionMetadata::default()
            }),
            log_start_offset: leader.map(|_| 5),
            remote_log: None,
            high_watermark: leader.map(|_| 12),
            damaged_replicas: Vec::new(),
            missing_directories: Vec::new(),
        };
        TopicDescription {
            name: name.into(),
            internal: name.starts_with("__"),
            partitions: (0..).zip(partitions).map(partition).collect(),
            ..TopicDescription::default()
        }
    }

    #[test]
    fn the_list_counts_partitions_that_lack_something() {
        let topics = [
            topic("__own", &[]),
            topic("u", &[(Some(1), &[1, 2, 3])]),
            topic("t", &[(Some(1), &[1, 2, 3]), (Some(2), &[2, 1]), (None, &[3])]),
        ];
        let rows = rows(&topics, &Disks::default(), &Moves::default());
        let shown: Vec<_> = rows.iter().map(|row| (&*row.name, row.not_in_sync, row.leaderless)).collect();
        assert_eq!(shown, [("t", 2, 1), ("u", 0, 0), ("__own", 0, 0)]);
    }

    #[test]
    fn a_partition_without_a_leader_has_no_offsets_and_makes_the_total_unknown() {
        let (about, partitions) =
            details(topic("t", &[(Some(2), &[2, 1]), (None, &[3])]), &Disks::default(), &Moves::default());
        assert_eq!(about.records, None);
        let shown: Vec<_> = partitions.iter().map(|at| (at.partition, at.records, &*at.behind)).collect();
        assert_eq!(shown, [(0, Some(7), &[3][..]), (1, None, &[1, 2][..])]);
    }
}
