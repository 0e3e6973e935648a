//! A broker serves clients only while it is a member of its cluster, but then also without controllers.

use std::net::TcpStream;

use serde_json::Value;
use vltava_client::ClientError;
use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_kafka::messages::sasl_handshake_request::SaslHandshakeRequest;
use vltava_load::connection::Connection as SecuredConnection;
use vltava_model::ErrorCode;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::transactional_producer_client::TransactionalProducerClient;
use vltava_proto::v1::{InitTransactionsRequest, MetadataRequest as MetadataByGrpc, MetadataResponse};
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::inputs::encoded;
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::support::{RECOVERY, create, number, three};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

const TOPIC: &str = "served";
const PASSWORD: &str = "Moldau-430";

/// The errors of InitProducerId that clients retry.
const RETRIABLE_ERRORS: [ErrorCode; 4] = [
    ErrorCode::CoordinatorLoadInProgress,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::NotCoordinator,
    ErrorCode::ConcurrentTransactions,
];

/// Waits until a port accepts connections.
fn wait_open(port: u16) {
    let open = || TcpStream::connect(("127.0.0.1", port)).map(drop).map_err(|error| error.to_string());
    wait::until("the broker to listen", RECOVERY, open).expect("it listens");
}

/// The broker ids in a Metadata response on a new connection.
fn brokers(port: u16) -> Result<Vec<i32>, String> {
    let mut connection = Connection::open(port).map_err(|error| error.to_string())?;
    let answer = connection.call(12, &MetadataRequest::default()).map_err(|error| error.to_string())?;
    let mut brokers: Vec<_> = answer.brokers.iter().map(|broker| broker.node_id).collect();
    brokers.sort_unstable();
    Ok(brokers)
}

/// Asserts that clients of Kafka's protocol get no response, whichever request they begin with.
#[track_caller]
pub fn assert_closed(port: u16) {
    // A starting broker refuses connections at first.
    wait_open(port);
    let open = || Connection::open(port).expect("it listens");
    assert_eq!(brokers(port).ok(), None, "it describes a cluster");
    assert!(open().call(0, &ApiVersionsRequest::default()).is_err(), "it shows its versions");
    let login = SaslHandshakeRequest { mechanism: "PLAIN".to_owned() };
    assert!(open().call(1, &login).is_err(), "it begins a login");
}

fn metadata(api: &Api) -> Result<MetadataResponse, ClientError> {
    api.call(LogClient::new(api.channel()).metadata(MetadataByGrpc::default()))
}

#[test]
fn a_node_serves_nobody_until_it_has_found_its_cluster() {
    let mut cluster = Cluster::prepare(ClusterOptions::default());
    cluster.spawn(1);
    let port = cluster.node(1).kafka[0];
    assert_closed(port);
    let refused = metadata(&Api::new(cluster.node(1).grpc)).map_err(|error| error.code());
    assert_eq!(refused.err(), Some(ErrorCode::BrokerNotAvailable));
    cluster.spawn(2);
    cluster.spawn(3);
    let first = wait::until("an answer", RECOVERY, || brokers(port)).expect("it serves clients");
    assert!(first.contains(&1), "its first answer: {first:?}");
    cluster.wait_ready();
    for _ in 0..number("VLTAVA_ROUNDS", 5) {
        cluster.restart(1);
        let first = wait::until("an answer", RECOVERY, || brokers(port)).expect("it serves clients");
        assert_eq!(first, [1, 2, 3], "its first answer after a restart");
    }
    cluster.assert_healthy();
}

