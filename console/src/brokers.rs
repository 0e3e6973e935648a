//! Brokers with their disks, and the replicas on one.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use vltava_client::{Admin, ClientError};
use vltava_health::moves::Moves;
use vltava_health::overview::{Rates, Traffic};
use vltava_model::ErrorCode;
use vltava_model::configs::table::REMOTE_STORAGE_ENABLE;
use vltava_proto::v1::{BrokerMetadata, BrokerState, PartitionMetadata, RemoteRequests, TopicDescription};

use crate::disks::{Directory, Disks};
use crate::list::{Cell, Columns, Page, count, page};
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

/// The listener whose address stands for the broker in a list.
const GRPC: &str = "GRPC";
const CONDITION_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, PartialEq, Debug)]
pub struct Broker {
    id: u32,
    state: &'static str,
    /// Gets no new replicas.
    cordoned: bool,
    /// Leads only partitions that no other in-sync replica can lead.
    drained: bool,
    rack: Option<String>,
    address: String,
    #[serde(flatten)]
    load: Load,
    /// The log directory that failed, or has the least free space.
    disk: Option<Directory>,
    traffic: Option<Traffic>,
}

#[derive(Serialize, Clone, Copy, Default, PartialEq, Debug)]
struct Load {
    leaders: usize,
    replicas: usize,
    not_in_sync: usize,
    /// New replicas that it still copies.
    arriving: usize,
}

const BROKERS: Columns<Broker> = &[
    ("id", |broker| Cell::Number(Some(broker.id.into()))),
    ("state", |broker| Cell::Text(broker.state)),
    ("free_bytes", |broker| Cell::Number(broker.disk.as_ref().map(Directory::free))),
    ("leaders", |broker| count(broker.load.leaders)),
    ("replicas", |broker| count(broker.load.replicas)),
    ("not_in_sync", |broker| count(broker.load.not_in_sync)),
    ("written", |broker| Cell::Number(broker.traffic.as_ref().map(|traffic| traffic.written_bytes))),
    ("read", |broker| Cell::Number(broker.traffic.as_ref().map(|traffic| traffic.read_bytes))),
    ("rack", |broker| Cell::Text(broker.rack.as_deref().unwrap_or_default())),
    ("address", |broker| Cell::Text(&broker.address)),
];

#[derive(Serialize, PartialEq, Debug)]
pub struct BrokerDetails {
    #[serde(flatten)]
    broker: Broker,
    endpoints: Vec<Endpoint>,
    /// `None` while the broker does not respond.
    directories: Option<Vec<Directory>>,
    /// Since its start; none without a remote store, or while it does not respond.
    remote_requests: Vec<RemoteRequestCounts>,
}

#[derive(Serialize, PartialEq, Debug)]
struct RemoteRequestCounts {
    kind: String,
    requests: u64,
    errors: u64,
    bytes: u64,
}

#[derive(Serialize, PartialEq, Debug)]
struct Endpoint {
    name: String,
    address: String,
}

#[derive(Serialize, PartialEq, Debug)]
pub struct Replica {
    topic: String,
    partition: u32,
    role: &'static str,
    /// 0 or 1, so that lists can sort by it.
    not_in_sync: usize,
    /// Whether it is a new replica that still copies the partition.
    arriving: bool,
    size_bytes: Option<u64>,
}

const REPLICAS: Columns<Replica> = &[
    ("topic", |replica| Cell::Topic(&replica.topic)),
    ("partition", |replica| Cell::Number(Some(replica.partition.into()))),
    ("role", |replica| Cell::Text(replica.role)),
    ("not_in_sync", |replica| count(replica.not_in_sync)),
    ("size_bytes", |replica| Cell::Number(replica.size_bytes)),
];

/// `/api/brokers`.
pub async fn list(ApiRequest { session, query }: ApiRequest) -> Result<Json<Page<Broker>>, ApiError> {
    let outline = session.require_cluster().await?;
    let (topics, disks, moves, rates) =
        tokio::join!(session.topics(), session.disks(), session.moves(), session.rates());
    let loads = loads(&topics?, &moves);
    let mut brokers: Vec<Broker> = outline
        .metadata
        .brokers
        .iter()
        .map(|broker| view(broker, &loads, &disks, rates.as_deref()))
        .collect();
    // The page groups adjacent brokers by rack.
    brokers.sort_by_key(|broker| (broker.rack.is_none(), broker.rack.clone(), broker.id));
    Ok(Json(page(brokers, BROKERS, &query)?))
}

/// Asks only if a topic is tiered, and does not hold the page up for a broker that is down.
async fn remote_requests(
    session: &BrowserSession,
    id: u32,
    topics: &[TopicDescription],
) -> Vec<RemoteRequestCounts> {
    if !topics.iter().any(|topic| topic.configs.contains_key(REMOTE_STORAGE_ENABLE.name())) {
        return Vec::new();
    }
    let admin = Admin::new(session.client.clone());
    let conditions = tokio::time::timeout(CONDITION_TIMEOUT, admin.describe_conditions()).await;
    let of_broker = conditions.into_iter().flatten().flatten().filter(|condition| condition.broker_id == id);
    let counts = |RemoteRequests { kind, requests, errors, bytes }| RemoteRequestCounts {
        kind,
        requests,
        errors,
        bytes,
    };
    of_broker.flat_map(|condition| condition.remote_requests).map(counts).collect()
}

