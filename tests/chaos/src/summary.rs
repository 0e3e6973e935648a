//! The short report at the end of a run.

use std::fmt::Write as _;
use std::time::Duration;

use vltava_history::At;
use vltava_history::check::{Judgement, Recovery, Verdict};
use vltava_load::workload::kafka::TRANSACTION_TOPICS;
use vltava_load::workload::queues::{JOBS, Queues};
use vltava_load::workload::schedules::Schedules;

use crate::disk::DiskCounts;
use crate::faults::Testbed;
use crate::final_checks::ReplicaComparison;
use crate::nemesis::FaultStats;

pub struct Summary<'a> {
    pub verdict: &'a Verdict,
    /// Only they use queues and schedules.
    pub has_built_in_clients: bool,
    pub queues: &'a Queues,
    pub schedules: &'a Schedules,
    pub stats: &'a FaultStats,
    pub testbed: &'a Testbed,
    pub comparison: &'a ReplicaComparison,
    /// How long the cluster took to recover after the last fault.
    pub recovered_after: Option<Duration>,
    /// Those found outside the history.
    pub violations: &'a [String],
}

/// Kinds of faults that kill a process.
const KILLS: [&str; 5] = ["kill", "kill-leader", "kill-controller", "half-open", "replace-controller"];
/// Recoveries that take longer are listed, up to a maximum.
const SLOW_RECOVERY: Duration = Duration::from_millis(1_500);
const SLOW_RECOVERIES_MAX: usize = 20;
/// Kinds of faults that cut the network.
const CUTS: [&str; 9] = [
    "partition",
    "isolate-leader",
    "one-way",
    "bridge",
    "half-open",
    "zone-loss",
    "isolate-zone",
    "cut-zones",
    "isolate-broker",
];

fn percentile(sorted: &[Duration], per_cent: usize) -> Duration {
    // Nearest rank.
    let rank = (sorted.len() * per_cent).div_ceil(100).clamp(1, sorted.len());
    sorted[rank - 1]
}

/// `p50 … p99 … max … (n)`, or `none`.
fn format_percentiles(mut times: Vec<Duration>) -> String {
    times.sort();
    match times.last() {
        None => "none".to_owned(),
        Some(max) => {
            let p50 = percentile(&times, 50);
            let p99 = percentile(&times, 99);
            format!("p50 {p50:.2?}  p99 {p99:.2?}  max {max:.2?}  ({} partitions led)", times.len())
        }
    }
}

