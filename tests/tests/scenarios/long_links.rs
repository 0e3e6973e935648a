//! What saves round trips and timeouts when nodes and clients are far apart. No test here measures time.

use std::net::TcpListener;

use vltava_client::{Client, Producer, ProducerOptions, Record};
use vltava_kafka::messages::produce_request::ProduceRequest;
use vltava_model::batch::Batch;
use vltava_model::{ErrorCode, Offset};
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{FetchRequest, RecordFormat};
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::{self, Protocol, TRANSACTION, coordinator};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, cli};

const TOPIC: &str = "distant";

fn single() -> Cluster {
    Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() })
}

#[test]
fn a_leader_verifies_added_partitions_before_their_batches_arrive() {
    let cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Controller, Role::Broker, Role::Broker],
        // No other broker can take over from the paused coordinator.
        extra: "transaction.state.log.replication.factor = 1\ntransaction.state.log.min.isr = 1\n".into(),
        ..ClusterOptions::default()
    });
    let mut producer = transactional_producer::Producer::begin(&cluster, Protocol::V1, "t", TOPIC);
    let coordinator = coordinator(&cluster, TRANSACTION, "t").unwrap();
    let leader = if coordinator == 2 { 3 } else { 2 };
    cluster
        .cli(&["topics", "create", TOPIC, "--replica-assignment", &format!("{leader},{leader},{leader}")])
        .ok();
    let [added, unused, foreign] = [0, 1, 2].map(|partition| producer.request(partition, 0, "v"));
    let produce = |request| {
        let mut connection = Connection::open(cluster.node(leader).kafka[0]).unwrap();
        let response = connection.call::<ProduceRequest>(10, request).ok()?;
        Some(response.responses[0].partition_responses[0].error_code)
    };
    // The pause may come before the leader has asked, so one success is enough.
    let is_verified_ahead = (0..5).any(|attempt| {
        if attempt > 0 {
            producer.end(&cluster, false);
        }
        assert_eq!(producer.add_partitions(&cluster, 2), 0);
        assert_eq!(cluster.leader(TOPIC, 0), leader);
        cluster.pause(coordinator);
        let code = produce(&added);
        cluster.resume(coordinator);
        code == Some(0)
    });
    assert!(is_verified_ahead, "the batch always needed the coordinator");

    let assert_rejected = |request| {
        let code = cluster.eventually("a final response", || {
            produce(request)
                .filter(|code| !transactional_producer::is_retriable(*code))
                .ok_or("none".to_owned())
        });
        assert_eq!(code, ErrorCode::InvalidTxnState.number());
    };
    assert_rejected(&foreign);
    producer.end(&cluster, true);
    // The next transaction begins only after the markers, which end the early verification.
    assert_eq!(producer.add_partitions(&cluster, 1), 0);
    assert_rejected(&unused);
}

/// Writes a backlog of 2 MB from offset `first` on, and returns the size of its largest batch.
fn write_backlog(api: &Api, producer: &Producer, first: u64) -> usize {
    let offsets = first..first + 2000;
    // Without yielding, all records are buffered before the first is sent.
    let deliveries = api.run(tokio::task::unconstrained(async {
        let mut deliveries = Vec::new();
        for _ in offsets.clone() {
            deliveries
                .push(producer.send(Record::new(TOPIC).value(vec![7; 1000])).await.expect("it is buffered"));
        }
        deliveries
    }));
    for (offset, delivery) in offsets.zip(deliveries) {
        assert_eq!(api.run(delivery).expect("it is written").offset, Some(Offset::new(offset)));
    }
    let request = FetchRequest {
        topic: TOPIC.into(),
        offset: first,
        max_bytes: 3 << 20,
        format: RecordFormat::Batches.into(),
        ..FetchRequest::default()
    };
    let response = api.call(LogClient::new(api.channel()).fetch(request)).expect("it is read");
    let batches = Batch::split(response.batches, usize::MAX).expect("the batches are valid");
    batches.iter().map(|batch| batch.bytes().len()).max().expect("there are batches")
}

#[test]
fn default_batches_grow_up_to_the_topics_limit_even_if_it_is_lowered() {
    let cluster = single();
    create(&cluster, TOPIC, 1, 1, &["max.message.bytes=200000"]);
    let api = Api::new(cluster.node(1).grpc);
    let client = api.run(async { Client::connect(&cluster.servers()) }).unwrap();
    let fixed =
        Producer::new(client.clone(), ProducerOptions { batch_size: 20_000, ..ProducerOptions::default() });
    assert!(write_backlog(&api, &fixed, 0) <= 20_000);
    let growing = Producer::new(client, ProducerOptions::default());
    assert!((100_000..=200_000).contains(&write_backlog(&api, &growing, 2000)));
    cluster.cli(&["configs", "alter", "--topic", TOPIC, "--add-config", "max.message.bytes=50000"]).ok();
    assert!(write_backlog(&api, &growing, 4000) <= 50_000);
}

#[test]
fn a_change_is_not_sent_to_a_silent_first_server() {
    let cluster = single();
    // It accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let servers = format!("{},{}", silent.local_addr().unwrap(), cluster.servers());
    cli::run(&servers, &["topics", "create", TOPIC], b"").ok();
    let api = Api::new(cluster.node(1).grpc);
    let client = api.run(async { Client::connect(&servers) }).unwrap();
    api.run(vltava_client::Admin::new(client.clone()).describe_quorum()).unwrap();
    assert_eq!(client.addresses()[0], cluster.servers());
}
