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
    pace: Pace,
    under_way: VecDeque<(Instant, u64, Instant)>,
}

impl Disk {
    fn new() -> Self {
        let start = Instant::now();
        Self { start, now: start, free: start, pace: Pace::default(), under_way: VecDeque::new() }
    }

    fn takes(&mut self, time: Duration) -> Instant {
        self.free = self.free.max(self.now) + time;
        self.free
    }

    /// Simulates `ms` milliseconds, in each of which other traffic needs the disk time that `others` returns.
    /// Returns the bytes copied, and the longest time that other traffic queued behind copies.
    fn run(&mut self, ms: u64, others: impl Fn(u64) -> Duration) -> (u64, Duration) {
        let (mut copied, mut waited) = (0, Duration::ZERO);
        for _ in 0..ms * 10 {
            self.now += Duration::from_micros(100);
            let passed = self.now - self.start;
            if passed.subsec_micros().is_multiple_of(1000) {
                let ahead: u64 = self.under_way.iter().map(|(_, bytes, _)| bytes).sum();
                waited = waited.max(Duration::from_millis(1).mul_f64(ahead as f64 / RATE as f64));
                self.takes(others(u64::try_from(passed.as_millis()).unwrap()));
            }
            while let Some((_, bytes, begun)) = self.under_way.pop_front_if(|(done, ..)| *done <= self.now) {
                self.pace.synced(bytes, self.now - begun, self.now);
                copied += bytes;
            }
            while let Leave::Send(bytes) = self.pace.leave(false, self.now) {
                let done = self.takes(Duration::from_millis(1).mul_f64(bytes as f64 / RATE as f64)) + SYNC;
                self.pace.sent(bytes);
                self.under_way.push_back((done, bytes, self.now));
            }
        }
        (copied, waited)
    }
}

fn nobody(_: u64) -> Duration {
    Duration::ZERO
}

/// Other traffic saturates the disk, except for brief gaps.
fn many(ms: u64) -> Duration {
    if ms % 100 < 5 { Duration::ZERO } else { Duration::from_micros(1040) }
}

#[test]
fn an_idle_disk_is_used_and_its_queue_stays_short() {
    let mut disk = Disk::new();
    disk.run(300, nobody);
    let (copied, waited) = disk.run(1000, nobody);
    assert!(copied >= RATE * 1000 * 9 / 10, "{copied} bytes in a second");
    assert!(waited <= Duration::from_millis(10), "whoever comes waits for {waited:?}");
}

#[test]
fn an_idle_disk_gets_large_pieces() {
    let mut disk = Disk::new();
    disk.run(1000, nobody);
    let sizes: Vec<u64> = disk.under_way.iter().map(|(_, bytes, _)| *bytes).collect();
    assert!(!sizes.is_empty() && sizes.iter().all(|bytes| *bytes == Beside::Nobody.piece_max()), "{sizes:?}");
}

#[test]
fn on_a_busy_disk_copies_leave_it_to_others_and_advance_all_the_same() {
    let mut disk = Disk::new();
    disk.run(1000, many);
    let (copied, waited) = disk.run(5000, many);
    assert!(copied <= RATE * 5000 / 10, "{copied} bytes in five seconds");
    assert!(copied >= 5 << 20, "{copied} bytes in five seconds");
    assert!(waited <= Duration::from_millis(1), "others wait for {waited:?}");
}

#[test]
fn copies_make_way_at_once_and_come_back() {
    let mut disk = Disk::new();
    disk.run(1000, nobody);
    disk.run(200, many);
    let (copied, _) = disk.run(1000, many);
    assert!(copied <= RATE * 1000 / 10, "{copied} bytes in a second");
    disk.run(500, nobody);
    let (copied, _) = disk.run(1000, nobody);
    assert!(copied >= RATE * 1000 * 9 / 10, "{copied} bytes in a second");
}

#[test]
fn producers_find_less_before_them() {
    let mut disk = Disk::new();
    disk.run(1000, nobody);
    disk.pace.spare(Beside::Producers);
    disk.run(100, nobody);
    let (copied, waited) = disk.run(1000, nobody);
    assert!(waited <= Duration::from_millis(2), "whoever comes waits for {waited:?}");
    assert!(copied >= RATE * 1000 / 10, "{copied} bytes in a second");
}

#[test]
fn in_haste_nobody_is_spared() {
    let mut pace = Pace::default();
    let start = Instant::now();
    while let Leave::Send(bytes) = pace.leave(false, start) {
        pace.sent(bytes);
    }
    assert_eq!(pace.leave(false, start), Leave::WhenSynced);
    assert!(matches!(pace.leave(true, start), Leave::Send(_)));
}
