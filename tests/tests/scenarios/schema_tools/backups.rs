//! Schemas in backups and restores.

use vltava_tests::fixtures::schema_tools::{
    ID, NOTE, assert_output, contents, order, register, report, run, single, single_options,
};
use vltava_tests::fixtures::support::create;
use vltava_tests::{Cluster, ClusterOptions, Role};

#[test]
fn a_restore_merges_schemas_skips_ids_and_refuses_conflicts() {
    let old = single();
    let store = old.scratch().join("backups").display().to_string();
    create(&old, "orders", 1, 1, &["confluent.value.schema.validation=true"]);
    register(&old, "orders-value", &order(&[ID]));
    run(&old, "produce orders --value-format registry", r#"{"id":7}"#).ok();
    register(&old, "orders-value", &order(&[ID, NOTE]));
    let highest = register(&old, "purged", "\"int\"");
    for line in [
        "delete orders-value --version 1",
        "delete purged --permanent -y",
        "config --compatibility FULL",
        "config orders-value --compatibility NONE",
    ] {
        run(&old, &format!("schemas {line}"), "").ok();
    }
    for (flags, versions) in [("--without-schemas", 0), ("--topic orders", 2), ("--full", 2)] {
        let created = report(&old, &format!("backup create --to {store} {flags}"));
        assert_eq!([&created["topics"], &created["schema_versions"]], [1, versions], "{flags}");
    }
    let restore = format!("backup restore --from {store}");
    run(&old, "schemas config orders-value --reset", "").ok();
    assert_eq!(report(&old, &format!("{restore} --topic orders --as copy"))["schema_versions"], 0);
    assert_eq!(report(&old, "schemas config orders-value")["compatibility"], "FULL");

    let mut new = single();
    let empty = contents(&new);
    assert_eq!(report(&new, &format!("{restore} --dry-run"))["schema_versions"], 2);
    assert_eq!(contents(&new), empty);
    assert_output(run(&new, &restore, ""), 0, &["2 schema versions"]);
    assert_eq!(contents(&new), contents(&old));
    assert_eq!(report(&new, "schemas config")["compatibility"], "FULL");
    assert_output(run(&new, "find orders --json id=7", ""), 0, &[r#"{"id":7}"#]);
    assert_eq!(report(&new, &restore)["schema_versions"], 0);
    assert!(register(&new, "later", "\"long\"") > highest + 100_000);
    new.assert_healthy();
    drop(new);

    let used = single();
    register(&used, "other", "\"string\"");
    let before = contents(&used);
    assert_output(run(&used, &restore, ""), 4, &["nothing was restored", "id 1", "--skip schemas"]);
    assert!(used.describe("orders").is_err());
    run(&used, &format!("{restore} --skip schemas"), "").ok();
    assert_eq!(contents(&used), before);
    drop(used);

    let without_listener = Cluster::with(ClusterOptions { has_registry: false, ..single_options() });
    assert_output(run(&without_listener, &restore, ""), 0, &["2 schema versions", "SCHEMA_REGISTRY"]);
    assert_output(run(&without_listener, "schemas list", ""), 1, &["SCHEMA_REGISTRY://"]);
}

#[test]
fn a_partial_backup_without_schemas_is_restored_with_those_of_another() {
    let mut old = Cluster::with(ClusterOptions { nodes: vec![Role::Both, Role::Broker], ..single_options() });
    let store = old.scratch().join("backups").display().to_string();
    run(&old, "topics create _schemas --replica-assignment 2", "").ok();
    run(&old, "topics create orders --replica-assignment 1", "").ok();
    // Otherwise node 1 would become a second replica.
    run(&old, "configs alter --broker 1 --add-config cordoned.log.dirs=*", "").ok();
    let id = register(&old, "orders-value", &order(&[ID]));
    run(&old, "produce orders --value-format registry", r#"{"id":7}"#).ok();
    let backup = format!("backup create --to {store} --topic orders");
    run(&old, &backup, "").ok();
    old.terminate(2);
    assert_output(
        run(&old, &format!("--timeout 5s {backup} --allow-partial"), ""),
        0,
        &["schemas could not be read"],
    );

    let new = single();
    let restore = format!("backup restore --from {store} --allow-partial");
    assert_output(run(&new, &restore, ""), 0, &["schemas come from backup 1"]);
    assert!(register(&new, "other", "\"long\"") > id + 100_000);
    assert_output(run(&new, "find orders --json id=7", ""), 0, &[r#"{"id":7}"#]);
}
