//! Tracks which broker processes are alive, from their sessions. Time is an argument: monotonic, from any
//! fixed origin. Reports expired sessions; knows no metadata and decides nothing.
//!
//! After a session closes, its process has a short grace period to reconnect; a silent one has the session
//! timeout. A newly active controller gives every broker a full session timeout, since it has heard from
//! none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_model::{IncarnationId, LevelRange, MetadataOffset, NodeId};

use crate::reachability::Reachability;

/// A broker that reconnects opens one connection to find the active controller and one for the session. Each
/// takes a round trip for TCP, one for TLS and one for the request.
const RECONNECT_ROUND_TRIPS: u32 = 6;

/// How long a broker may be silent before it is fenced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionTimeouts {
    /// After a heartbeat (`broker.session.timeout.ms`).
    pub session: Duration,
    /// After a session closed, in addition to the round trips that a new session takes.
    pub closed: Duration,
}

impl Default for SessionTimeouts {
    fn default() -> Self {
        Self { session: Duration::from_secs(3), closed: Duration::from_millis(150) }
    }
}

/// Identifies a session; a later session of the same broker has a greater id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct SessionId(u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SessionState {
    /// Has not connected since this controller became active.
    Expected,
    Open(SessionId),
    Closed,
}

#[derive(Clone, Debug)]
struct BrokerSession {
    incarnation: IncarnationId,
    state: SessionState,
    /// The last heartbeat or registration; meaningful only while the session is open.
    last_contact: Duration,
    deadline: Duration,
    /// The session timeout that was last sent to the process.
    announced_timeout: Duration,
    /// The feature levels that the process reported in this session.
    levels: Option<LevelRange>,
    /// As the process has measured it; zero if it has not.
    round_trip: Duration,
    /// The process has deleted the replicas of all topics that were removed before this offset.
    deleted_up_to: MetadataOffset,
    /// Whether another process has tried to register with its id since the last response to a heartbeat.
    has_duplicate: bool,
}

/// The sessions of all brokers.
#[derive(Clone, Debug, Default)]
pub struct Liveness {
    timeouts: SessionTimeouts,
    brokers: BTreeMap<NodeId, BrokerSession>,
    sessions: u64,
    pub reachability: Reachability,
}

impl Liveness {
    /// The table of a controller that becomes active at `now`: every unfenced broker gets a full session.
    pub fn new(
        timeouts: SessionTimeouts,
        now: Duration,
        brokers: impl IntoIterator<Item = (NodeId, IncarnationId)>,
    ) -> Self {
        let deadline = now + timeouts.session;
        let expected = |incarnation| BrokerSession {
            incarnation,
            state: SessionState::Expected,
            last_contact: now,
            deadline,
            announced_timeout: timeouts.session,
            round_trip: Duration::ZERO,
            levels: None,
            deleted_up_to: MetadataOffset::ZERO,
            has_duplicate: false,
        };
        Self {
            timeouts,
            brokers: brokers.into_iter().map(|(node, process)| (node, expected(process))).collect(),
            sessions: 0,
            reachability: Reachability::default(),
        }
    }

    /// Opens a session, which supersedes all older sessions of the broker.
    pub fn connected(&mut self, node: NodeId, incarnation: IncarnationId, now: Duration) -> SessionId {
        self.sessions += 1;
        let session = SessionId(self.sessions);
        let announced_timeout = self.timeouts.session;
        let state = SessionState::Open(session);
        let deadline = now + announced_timeout;
        let earlier = self.brokers.get(&node).filter(|entry| entry.incarnation == incarnation);
        let round_trip = earlier.map_or(Duration::ZERO, |entry| entry.round_trip);
        self.brokers.insert(
            node,
            BrokerSession {
                incarnation,
                state,
                last_contact: now,
                deadline,
                announced_timeout,
                round_trip,
                levels: None,
                deleted_up_to: MetadataOffset::ZERO,
                has_duplicate: false,
            },
        );
        session
    }

    /// Records the feature levels that the process can read.
    pub fn set_levels(&mut self, node: NodeId, session: SessionId, levels: LevelRange) {
        if let Some(entry) =
            self.brokers.get_mut(&node).filter(|entry| entry.state == SessionState::Open(session))
        {
            entry.levels = Some(levels);
        }
    }

    /// The feature levels that a broker can read, if its session is open.
    pub fn levels(&self, node: NodeId, now: Duration) -> Option<LevelRange> {
        self.connected_process(node, now)?;
        self.brokers.get(&node)?.levels
    }

    /// Changes the session timeout. A process learns of it in the response to its next heartbeat; until the
    /// heartbeat after that, the longer of both timeouts applies.
    pub fn set_session_timeout(&mut self, session: Duration) {
        self.timeouts.session = session;
    }

    /// Extends a session. Returns `false` if it is not the broker's latest session, and must end.
    #[must_use]
    pub fn heartbeat(&mut self, node: NodeId, session: SessionId, now: Duration) -> bool {
        let announced_timeout = self.timeouts.session;
        match self.brokers.get_mut(&node) {
            Some(entry) if entry.state == SessionState::Open(session) => {
                entry.last_contact = now;
                entry.deadline = now
                    + std::mem::replace(&mut entry.announced_timeout, announced_timeout)
                        .max(announced_timeout);
                true
            }
            _ => false,
        }
    }

