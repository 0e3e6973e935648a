//! Creates topics, waits for them, and verifies their end offsets against what was acknowledged.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use vltava_client::{Admin, Client};
use vltava_model::NodeId;
use vltava_proto::v1::{
    ListOffsetsRequest, NewTopic, OffsetQuery, ReplicaAssignment, TopicMetadata, offset_query,
};

use crate::Fallible;
use crate::cluster::TIMEOUT;

/// A topic as all rows use it: three replicas of which two must be in sync.
pub fn replicated(name: &str, partitions: u32) -> NewTopic {
    NewTopic {
        name: name.to_owned(),
        partition_count: partitions,
        replication_factor: 3,
        configs: HashMap::from([("min.insync.replicas".to_owned(), "2".to_owned())]),
        assignments: Vec::new(),
    }
}

/// Like [`replicated`], with one partition led by `leader`.
pub fn led_by(name: &str, leader: u32, all: &[u32]) -> NewTopic {
    let others = all.iter().copied().filter(|id| *id != leader);
    let brokers = std::iter::once(leader).chain(others).collect();
    NewTopic {
        partition_count: 0,
        replication_factor: 0,
        assignments: vec![ReplicaAssignment { brokers }],
        ..replicated(name, 1)
    }
}

/// Creates a topic and waits until all partitions serve with all replicas in sync.
pub fn create(runtime: &Runtime, servers: &str, topic: NewTopic) -> Fallible<()> {
    runtime.block_on(async {
        let client = Client::connect(servers)?;
        let name = topic.name.clone();
        Admin::new(client.clone()).create_topic(topic).await?;
        wait_all_in_sync(&client, &name).await?;
        end_offsets(&client, &name).await?;
        Ok(())
    })
}

/// Waits until every replica of a topic is in sync.
pub async fn wait_all_in_sync(client: &Client, topic: &str) -> Fallible<()> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        // A degraded cluster may not respond; the loop retries.
        if let Ok(metadata) = client.refresh_topic(topic).await
            && metadata.partitions.iter().all(|partition| partition.isr.len() == partition.replicas.len())
        {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err(format!("not all replicas of {topic} are in sync after {TIMEOUT:?}").into())
}

/// The latest offset of each partition; retries until every leader has responded.
pub async fn end_offsets(client: &Client, topic: &str) -> Fallible<BTreeMap<u32, u64>> {
    let deadline = Instant::now() + TIMEOUT;
    let mut ends = BTreeMap::new();
    let mut count = None;
    while Instant::now() < deadline {
        if let Ok(metadata) = client.refresh_topic(topic).await {
            count = Some(metadata.partitions.len());
            for (leader, partitions) in missing(&metadata, &ends) {
                query_leader(client, topic, leader, partitions, &mut ends).await;
            }
        }
        if count == Some(ends.len()) {
            return Ok(ends);
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Err(format!("{} of {count:?} partitions of {topic} serve after {TIMEOUT:?}", ends.len()).into())
}

fn missing(metadata: &TopicMetadata, ends: &BTreeMap<u32, u64>) -> BTreeMap<u32, Vec<u32>> {
    let mut by_leader: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for partition in metadata.partitions.iter().filter(|known| !ends.contains_key(&known.partition)) {
        if let Some(leader) = partition.leader {
            by_leader.entry(leader).or_default().push(partition.partition);
        }
    }
    by_leader
}

/// Queries one leader. The caller retries partitions that got no result.
async fn query_leader(
    client: &Client,
    topic: &str,
    leader: u32,
    partitions: Vec<u32>,
    ends: &mut BTreeMap<u32, u64>,
) {
    let address = client.broker_address(NodeId::new(leader));
    let Some(Ok(mut log)) = address.map(|address| client.log(&address)) else { return };
    let at = Some(offset_query::At::Latest(true));
    let queries = partitions.into_iter().map(|partition| OffsetQuery { partition, at }).collect();
    let request = ListOffsetsRequest { topic: topic.to_owned(), partitions: queries, ..Default::default() };
    let Ok(Ok(response)) = tokio::time::timeout(Duration::from_secs(5), log.list_offsets(request)).await
    else {
        return;
    };
    for response in response.into_inner().partitions {
        if let (None, Some(offset)) = (response.error, response.offset) {
            ends.insert(response.partition, offset);
        }
    }
}

/// Fails unless a topic has exactly as many records as were acknowledged.
pub fn verify(runtime: &Runtime, servers: &str, topic: &str, acked: u64) -> Fallible<()> {
    let ends = runtime.block_on(async { end_offsets(&Client::connect(servers)?, topic).await })?;
    match ends.values().sum::<u64>() {
        found if found == acked => Ok(()),
        found => Err(format!("{topic} has {found} records, {acked} were acknowledged").into()),
    }
}
