//! A real controller quorum with 100 stand-in brokers and up to 500,000 partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use vltava_cluster::Role;
use vltava_metadata::{BrokerState, Image};
use vltava_model::NodeId;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{
    CreateTopicsRequest, DescribeHealingRequest, DiskUsage, ReplicaUsage, ReportDisksRequest,
};

use super::Bench;
use super::healing::{mode_request, wait_until};
use crate::Fallible;
use crate::cluster::Cluster;
use crate::report::{Row, Target};
use crate::stand_ins::{Identity, Progress, StandIn, active_controller};
use crate::topics;

const BROKERS: u32 = 100;
const FIRST_BROKER: u32 = 100;
const PARTITIONS: u32 = 500_000;
const PLANNED_PARTITIONS: u32 = 100_000;
/// In each mode. All of them together are in one rack, and too few for an outage.
const PLANNED_FAILOVERS: u32 = 10;
const PARTITIONS_PER_TOPIC: u32 = 100;
const TOPICS_PER_REQUEST: u32 = 100;
const TIMEOUT: Duration = Duration::from_secs(180);

struct LargeCluster {
    controllers: Cluster,
    identity: Identity,
    /// The first is the observer.
    brokers: BTreeMap<u32, StandIn>,
    /// All stand-ins advertise its port.
    _listener: TcpListener,
}

pub fn large_cluster(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = format!(
        "3 controllers, {BROKERS} stand-in brokers in 3 racks, {PARTITIONS} partitions x 3; the time to new leaders begins when a \
         broker's session closes, and includes its 150 ms of grace"
    );
    let controllers = Cluster::start_with(&bench.site, 3, Role::Controller, "")?;
    bench.runtime.block_on(async {
        let mut cluster = LargeCluster::new(controllers).await?;
        cluster.create(PARTITIONS, row).await?;
        for repetition in 1..=bench.repetitions {
            cluster.kill_and_restart_broker(FIRST_BROKER + repetition, row).await?;
        }
        cluster.kill_controller(row).await?;
        cluster.reload_all(row).await?;
        let peak = cluster.controllers.usage()?.iter().map(|usage| usage.peak_rss_mb).fold(0.0, f64::max);
        row.record("peak memory, controller", "MB", Target::Unset, peak);
        Ok(())
    })
}

pub fn planning(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = format!(
        "3 controllers, {BROKERS} stand-in brokers, {PLANNED_PARTITIONS} partitions x 3; {PLANNED_FAILOVERS} brokers fail in mode \
         off, and as many in mode advise, in which every round places all lost replicas again; each at another time in the round"
    );
    let controllers =
        Cluster::start_with(&bench.site, 3, Role::Controller, "self.healing.broker.delay.ms = 1000\n")?;
    bench.runtime.block_on(async {
        let mut cluster = LargeCluster::new(controllers).await?;
        cluster.create(PLANNED_PARTITIONS, row).await?;
        cluster.wait_until_quiet().await?;
        let mut admin = AdminClient::new(active_controller(&cluster.identity.controllers).await?.0);
        admin.alter_configs(mode_request("off")).await?;
        let alone = cluster.time_failovers(FIRST_BROKER + 1, "failover, off", row).await?;
        admin.alter_configs(mode_request("advise")).await?;
        cluster.report_disks().await?;
        wait_until("a plan with sizes", async || {
            let plan = admin.clone().describe_healing(DescribeHealingRequest {}).await;
            plan.is_ok_and(|plan| plan.get_ref().repairs.iter().any(|repair| repair.bytes.is_some()))
        })
        .await?;
        let beside = cluster
            .time_failovers(FIRST_BROKER + 1 + 3 * PLANNED_FAILOVERS, "failover, planning", row)
            .await?;
        row.record("added to the slowest", "ms", Target::AtMost(50.0), beside - alone);
        Ok(())
    })
}

