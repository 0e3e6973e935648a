//! Behaviour and names that programs written against earlier releases rely on.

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

#[test]
#[expect(deprecated, reason = "these are the names of release 0.2.0")]
fn renamed_items_work_under_their_former_names() {
    use vltava_model::batch::{Author, Batch, BatchBuilder, Compression, Thinned};
    use vltava_model::{LeaderEpoch, Level, LevelRange, Offset};

    let mut builder = BatchBuilder::with_room(Compression::None, 100);
    for value in [b"a", b"b"] {
        builder.append(0, None, Some(value), &[]).expect("it fits");
    }
    let batch = builder.build_batch().with_position(Offset::ZERO, LeaderEpoch::ZERO);
    assert!(matches!(batch.header().author, Author::Unnamed));
    let options = Thinned { base: Offset::ZERO, keeps_producer: false, delete_horizon_ms: None };
    let thinned = batch.thin(options, |record| record.offset == Offset::ZERO).expect("it is valid");
    assert_eq!(thinned.expect("a record is left").records().expect("it is valid").promised(), 1);
    assert_eq!(batch.emptied(), Batch::covering(Offset::ZERO, Offset::new(2), LeaderEpoch::ZERO));
    assert_eq!(vltava_model::fields::Fields(&[0, 7]).u16(), Some(7));
    assert_eq!(LevelRange::SUPPORTED.problem(Level::FIRST), None);
}
