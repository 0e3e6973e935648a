//! The main path of the `security` scenarios.

use std::time::{Duration, Instant};

use vltava_model::ErrorCode;
use vltava_tests::fixtures::inputs::encoded;
use vltava_tests::fixtures::security::{Kafka, PASSWORD, TOPIC, admin, ask, closed, fails, logs};
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::fixtures::transactional_producer::is_retriable;
use vltava_tests::{Cluster, wait};

/// Waits until any node logs a line with all these words: changes are logged by the active controller.
#[track_caller]
fn wait_any_log_line(cluster: &Cluster, words: &[&str]) {
    let found = wait::until("a line of a log", Duration::from_secs(10), || {
        let has =
            |id: &u32| cluster.log(*id).lines().any(|line| words.iter().all(|word| line.contains(word)));
        if cluster.ids().iter().any(has) { Ok(()) } else { Err(format!("no node has one with {words:?}")) }
    });
    found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

#[test]
fn users_are_limited_by_acls_and_quotas() {
    let mut cluster = closed("quota.window.num = 2\n");
    create(&cluster, "secrets", 1, 3, &[]);
    let alice = cluster.login("alice", PASSWORD);
    let may = ["--producer", "--consumer", "--topic", TOPIC, "--group", "billing"];
    cluster.cli(&[&["acls", "add", "--allow", "alice"], &may[..]].concat()).ok();
    cluster.cli(&["quotas", "set", "--user", "alice", "producer_byte_rate=100KiB"]).ok();
    let (admin, last) = (admin(&cluster), ["acls", "can-i", "alice", "read", "--group", "billing"]);
    for id in cluster.ids() {
        // Brokers learn of changes one after the other.
        let known = wait::until("the entries to be known", RECOVERY, || {
            let asked = ask(&cluster, id, Some(&admin), &last);
            if asked.code == Some(0) { Ok(()) } else { Err(format!("{asked:?}")) }
        });
        known.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    }

    // By gRPC.
    let run = |args: &[&str], input: &[u8]| cluster.cli_as(Some(&alice), args, input);
    run(&["produce", TOPIC], b"by gRPC\n").ok();
    fails(&cluster, &run(&["produce", "secrets"], b"x\n"), &["TOPIC_AUTHORIZATION_FAILED"]);
    fails(&cluster, &run(&["consume", "secrets", "--from-beginning"], b""), &["TOPIC_AUTHORIZATION_FAILED"]);
    fails(&cluster, &run(&["users", "list"], b""), &["CLUSTER_AUTHORIZATION_FAILED"]);
    fails(&cluster, &run(&["cluster", "health", "--wait"], b""), &["it is not known whether"]);
    let listed = run(&["topics", "list"], b"").ok();
    assert!(listed.contains(TOPIC) && !listed.contains("secrets"), "{listed}");
    for (topic, code, answer) in [(TOPIC, 0, "yes: "), ("secrets", 6, "no: ")] {
        let asked = cluster.cli(&["acls", "can-i", "alice", "write", topic]);
        assert!(asked.code == Some(code) && asked.out.starts_with(answer), "{topic}: {asked:?}");
    }

    // By Kafka's protocol.
    let leader = cluster.leader(TOPIC, 0);
    let kafka = Kafka::open(cluster.node(leader).kafka[0], &cluster.kafka_security("alice", PASSWORD));
    let kafka = kafka.unwrap_or_else(|trouble| panic!("{trouble}\n{}", cluster.logs()));
    assert_eq!(kafka.topics(), [TOPIC]);
    assert_eq!(kafka.produce(TOPIC, encoded(b"by Kafka's protocol")).0, 0);
    let refused = ErrorCode::TopicAuthorizationFailed.number();
    assert_eq!(kafka.produce("secrets", encoded(b"x")).0, refused);
    logs(&cluster, leader, &["refused", "User:alice", "Write", "secrets"]);
    let read =
        run(&["consume", TOPIC, "--group", "billing", "--from-beginning", "--max-messages", "2"], b"").ok();
    assert_eq!(read, "by gRPC\nby Kafka's protocol\n");

    // A request over the quota is written, and the next one is delayed.
    let slowed = wait::until("the quota to be exceeded", RECOVERY, || {
        let (code, wait) = kafka.produce(TOPIC, encoded(&[b'x'; 50 << 10]));
        assert!(code == 0 || is_retriable(code), "error {code}");
        if code == 0 && !wait.is_zero() { Ok(wait) } else { Err(format!("error {code}, {wait:?}")) }
    });
    let (slowed, began) = (slowed.unwrap_or_else(|error| panic!("{error}")), Instant::now());
    kafka.topics();
    assert!(began.elapsed() >= slowed / 2, "it had to wait {slowed:?} and did for {:?}", began.elapsed());

    // Clients without credentials get neither data nor metrics.
    fails(&cluster, &ask(&cluster, 1, None, &["topics", "list"]), &["speaks TLS, and this client does not"]);
    let metrics = cluster.page(1, "/metrics").expect("it answers");
    assert!(metrics.starts_with("HTTP/1.1 401"), "{metrics}");
    a_deleted_user_is_disconnected(&cluster);
    cluster.assert_healthy();
}

/// Expects that alice has an ACL and a quota, and connects her to each broker.
fn a_deleted_user_is_disconnected(cluster: &Cluster) {
    let security = cluster.kafka_security("alice", PASSWORD);
    let open =
        |id| Kafka::open(cluster.node(id).kafka[0], &security).unwrap_or_else(|trouble| panic!("{trouble}"));
    let connections: Vec<Kafka> = cluster.ids().into_iter().map(open).collect();
    assert!(!connections.iter().any(Kafka::is_closed));
    let deleted = cluster.cli(&["users", "delete", "alice"]);
    for command in ["vltava acls remove --principal alice", "vltava quotas remove --user alice"] {
        assert!(deleted.err.contains(command), "{deleted:?}");
    }
    deleted.ok();
    let closed = wait::until("all connections of a deleted user to end", RECOVERY, || {
        let open = connections.iter().filter(|connection| !connection.is_closed()).count();
        if open == 0 { Ok(()) } else { Err(format!("{open} are open")) }
    });
    closed.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    wait_any_log_line(
        cluster,
        &["vltava_audit", "changed", "User:CN=admin", "user alice", "password removed"],
    );
    wait_any_log_line(cluster, &["vltava_audit", "changed", "topic secrets", "created, partitions: 1"]);
}
