//! A listener for clients names its own addresses and lacks the services of brokers, and every service that a
//! listener has answers health checks.

use std::collections::BTreeSet;

use prost::Message;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use vltava_metadata::{BrokerImage, BrokerState as RegistrationState, Endpoint};
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{MetadataRequest, MetadataResponse};

use super::*;

const PEER_SERVICES: [&str; 6] =
    ["GroupPeer", "MirrorPeer", "Replica", "SchedulePeer", "SchemaRegistryPeer", "TransactionPeer"];
const CONTROLLER_SERVICES: [&str; 2] = ["Controller", "Raft"];

async fn open_client_listener(broker: &Broker, tasks: &mut JoinSet<()>) -> Channel {
    let listeners = GrpcListeners::new(&broker.services);
    let access = ListenerAccess { listener: EXTERNAL.into(), ..broker.state.options.listener_access.clone() };
    let address = serve(tasks, |listener| {
        let serving =
            listeners.serve_clients(access, listener, ConnectionLimits::new(10), Box::pin(pending()));
        async move {
            serving.await;
            Ok(())
        }
    });
    connect(address.await)
}

/// A broker whose endpoints have the listener's name as their host.
fn registration(node: u32, listeners: &[&str]) -> MetadataRecord {
    let image = testing::registered(Some((1, RegistrationState::Active)));
    let template = BrokerImage::clone(image.broker(testing::ME).unwrap());
    let endpoints = listeners.iter().map(|name| Endpoint {
        listener: name.to_string(),
        host: name.to_lowercase(),
        port: 1,
    });
    record::broker(&BrokerImage { node_id: NodeId::new(node), endpoints: endpoints.collect(), ..template })
}

fn endpoints(metadata: &MetadataResponse, node: u32) -> Vec<String> {
    let broker = metadata.brokers.iter().find(|broker| broker.node_id == node).unwrap();
    broker.endpoints.iter().map(ToString::to_string).collect()
}

async fn health(channel: &Channel, service: &str) -> Result<ServingStatus, Code> {
    let request = HealthCheckRequest { service: service.to_owned() };
    let response = HealthClient::new(channel.clone()).check(request).await;
    response.map(|response| response.get_ref().status()).map_err(|status| status.code())
}

/// The status with which a method answers an empty message.
async fn call(channel: &Channel, path: &str) -> Code {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let request = Request::new(tokio_stream::once(Bytes::new()));
    let response = client.streaming(request, path.parse().unwrap(), RawCodec).await;
    response.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[tokio::test]
async fn metadata_has_the_addresses_of_the_listener_that_was_asked() {
    with_timeout(async {
        let broker = Broker::start(AccessSettings::default()).await;
        let mut tasks = JoinSet::new();
        let external = open_client_listener(&broker, &mut tasks).await;
        broker.publish(&[registration(8, &["KAFKA", GRPC, EXTERNAL]), registration(9, &["KAFKA", GRPC])]);
        let request = MetadataRequest { topics: Vec::new(), brokers_only: true };

        let inside = LogClient::new(broker.channel.clone()).metadata(request.clone()).await.unwrap();
        assert_eq!(endpoints(inside.get_ref(), 9), ["KAFKA://kafka:1", "GRPC://grpc:1"]);
        assert_eq!(endpoints(inside.get_ref(), 8)[1], "GRPC://grpc:1");

        let outside = LogClient::new(external).metadata(request).await.unwrap();
        let expected = ["KAFKA://kafka:1", "GRPC://external:1", "EXTERNAL://external:1"];
        assert_eq!(endpoints(outside.get_ref(), 8), expected);
        assert_eq!(endpoints(outside.get_ref(), 9), ["KAFKA://kafka:1"], "it lacks the listener");
        broker.close().await;
    })
    .await;
}

#[tokio::test]
async fn a_listener_serves_and_reports_the_health_of_its_own_services() {
    with_timeout(async {
        let broker = Broker::start(AccessSettings::default()).await;
        let mut tasks = JoinSet::new();
        let external = open_client_listener(&broker, &mut tasks).await;
        broker.state.set_active(true);
        while health(&broker.channel, "").await != Ok(ServingStatus::Serving) {}

        let all = prost_types::FileDescriptorSet::decode(vltava_proto::DESCRIPTORS).unwrap();
        let mut missing = BTreeSet::new();
        for file in &all.file {
            for service in file.service.iter().filter(|it| !CONTROLLER_SERVICES.contains(&it.name())) {
                let name = format!("{}.{}", file.package(), service.name());
                assert_eq!(health(&broker.channel, &name).await, Ok(ServingStatus::Serving), "{name}");
                match health(&external, &name).await {
                    Ok(status) => assert_eq!(status, ServingStatus::Serving, "{name}"),
                    Err(code) => {
                        assert_eq!(code, Code::NotFound, "{name}");
                        let path = format!("/{name}/{}", service.method[0].name());
                        assert_eq!(call(&external, &path).await, Code::Unimplemented, "{path}");
                        missing.insert(service.name());
                    }
                }
            }
        }
        assert_eq!(missing, BTreeSet::from(PEER_SERVICES));

        broker.state.set_active(false);
        while health(&external, "vltava.pubsub.v1.PubSub").await != Ok(ServingStatus::NotServing) {}
        broker.close().await;
    })
    .await;
}
