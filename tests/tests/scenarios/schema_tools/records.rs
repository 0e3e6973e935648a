//! Producing JSON with a schema, and decoding without flags.

use serde_json::{Value, json};
use vltava_tests::Cluster;

use super::{ID, NOTE, assert_output, order, register, run, single, url, write_file};
use crate::affected_clients::on_terminal;
use crate::support::create;

const RECORD: &str = r#"{"id":7,"note":"hi"}"#;
const AVRO_BYTES: &str = "\0\0\0\0\x01\x0e\x04hi\n";

fn consume(cluster: &Cluster, topic_and_flags: &str) -> String {
    run(cluster, &format!("consume --from-beginning --to-end {topic_and_flags}"), "").ok()
}

#[test]
fn json_is_encoded_with_a_schema_and_decoded_without_flags() {
    let mut cluster = single();
    round_trip_each_type(&cluster);
    copy_with_keys_and_tombstones(&cluster);
    stop_at_the_first_bad_line(&cluster);
    leave_other_records_unchanged(&cluster);
    cluster.assert_healthy();
}

fn round_trip_each_type(cluster: &Cluster) {
    let proto = r#"syntax = "proto3"; message Other {} message Order { int64 id = 1; string note = 2; }"#;
    let json_schema = r#"{"type":"object","properties":{"id":{"type":"integer"}}}"#;
    for (topic, schema, flags, stored) in [
        ("avro", order(&[ID, NOTE]).as_str(), "--value-format registry", AVRO_BYTES),
        ("protobuf", proto, "--value-message Order", "\0\0\0\0\x02\x02\x02\x08\x07\x12\x02hi\n"),
        ("json", json_schema, "--value-version 1", &format!("\0\0\0\0\x03{RECORD}\n")),
    ] {
        create(cluster, topic, 1, 1, &["confluent.value.schema.validation=true"]);
        let produce = format!("produce {topic} {flags}");
        assert_output(run(cluster, &produce, RECORD), 3, &[&format!("schemas register {topic}-value")]);
        run(cluster, &format!("schemas register {topic}-value - --type {topic}"), schema).ok();
        assert_output(run(cluster, &produce, r#"{"id":"seven"}"#), 1, &["line 1 has a value", "id"]);
        run(cluster, &produce, RECORD).ok();

        assert_eq!(consume(cluster, topic), stored, "a pipe gets the stored bytes");
        assert_eq!(consume(cluster, &format!("{topic} --value-format auto")).trim(), RECORD);
        assert_output(
            on_terminal(cluster, &format!("consume {topic} --from-beginning --to-end"), ""),
            0,
            &[RECORD],
        );
        assert_output(run(cluster, &format!("find {topic} --json id=7"), ""), 0, &[RECORD]);
        assert_output(cluster.cli(&["query", &format!("select id * 6 from \"{topic}\"")]), 0, &["42"]);
    }
    assert_eq!(consume(cluster, "avro --key-format long"), AVRO_BYTES);
    assert_output(
        run(cluster, "find avro --json id=7 --output json", ""),
        0,
        &["note", "for the stored bytes"],
    );
    // At this URL every id is unknown, which shows that it takes precedence.
    let outside = consume(cluster, &format!("avro --schema-registry {}/other", url(cluster)));
    assert!(outside.contains("not_decoded"), "{outside}");
}

fn copy_with_keys_and_tombstones(cluster: &Cluster) {
    create(cluster, "copy", 1, 1, &[]);
    register(cluster, "copy-key", "\"string\"");
    let stale_id = json!([{"key": "__value_schema_id", "value": "\0\0\0\0\x02"}]);
    let lines =
        [json!({"key": "12", "value": null}), json!({"key": "ann", "value": RECORD, "headers": stale_id})];
    let produce = "produce copy --input json --key-format registry --value-subject avro-value";
    run(cluster, produce, &format!("{}\n\n{}\n", lines[0], lines[1])).ok();
    run(cluster, produce, &consume(cluster, "copy --output json --value-format auto")).ok();
    let output = consume(cluster, "copy --output json --key-format registry --value-format registry");
    assert_eq!(output.lines().count(), 4);
    for (line, expected) in output.lines().zip(lines.iter().cycle()) {
        let record: Value = serde_json::from_str(line).expect("a line is JSON");
        assert_eq!([&record["key"], &record["value"]], [&expected["key"], &expected["value"]]);
    }
    assert_output(run(cluster, produce, &consume(cluster, "copy --output json")), 1, &["line 1 has a key"]);
}

fn stop_at_the_first_bad_line(cluster: &Cluster) {
    create(cluster, "many", 1, 1, &[]);
    // More than one block of input.
    let input = format!("{}{{\"id\":1,\"nite\":\"\"}}\n{RECORD}\n", format!("{RECORD}\n").repeat(15_000));
    assert_output(
        run(cluster, "produce many --value-subject avro-value", &input),
        1,
        &["line 15001", "nite"],
    );
    assert!(consume(cluster, "many") == AVRO_BYTES.repeat(15_000));
    assert_output(
        run(cluster, "produce avro", RECORD),
        1,
        &["INVALID_RECORD", "add --value-format registry"],
    );
    let rule =
        json!({"name": "pii", "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "ENCRYPT", "tags": ["PII"]});
    let encrypted = json!({"schema": order(&[ID, NOTE]), "ruleSet": {"domainRules": [rule]}});
    assert_eq!(
        cluster.rest(1, "POST", "/subjects/encrypted/versions", &encrypted).map(|it| it.status),
        Ok(200)
    );
    assert_eq!(register(cluster, ":.eu:other", "\"int\""), 1);
    assert_output(run(cluster, "produce avro --value-subject :.eu:other", "1"), 2, &["another schema"]);
    create(cluster, "later", 1, 1, &["deliver.to=avro"]);
    run(cluster, "produce later --value-format registry --header deliver-after=1h", RECORD).ok();
    for flags in [
        "--value-subject encrypted",
        "--value-format avro",
        "--value-format long --value-version 1",
        "--value-subject avro-value --value-message Order",
        "--value-subject protobuf-value --value-message Missing",
        &format!("--schema-registry {}", url(cluster)),
    ] {
        assert_output(run(cluster, &format!("produce many {flags}"), RECORD), 2, &[]);
    }
}

fn leave_other_records_unchanged(cluster: &Cluster) {
    create(cluster, "plain", 1, 1, &[]);
    let file = write_file(cluster, "order.avsc", &order(&[ID, NOTE]));
    run(cluster, &format!("produce plain --value-format {file}"), RECORD).ok();
    // This number starts like the schema id 256.
    run(cluster, "produce plain --value-format long", &(1_u64 << 32).to_string()).ok();
    assert_eq!(consume(cluster, "plain --value-format auto"), "\x0e\x04hi\n\0\0\0\x01\0\0\0\0\n");
}