/// `/api/broker?id=`.
pub async fn describe(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<Replica, BrokerDetails>>, ApiError> {
    let id = query
        .parsed::<u32>("id")?
        .ok_or_else(|| ApiError::InvalidRequest("the request lacks `id`".into()))?;
    let outline = session.require_cluster().await?;
    let (topics, disks, moves, rates) =
        tokio::join!(session.topics(), session.disks(), session.moves(), session.rates());
    let topics = topics?;
    let broker = outline.metadata.brokers.iter().find(|broker| broker.node_id == id).ok_or_else(|| {
        ClientError::new(ErrorCode::ResourceNotFound, format!("no broker {id} is registered"))
    })?;
    let endpoint = |endpoint: &vltava_proto::v1::Endpoint| Endpoint {
        name: endpoint.listener.clone(),
        address: endpoint.address().to_string(),
    };
    let about = BrokerDetails {
        broker: view(broker, &loads(&topics, &moves), &disks, rates.as_deref()),
        endpoints: broker.endpoints.iter().map(endpoint).collect(),
        directories: disks.directories(id),
        remote_requests: remote_requests(&session, id, &topics).await,
    };
    Ok(Json(page(replicas(id, &topics, &disks, &moves), REPLICAS, &query)?.with_about(about)))
}

fn view(
    broker: &BrokerMetadata,
    loads: &BTreeMap<u32, Load>,
    disks: &Disks,
    rates: Option<&Rates>,
) -> Broker {
    let address = broker.endpoints.iter().find(|endpoint| endpoint.listener == GRPC);
    Broker {
        id: broker.node_id,
        state: match broker.state() {
            BrokerState::Unspecified => "unknown",
            BrokerState::Fenced => "fenced",
            BrokerState::Active => "active",
            BrokerState::ShuttingDown => "stopping",
        },
        cordoned: broker.is_cordoned,
        drained: broker.is_drained,
        rack: broker.rack.clone(),
        address: address.map(|endpoint| endpoint.address().to_string()).unwrap_or_default(),
        load: loads.get(&broker.node_id).copied().unwrap_or_default(),
        disk: disks.worst(broker.node_id),
        traffic: rates.and_then(|rates| rates.brokers.get(&broker.node_id)).cloned(),
    }
}

fn partitions(topics: &[TopicDescription]) -> impl Iterator<Item = (&str, &PartitionMetadata)> {
    topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter().filter_map(|partition| partition.metadata.as_ref());
        partitions.map(|partition| (&*topic.name, partition))
    })
}

fn loads(topics: &[TopicDescription], moves: &Moves) -> BTreeMap<u32, Load> {
    let mut loads: BTreeMap<u32, Load> = BTreeMap::new();
    for (topic, partition) in partitions(topics) {
        let arriving = moves.arriving(topic, partition);
        for replica in &partition.replicas {
            let load = loads.entry(*replica).or_default();
            load.replicas += 1;
            load.leaders += usize::from(partition.leader == Some(*replica));
            load.arriving += usize::from(arriving.contains(replica));
            load.not_in_sync += usize::from(!partition.isr.contains(replica) && !arriving.contains(replica));
        }
    }
    loads
}

fn replicas(broker: u32, topics: &[TopicDescription], disks: &Disks, moves: &Moves) -> Vec<Replica> {
    let sizes = disks.replicas(broker);
    let here = partitions(topics).filter(|(_, partition)| partition.replicas.contains(&broker));
    let replica = |(topic, partition): (&str, &PartitionMetadata)| Replica {
        topic: topic.to_owned(),
        partition: partition.partition,
        role: if partition.leader == Some(broker) { "leader" } else { "follower" },
        not_in_sync: usize::from(!partition.isr.contains(&broker)),
        arriving: moves.arriving(topic, partition).contains(&broker),
        size_bytes: sizes.get(&(topic, partition.partition)).copied(),
    };
    let mut replicas: Vec<Replica> = here.map(replica).collect();
    replicas.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    replicas
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::PartitionDescription;

    use super::*;

    #[test]
    fn a_broker_has_what_it_leads_and_what_it_follows() {
        let partition = |partition, leader, isr: &[u32]| PartitionDescription {
            metadata: Some(PartitionMetadata {
                partition,
                leader: Some(leader),
                replicas: vec![1, 2],
                isr: isr.to_vec(),
                ..PartitionMetadata::default()
            }),
            ..PartitionDescription::default()
        };
        let partitions = vec![partition(1, 2, &[2]), partition(0, 1, &[1, 2])];
        let topics = [TopicDescription { name: "t".into(), partitions, ..TopicDescription::default() }];
        let none = Moves::default();
        assert_eq!(loads(&topics, &none)[&1], Load { leaders: 1, replicas: 2, not_in_sync: 1, arriving: 0 });
        assert_eq!(loads(&topics, &none)[&2], Load { leaders: 1, replicas: 2, not_in_sync: 0, arriving: 0 });
        let found = replicas(1, &topics, &Disks::default(), &none);
        let shown: Vec<_> = found.iter().map(|at| (at.partition, at.role, at.not_in_sync)).collect();
        assert_eq!(shown, [(0, "leader", 0), (1, "follower", 1)]);
        assert!(replicas(3, &topics, &Disks::default(), &none).is_empty());
    }
}
