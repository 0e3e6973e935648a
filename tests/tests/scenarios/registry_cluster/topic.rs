//! The topic `_schemas`: its creation and protection, and taking it over from another registry.

use serde_json::json;
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use vltava_kafka::messages::leave_group_request::LeaveGroupRequest;
use vltava_model::schema_registry::TOPIC;
use vltava_tests::fixtures::registry_cluster::{
    assert_read_only, assert_refused, delete_permanently, get, metric, register, run, schema, single,
    try_register, write_external,
};
use vltava_tests::fixtures::support::create;
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, Role};

const GROUP: &str = "schema-registry";

#[test]
fn the_topic_is_created_by_the_first_write_and_protected() {
    let mut cluster = single();
    assert_eq!(get(&cluster, 1, "/subjects"), json!([]));
    assert_refused(&cluster, "topics create _schemas --partitions 3", "single partition");
    assert!(!run(&cluster, "topics list").contains(TOPIC));
    assert_eq!(register(&cluster, 1, "old", "a"), 1);
    for change in ["--add-config cleanup.policy=delete", "--delete-config cleanup.policy"] {
        assert_refused(
            &cluster,
            &format!("configs alter --topic _schemas {change}"),
            "retention would delete schemas",
        );
    }
    assert_refused(&cluster, "topics alter _schemas --partitions 2", "single partition");
    assert_refused(&cluster, "topics delete _schemas --yes", "protected");
    run(&cluster, "topics alter _schemas --config max.message.bytes=100");
    assert_eq!(try_register(&cluster, 1, "old", "b")["error_code"], 50001);
    wait_for_warning(&cluster, "raise max.message.bytes of _schemas");
    run(&cluster, "configs alter --topic _schemas --delete-config max.message.bytes");
    run(&cluster, "schemas config --mode IMPORT");
    wait_for_warning(&cluster, "`vltava schemas config --mode READWRITE`");
    run(&cluster, "schemas config --mode READWRITE");

    run(&cluster, "configs alter --topic _schemas --delete-config delete.protection");
    run(&cluster, "topics delete _schemas --yes");
    let refused =
        cluster.rest(1, "POST", "/subjects/new/versions", &json!({"schema": schema("new")})).unwrap();
    assert!(refused.status == 503 && refused.body.to_string().contains("topics undelete"), "{refused:?}");
    create(&cluster, "orders", 1, 1, &[]);
    let backup = format!("backup create --to {}", cluster.scratch().join("backups").display());
    assert_refused(&cluster, &backup, "topics undelete");
    run(&cluster, &format!("{backup} --allow-partial"));
    run(&cluster, &format!("{backup} --without-schemas"));
    cluster.eventually("the registry's reader notices the deletion", || {
        let seconds = metric(&cluster, 1, "vltava_schema_registry_stale_seconds");
        if seconds > 0.0 { Ok(()) } else { Err("it is not stale".into()) }
    });
    create(&cluster, TOPIC, 1, 1, &[]);
    cluster.cli_with(&["produce", TOPIC], b"not a schema\n").ok();
    assert_read_only(&cluster, "other records than schemas");
    run(&cluster, "topics delete _schemas --yes --now");
    run(&cluster, "topics undelete _schemas");
    assert_eq!(get(&cluster, 1, "/subjects"), json!(["old"]));

    cluster.kill(1);
    cluster.move_node(1);
    cluster.spawn(1);
    cluster.wait_ready();
    assert_eq!(register(&cluster, 1, "old", "b"), 2);
    let added = cluster.add_node(Role::Broker);
    cluster.spawn(added);
    cluster.wait_isr(TOPIC, 0, 2);
    assert_eq!(get(&cluster, added, "/subjects/old/versions"), json!([1, 2]));
    cluster.eventually("removing a replica causes a warning", || {
        let message = cluster.cli(&["topics", "alter", TOPIC, "--replication-factor", "1"]).err;
        message.contains("adds replicas to _schemas again").then_some(()).ok_or(message)
    });

    run(&cluster, "topics delete _schemas --yes");
    run(&cluster, "topics purge _schemas");
    for subject in ["new", ":.context:new"] {
        assert_eq!(register(&cluster, added, subject, "new"), 1_001);
    }
    cluster.assert_healthy();
}

fn wait_for_warning(cluster: &Cluster, text: &str) {
    cluster.eventually("health warns", || {
        let report = cluster.cli(&["cluster", "health"]).out;
        report.contains(text).then_some(()).ok_or(report)
    });
}

