//! A round: the cluster with its topics and applications, and the steps that the operator takes on it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use tokio::time::Instant;

use super::admin::{Admin, Offsets, format_replicas};
use super::application::Application;
use super::context::Context;
use super::nodes::{NODES, Nodes};
use super::plan::Step;
use super::topics::{
    BYSTANDER, BYSTANDER_PARTITIONS, BYSTANDER_REPLICAS, DORMANT, DORMANT_REPLICAS, PARTITIONS, Topic,
};
use super::workloads::RunningApplication;
use crate::Fallible;
use crate::clients::{Library, Session};

/// How long the cluster may take for something that the operator has asked for.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(180);
pub const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub struct Round {
    pub context: Arc<Context>,
    pub nodes: Nodes,
    pub admin: Admin,
    pub java_port: u16,
    /// The binary to upgrade to, if the cluster has started with another one.
    pub upgrade: Option<PathBuf>,
    pub bystander_wait_max: Duration,
    pub random: StdRng,
    pub applications: Vec<RunningApplication>,
    /// For each topic, the offsets that all its members have committed.
    pub consumed: BTreeMap<Topic, Offsets>,
}

impl Round {
    pub async fn run(
        &mut self,
        applications: Vec<Application>,
        dormant_partitions: usize,
        steps: &[Step],
    ) -> Fallible<()> {
        let report = self.context.report.clone();
        NODES.into_iter().try_for_each(|id| self.nodes.start(id))?;
        self.wait_until_in_sync().await?;
        self.create_topics(dormant_partitions).await?;
        report.log(&format!("starting {} applications", applications.len()));
        self.applications =
            applications.into_iter().map(|it| RunningApplication::start(it, &self.context)).collect();
        self.checkpoint().await?;
        for step in steps {
            report.begin(step);
            for operation in &step.0 {
                report.log(&format!("operation: {operation}"));
                self.perform(*operation).await.map_err(|error| format!("{operation}: {error}"))?;
            }
            self.checkpoint().await?;
        }
        Ok(())
    }

    async fn create_topics(&mut self, dormant_partitions: usize) -> Fallible<()> {
        self.create(DORMANT, vec![DORMANT_REPLICAS.to_vec(); dormant_partitions]).await?;
        self.create(BYSTANDER, vec![BYSTANDER_REPLICAS.to_vec(); BYSTANDER_PARTITIONS]).await?;
        for topic in Topic::ALL {
            self.create(&topic.name(), (0..PARTITIONS).map(|index| topic.replicas(index)).collect()).await?;
        }
        let records: Vec<String> =
            (0..dormant_partitions).map(|index| format!("{DORMANT}:{index}:key:value")).collect();
        self.admin.call(&format!("write {}", records.join(" "))).await?;
        // The first use of each coordinator creates its topic, which is not routine.
        self.admin.call("group-offsets setup").await?;
        let connection = self.context.connection(Library::Java);
        let mut session = Session::connect(self.java_port).await?;
        let open = format!("open {BYSTANDER} {connection} enable.idempotence=true transactional.id=setup");
        session.call(&open, &mut Vec::new()).await?;
        session.call("init", &mut Vec::new()).await?;
        self.wait_until_in_sync().await
    }

    /// `assignment` has the replicas of each partition.
    pub async fn create(&mut self, topic: &str, assignment: Vec<Vec<u32>>) -> Fallible<()> {
        let replicas: Vec<String> = assignment.iter().map(|replicas| format_replicas(replicas)).collect();
        self.admin.call(&format!("create-topic {topic} {}", replicas.join(" "))).await?;
        self.wait_for_partitions(topic, assignment.len()).await
    }

    pub async fn wait_for_partitions(&mut self, topic: &str, count: usize) -> Fallible<()> {
        self.wait_until(&format!("{topic} has {count} partitions"), async |round| {
            let partitions = round.admin.partitions().await?;
            Ok(partitions.iter().filter(|it| it.topic == topic && it.leader.is_some()).count() == count)
        })
        .await
    }

    pub async fn wait_until(
        &mut self,
        what: &str,
        mut is_met: impl AsyncFnMut(&mut Self) -> Fallible<bool>,
    ) -> Fallible<()> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        loop {
            self.nodes.check_running()?;
            if is_met(self).await? {
                self.context.report.note(what);
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!("it is not true after {OPERATION_TIMEOUT:?} that {what}").into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn wait_until_in_sync(&mut self) -> Fallible<()> {
        self.wait_until("all brokers and replicas are in sync", async |round| {
            Ok(round.admin.rows("brokers").await?.len() == NODES.len()
                && round.admin.partitions().await?.iter().all(|partition| partition.is_in_sync()))
        })
        .await
    }
}
