//! Copies competing with other traffic on a simulated disk, which executes one write at a time.

use std::collections::VecDeque;

use super::*;

/// Bytes per millisecond: 400 MB/s.
const RATE: u64 = 400_000;

/// The latency of a sync, on top of the write.
const SYNC: Duration = Duration::from_millis(1);

/// A disk, and the copy to it.
struct Disk {
    start: Instant,
    now: Instant,
    /// When its queue is empty.
    free: Instant,
    round_trip: Duration,
    congestion: CongestionWindow,
    in_flight: VecDeque<(Instant, u64, Instant)>,
}

impl Disk {
    fn new() -> Self {
        let start = Instant::now();
        Self {
            start,
            now: start,
            free: start,
            round_trip: Duration::ZERO,
            congestion: CongestionWindow::new(10 << 20),
            in_flight: VecDeque::new(),
        }
    }

    fn takes(&mut self, time: Duration) -> Instant {
        self.free = self.free.max(self.now) + time;
        self.free
    }

    /// Simulates `ms` milliseconds, in each of which other traffic needs the disk time that `others` returns.
    /// Returns the bytes copied, and the longest time that other traffic queued behind copies.
    fn run(&mut self, ms: u64, others: impl Fn(u64) -> Duration) -> (u64, Duration) {
        let mut copied = 0;
        let mut waited = Duration::ZERO;
        for _ in 0..ms * 10 {
            self.now += Duration::from_micros(100);
            let passed = self.now - self.start;
            if passed.subsec_micros().is_multiple_of(1000) {
                let ahead: u64 = self.in_flight.iter().map(|(_, bytes, _)| bytes).sum();
                waited = waited.max(Duration::from_millis(1).mul_f64(ahead as f64 / RATE as f64));
                self.takes(others(u64::try_from(passed.as_millis()).unwrap()));
            }
            while let Some((_, bytes, begun)) = self.in_flight.pop_front_if(|(done, ..)| *done <= self.now) {
                self.congestion.synced(bytes, self.now - begun, self.now);
                copied += bytes;
            }
            while let SendPermission::Send(bytes) = self.congestion.permission(false, self.now) {
                let done = self.takes(Duration::from_millis(1).mul_f64(bytes as f64 / RATE as f64))
                    + SYNC
                    + self.round_trip;
                self.congestion.sent(bytes);
                self.in_flight.push_back((done, bytes, self.now));
            }
        }
        (copied, waited)
    }
}

fn idle(_: u64) -> Duration {
    Duration::ZERO
}

/// Other traffic saturates the disk, except for brief gaps.
fn busy(ms: u64) -> Duration {
    if ms % 100 < 5 { Duration::ZERO } else { Duration::from_micros(1040) }
}

#[test]
fn an_idle_disk_is_used_and_its_queue_stays_short() {
    let mut disk = Disk::new();
    disk.run(300, idle);
    let (copied, waited) = disk.run(1000, idle);
    assert!(copied >= RATE * 1000 * 9 / 10, "{copied} bytes in a second");
    assert!(waited <= Duration::from_millis(11), "new writes wait for {waited:?}");
}

#[test]
fn an_idle_disk_gets_large_pieces() {
    let mut disk = Disk::new();
    disk.run(1000, idle);
    let sizes: Vec<u64> = disk.in_flight.iter().map(|(_, bytes, _)| *bytes).collect();
    assert!(!sizes.is_empty() && sizes.iter().all(|bytes| *bytes == PIECE_MAX), "{sizes:?}");
}

#[test]
fn on_a_busy_disk_copies_yield_and_still_advance() {
    let mut disk = Disk::new();
    disk.run(1000, busy);
    let (copied, waited) = disk.run(5000, busy);
    assert!(copied <= RATE * 5000 / 10, "{copied} bytes in five seconds");
    assert!(copied >= 5 << 20, "{copied} bytes in five seconds");
    assert!(waited <= Duration::from_millis(1), "others wait for {waited:?}");
}

#[test]
fn copies_back_off_quickly_and_recover() {
    let mut disk = Disk::new();
    disk.run(1000, idle);
    disk.run(200, busy);
    let (copied, _) = disk.run(1000, busy);
    assert!(copied <= RATE * 1000 / 10, "{copied} bytes in a second");
    disk.run(500, idle);
    let (copied, _) = disk.run(1000, idle);
    assert!(copied >= RATE * 1000 * 9 / 10, "{copied} bytes in a second");
}

#[test]
fn light_traffic_with_slow_fsyncs_leaves_most_of_the_disk_to_copies() {
    let twenty_per_second = |ms| Duration::from_millis(if ms % 50 == 0 { 3 } else { 0 });
    let mut disk = Disk::new();
    disk.run(1000, twenty_per_second);
    let (copied, _) = disk.run(1000, twenty_per_second);
    assert!(copied >= RATE * 1000 * 8 / 10, "{copied} bytes in a second");
}

#[test]
fn an_urgent_copy_ignores_the_window() {
    let mut congestion = CongestionWindow::default();
    let start = Instant::now();
    while let SendPermission::Send(bytes) = congestion.permission(false, start) {
        congestion.sent(bytes);
    }
    assert_eq!(congestion.permission(false, start), SendPermission::WhenSynced);
    assert!(matches!(congestion.permission(true, start), SendPermission::Send(_)));
}

fn distant_disk(credit: u64) -> Disk {
    let congestion = CongestionWindow::new(credit);
    Disk { round_trip: Duration::from_millis(100), congestion, ..Disk::new() }
}

#[test]
fn a_long_path_is_filled_up_to_half_of_the_followers_credit() {
    for credit in [10 << 20, 20 << 20] {
        let mut disk = distant_disk(credit);
        disk.run(2000, idle);
        let (copied, _) = disk.run(1000, idle);
        assert!(copied >= 9 * credit / 2, "{copied} bytes in ten round trips");
        assert!(disk.congestion.bytes_in_flight <= credit / 2);
    }
}

#[test]
fn copies_on_a_long_path_yield_to_a_busy_disk() {
    let mut disk = distant_disk(10 << 20);
    disk.run(2000, idle);
    disk.run(3000, busy);
    let (copied, _) = disk.run(5000, busy);
    assert!((1 << 20..40 << 20).contains(&copied), "{copied} bytes in five seconds");
}

#[test]
fn a_long_path_is_filled_by_batches_that_are_larger_than_a_piece() {
    let batch_bytes = 1 << 20;
    let transmission = Duration::from_millis(40);
    let mut link = distant_disk(10 << 20);
    // A small first batch sets a minimum latency that no large one can match.
    link.congestion.sent(1000);
    link.congestion.synced(1000, link.round_trip, link.now);
    let mut latencies = Vec::new();
    while link.now - link.start < 500 * transmission {
        link.now += Duration::from_millis(1);
        while let Some((_, bytes, begun)) = link.in_flight.pop_front_if(|(done, ..)| *done <= link.now) {
            link.congestion.synced(bytes, link.now - begun, link.now);
            latencies.push(link.now - begun);
        }
        while let SendPermission::Send(_) = link.congestion.permission(false, link.now) {
            let done = link.takes(transmission) + link.round_trip;
            link.congestion.sent(batch_bytes);
            link.in_flight.push_back((done, batch_bytes, link.now));
        }
    }
    assert!(latencies.len() >= 450, "{} of the 500 batches that the link can carry", latencies.len());
    assert!(latencies.iter().all(|latency| *latency <= 2 * link.round_trip), "{latencies:?}");
}
