//! Schedules the copying of replicas that a reassignment adds, on one stream: one replica at a time, at the
//! lowest priority.
//!
//! [`InFlightCopies`] is shared by both tasks of the stream, and [`Copier`] makes the sender's decisions.
//! Reads and sends nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_metadata::Image;
use vltava_model::{NodeId, Offset, TopicPartition};
use vltava_threads::lock;

use super::congestion_window::{CongestionWindow, Contention, SendPermission};
use super::subscription::Subscription;
use super::throttle::Throttle;
use crate::metrics::racks::TrafficKind;
use crate::state::BrokerState;

/// After this time a throttled copy gives its turn to the next replica: producers may outrun it for ever.
const TURN_MAX: Duration = Duration::from_secs(60);

/// What a copy gets in bytes per second, however busy the nodes are. On nodes that are short of CPU, pieces
/// are slow for reasons that pauses do not cure, and the congestion window alone would allow a tenth of this.
const RATE_MIN: f64 = 512.0 * 1024.0;

/// A copy that is at most this far behind is about to join the ISR. Producers then wait for it, so it must
/// not be throttled.
const ABOUT_TO_JOIN: Duration = Duration::from_millis(500);

/// How long such a copy stays unthrottled.
const JOINING_MAX: Duration = Duration::from_secs(5);

/// How often the throttle rate and producer activity are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The delay of the second sample, which is the first that can detect producers.
const SECOND_SAMPLE_DELAY: Duration = Duration::from_millis(100);

/// Pieces that were sent and are not synced yet.
#[derive(Default)]
pub(super) struct InFlightCopies {
    has_pieces: AtomicBool,
    inner: Mutex<InFlightPieces>,
    /// Notified when a piece was synced.
    pub(super) piece_synced: Notify,
}

#[derive(Default)]
struct InFlightPieces {
    congestion: CongestionWindow,
    by_slot: BTreeMap<u32, VecDeque<Piece>>,
}

struct Piece {
    end: Offset,
    bytes: u64,
    begun: Instant,
}

impl InFlightCopies {
    /// For a follower whose first grant is `credit` bytes.
    pub(super) fn new(credit: u64) -> Self {
        let pieces = InFlightPieces { congestion: CongestionWindow::new(credit), by_slot: BTreeMap::new() };
        Self { inner: Mutex::new(pieces), ..Self::default() }
    }

    /// The follower has synced a partition up to `end`.
    pub(super) fn synced(&self, slot: u32, end: Offset) {
        // Usually no copy is running.
        if !self.has_pieces.load(Ordering::Acquire) {
            return;
        }
        let now = Instant::now();
        let InFlightPieces { congestion, by_slot } = &mut *lock(&self.inner);
        let Some(pieces) = by_slot.get_mut(&slot) else { return };
        while let Some(piece) = pieces.pop_front_if(|piece| piece.end <= end) {
            congestion.synced(piece.bytes, now - piece.begun, now);
        }
        if pieces.is_empty() {
            by_slot.remove(&slot);
        }
        self.has_pieces.store(!by_slot.is_empty(), Ordering::Release);
        self.piece_synced.notify_one();
    }

    fn sent(&self, slot: u32, piece: Piece) {
        let InFlightPieces { congestion, by_slot } = &mut *lock(&self.inner);
        congestion.sent(piece.bytes);
        by_slot.entry(slot).or_default().push_back(piece);
        self.has_pieces.store(true, Ordering::Release);
    }

    /// Drops the pieces of a partition that will report no more progress.
    fn forget(&self, slot: u32) {
        let InFlightPieces { congestion, by_slot } = &mut *lock(&self.inner);
        for piece in by_slot.remove(&slot).into_iter().flatten() {
            congestion.lost(piece.bytes);
        }
        self.has_pieces.store(!by_slot.is_empty(), Ordering::Release);
    }
}

pub(super) struct Copier {
    state: Arc<BrokerState>,
    follower: NodeId,
    in_flight: Arc<InFlightCopies>,
    /// The slots of the replicas to copy; the first has the turn.
    queue: VecDeque<u32>,
    turn: Option<CopyTurn>,
    /// The slot being read, and since when.
    reading: Option<(u32, Instant)>,
    /// Counts only bytes sent while a rate was configured.
    throttle: Throttle,
    sample: Option<Sample>,
}

