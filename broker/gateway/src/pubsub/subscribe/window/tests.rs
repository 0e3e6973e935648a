//! Model subscribers work through an endless backlog in simulated time.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(300);
const MINUTE: Duration = Duration::from_secs(60);
/// The time from a subscriber to the broker.
const LINK_DELAY: Duration = Duration::from_millis(1);
const SEED: u64 = 1;

#[derive(Clone, Copy, Debug)]
enum Acknowledges {
    AtOnce,
    /// When it has processed this many records.
    InBatches(usize),
    /// When it has nothing left to do, as a program that blocks its event loop.
    WhenIdle,
    Every(Duration),
}

struct Model {
    explicit_max: Option<usize>,
    timeout: Duration,
    record_bytes: usize,
    /// The time to transmit one record.
    link_time: Duration,
    handlers: usize,
    work_time: RangeInclusive<Duration>,
    acknowledges: Acknowledges,
    /// The broker sends further deliveries between the acknowledgements of one burst.
    acknowledgement_time: Duration,
}

const FAST: Model = Model {
    explicit_max: None,
    timeout: TIMEOUT,
    record_bytes: 100,
    link_time: Duration::ZERO,
    handlers: 1,
    work_time: millis(1, 1),
    acknowledges: Acknowledges::AtOnce,
    acknowledgement_time: Duration::from_micros(200),
};

const fn millis(from: u64, to: u64) -> RangeInclusive<Duration> {
    Duration::from_millis(from)..=Duration::from_millis(to)
}

#[derive(Default, Debug)]
struct Outcome {
    first_acknowledgement: Option<Duration>,
    longest_pause: Duration,
    /// During the last minute.
    recent_records: usize,
    unacknowledged_max: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Processed { id: u64, records: usize },
    Flush,
    Acknowledged { id: u64, records: usize },
}

impl Model {
    fn run(&self, duration: Duration) -> Outcome {
        println!("seed {SEED}");
        let mut random = StdRng::seed_from_u64(SEED);
        let start = Instant::now();
        let mut now = start;
        let mut window = DeliveryWindow::new(self.explicit_max, self.timeout, now);
        let mut downlink_free_at = now;
        let mut uplink_free_at = now;
        let mut handlers_free_at = vec![now; self.handlers];
        let mut events = BTreeSet::from([(now, Event::Flush)]);
        let mut processed = Vec::new();
        let mut acknowledged_at = now;
        let mut outcome = Outcome::default();
        let mut id = 0;
        let work_of = |records| Work { records, bytes: records * self.record_bytes };
        while now < start + duration {
            let wake_at = match window.allow(usize::MAX, now) {
                Allowance::Now(limit) => {
                    let records = limit.records.min(limit.bytes / self.record_bytes).max(1);
                    id += 1;
                    window.record_delivery(id, work_of(records), now);
                    outcome.unacknowledged_max =
                        outcome.unacknowledged_max.max(window.unacknowledged.records);
                    downlink_free_at = downlink_free_at.max(now) + self.link_time * records as u32;
                    let done_at = (0..records).map(|_| {
                        let handler = handlers_free_at.iter_mut().min().unwrap();
                        *handler =
                            downlink_free_at.max(*handler) + random.random_range(self.work_time.clone());
                        *handler
                    });
                    events.insert((done_at.max().unwrap(), Event::Processed { id, records }));
                    continue;
                }
                Allowance::Later(wake_at) => wake_at,
            };
            let next = wake_at.into_iter().chain(events.first().map(|(at, _)| *at)).min();
            now = next.expect("the subscriber waits for records that never come");
            assert!(now < acknowledged_at + window.timeout(), "a delivery is overdue");
            let Some((_, event)) = events.first().copied().filter(|(at, _)| *at == now) else { continue };
            events.pop_first();
            let is_flushing = match (event, self.acknowledges) {
                (Event::Acknowledged { id, records }, _) => {
                    window.record_acknowledgement(id, work_of(records), now);
                    window.reset_timeout();
                    outcome.recent_records += if now + MINUTE >= start + duration { records } else { 0 };
                    if *outcome.first_acknowledgement.get_or_insert(now - start) < now - start {
                        outcome.longest_pause = outcome.longest_pause.max(now - acknowledged_at);
                    }
                    acknowledged_at = now;
                    false
                }
                (Event::Flush, Acknowledges::Every(interval)) => {
                    events.insert((now + interval, Event::Flush))
                }
                (Event::Flush, _) => false,
                (Event::Processed { id, records }, acknowledges) => {
                    processed.push((id, records));
                    match acknowledges {
                        Acknowledges::AtOnce => true,
                        Acknowledges::InBatches(size) => {
                            processed.iter().map(|it| it.1).sum::<usize>() >= size
                        }
                        Acknowledges::WhenIdle => handlers_free_at[0] <= now,
                        Acknowledges::Every(_) => false,
                    }
                }
            };
            for (id, records) in processed.extract_if(.., |_| is_flushing) {
                uplink_free_at = uplink_free_at.max(now) + self.acknowledgement_time;
                events.insert((uplink_free_at + LINK_DELAY, Event::Acknowledged { id, records }));
            }
        }
        println!("{:?}, {:?}: {outcome:?}", self.work_time, self.acknowledges);
        outcome
    }
}

