//! The report shows what the checker found.

use std::time::Duration;

use super::*;
use crate::check::{Options, ViolationKind, check_events};
use crate::generate::{HistoryOptions, break_history, good_history};

#[test]
fn every_kind_of_violation_is_shown() {
    for kind in ViolationKind::ALL {
        let mut events = good_history(4, HistoryOptions::SMALL);
        break_history(&mut events, kind, 4).unwrap();
        let options = Options { unavailable: Some(Duration::from_secs(20)), ..Options::default() };
        let summary = summary(&check_events(&events, options));
        assert!(summary.starts_with("FAIL") && summary.contains(&format!("  {kind}\n")), "{kind}: {summary}");
    }
}

#[test]
fn the_full_report_has_counts_faults_and_a_timeline() {
    let verdict = check_events(&good_history(4, HistoryOptions::SMALL), Options::default());
    let report = full(&verdict);
    assert!(report.starts_with("PASS") && report.contains("no violations"), "{report}");
    assert!(report.contains(&thousands(verdict.counts.acked)), "{report}");
    assert!(!verdict.faults.is_empty());
    for fault in &verdict.faults {
        assert!(report.contains(&format!("{} {:?} {}\n", fault.kind, fault.nodes, fault.detail)), "{report}");
    }
    for (second, figures) in &verdict.figures.seconds {
        assert!(report.contains(&format!(" {second}s {:>10} ", thousands(figures.acked))), "{report}");
    }
}

#[test]
fn an_empty_history_is_reported_as_cut_off() {
    let report = full(&check_events(&[], Options::default()));
    assert!(report.starts_with("INCONCLUSIVE") && report.contains("cut off"), "{report}");
}

#[test]
fn numbers_and_times_are_readable() {
    assert_eq!(thousands(0), "0");
    assert_eq!(thousands(999), "999");
    assert_eq!(thousands(1_234_567), "1,234,567");
    assert_eq!(duration(Duration::from_micros(1500)), "1.5 ms");
    assert_eq!(duration(Duration::from_millis(2346)), "2.35 s");
    assert_eq!(duration(Duration::from_secs(7384)), "2 h 03 min");
    let times: Vec<Duration> = (1..=100).map(Duration::from_millis).collect();
    assert_eq!(quantile(&times, 0.99), Some(Duration::from_millis(99)));
    assert_eq!(quantile(&[], 0.5), None);
}
