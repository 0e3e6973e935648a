//! The gaps that failures leave in a steady stream of acks.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use vltava_client::{Admin, Client};
use vltava_model::ErrorCode;
use vltava_proto::v1::NewTopic;

use super::Bench;
use crate::Fallible;
use crate::ack_probe::AckProbe;
use crate::cluster::{Cluster, TIMEOUT};
use crate::report::{Figure, Row, Target};
use crate::topics;

/// The default of `broker.session.timeout.ms`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

const SETTING: &str = "acks=all, synced, a producer as it ships (linger 5 ms, batch.size 16384), 1,000 records/s to 1 partition, 1 connection a broker";

pub fn kill_leader(bench: &Bench, row: &mut Row) -> Fallible<()> {
    kill(bench, row, 1.0, |roles| (roles.others[0], roles.others[0]))
}

pub fn kill_follower(bench: &Bench, row: &mut Row) -> Fallible<()> {
    kill(bench, row, 1.0, |roles| (roles.others[0], roles.others[1]))
}

pub fn kill_both(bench: &Bench, row: &mut Row) -> Fallible<()> {
    kill(bench, row, 3.0, |roles| (roles.controller, roles.controller))
}

/// The active controller and the other nodes.
struct Roles {
    controller: u32,
    others: Vec<u32>,
}

fn roles(bench: &Bench, cluster: &Cluster) -> Fallible<Roles> {
    let deadline = Instant::now() + TIMEOUT;
    let controller = loop {
        let described = bench
            .runtime
            .block_on(async { Admin::new(Client::connect(&cluster.servers())?).describe_quorum().await });
        match described.map(|quorum| quorum.leader_id) {
            Ok(Some(id)) => break id,
            _ if Instant::now() > deadline => return Err("no active controller".into()),
            _ => std::thread::sleep(Duration::from_millis(20)),
        }
    };
    Ok(Roles { controller, others: cluster.ids().into_iter().filter(|id| *id != controller).collect() })
}

/// Creates a partition led by `leader` and starts a warmed-up probe on it.
fn start_probe(bench: &Bench, cluster: &Cluster, topic: &str, leader: u32) -> Fallible<AckProbe> {
    let servers = cluster.servers();
    topics::create(&bench.runtime, &servers, topics::led_by(topic, leader, &cluster.ids()))?;
    let probe = AckProbe::start(bench.runtime.handle(), &servers, topic)?;
    std::thread::sleep(Duration::from_millis(500));
    probe.settle(bench.span.warm_up, TIMEOUT)?;
    probe.reset();
    Ok(probe)
}

/// Waits until all replicas are in sync, stops the probe, and verifies the record count.
fn finish_probe(bench: &Bench, cluster: &Cluster, topic: &str, probe: AckProbe) -> Fallible<()> {
    wait_in_sync(bench, cluster, topic)?;
    let acked = probe.finish()?;
    topics::verify(&bench.runtime, &cluster.servers(), topic, acked)
}

fn wait_in_sync(bench: &Bench, cluster: &Cluster, topic: &str) -> Fallible<()> {
    bench
        .runtime
        .block_on(async { topics::wait_all_in_sync(&Client::connect(&cluster.servers())?, topic).await })
}

fn record_gap(row: &mut Row, probe: &AckProbe) {
    if let Some(measure) = row.measures.first_mut() {
        measure.samples.push(probe.longest_gap().as_secs_f64());
    }
}

/// Kills and restarts a node once per repetition; `choose` returns the leader and the victim.
fn kill(
    bench: &Bench,
    row: &mut Row,
    max_gap_seconds: f64,
    choose: fn(&Roles) -> (u32, u32),
) -> Fallible<()> {
    row.setting = SETTING.to_owned();
    row.measures = vec![Figure::new("longest time without ack", "s", Target::AtMost(max_gap_seconds))];
    let mut cluster = bench.start_three_nodes()?;
    for n in 0..bench.repetitions {
        let topic = format!("kill-{n}");
        let (leader, victim) = choose(&roles(bench, &cluster)?);
        let probe = start_probe(bench, &cluster, &topic, leader)?;
        cluster.kill(victim)?;
        probe.settle(SESSION_TIMEOUT + Duration::from_secs(1), TIMEOUT)?;
        record_gap(row, &probe);
        cluster.spawn(victim)?;
        cluster.wait_ready(victim)?;
        finish_probe(bench, &cluster, &topic, probe)?;
    }
    Ok(())
}

