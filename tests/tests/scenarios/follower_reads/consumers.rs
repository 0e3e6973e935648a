//! The Rust consumer and `vltava consume --rack`: under faults, with other features, and with an earlier release.

use std::path::PathBuf;
use std::time::Duration;

use tokio::runtime::Runtime;
use vltava_client::{
    Client, Consumer, ConsumerOptions, Record, StartAt, TransactionalOptions, TransactionalProducer,
};
use vltava_proto::v1::FetchRequest;
use vltava_tests::Cluster;

use super::{
    FAR, LEADER, NEAR, RACK, TOPIC, create, grpc_request, lines, produce, reassign, sent_bytes, start,
    wait_for_redirect,
};
use crate::api::Api;
use crate::scheduled_delivery::now_ms;
use crate::support::PATIENT;
use crate::tiered_storage;

/// A consumer in [`RACK`] that must get every offset once, in order.
struct Reader {
    consumer: Consumer,
    next: u64,
    runtime: Runtime,
}

impl Reader {
    fn new(cluster: &Cluster) -> Self {
        let runtime = Runtime::new().expect("threads can be started");
        let consumer = runtime.block_on(async {
            let client =
                Client::connect(&cluster.servers()).expect("the addresses are valid").with_rack(RACK);
            let mut consumer = Consumer::new(client, ConsumerOptions::default());
            consumer.assign_topic(TOPIC, StartAt::Earliest).await.expect("the topic exists");
            consumer
        });
        Self { consumer, next: 0, runtime }
    }

    fn produce_and_read(&mut self, cluster: &Cluster) {
        let end = self.next + 10;
        produce(cluster, self.next..end);
        cluster.eventually("the new records", || {
            let polled = self.runtime.block_on(self.consumer.poll(Duration::from_secs(1)));
            for record in polled.expect("the consumer recovers by itself") {
                assert_eq!(record.offset.get(), self.next);
                self.next += 1;
            }
            if self.next == end { Ok(()) } else { Err(format!("at {} of {end}", self.next)) }
        });
    }

    #[track_caller]
    fn wait_until_served_by(&mut self, cluster: &Cluster, node: u32) {
        cluster.eventually(&format!("records from node {node}"), || {
            let before = sent_bytes(cluster, node, "fetch", RACK);
            self.produce_and_read(cluster);
            if sent_bytes(cluster, node, "fetch", RACK) > before {
                Ok(())
            } else {
                Err("it has sent none".into())
            }
        });
    }
}

fn consume(cluster: &Cluster, topic: &str, flags: &[&str]) -> String {
    cluster.cli(&[&["consume", topic, "--from-beginning", "--rack", RACK], flags].concat()).ok()
}

#[test]
fn a_consumer_leaves_a_failing_follower_and_returns_to_it() {
    let mut cluster = start("", |_| ());
    create(&cluster, TOPIC, &[]);
    let mut reader = Reader::new(&cluster);
    reader.wait_until_served_by(&cluster, NEAR);

    cluster.cli(&["brokers", "drain", "3"]).ok();
    reader.wait_until_served_by(&cluster, LEADER);
    cluster.cli(&["brokers", "drain", "3", "--undo"]).ok();
    reader.wait_until_served_by(&cluster, NEAR);

    cluster.pause(NEAR);
    reader.wait_until_served_by(&cluster, LEADER);
    cluster.resume(NEAR);
    reader.wait_until_served_by(&cluster, NEAR);

    reassign(&cluster, "4,3");
    reader.wait_until_served_by(&cluster, NEAR);
    reassign(&cluster, "4,3,2");
    cluster.wait_isr(TOPIC, 0, 3);

    cluster.kill(NEAR);
    reader.wait_until_served_by(&cluster, FAR);
    cluster.assert_healthy();
}

#[test]
fn a_consumer_survives_a_leader_change_after_a_long_idle_time() {
    let cluster = start(PATIENT, |_| ());
    create(&cluster, TOPIC, &[]);
    // Only this kind of runtime can skip time.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let consumer = runtime.block_on(async {
        let mut consumer =
            Consumer::new(Client::connect(&cluster.servers()).unwrap(), ConsumerOptions::default());
        consumer.assign_topic(TOPIC, StartAt::Earliest).await.unwrap();
        assert_eq!(consumer.poll(Duration::from_secs(1)).await, Ok(Vec::new()));
        tokio::time::pause();
        tokio::time::advance(ConsumerOptions::default().give_up_after).await;
        tokio::time::resume();
        consumer
    });
    reassign(&cluster, "4,3");
    Reader { consumer, next: 0, runtime }.produce_and_read(&cluster);
}

