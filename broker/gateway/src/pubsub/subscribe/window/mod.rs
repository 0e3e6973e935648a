//! Decides how much is sent ahead to a subscriber. Time is an argument.
//!
//! Whatever waits in the subscriber's buffer is repeated after a failure, and delays rebalances, so [`Pace`] keeps the
//! window small. That must not starve a subscriber that collects records before it acknowledges them. When
//! acknowledgements stop, further records are therefore sent on a *guess*, and the window keeps the size that has made
//! them resume. A guess can't be taken back if the handler was merely slow, so it stays in one partition.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::pace::{Pace, Round, Work};

/// The most unacknowledged records, unless the subscriber sets its own limit.
const UNACKNOWLEDGED_MAX_DEFAULT: usize = 2000;
/// Acknowledgements within this time of the end of a pause belong to one batch.
const BATCH_TIME: Duration = Duration::from_millis(500);
/// Each record extends that time, because a busy client needs longer to send thousands of acknowledgements.
const BATCH_TIME_PER_RECORD: Duration = Duration::from_millis(5);
/// How long after an acknowledgement a delivery may be cut short to fill the window.
const FILL_DELAY: Duration = Duration::from_millis(100);
/// The longest wait before a guess for a subscriber that has worked steadily.
const STEADY_DELAY_MAX: Duration = Duration::from_secs(60);
/// How long a guess stays in one partition without any acknowledgement. That one may have too few records for a batch.
const CONFINEMENT_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Allowance {
    /// The limit of the next delivery, whose first record may exceed the bytes.
    Now(Work),
    /// Nothing may be sent until the next event, or until this time.
    Later(Option<Instant>),
}

/// What may be sent beyond the window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Guess {
    /// The window has room.
    Needless,
    /// Nothing, until this time.
    Later(Instant),
    /// The records of one partition, until this time.
    Confined(Instant),
    Unconfined,
}

struct QueuedDelivery {
    work: Work,
    sent_at: Instant,
}

/// The acknowledgements that end a pause in which the window has grown.
struct AcknowledgementBurst {
    until: Instant,
    /// How many records were unacknowledged at the end of the pause.
    records_max: usize,
    work: Work,
    /// The size of the window before the pause.
    size_before: Work,
}

pub struct DeliveryWindow {
    explicit_max: Option<usize>,
    acknowledge_timeout: Duration,
    pace: Pace,
    /// The smallest size for a subscriber that has been seen to collect records.
    floor: Option<Work>,
    unacknowledged: Work,
    deliveries: BTreeMap<u64, QueuedDelivery>,
    /// The last acknowledgement, or the first delivery after all were acknowledged.
    progress_at: Instant,
    has_grown: bool,
    batch: Option<AcknowledgementBurst>,
    round: Round,
    /// The id of the round's first delivery, once it is sent.
    round_start: Option<u64>,
    /// The id of the delivery that first filled the window in this round.
    round_end: Option<u64>,
    /// How many records of the round are acknowledged.
    round_records: usize,
    last_latency: Duration,
    /// The sum of the latencies of all rounds.
    busy_time: Duration,
    /// The time added to the acknowledgement timeout, because records were held back.
    timeout_extension: Duration,
}

impl DeliveryWindow {
    pub fn new(explicit_max: Option<usize>, acknowledge_timeout: Duration, now: Instant) -> Self {
        Self {
            explicit_max,
            acknowledge_timeout,
            pace: Pace::new(),
            floor: None,
            unacknowledged: Work::default(),
            deliveries: BTreeMap::new(),
            progress_at: now,
            has_grown: false,
            batch: None,
            round: Round::default(),
            round_start: None,
            round_end: None,
            round_records: 0,
            last_latency: Duration::ZERO,
            busy_time: Duration::ZERO,
            timeout_extension: Duration::ZERO,
        }
    }

    /// How much may be sent now, if `available` records are ready.
    pub fn allow(&mut self, available: usize, now: Instant) -> Allowance {
        let guess = self.guess(now);
        if guess != Guess::Needless {
            self.note_full();
            self.extend_timeout();
            if let Guess::Later(at) = guess {
                return Allowance::Later(Some(at));
            }
            self.has_grown = true;
        }
        // Deliveries do not grow during a pause, so that a slow handler finishes each in time.
        let delivery_size = self.pace.delivery_size;
        let max = self.explicit_max.unwrap_or(UNACKNOWLEDGED_MAX_DEFAULT);
        let records = delivery_size.records.min(max / 4).max(1).min(available);
        let room = max - self.unacknowledged.records;
        if room < records {
            self.note_full();
        }
        // Filling every gap at once would make the deliveries smaller and smaller.
        let fill_at = self.progress_at + FILL_DELAY;
        if room == 0 || (room < records && now < fill_at) {
            return Allowance::Later((room > 0).then_some(fill_at));
        }
        Allowance::Now(Work { records: records.min(room), ..delivery_size })
    }

    fn note_full(&mut self) {
        if self.round_start.is_some() && !self.round.was_full {
            self.round.was_full = true;
            self.round_end = self.deliveries.keys().next_back().copied();
        }
    }

    fn size(&self) -> Work {
        self.pace.size.combine(self.floor.unwrap_or_default(), usize::max)
    }

