//! `PubSub.Subscribe`, compared with a group member that reads from the leaders with `Log.Consume`.

use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{StreamExt, StreamMap};
use tonic::Streaming;
use tonic::transport::Channel;
use vltava_client::Admin;
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_proto::pubsub::subscribe_request::Action;
use vltava_proto::pubsub::{Join, SubscribeRequest, SubscribeResponse};
use vltava_proto::v1::consumer_group_client::ConsumerGroupClient;
use vltava_proto::v1::subscribe_request::Action as GroupAction;
use vltava_proto::v1::subscribe_response::Event;
use vltava_proto::v1::{
    self, CommitOffsets, ConsumeRequest, FetchRequest, JoinGroup, LeaveGroup, NewGroupOffset, OffsetCommit,
    Record, new_group_offset,
};

use super::{AccessPath, TOPIC, TopicCluster, compare, megabytes, publish};
use crate::Fallible;
use crate::rows::Load;
use crate::runtime::run_step;

const GROUP: &str = "readers";
const PARTITIONS: u32 = 6;
/// About 1 MiB for each partition, which is a usual grant of `Log.Consume`.
const RECORDS_IN_FLIGHT: u32 = 1_000 * PARTITIONS;
/// As often as the broker commits for a subscriber.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
const QUEUED_REQUESTS_MAX: usize = 64;

pub fn throughput(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let nodes = TopicCluster::new(load.cluster, PARTITIONS)?;
    let streams = publish::write(&nodes, AccessPath::Direct, publish::FULL_WINDOW, load.span.time / 2)?;
    let backlog = streams.iter().map(|stream| stream.acked_records).sum();
    rustix::fs::sync();
    let rate_during = |route, duration| -> Fallible<f64> {
        let mut records = 0;
        let mut time = Duration::ZERO;
        while time < duration {
            let progress = run_step(read_backlog(&nodes, route, backlog))?;
            records += progress.timed_records;
            time += progress.time;
        }
        Ok(megabytes(records) / time.as_secs_f64())
    };
    compare(|route| {
        rate_during(route, load.span.time / 6)?;
        rate_during(route, load.span.time / 2)
    })
}

/// The clock starts after the first delivery, so that joining the group does not dilute the comparison.
#[derive(Default)]
struct ReadProgress {
    next_offsets: [u64; PARTITIONS as usize],
    first_delivery: Option<Instant>,
    timed_records: u64,
    time: Duration,
}

impl ReadProgress {
    /// Fails if a record is skipped or repeated.
    fn advance(&mut self, partition: u32, records: &[Record]) -> Fallible<()> {
        let next = &mut self.next_offsets[partition as usize];
        for record in records {
            if record.offset != *next {
                return Err(format!("partition {partition} delivered {}, not {next}", record.offset).into());
            }
            *next += 1;
        }
        if let Some(first) = self.first_delivery {
            self.timed_records += records.len() as u64;
            self.time = first.elapsed();
        } else if !records.is_empty() {
            self.first_delivery = Some(Instant::now());
        }
        Ok(())
    }

    fn records(&self) -> u64 {
        self.next_offsets.iter().sum()
    }

    fn commit(&self) -> GroupAction {
        let offsets = (0..).zip(self.next_offsets).map(|(partition, offset)| OffsetCommit {
            topic: TOPIC.to_owned(),
            partition,
            offset,
            metadata: String::new(),
        });
        GroupAction::Commit(CommitOffsets { correlation_id: 0, partitions: offsets.collect() })
    }
}

/// Rewinds the group, reads the topic once, and verifies that all records are committed.
async fn read_backlog(nodes: &TopicCluster<'_>, route: AccessPath, backlog: u64) -> Fallible<ReadProgress> {
    let admin = Admin::new(nodes.client.clone());
    let to = Some(new_group_offset::To::Offset(0));
    let starts = (0..PARTITIONS).map(|partition| NewGroupOffset { topic: TOPIC.to_owned(), partition, to });
    admin.alter_group_offsets(GROUP, starts.collect(), false).await?;
    let group = admin.describe_group(GROUP).await?.group.ok_or("the group is not described")?;
    let progress = match route {
        AccessPath::Direct => consume(nodes, group.coordinator_id, backlog).await?,
        AccessPath::PubSub => subscribe(nodes, backlog).await?,
    };
    let partitions = admin.describe_group(GROUP).await?.partitions;
    let committed: u64 = partitions.iter().filter_map(|partition| partition.committed_offset).sum();
    if committed != backlog {
        return Err(format!("{committed} of {backlog} records were committed").into());
    }
    Ok(progress)
}

