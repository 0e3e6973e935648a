//! ACLs for subnets, and the address by which they know a console's visitor.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tonic::Code;
use vltava_proto::v1::MetadataRequest;
use vltava_proto::v1::log_client::LogClient;
use vltava_tests::fixtures::console::ALICE;
use vltava_tests::fixtures::mirror_cutover::run;
use vltava_tests::fixtures::security::{Kafka, PASSWORD, ask, fails};
use vltava_tests::{Cluster, ClusterOptions, Role};

/// One node with a console without TLS, a topic, and a user who may do everything.
fn start() -> Cluster {
    let mut cluster = Cluster::prepare(ClusterOptions {
        nodes: vec![Role::Both],
        closed: true,
        ..ClusterOptions::default()
    });
    cluster.configure(1, &cluster.certify().replace("HTTP:SSL", "HTTP:PLAINTEXT"));
    cluster.spawn(1);
    cluster.wait_ready();
    cluster.cli_with(&["users", "create", "alice"], PASSWORD.as_bytes()).ok();
    run(&cluster, "topics create orders").ok();
    run(&cluster, "acls add --allow alice --operation all --topic *").ok();
    cluster
}

/// The console's list of topics for a browser at this address.
async fn topics_page(cluster: &Cluster, browser: [u8; 4]) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((browser, 0).into()).unwrap();
    let mut stream = socket.connect(([127, 0, 0, 1], cluster.node(1).http).into()).await.unwrap();
    let request = format!("GET /api/topics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{ALICE}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).await.unwrap();
    assert!(page.starts_with("HTTP/1.1 200"), "{page}");
    page
}

#[test]
fn a_denied_subnet_is_denied_by_both_protocols_and_the_console() {
    let cluster = &start();
    let deny = |host: &str| {
        run(cluster, &format!("acls add --deny alice --operation all --topic orders --host {host}"))
    };
    fails(cluster, &deny("127.0.0.0/33"), &["not an IP address, a subnet"]);
    deny("127.0.1.0/24").ok();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        assert!(topics_page(cluster, [127, 0, 0, 2]).await.contains("orders"));
        assert!(!topics_page(cluster, [127, 0, 1, 2]).await.contains("orders"));

        // Only a node may name another address.
        let options = vltava_client::ClientOptions {
            servers: vec![cluster.servers()],
            request_timeout: vltava_tests::cluster::READY,
        };
        let login = std::fs::read_to_string(cluster.login("alice", PASSWORD)).unwrap();
        let security = vltava_client::Security::from_properties(&login, cluster.scratch()).unwrap();
        let channel =
            vltava_client::Client::secured(options, security).unwrap().channel(&cluster.servers()).unwrap();
        let mut request = tonic::Request::new(MetadataRequest::default());
        request
            .metadata_mut()
            .insert("authorization", ALICE["authorization: ".len()..].trim().parse().unwrap());
        request.metadata_mut().insert("vltava-browser-host", "10.0.0.1".parse().unwrap());
        assert_eq!(
            LogClient::new(channel).metadata(request).await.unwrap_err().code(),
            Code::Unauthenticated
        );
    });

    let kafka = Kafka::open(cluster.node(1).kafka[0], &cluster.kafka_security("alice", PASSWORD)).unwrap();
    let sees_topic = || {
        let by_grpc = ask(cluster, 1, Some(&cluster.login("alice", PASSWORD)), &["topics", "list"])
            .ok()
            .contains("orders");
        [by_grpc, kafka.topics().contains(&"orders".to_owned())]
    };
    assert_eq!(sees_topic(), [true; 2]);
    deny("127.0.0.0/8").ok();
    assert_eq!(sees_topic(), [false; 2]);
    run(cluster, "acls remove --principal alice --host 127.0.0.0/8 --yes").ok();
    assert_eq!(sees_topic(), [true; 2]);
}
