//! The main path of the `dead_letters` scenarios.

use serde_json::json;
use vltava_client::AcknowledgeType::{Accept, Reject, Release};
use vltava_tests::fixtures::dead_letters::{
    COPY, TOPIC_NAME, create_dead_letter_topic, produce, read, reject, run, wait_count,
};
use vltava_tests::fixtures::share_consumers::Worker;
use vltava_tests::fixtures::share_groups::{JOBS, WORKERS, configure, single, wait_position};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};

#[test]
fn dead_letters_are_selected_redriven_for_their_group_and_discarded() {
    let mut cluster = single("");
    produce(&cluster, "a:bad\nb:bad\nc:flaky\nd:good\n");
    configure(&cluster, WORKERS, &[TOPIC_NAME, COPY, "share.delivery.count.limit=2"]);
    configure(&cluster, "auditors", &[TOPIC_NAME]);
    cluster.cli(&["groups", "reset-offsets", "billing", "--topic", JOBS, "--to-latest"]).ok();
    let mut worker = Worker::join(&cluster, WORKERS, JOBS);
    worker.work(5, |value| match value {
        "bad" => Reject,
        "flaky" => Release,
        _ => Accept,
    });
    wait_warned(&cluster, "dead-letters", "3 wait in workers");
    create_dead_letter_topic(&cluster);
    wait_cleared(&cluster, "dead-letters");
    wait_position(&cluster, WORKERS, (4, 0));
    reject(&cluster, "auditors", 4);
    wait_position(&cluster, "auditors", (4, 0));

    let listed = run(&cluster, "list", &[]);
    let reasons =
        listed["reasons"].as_array().unwrap().iter().map(|it| (it["reason"].clone(), it["count"].clone()));
    let expected = [(json!("delivery limit reached"), json!(1)), (json!("rejected by a member"), json!(2))];
    assert_eq!(reasons.collect::<Vec<_>>(), expected, "{listed}");
    for (flags, count) in [
        (["--key", "b"], 1),
        (["--reason", "REJECTED"], 2),
        (["--until", "-1h"], 0),
        (["--since", "-1h"], 3),
        (["--topic", "x"], 0),
    ] {
        assert_eq!(run(&cluster, "list", &flags)["count"], count, "{flags:?}");
    }
    let shown = &run(&cluster, "show", &["--reason", "limit"])["dead_letters"][0];
    let record = &shown["record"];
    assert_eq!(
        (&shown["attempts"], &record["value"], &record["offset"]),
        (&json!(2), &json!("flaky"), &json!(2))
    );
    assert_eq!(record["headers"], json!([{"key": "trace", "value": "7"}]));

    let planned = cluster.cli(&["dead-letters", "redrive", WORKERS, "--dry-run"]);
    assert!(planned.err.contains("a second time (--to sends them elsewhere): billing\n"), "{planned:?}");
    assert_eq!(planned.ok(), "Would redrive 3 dead letters of group workers.\n");
    let id = shown["id"].as_str().unwrap();
    assert_eq!(run(&cluster, "redrive", &["--id", id])["done"], 1);
    assert_eq!(cluster.cli(&["dead-letters", "redrive", WORKERS, "--id", id]).code, Some(3), "it is done");
    produce(&cluster, "e:new\n");
    assert_eq!(read(&cluster, JOBS)[4..], ["c=flaky trace=7,redriven-for=workers@jobs", "e=new trace=7"]);
    assert_eq!(worker.work(2, |_| Accept), [("flaky".to_owned(), 1), ("new".to_owned(), 1)]);
    assert_eq!(
        cluster.cli(&["consume", JOBS, "--share-group", "auditors", "--max-messages", "1"]).ok(),
        "new\n"
    );
    worker.close();

    create(&cluster, "manual", 1, 1, &[]);
    assert_eq!(run(&cluster, "redrive", &["--key", "a", "--to", "manual"])["done"], 1);
    assert_eq!(read(&cluster, "manual"), ["a=bad trace=7"]);
    cluster.kill(1);
    cluster.restart(1);
    wait_count(&cluster, 1);
    assert_eq!(run(&cluster, "discard", &[])["done"], 1);
    assert_eq!((&run(&cluster, "list", &[])["count"], read(&cluster, JOBS).len()), (&json!(0), 6));
    let others = cluster.cli(&["dead-letters", "list", "auditors"]).ok();
    assert!(others.starts_with("Group auditors has 4 dead letters in failed."), "{others}");
    cluster.assert_healthy();
}
