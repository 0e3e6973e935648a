//! Publishing and subscribing at a broker that leads everything. Scenarios and the simulator cover forwarding.

use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Code;
use vltava_model::access::{Permission, QuotaEntity, QuotaKey, ResourceType, acl};
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_proto::pubsub::subscribe_request::Action;
use vltava_proto::pubsub::*;

use super::authorisation::{self, entry};
use super::*;

/// Registers the broker's address, at which it reaches its own coordinator.
fn register(broker: &Broker) -> PubSubClient<Channel> {
    let image = testing::registered(Some((1, vltava_metadata::BrokerState::Active)));
    let mut registration = vltava_metadata::BrokerImage::clone(image.broker(broker.state.node_id).unwrap());
    let endpoint = vltava_metadata::Endpoint {
        listener: GRPC.into(),
        host: broker.address.ip().to_string(),
        port: broker.address.port(),
    };
    registration.endpoints = vec![endpoint];
    broker.publish(&[record::broker(&registration)]);
    PubSubClient::new(broker.channel.clone())
}

async fn with_broker(test: impl AsyncFnOnce(&Broker, &mut PubSubClient<Channel>)) {
    let broker = Broker::start(AccessSettings::default()).await;
    with_timeout(test(&broker, &mut register(&broker))).await;
    broker.close().await;
}

fn request(values: &[&str], token: &Bytes) -> PublishRequest {
    let record = |value: &&str| Record { value: Some(value.to_string().into()), ..Record::default() };
    let mut request = PublishRequest::new(ORDERS, values.iter().map(record));
    request.token = token.clone();
    request
}

fn plain(values: &[&str]) -> PublishRequest {
    request(values, &Bytes::new())
}

fn offsets(response: &PublishResponse) -> Vec<Option<u64>> {
    response.results.iter().map(|result| result.offset).collect()
}

struct Subscription {
    requests: mpsc::UnboundedSender<SubscribeRequest>,
    responses: Streaming<SubscribeResponse>,
}

impl Subscription {
    /// Each delivery has one record.
    async fn open(client: &mut PubSubClient<Channel>, acknowledge_timeout_ms: u32) -> Self {
        let join = Join { max_unacknowledged_records: 3, acknowledge_timeout_ms, ..Join::default() };
        Self::open_with(client, join).await
    }

    async fn open_with(client: &mut PubSubClient<Channel>, join: Join) -> Self {
        let group = if join.group.is_empty() { WORKERS.into() } else { join.group };
        let join = Join { group, topics: vec![ORDERS.into()], member_id: "m".into(), ..join };
        let (requests, sent) = mpsc::unbounded_channel();
        requests.send(SubscribeRequest { action: Some(Action::Join(join)) }).unwrap();
        Self {
            requests,
            responses: client.subscribe(UnboundedReceiverStream::new(sent)).await.unwrap().into_inner(),
        }
    }

    async fn next(&mut self) -> Result<Vec<u64>, Code> {
        loop {
            let response = self.responses.message().await.map_err(|status| status.code())?.ok_or(Code::Ok)?;
            assert_eq!(response.member_id, "m");
            if !response.records.is_empty() {
                return Ok(response.records.iter().map(|record| record.offset).collect());
            }
        }
    }

    fn acknowledge(&self, id: u64) {
        self.requests.send(SubscribeRequest { action: Some(Action::Acknowledge(id)) }).unwrap();
    }

    fn acknowledge_offset(&self, offset: u64) {
        let request = AcknowledgeOffset { topic: ORDERS.into(), partition: 0, offset };
        self.requests.send(SubscribeRequest { action: Some(Action::AcknowledgeOffset(request)) }).unwrap();
    }
}

#[tokio::test]
async fn a_token_stores_its_request_once_and_acknowledges_no_other() {
    with_broker(async |_, client| {
        let first = client.publish(plain(&[])).await.unwrap().into_inner().next_token;
        let stored = client.publish(request(&["a", "b"], &first)).await.unwrap().into_inner();
        assert_eq!(offsets(&stored), [Some(0), Some(1)]);
        assert_eq!(client.publish(request(&["a", "b"], &first)).await.unwrap().into_inner(), stored);
        for misuse in
            [request(&["a", "x"], &first), request(&["a"], &first), request(&["a"], &"made up".into())]
        {
            assert_eq!(client.publish(misuse).await.unwrap_err().code(), Code::FailedPrecondition);
        }
        let next = client.publish(request(&["a", "b"], &stored.next_token)).await.unwrap();
        assert_eq!(offsets(next.get_ref()), [Some(2), Some(3)]);
        let stale = client.publish(request(&["a", "b"], &first)).await;
        assert_eq!(stale.unwrap_err().code(), Code::FailedPrecondition);
    })
    .await;
}

