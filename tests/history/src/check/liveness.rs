//! Measures how long partitions acknowledged no writes, and how soon they recovered from faults. Time in
//! which no producer was waiting does not count.

use std::collections::HashMap;
use std::time::Duration;

use crate::check::verdict::FaultSpan;
use crate::event::{Acks, At, FaultBegins, Outcome, PartitionRef, Produce};

/// Shorter gaps are not reported.
const GAP_MIN: Duration = Duration::from_millis(200);

/// A time in which a partition had pending writes and acknowledged none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Gap {
    pub partition: PartitionRef,
    /// The last ack, or the start of the first pending write.
    pub from: At,
    /// The next ack, or the time when the last write was given up.
    pub to: At,
    /// The longest part without an active fault, counting the settle time after a fault as part of it.
    pub healthy: Duration,
}

impl Gap {
    pub fn length(&self) -> Duration {
        self.to.since(self.from)
    }
}

/// How soon a partition whose leader was hit was writable again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovery {
    /// The fault's index in [`crate::Verdict::faults`].
    pub fault: usize,
    pub partition: PartitionRef,
    /// From the start of the fault to the first ack of a record sent after it; `None` if there was none.
    pub took: Option<Duration>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Liveness {
    /// Gaps of 200 ms and more, longest first.
    pub gaps: Vec<Gap>,
    /// The longest time without an ack while no fault was active, over all partitions.
    pub longest_healthy: Duration,
    /// In the order of the faults.
    pub recoveries: Vec<Recovery>,
    pub names: HashMap<PartitionRef, String>,
}

#[derive(Default)]
struct PartitionLiveness {
    last_ack: Option<At>,
    /// The earliest start of the writes that ended without an ack since the last ack.
    pending_since: Option<At>,
    /// When the last of them was given up.
    given_up: Option<At>,
    /// Indexes of the recoveries that wait for the next ack.
    pending_recoveries: Vec<usize>,
}

impl PartitionLiveness {
    /// Ends the gap of writes that were given up.
    fn close(&mut self, partition: PartitionRef, gaps: &mut Vec<Gap>) {
        if let (Some(since), Some(given_up)) = (self.pending_since.take(), self.given_up.take()) {
            let from = self.last_ack.map_or(since, |last| last.max(since));
            add_gap(gaps, partition, from, given_up);
        }
    }
}

#[derive(Default)]
pub(super) struct LivenessTracker {
    partitions: HashMap<PartitionRef, PartitionLiveness>,
    gaps: Vec<Gap>,
    recoveries: Vec<Recovery>,
    begins: Vec<At>,
}

impl LivenessTracker {
    pub(super) fn fault(&mut self, fault: &FaultBegins) {
        for led in &fault.leads {
            self.partitions.entry(*led).or_default().pending_recoveries.push(self.recoveries.len());
            self.recoveries.push(Recovery { fault: self.begins.len(), partition: *led, took: None });
        }
        self.begins.push(fault.at);
    }

    pub(super) fn produced(&mut self, produce: &Produce) {
        if produce.acks == Acks::None {
            return;
        }
        let state = self.partitions.entry(produce.partition).or_default();
        if state.given_up.is_some_and(|given_up| given_up < produce.invoked) {
            // No write was pending between that one and this one.
            state.close(produce.partition, &mut self.gaps);
        }
        let pending_since = state.pending_since.map_or(produce.invoked, |since| since.min(produce.invoked));
        if !matches!(produce.outcome, Outcome::Ok(_)) {
            state.pending_since = Some(pending_since);
            state.given_up = state.given_up.max(Some(produce.completed));
            return;
        }
        let from = state.last_ack.map_or(pending_since, |last| last.max(pending_since));
        state.last_ack = state.last_ack.max(Some(produce.completed));
        (state.pending_since, state.given_up) = (None, None);
        add_gap(&mut self.gaps, produce.partition, from, produce.completed);
        let recoveries = &mut self.recoveries;
        let begins = &self.begins;
        state.pending_recoveries.retain(|hit| {
            let recovery = &mut recoveries[*hit];
            let begin = begins[recovery.fault];
            if produce.invoked >= begin {
                recovery.took = Some(produce.completed.since(begin));
            }
            recovery.took.is_none()
        });
    }

    /// Partitions of deleted topics owe no more acks.
    pub(super) fn finish(
        mut self,
        faults: &[FaultSpan],
        settle: Duration,
        deleted: impl Fn(PartitionRef) -> bool,
    ) -> Liveness {
        for (partition, state) in self.partitions.iter_mut().filter(|(partition, _)| !deleted(**partition)) {
            state.close(*partition, &mut self.gaps);
        }
        let unhealthy = unhealthy(faults, settle);
        for gap in &mut self.gaps {
            gap.healthy = longest_healthy(gap.from, gap.to, &unhealthy);
        }
        self.gaps.sort_by_key(|gap| (std::cmp::Reverse(gap.length()), gap.from, gap.partition));
        let longest_healthy = self.gaps.iter().map(|gap| gap.healthy).max().unwrap_or_default();
        Liveness { gaps: self.gaps, longest_healthy, recoveries: self.recoveries, names: HashMap::new() }
    }
}

