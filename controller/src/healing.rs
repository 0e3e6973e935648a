//! Runs the rounds of self-healing on the active controller: plans on the blocking pool, and commits in small batches.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use vltava_access::log_automatic_change;
use vltava_healing::{Healer, HealingPlan, repair_subject};
use vltava_metadata::Image;
use vltava_proto::v1::{EndedRepair, Repair, RepairState};

use crate::active_term::ActiveTerm;
use crate::decide::heal;
use crate::queue::{Queue, QueueError};
use crate::services::changes::{Change, with_changes};
use crate::timing::Timing;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// While replicas are copied, a free slot is filled sooner.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a round is at least this multiple of its planning time.
const BUSY_PAUSE_FACTOR: u32 = 4;
/// The multiple while repairs only wait, which can last for days.
const IDLE_PAUSE_FACTOR: u32 = 30;
/// Bounds the pause after a round that was slow because the process was suspended.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A failover waits for at most one batch.
const STEPS_PER_BATCH: usize = 200;

/// Runs until it is dropped at the end of the term.
pub(crate) async fn run(queue: &Queue, active_term: &ActiveTerm, timing: &Timing) {
    let exchange = &active_term.healing;
    let mut healer = Healer::default();
    let mut logged = BTreeSet::new();
    loop {
        let started_at = Instant::now();
        let image = timing.image();
        let config = timing.healing_in(&image);
        let input = exchange.begin_round(image.clone(), config, active_term.now());
        let plan;
        (plan, healer) =
            vltava_threads::joined(vltava_threads::offload(move || (healer.plan(&input), healer))).await;
        let cost = started_at.elapsed();
        log_new_states(&plan.repairs, &mut logged);
        if let Err(error) = commit(queue, &image, &plan).await {
            tracing::info!(%error, "self-healing could not record its plan, and will plan again");
        }
        exchange.end_round(&plan, config.mode);
        let pause = match plan.repairs.iter().any(|repair| repair.state() == RepairState::Running) {
            true => BUSY_INTERVAL.max(cost * BUSY_PAUSE_FACTOR),
            false => ROUND_INTERVAL.max(cost * IDLE_PAUSE_FACTOR),
        };
        if timeout(pause.min(PAUSE_MAX), exchange.wake.notified()).await.is_ok() {
            // Wake-ups come in bursts, one from each broker.
            sleep(cost.min(BUSY_INTERVAL)).await;
        }
    }
}

async fn commit(queue: &Queue, image: &Arc<Image>, plan: &HealingPlan) -> Result<(), QueueError> {
    for (node, moves) in &plan.local_moves {
        for it in moves {
            let topic = image.topic(it.of.topic).map_or("?", |topic| &topic.name);
            let change =
                format!("partition {} moves to log directory {} of broker {node}", it.of.partition, it.to);
            log_automatic_change(&format!("topic {topic}"), &change);
        }
    }
    for ended in &plan.ended {
        record_ended(queue, *ended).await?;
    }
    if let Some(absences) = plan.absences.clone() {
        let basis = image.clone();
        queue.decide(move |view| Ok(heal::store_absences(view, &basis, absences))).await?;
    }
    for steps in plan.steps.chunks(STEPS_PER_BATCH) {
        let basis = image.clone();
        let steps = steps.to_vec();
        let taken =
            queue.decide(move |view| Ok(with_changes(view, heal::take_steps(view, &basis, &steps), true)));
        let ((), changes) = taken.await?.response;
        for Change { resource, change } in changes {
            log_automatic_change(&resource, &change);
        }
    }
    Ok(())
}

/// Logs the end of a repair, and adds it to the recent ones.
pub(crate) async fn record_ended(queue: &Queue, ended: EndedRepair) -> Result<(), QueueError> {
    let cause = repair_subject(ended.kind(), ended.node_id);
    let outcome = if ended.is_complete { "completed" } else { "stopped" };
    tracing::info!(cause, replicas = ended.replicas, "self-healing has {outcome} a repair");
    queue.decide(move |view| Ok(heal::store_ended(view, ended))).await.map(drop)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LoggedRepair {
    kind: i32,
    node_id: Option<u32>,
    state: RepairState,
}

fn log_new_states(repairs: &[Repair], logged: &mut BTreeSet<LoggedRepair>) {
    let before = std::mem::take(logged);
    for repair in repairs {
        let key = LoggedRepair { kind: repair.kind, node_id: repair.node_id, state: repair.state() };
        if !logged.insert(key) || before.contains(&key) {
            continue;
        }
        match key.state {
            RepairState::Delayed | RepairState::Preparing => {}
            RepairState::Running => tracing::info!("self-healing runs a repair: {}", repair.description),
            _ => tracing::warn!("self-healing needs an operator: {}", repair.description),
        }
    }
}
