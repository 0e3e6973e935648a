//! Commands that take something from clients say which clients these are; the audit log says who ran them.

use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_load::connection::Connection;
use vltava_tests::fixtures::affected_clients::on_terminal;
use vltava_tests::fixtures::support::{RECOVERY, create, three};
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

#[test]
fn deleting_a_topic_on_a_terminal_names_its_producers_and_asks() {
    let cluster = three("");
    create(&cluster, "orders", 3, 3, &[]);
    cluster.cli_with(&["produce", "orders"], b"one\ntwo\n").ok();
    let declined = on_terminal(&cluster, "topics delete orders", "n");
    let written = "written now: 2 records in the last 10 minutes, by a client at 127.0.0.1\r\n";
    assert!(declined.code == Some(1) && declined.out.contains(written), "{declined:?}");
    assert!(cluster.describe("orders").is_ok());
    let confirmed = on_terminal(&cluster, "topics delete orders", "y");
    assert_eq!(confirmed.code, Some(0), "{confirmed:?}");
    wait::until("the topic to be gone", RECOVERY, || {
        cluster.describe("orders").err().ok_or_else(String::new)
    })
    .unwrap();
}

#[test]
fn a_new_password_counts_the_connections_with_the_old_one() {
    let cluster = Cluster::with(ClusterOptions { closed: true, ..ClusterOptions::default() });
    cluster.cli_with(&["users", "create", "alice"], b"the first one").ok();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("it starts");
    let security = cluster.kafka_security("alice", "the first one");
    let log_in = |id| {
        let address = format!("127.0.0.1:{}", cluster.node(id).kafka[0]);
        let opened = wait::until("the broker to know the user", RECOVERY, || {
            runtime.block_on(Connection::open(&address, "shop", &security)).map_err(|error| error.to_string())
        });
        let connection = opened.unwrap();
        runtime.block_on(connection.call(12, &MetadataRequest::default())).unwrap();
        connection
    };
    let _connections: Vec<_> = cluster.ids().into_iter().map(log_in).collect();
    let said = cluster.cli_with(&["users", "create", "alice", "--replace"], b"the second one").ok();
    assert!(said.contains("3 open connections still use it"), "{said}");
}

#[test]
fn the_audit_log_has_resets_of_offsets_and_deletions_of_groups() {
    let cluster = Cluster::with(ClusterOptions { closed: true, ..ClusterOptions::default() });
    create(&cluster, "orders", 1, 3, &[]);
    cluster.cli_with(&["produce", "orders"], b"one\ntwo\n").ok();
    cluster.cli(&["consume", "orders", "--group", "billing", "--from-beginning", "--max-messages", "2"]).ok();
    cluster.cli(&["groups", "reset-offsets", "billing", "--topic", "orders", "--to-earliest"]).ok();
    cluster.cli(&["groups", "delete", "billing"]).ok();
    let changes = wait::until("the lines to be written", RECOVERY, || {
        let logs: String = cluster.ids().into_iter().map(|id| cluster.log(id)).collect();
        let is_change =
            |line: &&str| line.contains("vltava_audit: changed") && line.contains("group billing");
        let changes: Vec<String> = logs.lines().filter(is_change).map(str::to_owned).collect();
        if changes.len() >= 2 { Ok(changes) } else { Err(changes.join("\n")) }
    });
    let changes = changes.unwrap();
    assert!(changes.iter().all(|line| line.contains("principal=\"User:CN=admin\"")), "{changes:#?}");
    assert!(changes.iter().any(|line| line.contains("orders") && line.contains("2 -> 0")), "{changes:#?}");
    assert!(changes.iter().any(|line| line.contains("deleted")), "{changes:#?}");
}

#[test]
fn describing_a_topic_is_audited_once_however_many_partitions_it_has() {
    let extra = "audit.log.allowed.enable = true".to_owned();
    let options =
        ClusterOptions { nodes: vec![Role::Both], closed: true, extra, ..ClusterOptions::default() };
    let cluster = Cluster::with(options);
    let audited_lookups = |topic: &str, partitions| {
        create(&cluster, topic, partitions, 1, &[]);
        // Lines are written in order, so that of a change ends those of earlier requests.
        let lines_until_change = |value: &str| {
            cluster.cli(&["topics", "alter", topic, "--config", &format!("retention.ms={value}")]).ok();
            cluster.eventually("the line of the change", || {
                let log = cluster.log(1);
                let is_change = |line: &str| line.contains("vltava_audit: changed") && line.contains(topic);
                let end = log.lines().position(|line| is_change(line) && line.contains(value));
                let lookup = format!("operation=\"Describe\" resource=\"topic {topic}\"");
                let lines = log.lines().take(end.ok_or_else(|| log.clone())?);
                Ok(lines.filter(|line| line.contains(&lookup)).count())
            })
        };
        let before = lines_until_change("86400001");
        cluster.describe(topic).unwrap();
        lines_until_change("86400002") - before
    };
    let of_one = audited_lookups("narrow", 1);
    assert!(of_one > 0);
    assert_eq!(audited_lookups("wide", 20), of_one);
}