impl LargeCluster {
    async fn new(controllers: Cluster) -> Fallible<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let addresses: Arc<[String]> = controllers.controller_addresses().into();
        let identity =
            Identity { node: 0, incarnation: 1, port: listener.local_addr()?.port(), controllers: addresses };
        Ok(Self { controllers, identity, brokers: BTreeMap::new(), _listener: listener })
    }

    /// Kills brokers of one rack, and returns the slowest failover in milliseconds.
    async fn time_failovers(&mut self, first: u32, what: &str, row: &mut Row) -> Fallible<f64> {
        let mut ticks =
            tokio::time::interval(Duration::from_secs(1) + Duration::from_secs(1) / PLANNED_FAILOVERS);
        let mut slowest = 0.0;
        for node in (first..).step_by(3).take(PLANNED_FAILOVERS as usize) {
            ticks.tick().await;
            let began = Instant::now();
            self.kill_broker(node).await?;
            let millis = began.elapsed().as_secs_f64() * 1e3;
            row.record(what, "ms", Target::Unset, millis);
            slowest = millis.max(slowest);
        }
        Ok(slowest)
    }

    /// Reports a half-full disk of 8 TiB for each stand-in, with 1 GiB in each replica.
    async fn report_disks(&self) -> Fallible<()> {
        let image = self.image()?;
        let mut controller = ControllerClient::new(active_controller(&self.identity.controllers).await?.0);
        for broker in image.active_brokers() {
            let replicas = image.partitions_on(broker.node_id).map(|of| ReplicaUsage {
                topic_id: of.topic.to_bytes().to_vec().into(),
                partition: of.partition.get(),
                bytes: 1 << 30,
                is_in_sync: true,
            });
            let disk = DiskUsage {
                directory_ids: broker.to_record().directories,
                used_bytes: 4 << 40,
                free_bytes: 4 << 40,
                replicas: replicas.collect(),
                ..DiskUsage::default()
            };
            let request = ReportDisksRequest {
                broker_id: broker.node_id.get(),
                broker_epoch: broker.broker_epoch.get(),
                disks: vec![disk],
                has_replicas: true,
                moves: Vec::new(),
            };
            controller.report_disks(request).await?;
        }
        Ok(())
    }

    /// Returns when the observer knows the new leaders.
    async fn kill_broker(&mut self, node: u32) -> Fallible<Progress> {
        let id = NodeId::new(node);
        if self.image()?.leader_count(id) == 0 {
            return Err(format!("broker {node} leads nothing").into());
        }
        self.brokers.remove(&node);
        let is_fenced =
            |image: &Image| image.broker(id).is_some_and(|broker| broker.state == BrokerState::Fenced);
        let has_fenced = |progress: &Progress| progress.image.as_ref().is_some_and(is_fenced);
        self.wait_for(FIRST_BROKER, "told of the fencing", has_fenced).await
    }

    fn start_broker(&mut self, node: u32, incarnation: u128) {
        let identity =
            Identity { node, incarnation: u128::from(node) << 64 | incarnation, ..self.identity.clone() };
        self.brokers.insert(node, StandIn::start(identity, node == FIRST_BROKER));
    }

    async fn wait_for(
        &self,
        node: u32,
        what: &str,
        condition: impl Fn(&Progress) -> bool,
    ) -> Fallible<Progress> {
        let mut progress = self.brokers[&node].progress.clone();
        if let Ok(reached) = tokio::time::timeout(TIMEOUT, progress.wait_for(condition)).await {
            return Ok(reached?.clone());
        }
        let last_error = self.brokers[&node].progress.borrow().last_error.clone();
        Err(format!("broker {node} is not {what} after {TIMEOUT:?}; its last error: {last_error}").into())
    }

    async fn wait_for_all(&self, what: &str, condition: impl Fn(&Progress) -> bool) -> Fallible<()> {
        for node in self.brokers.keys() {
            self.wait_for(*node, what, &condition).await?;
        }
        Ok(())
    }

    fn image(&self) -> Fallible<Image> {
        Ok(self.brokers[&FIRST_BROKER].progress.borrow().image.clone().ok_or("the observer has no image")?)
    }

    async fn create(&mut self, partitions: u32, row: &mut Row) -> Fallible<()> {
        (FIRST_BROKER..FIRST_BROKER + BROKERS).for_each(|node| self.start_broker(node, 1));
        self.wait_for_all("active", |progress| progress.is_active).await?;
        let mut admin = AdminClient::new(active_controller(&self.identity.controllers).await?.0);
        let began = Instant::now();
        let mut end = 0;
        for first in (0..partitions / PARTITIONS_PER_TOPIC).step_by(TOPICS_PER_REQUEST as usize) {
            let names = (first..first + TOPICS_PER_REQUEST).map(|topic| format!("topic-{topic}"));
            let topics = names.map(|name| topics::replicated(&name, PARTITIONS_PER_TOPIC)).collect();
            let response =
                admin.create_topics(CreateTopicsRequest { topics, ..Default::default() }).await?.into_inner();
            if let Some(error) = response.topics.into_iter().find_map(|topic| topic.error) {
                return Err(error.message.into());
            }
            end = response.metadata_offset;
        }
        self.wait_for_all("up to date", |progress| progress.offset >= end).await?;
        row.record("all created and sent", "s", Target::Unset, began.elapsed().as_secs_f64());
        let sessions: u32 = self.brokers.values().map(|broker| broker.progress.borrow().sessions).sum();
        row.record("sessions lost meanwhile", "", Target::AtMost(0.0), f64::from(sessions - BROKERS));
        Ok(())
    }

    /// The snapshots of the last step would otherwise compete with the next one.
    async fn wait_until_quiet(&self) -> Fallible<()> {
        for _ in 0..TIMEOUT.as_secs() {
            let before = self.controllers.cpu_seconds()?;
            tokio::time::sleep(Duration::from_secs(1)).await;
            if self.controllers.cpu_seconds()? - before < 0.2 {
                return Ok(());
            }
        }
        Err("the controllers do not become idle".into())
    }

    async fn kill_and_restart_broker(&mut self, node: u32, row: &mut Row) -> Fallible<()> {
        self.wait_until_quiet().await?;
        let id = NodeId::new(node);
        let began = Instant::now();
        let fenced = self.kill_broker(node).await?;
        row.record("new leaders, at one broker", "s", Target::AtMost(1.0), began.elapsed().as_secs_f64());
        self.wait_for_all("up to date", |progress| progress.offset >= fenced.offset).await?;
        row.record("new leaders, at all", "s", Target::Unset, began.elapsed().as_secs_f64());
        let image = self.image()?;
        if image.leader_count(id) > 0 || image.leaderless_partitions().next().is_some() {
            return Err("a partition has no new leader".into());
        }
        self.wait_until_quiet().await?;
        let began = Instant::now();
        self.start_broker(node, 2);
        self.wait_for(node, "active again", |progress| progress.is_active).await?;
        row.record("a new broker is unfenced", "s", Target::Unset, began.elapsed().as_secs_f64());
        Ok(())
    }

    async fn kill_controller(&mut self, row: &mut Row) -> Fallible<()> {
        self.wait_until_quiet().await?;
        let before = self.image()?;
        let (_, active) = active_controller(&self.identity.controllers).await?;
        let sessions: Vec<_> =
            self.brokers.iter().map(|(node, broker)| (*node, broker.progress.borrow().sessions)).collect();
        let began = Instant::now();
        self.controllers.kill(active)?;
        for (node, sessions) in sessions {
            self.wait_for(node, "reconnected", |progress| progress.sessions > sessions && progress.is_active)
                .await?;
        }
        row.record("controller failover", "s", Target::Unset, began.elapsed().as_secs_f64());
        let records = self.image()?.offset().get() - before.offset().get();
        row.record("records that it caused", "", Target::AtMost(0.0), records as f64);
        Ok(())
    }

    /// The brokers keep their incarnations, so that this measures the snapshots and not a hundred elections.
    async fn reload_all(&mut self, row: &mut Row) -> Fallible<()> {
        self.wait_until_quiet().await?;
        let before = self.image()?;
        let began = Instant::now();
        for node in FIRST_BROKER + 1..FIRST_BROKER + BROKERS {
            let broker = before.broker(NodeId::new(node)).ok_or("a broker is not registered")?;
            self.start_broker(node, u128::from_be_bytes(broker.incarnation.to_bytes()));
        }
        self.wait_for_all("up to date", |progress| {
            progress.is_active && progress.offset >= before.offset().get()
        })
        .await?;
        row.record("all load a snapshot", "s", Target::Unset, began.elapsed().as_secs_f64());
        Ok(())
    }
}