pub fn stop_leader(bench: &Bench, row: &mut Row) -> Fallible<()> {
    let max_gap_seconds = (SESSION_TIMEOUT + Duration::from_secs(1)).as_secs_f64();
    row.setting = SETTING.to_owned();
    row.measures = vec![Figure::new("longest time without ack", "s", Target::AtMost(max_gap_seconds))];
    let mut cluster = bench.start_three_nodes()?;
    for n in 0..bench.repetitions {
        let topic = format!("stop-{n}");
        let leader = roles(bench, &cluster)?.others[0];
        let probe = start_probe(bench, &cluster, &topic, leader)?;
        cluster.signal(leader, Signal::STOP)?;
        let settled = probe.settle(SESSION_TIMEOUT + Duration::from_secs(1), TIMEOUT);
        record_gap(row, &probe);
        cluster.signal(leader, Signal::CONT)?;
        settled?;
        finish_probe(bench, &cluster, &topic, probe)?;
    }
    Ok(())
}

pub fn kill_controller(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = "a client that is connected already; its call is repeated until it succeeds".to_owned();
    row.measures = vec![Figure::new("kill to topic created", "s", Target::AtMost(2.0))];
    let mut cluster = bench.start_three_nodes()?;
    for n in 0..bench.repetitions {
        topics::create(&bench.runtime, &cluster.servers(), topics::replicated(&format!("before-{n}"), 1))?;
        let victim = roles(bench, &cluster)?.controller;
        let admin = bench.runtime.block_on(async {
            let admin = Admin::new(Client::connect(&cluster.servers())?);
            admin.describe_cluster().await.map(|_| admin)
        })?;
        let began = Instant::now();
        cluster.kill(victim)?;
        // Two replicas, so that the surviving nodes can hold them.
        let topic = NewTopic { replication_factor: 2, ..topics::replicated(&format!("next-{n}"), 1) };
        bench.runtime.block_on(async {
            loop {
                match admin.create_topic(topic.clone()).await {
                    Ok(_) => break Fallible::Ok(()),
                    Err(error) if began.elapsed() > TIMEOUT => break Err(error.into()),
                    Err(error) if error.code() == ErrorCode::TopicAlreadyExists => break Ok(()),
                    Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        })?;
        row.measures[0].samples.push(began.elapsed().as_secs_f64());
        cluster.spawn(victim)?;
        cluster.wait_ready(victim)?;
        wait_in_sync(bench, &cluster, &format!("before-{n}"))?;
    }
    Ok(())
}

pub fn rolling_restart(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = format!("{SETTING}; SIGTERM, start, wait until in sync, for each of three nodes");
    row.measures = vec![
        Figure::new("longest time without ack", "s", Target::AtMost(0.3)),
        Figure::new("all three restarted", "s", Target::Unset),
    ];
    let mut cluster = bench.start_three_nodes()?;
    for n in 0..bench.repetitions {
        let topic = format!("roll-{n}");
        let probe = start_probe(bench, &cluster, &topic, 1)?;
        let began = Instant::now();
        for id in cluster.ids() {
            cluster.terminate(id)?;
            cluster.spawn(id)?;
            cluster.wait_ready(id)?;
            wait_in_sync(bench, &cluster, &topic)?;
        }
        probe.settle(Duration::from_secs(1), TIMEOUT)?;
        record_gap(row, &probe);
        row.measures[1].samples.push(began.elapsed().as_secs_f64());
        finish_probe(bench, &cluster, &topic, probe)?;
    }
    Ok(())
}
