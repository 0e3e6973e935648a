//! The command line with the address of a Kafka listener.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use vltava_cluster::free_port;
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::security::{PASSWORD, admin, fails};
use vltava_tests::{Cluster, ClusterOptions, Role};

fn kafka_address(cluster: &Cluster) -> String {
    format!("127.0.0.1:{}", cluster.node(1).kafka[0])
}

fn run(cluster: &Cluster, login: Option<&Path>, line: &str, input: &[u8]) -> CommandOutput {
    let address = kafka_address(cluster);
    let args: Vec<_> = line.split(' ').chain(["--bootstrap-server", &address]).collect();
    cluster.cli_as(login, &args, input)
}

/// A node that has not been started.
fn single_node() -> Cluster {
    Cluster::prepare(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() })
}

fn start(cluster: &mut Cluster) {
    cluster.spawn(1);
    cluster.wait_ready();
}

/// Starts a node that advertises this gRPC address instead of its own.
fn start_advertising(cluster: &mut Cluster, grpc: &str) {
    let own = format!("GRPC://127.0.0.1:{}", cluster.node(1).grpc);
    let text = fs::read_to_string(cluster.config(1)).expect("the config file is read");
    let (before, advertised) =
        text.split_once("advertised.listeners").expect("the node advertises listeners");
    let advertised = advertised.replace(&own, &format!("GRPC://{grpc}"));
    fs::write(cluster.config(1), format!("{before}advertised.listeners{advertised}"))
        .expect("the config file is written");
    start(cluster);
}

fn write_login(cluster: &Cluster, name: &str, mechanism: &str, password: &str, extra: &str) -> PathBuf {
    let file = cluster.scratch().join(name);
    let login = format!("sasl.mechanism={mechanism}\nsasl.username=alice\nsasl.password={password}");
    fs::write(&file, format!("security.protocol=SASL_PLAINTEXT\n{login}\n{extra}\n"))
        .expect("the file is written");
    file
}

fn round_trip(cluster: &Cluster, login: Option<&Path>) {
    run(cluster, login, "topics create orders --partitions 3", b"").ok();
    for partition in 0..3 {
        run(cluster, login, &format!("produce orders --partition {partition}"), b"hello\n").ok();
    }
    let read = run(cluster, login, "consume orders --group g --from-beginning --max-messages 3", b"");
    assert_eq!(read.ok(), "hello\n".repeat(3));
}

#[test]
fn either_address_reaches_all_brokers_without_warnings() {
    let cluster = Cluster::start();
    round_trip(&cluster, None);
    assert!(cluster.cli(&["topics", "list"]).ok().contains("orders"));
    let with_stopped_server = format!("127.0.0.1:{},{}", free_port(), kafka_address(&cluster));
    assert!(cli::run(&with_stopped_server, &["topics", "list"], b"").ok().contains("orders"));
    let log = cluster.log(1);
    assert!(!log.contains("client's connection") && !log.contains("refused a connection"), "{log}");
}

#[test]
fn a_command_waits_for_a_broker_that_is_not_running_yet() {
    let mut cluster = single_node();
    let args = ["cluster", "health", "--wait", "--timeout", "60s"];
    let mut waiting = cli::command(&kafka_address(&cluster), &args).spawn().unwrap();
    // Its first message shows that it has tried in vain.
    waiting.stderr.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    start(&mut cluster);
    CommandOutput::from(waiting.wait_with_output().unwrap()).ok();
}

#[test]
fn a_published_port_replaces_an_unreachable_advertised_address() {
    let mut cluster = single_node();
    // The node binds 127.0.0.1 only.
    let unreachable = format!("127.0.0.2:{}", cluster.node(1).grpc);
    start_advertising(&mut cluster, &unreachable);
    round_trip(&cluster, None);
}

#[test]
fn a_listener_for_clients_works_without_access_to_the_listener_of_brokers() {
    let mut cluster =
        Cluster::prepare(ClusterOptions { kafka: &["KAFKA", "GRPC_KAFKA"], ..ClusterOptions::default() });
    // Commands have no certificate, so they fail if they are ever sent to GRPC.
    cluster.certify();
    let lines = r#"
grpc.listener.names = ["GRPC_KAFKA"]
listener.security.protocol.map = ["GRPC:SSL", "CONTROLLER:SSL", "GRPC_KAFKA:PLAINTEXT"]
ssl.keystore.location = "node-127.0.0.1.pem"
ssl.truststore.location = "ca.pem"
ssl.client.auth = "required"
"#;
    let mut addresses = Vec::new();
    for id in cluster.ids() {
        cluster.configure(id, lines);
        cluster.spawn(id);
        addresses.push(format!("127.0.0.1:{}", cluster.node(id).kafka[1]));
    }
    cluster.command_as(Some("admin.properties"));
    cluster.wait_ready();
    let outside = |server: &str, line: &str, input: &[u8]| {
        cli::run(server, &line.split(' ').collect::<Vec<_>>(), input).ok()
    };

    cluster.cli(&["topics", "create", "orders", "--partitions", "3", "--replication-factor", "3"]).ok();
    for partition in 0..3 {
        outside(&addresses[0], &format!("produce orders --partition {partition}"), b"hello\n");
    }
    // The Kafka listener leads to the gRPC listener that is named after it.
    for (group, server) in [("direct", &addresses[1]), ("discovered", &kafka_address(&cluster))] {
        let line = format!("consume orders --group {group} --from-beginning --max-messages 3");
        assert_eq!(outside(server, &line, b""), "hello\n".repeat(3));
    }
    let described = outside(&addresses[2], "cluster describe --output json", b"");
    for address in &addresses {
        assert!(described.contains(&format!("\"GRPC://{address}\"")), "{described}");
    }
}

