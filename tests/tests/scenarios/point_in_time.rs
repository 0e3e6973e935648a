//! `vltava backup restore --until` gives the state at that time, or says what is missing.

use serde_json::json;

use crate::backups::{assert_fails, backup, directory, numbered, positions, produce, records, report};
use crate::dead_letters::{self, TOPIC_NAME, create_dead_letter_topic, reject, wait_count};
use crate::scheduled_delivery::{LATER, ORDERS, eventually, now_ms, single, wait_waiting};
use crate::share_groups::{self, WORKERS, configure, wait_position};
use crate::support::create;

#[test]
fn a_backup_from_after_the_accident_is_not_used_silently() {
    let (_dir, url) = directory();
    let cluster = single("log.cleaner.backoff.ms = 100");
    let table = ["cleanup.policy=compact", "segment.bytes=16384", "min.cleanable.dirty.ratio=0"];
    let affected = ["table", "trimmed", "recreated", "deleted"];
    for topic in affected.into_iter().chain([ORDERS]) {
        create(&cluster, topic, 1, 1, if topic == "table" { &table } else { &[] });
        produce(&cluster, topic, numbered(0..7));
    }
    backup(&cluster, "create", &url, &[]).ok();
    produce(&cluster, ORDERS, numbered(7..9));
    let until = now_ms().to_string();
    cluster.cli(&["topics", "delete-records", "trimmed", "--partition", "0", "--before-offset", "7"]).ok();
    cluster.cli(&["topics", "delete", "recreated", "deleted", "--yes"]).ok();
    create(&cluster, "recreated", 1, 1, &[]);
    for topic in ["table", "table", ORDERS] {
        produce(&cluster, topic, numbered(10..50));
    }
    eventually(&cluster, "compaction", || {
        (records(&cluster, "table")[0]["offset"] != 0).then_some(()).ok_or_else(String::new)
    });
    backup(&cluster, "create", &url, &["--full"]).ok();
    backup(&cluster, "create", &url, &[]).ok();

    let new = single("");
    for topic in affected {
        assert_fails(
            backup(&new, "restore", &url, &["--topic", topic, "--until", &until]),
            2,
            "Use --backup 1",
        );
        backup(&new, "restore", &url, &["--topic", topic, "--until", &until, "--backup", "1"]).ok();
        assert_eq!(records(&new, topic).len(), 7);
    }
    assert_eq!(report(&new, "restore", &url, &["--topic", ORDERS, "--until", &until])["backup"], "2");
    assert_eq!(records(&new, ORDERS).len(), 9);
    assert_fails(backup(&new, "restore", &url, &["--topic", "deleted"]), 3, "use --backup 1");
    let flags = ["--topic", ORDERS, "--as", "newest", "--until", &now_ms().to_string()];
    assert!(backup(&new, "restore", &url, &flags).ok().contains("backup 3 is older than --until"));
}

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
    let restored = report(&new, "restore", &url, &["--until", &until]);
    for (topic, target, expected) in [(LATER, "reminders", "before\nafter\n"), ("held", "late", "overdue\n")]
    {
        wait_waiting(&new, topic, 0);
        assert_eq!(new.cli(&["consume", target, "--from-beginning", "--to-end"]).ok(), expected);
    }
    assert_eq!(positions(&new, "billing"), [(ORDERS.to_owned(), 0, 2)]);
    assert_eq!(restored["unverified_groups"], json!(["newcomer"]));
}

#[test]
fn records_after_one_with_a_wrong_timestamp_are_reported() {
    let (_dir, url) = directory();
    let cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    let ahead = json!({"value": "ahead", "timestamp_ms": now_ms() + 1_800_000}).to_string();
    cluster.cli_with(&["produce", ORDERS, "--input", "json"], ahead.as_bytes()).ok();
    produce(&cluster, ORDERS, numbered(0..99));
    let flags = ["--topic", ORDERS, "--as", "copy", "--until", &now_ms().to_string()];
    backup(&cluster, "create", &url, &[]).ok();
    let said = backup(&cluster, "restore", &url, &flags).ok();
    assert!(said.contains("copy-0 lacks at least 99 records"), "{said}");
}

#[test]
fn a_dead_letter_is_open_again_if_its_redrive_is_cut_off() {
    let (_dir, url) = directory();
    let old = share_groups::single("");
    create_dead_letter_topic(&old);
    configure(&old, WORKERS, &[TOPIC_NAME]);
    dead_letters::produce(&old, "a:bad\n");
    reject(&old, WORKERS, 1);
    wait_position(&old, WORKERS, (1, 0));
    backup(&old, "create", &url, &[]).ok();
    let until = now_ms().to_string();
    wait_count(&old, 1);
    assert_eq!(dead_letters::run(&old, "redrive", &[])["done"], 1);
    backup(&old, "create", &url, &[]).ok();

    let new = single("");
    assert_eq!(report(&new, "restore", &url, &["--until", &until])["unverified_groups"], json!([]));
    wait_count(&new, 1);
}
