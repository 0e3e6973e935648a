//! The registry's listener in a secured cluster, and its permissions through gRPC.

use serde_json::json;
use vltava_client::{Admin, Client, ClientOptions};
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_model::ErrorCode;
use vltava_proto::v1::CallSchemaRegistryRequest;
use vltava_tests::cluster::READY;
use vltava_tests::fixtures::registry_cluster::{assert_refused, options, run, schema};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role};

const PASSWORD: &str = "a-long-password";

#[test]
fn a_secured_cluster_secures_its_registry() {
    let mut cluster = Cluster::with(ClusterOptions { closed: true, ..options(&[Role::Both, Role::Broker]) });
    cluster.cli_with(&["users", "create", "alice"], PASSWORD.as_bytes()).ok();
    run(&cluster, "acls add --allow alice --producer --topic orders");
    // Node 1 has to forward writes with its own certificate.
    run(&cluster, "topics create _schemas --replica-assignment 2:1");
    let tls = vltava_load::Security::ssl(&cluster.scratch().join("ca.pem")).unwrap();
    let anonymous =
        vltava_load::page(&format!("127.0.0.1:{}", cluster.node(1).registry), "/subjects", &tls).unwrap();
    assert!(anonymous.starts_with("HTTP/1.1 401"), "{anonymous}");

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let connect = |cluster: &Cluster| {
        let _context = runtime.enter();
        let options = ClientOptions {
            servers: vec![format!("127.0.0.1:{}", cluster.node(1).grpc)],
            request_timeout: READY,
        };
        Admin::new(Client::secured(options, cluster.security()).unwrap())
    };
    let admin = connect(&cluster);
    let login = cluster.login("alice", PASSWORD);
    cluster.command_as(login.to_str());
    let alice = connect(&cluster);
    assert!(runtime.block_on(alice.has_schema_registry()).unwrap());
    for (subject, expected) in [("orders-value", 200), ("payments-value", 403), (":.mine:orders-value", 403)]
    {
        let request = CallSchemaRegistryRequest {
            method: "POST".into(),
            path_and_query: format!("/subjects/{subject}/versions"),
            body: json!({"schema": schema("a")}).to_string().into(),
        };
        let response = cluster.eventually("the registry responds", || {
            let response = runtime.block_on(alice.call_schema_registry(request.clone())).unwrap();
            if response.status == 503 { Err(format!("{response:?}")) } else { Ok(response) }
        });
        assert_eq!(response.status, expected, "{response:?}");
    }
    runtime.block_on(async {
        assert_eq!(alice.export_schemas().await.unwrap_err().code(), ErrorCode::TopicAuthorizationFailed);
        let snapshot = admin.export_schemas().await.unwrap();
        assert_eq!(
            alice.import_schemas(&snapshot, true).await.unwrap_err().code(),
            ErrorCode::ClusterAuthorizationFailed
        );
        let merged = admin.import_schemas(&snapshot, false).await.unwrap();
        assert_eq!([merged.added, merged.present], [0, 1]);
    });
}

#[test]
fn a_disabled_registry_leaves_its_listener_to_kafka_clients() {
    let cluster = Cluster::with(ClusterOptions {
        kafka: &["SCHEMA_REGISTRY"],
        extra: "schema.registry.enable = false".into(),
        has_registry: false,
        ..options(&[Role::Both])
    });
    let port = cluster.node(1).kafka[0];
    let metadata = Connection::open(port).unwrap().call(9, &MetadataRequest::default()).unwrap();
    assert_eq!(metadata.brokers[0].port, i32::from(port));
    assert_refused(&cluster, "schemas list", "no schema registry");
    run(&cluster, "topics create _schemas --partitions 3");
}
