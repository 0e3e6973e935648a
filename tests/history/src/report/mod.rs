//! Formats a verdict as text: a summary for a terminal, or a full report for finding the cause of a failure.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::time::Duration;

use chrono::DateTime;

use crate::check::{Counts, FaultSpan, Gap, Recovery, Second, Verdict};

/// The timeline merges seconds so that it has at most this many rows.
const TIMELINE_ROWS_MAX: u64 = 400;

/// Counts, latencies, the three longest gaps and the first ten violations.
pub fn summary(verdict: &Verdict) -> String {
    let mut text = String::new();
    write_summary(&mut text, verdict, 3, 10).expect("writing to a string can't fail");
    text
}

/// The summary with more gaps and all detailed violations, then every fault, and throughput and latency over
/// time.
pub fn full(verdict: &Verdict) -> String {
    let mut text = String::new();
    write_summary(&mut text, verdict, 12, usize::MAX)
        .and_then(|()| write_faults(&mut text, verdict))
        .and_then(|()| write_timeline(&mut text, verdict))
        .expect("writing to a string can't fail");
    text
}

fn write_summary(
    text: &mut String,
    verdict: &Verdict,
    gaps_max: usize,
    violations_max: usize,
) -> fmt::Result {
    let title = verdict.begin.as_ref().map_or("a history without a begin event", |begin| &begin.title);
    writeln!(text, "{}  {title}", verdict.judgement())?;
    if let Some(begin) = &verdict.begin {
        write!(text, "version {}, seed {}, run {}", begin.version, begin.seed, begin.run)?;
        let seconds = i64::try_from(begin.started_unix_ms / 1000).ok().filter(|seconds| *seconds > 0);
        if let Some(started) = seconds.and_then(|seconds| DateTime::from_timestamp(seconds, 0)) {
            write!(text, ", started {started}")?;
        }
        writeln!(text)?;
    }
    writeln!(text, "took {}", duration(verdict.duration()))?;
    if verdict.ended.is_none() {
        writeln!(text, "the recording was cut off: operations after its last event are unknown")?;
    }
    writeln!(text)?;
    for (name, count) in count_rows(&verdict.counts) {
        if count > 0 {
            let indent = if name.starts_with("of these") { "  " } else { "" };
            writeln!(text, "{:>15}  {indent}{name}", thousands(count))?;
        }
    }
    write_liveness(text, verdict, gaps_max)?;
    write_violations(text, verdict, violations_max)
}

fn write_liveness(text: &mut String, verdict: &Verdict, gaps_max: usize) -> fmt::Result {
    let latency = verdict.figures.latency();
    let [p50, p99] = [0.5, 0.99].map(|share| optional_duration(latency.quantile(share)));
    writeln!(text, "\nack latency: p50 {p50}, p99 {p99}")?;
    let mut by_kind: BTreeMap<&str, Vec<Option<Duration>>> = BTreeMap::new();
    for Recovery { fault, took, .. } in &verdict.liveness.recoveries {
        by_kind.entry(&verdict.faults[*fault].kind).or_default().push(*took);
    }
    for (kind, recoveries) in by_kind {
        let mut times: Vec<Duration> = recoveries.iter().flatten().copied().collect();
        times.sort_unstable();
        let [p50, p90, p99, max] =
            [0.5, 0.9, 0.99, 1.0].map(|share| optional_duration(quantile(&times, share)));
        let total = recoveries.len();
        write!(
            text,
            "leader hit by {kind} to writable: p50 {p50}, p90 {p90}, p99 {p99}, max {max}, of {total}"
        )?;
        match total - times.len() {
            0 => writeln!(text)?,
            unacked => writeln!(text, "; {unacked} had no later ack")?,
        }
    }
    writeln!(text, "longest without an ack while healthy: {}", duration(verdict.liveness.longest_healthy))?;
    for gap in verdict.liveness.gaps.iter().take(gaps_max) {
        writeln!(
            text,
            "  {}: no ack for {} from {} ({} without a fault); active faults: {}",
            verdict.liveness.names.get(&gap.partition).map_or("?", String::as_str),
            duration(gap.length()),
            gap.from,
            duration(gap.healthy),
            active_faults(&verdict.faults, gap)
        )?;
    }
    Ok(())
}

/// The first four faults that overlap a gap.
fn active_faults(faults: &[FaultSpan], gap: &Gap) -> String {
    let overlaps = |fault: &&FaultSpan| fault.begin < gap.to && fault.end.is_none_or(|end| end > gap.from);
    let names: Vec<_> =
        faults.iter().filter(overlaps).map(|fault| format!("{} {:?}", fault.kind, fault.nodes)).collect();
    match names.len() {
        0 => "none".to_owned(),
        1..=4 => names.join(", "),
        count => format!("{}, and {} more", names[..4].join(", "), count - 4),
    }
}

