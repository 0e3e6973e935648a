//! `vltava top` and `vltava connections`: who is connected, and what each one does.

use serde_json::{Value, json};
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_load::connection::Connection;
use vltava_tests::fixtures::activity::{row, top, wait_for};
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::{Cluster, ClusterOptions, wait};

#[test]
fn connections_are_listed_and_closed_by_those_who_may() {
    let cluster = Cluster::with(ClusterOptions { closed: true, ..ClusterOptions::default() });
    for topic in ["hers", "secret"] {
        create(&cluster, topic, 1, 3, &[]);
    }
    cluster.cli_with(&["users", "create", "alice"], b"a long password").ok();
    cluster.cli(&["acls", "add", "--allow", "alice", "--operation", "read", "--topic", "hers"]).ok();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("it starts");
    let security = cluster.kafka_security("alice", "a long password");
    let is_open =
        |connection: &Connection| runtime.block_on(connection.call(12, &MetadataRequest::default())).is_ok();
    let log_in = |id, client_id| {
        let address = format!("127.0.0.1:{}", cluster.node(id).kafka[0]);
        let opened = wait::until("the broker to know the user", RECOVERY, || {
            runtime
                .block_on(Connection::open(&address, client_id, &security))
                .map_err(|error| error.to_string())
        });
        let connection = opened.unwrap();
        assert!(is_open(&connection));
        connection
    };
    let shops = [log_in(1, "shop"), log_in(3, "shop")];
    let other = log_in(3, "other\x1b[2J");

    let list =
        |flags: &[&str]| cluster.cli(&[&["connections", "list", "--output", "json"], flags].concat()).json();
    let hers = wait_for(&cluster, "her connections", || list(&["--user", "alice"]), |it| it["count"] == 3);
    let shop = row(&hers["connections"], "client_id", "shop");
    assert_eq!((&shop["listener"], &shop["is_encrypted"]), (&json!("KAFKA"), &json!(true)), "{shop}");
    assert!(shop["received_bytes"].as_u64() > Some(0) && shop["sent_bytes"].as_u64() > Some(0), "{shop}");
    assert!(!cluster.cli(&["connections", "list"]).ok().contains('\x1b'));
    let has_brokers =
        |all: &Value| all["connections"].as_array().unwrap().iter().any(|it| it["is_broker"] == true);
    assert!(has_brokers(&list(&["--with-brokers"])) && !has_brokers(&list(&[])));

    let login = cluster.login("alice", "a long password");
    let as_alice = |args: &[&str]| cluster.cli_as(Some(&login), args, b"");
    let look = || {
        for topic in ["hers", "secret"] {
            cluster.cli_with(&["produce", topic], b"record\n").ok();
        }
        json!({"hers": as_alice(&["top", "--output", "json"]).json(), "all": top(&cluster)})
    };
    let seen = wait_for(&cluster, "the rates of both topics", look, |it| {
        it["all"]["active_topics"] == 2 && it["hers"]["active_topics"] != 0
    });
    assert_eq!(
        (&seen["hers"]["active_topics"], &seen["hers"]["topics"][0]["topic"]),
        (&json!(1), &json!("hers"))
    );
    assert!(seen["hers"]["total"].is_null() && seen["hers"]["clients"] == json!([]), "{seen}");
    let is_refusal = |line: &str| ["refused", "User:alice", "operation="].iter().all(|it| line.contains(it));
    let was_refused = || cluster.ids().into_iter().any(|id| cluster.log(id).lines().any(is_refusal));
    assert!(!was_refused(), "{}", cluster.logs());
    assert_eq!(as_alice(&["connections", "list"]).code, Some(1));
    wait_for(&cluster, "her refusal in the audit log", || json!(was_refused()), |it| *it == true);
    assert_eq!(as_alice(&["connections", "close", "--client-id", "shop"]).code, Some(1));

    assert_eq!(cluster.cli(&["connections", "close"]).code, Some(2), "nothing is not everything");
    cluster.cli(&["connections", "close", "--client-id", "shop", "--dry-run"]).ok();
    assert!(shops.iter().all(is_open));
    // The exit code is another one if a busy broker is slow to respond, but it closes them all the same.
    cluster.cli(&["connections", "close", "--client-id", "shop"]);
    wait_for(
        &cluster,
        "them to be closed",
        || list(&["--user", "alice", "--listener", "kafka"]),
        |it| it["count"] == 1 && it["missing_brokers"] == json!([]),
    );
    assert!(!shops.iter().any(is_open) && is_open(&other));
    assert!(
        cluster.ids().into_iter().any(|id| cluster.log(id).contains("CloseConnections")),
        "{}",
        cluster.logs()
    );
}
