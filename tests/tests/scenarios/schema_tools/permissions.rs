//! Commands and the console reach the registry with their user's login.

use vltava_tests::fixtures::console::{ALICE, PASSWORD, assert_response, refusals};
use vltava_tests::fixtures::schema_tools::{ID, NOTE, assert_output, order, register, run, single_options};
use vltava_tests::fixtures::support::create;
use vltava_tests::{Cluster, ClusterOptions};

#[test]
fn a_user_sees_only_the_schemas_of_readable_topics() {
    let mut cluster = Cluster::with(ClusterOptions { closed: true, ..single_options() });
    create(&cluster, "orders", 1, 1, &[]);
    register(&cluster, "orders-value", &order(&[ID]));
    register(&cluster, "orders-value", &order(&[ID, NOTE]));
    register(&cluster, "secrets-value", &order(&[r#"{"name":"salary","type":"int"}"#]));
    run(&cluster, "produce orders --value-format registry", r#"{"id":7}"#).ok();
    run(&cluster, "users create alice", PASSWORD).ok();
    run(&cluster, "acls add --allow alice --consumer --topic orders --group g", "").ok();
    cluster.wait_for_propagation();

    let page = |path: &str, status, words: &[&str]| {
        assert_response(&cluster, path, ALICE, status, words, &["salary"])
    };
    assert_response(&cluster, "/api/subjects", "", 401, &[], &["orders"]);
    assert_response(&cluster, "/api/subjects", ALICE, 200, &["orders-value", r#""version":2"#], &["secrets"]);
    page("/api/subject?name=orders-value&compare=1", 200, &[r#""diff":"@@"#, r#""compatibility":null"#]);
    page("/api/records?topic=orders", 200, &[r#""format":"avro""#, "note"]);
    assert_eq!(refusals(&cluster), Vec::<String>::new(), "browsing adds nothing to the audit log");
    page("/api/subject?name=secrets-value", 403, &[]);

    let login = cluster.login("alice", PASSWORD);
    let as_alice = |line: &str| cluster.cli_as(Some(&login), &Vec::from_iter(line.split(' ')), b"");
    let listed = as_alice("schemas list").ok();
    assert!(listed.contains("orders-value") && !listed.contains("secrets"), "{listed}");
    assert_output(as_alice("find orders --json id=7"), 0, &["note"]);
    for line in ["schemas show secrets-value", "schemas delete orders-value"] {
        assert_output(as_alice(line), 1, &["403"]);
    }

    // A record in a readable topic does not reveal a forbidden schema.
    run(&cluster, "produce orders --value-subject secrets-value", r#"{"salary":1}"#).ok();
    page("/api/records?topic=orders", 200, &["note", "403"]);
    assert_output(as_alice("find orders --json salary=1"), 1, &["403", "--value-format string"]);
    cluster.assert_healthy();
}

#[test]
fn producers_cannot_register_once_the_cluster_requires_alter() {
    let mut cluster = Cluster::with(ClusterOptions { closed: true, ..single_options() });
    for (user, operation) in [("app", "write"), ("ci", "alter")] {
        run(&cluster, &format!("users create {user}"), PASSWORD).ok();
        run(&cluster, &format!("acls add --allow {user} --operation {operation} --topic orders"), "").ok();
    }
    let register_as = |user: &str, fields: &[&str]| {
        cluster.wait_for_propagation();
        let args = ["schemas", "register", "orders-value", "-", "--type", "avro"];
        cluster.cli_as(Some(&cluster.login(user, PASSWORD)), &args, order(fields).as_bytes())
    };
    assert_output(register_as("app", &[ID]), 0, &["Registered version 1"]);
    run(&cluster, "configs alter --cluster --add-config schema.registry.register.requires.alter=true", "")
        .ok();
    assert_output(register_as("app", &[ID, NOTE]), 1, &["403", "requires.alter"]);
    assert_output(register_as("ci", &[ID, NOTE]), 0, &["Registered version 2"]);
    assert_output(register_as("app", &[ID, NOTE]), 0, &["already version 2"]);
    cluster.assert_healthy();
}
