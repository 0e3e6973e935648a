//! The operations on nodes and replicas. Each ends with all replicas in sync and the preferred leaders elected.

use std::cell::OnceCell;
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::Instant;

use super::admin::format_replicas;
use super::bystander::Bystander;
use super::certificates::HOST;
use super::nodes::{NODES, System};
use super::plan::Operation;
use super::round::Round;
use super::topics::{BYSTANDER, DORMANT, DORMANT_REPLICAS, REPLICATION_FACTOR};
use crate::Fallible;
use crate::clients::Library;

/// The bystander's waits before an election show what the machine itself causes.
const BASELINE_TIME: Duration = Duration::from_secs(2);
/// A former leader does its work after the election, and no request shows when it has finished.
const AFTERMATH_TIME: Duration = Duration::from_secs(4);

impl Round {
    pub async fn perform(&mut self, operation: Operation) -> Fallible<()> {
        match operation {
            Operation::Upgrade => self.upgrade().await,
            Operation::Restart => self.restart_all().await,
            Operation::Election => self.hand_back_dormant_partitions().await,
            Operation::Move => self.move_partitions().await,
            Operation::Replace => self.replace_node().await,
            Operation::Certificates => self.renew_certificates().await,
            Operation::Retention => self.expire_records().await,
            Operation::DeleteRecords => self.delete_records().await,
            Operation::Compaction => self.compact().await,
            Operation::Expiry => self.expire_producers().await,
            Operation::AddPartitions => self.add_partitions().await,
            Operation::Recreate => self.recreate_topics().await,
        }
    }

    async fn upgrade(&mut self) -> Fallible<()> {
        let Some(binary) = self.upgrade.take() else { return self.restart_all().await };
        self.nodes.system = System::Vltava(binary);
        self.restart_all().await?;
        self.nodes.run_vltava(&["upgrade", "finalize"])
    }

    async fn restart_all(&mut self) -> Fallible<()> {
        let mut order = NODES;
        order.shuffle(&mut self.random);
        for id in order {
            self.stop_node(id)?;
            self.start_node(id).await?;
        }
        self.elect_preferred_leaders().await
    }

    async fn replace_node(&mut self) -> Fallible<()> {
        let id = NODES[self.random.random_range(0..NODES.len())];
        self.stop_node(id)?;
        self.nodes.wipe(id)?;
        self.start_node(id).await?;
        self.elect_preferred_leaders().await
    }

    fn stop_node(&mut self, id: u32) -> Fallible<()> {
        self.nodes.run_vltava(&["cluster", "health", "--before-stop", &id.to_string(), "--wait"])?;
        self.context.report.note(&format!("stopping node {id}"));
        self.nodes.stop(id)
    }

    async fn start_node(&mut self, id: u32) -> Fallible<()> {
        self.context.report.note(&format!("starting node {id}"));
        self.nodes.start(id)?;
        self.wait_until_in_sync().await?;
        self.nodes.run_vltava(&["cluster", "health", "--wait"])
    }

    async fn elect_preferred_leaders(&mut self) -> Fallible<()> {
        self.wait_until("the preferred replicas lead", async |round| {
            if round.admin.partitions().await?.iter().all(|it| it.has_preferred_leader()) {
                return Ok(true);
            }
            round.admin.call("elect").await.map(|_| false)
        })
        .await
    }

    async fn hand_back_dormant_partitions(&mut self) -> Fallible<()> {
        self.stop_node(DORMANT_REPLICAS[0])?;
        self.start_node(DORMANT_REPLICAS[0]).await?;
        let mut bystander =
            Bystander::connect(self.java_port, &self.context.connection(Library::Java)).await?;
        let began = Instant::now();
        let before = bystander.longest_wait(|| began.elapsed() > BASELINE_TIME).await?;
        let ended = OnceCell::<Instant>::new();
        let election = async {
            self.context.report.note("handing back the dormant partitions");
            self.elect_preferred_leaders().await?;
            ended.get_or_init(Instant::now);
            Ok(())
        };
        let is_over = || ended.get().is_some_and(|ended| ended.elapsed() > AFTERMATH_TIME);
        let ((), during) = tokio::try_join!(election, bystander.longest_wait(is_over))?;
        let message =
            format!("another topic waited {during:.2?} during the election, and {before:.2?} before it");
        if during > self.bystander_wait_max {
            self.context.report.violation(&message);
        } else {
            self.context.report.log(&message);
        }
        Ok(())
    }

    /// Gives each partition of the applications and the coordinators a new replica, which becomes its leader.
    async fn move_partitions(&mut self) -> Fallible<()> {
        let mut moves = self.admin.partitions().await?;
        moves.retain(|it| ![DORMANT, BYSTANDER].contains(&it.topic.as_str()));
        for partition in &mut moves {
            partition.replicas.shuffle(&mut self.random);
            let newcomer = NODES.into_iter().find(|id| !partition.replicas.contains(id));
            partition.replicas.insert(0, newcomer.ok_or("a partition is on all nodes")?);
            partition.replicas.truncate(REPLICATION_FACTOR);
        }
        let words: Vec<String> = moves
            .iter()
            .map(|it| format!("{}:{}:{}", it.topic, it.index, format_replicas(&it.replicas)))
            .collect();
        self.context.report.note(&format!("moving {}", words.join(" ")));
        self.admin.call(&format!("reassign {}", words.join(" "))).await?;
        self.wait_until("the partitions have moved", async |round| {
            let partitions = round.admin.partitions().await?;
            Ok(moves.iter().all(|target| {
                let mut same =
                    partitions.iter().filter(|it| it.topic == target.topic && it.index == target.index);
                same.any(|it| it.replicas == target.replicas && it.is_in_sync())
            }))
        })
        .await?;
        self.elect_preferred_leaders().await
    }

    async fn renew_certificates(&mut self) -> Fallible<()> {
        let renewed = self.context.certificates.renew()?;
        for id in NODES {
            // Vltava notices the new file, but Kafka reloads it only when its config is set again.
            if matches!(self.nodes.system, System::Kafka) {
                let keystore = self.context.certificates.keystore();
                let config = format!("listener.name.kafka.ssl.keystore.location={}", keystore.display());
                self.admin.call(&format!("configure BROKER {id} {config}")).await?;
            }
            let query = format!("certificate {HOST} {}", self.nodes.kafka_port(id));
            self.wait_until(&format!("node {id} presents the new certificate"), async |round| {
                Ok(round.admin.rows(&query).await? == [[renewed.as_str()]])
            })
            .await?;
        }
        Ok(())
    }
}
