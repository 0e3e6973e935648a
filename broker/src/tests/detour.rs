//! Calls that a broker passes on. Here it is its own destination; a scenario cuts a real link.

use tonic::codegen::http::Uri;
use vltava_broker_gateway::relay;
use vltava_model::access::acl::CLUSTER;
use vltava_model::access::{Permission, ResourceType};
use vltava_proto::status;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{
    ConsumeRequest, FetchRequest, IdentifyRequest, ProduceRequest, Record, produce_request,
};
use vltava_security::principal::Principal;

use super::authorisation::{self, entry};
use super::*;

const ORIGIN: &str = "/vltava.v1.Detour/relayed/1";

/// The anonymous principal is both the sender and the third broker. It may use [`ORDERS`].
fn allow_on_cluster(broker: &Broker, operations: &[Operation]) {
    let cluster = operations.iter().map(|operation| (*operation, ResourceType::Cluster, CLUSTER));
    let orders =
        [Operation::Read, Operation::Write].map(|operation| (operation, ResourceType::Topic, ORDERS));
    let entries: Vec<_> = cluster.chain(orders).map(|grant| entry(Permission::Allow, grant)).collect();
    broker.set_access(&entries);
}

async fn with_detour(test: impl AsyncFnOnce(&Broker, LogClient<Channel>)) {
    let broker = authorisation::start().await;
    let image = testing::registered(Some((1, vltava_metadata::BrokerState::Active)));
    let mut registration = vltava_metadata::BrokerImage::clone(image.broker(broker.state.node_id).unwrap());
    registration.endpoints = vec![vltava_metadata::Endpoint {
        listener: GRPC.into(),
        host: broker.address.ip().to_string(),
        port: broker.address.port(),
    }];
    broker.publish(&[record::broker(&registration)]);
    allow_on_cluster(&broker, &[Operation::ClusterAction, Operation::Alter]);
    with_timeout(test(&broker, LogClient::with_origin(broker.channel.clone(), Uri::from_static(ORIGIN))))
        .await;
    broker.close().await;
}

fn produce() -> ProduceRequest {
    let record = Record { value: Some(Bytes::from_static(b"order")), ..Default::default() };
    let records = produce_request::Payload::Records([record].into_iter().collect());
    ProduceRequest { topic: ORDERS.into(), payload: Some(records), ..Default::default() }
}

#[tokio::test]
async fn calls_and_streams_pass_a_detour() {
    with_detour(async |broker, mut log| {
        let start = Some(FetchRequest { topic: ORDERS.into(), ..Default::default() });
        let requests = tokio_stream::once(ConsumeRequest { start, grant_bytes: u64::MAX });
        let requests = tokio_stream::StreamExt::chain(requests, tokio_stream::pending());
        let mut responses = log.consume(requests).await.unwrap().into_inner();
        assert_eq!(log.append(produce()).await.unwrap().into_inner().base_offset, Some(0));
        assert!(responses.message().await.unwrap().is_some());

        // A method that the destination lacks must not look like a third broker without detours.
        let mut controller = ControllerClient::with_origin(broker.channel.clone(), Uri::from_static(ORIGIN));
        let unknown = controller.identify(IdentifyRequest::default()).await.unwrap_err();
        assert_eq!(status::refusal_of(&unknown).code, ErrorCode::BrokerNotAvailable);
    })
    .await;
}

#[tokio::test]
async fn a_detour_gives_neither_its_sender_nor_the_original_caller_more_permissions() {
    with_detour(async |broker, mut log| {
        let before = broker.effects();
        let client =
            Caller { principal: Principal::user("bob"), ..vltava_broker_grpc::caller_of(&Request::new(())) };
        let refused = log.append(relay::request_for(&client, produce())).await.unwrap_err();
        assert_eq!(status::refusal_of(&refused).code, ErrorCode::TopicAuthorizationFailed);
        for operation in [Operation::ClusterAction, Operation::Alter] {
            allow_on_cluster(broker, &[operation]);
            let refused = log.append(produce()).await.unwrap_err();
            assert_eq!(status::refusal_of(&refused).code, ErrorCode::ClusterAuthorizationFailed);
        }
        assert_eq!(broker.effects(), before);
    })
    .await;
}