async fn consume(nodes: &TopicCluster<'_>, coordinator: u32, backlog: u64) -> Fallible<ReadProgress> {
    let (actions, queued) = mpsc::channel(QUEUED_REQUESTS_MAX);
    let join =
        JoinGroup { group_id: GROUP.to_owned(), topics: vec![TOPIC.to_owned()], ..JoinGroup::default() };
    actions.send(GroupAction::Join(join)).await?;
    let requests = ReceiverStream::new(queued).map(|action| v1::SubscribeRequest { action: Some(action) });
    let channel = nodes.client.channel(nodes.cluster.grpc_address(coordinator as usize))?;
    let mut events = ConsumerGroupClient::new(channel).subscribe(requests).await?.into_inner();
    while !matches!(events.message().await?.ok_or("the join failed")?.event, Some(Event::Assigned(_))) {}

    // A record counts against the grant with more than its size, so the leader is asked how much.
    let fetch = FetchRequest { topic: TOPIC.to_owned(), ..FetchRequest::default() };
    let sample = nodes.leader(0)?.fetch(fetch.clone()).await?.into_inner();
    let record_bytes = sample.bytes.checked_div(sample.records.len() as u64).ok_or("the topic is empty")?;
    let grant_bytes = record_bytes * u64::from(RECORDS_IN_FLIGHT / PARTITIONS);
    let mut grants = Vec::new();
    let mut streams = StreamMap::new();
    for partition in 0..PARTITIONS {
        let (grant, queued) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let start = Some(FetchRequest { partition, ..fetch.clone() });
        grant.send(ConsumeRequest { start, grant_bytes: 0 }).await?;
        let stream = nodes.leader(partition)?.consume(ReceiverStream::new(queued)).await?;
        streams.insert(partition, stream.into_inner());
        grants.push(grant);
    }
    // Earlier grants would let records arrive before the clock starts.
    for grant in &grants {
        grant.send(ConsumeRequest { start: None, grant_bytes }).await?;
    }

    let mut progress = ReadProgress::default();
    let mut last_commit = Instant::now();
    while progress.records() < backlog {
        let (partition, response) = streams.next().await.ok_or("the streams ended early")?;
        let response = response?;
        grants[partition as usize].send(ConsumeRequest { start: None, grant_bytes: response.bytes }).await?;
        progress.advance(partition, &response.records)?;
        if last_commit.elapsed() >= COMMIT_INTERVAL {
            actions.send(progress.commit()).await?;
            last_commit = Instant::now();
        }
    }
    actions.send(progress.commit()).await?;
    actions.send(GroupAction::Leave(LeaveGroup {})).await?;
    while events.message().await?.is_some() {}
    Ok(progress)
}

async fn subscribe(nodes: &TopicCluster<'_>, backlog: u64) -> Fallible<ReadProgress> {
    let mut subscriber = Subscriber::join(nodes.connect_pubsub()?, GROUP).await?;
    let mut progress = ReadProgress::default();
    while progress.records() < backlog {
        let delivery = subscriber.acknowledge_next().await?;
        progress.advance(delivery.partition, &delivery.records)?;
    }
    drop(subscriber.actions);
    while subscriber.responses.message().await?.is_some() {}
    Ok(progress)
}

pub(super) struct Subscriber {
    actions: mpsc::Sender<Action>,
    responses: Streaming<SubscribeResponse>,
}

impl Subscriber {
    pub async fn join(mut pubsub: PubSubClient<Channel>, group: &str) -> Fallible<Self> {
        let (actions, queued) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let join = Join {
            group: group.to_owned(),
            topics: vec![TOPIC.to_owned()],
            max_unacknowledged_records: RECORDS_IN_FLIGHT,
            ..Join::default()
        };
        actions.send(Action::Join(join)).await?;
        let requests = ReceiverStream::new(queued).map(|action| SubscribeRequest { action: Some(action) });
        Ok(Self { actions, responses: pubsub.subscribe(requests).await?.into_inner() })
    }

    /// Returns the next delivery or heartbeat.
    pub async fn acknowledge_next(&mut self) -> Fallible<SubscribeResponse> {
        let response = self.responses.message().await?.ok_or("the subscription ended early")?;
        self.actions.send(Action::Acknowledge(response.delivery_id)).await?;
        Ok(response)
    }
}