fn write_violations(text: &mut String, verdict: &Verdict, violations_max: usize) -> fmt::Result {
    if verdict.violations.total() == 0 {
        return writeln!(text, "\nno violations");
    }
    writeln!(text, "\n{} violations", thousands(verdict.violations.total()))?;
    for (kind, count) in verdict.violations.counts() {
        writeln!(text, "{:>15}  {kind}", thousands(count))?;
    }
    for violation in verdict.violations.detailed().iter().take(violations_max) {
        writeln!(text, "\n{} {}: {}", violation.kind, violation.place, violation.text)?;
        for operation in &violation.operations {
            writeln!(text, "    {operation}")?;
        }
    }
    Ok(())
}

fn write_faults(text: &mut String, verdict: &Verdict) -> fmt::Result {
    writeln!(text, "\n{:>10} {:>10}  fault", "from", "to")?;
    for FaultSpan { kind, nodes, detail, begin, end } in &verdict.faults {
        let end = end.map_or_else(|| "the end".to_owned(), |end| end.to_string());
        writeln!(text, "{:>10} {end:>10}  {kind} {nodes:?} {detail}", begin.to_string())?;
    }
    Ok(())
}

/// Has a row also for intervals in which nothing completed: those are the outages.
fn write_timeline(text: &mut String, verdict: &Verdict) -> fmt::Result {
    let seconds = &verdict.figures.seconds;
    let end = seconds.last_key_value().map_or(0, |(second, _)| second + 1);
    let width = end.div_ceil(TIMELINE_ROWS_MAX).max(1);
    writeln!(text, "\nrecords and ack latency per {width} s")?;
    writeln!(text, "      from      acked  not acked       read        p50        p99")?;
    for from in (0..end.div_ceil(width)).map(|row| row * width) {
        let mut sum = Second::default();
        for (_, second) in seconds.range(from..from + width) {
            sum.acked += second.acked;
            sum.unacked += second.unacked;
            sum.read += second.read;
            sum.latency.merge(&second.latency);
        }
        let [acked, unacked, read] = [sum.acked, sum.unacked, sum.read].map(thousands);
        let [p50, p99] = [0.5, 0.99].map(|share| optional_duration(sum.latency.quantile(share)));
        writeln!(text, "{from:>9}s {acked:>10} {unacked:>10} {read:>10} {p50:>10} {p99:>10}")?;
    }
    Ok(())
}

/// Every count with its label.
fn count_rows(counts: &Counts) -> Vec<(&'static str, u64)> {
    // Destructured, so that a new count does not compile until it is shown.
    let Counts {
        events,
        acked,
        verified,
        unread,
        deleted,
        trimmed,
        damaged,
        sent_without_acks: unanswered,
        unknown,
        unknown_appeared,
        unknown_absent,
        failed,
        repeated,
        reordered,
        polls,
        read_during_load: read_along,
        read_after_load: read_finally,
        commits,
        commits_fetched,
        committed,
        aborted,
        undecided,
        delivered: given,
        undelivered: not_given_yet,
        admin,
        faults,
        watermark_regressions,
    } = *counts;
    vec![
        ("acknowledged by all in-sync replicas", acked),
        ("of these read back where acknowledged", verified),
        ("of these not read, because the final read stopped early", unread),
        ("of these deleted with their topic", deleted),
        ("of these removed by request or retention", trimmed),
        ("of these read as a different record", damaged),
        ("sent with acks=0", unanswered),
        ("of unknown outcome", unknown),
        ("of these read", unknown_appeared),
        ("of these not read", unknown_absent),
        ("definitely failed", failed),
        ("duplicated by plain producers, which is allowed", repeated),
        ("reordered by plain producers, which is allowed", reordered),
        ("read during the load", read_along),
        ("read after the load", read_finally),
        ("fetch responses", polls),
        ("high watermark regressions", watermark_regressions),
        ("offsets committed by groups", commits),
        ("committed offsets fetched", commits_fetched),
        ("transactions committed", committed),
        ("transactions aborted", aborted),
        ("transactions of unknown outcome", undecided),
        ("transactional records delivered to read_committed consumers", given),
        ("transactional records that those consumers did not reach", not_given_yet),
        ("admin operations", admin),
        ("faults", faults),
        ("events in the history", events),
    ]
}

/// By nearest rank.
fn quantile(sorted: &[Duration], share: f64) -> Option<Duration> {
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.clamp(1, sorted.len().max(1)) - 1).copied()
}

/// 1234567 as `1,234,567`.
fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// About three significant digits, in a suitable unit.
fn duration(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    match seconds {
        s if s >= 3600.0 => format!("{} h {:02} min", s as u64 / 3600, s as u64 % 3600 / 60),
        s if s >= 120.0 => format!("{} min {:02} s", s as u64 / 60, s as u64 % 60),
        s if s >= 10.0 => format!("{s:.1} s"),
        s if s >= 1.0 => format!("{s:.2} s"),
        s if s >= 0.1 => format!("{:.0} ms", s * 1e3),
        0.0 => "0".to_owned(),
        s if s >= 0.001 => format!("{:.1} ms", s * 1e3),
        s => format!("{:.0} µs", s * 1e6),
    }
}

fn optional_duration(time: Option<Duration>) -> String {
    time.map_or_else(|| "–".to_owned(), duration)
}

#[cfg(test)]
mod tests;