fn add_gap(gaps: &mut Vec<Gap>, partition: PartitionRef, from: At, to: At) {
    if to.since(from) >= GAP_MIN {
        gaps.push(Gap { partition, from, to, healthy: Duration::ZERO });
    }
}

/// The times in which a fault was active or the cluster was settling, merged and ascending.
fn unhealthy(faults: &[FaultSpan], settle: Duration) -> Vec<(At, At)> {
    let end = |fault: &FaultSpan| fault.end.map_or(At::nanos(u64::MAX), |end| end.plus(settle));
    let mut spans: Vec<(At, At)> = faults.iter().map(|fault| (fault.begin, end(fault))).collect();
    spans.sort_unstable();
    let mut joined: Vec<(At, At)> = Vec::new();
    for (from, to) in spans {
        match joined.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(to),
            _ => joined.push((from, to)),
        }
    }
    joined
}

fn longest_healthy(from: At, to: At, unhealthy: &[(At, At)]) -> Duration {
    let mut longest = Duration::ZERO;
    let mut healthy_since = from;
    let first = unhealthy.partition_point(|span| span.1 <= from);
    for span in unhealthy[first..].iter().take_while(|span| span.0 < to) {
        longest = longest.max(span.0.since(healthy_since));
        healthy_since = span.1;
    }
    longest.max(to.since(healthy_since))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(second: u64) -> At {
        At::nanos(second * 1_000_000_000)
    }

    fn fault(begin: u64, end: Option<u64>) -> FaultSpan {
        FaultSpan {
            kind: String::new(),
            nodes: Vec::new(),
            detail: String::new(),
            begin: second(begin),
            end: end.map(second),
        }
    }

    fn produce(invoked: u64, completed: u64, outcome: Outcome<Option<vltava_model::Offset>>) -> Produce {
        Produce {
            producer: crate::event::ClientRef::new(0),
            partition: PartitionRef::new(0),
            seq: 0,
            count: 1,
            acks: Acks::All,
            invoked: second(invoked),
            completed: second(completed),
            outcome,
        }
    }

    #[test]
    fn faults_and_settle_times_are_excluded() {
        let settle = Duration::from_secs(5);
        let faults = [fault(20, Some(30)), fault(10, Some(22)), fault(100, None)];
        let unhealthy = unhealthy(&faults, settle);
        assert_eq!(unhealthy, [(second(10), second(35)), (second(100), At::nanos(u64::MAX))]);
        let healthy = |from, to| longest_healthy(second(from), second(to), &unhealthy).as_secs();
        assert_eq!(healthy(0, 8), 8);
        assert_eq!(healthy(0, 12), 10);
        assert_eq!(healthy(11, 34), 0);
        assert_eq!(healthy(0, 60), 25);
        assert_eq!(healthy(90, 200), 10);
        assert_eq!(healthy(120, 200), 0);
    }

    #[test]
    fn idle_producers_make_no_gap_and_failed_ones_do() {
        let mut tracker = LivenessTracker::default();
        tracker.produced(&produce(0, 1, Outcome::Ok(None)));
        // Idle from 1 to 50.
        tracker.produced(&produce(50, 51, Outcome::Ok(None)));
        tracker.produced(&produce(52, 60, Outcome::Unknown(String::new())));
        tracker.produced(&produce(60, 63, Outcome::Ok(None)));
        tracker.produced(&produce(70, 90, Outcome::Failed(String::new())));
        // Idle again.
        tracker.produced(&produce(200, 201, Outcome::Unknown(String::new())));
        let found = tracker.finish(&[], Duration::ZERO, |_| false);
        let gaps: Vec<_> = found.gaps.iter().map(|gap| (gap.from, gap.to)).collect();
        let expected = [(70, 90), (52, 63), (0, 1), (50, 51), (200, 201)];
        assert_eq!(gaps, expected.map(|(from, to)| (second(from), second(to))));
        assert_eq!(found.longest_healthy, Duration::from_secs(20));
    }

    #[test]
    fn a_recovery_ends_with_a_record_sent_after_the_fault() {
        let mut tracker = LivenessTracker::default();
        let hit = FaultBegins {
            fault: crate::event::FaultRef::new(0),
            kind: "kill".to_owned(),
            nodes: Vec::new(),
            detail: String::new(),
            leads: vec![PartitionRef::new(0), PartitionRef::new(1)],
            at: second(10),
        };
        tracker.fault(&hit);
        tracker.produced(&produce(9, 11, Outcome::Ok(None)));
        tracker.produced(&produce(12, 13, Outcome::Ok(None)));
        tracker.produced(&produce(14, 15, Outcome::Ok(None)));
        let found = tracker.finish(&[], Duration::ZERO, |_| false);
        let took: Vec<_> = found.recoveries.iter().map(|recovery| recovery.took).collect();
        assert_eq!(took, [Some(Duration::from_secs(3)), None]);
    }
}
