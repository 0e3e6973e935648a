//! State that exists only while this controller is the active one of a term. An outdated instance is
//! harmless: its liveness table is no longer used.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use vltava_metadata::{BrokerState, Image};
use vltava_model::locking::MutexExt;
use vltava_model::{BrokerEpoch, NodeId};
use vltava_proto::v1::BrokerClock;

use crate::clocks::BrokerClocks;
use crate::healing_exchange::HealingExchange;
use crate::liveness::{Liveness, SessionId, SessionTimeouts};

/// The most that one tick can advance the session clock.
const STEP_MAX: Duration = Duration::from_millis(250);

/// The listener that every broker has.
pub(crate) const GRPC: &str = "GRPC";

#[derive(Debug)]
pub(crate) struct ActiveTerm {
    pub term: u64,
    pub healing: HealingExchange,
    liveness: Mutex<Liveness>,
    clock: Mutex<SessionClock>,
    started_at: Instant,
    wall_clocks: Mutex<BrokerClocks>,
    /// Notified when a session deadline moves closer.
    deadline_changed: Notify,
    /// The addresses of the brokers that are expected to reconnect.
    addresses: BTreeMap<NodeId, String>,
}

/// A clock that does not count pauses: a process that was stopped or starved did not read the heartbeats that
/// arrived meanwhile, and must not fence brokers for that.
#[derive(Debug)]
struct SessionClock {
    elapsed: Duration,
    last_tick: Instant,
}

/// `None` while this controller is not active.
pub(crate) type ActiveTermReceiver = watch::Receiver<Option<Arc<ActiveTerm>>>;

impl ActiveTerm {
    /// Every broker that is not fenced gets a full session timeout to reconnect.
    pub(crate) fn begin(term: u64, timeouts: SessionTimeouts, image: &Image) -> Self {
        let live = || image.brokers().filter(|broker| broker.state != BrokerState::Fenced);
        let addresses = live()
            .filter_map(|broker| Some((broker.node_id, broker.endpoint(GRPC)?.address().to_string())))
            .collect();
        let brokers = live().map(|broker| (broker.node_id, broker.incarnation));
        let liveness = Mutex::new(Liveness::new(timeouts, Duration::ZERO, brokers));
        let clock = Mutex::new(SessionClock { elapsed: Duration::ZERO, last_tick: Instant::now() });
        let started_at = Instant::now();
        let wall_clocks = Mutex::default();
        Self {
            term,
            healing: HealingExchange::default(),
            liveness,
            clock,
            started_at,
            wall_clocks,
            deadline_changed: Notify::new(),
            addresses,
        }
    }

    /// The address of a broker that is expected to reconnect.
    pub(crate) fn address(&self, node: NodeId) -> Option<&str> {
        self.addresses.get(&node).map(String::as_str)
    }

    /// The time of the liveness table.
    pub(crate) fn now(&self) -> Duration {
        let clock = self.clock();
        clock.elapsed + clock.last_tick.elapsed().min(STEP_MAX)
    }

    /// Advances the session clock. Must be called several times within [`STEP_MAX`].
    pub(crate) fn tick(&self) {
        let mut clock = self.clock();
        let now = Instant::now();
        let passed = now.duration_since(clock.last_tick);
        if passed > STEP_MAX {
            tracing::warn!(
                ?passed,
                "this process was paused; brokers' sessions are extended by the pause. Check for CPU \
                 starvation, swapping or a suspended virtual machine"
            );
        }
        clock.elapsed += passed.min(STEP_MAX);
        clock.last_tick = now;
    }

    fn clock(&self) -> MutexGuard<'_, SessionClock> {
        self.clock.locked()
    }

    pub(crate) fn record_wall_clock(&self, broker: NodeId, wall_clock_ms: i64) {
        self.wall_clocks().record(broker, wall_clock_ms, self.started_at.elapsed());
    }

    /// The estimated wall clocks of the brokers that have a vote on the time and sent a heartbeat.
    pub(crate) fn wall_clocks_of(&self, image: &Image) -> Vec<BrokerClock> {
        self.wall_clocks().estimate(self.started_at.elapsed(), |broker| image.has_clock_vote(broker))
    }

    pub(crate) fn median_wall_ms(&self, image: &Image) -> Option<i64> {
        let mut times: Vec<_> = self.wall_clocks_of(image).iter().filter_map(|it| it.wall_clock_ms).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied()
    }

    fn wall_clocks(&self) -> MutexGuard<'_, BrokerClocks> {
        self.wall_clocks.locked()
    }

    /// The time until the next session expires, unless a heartbeat arrives; `None` without sessions.
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        let deadline = self.liveness().next_deadline()?;
        Some(deadline.saturating_sub(self.now()))
    }

    pub(crate) fn disconnected(&self, node: NodeId, session: SessionId) {
        self.liveness().disconnected(node, session, self.now());
        self.deadline_changed.notify_one();
    }

    /// The address of an expected broker refuses connections.
    pub(crate) fn mark_unreachable(&self, node: NodeId) {
        self.liveness().mark_unreachable(node, self.now());
        self.deadline_changed.notify_one();
    }

    pub(crate) fn record_step_down(&self, node: NodeId, broker_epoch: BrokerEpoch) {
        let backoff = self.liveness().reachability.record_step_down(node, broker_epoch, self.now());
        if let Some(backoff) = backoff {
            tracing::warn!(
                broker = %node, ?backoff,
                "a leader has stepped down: its preferred elections are postponed. That broker's log has the \
                 cause"
            );
        }
    }

    /// Waits until [`Self::next_deadline`] may have moved closer. Only one task may wait.
    pub(crate) async fn deadline_changed(&self) {
        self.deadline_changed.notified().await;
    }

    /// Hold the lock briefly, and never across an await.
    pub(crate) fn liveness(&self) -> MutexGuard<'_, Liveness> {
        self.liveness.locked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_process_does_not_count() {
        let active_term = ActiveTerm::begin(1, SessionTimeouts::default(), &Image::empty());
        for _ in 0..4 {
            tokio::time::advance(Duration::from_millis(25)).await;
            active_term.tick();
        }
        assert_eq!(active_term.now(), Duration::from_millis(100));
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(active_term.now(), Duration::from_millis(350));
        active_term.tick();
        assert_eq!(active_term.now(), Duration::from_millis(350));
    }
}
