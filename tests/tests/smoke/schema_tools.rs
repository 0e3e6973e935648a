//! The main path of the `schema_tools` scenarios.

use serde_json::{Value, json};
use vltava_tests::Cluster;
use vltava_tests::fixtures::affected_clients::on_terminal;
use vltava_tests::fixtures::schema_tools::{
    ID, NOTE, assert_output, order, register, report, run, single, url, write_file,
};
use vltava_tests::fixtures::support::create;

#[test]
fn subjects_are_managed_from_the_command_line() {
    let mut cluster = single();
    evolve_a_subject(&cluster);
    delete_it(&cluster);
    follow_protobuf_imports(&cluster);
    keep_names_and_comments_as_text(&cluster);
    cluster.assert_healthy();
}

fn evolve_a_subject(cluster: &Cluster) {
    let schemas = |line: &str, input: &str| run(cluster, &format!("schemas {line}"), input);
    assert_eq!(report(cluster, "schemas list"), json!({"schemas": []}));
    assert_output(schemas("check orders - --type avro", &order(&[ID])), 0, &["no subject orders"]);
    assert_output(schemas("check orders - --type avro", "{"), 1, &[]);
    assert_eq!(register(cluster, "orders", &order(&[ID])), 1);
    let shown = write_file(cluster, "shown.avsc", &format!("\u{feff}{}", schemas("show orders", "").ok()));
    assert_output(schemas(&format!("register orders {shown}"), ""), 0, &["already version 1"]);
    assert_eq!(schemas(&format!("diff orders --file {shown}"), "").ok(), "");

    let breaking = order(&[ID, r#"{"name":"price","type":"int"}"#]);
    for verb in ["check", "register"] {
        assert_output(schemas(&format!("{verb} orders - --type avro"), &breaking), 1, &["price", "default"]);
    }
    assert_output(
        schemas("config orders --compatibility forward --mode readonly", ""),
        0,
        &["FORWARD", "READONLY"],
    );
    schemas("check orders - --type avro", &breaking).ok();
    assert_output(schemas("config orders --reset", ""), 0, &["BACKWARD", "READWRITE"]);

    assert_eq!(register(cluster, "orders", &order(&[ID, NOTE])), 2);
    for (line, sign) in [("diff orders", '+'), ("diff orders 2 1", '-')] {
        let diff = schemas(line, "").ok();
        assert!(diff.lines().any(|line| line.starts_with(sign) && line.contains("note")), "{diff}");
    }
    assert_eq!(report(cluster, "schemas show --id 1"), report(cluster, "schemas show orders --version 1"));
    for line in ["show missing", "show --id 9", "list missing", "diff orders 7", "delete missing"] {
        assert_output(schemas(line, ""), 3, &[]);
    }
    assert_output(schemas(&format!("list orders --schema-registry {}/typo", url(cluster)), ""), 1, &[]);
}

fn delete_it(cluster: &Cluster) {
    assert_eq!(report(cluster, "schemas delete orders --version latest")["versions"], json!([2]));
    let listed = report(cluster, "schemas list orders --deleted");
    assert_eq!([&listed["schemas"][0]["deleted"], &listed["schemas"][1]["deleted"]], [false, true]);
    assert_output(run(cluster, "schemas delete orders --permanent", ""), 2, &["--yes"]);
    assert_output(
        on_terminal(cluster, "schemas delete orders --permanent", "n"),
        1,
        &["nothing was deleted"],
    );
    assert_eq!(report(cluster, "schemas delete orders")["versions"], json!([1]));
    assert_output(run(cluster, "schemas list --deleted", ""), 0, &["2 (deleted)"]);
    assert_output(run(cluster, "schemas show --id 2", ""), 0, &["note"]);
    run(cluster, "schemas delete orders --permanent --yes", "").ok();
    assert_output(run(cluster, "schemas show --id 2", ""), 3, &[]);
}

fn follow_protobuf_imports(cluster: &Cluster) {
    let write =
        |name: &str, text: &str| write_file(cluster, name, &format!("syntax = \"proto3\";\n{text}\n"));
    write("shop/money.proto", "message Money { int64 cents = 1; }");
    let main = write(
        "shop/payment.proto",
        r#"import "shop/money.proto"; import "google/type/date.proto"; message Payment { Money sum = 1; google.type.Date day = 2; }"#,
    );
    let schemas = |verb: &str| run(cluster, &format!("schemas {verb} :.eu:payments {main}"), "");
    assert_output(schemas("check"), 0, &["shop/money.proto", "new or has changed"]);
    assert_eq!(report(cluster, "schemas list"), json!({"schemas": []}), "a check registers nothing");
    schemas("register").ok();
    schemas("check").ok();
    let references = json!([{"name": "shop/money.proto", "subject": "shop/money.proto", "version": 1}]);
    assert_eq!(report(cluster, "schemas show :.eu:payments")["references"], references);
    assert_output(run(cluster, "schemas delete :.eu:shop/money.proto", ""), 1, &["refer"]);
    assert_output(run(cluster, "schemas delete payments --version 1", ""), 3, &[]);
    write("shop/money.proto", "message Money { string cents = 1; }");
    assert_output(schemas("register"), 1, &["import shop/money.proto", "cents"]);
    write("shop/money.proto", r#"import "shop/payment.proto";"#);
    assert_output(schemas("register"), 1, &["imports itself"]);
}

fn keep_names_and_comments_as_text(cluster: &Cluster) {
    for subject in ["a/b c%2F?#&ř🦀", ".."] {
        register(cluster, subject, "\"int\"");
        for flags in [&[][..], &["--schema-registry", &url(cluster)]] {
            let shown = cluster.cli(&[&["--output", "json", "schemas", "show", subject], flags].concat());
            assert_eq!(shown.json()["subject"], subject);
        }
    }
    run(cluster, "schemas register comments - --type protobuf", "// \x1b]0;title\x07\nmessage M {}").ok();
    let shown = on_terminal(cluster, "schemas show comments", "").ok();
    assert!(shown.contains("title") && !shown.contains("\x1b]"), "{shown:?}");
}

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
