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
use vltava_threads::Pauses;

use crate::clocks::BrokerClocks;
use crate::healing_exchange::HealingExchange;
use crate::latency_exchange::LatencyExchange;
use crate::liveness::{Liveness, SessionId, SessionTimeouts};

/// The listener that every broker has.
pub(crate) const GRPC: &str = "GRPC";

#[derive(Debug)]
pub(crate) struct ActiveTerm {
    pub term: u64,
    pub healing: HealingExchange,
    pub latencies: LatencyExchange,
    liveness: Mutex<Liveness>,
    pauses: Pauses,
    /// The running time of the process when the term began.
    origin: Duration,
    /// Since when the writer has been waiting for a commit.
    committing_since: Mutex<Option<Instant>>,
    started_at: Instant,
    wall_clocks: Mutex<BrokerClocks>,
    /// Notified when a session deadline moves closer.
    deadline_changed: Notify,
    /// The addresses of the brokers that are expected to reconnect.
    addresses: BTreeMap<NodeId, String>,
}

/// `None` while this controller is not active.
pub(crate) type ActiveTermReceiver = watch::Receiver<Option<Arc<ActiveTerm>>>;

impl ActiveTerm {
    /// Every broker that is not fenced gets a full session timeout to reconnect.
    pub(crate) fn begin(term: u64, timeouts: SessionTimeouts, image: &Image, pauses: Pauses) -> Self {
        let live = || image.brokers().filter(|broker| broker.state != BrokerState::Fenced);
        let addresses = live()
            .filter_map(|broker| Some((broker.node_id, broker.endpoint(GRPC)?.address().to_string())))
            .collect();
        let brokers = live().map(|broker| (broker.node_id, broker.incarnation));
        let liveness = Mutex::new(Liveness::new(timeouts, Duration::ZERO, brokers));
        let started_at = Instant::now();
        let wall_clocks = Mutex::default();
        Self {
            term,
            healing: HealingExchange::default(),
            latencies: LatencyExchange::default(),
            liveness,
            origin: pauses.running_time(),
            pauses,
            committing_since: Mutex::default(),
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

    /// The time of the liveness table. A paused process has not read the heartbeats that arrived meanwhile, and must not fence
    /// brokers for that.
    pub(crate) fn now(&self) -> Duration {
        self.pauses.running_time() - self.origin
    }

    pub(crate) fn set_committing(&self, is_committing: bool) {
        *self.committing_since.locked() = is_committing.then(Instant::now);
    }

    /// How long the commit in progress has taken.
    pub(crate) fn commit_wait(&self) -> Duration {
        self.committing_since.locked().map_or(Duration::ZERO, |since| self.pauses.elapsed(since))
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
