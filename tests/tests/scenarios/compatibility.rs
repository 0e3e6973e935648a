//! Behaviour that programs written against earlier releases rely on.

use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::scheduled_delivery::single;
use vltava_tests::fixtures::support::create;

#[test]
fn a_time_without_a_zone_keeps_its_meaning_and_gets_a_warning_outside_utc() {
    let cluster = single("");
    create(&cluster, "orders", 1, 1, &[]);
    let reset = "groups reset-offsets billing --topic orders --dry-run --to-datetime";
    let consume = "consume orders --to-end --timestamp";
    for (zone, command, time, instant, warnings) in [
        ("CET-1", reset, "2026-12-01T10:00", "2026-12-01T10:00:00Z", 1),
        ("CET-1", consume, "2026-12-01T10:00", "2026-12-01T09:00:00Z", 1),
        ("CET-1", reset, "2026-12-01T10:00+01:00", "2026-12-01T09:00:00Z", 0),
        ("CET-1", consume, "1796083200", "2026-12-01T00:00:00Z", 0),
        ("UTC", reset, "2026-12-01T10:00", "2026-12-01T10:00:00Z", 0),
    ] {
        let args: Vec<_> = command.split(' ').chain([time]).collect();
        let ran = CommandOutput::from(
            cli::command(&cluster.servers(), &args).env("TZ", zone).output().expect("it runs"),
        );
        assert_eq!(ran.code, Some(0), "{args:?}: {ran:?}");
        assert!(ran.out.contains(instant) || ran.err.contains(instant), "{args:?}: {ran:?}");
        assert_eq!(ran.err.matches("has no time zone").count(), warnings, "{args:?}: {ran:?}");
    }
}
