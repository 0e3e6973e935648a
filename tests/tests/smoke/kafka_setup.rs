//! A node that starts from Kafka's `server.properties`, and a layout that is usual with Kafka.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use vltava_cluster::free_port;
use vltava_kafka::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use vltava_kafka::messages::delete_topics_request::DeleteTopicsRequest;
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_kafka::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use vltava_kafka::messages::sasl_handshake_request::SaslHandshakeRequest;
use vltava_tests::cli::{self, CommandOutput, KillOnDrop};
use vltava_tests::fixtures::backups::assert_fails;
use vltava_tests::fixtures::support::RECOVERY;
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qk";

fn authenticate(port: u16, user: &str, password: &str) -> Option<Connection> {
    let mut connection = Connection::open(port).expect("the listener is open");
    let handshake = SaslHandshakeRequest { mechanism: "PLAIN".to_owned() };
    assert_eq!(connection.call(1, &handshake).expect("a response").error_code, 0);
    let auth_bytes = format!("\0{user}\0{password}").into();
    let response = connection.call(1, &SaslAuthenticateRequest { auth_bytes }).expect("a response");
    (response.error_code == 0).then_some(connection)
}

/// Runs a command with TLS, and with the further client properties in `lines`.
fn run_with_tls(dir: &Path, port: u16, lines: &str, command: &str) -> CommandOutput {
    let file = dir.join("data/node-credentials/test.properties");
    fs::write(&file, format!("security.protocol=SSL\nssl.truststore.location=ca.pem\n{lines}"))
        .expect("the file is written");
    let line = format!("--command-config {} {command}", file.display());
    cli::run(&format!("127.0.0.1:{port}"), &line.split(' ').collect::<Vec<_>>(), b"")
}

fn password_lines(user: &str, password: &str) -> String {
    format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password={password}\n"
    )
}

#[test]
fn a_secured_setup_starts_and_no_port_serves_a_client_without_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let [internal, external, controller, grpc, http] = std::array::from_fn(|_| free_port());
    // The derived ports of GRPC and HTTP might belong to another test.
    let properties = format!(
        "process.roles=broker,controller\nnode.id=1\ncluster.id={CLUSTER_ID}\nlog.dirs=data\nlog.retention.hours=168\n\
         controller.quorum.voters=1@127.0.0.1:{controller}\ncontroller.listener.names=QUORUM\n\
         listeners=IN://127.0.0.1:{internal},OUT://127.0.0.1:{external},QUORUM://127.0.0.1:{controller},\\\n\
           GRPC://127.0.0.1:{grpc},HTTP://127.0.0.1:{http}\n\
         listener.security.protocol.map=IN:SASL_PLAINTEXT,OUT:SASL_PLAINTEXT,QUORUM:PLAINTEXT\n\
         inter.broker.listener.name=IN\nsasl.enabled.mechanisms=PLAIN\nnum.replica.fetchers=4\n\
         listener.name.in.plain.sasl.jaas.config=PlainLoginModule required user_admin=\"inner\";\n\
         listener.name.out.plain.sasl.jaas.config=PlainLoginModule required user_alice=\"outer\";\n"
    );
    fs::write(dir.path().join("server.properties"), properties).unwrap();
    let server = |flags: &[&str]| {
        let mut command = cli::command("", &[&["server", "--config", "server.properties"], flags].concat());
        command.current_dir(&dir).env_remove("VLTAVA_SERVER");
        command
    };
    let checked = CommandOutput::from(server(&["--check", "--print-toml"]).output().unwrap());
    assert!(checked.err.contains("no effect: num.replica.fetchers"), "{checked:?}");
    assert!(checked.ok().contains("log.retention.ms = \"168h\"\n"));
    assert!(!dir.path().join("data").exists(), "a check writes nothing");

    let path = dir.path().join("node.log");
    let file = File::create(&path).unwrap();
    let _node = KillOnDrop(server(&[]).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap());
    let log = || fs::read_to_string(&path).unwrap();
    wait::until("the node", RECOVERY, || {
        log().find("Transitioning from RECOVERY to RUNNING").ok_or_else(log)
    })
    .unwrap();

    let metadata =
        authenticate(external, "alice", "outer").unwrap().call(8, &MetadataRequest::default()).unwrap();
    assert_eq!(metadata.cluster_id.as_deref(), Some(CLUSTER_ID));
    assert!(
        authenticate(internal, "alice", "outer").is_none()
            && authenticate(external, "alice", "inner").is_none()
    );
    let run = |port, lines: &str, command| run_with_tls(dir.path(), port, lines, command);
    run(grpc, &password_lines("admin", "inner"), "topics create t").ok();
    assert!(run(grpc, "ssl.keystore.location=node.pem", "topics list").ok().contains('t'));

    for port in [internal, external] {
        assert!(Connection::open(port).unwrap().call(8, &MetadataRequest::default()).is_err());
    }
    assert_fails(run(grpc, "", "topics list"), 1, "requires authentication");
    assert_fails(run(grpc, &password_lines("alice", "outer"), "topics list"), 1, "password is wrong");
    assert_fails(run(controller, "", "quorum describe --timeout 2s"), 1, "certificate");
    for port in [grpc, controller, http] {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(RECOVERY)).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
        let mut response = Vec::new();
        // The node may reset the connection.
        let _ = stream.read_to_end(&mut response);
        assert!(!response.starts_with(b"HTTP/1.1 200"), "port {port} answers without TLS");
    }
}

#[test]
fn a_brokers_own_properties_apply_with_a_separate_controller() {
    let nodes = vec![Role::Controller, Role::Broker];
    let mut cluster =
        Cluster::prepare(ClusterOptions { nodes, kafka: &["PLAINTEXT"], ..ClusterOptions::default() });
    cluster.configure(2, "num.partitions = 4\ndelete.topic.enable = false\n");
    cluster.ids().into_iter().for_each(|id| cluster.spawn(id));
    cluster.wait_ready();
    let mut broker = Connection::open(cluster.node(2).kafka[0]).unwrap();

    let topics = Some(vec![MetadataRequestTopic { name: Some("orders".into()), ..Default::default() }]);
    let metadata = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    assert_eq!(broker.call(9, &metadata).unwrap().topics[0].partitions.len(), 4);

    let deletion = DeleteTopicsRequest { topic_names: vec!["orders".into()], ..Default::default() };
    assert_eq!(broker.call(5, &deletion).unwrap().responses[0].error_code, 73, "TOPIC_DELETION_DISABLED");
    assert!(cluster.cli(&["topics", "delete", "orders"]).err.contains("delete.topic.enable"));

    let topic = CreatableTopic {
        name: "__consumer_offsets".into(),
        num_partitions: 2,
        replication_factor: -1,
        ..Default::default()
    };
    let creation = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let created = broker.call(7, &creation).unwrap().topics.remove(0);
    assert_eq!(created.num_partitions, 2, "{created:?}");
    assert!(created.configs.unwrap().iter().any(|it| it.value.as_deref() == Some("compact")));
    assert_eq!(broker.call(7, &creation).unwrap().topics[0].error_code, 36, "TOPIC_ALREADY_EXISTS");

    let mut controller = Connection::open(cluster.node(1).controller).unwrap();
    controller.send(&[0; 32]).unwrap();
    cluster.eventually("the advice", || cluster.log(1).find("--bootstrap-server").ok_or_else(String::new));
}