/// A sample of the throttle rate and of producer activity.
#[derive(Clone, Copy)]
struct Sample {
    /// When the next sample is due.
    next_at: Instant,
    /// The configured throttle, in bytes per second.
    rate: Option<u64>,
    /// How many produce requests this broker had acknowledged.
    acknowledged: u64,
}

struct CopyTurn {
    since: Instant,
    /// The bytes sent since then.
    sent: u64,
    lap: Lap,
}

impl CopyTurn {
    /// Whether the copy must go on regardless of other traffic.
    fn is_urgent(&self, next: Offset, end: Offset, now: Instant) -> bool {
        self.lap.is_outrun(next, end) || (self.sent as f64) < (now - self.since).as_secs_f64() * RATE_MIN
    }

    /// Only a throttle ends a turn. Without one the copy is sure to finish, but only as long as it has the
    /// turn: copies that took turns would each lose in waiting what they had gained on their producers.
    fn is_over(&self, is_throttled: bool, now: Instant) -> bool {
        is_throttled && now - self.since >= TURN_MAX
    }
}

/// One round of catching up: from the copy's position at some time to the leader's log end at that time.
#[derive(Clone, Copy, Debug)]
struct Lap {
    at: Instant,
    from: Offset,
    to: Offset,
}

impl Lap {
    /// Whether the copy gains too little on the producers. Two records must be copied for each new one,
    /// regardless of other traffic, so the copy finishes at the latest when the log has doubled.
    fn is_outrun(&self, next: Offset, end: Offset) -> bool {
        next.since(self.from) < 2 * end.since(self.to)
    }
}

impl Copier {
    pub(super) fn new(state: Arc<BrokerState>, follower: NodeId, in_flight: Arc<InFlightCopies>) -> Self {
        let queue = VecDeque::new();
        let throttle = Throttle::default();
        Self { state, follower, in_flight, queue, turn: None, reading: None, throttle, sample: None }
    }

    /// Whether a reassignment adds this replica, and it has not been in sync yet.
    pub(super) fn is_copy(&self, subscription: &mut Subscription) -> bool {
        let image = self.state.image.load();
        let (known_at, is_copy) = subscription.is_copy;
        if known_at == Some(image.offset()) {
            return is_copy;
        }
        let is_copy = is_copied_to(&image, subscription.shared.partition(), self.follower);
        subscription.is_copy = (Some(image.offset()), is_copy);
        is_copy
    }

    pub(super) fn follower(&self) -> NodeId {
        self.follower
    }

    /// Counts sent batches as a move or as replication.
    pub(super) fn count(&self, subscription: &mut Subscription, bytes: u64) {
        let kind = if self.is_copy(subscription) {
            self.state.metrics.moved_bytes.add(bytes);
            TrafficKind::Move
        } else {
            TrafficKind::Replication
        };
        self.state.metrics.racks.sent_to_broker(&self.state.image.load(), self.follower, kind, bytes);
    }

    /// Waits until a piece was synced.
    pub(super) async fn piece_synced(&self) {
        self.in_flight.piece_synced.notified().await;
    }

