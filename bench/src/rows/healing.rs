//! Self-healing: how soon an emptied voter and a lost broker are replaced, and what a healthy cluster pays.

use std::time::{Duration, Instant};

use vltava_client::{Admin, Client};
use vltava_cluster::Role;
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget, NewTopic, ReplicaAssignment};

use super::Bench;
use super::moves::{self, MOVED, MOVED_BYTES_QUICK, SOURCE_BROKERS, TARGET_BROKER};
use crate::cluster::{Cluster, TIMEOUT};
use crate::report::{Row, Target};
use crate::{Fallible, idle_disk, topics};

const IDLE_TOPICS: u32 = 4;
const IDLE_PARTITIONS: u32 = 20_000;
const IDLE_WINDOW: Duration = Duration::from_secs(10);

pub fn mode_request(mode: &str) -> AlterConfigsRequest {
    AlterConfigsRequest {
        target: Some(ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() }),
        set: [("self.healing.mode".to_owned(), mode.to_owned())].into(),
        ..AlterConfigsRequest::default()
    }
}

pub async fn wait_until(what: &str, condition: impl AsyncFn() -> bool) -> Fallible<()> {
    let poll = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    Ok(tokio::time::timeout(TIMEOUT, poll).await.map_err(|_| format!("waited {TIMEOUT:?} for {what}"))?)
}

pub fn voter(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = "3 nodes; each in turn is killed, emptied and started at once; from exec until its new directory has \
                   replaced the old one among the voters, and none lags"
        .to_owned();
    let mut cluster = bench.start_three_nodes()?;
    bench.runtime.block_on(async {
        let admin = Admin::new(Client::connect(&cluster.servers())?);
        for node in (1..=3).cycle().take(bench.repetitions as usize) {
            let voters = admin.describe_quorum().await?.voters;
            let old = voters.iter().find(|voter| voter.id == node).ok_or("a node does not vote")?;
            cluster.kill(node)?;
            cluster.wipe(node)?;
            let began = Instant::now();
            cluster.spawn(node)?;
            wait_until("the new voter", async || {
                let voters = admin.describe_quorum().await.map(|quorum| quorum.voters).unwrap_or_default();
                voters.len() == 3
                    && voters.iter().all(|it| it.directory_id != old.directory_id && it.lag == Some(0))
            })
            .await?;
            row.record("tolerates a failure again", "s", Target::AtMost(15.0), began.elapsed().as_secs_f64());
            cluster.wait_ready(node)?;
        }
        Ok(())
    })
}

pub fn rebuild(bench: &Bench, row: &mut Row) -> Fallible<()> {
    let megabytes = MOVED_BYTES_QUICK as f64 / 1e6;
    row.setting = format!(
        "4 nodes, {megabytes} MB in {} partitions x 3; the replicas of node 4 move to the others: by the reassignment of a \
         decommission, and from the approval after kill -9",
        SOURCE_BROKERS.len()
    );
    let before = |leader: u32| vec![leader, leader % 3 + 1, TARGET_BROKER];
    let after = |leader: u32| vec![leader, leader % 3 + 1, (leader + 1) % 3 + 1];
    let mut cluster =
        Cluster::start_with(&bench.site, 4, Role::Both, "self.healing.disk.max.percent = 99\n")?;
    let servers = cluster.grpc_address(1);
    let assignments = SOURCE_BROKERS.map(|leader| ReplicaAssignment { brokers: before(leader) }).to_vec();
    topics::create(
        &bench.runtime,
        &servers,
        NewTopic { name: MOVED.to_owned(), assignments, ..NewTopic::default() },
    )?;
    let sent = bench.runtime.block_on(moves::fill(&servers, MOVED_BYTES_QUICK))?;
    for _ in 0..bench.repetitions {
        bench.runtime.block_on(moves::reassign_to(&servers, before))?;
        row.notes.extend(idle_disk::wait(&bench.site.dir)?);
        let manual = bench.runtime.block_on(moves::reassign_to(&servers, after))?.as_secs_f64();
        bench.runtime.block_on(moves::reassign_to(&servers, before))?;
        cluster.kill(TARGET_BROKER)?;
        row.notes.extend(idle_disk::wait(&bench.site.dir)?);
        let automatic = bench.runtime.block_on(approve_and_rebuild(&servers))?.as_secs_f64();
        row.record("decommissioned", "MB/s", Target::Unset, megabytes / manual);
        row.record("rebuilt", "MB/s", Target::Unset, megabytes / automatic);
        row.record("rebuilt / decommissioned", "x", Target::AtLeast(0.9), manual / automatic);
        cluster.spawn(TARGET_BROKER)?;
        cluster.wait_ready(TARGET_BROKER)?;
    }
    topics::verify(&bench.runtime, &servers, MOVED, sent)
}

async fn approve_and_rebuild(servers: &str) -> Fallible<Duration> {
    let admin = Admin::new(Client::connect(servers)?);
    wait_until("the delayed repair", async || {
        admin
            .describe_healing()
            .await
            .is_ok_and(|plan| plan.repairs.iter().any(|it| it.node_id == Some(TARGET_BROKER)))
    })
    .await?;
    let began = Instant::now();
    admin.approve_healing(vec![TARGET_BROKER]).await?;
    wait_until("the rebuild", async || {
        let topic = admin.client().refresh_topic(MOVED).await;
        topic.is_ok_and(|topic| topic.partitions.iter().all(|it| !it.replicas.contains(&TARGET_BROKER)))
    })
    .await?;
    Ok(began.elapsed())
}

pub fn idle(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = format!(
        "3 nodes, {IDLE_PARTITIONS} partitions x 3; CPU of all nodes over {IDLE_WINDOW:?} in each mode in turn; the ratio is \
         of the sums, because CPU time is counted in steps of 10 ms"
    );
    let cluster = bench.start_three_nodes()?;
    for topic in 0..IDLE_TOPICS {
        let topic = topics::replicated(&format!("idle-{topic}"), IDLE_PARTITIONS / IDLE_TOPICS);
        topics::create(&bench.runtime, &cluster.servers(), topic)?;
    }
    bench.runtime.block_on(async {
        let admin = Admin::new(Client::connect(&cluster.servers())?);
        // The first checkpoints of the new partitions are not idle work.
        tokio::time::sleep(IDLE_WINDOW).await;
        let mut sums = [0.0; 2];
        for _ in 0..bench.repetitions {
            for (mode, sum) in ["on", "off"].into_iter().zip(&mut sums) {
                admin.alter_configs(mode_request(mode)).await?;
                tokio::time::sleep(Duration::from_secs(2)).await;
                let before = cluster.cpu_seconds()?;
                tokio::time::sleep(IDLE_WINDOW).await;
                let percent = (cluster.cpu_seconds()? - before) / IDLE_WINDOW.as_secs_f64() * 100.0;
                row.record(&format!("CPU, {mode}"), "% of a core", Target::Unset, percent);
                *sum += percent;
            }
        }
        row.record("CPU, on / off", "x", Target::AtMost(1.1), sums[0] / sums[1]);
        Ok(())
    })
}
