//! What `--features` adds to the built-in clients. Each of these clients must make progress after the last fault.
//!
//! | module | contents |
//! |---|---|
//! | `numbers` | a topic of numbered records, and the check of an answer that claims to be complete |
//! | `workers` | `vltava work` on that topic |
//! | `search` | `vltava find` and `vltava query` |
//! | `console` | the console's searches, lists and totals |
//!
//! The clients of streams groups, quotas and client metrics are in the crate `load`.

mod console;
mod numbers;
mod search;
mod workers;

use clap::ValueEnum;
use tokio::runtime::Runtime;
use vltava_load::Topic;
use vltava_load::member::Protocol;
use vltava_load::workload::client_metrics::ClientMetricsWorkload;
use vltava_load::workload::grpc::Administrator;
use vltava_load::workload::kafka::{self, Group};
use vltava_load::workload::quotas::{self, GreedyClient};

use self::numbers::Numbers;
use crate::Fallible;
use crate::cluster::{Cluster, Role};
use crate::cluster_cli::ClusterCli;
use crate::load::{KAFKA_BURSTS, Load, UNTRIMMED_TOPIC};

const STREAMS_GROUP: Group = Group { id: "tallies", topic: UNTRIMMED_TOPIC, protocol: Protocol::Streams };
/// The client id of a producer and a consumer that are throttled, and whose records the history checks.
const THROTTLED_CLIENT: &str = "throttled";
const METERED_TOPIC: &str = "metered";

/// The nodes' properties in such a run.
pub const OVERRIDES: [&str; 4] = [
    "console.enable=true",
    "group.streams.session.timeout.ms=6000",
    "group.streams.heartbeat.interval.ms=2000",
    "group.streams.num.standby.replicas=1",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Feature {
    Streams,
    Quotas,
    ClientMetrics,
    Workers,
    Search,
    Console,
}

pub fn start(
    features: &[Feature],
    load: &mut Load,
    cluster: &Cluster,
    cli: &ClusterCli,
    runtime: &Runtime,
) -> Fallible<()> {
    let _entered = runtime.enter();
    let numbers = Numbers::start(load, cli)?;
    for feature in Feature::value_variants().iter().filter(|feature| features.contains(feature)) {
        match feature {
            Feature::Streams => start_streams(load),
            Feature::Quotas => start_quotas(load, cli, runtime)?,
            Feature::ClientMetrics => start_client_metrics(load, cluster),
            Feature::Workers => workers::start(load, cli, &numbers)?,
            Feature::Search => search::start(load, cli, &numbers),
            Feature::Console => console::start(load, cluster, cli, &numbers)?,
        }
    }
    Ok(())
}

fn start_streams(load: &mut Load) {
    let run = load.expect_progress(STREAMS_GROUP.id);
    for number in 0..3 {
        load.tasks.spawn(kafka::consume_in_group(
            run.clone(),
            format!("streams member {number}"),
            STREAMS_GROUP,
        ));
    }
}

fn start_quotas(load: &mut Load, cli: &ClusterCli, runtime: &Runtime) -> Fallible<()> {
    let rate = quotas::BYTES_PER_SECOND;
    for client in [quotas::CLIENT_ID, THROTTLED_CLIENT] {
        cli.run(&format!(
            "quotas set --client-id {client} producer_byte_rate={rate} consumer_byte_rate={rate}"
        ))?;
    }
    let administrator = Administrator::new(&load.run, "creator of the metered topic", None);
    let (id, _) = runtime.block_on(administrator.create_undeclared_topic(METERED_TOPIC, 1, &[]))?;
    for client in [GreedyClient::Producer, GreedyClient::Consumer] {
        let run = load.expect_progress(client.name());
        load.tasks
            .spawn(client.run(run, Topic { name: METERED_TOPIC.to_owned(), id, partitions: Vec::new() }));
    }
    load.tasks.spawn(kafka::produce(load.run.clone(), THROTTLED_CLIENT.to_owned(), KAFKA_BURSTS));
    load.tasks.spawn(kafka::follow(load.run.clone(), THROTTLED_CLIENT.to_owned()));
    Ok(())
}

fn start_client_metrics(load: &mut Load, cluster: &Cluster) {
    let workload = ClientMetricsWorkload::new(load.run.clone());
    load.tasks.spawn(workload.clone().change_subscription());
    for broker in cluster.ids(Role::Broker) {
        let name = format!("metrics at broker {broker}");
        load.expect_progress(&name);
        load.tasks.spawn(workload.clone().push(name, broker, cluster.net.addresses(broker).kafka.1));
    }
}
