//! The second cluster of the pairs with mirroring. It follows the workload's topics, and is promoted in the end.

use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use tonic::Status;
use vltava_client::Admin;
use vltava_history::combined::{Feature, Pair};
use vltava_load::workload::combined::CombinedTopic;
use vltava_load::{Endpoints, RealTimeHarness, Run};
use vltava_tests::fixtures::tiered_storage::directory;
use vltava_tests::{Cluster, cli};

use super::{POLL_INTERVAL, TIMEOUT, follower, has_follower_reads, topic_name};

pub struct Standby {
    pub cluster: Cluster,
    sources: TempDir,
    _store: TempDir,
}

impl Standby {
    pub fn start(start_cluster: fn(&str) -> Cluster) -> Self {
        let (store, config) = directory();
        let sources = tempfile::tempdir().expect("there is a place for temporary files");
        let cluster = start_cluster(&format!(
            "{config}\nlog.cleaner.backoff.ms = 200\nmirror.sources.dir = {:?}",
            sources.path()
        ));
        Self { cluster, sources, _store: store }
    }

    pub fn mirror_for(&self, primary: &Cluster, pair: Pair) -> Option<PairMirror> {
        if ![pair.first, pair.second].contains(&Feature::Mirroring) {
            return None;
        }
        let name = topic_name(pair);
        let properties = format!("bootstrap.servers=127.0.0.1:{}\n", primary.node(1).kafka[0]);
        std::fs::write(self.sources.path().join(format!("{name}.properties")), properties)
            .expect("the directory is writable");
        Some(PairMirror { servers: self.cluster.servers(), name, pair })
    }
}

pub struct PairMirror {
    pub servers: String,
    name: String,
    pair: Pair,
}

impl PairMirror {
    /// Creates the mirror, and waits until the standby serves records.
    pub async fn follow(&self, topic: &CombinedTopic) -> Result<(), String> {
        let name = &self.name;
        let options = match self.pair.first {
            Feature::Tiering => "--config remote.storage.enable=true --config local.retention.ms=500",
            Feature::FollowerReads => "--replication-factor 2",
            _ if self.pair.second == Feature::SelfHealing => "--replication-factor 2",
            _ => "",
        };
        self.command(format!(
            "create {name} --topics (dlq.)?{name}(.later)? --groups {name}(.subscribers|.streams)? {options}"
        ))
        .await?;
        let admin = self.admin();
        let served = async {
            while !topic.exercised().contains(&Feature::Mirroring) {
                sleep(POLL_INTERVAL).await;
                topic.scan_mirror(&admin).await;
            }
        };
        timeout(TIMEOUT, served)
            .await
            .map_err(|_| format!("the standby serves nothing: {}", topic.last_errors()))?;
        self.check_pubsub(Box::pin(topic.check_pubsub_on_copy(&self.servers))).await
    }

    pub async fn promote_and_check(&self, topic: &CombinedTopic) -> Result<(), String> {
        let name = &self.name;
        if self.pair.first == Feature::Undelete {
            // The copy has failed if its source was deleted for more than a few seconds.
            self.command(format!("resume {name}")).await?;
        }
        // This finds added partitions without waiting for the next periodic round.
        self.command(format!("alter {name} --groups {name}(.subscribers|.streams)?")).await?;
        self.command(format!("promote {name} --quiet-period 0s --wait 90s")).await?;
        let admin = self.admin();
        let mut last_error = None;
        let checked = async {
            while let Err(error) = topic.check_standby(&admin).await {
                assert!(error.is_retriable(), "{name} cannot be read on the standby: {error}");
                last_error = Some(error);
                sleep(POLL_INTERVAL).await;
            }
        };
        let result = timeout(TIMEOUT, checked).await;
        result.map_err(|_| format!("{name} does not settle on the standby: {last_error:?}"))?;
        self.check_pubsub(Box::pin(topic.check_pubsub_after_promotion(&self.servers))).await
    }

    async fn check_pubsub(&self, check: impl Future<Output = Result<(), Status>>) -> Result<(), String> {
        if self.pair.second != Feature::PubSub {
            return Ok(());
        }
        match timeout(TIMEOUT, check).await {
            Ok(Ok(())) => Ok(()),
            failed => Err(format!("{} fails on the standby: {failed:?}", self.name)),
        }
    }

    fn admin(&self) -> Admin {
        let endpoints = Endpoints { grpc: self.servers.clone(), ..Endpoints::default() };
        let run = Run::new(RealTimeHarness::new(&self.name), endpoints, 0)
            .in_rack(has_follower_reads(self.pair).then_some(follower::RACK));
        Admin::with_timeout(run.grpc_client(), TIMEOUT)
    }

    async fn command(&self, arguments: String) -> Result<(), String> {
        let servers = self.servers.clone();
        let line = format!("mirror {arguments}");
        let run = move || cli::run(&servers, &Vec::from_iter(line.split_whitespace()), b"");
        let output = tokio::task::spawn_blocking(run).await.expect("the command does not panic");
        if output.code == Some(0) {
            Ok(())
        } else {
            Err(format!("mirror {arguments}: {}{}", output.out, output.err))
        }
    }
}