    pub(super) fn has_work(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether a piece of this slot is being read.
    pub(super) fn is_reading(&self, slot: u32) -> bool {
        self.reading.is_some_and(|(reading, _)| reading == slot)
    }

    /// Queues a replica, unless it is queued already.
    pub(super) fn enqueue(&mut self, slot: u32) {
        if !self.queue.contains(&slot) {
            self.queue.push_back(slot);
        }
    }

    pub(super) fn dequeue(&mut self, slot: u32) {
        if self.queue.front() == Some(&slot) {
            self.turn = None;
        }
        self.queue.retain(|waiting| *waiting != slot);
    }

    /// The subscription has ended.
    pub(super) fn forget(&mut self, slot: u32) {
        self.dequeue(slot);
        self.in_flight.forget(slot);
    }

    /// The slot that has the turn.
    pub(super) fn first(&mut self, now: Instant) -> Option<u32> {
        if self.turn.as_ref().is_some_and(|turn| turn.is_over(self.is_throttled(), now)) {
            self.turn = None;
            self.queue.rotate_left(1);
        }
        self.queue.front().copied()
    }

    /// What may be sent of the current replica, which has everything below `next` of a log that ends at
    /// `end`.
    pub(super) fn permission(&mut self, next: Offset, end: Offset, now: Instant) -> SendPermission {
        let lap = Lap { at: now, from: next, to: end };
        let turn = self.turn.get_or_insert(CopyTurn { since: now, sent: 0, lap });
        let is_urgent = turn.is_urgent(next, end, now);
        let rate = self.sample_rate(now);
        if let Some(at) = rate.and_then(|rate| self.throttle.free_at(rate, now)) {
            return SendPermission::At(at);
        }
        match lock(&self.in_flight.inner).congestion.permission(is_urgent, now) {
            // Smaller pieces at a lower rate: a quarter of a second's worth each.
            SendPermission::Send(bytes) => {
                SendPermission::Send(rate.map_or(bytes, |rate| bytes.min((rate / 4).max(1))))
            }
            later => later,
        }
    }

    fn is_throttled(&self) -> bool {
        self.sample.is_some_and(|sample| sample.rate.is_some())
    }

    /// Returns the configured throttle. Periodically checks whether there are producers to yield to.
    fn sample_rate(&mut self, now: Instant) -> Option<u64> {
        if let Some(Sample { next_at, rate, .. }) = self.sample
            && now < next_at
        {
            return rate;
        }
        let rate = self.state.image.load().copy_rate(self.state.node_id, self.follower);
        let acknowledged = self.state.metrics.produce_time.count();
        let (wait, has_producers) = match self.sample {
            Some(before) => (SAMPLE_INTERVAL, before.acknowledged != acknowledged),
            None => (SECOND_SAMPLE_DELAY, true),
        };
        let contention = if has_producers { Contention::Producers } else { Contention::Idle };
        lock(&self.in_flight.inner).congestion.set_contention(contention);
        self.sample = Some(Sample { next_at: now + wait, rate, acknowledged });
        rate
    }

    pub(super) fn begin(&mut self, slot: u32, now: Instant) {
        self.reading = Some((slot, now));
    }

    /// Returns when the read began.
    pub(super) fn end(&mut self) -> Instant {
        self.reading.take().map_or_else(Instant::now, |(_, begun)| begun)
    }

    /// Records a piece that was sent.
    pub(super) fn sent(&mut self, slot: u32, subscription: &mut Subscription, bytes: u64, begun: Instant) {
        let now = Instant::now();
        let end = subscription.next;
        self.in_flight.sent(slot, Piece { end, bytes, begun });
        // Bytes sent without a throttle do not count against a later one.
        if self.is_throttled() {
            self.throttle.sent(bytes);
        }
        let Some(turn) = &mut self.turn else { return };
        turn.sent += bytes;
        if end >= turn.lap.to {
            if now - turn.lap.at <= ABOUT_TO_JOIN {
                subscription.joining_until = Some(now + JOINING_MAX);
            }
            turn.lap = Lap { at: now, from: end, to: subscription.shared.log_end() };
        }
    }
}

fn is_copied_to(image: &Image, partition: TopicPartition, follower: NodeId) -> bool {
    let partition = image.partition(partition);
    partition.is_some_and(|known| known.adding.contains(&follower) && !known.isr.contains(&follower))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_outrun_when_it_gains_nothing_on_producers() {
        let at = Offset::new;
        let lap = Lap { at: Instant::now(), from: at(0), to: at(1000) };
        assert!(!lap.is_outrun(at(0), at(1000)), "nobody produces");
        assert!(lap.is_outrun(at(199), at(1100)));
        assert!(!lap.is_outrun(at(200), at(1100)), "two records for each new one");
    }

    fn turn_of_a_quiet_partition(since: Instant, sent: u64) -> CopyTurn {
        CopyTurn { since, sent, lap: Lap { at: since, from: Offset::new(0), to: Offset::new(1000) } }
    }

    #[test]
    fn a_copy_below_the_least_rate_does_not_yield() {
        let since = Instant::now();
        let turn = turn_of_a_quiet_partition(since, 1024 * 1024);
        let is_urgent =
            |ms| turn.is_urgent(Offset::new(10), Offset::new(1000), since + Duration::from_millis(ms));
        assert!(!is_urgent(1900));
        assert!(is_urgent(2100));
    }

    #[test]
    fn only_a_throttled_copy_loses_its_turn() {
        let since = Instant::now();
        let turn = turn_of_a_quiet_partition(since, 0);
        assert!(!turn.is_over(true, since + TURN_MAX / 2));
        assert!(turn.is_over(true, since + TURN_MAX));
        assert!(!turn.is_over(false, since + 100 * TURN_MAX));
    }
}