    /// Records the round-trip time from a heartbeat.
    pub fn set_round_trip(&mut self, node: NodeId, round_trip: Duration) {
        if let Some(entry) = self.brokers.get_mut(&node) {
            entry.round_trip = round_trip;
        }
    }

    pub fn set_deleted_up_to(&mut self, node: NodeId, offset: MetadataOffset) {
        if let Some(entry) = self.brokers.get_mut(&node) {
            entry.deleted_up_to = offset;
        }
    }

    /// The offset before which this process has deleted all removed topics; zero if it has not said so.
    pub fn deleted_up_to(&self, node: NodeId, process: IncarnationId) -> MetadataOffset {
        let entry = self.brokers.get(&node).filter(|entry| entry.incarnation == process);
        entry.map_or(MetadataOffset::ZERO, |entry| entry.deleted_up_to)
    }

    /// Records that another process has tried to register as this broker.
    pub fn report_duplicate(&mut self, node: NodeId) {
        if let Some(entry) = self.brokers.get_mut(&node) {
            entry.has_duplicate = true;
        }
    }

    /// Whether a duplicate was reported since the last call.
    pub fn take_duplicate(&mut self, node: NodeId) -> bool {
        self.brokers.get_mut(&node).is_some_and(|entry| std::mem::take(&mut entry.has_duplicate))
    }

    /// Closes a session. Does nothing if a later one is open.
    pub fn disconnected(&mut self, node: NodeId, session: SessionId, now: Duration) {
        let grace = now + self.timeouts.closed;
        if let Some(entry) = self.brokers.get_mut(&node)
            && entry.state == SessionState::Open(session)
        {
            entry.state = SessionState::Closed;
            entry.deadline = (grace + entry.round_trip * RECONNECT_ROUND_TRIPS).min(entry.deadline);
        }
    }

    /// Brokers that have not connected since this controller became active.
    pub fn expected(&self) -> impl Iterator<Item = NodeId> {
        self.brokers.iter().filter(|(_, entry)| entry.state == SessionState::Expected).map(|(node, _)| *node)
    }

    /// The address of an expected broker refuses connections: its process is gone, as if its session had
    /// closed.
    pub fn mark_unreachable(&mut self, node: NodeId, now: Duration) {
        let grace = now + self.timeouts.closed;
        if let Some(entry) = self.brokers.get_mut(&node)
            && entry.state == SessionState::Expected
        {
            entry.state = SessionState::Closed;
            entry.deadline = grace.min(entry.deadline);
        }
    }

    /// The process whose session is open and not expired.
    pub fn connected_process(&self, node: NodeId, now: Duration) -> Option<IncarnationId> {
        let entry = self.brokers.get(&node)?;
        let is_alive = matches!(entry.state, SessionState::Open(_)) && now < entry.deadline;
        is_alive.then_some(entry.incarnation)
    }

    /// Whether a broker sent a heartbeat within half of the session timeout. This tells a broker that died
    /// silently from a live one before its session expires.
    pub fn has_recent_heartbeat(&self, node: NodeId, now: Duration) -> bool {
        let is_recent = |entry: &BrokerSession| {
            matches!(entry.state, SessionState::Open(_))
                && now.saturating_sub(entry.last_contact) <= self.timeouts.session / 2
        };
        self.brokers.get(&node).is_some_and(is_recent)
    }

    /// Brokers whose session has expired, to be fenced. They stay in the table until [`Self::forget`].
    pub fn expired(&self, now: Duration) -> impl Iterator<Item = NodeId> {
        self.brokers.iter().filter(move |(_, entry)| entry.deadline <= now).map(|(node, _)| *node)
    }

    /// When the next session expires, unless a heartbeat arrives.
    pub fn next_deadline(&self) -> Option<Duration> {
        self.brokers.values().map(|entry| entry.deadline).min()
    }