#[tokio::test]
async fn a_partly_rejected_request_says_which_records_are_stored() {
    with_broker(async |_, client| {
        let large = "x".repeat(2 << 20);
        let response = client.publish(plain(&["a", &large, "b"])).await.unwrap().into_inner();
        assert_eq!(offsets(&response), [Some(0), None, Some(1)]);
        let [failure] = &response.failures[..] else { panic!("{:?}", response.failures) };
        assert_eq!((&*failure.error, &failure.record_indexes[..]), ("MESSAGE_TOO_LARGE", &[1][..]));
        assert!(!failure.is_retriable && !failure.is_in_doubt);
        for refused in [plain(&[&large]), plain(&vec![""; 100_001])] {
            assert_eq!(client.publish(refused).await.unwrap_err().code(), Code::InvalidArgument);
        }

        let impossible_topic = PublishRequest::new("x".repeat(300), []);
        let requests = [plain(&["c"]), plain(&[&large]), plain(&["d"]), impossible_topic];
        let mut stream = client.publish_stream(tokio_stream::iter(requests)).await.unwrap().into_inner();
        let mut results = Vec::new();
        let end = loop {
            match stream.message().await {
                Ok(message) => results.extend(message.unwrap().responses.iter().flat_map(offsets)),
                Err(status) => break status.code(),
            }
        };
        assert_eq!((results, end), (vec![Some(2), None, Some(3)], Code::NotFound));
    })
    .await;
}

#[tokio::test]
async fn an_unknown_topic_is_retriable_until_the_controller_confirms_it() {
    // This broker has a session with its controller, but gets no committed offset from it.
    with_broker(async |_, client| {
        let published = client.publish(PublishRequest::new("new", [])).await;
        assert_eq!(published.unwrap_err().code(), Code::Unavailable);

        let join = Join { group: WORKERS.into(), topics: vec!["new".into()], ..Join::default() };
        let requests = tokio_stream::once(SubscribeRequest { action: Some(Action::Join(join)) });
        let subscribed = async { client.subscribe(requests).await?.into_inner().message().await };
        assert_eq!(subscribed.await.unwrap_err().code(), Code::Unavailable);
    })
    .await;
}

#[tokio::test]
async fn a_subscriber_resumes_at_its_first_unacknowledged_record() {
    with_broker(async |_, client| {
        client.publish(plain(&["a", "b", "c"])).await.unwrap();
        let mut first = Subscription::open(client, 0).await;
        for offset in 0..3 {
            assert_eq!(first.next().await, Ok(vec![offset]));
        }
        first.acknowledge(3);
        first.acknowledge(1);
        (first.requests, _) = mpsc::unbounded_channel();
        assert_eq!(first.next().await, Err(Code::Ok));

        // The second stream is replaced by the third, which never acknowledges.
        let mut streams = Vec::new();
        for timeout_ms in [0, 1000] {
            let mut stream = Subscription::open(client, timeout_ms).await;
            assert_eq!([stream.next().await, stream.next().await], [Ok(vec![1]), Ok(vec![2])]);
            streams.push(stream);
        }
        for mut stream in streams {
            assert_eq!(stream.next().await, Err(Code::Aborted));
        }
    })
    .await;
}

#[tokio::test]
async fn a_subscriber_at_the_end_gets_what_is_published_after_its_first_heartbeat() {
    with_broker(async |_, client| {
        client.publish(plain(&["old"])).await.unwrap();
        let join = Join { group: "new".into(), start: StartPosition::Latest.into(), ..Join::default() };
        let mut subscription = Subscription::open_with(client, join).await;
        assert_eq!(subscription.responses.message().await.unwrap().unwrap().records, []);
        // The large record does not fit into the waiting fetch.
        for (offset, bytes) in [(1, 1), (2, 100_000), (3, 1)] {
            client.publish(plain(&[&"x".repeat(bytes)])).await.unwrap();
            assert_eq!(subscription.next().await, Ok(vec![offset]));
        }
    })
    .await;
}

#[tokio::test]
async fn a_request_that_exceeds_the_burst_of_its_quota_is_refused() {
    with_broker(async |broker, client| {
        let everybody = QuotaEntity::Client { user: Some(None), client_id: None };
        broker.set_access(&[record::quota(&everybody, QuotaKey::ProducerByteRate, Some(1000.0))]);
        let refused = client.publish(plain(&[&*"x".repeat(200_000); 2])).await;
        assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted);
    })
    .await;
}

#[tokio::test]
async fn deliveries_fit_the_default_message_limit() {
    with_broker(async |_, client| {
        client.publish(plain(&[&*"x".repeat(100_000); 60])).await.unwrap();
        let mut subscription = Subscription::open_with(client, Join::default()).await;
        let mut received = Vec::new();
        while received.len() < 60 {
            received.extend(subscription.next().await.unwrap());
            subscription.acknowledge_offset(received[received.len() - 1]);
        }
        assert_eq!(received, Vec::from_iter(0..60));
    })
    .await;
}

