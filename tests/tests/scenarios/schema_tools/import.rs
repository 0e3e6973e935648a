//! `vltava schemas import`, with a second cluster as the source.

use serde_json::json;
use vltava_tests::Cluster;
use vltava_tests::fixtures::schema_tools::{
    ID, NOTE, assert_output, contents, order, register, report, run, single, url,
};

/// Returns the highest id, whose schema is permanently deleted.
fn fill(source: &Cluster) -> u64 {
    register(source, "orders", &order(&[ID]));
    register(source, "orders", &order(&[ID, NOTE]));
    register(source, "same", &order(&[ID]));
    register(source, ":.eu:orders", "\"string\"");
    run(source, "schemas register batches - --type avro --reference Order=orders", r#"["null","Order"]"#)
        .ok();
    run(source, "schemas register a/b.proto - --type protobuf", "// kept\nmessage M {}").ok();
    let tagged = json!({"schemaType": "JSON", "schema": "{}", "metadata": {"properties": {"owner": "ann"}}});
    assert_eq!(source.rest(1, "POST", "/subjects/tagged/versions", &tagged).map(|it| it.status), Ok(200));
    register(source, "retired", "\"int\"");
    let highest = register(source, "purged", "\"long\"");
    for line in [
        "delete orders --version 1",
        "delete retired",
        "delete purged --permanent --yes",
        "config --compatibility FULL",
        "config orders --compatibility NONE",
    ] {
        run(source, &format!("schemas {line}"), "").ok();
    }
    let alias = json!({"alias": "tagged"});
    assert_eq!(source.rest(1, "PUT", "/config/same", &alias).map(|it| it.status), Ok(200));
    assert_output(run(source, "schemas list", ""), 0, &["same -> tagged"]);
    assert_output(run(source, "schemas delete same", ""), 3, &["nothing was deleted", "tagged"]);
    highest
}

#[test]
fn an_import_keeps_ids_catches_up_and_refuses_conflicts() {
    let source = single();
    let mut target = single();
    let highest = fill(&source);
    let import = format!("schemas import --from {}", url(&source));
    assert_output(run(&target, &format!("{import}/typo"), ""), 1, &["reading the source"]);
    assert_eq!(report(&target, &format!("{import} --dry-run"))["imported_versions"], 8);
    assert_eq!(report(&target, "schemas list"), json!({"schemas": []}));

    assert_eq!(report(&target, &import)["imported_versions"], 8);
    assert_eq!(contents(&target), contents(&source));
    for line in
        ["schemas list orders --deleted", "schemas config", "schemas config orders", "schemas config :.eu:"]
    {
        assert_eq!(report(&target, line), report(&source, line), "{line}");
    }
    let again = report(&target, &import);
    assert_eq!([&again["imported_versions"], &again["other_changes"]], [0, 0]);

    register(&source, ":.eu:orders", "\"bytes\"");
    run(&target, "schemas config :.eu:orders --mode READONLY", "").ok();
    assert_eq!(report(&target, &format!("{import} --without-modes"))["imported_versions"], 1);
    assert_eq!(report(&target, "schemas config :.eu:orders")["mode"], "READONLY");

    // Both registries now give the next id to different schemas.
    assert_eq!(register(&target, "own", "\"float\""), highest + 1);
    register(&source, "clash", "\"double\"");
    register(&source, "harmless", "\"boolean\"");
    let before = contents(&target);
    assert_output(run(&target, &import, ""), 1, &["nothing was imported", "version 1 of clash"]);
    assert_eq!(contents(&target), before);
    target.assert_healthy();
}

#[test]
fn an_import_gives_the_same_levels_and_modes_or_fails() {
    let source = single();
    let mut target = single();
    let import = format!("schemas import --from {}", url(&source));
    let schemas = |line: &str| run(&source, &format!("schemas {line}"), "").ok();
    schemas("config :.__GLOBAL: --compatibility NONE");
    schemas("config --compatibility BACKWARD");
    schemas("config odd --validate-new-schemas false");
    register(&source, "odd", &order(&[r#"{"name":"a-b","type":"int"}"#]));
    register(&source, "orders", &order(&[ID]));
    register(&source, "orders", &order(&[ID, NOTE]));
    let secret = json!({"schema": "\"int\"", "ruleSet": {"domainRules": [{"name": "r", "type": "ENCRYPT"}]}});
    assert_eq!(
        source.rest(1, "POST", "/subjects/:.eu:secret/versions", &secret).map(|it| it.status),
        Ok(200)
    );
    let planned =
        ["level of the registry to BACKWARD", "DEK registry", "validateNewSchemas", "version 1 of odd"];
    assert_output(run(&target, &format!("{import} --dry-run"), ""), 0, &planned);
    for change in [
        "config :.eu: --mode READONLY",
        "config orders --compatibility NONE --mode READONLY",
        "config orders --reset",
    ] {
        schemas(change);
        run(&target, &import, "").ok();
        for line in ["odd", "orders", ":.eu:secret"].map(|subject| format!("schemas config {subject}")) {
            assert_eq!(report(&target, &line), report(&source, &line), "{line} after {change}");
        }
    }
    run(&target, "schemas config odd --policy LENIENT", "").ok();
    schemas("delete orders --version 2 --permanent --yes");
    assert_output(
        run(&target, &import, ""),
        1,
        &["version 2 of orders exists only in the target", "odd has another compatibilityPolicy"],
    );
    target.assert_healthy();
}
