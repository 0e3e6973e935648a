//! The Rust consumer and `vltava consume --rack`: under faults, with other features, and with an earlier release.

use std::time::Duration;

use tokio::runtime::Runtime;
use vltava_client::{Client, Consumer, ConsumerOptions, StartAt};
use vltava_tests::Cluster;
use vltava_tests::fixtures::follower_reads::{
    FAR, LEADER, NEAR, RACK, TOPIC, create, produce, reassign, sent_bytes, start,
};
use vltava_tests::fixtures::support::PATIENT;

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
