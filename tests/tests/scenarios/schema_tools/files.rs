//! Schema files with imports in other directories, and input files with blank lines.

use serde_json::json;
use vltava_tests::fixtures::schema_tools::{
    ID, assert_output, contents, order, register, run, single, write_file,
};
use vltava_tests::fixtures::support::create;

#[test]
fn a_changed_import_is_found_in_an_include_path_and_checked() {
    let mut cluster = single();
    let write = |name: &str, text: &str| write_file(&cluster, name, &format!("syntax = 'proto3'; {text}"));
    let money = |fields: &str| {
        write(
            "vendor/money.proto",
            &format!("import 'unit.proto'; message Money {{ Unit unit = 1; {fields} }}"),
        )
    };
    money("int64 cents = 2;");
    write("vendor/unit.proto", "message Unit {}");
    write("vendor/line.proto", "import 'money.proto'; message Line { Money price = 1; }");
    let main = write(
        "app/order.proto",
        "import 'line.proto'; import 'options.proto'; message Order { Line line = 1 [(x) = 1]; }",
    );
    assert_output(
        run(&cluster, &format!("schemas register orders {main}"), ""),
        2,
        &["line.proto", "--include"],
    );
    let vendor = cluster.scratch().join("vendor");
    let schemas =
        |verb: &str| run(&cluster, &format!("schemas {verb} orders {main} -I {}", vendor.display()), "");
    assert_output(schemas("register"), 0, &["without options.proto"]);

    let before = contents(&cluster);
    money("int64 cents = 2; string note = 3;");
    assert_output(schemas("check"), 0, &["money.proto is new or has changed", "is compatible"]);
    money("string cents = 2;");
    assert_output(
        schemas("check"),
        1,
        &["- import money.proto: version 1: Money.cents", "- version 1: Money.cents"],
    );
    assert_eq!(contents(&cluster), before);

    money("int64 cents = 2;");
    let entity = json!({"entityPath": "Money.cents", "entityType": "sr_field"});
    let tagging = json!({"schemaTagsToAdd": [{"schemaEntity": entity, "tags": ["PII"]}]});
    assert_eq!(
        cluster.rest(1, "POST", "/subjects/money.proto/versions", &tagging).map(|it| it.status),
        Ok(200)
    );
    assert_output(schemas("check"), 0, &["money.proto has tags that the file lacks"]);
    schemas("register --propagate-tags").ok();
    assert_output(run(&cluster, "schemas show line.proto", ""), 0, &["version 2 of money.proto"]);
    cluster.assert_healthy();
}

#[test]
fn a_blank_line_is_a_record_only_if_the_format_can_encode_it() {
    let mut cluster = single();
    create(&cluster, "orders", 1, 1, &[]);
    register(&cluster, "orders-value", &order(&[ID]));
    register(&cluster, "text", "\"string\"");
    let produce = |flags: &str, input: &str| run(&cluster, &format!("produce orders {flags}"), input);
    for (format, line) in [("registry", r#"{"id":1}"#), ("json", "{}"), ("long", "1")] {
        let output = produce(&format!("--value-format {format}"), &format!("{line}\n \r\n{line}\n\n"));
        assert_output(output, 0, &["2 records", "2 empty lines"]);
    }
    assert_output(produce("--value-subject text", "a\n\nb\n"), 0, &["3 records"]);
    assert_output(produce("--value-format json --key-separator :", "key:\n"), 1, &["line 1"]);
    cluster.assert_healthy();
}
