//! Streams end with their login, and are limited by their client's quota.

use prost::Message;
use tokio::time::Instant;
use tonic::Code;
use vltava_model::access::{Permission, QuotaEntity, QuotaKey, ResourceType};
use vltava_proto::reauthentication::{self, CredentialsRequest, FreshCredentials};
use vltava_proto::status;
use vltava_proto::v1::*;
use vltava_security::acls;
use vltava_security::principal::Principal;
use vltava_security::quotas::Windows;

use super::authorisation::{self, entry};
use super::*;

fn fetch() -> FetchRequest {
    FetchRequest { topic: ORDERS.into(), ..Default::default() }
}

fn produce(bytes: usize) -> ProduceRequest {
    let record = Record { value: Some(vec![7; bytes].into()), ..Default::default() };
    let records = produce_request::Payload::Records([record].into_iter().collect());
    ProduceRequest { topic: ORDERS.into(), payload: Some(records), ..Default::default() }
}

#[tokio::test]
async fn a_stream_ends_with_the_login_that_began_it() {
    with_timeout(async {
        let session = Duration::from_millis(300);
        let super_users = [Principal::user("alice")].into();
        let acls = acls::AuthorizerSettings { enabled: true, super_users, ..Default::default() };
        let broker =
            Broker::start(AccessSettings { acls, session_max: Some(session), ..AccessSettings::default() })
                .await;
        broker.set_access(&[]);
        let join = JoinGroup { group_id: "g".into(), topics: vec![ORDERS.into()], ..Default::default() };
        let join = SubscribeRequest { action: Some(subscribe_request::Action::Join(join)) };
        let consume = ConsumeRequest { start: Some(fetch()), grant_bytes: 1 };
        // The flag says whether the request is a stream that stays open.
        let streams = [
            ("Log/Produce", produce(1).encode_to_vec(), true),
            ("Log/Consume", consume.encode_to_vec(), true),
            ("Log/WatchMetadata", MetadataRequest::default().encode_to_vec(), false),
            ("ConsumerGroup/Subscribe", join.encode_to_vec(), true),
        ];
        for (method, message, keep_open) in streams {
            let began = Instant::now();
            let mut request = Request::new(message.into());
            request.metadata_mut().insert("authorization", ALICE.parse().unwrap());
            let ended = async {
                let mut responses = broker.call(method, request, keep_open).await.unwrap();
                loop {
                    match responses.message().await {
                        Ok(Some(_)) => {}
                        Ok(None) => panic!("{method} ends without an error"),
                        Err(status) => return status,
                    }
                }
            };
            let ended = tokio::time::timeout(TEST_TIMEOUT / 5, ended)
                .await
                .unwrap_or_else(|_| panic!("{method} lasts"));
            assert_eq!(ended.code(), Code::Unauthenticated, "{method}: {ended:?}");
            assert_eq!(status::detail_of(&ended).action(), ErrorAction::Retry, "{method}: {ended:?}");
            // Logins expire by the wall clock, which may differ a little from this one.
            assert!(began.elapsed() >= session / 2, "{method} ended after {:?}", began.elapsed());
        }
        broker.close().await;
    })
    .await;
}

#[test]
fn every_stream_of_clients_with_further_requests_has_the_fields_for_reauthentication() {
    let all = prost_types::FileDescriptorSet::decode(vltava_proto::DESCRIPTORS).unwrap();
    let has_field = |name: &str| {
        let mut messages =
            all.file.iter().flat_map(|file| file.message_type.iter().map(move |it| (file.package(), it)));
        let (_, message) =
            messages.find(|(package, it)| format!(".{package}.{}", it.name()) == name).unwrap();
        message.field.iter().any(|field| field.number() == 1000)
    };
    let mut paths = Vec::new();
    for (file, service) in all.file.iter().flat_map(|file| file.service.iter().map(move |it| (file, it))) {
        // Nodes authenticate with certificates.
        let is_for_nodes = ["Replica", "Controller"].contains(&service.name());
        for method in
            service.method.iter().filter(|it| it.client_streaming() && it.server_streaming() && !is_for_nodes)
        {
            assert!(has_field(method.input_type()) && has_field(method.output_type()), "{}", method.name());
            paths.push(format!("/{}.{}/{}", file.package(), service.name(), method.name()));
        }
    }
    paths.sort();
    assert_eq!(paths, reauthentication::STREAMS);
}

