//! Producers that write for as long as a run lasts, and an administrator that keeps the controller committing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_client::{Admin, Client, ClientOptions};
use vltava_history::event::Outcome;
use vltava_history::keys::KeyValue;
use vltava_load::Topic;
use vltava_load::cluster::Cluster;
use vltava_load::producer::Producer;
use vltava_proto::v1::NewTopic;

use crate::{programs, topics};

pub const TOPIC: &str = "orders";
const PARTITIONS: u32 = 6;

const TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
const CHANGE_INTERVAL: Duration = Duration::from_secs(7);

/// What one producer sends to its partition before it waits for the acknowledgements.
#[derive(Clone, Copy, Debug)]
pub struct Burst {
    pub batches: usize,
    pub batch_bytes: usize,
    /// The time from one burst to the next, if the cluster keeps up.
    pub interval: Duration,
}

/// `acknowledged` counts batches.
pub async fn run(burst: Burst, acknowledged: Arc<AtomicU64>) {
    let servers = programs::servers(programs::BROKER_PORT).split(',').map(str::to_owned).collect();
    let client =
        Client::with(ClientOptions { servers, request_timeout: TIMEOUT }).expect("the addresses are valid");
    let topic = loop {
        match topics::create(&client, TOPIC, PARTITIONS, &[]).await {
            Ok(topic) => break topic,
            Err(_) => sleep(RETRY_BACKOFF).await,
        }
    };
    for index in 0..topic.partitions.len() {
        tokio::spawn(produce(topic.clone(), index, burst, acknowledged.clone()));
    }
    let admin = Admin::new(client);
    for number in 0..=u32::MAX {
        sleep(CHANGE_INTERVAL).await;
        let name = format!("new-{number}");
        // On slow disks a change may outlast its request.
        let _ = admin.create_topic(NewTopic { name, partition_count: 1, ..NewTopic::default() }).await;
    }
}

async fn produce(topic: Topic, index: usize, burst: Burst, acknowledged: Arc<AtomicU64>) {
    let mut producer =
        Producer::new(Cluster::new(&format!("producer {index}"), &programs::servers(programs::KAFKA_PORT)));
    let record = KeyValue { key: None, value: Some(vec![b'x'; burst.batch_bytes]) };
    loop {
        let began = Instant::now();
        let count = |_, outcome| {
            if !matches!(outcome, Outcome::Failed(_) | Outcome::Unknown(_)) {
                acknowledged.fetch_add(1, Ordering::Relaxed);
            }
        };
        producer
            .write((&topic, index), vec![vec![record.clone()]; burst.batches], began + TIMEOUT, count)
            .await;
        tokio::time::sleep_until(began + burst.interval).await;
    }
}