    /// Drops a broker that was fenced or unregistered. If its session is still open, the next heartbeat is
    /// refused, which ends it.
    pub fn forget(&mut self, node: NodeId) {
        self.brokers.remove(&node);
        self.reachability.report(node, BTreeSet::new());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::new(1);
    const PROCESS: IncarnationId = IncarnationId::new(7);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn an_expected_broker_that_refuses_connections_expires_early() {
        let timeouts = SessionTimeouts { session: ms(3000), closed: ms(150) };
        let mut table = Liveness::new(timeouts, ms(0), [(NODE, PROCESS)]);
        assert_eq!(table.expected().collect::<Vec<_>>(), [NODE]);
        table.mark_unreachable(NODE, ms(100));
        assert_eq!(expired(&table, 249), []);
        assert_eq!(expired(&table, 250), [NODE]);
        table.connected(NODE, PROCESS, ms(260));
        table.mark_unreachable(NODE, ms(270));
        assert_eq!(expired(&table, 500), [], "a connected broker is not affected");
    }

    fn expired(table: &Liveness, at: u64) -> Vec<NodeId> {
        table.expired(ms(at)).collect()
    }

    #[test]
    fn a_new_controller_gives_every_broker_a_full_session() {
        let table = Liveness::new(SessionTimeouts::default(), ms(1_000), [(NODE, PROCESS)]);
        assert_eq!(expired(&table, 3_999), []);
        assert_eq!(expired(&table, 4_000), [NODE]);
        assert_eq!(table.next_deadline(), Some(ms(4_000)));
        assert_eq!(table.connected_process(NODE, ms(1_001)), None, "it has not connected yet");
    }

    #[test]
    fn a_silent_session_expires_and_a_heartbeat_extends_it() {
        let mut table = Liveness::default();
        let session = table.connected(NODE, PROCESS, ms(0));
        assert!(table.heartbeat(NODE, session, ms(2_000)));
        assert_eq!(expired(&table, 4_999), []);
        assert_eq!(table.connected_process(NODE, ms(4_999)), Some(PROCESS));
        assert_eq!(expired(&table, 5_000), [NODE]);
        assert_eq!(table.connected_process(NODE, ms(5_000)), None);
        table.forget(NODE);
        assert_eq!(expired(&table, 5_000), []);
        assert!(!table.heartbeat(NODE, session, ms(5_001)), "a fenced broker must register again");
    }

    #[test]
    fn a_heartbeat_is_recent_for_half_a_session_timeout() {
        let mut table = Liveness::new(SessionTimeouts::default(), ms(0), [(NODE, PROCESS)]);
        assert!(!table.has_recent_heartbeat(NODE, ms(1)), "it has not connected yet");
        let session = table.connected(NODE, PROCESS, ms(100));
        assert!(table.has_recent_heartbeat(NODE, ms(1_600)));
        assert!(!table.has_recent_heartbeat(NODE, ms(1_601)));
        assert!(table.heartbeat(NODE, session, ms(2_000)));
        assert!(table.has_recent_heartbeat(NODE, ms(3_500)));
        table.disconnected(NODE, session, ms(2_100));
        assert!(!table.has_recent_heartbeat(NODE, ms(2_100)));
        assert!(!table.has_recent_heartbeat(NodeId::new(2), ms(2_100)));
    }

    #[test]
    fn a_closed_session_has_a_short_grace_period() {
        let mut table = Liveness::default();
        let session = table.connected(NODE, PROCESS, ms(0));
        table.disconnected(NODE, session, ms(100));
        assert_eq!(table.connected_process(NODE, ms(100)), None);
        assert_eq!(expired(&table, 249), []);
        assert_eq!(expired(&table, 250), [NODE]);
        let again = table.connected(NODE, PROCESS, ms(200));
        assert_eq!(expired(&table, 250), []);
        table.disconnected(NODE, session, ms(300));
        assert_eq!(expired(&table, 1_000), [], "the end of an older session means nothing");
        assert!(!table.heartbeat(NODE, session, ms(400)));
        assert!(table.heartbeat(NODE, again, ms(400)));
    }

    #[test]
    fn a_shorter_timeout_applies_once_announced_and_a_longer_one_at_once() {
        let mut table = Liveness::default();
        let session = table.connected(NODE, PROCESS, ms(0));
        table.set_session_timeout(ms(500));
        assert!(table.heartbeat(NODE, session, ms(1_000)));
        assert_eq!(expired(&table, 3_999), [], "only this response announces the new timeout");
        assert!(table.heartbeat(NODE, session, ms(1_100)));
        assert_eq!(expired(&table, 1_599), []);
        assert_eq!(expired(&table, 1_600), [NODE]);
        table.set_session_timeout(ms(9_000));
        assert!(table.heartbeat(NODE, session, ms(1_200)));
        assert_eq!(expired(&table, 10_199), []);
    }

    #[test]
    fn the_grace_period_grows_with_the_round_trip_time_up_to_the_session_timeout() {
        let mut table = Liveness::default();
        let session = table.connected(NODE, PROCESS, ms(0));
        table.set_round_trip(NODE, ms(100));
        table.disconnected(NODE, session, ms(0));
        assert_eq!(table.next_deadline(), Some(ms(750)));
        let session = table.connected(NODE, PROCESS, ms(500));
        table.disconnected(NODE, session, ms(500));
        assert_eq!(table.next_deadline(), Some(ms(1_250)), "the measurement outlasts its session");
        let session = table.connected(NODE, PROCESS, ms(1_000));
        table.set_round_trip(NODE, ms(u32::MAX.into()));
        table.disconnected(NODE, session, ms(1_000));
        assert_eq!(table.next_deadline(), Some(ms(4_000)));
    }

    #[test]
    fn closing_never_extends_a_session() {
        let mut table = Liveness::default();
        let session = table.connected(NODE, PROCESS, ms(0));
        table.disconnected(NODE, session, ms(2_950));
        assert_eq!(expired(&table, 3_000), [NODE]);
    }
}