#[tokio::test]
async fn a_stream_lasts_as_long_as_its_client_presents_fresh_credentials() {
    with_timeout(async {
        let session = Duration::from_secs(2);
        let super_users = [Principal::user("alice")].into();
        let acls = acls::AuthorizerSettings { enabled: true, super_users, ..Default::default() };
        let broker =
            Broker::start(AccessSettings { acls, session_max: Some(session), ..AccessSettings::default() })
                .await;
        broker.set_access(&[]);
        let (sender, messages) = tokio::sync::mpsc::unbounded_channel::<Bytes>();
        let mut request = Request::new(tokio_stream::wrappers::UnboundedReceiverStream::new(messages));
        request.metadata_mut().insert("authorization", ALICE.parse().unwrap());
        request.metadata_mut().insert(reauthentication::METADATA, "true".parse().unwrap());
        let mut client = tonic::client::Grpc::new(broker.channel.clone());
        client.ready().await.unwrap();
        let path = PathAndQuery::from_static("/vltava.v1.Log/Produce");
        let mut responses = client.streaming(request, path, RawCodec).await.unwrap().into_inner();
        let is_request = |message: &Bytes| message.starts_with(&CredentialsRequest::KEY);
        let began = Instant::now();
        while began.elapsed() < session {
            assert!(is_request(&responses.message().await.unwrap().unwrap()));
            sender.send(FreshCredentials { authorization: ALICE.into() }.encode_to_vec().into()).unwrap();
        }
        sender.send(produce(1).encode_to_vec().into()).unwrap();
        let mut others = Vec::new();
        let ended = loop {
            match responses.message().await {
                Ok(message) => others.extend(message.filter(|it| !is_request(it))),
                Err(status) => break status,
            }
        };
        assert_eq!((others.len(), ended.code()), (1, Code::Unauthenticated), "{ended:?}");
        broker.close().await;
    })
    .await;
}

#[tokio::test]
async fn a_stream_ends_with_its_user() {
    with_timeout(async {
        let broker = authorisation::start().await;
        broker.set_access(&[]);
        let consume = ConsumeRequest { start: Some(fetch()), grant_bytes: 1 };
        let mut request = Request::new(consume.encode_to_vec().into());
        request.metadata_mut().insert("authorization", ALICE.parse().unwrap());
        let mut responses = broker.call("Log/Consume", request, true).await.unwrap();
        broker.set_access_without_users(&[]);
        let ended = responses.message().await.unwrap_err();
        assert_eq!(ended.code(), Code::Unauthenticated);
        assert!(ended.message().contains("was deleted"), "{ended:?}");
        assert_eq!(status::detail_of(&ended).action(), ErrorAction::GiveUp, "no later login succeeds");
        broker.close().await;
    })
    .await;
}

#[tokio::test]
async fn a_stream_ends_when_its_client_loses_the_permission_to_read() {
    with_timeout(async {
        let broker = authorisation::start().await;
        let orders = |operation| entry(Permission::Allow, (operation, ResourceType::Topic, ORDERS));
        broker.set_access(&[orders(Operation::Read), orders(Operation::Write)]);
        let consume = ConsumeRequest { start: Some(fetch()), grant_bytes: u64::MAX };
        let consume = Request::new(consume.encode_to_vec().into());
        let mut responses = broker.call("Log/Consume", consume, true).await.unwrap();
        let mut log = log_client::LogClient::new(broker.channel.clone());
        log.append(produce(1)).await.unwrap();
        assert!(responses.message().await.unwrap().is_some());
        broker.set_access(&[orders(Operation::Write)]);
        log.append(produce(1)).await.unwrap();
        let ended = responses.message().await.unwrap_err();
        assert_eq!(status::refusal_of(&ended).code, ErrorCode::TopicAuthorizationFailed);
        broker.close().await;
    })
    .await;
}

#[tokio::test]
async fn a_stream_is_limited_by_its_clients_quota() {
    with_timeout(async {
        const BYTES: usize = 1_000;
        const BATCHES: u32 = 6;
        // At 10,000 bytes per second each batch takes 100 ms, less the burst that the windows allow.
        let windows = Windows { count: 2, length: Duration::from_millis(100) };
        let broker =
            Broker::start(AccessSettings { quota_windows: windows, ..AccessSettings::default() }).await;
        let everybody = QuotaEntity::Client { user: Some(None), client_id: None };
        let quota = |key| record::quota(&everybody, key, Some(10_000.0));
        let least = Duration::from_millis(100) * (BATCHES - 1) - windows.length * windows.count;

        let mut log = log_client::LogClient::new(broker.channel.clone());
        let produced = async |log: &mut log_client::LogClient<Channel>| {
            let requests = tokio_stream::iter(std::iter::repeat_n(produce(BYTES), BATCHES as usize));
            let began = Instant::now();
            let mut responses = log.produce(requests).await.unwrap().into_inner();
            while let Some(response) = responses.message().await.unwrap() {
                assert_eq!(response.error, None);
            }
            began.elapsed()
        };
        broker.set_access(&[quota(QuotaKey::ProducerByteRate)]);
        let took = produced(&mut log).await;
        assert!(took >= least, "produced within {took:?}");

        broker.set_access(&[quota(QuotaKey::ConsumerByteRate)]);
        let start = FetchRequest { format: RecordFormat::Batches.into(), ..fetch() };
        let consume = ConsumeRequest { start: Some(start), grant_bytes: u64::MAX };
        let began = Instant::now();
        let mut bytes = 0;
        let mut responses = log.consume(tokio_stream::once(consume)).await.unwrap().into_inner();
        while let Some(response) = responses.message().await.unwrap() {
            bytes += response.batches.len();
        }
        let took = began.elapsed();
        assert!(
            bytes >= BYTES * BATCHES as usize,
            "a client that has closed its side gets all available records: {bytes} bytes"
        );
        assert!(took >= least, "fetched within {took:?}");
        broker.close().await;
    })
    .await;
}