/// Joins the group in which an external registry elects its leader, and returns the member id.
fn join_as_registry(cluster: &Cluster, connection: &mut Connection) -> String {
    let join = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "sr".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "v0".into(), metadata: "{}".into() }],
        ..JoinGroupRequest::default()
    };
    let find = FindCoordinatorRequest { key: GROUP.into(), ..FindCoordinatorRequest::default() };
    cluster.eventually("the registry joins its group", || {
        connection.call(2, &find).map_err(|error| error.to_string())?;
        let joined = connection.call(3, &join).map_err(|error| error.to_string())?;
        if joined.error_code == 0 { Ok(joined.member_id) } else { Err(format!("{joined:?}")) }
    })
}

#[test]
fn another_registrys_topic_is_followed_and_then_taken_over() {
    let mut cluster = single();
    create(&cluster, TOPIC, 1, 1, &["segment.ms=1", "delete.retention.ms=0", "min.cleanable.dirty.ratio=0"]);
    let mut connection = Connection::open(cluster.node(1).kafka[0]).unwrap();
    let member_id = join_as_registry(&cluster, &mut connection);
    write_external(&cluster, "kept", 7);
    assert_eq!(register(&cluster, 1, "kept", "f7"), 7);
    assert_read_only(&cluster, GROUP);
    write_external(&cluster, "doomed", 40);
    assert_eq!(get(&cluster, 1, "/subjects"), json!(["doomed", "kept"]));
    cluster.eventually("compaction replaces retention", || {
        let configs = run(&cluster, "configs describe --topic _schemas");
        let is_compacted =
            configs.lines().any(|line| line.contains("cleanup.policy") && line.contains("compact"));
        is_compacted.then_some(()).ok_or(configs)
    });

    let leave = LeaveGroupRequest { group_id: GROUP.into(), member_id, ..LeaveGroupRequest::default() };
    assert_eq!(connection.call(2, &leave).unwrap().error_code, 0);
    delete_permanently(&cluster, "doomed");
    cluster.eventually("compaction removes every trace of the subject", || {
        // Another record seals the active segment.
        write_external(&cluster, "kept", 7);
        let records = run(&cluster, "consume _schemas --from-beginning --to-end --output json");
        if records.contains("kept") && !records.contains("doomed") { Ok(()) } else { Err(records) }
    });
    cluster.restart(1);
    cluster.wait_ready();
    assert_eq!(get(&cluster, 1, "/subjects?deleted=true"), json!(["kept"]));
    assert_eq!(register(&cluster, 1, "doomed", "new"), 41);
    cluster.assert_healthy();
}

#[test]
fn health_reports_what_a_takeover_cannot_apply() {
    let mut cluster = single();
    create(&cluster, TOPIC, 1, 1, &[]);
    let produce =
        |line: &str| cluster.cli_with(&["produce", TOPIC, "--key-separator", "|"], line.as_bytes()).ok();
    let write_as_redpanda = |seq: u32, node: u32, id: u32, name: &str| {
        let key = json!({"keytype": "SCHEMA", "subject": "s", "version": id, "seq": seq, "node": node});
        produce(&format!("{key}|{}", json!({"id": id, "schema": schema(name)})));
    };
    write_as_redpanda(0, 0, 1, "winner");
    write_as_redpanda(0, 1, 1, "loser");
    produce("junk|junk");
    produce(r#"{"keytype":"CONFIG","magic":0}|{"validateFields":true}"#);
    for text in
        ["served it as id 1", "offset 2 was skipped", "warn.from.offset=3", "does not enforce validateFields"]
    {
        wait_for_warning(&cluster, text);
    }
    run(&cluster, "configs alter --cluster --add-config schema.registry.warn.from.offset=3");
    run(&cluster, "schemas config :.: --validate-fields true");
    cluster.eventually("the warnings end", || {
        let health = cluster.cli(&["cluster", "health"]).out;
        if health.contains("to review") || health.contains("validateFields") { Err(health) } else { Ok(()) }
    });

    run(&cluster, "configs alter --topic _schemas --delete-config schema.registry.owner");
    write_as_redpanda(100, 0, 2, "moved");
    assert_read_only(&cluster, "without its offsets");
    for (id, name) in [(1, "winner"), (2, "moved")] {
        assert_eq!(get(&cluster, 1, &format!("/schemas/ids/{id}"))["schema"], schema(name));
    }
    cluster.assert_healthy();
}
