//! `vltava backup restore --until` gives the state at that time, or says what is missing.

use serde_json::json;
use vltava_tests::fixtures::backups::{
    assert_fails, backup, directory, numbered, positions, produce, records, report,
};
use vltava_tests::fixtures::dead_letters::{self, TOPIC_NAME, create_dead_letter_topic, reject, wait_count};
use vltava_tests::fixtures::scheduled_delivery::{ORDERS, eventually, now_ms, single};
use vltava_tests::fixtures::share_groups::{self, WORKERS, configure, wait_position};
use vltava_tests::fixtures::support::create;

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

#[test]
fn groups_return_to_the_newest_backup_that_loses_no_record() {
    let (_dir, url) = directory();
    let old = single("");
    for topic in [ORDERS, "results"] {
        create(&old, topic, 1, 1, &[]);
    }
    produce(&old, ORDERS, numbered(0..9));
    let commit = |group, offset| {
        old.cli(&["groups", "reset-offsets", group, "--topic", ORDERS, "--to-offset", offset]).ok()
    };
    let process = |offset, timestamp_ms: i64| {
        let result = json!({"value": offset, "timestamp_ms": timestamp_ms}).to_string();
        old.cli_with(&["produce", "results", "--input", "json"], result.as_bytes()).ok();
        commit("billing", offset);
    };
    process("2", now_ms());
    backup(&old, "create", &url, &[]).ok();
    // The next two backups are older than the chosen time, but their positions depend on a result that is newer.
    process("4", now_ms() + 1_800_000);
    backup(&old, "create", &url, &["--exclude-topic", "results"]).ok();
    process("6", now_ms());
    backup(&old, "create", &url, &[]).ok();
    let until = now_ms().to_string();
    process("9", now_ms());
    commit("newcomer", "5");
    backup(&old, "create", &url, &[]).ok();

    let new = single("");
    let kept = report(&new, "restore", &url, &["--until", &until, "--dry-run", "--keep-positions"]);
    assert_eq!(kept["rewound_groups"], json!([{"group": "billing", "repeated_records": 3}]));
    assert_eq!(kept["unverified_groups"], json!(["billing", "newcomer"]));
    let plan = backup(&new, "restore", &url, &["--until", &until, "--dry-run"]).ok();
    assert!(plan.contains("2 groups will repeat up to 12 records"), "{plan}");
    assert_eq!(report(&new, "restore", &url, &["--until", &until])["unverified_groups"], json!([]));
    assert_eq!(positions(&new, "billing"), [(ORDERS.to_owned(), 0, 2)]);
    assert_eq!(positions(&new, "newcomer"), [(ORDERS.to_owned(), 0, 0)]);

    let staged = single("");
    let first = backup(&staged, "restore", &url, &["--until", &until, "--topic", ORDERS]).ok();
    assert!(first.contains("not rewound for results in other topics"), "{first}");
    assert_eq!(
        report(&staged, "restore", &url, &["--until", &until])["unverified_groups"],
        json!(["billing", "newcomer"])
    );
}

/// A backup is dated before it reads the positions, so a job can finish after that date and still be saved as done.
#[test]
fn a_job_that_finishes_during_a_backup_runs_again_if_its_result_is_cut_off() {
    let (_dir, url) = directory();
    let old = share_groups::single("");
    create(&old, "results", 1, 1, &[]);
    configure(&old, WORKERS, &[]);
    // The second result's timestamp puts it after its backup's date, without a race.
    for (done, ahead_ms) in [(1, 0), (2, 1_800_000)] {
        share_groups::produce(&old, "job\n");
        let result = json!({"value": "done", "timestamp_ms": now_ms() + ahead_ms}).to_string();
        old.cli_with(&["produce", "results", "--input", "json"], result.as_bytes()).ok();
        reject(&old, WORKERS, 1);
        wait_position(&old, WORKERS, (done, 0));
        backup(&old, "create", &url, &[]).ok();
    }
    let until = now_ms().to_string();
    backup(&old, "create", &url, &[]).ok();

    let new = single("");
    backup(&new, "restore", &url, &["--until", &until]).ok();
    assert_eq!(records(&new, "results").len(), 1);
    wait_position(&new, WORKERS, (1, 1));
}
