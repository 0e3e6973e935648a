//! A real controller quorum with 100 stand-in brokers and up to 500,000 partitions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use vltava_metadata::{BrokerState, Image};
use vltava_model::NodeId;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{
    CreateTopicsRequest, DescribeHealingRequest, DiskUsage, NewTopic, ReplicaUsage, ReportDisksRequest,
};

use super::healing::mode_request;
use super::stand_ins::{Identity, Progress, StandIn, active_controller};
use super::{Load, alternate};
use crate::Fallible;
use crate::report::spread;
use crate::runtime::{run_step, wait_until};
use crate::systems::Cluster;
use crate::topics::wait_until_quiet;

const BROKERS: u32 = 100;
const FIRST_BROKER: u32 = 100;
/// The brokers that are lost before `planning` measures, and its pairs of failovers. All of these brokers are in one
/// rack, so that they share no partition, and together they are too few for an outage.
const LOST_BROKERS: usize = 4;
const FAILOVER_PAIRS: usize = 14;
/// Just under the 150 ms that a controller waits before it fences a broker whose session has closed.
const PLANNING_DELAY: Duration = Duration::from_millis(135);
const PARTITIONS_PER_TOPIC: u32 = 100;
const TOPICS_PER_REQUEST: u32 = 100;
const TIMEOUT: Duration = Duration::from_secs(120);

struct LargeCluster {
    identity: Identity,
    /// The first is the observer.
    brokers: BTreeMap<u32, StandIn>,
    /// All stand-ins advertise its port.
    _listener: TcpListener,
}

pub fn large_cluster(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let mut cluster = run_step(LargeCluster::start(load.cluster, load.span.scale(500_000) as u32))?;
    // The snapshots of one step would otherwise compete with the next one.
    wait_until_quiet(load.cluster)?;
    let new_leaders = run_step(cluster.fail_over(FIRST_BROKER + 1))?;
    wait_until_quiet(load.cluster)?;
    let unfenced = run_step(cluster.restart_broker(FIRST_BROKER + 1))?;
    wait_until_quiet(load.cluster)?;
    let mut peaks = load.cluster.memory_kb("VmHWM")?;
    let new_controller = run_step(cluster.kill_controller(load.cluster))?;
    wait_until_quiet(load.cluster)?;
    let reloaded = run_step(cluster.reload_all())?;
    peaks.extend(load.cluster.memory_kb("VmHWM")?);
    Ok(vec![new_leaders, unfenced, new_controller, reloaded, peaks.into_iter().fold(0.0, f64::max) / 1e3])
}

/// Failovers with and without a concurrent round of planning. Rounds are rare, so one is started just before each
/// fencing, by changing the mode and asking for the status. The other failovers get the same two requests.
pub fn planning(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let mut cluster = run_step(LargeCluster::start(load.cluster, load.span.scale(100_000) as u32))?;
    let admin = AdminClient::new(run_step(active_controller(&cluster.identity.controllers))?.0);
    let has_plan_in = async |mode: &str| -> Fallible<bool> {
        admin.clone().alter_configs(mode_request(mode)).await?;
        let status = admin.clone().describe_healing(DescribeHealingRequest {}).await?;
        Ok(status.get_ref().repairs.iter().any(|repair| repair.bytes.is_some()))
    };
    run_step(has_plan_in("advise"))?;
    let mut rack = (FIRST_BROKER + 1..FIRST_BROKER + BROKERS).step_by(3);
    for node in rack.by_ref().take(LOST_BROKERS) {
        run_step(cluster.fail_over(node))?;
    }
    run_step(cluster.report_disks())?;
    wait_until("a plan with sizes", || run_step(has_plan_in("advise")))?;
    let mut rounds = Vec::new();
    let failovers = alternate(FAILOVER_PAIRS, |is_planning| {
        run_step(has_plan_in("off"))?;
        run_step(cluster.report_disks())?;
        wait_until_quiet(load.cluster)?;
        let node = rack.next().ok_or("the rack has no broker left")?;
        let plan = async {
            tokio::time::sleep(PLANNING_DELAY).await;
            let began = Instant::now();
            if has_plan_in(if is_planning { "advise" } else { "off" }).await? != is_planning {
                return Err("the plan does not match the mode".into());
            }
            rounds.extend(is_planning.then(|| 1e3 * began.elapsed().as_secs_f64()));
            Fallible::Ok(())
        };
        Ok(1e3 * run_step(async { tokio::try_join!(cluster.fail_over(node), plan) })?.0)
    })?;
    let (with, _, slowest_with) = spread(failovers.with.into_iter()).ok_or("there are no samples")?;
    let (without, _, slowest_without) =
        spread(failovers.without.into_iter()).ok_or("there are no samples")?;
    let (round, ..) = spread(rounds.into_iter()).ok_or("there are no samples")?;
    Ok(vec![with - without, without, slowest_with, slowest_without, round])
}

