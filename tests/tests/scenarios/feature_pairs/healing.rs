//! The pairs with self-healing: the follower's broker is lost under load, and its rebuilt replicas then lead.

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use vltava_client::Client;
use vltava_history::combined::{Feature, Pair};
use vltava_proto::v1::PartitionMetadata;
use vltava_tests::{Cluster, Role, cli};

use super::{POLL_INTERVAL, TIMEOUT, follower, has_follower_reads, topic_name};

const SPARE_NODE: u32 = 3;

pub fn start_cluster(config: &str) -> Cluster {
    follower::start_cluster(&format!(
        "{config}\nself.healing.broker.delay.ms = 1000\nself.healing.disk.max.percent = 99"
    ))
}

/// The loss of a broker, which all pairs of a cluster share.
pub struct SharedLoss {
    /// Nothing is sent: the channel closes when every pair is ready or has failed.
    sender: mpsc::Sender<()>,
    receiver: mpsc::Receiver<()>,
}

impl SharedLoss {
    pub fn new() -> Self {
        let (sender, receiver) = mpsc::channel(1);
        Self { sender, receiver }
    }

    pub fn rebuild_for(&self, cluster: &mut Cluster, pair: Pair) -> Option<PairRebuild> {
        if pair.second != Feature::SelfHealing {
            return None;
        }
        if !cluster.ids().contains(&SPARE_NODE) {
            assert_eq!(cluster.add_node(Role::Broker), SPARE_NODE);
            cluster.configure(SPARE_NODE, &format!("broker.rack = {:?}", follower::RACK));
        }
        let spare_http = cluster.node(SPARE_NODE).http;
        Some(PairRebuild { unready: self.sender.clone(), servers: cluster.servers(), spare_http, pair })
    }

    pub async fn inject(mut self, cluster: &mut Cluster) {
        drop(self.sender);
        self.receiver.recv().await;
        if cluster.ids().contains(&SPARE_NODE) {
            cluster.kill(follower::NODE);
            cluster.spawn(SPARE_NODE);
        }
    }
}

pub struct PairRebuild {
    unready: mpsc::Sender<()>,
    servers: String,
    spare_http: u16,
    pair: Pair,
}

impl PairRebuild {
    /// Allows the loss, and waits until the rebuilt replicas lead the topic.
    pub async fn complete(self, client: &Client) -> Result<(), String> {
        drop(self.unready);
        let name = topic_name(self.pair);
        let are_all = async |condition: fn(&PartitionMetadata) -> bool| {
            client.refresh_topic(&name).await.is_ok_and(|topic| topic.partitions.iter().all(condition))
        };
        let rebuilt = async {
            while !are_all(|it| it.isr.contains(&SPARE_NODE) && !it.replicas.contains(&follower::NODE)).await
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(TIMEOUT, rebuilt).await.map_err(|_| format!("{name} is not rebuilt"))?;
        if has_follower_reads(self.pair) && !follower::wait_for_reads(self.spare_http, &name).await {
            return Err(format!("the rebuilt follower of {name} serves nothing"));
        }
        let mut last_error = String::new();
        let led = async {
            while !are_all(|it| it.leader == Some(SPARE_NODE)).await {
                let servers = self.servers.clone();
                let drain =
                    tokio::task::spawn_blocking(move || cli::run(&servers, &["brokers", "drain", "1"], b""));
                last_error = drain.await.expect("the command does not panic").err;
                sleep(POLL_INTERVAL).await;
            }
        };
        let result = timeout(TIMEOUT, led).await;
        result.map_err(|_| format!("the rebuilt replicas of {name} do not lead: {last_error}"))
    }
}