#[test]
fn a_serial_handler_stays_busy_with_little_work_in_its_buffer() {
    for (ms, buffered_max) in [(1, 2000), (20, 90), (150, 10), (650, 3), (5000, 2)] {
        let outcome = Model { work_time: millis(ms, ms), ..FAST }.run(2 * MINUTE);
        assert!(outcome.first_acknowledgement.unwrap() < Duration::from_millis(ms + 10));
        assert!(outcome.unacknowledged_max <= buffered_max && outcome.recent_records as u64 * ms >= 59_000);
    }
}

#[test]
fn a_serial_handler_whose_times_vary_is_not_flooded() {
    for (ms, buffered_max) in [(40, 200), (1300, 64), (5000, 32)] {
        let outcome = Model { work_time: millis(0, ms), ..FAST }.run(10 * MINUTE);
        assert!(outcome.unacknowledged_max <= buffered_max);
    }
}

#[test]
fn a_handler_that_acknowledges_only_when_it_is_idle_gets_short_rounds() {
    for (ms, round_max) in [(1, 3), (5, 3), (25, 3), (150, 3), (650, 3), (4000, 9)] {
        let model = Model { work_time: millis(ms, ms), acknowledges: Acknowledges::WhenIdle, ..FAST };
        assert!(model.run(5 * MINUTE).longest_pause <= Duration::from_secs(round_max));
    }
}

#[test]
fn a_handler_that_outlasts_the_first_pause_still_acknowledges_every_record() {
    let outcome = Model { work_time: millis(30_000, 30_000), ..FAST }.run(30 * MINUTE);
    assert!(outcome.longest_pause < Duration::from_secs(31));
}

#[test]
fn a_slow_link_queues_less_than_three_seconds() {
    for explicit_max in [None, Some(2000)] {
        let link_time = Duration::from_millis(125);
        let outcome = Model { explicit_max, record_bytes: 4000, link_time, ..FAST }.run(2 * MINUTE);
        assert!(outcome.unacknowledged_max < 24 && outcome.recent_records >= 470);
    }
}

#[test]
fn two_hundred_concurrent_handlers_are_kept_busy() {
    for (from, to) in [(1000, 1000), (5000, 5000), (500, 1500), (4000, 6000), (0, 4000)] {
        let outcome = Model { handlers: 200, work_time: millis(from, to), ..FAST }.run(3 * MINUTE);
        let capacity = 200 * 60_000 * 2 / (from + to);
        assert!(outcome.recent_records as u64 >= capacity * 80 / 100);
    }
}

#[test]
fn a_subscriber_that_acknowledges_on_a_timer_reaches_the_whole_window_within_ten_rounds() {
    for seconds in [2, 3, 5, 7, 10, 15] {
        let interval = Duration::from_secs(seconds);
        let model = Model { work_time: millis(0, 0), acknowledges: Acknowledges::Every(interval), ..FAST };
        assert!(model.run(10 * interval + MINUTE).recent_records as u64 >= 1900 * (60 / seconds));
    }
}

#[test]
fn a_subscriber_that_collects_records_waits_only_for_its_first_batch() {
    for (explicit_max, timeout, batch, first_within) in [
        (None, TIMEOUT, 1000, 8),
        (None, TIMEOUT, 2000, 9),
        (None, Duration::from_secs(3), 1000, 4),
        (Some(1000), TIMEOUT, 1000, 3),
        (Some(7777), TIMEOUT, 7777, 10),
    ] {
        let model = Model { explicit_max, timeout, acknowledges: Acknowledges::InBatches(batch), ..FAST };
        let outcome = model.run(2 * MINUTE);
        assert!(outcome.first_acknowledgement.unwrap() <= Duration::from_secs(first_within));
        assert!(
            outcome.recent_records >= 50_000 && outcome.unacknowledged_max <= explicit_max.unwrap_or(2000)
        );
    }
}

#[test]
fn a_batch_is_recognized_although_its_acknowledgements_arrive_slowly() {
    let acknowledgement_time = Duration::from_millis(4);
    let model = Model { acknowledges: Acknowledges::InBatches(1000), acknowledgement_time, ..FAST };
    assert!(model.run(2 * MINUTE).longest_pause < Duration::from_secs(3));
}

const RECORD: Work = Work { records: 1, bytes: 100 };

/// Has had this many records, a minute apart, and has acknowledged each after `latency`.
fn after_quiet_work(records: u64, latency: Duration, now: &mut Instant) -> DeliveryWindow {
    let mut window = DeliveryWindow::new(None, TIMEOUT, *now);
    for id in 1..=records {
        *now += MINUTE;
        window.record_delivery(id, RECORD, *now);
        *now += latency;
        window.record_acknowledgement(id, RECORD, *now);
    }
    window
}

#[test]
fn a_hiccup_does_not_flood_a_steady_subscriber_but_its_window_still_grows_in_the_end() {
    let mut now = Instant::now();
    let mut id = 50;
    let mut window = after_quiet_work(id, Duration::from_millis(400), &mut now);
    let mut fill = |at| {
        while matches!(window.allow(1, at), Allowance::Now(_)) {
            id += 1;
            window.record_delivery(id, RECORD, at);
        }
        window.unacknowledged.records
    };
    assert_eq!([fill(now), fill(now + MINUTE * 3 / 4), fill(now + 2 * MINUTE)], [2, 2, 2000]);
}

#[test]
fn a_quiet_and_fast_subscriber_is_ready_for_a_burst() {
    let mut now = Instant::now();
    let mut window = after_quiet_work(400, Duration::from_millis(1), &mut now);
    assert!(matches!(window.allow(500, now), Allowance::Now(Work { records: 200.., .. })));
}
