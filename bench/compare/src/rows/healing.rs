//! Self-healing: how soon an emptied voter and a lost broker are replaced, and what a healthy cluster pays.

use std::time::{Duration, Instant};

use vltava_client::Admin;
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};

use super::{Load, alternate, bare, moves, wide};
use crate::Fallible;
use crate::load::{RequestBudget, Span};
use crate::runtime::{run_step, wait_until};
use crate::systems::Cluster;
use crate::topics::{self, Topic, led_by};

const LOST_BROKER: usize = 4;

pub fn mode_request(mode: &str) -> AlterConfigsRequest {
    AlterConfigsRequest {
        target: Some(ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() }),
        set: [("self.healing.mode".to_owned(), mode.to_owned())].into(),
        ..AlterConfigsRequest::default()
    }
}

/// Empties each node in turn. Returns the longest time until its new directory votes and no voter lags.
pub fn voter(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let admin = Admin::new(load.cluster.client()?);
    let mut longest = Duration::ZERO;
    for node in 1..=load.cluster.count() {
        let before = run_step(admin.describe_quorum())?.voters;
        let old = before.iter().find(|voter| voter.id as usize == node).ok_or("a node does not vote")?;
        load.cluster.wipe(node)?;
        let began = Instant::now();
        load.cluster.spawn(node)?;
        wait_until("the new voter", || {
            let voters = run_step(admin.describe_quorum())?.voters;
            Ok(voters.len() == before.len()
                && voters.iter().all(|it| it.directory_id != old.directory_id && it.lag == Some(0)))
        })?;
        longest = longest.max(began.elapsed());
        load.cluster.wait_ready()?;
    }
    Ok(vec![longest.as_secs_f64()])
}

/// Moves one broker's replicas to the three others: by an approved repair, and by the reassignment of a decommission.
pub fn rebuild(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let cluster = &mut *load.cluster;
    let after = [1, 2, 3, 1, 2, 3].map(led_by);
    let before = after.each_ref().map(|replicas| vec![replicas[0], replicas[1], LOST_BROKER]);
    let topic = Topic::create_assigned(cluster, "rebuilt", &before)?;
    let filled = Span { time: Duration::from_secs(300), bytes: load.span.bytes / 2 };
    let bytes = bare::fill(&topic, -1, &RequestBudget::new(filled, bare::BATCH))?;
    let admin = Admin::new(cluster.client()?);
    let wait_until_moved = |cluster: &Cluster<'_>, is_on_lost_broker| {
        topic.wait_for_replicas(cluster, |ids| {
            ids.len() == 3 && ids.contains(&(LOST_BROKER as i32)) == is_on_lost_broker
        })
    };
    let figures = alternate(2, |is_repair| {
        moves::reassign(cluster, &topic, &before)?;
        wait_until_moved(cluster, true)?;
        if is_repair {
            cluster.kill(LOST_BROKER);
            wait_until("the delayed repair", || {
                Ok(run_step(admin.describe_healing())?
                    .repairs
                    .iter()
                    .any(|it| it.node_id == Some(LOST_BROKER as u32)))
            })?;
        }
        topics::wait_until_quiet(cluster)?;
        topics::wait_until_freed(cluster)?;
        rustix::fs::sync();
        let began = Instant::now();
        if is_repair {
            run_step(admin.approve_healing(vec![LOST_BROKER as u32]))?;
        } else {
            moves::reassign(cluster, &topic, &after)?;
        }
        wait_until_moved(cluster, false)?;
        let rate = bytes as f64 / 1e6 / began.elapsed().as_secs_f64();
        if is_repair {
            cluster.spawn(LOST_BROKER)?;
            cluster.wait_ready()?;
        }
        Ok(rate)
    })?;
    bare::expect(&Topic::wait_for(cluster, &topic.name, before.len())?, bytes / bare::RECORD as u64)?;
    Ok(figures.ratio_and_means())
}

pub fn idle(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    for _ in 0..4 {
        Topic::create(load.cluster, "idle", load.span.scale(5_000), true)?;
    }
    topics::wait_until_quiet(load.cluster)?;
    std::thread::sleep(wide::SETTLING_TIME);
    let admin = Admin::new(load.cluster.client()?);
    let percents = alternate(2, |is_on| {
        run_step(admin.alter_configs(mode_request(if is_on { "on" } else { "off" })))?;
        std::thread::sleep(Duration::from_secs(2));
        wide::idle_percent(load.cluster)
    })?;
    Ok(percents.ratio_and_means())
}