#[test]
fn followers_serve_groups_transactions_and_compacted_and_tiered_topics() {
    let (_store, tiering) = tiered_storage::directory();
    let mut cluster = start(&format!("{PATIENT}\n{tiering}\nlog.cleaner.backoff.ms = 200"), |_| ());

    create(&cluster, TOPIC, &[]);
    Runtime::new().unwrap().block_on(async {
        let client = Client::connect(&cluster.servers()).unwrap();
        let mut producer =
            TransactionalProducer::new(client, TransactionalOptions::new("writer")).await.unwrap();
        for value in ["first", "aborted", "last"] {
            let mut transaction = producer.begin().await.unwrap();
            transaction.send(Record::new(TOPIC).value(value)).await.unwrap();
            // An abort would discard a record that is not sent yet.
            cluster.eventually("the record at the follower", || {
                let values = consume(&cluster, TOPIC, &["--to-end"]);
                if values.contains(value) { Ok(()) } else { Err(values) }
            });
            match value {
                "aborted" => transaction.abort().await.unwrap(),
                _ => transaction.commit().await.unwrap(),
            }
        }
    });
    assert_eq!(consume(&cluster, TOPIC, &["--to-end"]), "first\naborted\nlast\n");
    let in_group = ["--group", "billing", "--isolation", "read_committed", "--max-messages", "2"];
    assert_eq!(consume(&cluster, TOPIC, &in_group), "first\nlast\n");
    let mistyped = cluster.cli(&["consume", TOPIC, "--from-beginning", "--to-end", "--rack", "z"]);
    assert!(
        mistyped.err.contains("no broker is in rack 'z'") && mistyped.err.contains("a, b, c"),
        "{mistyped:?}"
    );
    assert_eq!(mistyped.ok().lines().count(), 3);
    let file = cluster.scratch().join("client.properties");
    std::fs::write(&file, "client.rack = c \n").unwrap();
    let read = ["consume", TOPIC, "--from-beginning", "--to-end"];
    cluster.eventually("records from the file's rack", || {
        cluster.cli_as(Some(&file), &read, b"").ok();
        if sent_bytes(&cluster, FAR, "fetch", "c") > 0 { Ok(()) } else { Err("it has sent none".into()) }
    });
    let overridden = cluster.cli_as(Some(&file), &[&read[..], &["--rack", "z"]].concat(), b"");
    assert!(overridden.err.contains("no broker is in rack 'z'"), "{overridden:?}");

    create(
        &cluster,
        "table",
        &["cleanup.policy=compact", "segment.bytes=16384", "min.cleanable.dirty.ratio=0.01"],
    );
    let updates: String = (0..1000).map(|version| format!("key:{version:0100}\n")).collect();
    let args = ["produce", "table", "--key-separator", ":", "--batch-size", "4000"];
    cluster.cli_with(&args, format!("other:kept\n{updates}").as_bytes()).ok();
    cluster.eventually("a compacted follower", || {
        let values = consume(&cluster, "table", &["--to-end"]);
        assert!(values.starts_with("kept\n") && values.ends_with("999\n"), "{values}");
        if values.lines().count() < 500 { Ok(()) } else { Err("it has most versions".into()) }
    });
    assert_eq!(sent_bytes(&cluster, LEADER, "fetch", RACK), 0);

    // One stream starts in the remote store, which only the leader reads, and continues at the follower.
    let tiered = tiered_storage::TOPIC;
    create(&cluster, tiered, &[tiered_storage::ENABLE, "segment.bytes=16384", "local.retention.bytes=40000"]);
    tiered_storage::produce(&cluster, 0..200, now_ms());
    tiered_storage::wait_remote(&cluster, 100);
    // Replicas apply local retention independently, and the leader serves all records while its log starts earlier.
    cluster.eventually("the local records from the follower", || {
        let sent_by = |node| sent_bytes(&cluster, node, "fetch", RACK);
        let leader_before = sent_by(LEADER);
        let follower_before = sent_by(NEAR);
        let values = consume(&cluster, tiered, &["--to-end"]);
        assert!(values.lines().map(|line| line.parse::<u64>().unwrap()).eq(0..200));
        assert!(sent_by(LEADER) >= leader_before + 100_000);
        if sent_by(NEAR) > follower_before { Ok(()) } else { Err("it has sent none".into()) }
    });
    cluster.assert_healthy();
}

#[test]
#[ignore = "needs release 0.3.0 in VLTAVA_EARLIER_BIN"]
fn consumers_with_a_rack_work_in_a_mixed_cluster() {
    let earlier = PathBuf::from(std::env::var_os("VLTAVA_EARLIER_BIN").expect("VLTAVA_EARLIER_BIN is set"));
    let mut cluster = start(PATIENT, |cluster| {
        cluster.run_with(1, Some(&earlier));
        cluster.run_with(FAR, Some(&earlier));
    });
    create(&cluster, TOPIC, &[]);
    let mut reader = Reader::new(&cluster);
    reader.wait_until_served_by(&cluster, NEAR);

    let near_earlier = FetchRequest { client_rack: "c".into(), ..grpc_request(TOPIC, 0) };
    let response = Api::new(cluster.node(LEADER).grpc).fetch(near_earlier).unwrap();
    assert_eq!((response.preferred_read_replica, response.next_offset), (None, reader.next));

    // A leader of the earlier release ignores the rack.
    reassign(&cluster, "4,3");
    reader.produce_and_read(&cluster);
    assert_eq!(consume(&cluster, TOPIC, &["--to-end"]), lines(0..reader.next));
    reassign(&cluster, "2,3");
    wait_for_redirect(&cluster, TOPIC, reader.next);
    reader.wait_until_served_by(&cluster, NEAR);
    cluster.assert_healthy();
}