impl Summary<'_> {
    pub fn has_passed(&self) -> bool {
        self.verdict.judgement() == Judgement::Pass && self.violations.is_empty()
    }

    fn fault_count(&self, kinds: &[&str]) -> u32 {
        kinds.iter().filter_map(|kind| self.stats.injected.get(kind)).sum()
    }

    /// The times from such a fault on a leader to the first ack of a record that was sent after it.
    fn recoveries(&self, kind: &'static str) -> impl Iterator<Item = (&Recovery, Duration)> {
        let of_kind = move |recovery: &&Recovery| {
            self.verdict.faults[recovery.fault].kind.starts_with(kind)
                && self.is_written_continuously(recovery)
        };
        let all = self.verdict.liveness.recoveries.iter().filter(of_kind);
        all.filter_map(|recovery| recovery.took.map(|took| (recovery, took)))
    }

    /// A partition of a transactional topic gets its next record when earlier transactions have ended, not as
    /// soon as it is writable, and jobs come with long pauses.
    fn is_written_continuously(&self, recovery: &Recovery) -> bool {
        let name = self.verdict.liveness.names.get(&recovery.partition);
        let topic = name.and_then(|name| name.rsplit_once('-')).map(|(topic, _)| topic);
        !topic.is_some_and(|topic| TRANSACTION_TOPICS.contains(&topic) || topic == JOBS)
    }

    /// Like [`Self::recoveries`], without the time in which other faults made writes impossible.
    fn net_recoveries(&self, kind: &'static str) -> Vec<(&Recovery, Duration)> {
        let net = |recovery: &Recovery, took| {
            let begin = self.verdict.faults[recovery.fault].begin;
            self.stats.timeline.writable_within(recovery.fault, recovery.partition, begin, took)
        };
        self.recoveries(kind).map(|(recovery, took)| (recovery, net(recovery, took))).collect()
    }

    /// The slowest recoveries, with the times and names to search for in the logs.
    fn slowest(&self, kind: &'static str) -> Vec<String> {
        let mut slow = self.net_recoveries(kind);
        slow.retain(|(_, net)| *net > SLOW_RECOVERY);
        slow.sort_by_key(|(_, net)| std::cmp::Reverse(*net));
        let lines = slow.iter().take(SLOW_RECOVERIES_MAX).map(|(recovery, net)| {
            let fault = &self.verdict.faults[recovery.fault];
            let name = self.verdict.liveness.names.get(&recovery.partition);
            format!(
                "{} {:?} at {:.2}s: {} after {net:.2?}, {:.2?} in all",
                fault.kind,
                fault.nodes,
                fault.begin.since(At::default()).as_secs_f64(),
                name.map_or("a partition", String::as_str),
                recovery.took.unwrap_or_default()
            )
        });
        lines.collect()
    }

    fn write_recoveries(&self, text: &mut String) {
        for (kind, what) in [("kill", "leader killed"), ("disk-hang", "leader's disk hangs")] {
            let net: Vec<_> = self.net_recoveries(kind).iter().map(|(_, net)| *net).collect();
            if net.is_empty() && kind != "kill" {
                continue;
            }
            let _ = writeln!(text, "{what} to writable: {}", format_percentiles(net));
            let all = self.recoveries(kind).map(|(_, took)| took).collect();
            let _ = writeln!(
                text,
                "  including the time in which other faults prevented writes: {}",
                format_percentiles(all)
            );
            for slow in self.slowest(kind) {
                let _ = writeln!(text, "  slow: {slow}");
            }
        }
    }

    fn disks(&self) -> DiskCounts {
        let mut all = DiskCounts::default();
        for node in self.testbed.cluster.nodes() {
            let counts = node.disk.counts();
            all.syncs += counts.syncs;
            all.writes += counts.writes;
            all.failed += counts.failed;
        }
        all
    }

    pub fn text(&self) -> String {
        let counts = &self.verdict.counts;
        let mut text = String::new();
        let _ = writeln!(
            text,
            "acknowledged {}, verified {}, deleted with their topic {}, trimmed {}, unread {}; unknown {} ({} appeared), failed {}",
            counts.acked,
            counts.verified,
            counts.deleted,
            counts.trimmed,
            counts.unread,
            counts.unknown,
            counts.unknown_appeared,
            counts.failed
        );
        let _ = writeln!(
            text,
            "read during the load {}, read after it {}, committed by groups {}, admin operations {}",
            counts.read_during_load, counts.read_after_load, counts.commits, counts.admin
        );
        let _ = writeln!(text, "transactions committed {}, aborted {}", counts.committed, counts.aborted);
        if self.has_built_in_clients {
            let _ = writeln!(text, "{}\n{}", self.queues.summary(), self.schedules.summary());
        }
        let _ = writeln!(
            text,
            "faults {}: kills {}, network cuts {}, power cuts {} of one and {} of all; skipped {}",
            counts.faults,
            self.fault_count(&KILLS),
            self.fault_count(&CUTS),
            self.fault_count(&["power-cut"]),
            self.fault_count(&["power-cut-all"]),
            self.stats.skipped
        );
        let kinds = self.stats.injected.iter().map(|(kind, times)| format!("{kind} {times}"));
        let _ = writeln!(text, "  {}", kinds.collect::<Vec<_>>().join(", "));
        let disks = self.disks();
        let _ =
            writeln!(text, "disks: {} syncs, {} writes, {} failed", disks.syncs, disks.writes, disks.failed);
        self.write_recoveries(&mut text);
        let _ = writeln!(
            text,
            "replicas on disk: {} compared, {} records equal on all",
            self.comparison.replicas, self.comparison.records
        );
        if let Some(recovered_after) = self.recovered_after {
            let _ = writeln!(text, "recovered {recovered_after:.1?} after the last fault");
        }
        let _ = writeln!(text, "expected exits of nodes: {}", self.testbed.expected_exits.len());
        for (kind, count) in self.verdict.violations.counts() {
            let _ = writeln!(text, "VIOLATED {kind}: {count}");
        }
        for violation in self.verdict.violations.detailed() {
            let _ = writeln!(text, "  {} {}: {}", violation.kind, violation.place, violation.text);
            violation.operations.iter().for_each(|operation| {
                let _ = writeln!(text, "      {operation}");
            });
        }
        for violation in self.violations {
            let _ = writeln!(text, "VIOLATED {violation}");
        }
        let _ = writeln!(text, "{}", if self.has_passed() { "PASS" } else { "FAIL" });
        text
    }
}