#[test]
fn the_error_names_the_port_to_publish_even_if_another_cluster_has_it() {
    let mut other = single_node();
    let port = other.node(1).grpc;
    let mut cluster = single_node();
    start_advertising(&mut cluster, &format!("127.0.0.1:{port}"));
    let publish = format!("publish port {port}");
    let refused = run(&cluster, None, "topics create orders", b"");
    fails(&cluster, &refused, &["unreachable", &publish]);
    assert_eq!(refused.code, Some(5));

    start(&mut other);
    fails(&cluster, &run(&cluster, None, "topics create orders", b""), &["another cluster", &publish]);
    assert!(!other.cli(&["topics", "list"]).ok().contains("orders"));
}

#[test]
fn credentials_keep_their_protection() {
    let mut cluster = single_node();
    let secured = cluster.certify();
    cluster.configure(1, &secured.replace("KAFKA:SASL_SSL", "KAFKA:SASL_PLAINTEXT"));
    cluster.command_as(Some("admin.properties"));
    start(&mut cluster);
    cluster.cli_with(&["users", "create", "alice"], PASSWORD.as_bytes()).ok();
    let list = |login: Option<&Path>| run(&cluster, login, "topics list", b"");
    let authority = "vltava.grpc.ca.file=ca.pem";

    fails(&cluster, &list(None), &["requires SASL", "--command-config"]);
    let wrong = write_login(&cluster, "wrong", "SCRAM-SHA-512", "wrong", authority);
    fails(&cluster, &list(Some(&wrong)), &["SASL_AUTHENTICATION_FAILED", "the Kafka listener"]);
    for mechanism in ["SCRAM-SHA-512", "PLAIN"] {
        let login = write_login(&cluster, "without", mechanism, PASSWORD, "");
        let refused = list(Some(&login));
        fails(&cluster, &refused, &["VLTAVA_GRPC_CA_FILE", "node-credentials/ca.pem"]);
        assert_eq!(refused.code, Some(2));
        if mechanism != "PLAIN" {
            assert!(!cluster.log(1).contains("without TLS"), "it has tried gRPC in plaintext");
        }
        let mut command = cli::command(&kafka_address(&cluster), &["topics", "list"]);
        command
            .env("VLTAVA_COMMAND_CONFIG", login)
            .env("VLTAVA_GRPC_CA_FILE", cluster.scratch().join("ca.pem"));
        CommandOutput::from(command.output().unwrap()).ok();
    }
    // Discovery needs no permission, and grants none.
    let login = write_login(&cluster, "with", "SCRAM-SHA-512", PASSWORD, authority);
    list(Some(&login)).ok();
    fails(&cluster, &run(&cluster, Some(&login), "topics create orders", b""), &["AUTHORIZATION_FAILED"]);
}

#[test]
fn tls_applies_to_both_listeners_and_is_never_turned_off() {
    let mut cluster = single_node();
    let secured = cluster.certify().replace("KAFKA:SASL_SSL", "KAFKA:SSL");
    cluster.configure(1, &secured);
    start(&mut cluster);
    round_trip(&cluster, Some(&admin(&cluster)));
    fails(&cluster, &run(&cluster, None, "topics list", b""), &["speaks TLS"]);

    cluster.kill(1);
    cluster.configure(
        1,
        "listener.security.protocol.map = [\"KAFKA:SSL\"]\nssl.keystore.location = \"node-127.0.0.1.pem\"",
    );
    start(&mut cluster);
    fails(&cluster, &run(&cluster, Some(&admin(&cluster)), "topics list", b""), &["never turns TLS off"]);
}

/// Runs a command that is not idempotent against a Kafka broker without gRPC, which closes its first connections.
fn create_topic_at_other_kafka(closed_connections: usize) -> CommandOutput {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().skip(closed_connections).map(Result::unwrap) {
            let mut request = [0; 24];
            if stream.read(&mut request).is_ok() && request.starts_with(&[0, 0, 0, 20, 0, 18]) {
                // ApiVersions 0, with DescribeCluster in version 0 only.
                stream
                    .write_all(&[0, 0, 0, 16, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1, 0, 60, 0, 0, 0, 0])
                    .expect("the client reads");
                return;
            }
        }
    });
    cli::run(&address, &["topics", "create", "orders"], b"")
}

#[test]
fn another_kafka_implementation_gets_a_clear_error() {
    let refused = create_topic_at_other_kafka(0);
    assert!(refused.code == Some(2) && refused.err.contains("it is not Vltava"), "{refused:?}");
}

#[test]
fn a_kafka_listener_that_closes_connections_while_it_starts_is_not_taken_for_grpc() {
    let refused = create_topic_at_other_kafka(3);
    assert!(refused.err.contains("is a Kafka listener"), "{refused:?}");
}