impl LargeCluster {
    async fn start(controllers: &Cluster<'_>, partitions: u32) -> Fallible<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let controllers = controllers.controller_addresses().into();
        let identity = Identity { node: 0, incarnation: 1, port: listener.local_addr()?.port(), controllers };
        let mut cluster = Self { identity, brokers: BTreeMap::new(), _listener: listener };
        cluster.create(partitions).await?;
        Ok(cluster)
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

    /// Kills a broker. Returns the seconds until all others know the new leaders.
    async fn fail_over(&mut self, node: u32) -> Fallible<f64> {
        let id = NodeId::new(node);
        if self.image()?.leader_count(id) == 0 {
            return Err(format!("broker {node} leads nothing").into());
        }
        let began = Instant::now();
        self.brokers.remove(&node);
        let is_fenced =
            |image: &Image| image.broker(id).is_some_and(|broker| broker.state == BrokerState::Fenced);
        let has_fenced = |progress: &Progress| progress.image.as_ref().is_some_and(is_fenced);
        let fenced = self.wait_for(FIRST_BROKER, "told of the fencing", has_fenced).await?;
        self.wait_for_all("up to date", |progress| progress.offset >= fenced.offset).await?;
        let seconds = began.elapsed().as_secs_f64();
        let image = self.image()?;
        if image.leader_count(id) > 0 || image.leaderless_partitions().next().is_some() {
            return Err("a partition has no new leader".into());
        }
        Ok(seconds)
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

    async fn create(&mut self, partitions: u32) -> Fallible<()> {
        (FIRST_BROKER..FIRST_BROKER + BROKERS).for_each(|node| self.start_broker(node, 1));
        self.wait_for_all("active", |progress| progress.is_active).await?;
        let mut admin = AdminClient::new(active_controller(&self.identity.controllers).await?.0);
        let mut end = 0;
        for first in (0..partitions / PARTITIONS_PER_TOPIC).step_by(TOPICS_PER_REQUEST as usize) {
            let names = (first..first + TOPICS_PER_REQUEST).map(|topic| format!("topic-{topic}"));
            let topic = |name| NewTopic {
                name,
                partition_count: PARTITIONS_PER_TOPIC,
                replication_factor: 3,
                configs: [("min.insync.replicas".to_owned(), "2".to_owned())].into(),
                assignments: Vec::new(),
            };
            let topics = names.map(topic).collect();
            let response =
                admin.create_topics(CreateTopicsRequest { topics, ..Default::default() }).await?.into_inner();
            if let Some(error) = response.topics.into_iter().find_map(|topic| topic.error) {
                return Err(error.message.into());
            }
            end = response.metadata_offset;
        }
        self.wait_for_all("up to date", |progress| progress.offset >= end).await?;
        if self.brokers.values().any(|broker| broker.progress.borrow().sessions > 1) {
            return Err("a broker lost its session while the topics were created".into());
        }
        Ok(())
    }

    async fn restart_broker(&mut self, node: u32) -> Fallible<f64> {
        let began = Instant::now();
        self.start_broker(node, 2);
        self.wait_for(node, "active again", |progress| progress.is_active).await?;
        Ok(began.elapsed().as_secs_f64())
    }

    async fn kill_controller(&self, controllers: &mut Cluster<'_>) -> Fallible<f64> {
        let before = self.image()?;
        let (_, active) = active_controller(&self.identity.controllers).await?;
        let sessions: Vec<_> =
            self.brokers.iter().map(|(node, broker)| (*node, broker.progress.borrow().sessions)).collect();
        let began = Instant::now();
        controllers.kill(active as usize);
        for (node, sessions) in sessions {
            self.wait_for(node, "reconnected", |progress| progress.sessions > sessions && progress.is_active)
                .await?;
        }
        if self.image()?.offset() != before.offset() {
            return Err("the controller failover has changed the metadata".into());
        }
        Ok(began.elapsed().as_secs_f64())
    }

    /// The brokers keep their incarnations, so that this measures the snapshots and not a hundred elections.
    async fn reload_all(&mut self) -> Fallible<f64> {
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
        Ok(began.elapsed().as_secs_f64())
    }
}