    pub fn guess(&self, now: Instant) -> Guess {
        let size = self.size();
        // A subscriber that sets its own limit of records is paced only in bytes, which protects a slow link.
        let has_room = self.unacknowledged.bytes < size.bytes
            && (self.explicit_max.is_some() || self.unacknowledged.records < size.records);
        if has_room {
            return Guess::Needless;
        }
        let start = self.progress_at + self.guess_delay();
        match start + self.confinement_time() {
            _ if now < start => Guess::Later(start),
            end if now < end => Guess::Confined(end),
            _ => Guess::Unconfined,
        }
    }

    /// A pause looks the same whether a handler is slow or collects records, so the default waits for slow handlers
    /// first. A short acknowledgement timeout shows that there are none. After steady work, a pause is more likely a
    /// hiccup, as when the handler's database fails over.
    fn guess_delay(&self) -> Duration {
        let steady_time = if self.floor.is_some() { Duration::ZERO } else { 4 * self.busy_time };
        let delay = match self.explicit_max {
            Some(_) => Duration::from_secs(1),
            None => steady_time.clamp(Duration::from_secs(6), STEADY_DELAY_MAX),
        };
        delay.max(self.last_latency * 3 / 2).min(self.acknowledge_timeout / 2)
    }

    /// A subscriber that sets its own limit has asked for that many records.
    fn confinement_time(&self) -> Duration {
        match self.explicit_max {
            Some(_) => Duration::ZERO,
            None => CONFINEMENT_TIME.min(self.acknowledge_timeout / 2),
        }
    }

    /// How long the oldest delivery may remain the oldest.
    pub fn timeout(&self) -> Duration {
        self.acknowledge_timeout + self.timeout_extension
    }

    /// Records are being held back, which the subscriber may be waiting for.
    pub fn extend_timeout(&mut self) {
        self.timeout_extension = self.guess_delay() + self.confinement_time();
    }

    /// Another delivery has become the oldest.
    pub fn reset_timeout(&mut self) {
        self.timeout_extension = Duration::ZERO;
    }

    pub fn record_delivery(&mut self, id: u64, work: Work, now: Instant) {
        if self.deliveries.is_empty() {
            self.progress_at = now;
        }
        self.deliveries.insert(id, QueuedDelivery { work, sent_at: now });
        self.unacknowledged = self.unacknowledged.plus(work);
        self.round_start.get_or_insert(id);
        if !self.has_grown {
            self.round.load = self.round.load.combine(self.unacknowledged, usize::max);
        }
    }

    /// `work` is all or a part of what was left of the delivery.
    pub fn record_acknowledgement(&mut self, id: u64, work: Work, now: Instant) {
        let delivery = self.deliveries.get_mut(&id).expect("the ledger acknowledges only open deliveries");
        delivery.work = delivery.work.minus(work);
        let latency = now - delivery.sent_at;
        if delivery.work.records == 0 {
            self.deliveries.remove(&id);
        }
        self.unacknowledged = self.unacknowledged.minus(work);
        self.progress_at = now;
        self.measure_batch(work, now);
        if self.round_start.is_some_and(|start| start <= id) {
            self.measure_round(work, latency);
        }
    }

    /// A slow handler ends a pause with no more than it had before. Twice a larger batch lets the subscriber collect
    /// the next one without a pause.
    fn measure_batch(&mut self, work: Work, now: Instant) {
        if std::mem::take(&mut self.has_grown) {
            self.batch = Some(AcknowledgementBurst {
                until: now + BATCH_TIME,
                records_max: self.unacknowledged.records + work.records,
                work: Work::default(),
                size_before: self.size(),
            });
        }
        let Some(batch) = self.batch.as_mut().filter(|batch| now < batch.until) else { return };
        batch.work = batch.work.plus(work);
        if batch.work.records < batch.records_max {
            batch.until += BATCH_TIME_PER_RECORD * work.records as u32;
        } else {
            batch.until = now;
        }
        let Work { records, bytes } = batch.size_before;
        if batch.work.bytes > bytes || (self.explicit_max.is_none() && batch.work.records > records) {
            self.floor = Some(batch.work.times(2.0).combine(self.floor.unwrap_or_default(), usize::max));
        }
    }

    /// A round ends when the delivery that filled the window is acknowledged, because only that one has waited behind
    /// the whole load. It can be lucky among concurrent handlers, so half of the load must be acknowledged too.
    fn measure_round(&mut self, work: Work, latency: Duration) {
        self.round.latency = self.round.latency.max(latency);
        self.round_records += work.records;
        let is_complete = self.round_end.is_some_and(|end| !self.deliveries.contains_key(&end))
            && 2 * self.round_records >= self.round.load.records;
        if !is_complete && !self.deliveries.is_empty() {
            return;
        }
        let round = std::mem::take(&mut self.round);
        self.round_start = None;
        self.round_end = None;
        self.round_records = 0;
        self.last_latency = round.latency;
        self.busy_time += round.latency;
        // A round whose deliveries were all sent during a pause has no load of its own.
        if round.load.records > 0 {
            self.pace.adjust(round);
        }
    }
}

#[cfg(test)]
mod tests;
