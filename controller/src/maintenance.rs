//! Tasks that the active controller starts by itself: fences overdue brokers, returns leaderships to the
//! preferred replicas, adds replicas to growing partitions, completes unfinished changes of voters, corrects the
//! controllers' addresses. Changes of the metadata go through the queue.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};
use vltava_metadata::{BrokerState, Image};
use vltava_model::NodeId;

use crate::active_term::ActiveTerm;
use crate::decide::rebalance_leaders::RebalanceProgress;
use crate::decide::record_evidence::{confirmed_removals, voter_progress};
use crate::decide::{self, Decision};
use crate::liveness::Liveness;
use crate::queue::{Queue, QueueError};
use crate::raft::membership::Members;
use crate::raft::succession;
use crate::timing::Timing;

/// The shortest pause between two rounds, and so the retry backoff.
const PAUSE_MIN: Duration = Duration::from_millis(25);

/// The longest pause between two rounds.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The interval and the timeout of probes for brokers that have not reconnected yet.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The interval between records of the voters' progress. A voter's disk that goes back by less may go unnoticed.
const EVIDENCE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs whenever this controller is active, until the queue is closed.
pub(crate) async fn run(queue: Queue, members: Members, timing: Timing) {
    let mut active_terms = queue.active_term();
    loop {
        let current = active_terms.borrow_and_update().clone();
        let changed = match current {
            Some(active_term) => {
                tokio::select! {
                    changed = active_terms.changed() => changed,
                    () = fence_and_rebalance(&queue, &active_term, &timing) => Ok(()),
                    () = crate::healing::run(&queue, &active_term, &timing) => Ok(()),
                    () = succession::run(&members, &queue, &active_term, &timing) => Ok(()),
                    () = grow_replicas(&queue, &timing) => Ok(()),
                    () = probe_expected_brokers(&active_term) => Ok(()),
                    () = correct_addresses(&members) => Ok(()),
                    () = record_evidence(&queue, &members, &active_term, &timing) => Ok(()),
                }
            }
            None => active_terms.changed().await,
        };
        if changed.is_err() {
            return;
        }
    }
}

async fn correct_addresses(members: &Members) {
    loop {
        members.correct_addresses().await;
        vltava_threads::next_tick(PAUSE_MAX).await;
    }
}

async fn grow_replicas(queue: &Queue, timing: &Timing) {
    let mut settled_at = None;
    loop {
        vltava_threads::next_tick(PAUSE_MAX).await;
        let image = timing.image();
        // A small cluster can have many growing partitions for good, and only a metadata change lets one grow.
        if settled_at == Some(image.offset()) || image.partitions_ready_to_grow().next().is_none() {
            settled_at = Some(image.offset());
        } else if let Err(error) = queue.decide(|view| Ok(decide::grow_replicas::decide(view))).await {
            tracing::info!(%error, "topics could not be given replicas on the new brokers yet");
        }
    }
}

async fn record_evidence(queue: &Queue, members: &Members, active_term: &ActiveTerm, timing: &Timing) {
    loop {
        tokio::time::sleep(EVIDENCE_INTERVAL).await;
        let acknowledged = members.voter_progress();
        let wall_ms = active_term.median_wall_ms(&timing.image());
        let records = move |image: &Image, liveness: &Liveness| -> Vec<_> {
            voter_progress(image, &acknowledged)
                .into_iter()
                .chain(confirmed_removals(image, liveness))
                .chain(wall_ms.and_then(|now_ms| image.next_clock_record(now_ms)))
                .collect()
        };
        // An idle cluster queues a decision only once an hour, for the time.
        if records(&timing.image(), &active_term.liveness()).is_empty() {
            continue;
        }
        let recorded = queue
            .decide(move |view| Ok(Decision { records: records(view.image, view.liveness), response: () }));
        if let Err(error) = recorded.await {
            tracing::info!(%error, "the progress of voters and brokers could not be recorded yet");
        }
    }
}

/// A broker that died together with the previous controller would get a whole session timeout. If its address
/// refuses connections, its process is gone; if it is only silent, it gets the timeout.
async fn probe_expected_brokers(active_term: &Arc<ActiveTerm>) {
    let mut interval = tokio::time::interval(PROBE_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let expected: Vec<NodeId> = active_term.liveness().expected().collect();
        if expected.is_empty() {
            // Brokers are expected only from the start of the term: the list never grows.
            return std::future::pending().await;
        }
        let mut probes = tokio::task::JoinSet::new();
        for node in expected {
            let Some(address) = active_term.address(node).map(str::to_owned) else { continue };
            probes.spawn(async move { (node, is_connection_refused(address).await) });
        }
        while let Some(probe) = probes.join_next().await {
            if let Ok((node, true)) = probe {
                active_term.mark_unreachable(node);
            }
        }
    }
}

