//! The main path of the `point_in_time` scenarios.

use serde_json::json;
use vltava_tests::fixtures::backups::{
    assert_fails, backup, directory, numbered, positions, produce, report,
};
use vltava_tests::fixtures::scheduled_delivery::{LATER, ORDERS, now_ms, single, wait_waiting};
use vltava_tests::fixtures::support::create;

#[test]
fn progress_whose_results_are_cut_off_is_taken_back() {
    let (_dir, url) = directory();
    let old = single("");
    for topic in [ORDERS, "reminders"] {
        create(&old, topic, 1, 1, &[]);
    }
    create(&old, LATER, 1, 1, &["deliver.to=reminders"]);
    // Its target does not exist yet, so its record is due before the cut and delivered after it.
    create(&old, "held", 1, 1, &["deliver.to=late"]);
    let commit = |group, offset| {
        old.cli(&["groups", "reset-offsets", group, "--topic", ORDERS, "--to-offset", offset]).ok()
    };
    produce(&old, ORDERS, numbered(0..9));
    commit("billing", "2");
    old.cli_with(&["produce", LATER], b"before").ok();
    old.wait_partition("reminders", 0, "the delivery", |it| (it["high_watermark"] == 1).then_some(()));
    backup(&old, "create", &url, &[]).ok();
    old.cli_with(&["produce", "held"], b"overdue").ok();
    old.cli_with(&["produce", LATER, "--header", "deliver-after=1s"], b"after").ok();
    let until = now_ms().to_string();
    commit("billing", "9");
    commit("newcomer", "9");
    create(&old, "late", 1, 1, &[]);
    // A later step proves that the end of the earlier one is saved.
    for (topic, target, count) in [(LATER, "reminders", 2), ("held", "late", 1)] {
        old.wait_partition(target, 0, "the delivery", |it| (it["high_watermark"] == count).then_some(()));
        old.cli_with(&["produce", topic], b"too late").ok();
        old.wait_partition(target, 0, "the next one", |it| (it["high_watermark"] == count + 1).then_some(()));
    }
    backup(&old, "create", &url, &[]).ok();

    let new = single("");
    // A delivery cannot be repeated once its scheduled record is gone.
    old.cli(&["topics", "delete-records", LATER, "--partition", "0", "--before-offset", "2"]).ok();
    backup(&old, "create", &url, &[]).ok();
    let partial = backup(&new, "restore", &url, &["--until", &until, "--backup", "3", "--dry-run"]);
    assert_fails(partial, 1, "deliveries to reminders are cut off");

    let restored = report(&new, "restore", &url, &["--until", &until]);
    for (topic, target, expected) in [(LATER, "reminders", "before\nafter\n"), ("held", "late", "overdue\n")]
    {
        wait_waiting(&new, topic, 0);
        assert_eq!(new.cli(&["consume", target, "--from-beginning", "--to-end"]).ok(), expected);
    }
    assert_eq!(positions(&new, "billing"), [(ORDERS.to_owned(), 0, 2)]);
    assert_eq!(positions(&new, "newcomer"), [(ORDERS.to_owned(), 0, 0)]);
    assert_eq!(restored["unverified_groups"], json!([]));
    assert_eq!(restored["gaps"], json!([]));
}
