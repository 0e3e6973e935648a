//! The `PubSub` service at one broker, compared with direct access to the leaders. Both use generated stubs, plain
//! records and the same connection settings.

pub mod idle;
pub mod publish;
pub mod subscribe;

use tonic::transport::Channel;
use vltava_client::Client;
use vltava_model::key_hash::partition_of_key;
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_proto::v1::Record;
use vltava_proto::v1::log_client::LogClient;

use super::{alternate, bare};
use crate::Fallible;
use crate::systems::Cluster;
use crate::topics::{Topic, led_by};

const TOPIC: &str = "measured";

/// The broker that receives all `PubSub` calls. It does not lead partition 0.
const ENTRY_NODE: usize = 2;

#[derive(Clone, Copy)]
enum AccessPath {
    Direct,
    PubSub,
}

/// Three nodes that lead the partitions of [`TOPIC`] in turn.
struct TopicCluster<'a> {
    cluster: &'a Cluster<'a>,
    topic: Topic,
    client: Client,
    partitions: u32,
}

fn leader_of(partition: u32) -> usize {
    partition as usize % 3 + 1
}

impl<'a> TopicCluster<'a> {
    fn new(cluster: &'a Cluster<'a>, partitions: u32) -> Fallible<Self> {
        let replicas: Vec<_> = (0..partitions).map(leader_of).map(led_by).collect();
        let topic = Topic::create_assigned(cluster, TOPIC, &replicas)?;
        Ok(Self { cluster, topic, client: cluster.client()?, partitions })
    }

    fn leader(&self, partition: u32) -> Fallible<LogClient<Channel>> {
        Ok(self.client.log(self.cluster.grpc_address(leader_of(partition)))?)
    }

    /// Opens a new connection.
    fn connect_pubsub(&self) -> Fallible<PubSubClient<Channel>> {
        let address = self.cluster.grpc_address(ENTRY_NODE);
        Ok(PubSubClient::new(Client::connect(address)?.channel(address)?))
    }

    /// One record for each partition, in order, with a key that selects it.
    fn records(&self) -> Vec<Record> {
        let record = |partition| {
            let mut keys = (0..u32::MAX).map(|n| format!("{n:08}"));
            let key = keys.find(|key| partition_of_key(key.as_bytes(), self.partitions).get() == partition);
            Record { key: key.map(Into::into), value: Some(bare::VALUE.clone()), ..Record::default() }
        };
        (0..self.partitions).map(record).collect()
    }
}

/// The ratio of `PubSub` to direct access, and the figure of each.
fn compare(measure: impl Fn(AccessPath) -> Fallible<f64>) -> Fallible<Vec<f64>> {
    Ok(alternate(2, |is_pubsub| measure(if is_pubsub { AccessPath::PubSub } else { AccessPath::Direct }))?
        .ratio_and_means())
}

fn megabytes(records: u64) -> f64 {
    records as f64 * bare::RECORD as f64 / 1e6
}