/// A plain connection is enough: a refusal comes before the TLS handshake.
async fn is_connection_refused(address: String) -> bool {
    let connected = tokio::time::timeout(PROBE_INTERVAL, vltava_transport::probe(&address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused)
}

async fn fence_and_rebalance(queue: &Queue, active_term: &Arc<ActiveTerm>, timing: &Timing) {
    let mut last_rebalance = Instant::now();
    loop {
        let rebalance = timing.rebalance_interval();
        let expired: Vec<NodeId> = active_term.liveness().expired(active_term.now()).collect();
        for node in expired {
            fence(queue, active_term, node).await;
        }
        replace_unreachable_leaders(queue, active_term).await;
        if rebalance.is_some_and(|interval| last_rebalance.elapsed() >= interval) {
            let more = queue.decide(|view| Ok(decide::rebalance_leaders::decide(view))).await;
            if !matches!(more, Ok(done) if done.response == RebalanceProgress::More) {
                last_rebalance = Instant::now();
            }
        }
        let next_rebalance = rebalance.map(|interval| interval.saturating_sub(last_rebalance.elapsed()));
        let pause = [active_term.next_deadline(), next_rebalance]
            .into_iter()
            .flatten()
            .fold(PAUSE_MAX, Duration::min)
            .max(PAUSE_MIN);
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = active_term.deadline_changed() => {}
        }
    }
}

async fn replace_unreachable_leaders(queue: &Queue, active_term: &ActiveTerm) {
    if active_term.liveness().reachability.confirmed().is_empty() {
        return;
    }
    // After a failure the reports remain, so the next round retries.
    if let Ok(done) = queue.decide(|view| Ok(decide::unreachable_leaders::decide(view))).await {
        for (node, broker_epoch) in done.response {
            active_term.record_step_down(node, broker_epoch);
        }
    }
}

/// The result of trying to fence a broker whose session seemed expired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FenceOutcome {
    NotExpired,
    Fenced,
    /// Its session ended during a controlled shutdown, as expected.
    ShutDown,
    AlreadyFenced,
}

async fn fence(queue: &Queue, active_term: &Arc<ActiveTerm>, node: NodeId) {
    let fenced = queue.decide(move |view| {
        // It may have reconnected while this job was queued.
        if !view.liveness.expired(view.now).any(|expired| expired == node) {
            return Ok(Decision::unchanged(FenceOutcome::NotExpired));
        }
        let Decision { records, response: () } = decide::fence_broker::decide(view, node);
        let response = match view.image.broker(node).map(|broker| broker.state) {
            None | Some(BrokerState::Fenced) => FenceOutcome::AlreadyFenced,
            Some(BrokerState::ShuttingDown) => FenceOutcome::ShutDown,
            Some(_) => FenceOutcome::Fenced,
        };
        Ok(Decision { records, response })
    });
    match fenced.await {
        Ok(done) if done.response != FenceOutcome::NotExpired => {
            let mut liveness = active_term.liveness();
            let is_still_expired = liveness.expired(active_term.now()).any(|expired| expired == node);
            if is_still_expired {
                liveness.forget(node);
            }
            // A fenced broker that reconnects and expires again is not logged twice.
            if is_still_expired && done.response == FenceOutcome::Fenced {
                tracing::warn!(
                    broker = %node,
                    "a broker's session has expired: it is fenced. Check that it is running and can reach \
                     the controllers"
                );
            } else if done.response == FenceOutcome::ShutDown {
                tracing::info!(broker = %node, "fenced a broker that was shutting down");
            }
        }
        Ok(_) | Err(QueueError::NotActive { .. }) => {}
        // This controller is stopping or has lost its quorum, which is logged where it is noticed.
        Err(error @ QueueError::OutcomeUnknown) => {
            tracing::info!(broker = %node, %error, "a broker could not be fenced yet");
        }
        Err(error) => tracing::warn!(
            broker = %node, %error,
            "a broker could not be fenced yet: retrying. If this persists, run `vltava quorum describe`"
        ),
    }
}