#[test]
fn a_broker_that_has_left_serves_nobody_until_it_is_taken_back() {
    let nodes = vec![Role::Both, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    let port = cluster.node(2).kafka[0];
    let mut connection = Connection::open(port).expect("it listens");
    connection.call(12, &MetadataRequest::default()).expect("it answers");
    let api = Api::new(cluster.node(2).grpc);
    let mut watched = api
        .call(LogClient::new(api.channel()).watch_metadata(MetadataByGrpc::default()))
        .expect("it answers");
    cluster.cli(&["brokers", "decommission", "2"]).ok();
    let ended = api.run(async {
        let end = async {
            while watched.message().await?.is_some() {}
            Ok::<_, tonic::Status>(())
        };
        tokio::time::timeout(RECOVERY, end).await
    });
    let ended = ended.expect("what was begun ends").map_err(|status| status.code());
    assert_eq!(ended, Err(tonic::Code::Unavailable));
    assert!(connection.call(12, &MetadataRequest::default()).is_err(), "a connection from before goes on");
    assert_closed(port);
    cluster.restart(2);
    assert_closed(port);
    cluster.cli(&["brokers", "decommission", "2", "--cancel"]).ok();
    let first = wait::until("an answer", RECOVERY, || brokers(port)).expect("it serves clients");
    assert_eq!(first, [1, 2]);
    cluster.assert_healthy();
}

#[test]
fn without_a_quorum_brokers_go_on_and_let_new_clients_in() {
    let nodes = vec![Role::Controller, Role::Controller, Role::Controller, Role::Broker, Role::Broker];
    let options = ClusterOptions { nodes, closed: true, ..ClusterOptions::default() };
    let mut cluster =
        Cluster::with(ClusterOptions { extra: "min.insync.replicas = 1\n".to_owned(), ..options });
    create(&cluster, TOPIC, 1, 2, &[]);
    cluster.cli_with(&["users", "create", "alice"], PASSWORD.as_bytes()).ok();
    let may = ["--producer", "--consumer", "--topic", TOPIC, "--group", "billing"];
    cluster.cli(&[&["acls", "add", "--allow", "alice"], &may[..]].concat()).ok();
    let alice = cluster.login("alice", PASSWORD);
    let produce =
        |cluster: &Cluster, line: &[u8]| cluster.cli_as(Some(&alice), &["produce", TOPIC], line).ok();
    let consume = |cluster: &Cluster| {
        let args = ["consume", TOPIC, "--group", "billing", "--from-beginning", "--max-messages", "1"];
        cluster.cli_as(Some(&alice), &args, b"").ok()
    };
    produce(&cluster, b"before\n");
    assert_eq!(consume(&cluster), "before\n");
    cluster.kill(1);
    cluster.kill(2);
    let lost = wait::until("the quorum to be lost", RECOVERY, || {
        let ran = cluster.cli(&["quorum", "describe", "--output", "json"]);
        let quorum: Value =
            serde_json::from_str(&ran.out).map_err(|error| format!("{error}: {}", ran.err))?;
        if quorum["leader_id"].is_null() { Ok(()) } else { Err(ran.out) }
    });
    lost.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));

    // Each command is a client that did not exist before.
    produce(&cluster, b"without a quorum\n");
    assert_eq!(consume(&cluster), "without a quorum\n", "the group has kept its offset");
    let leader = cluster.leader(TOPIC, 0);
    let address = format!("127.0.0.1:{}", cluster.node(leader).kafka[0]);
    let security = cluster.kafka_security("alice", PASSWORD);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("it starts");
    runtime.block_on(async {
        let kafka = SecuredConnection::open(&address, "tests", &security).await.expect("alice logs in");
        let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
        let given = kafka.call(4, &request).await.expect("it answers");
        assert_eq!(given.error_code, 0, "a new producer gets an id");
        let request = requests::produce(TOPIC, [0; 16], 0, encoded(b"by Kafka's protocol"));
        let produced = kafka.call(9, &request).await.expect("it answers");
        assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
        let request =
            FindCoordinatorRequest { coordinator_keys: vec!["billing".to_owned()], ..Default::default() };
        let found = kafka.call(4, &request).await.expect("it answers");
        assert_eq!(found.coordinators[0].error_code, 0, "{found:?}");
    });
    assert_eq!(consume(&cluster), "by Kafka's protocol\n");
    cluster.spawn(1);
    cluster.spawn(2);
    cluster.wait_ready();
    cluster.assert_healthy();
}

/// Initializes a transactional producer at one broker, by both protocols.
fn begin(grpc: u16, kafka: u16) -> Result<(), String> {
    let api = Api::new(grpc);
    let request = InitTransactionsRequest { transactional_id: "payer".to_owned(), transaction_timeout_ms: 0 };
    if let Err(error) = api.call(TransactionalProducerClient::new(api.channel()).init_transactions(request)) {
        assert!(error.is_retriable(), "a producer by gRPC gives up: {error}");
        return Err(error.to_string());
    }
    let mut connection = Connection::open(kafka).map_err(|error| error.to_string())?;
    let request = InitProducerIdRequest {
        transactional_id: Some("payer".to_owned()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdRequest::default()
    };
    let answer = connection.call(4, &request).map_err(|error| error.to_string())?;
    match ErrorCode::from_number(answer.error_code) {
        None => Ok(()),
        // Another broker is the coordinator, so this one is serving.
        Some(ErrorCode::NotCoordinator) => Ok(()),
        Some(code) => {
            assert!(RETRIABLE_ERRORS.contains(&code), "a producer of Kafka's gives up: {code}");
            Err(code.to_string())
        }
    }
}

#[test]
fn a_restarting_broker_gives_transactional_producers_only_retriable_errors() {
    let mut cluster = three("");
    let (grpc, kafka) = (cluster.node(1).grpc, cluster.node(1).kafka[0]);
    let wait_begun = |cluster: &Cluster| {
        let begun = wait::until("a transactional producer to begin", RECOVERY, || begin(grpc, kafka));
        begun.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    };
    wait_begun(&cluster);
    for _ in 0..number("VLTAVA_ROUNDS", 5) {
        cluster.restart(1);
        wait_begun(&cluster);
    }
    cluster.wait_ready();
    cluster.assert_healthy();
}