#[tokio::test]
async fn an_oversized_record_is_named_and_costs_no_other_record() {
    with_broker(async |broker, client| {
        client.publish(plain(&[&"a".repeat(4000), &"x".repeat(5000), "b"])).await.unwrap();
        let join = Join { max_message_bytes: 4096, ..Join::default() };
        let mut strict = Subscription::open_with(client, Join { fail_on_skip: true, ..join.clone() }).await;
        assert_eq!(strict.next().await, Ok(vec![0]));
        strict.acknowledge_offset(0);
        let status = loop {
            if let Err(status) = strict.responses.message().await {
                break status;
            }
        };
        assert_eq!(status.code(), Code::OutOfRange);
        assert!(
            status.message().contains(&format!("offset 1 of {ORDERS}-0 needs a message of 50")),
            "{status}"
        );

        let mut lenient = Subscription::open_with(client, Join { notices: true, ..join }).await;
        let mut notices = Vec::new();
        let record = loop {
            let mut response = lenient.responses.message().await.unwrap().unwrap();
            notices.extend(response.notices.iter().map(|it| (it.kind(), it.offset, it.next_offset)));
            if let Some(record) = response.records.pop() {
                break record;
            }
        };
        assert_eq!(notices, [(NoticeKind::Assigned, 0, 0), (NoticeKind::SkippedOversized, 1, 2)]);
        assert_eq!((record.offset, broker.state.metrics.skipped_records.get()), (2, 1));
        lenient.acknowledge_offset(3);
        assert_eq!(lenient.next().await, Err(Code::InvalidArgument));
    })
    .await;
}

#[tokio::test]
async fn a_stalled_subscriber_returns_its_memory_and_then_continues_without_a_gap() {
    with_broker(async |broker, client| {
        client.publish(plain(&["a"; 10])).await.unwrap();
        let mut subscription = Subscription::open(client, 0).await;
        for offset in 0..3 {
            assert_eq!(subscription.next().await, Ok(vec![offset]));
        }
        assert!(broker.state.memory.relayed_bytes() > 0);
        while broker.state.memory.relayed_bytes() > 0 {
            let heartbeat = subscription.responses.message().await.unwrap().unwrap();
            assert_eq!(heartbeat.records, []);
        }
        for offset in 3..10 {
            subscription.acknowledge(offset - 2);
            assert_eq!(subscription.next().await, Ok(vec![offset]));
        }
    })
    .await;
}

#[tokio::test]
async fn an_expired_session_ends_streams_with_a_code_that_clients_retry() {
    use prost::Message;
    with_timeout(async {
        let super_users = [vltava_security::principal::Principal::user("alice")].into();
        let acls =
            vltava_security::acls::AuthorizerSettings { enabled: true, super_users, ..Default::default() };
        let session_max = Some(Duration::from_millis(300));
        let broker = Broker::start(AccessSettings { acls, session_max, ..AccessSettings::default() }).await;
        register(&broker);
        broker.set_access(&[]);
        let mut request = Request::new(plain(&["a"]).encode_to_vec().into());
        request.metadata_mut().insert("authorization", ALICE.parse().unwrap());
        let mut responses = broker.call("PubSub/PublishStream", request, true).await.unwrap();
        let ended = loop {
            match responses.message().await {
                Ok(message) => assert!(message.is_some(), "the stream ends without an error"),
                Err(status) => break status,
            }
        };
        assert_eq!(ended.code(), Code::Unavailable, "{ended:?}");
        let class = vltava_proto::status::refusal_of(&ended).code.class();
        assert_ne!(class, vltava_model::ErrorClass::GiveUp, "released Rust clients decide by this");
        broker.close().await;
    })
    .await;
}

#[tokio::test]
async fn open_streams_end_when_their_permission_is_revoked() {
    with_timeout(async {
        let broker = authorisation::start().await;
        let mut client = register(&broker);
        let allow = |resource, name| entry(Permission::Allow, (Operation::All, resource, name));
        let deny = |operation| entry(Permission::Deny, (operation, ResourceType::Topic, ORDERS));
        // Without a certificate, the broker's calls to itself are anonymous too.
        broker.publish(&[
            allow(ResourceType::Cluster, acl::CLUSTER),
            allow(ResourceType::Topic, ORDERS),
            allow(ResourceType::Group, WORKERS),
        ]);
        let (requests, sent) = mpsc::unbounded_channel();
        let mut published =
            client.publish_stream(UnboundedReceiverStream::new(sent)).await.unwrap().into_inner();
        let mut subscription = Subscription::open(&mut client, 0).await;
        requests.send(plain(&["a"])).unwrap();
        assert_eq!(subscription.next().await, Ok(vec![0]));

        broker.publish(&[deny(Operation::Read), deny(Operation::Write)]);
        assert_eq!(subscription.next().await, Err(Code::PermissionDenied));
        requests.send(plain(&["b"])).unwrap();
        let end = loop {
            if let Err(status) = published.message().await {
                break status.code();
            }
        };
        assert_eq!(end, Code::PermissionDenied);
        broker.close().await;
    })
    .await;
}
