//! `vltava schemas`, except for `import`.

use serde_json::json;
use vltava_tests::Cluster;

use super::{ID, NOTE, assert_output, order, register, report, run, single, url, write_file};
use crate::affected_clients::on_terminal;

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
    assert_output(schemas("check"), 1, &["shop/money.proto", "new or has changed"]);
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
