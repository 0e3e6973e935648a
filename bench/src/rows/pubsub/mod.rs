//! The `PubSub` service at one broker, compared with direct access to the leaders. Both use generated stubs, plain
//! records and the same connection settings.

pub mod idle;
pub mod publish;
pub mod subscribe;

use tonic::transport::Channel;
use vltava_client::Client;
use vltava_model::key_hash::partition_of_key;
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{NewTopic, Record};

use super::Bench;
use crate::cluster::{Cluster, TIMEOUT};
use crate::report::{Row, Target};
use crate::{Fallible, load, topics};

const TOPIC: &str = "measured";

/// The broker that receives all `PubSub` calls. It does not lead partition 0.
const ENTRY_NODE: u32 = 2;

#[derive(Clone, Copy)]
enum Route {
    Direct,
    PubSub,
}

/// Three nodes that lead the partitions of [`TOPIC`] in turn.
struct TopicCluster {
    cluster: Cluster,
    client: Client,
    partitions: u32,
}

fn leader_of(partition: u32) -> u32 {
    partition % 3 + 1
}

impl TopicCluster {
    fn start(bench: &Bench, partitions: u32) -> Fallible<Self> {
        let cluster = bench.start_three_nodes()?;
        let single = |partition| topics::led_by(TOPIC, leader_of(partition), &cluster.ids());
        let assignments = (0..partitions).flat_map(|partition| single(partition).assignments).collect();
        topics::create(&bench.runtime, &cluster.servers(), NewTopic { assignments, ..single(0) })?;
        let _entered = bench.runtime.enter();
        Ok(Self { client: Client::connect(&cluster.servers())?, cluster, partitions })
    }

    fn leader(&self, partition: u32) -> Fallible<LogClient<Channel>> {
        Ok(self.client.log(&self.cluster.grpc_address(leader_of(partition)))?)
    }

    /// Opens a new connection.
    fn connect_pubsub(&self) -> Fallible<PubSubClient<Channel>> {
        let address = self.cluster.grpc_address(ENTRY_NODE);
        Ok(PubSubClient::new(Client::connect(&address)?.channel(&address)?))
    }

    /// One record for each partition, in order, with a key that selects it.
    fn records(&self) -> Vec<Record> {
        let record = |partition| {
            let mut keys = (0..u32::MAX).map(|n| format!("{n:08}"));
            let key = keys.find(|key| partition_of_key(key.as_bytes(), self.partitions).get() == partition);
            Record { key: key.map(Into::into), value: Some(load::value()), ..Record::default() }
        };
        (0..self.partitions).map(record).collect()
    }
}

/// Heartbeats keep a stalled stream open, so every step needs a timeout.
fn run_step<T>(bench: &Bench, step: impl Future<Output = Fallible<T>>) -> Fallible<T> {
    bench.runtime.block_on(async { tokio::time::timeout(TIMEOUT, step).await? })
}

/// Measures both routes in each repetition, and alternates which is first. `target` applies to their ratio.
fn compare(
    bench: &Bench,
    row: &mut Row,
    unit: &'static str,
    target: Target,
    mut measure: impl FnMut(Route) -> Fallible<f64>,
) -> Fallible<()> {
    for repetition in 0..bench.repetitions {
        let direct;
        let pubsub;
        if repetition % 2 == 0 {
            direct = measure(Route::Direct)?;
            pubsub = measure(Route::PubSub)?;
        } else {
            pubsub = measure(Route::PubSub)?;
            direct = measure(Route::Direct)?;
        }
        row.record("direct", unit, Target::Unset, direct);
        row.record("PubSub", unit, Target::Unset, pubsub);
        row.record("PubSub relative to direct", "", target, pubsub / direct);
    }
    Ok(())
}

fn megabytes(records: u64) -> f64 {
    records as f64 * load::RECORD_BYTES as f64 / 1e6
}
