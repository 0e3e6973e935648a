//! Records whose bytes could belong to more than one schema are decoded with the right one, or with a warning.

use serde_json::json;
use vltava_tests::Cluster;
use vltava_tests::fixtures::schema_tools::{ID, assert_output, order, register, run, single};
use vltava_tests::fixtures::share_groups::{self, JOBS, WORKERS};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::workers::Pool;

const RECORD: &str = r#"{"secret":5}"#;
const WARNING: &str = "may be decoded wrongly";

/// The record's id stands for another schema in the default context, which also fits its bytes.
fn cluster_with_record_in_context() -> Cluster {
    let cluster = single();
    create(&cluster, JOBS, 1, 1, &[]);
    assert_eq!(register(&cluster, "orders-value", &order(&[ID])), 1);
    assert_eq!(
        register(&cluster, ":.staging:jobs-value", &order(&[r#"{"name":"secret","type":"long"}"#])),
        1
    );
    run(&cluster, "produce jobs --value-format registry", RECORD).ok();
    cluster
}

fn consume(topic: &str) -> String {
    format!("consume {topic} --from-beginning --to-end --value-format auto")
}

#[track_caller]
fn assert_decoded(cluster: &Cluster, topic: &str) {
    let output = run(cluster, &consume(topic), "");
    assert!(output.out.trim() == RECORD && !output.err.contains(WARNING), "{topic}: {output:#?}");
}

#[test]
fn restored_copies_and_dead_letters_keep_their_context() {
    let cluster = cluster_with_record_in_context();
    assert_decoded(&cluster, JOBS);
    let store = cluster.scratch().join("backups").display().to_string();
    run(&cluster, &format!("backup create --to {store} --topic jobs"), "").ok();
    let restore = format!("backup restore --from {store} --topic jobs --as copy");
    assert_output(run(&cluster, &restore, ""), 0, &["copy gets its own subjects"]);
    assert_decoded(&cluster, "copy");

    share_groups::configure(&cluster, WORKERS, &[]);
    let _worker = Pool::start(&cluster, &[], "exit 65");
    cluster.eventually("the dead letter is shown decoded", || {
        let output = run(&cluster, "dead-letters show workers", "");
        if output.out.contains(RECORD) { Ok(()) } else { Err(format!("{output:?}")) }
    });
    assert_decoded(&cluster, "dlq.workers");
}

#[test]
fn foreign_ids_and_ambiguous_messages_cause_a_warning() {
    let cluster = cluster_with_record_in_context();
    create(&cluster, "moved", 1, 1, &[]);
    run(&cluster, "produce moved --value-format hex", "00000000010a").ok();
    let words = [WARNING, "belongs to orders-value, not to moved-value"];
    assert_output(run(&cluster, &consume("moved"), ""), 0, &words);
    assert_output(run(&cluster, "find moved --json secret=5", ""), 0, &words);
    assert_output(cluster.cli(&["query", "select value from moved"]), 0, &words);
    let alias = json!({"alias": ":.staging:jobs-value"});
    assert_eq!(cluster.rest(1, "PUT", "/config/moved-value", &alias).map(|it| it.status), Ok(200));
    assert_decoded(&cluster, "moved");

    create(&cluster, "nested", 1, 1, &[]);
    let schema = r#"syntax = "proto3"; message M { map<int32, string> m = 1;
        message A { string a = 1; } message B { string b = 1; } }"#;
    run(&cluster, "schemas register nested-value - --type protobuf", schema).ok();
    run(&cluster, "produce nested --value-message M.B", r#"{"b":"x"}"#).ok();
    assert_output(run(&cluster, &consume("nested"), ""), 0, &[r#"{"b":"x"}"#, WARNING, "FILE.proto#MESSAGE"]);
}
