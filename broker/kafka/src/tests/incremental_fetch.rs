//! Fetch sessions and share sessions whose partition is parked.

use std::pin::pin;
use std::task::{Context, Waker};

use vltava_access::Caller;
use vltava_broker_core::metrics::traffic::Figure;
use vltava_broker_core::requests::Operation;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::fetch_response::PartitionData;
use vltava_kafka::messages::share_fetch_request::{self, ShareFetchRequest};
use vltava_model::{ErrorCode, PartitionIndex, TopicId, TopicPartition};

use super::broker::{Broker, ORDERS, SHARERS};
use super::*;

const VERSION: i16 = 12;

struct IdleConsumer {
    broker: Broker,
    caller: Caller,
    log: PartitionHandle,
    request: FetchRequest,
}

impl IdleConsumer {
    /// It has fetched four times.
    async fn start() -> Self {
        let broker = Broker::start().await;
        let caller = broker.alice(&[(Operation::Read, ORDERS)], &[], Vec::new());
        let orders = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
        let log = broker.server.services.state.partition(orders).unwrap();
        let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: ORDERS.name().to_owned(), partitions, ..Default::default() }];
        let mut request = FetchRequest { topics, session_epoch: 0, min_bytes: 1, ..Default::default() };
        request.session_id = broker.call(&caller, VERSION, &request).await.session_id;
        request.topics.clear();
        let mut consumer = Self { broker, caller, log, request };
        for _ in 0..3 {
            assert_eq!(consumer.fetch().await, None);
        }
        consumer.request.max_wait_ms = 300_000;
        consumer
    }

    async fn fetch(&mut self) -> Option<PartitionData> {
        self.request.session_epoch += 1;
        let mut response = self.broker.call(&self.caller, VERSION, &self.request).await;
        assert_eq!(response.error_code, 0);
        response.responses.pop()?.partitions.pop()
    }
}

/// As in a real broker, the new ACLs come with a newer image.
fn revoke_topic(broker: &Broker) {
    broker.alice(&[(Operation::Read, SHARERS)], &[], Vec::new());
    let state = &broker.server.services.state;
    let image = state.image();
    let image = image.replayed(image.offset(), &[quota("other", QuotaKey::ConsumerByteRate, 1.0)]).unwrap();
    state.image.store(Arc::new(image));
}

#[tokio::test]
async fn a_waiting_fetch_gets_new_records_once_they_reach_its_minimum() {
    let mut consumer = IdleConsumer::start().await;
    let log = consumer.log.clone();
    consumer.request.min_bytes = 1_500;
    let mut bytes = 0;
    let response = {
        let mut fetch = pin!(consumer.fetch());
        for _ in 0..2 {
            assert!(fetch.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            bytes += testing::produce(&log, &[&[0; 1_000]]).await;
        }
        fetch.await.unwrap()
    };
    assert_eq!(response.records.as_ref().unwrap().len(), bytes);
    // The consumer has not advanced its offset.
    assert_eq!(consumer.fetch().await, Some(response));
    consumer.broker.close().await;
}

#[tokio::test]
async fn a_revoked_permission_fails_the_next_fetch() {
    let mut consumer = IdleConsumer::start().await;
    revoke_topic(&consumer.broker);
    assert_eq!(consumer.fetch().await.unwrap().error_code, ErrorCode::TopicAuthorizationFailed.number());
    consumer.broker.close().await;
}

#[tokio::test]
async fn a_refreshing_fetch_parks_its_partition_before_it_waits() {
    let mut consumer = IdleConsumer::start().await;
    let log = consumer.log.clone();
    consumer.request.isolation_level = 1;
    let produce = async {
        assert_eq!(log.shared().traffic().topic().read()[Figure::Fetches as usize], 5);
        testing::produce(&log, &[b"record"]).await
    };
    let (response, bytes) = tokio::join!(biased; consumer.fetch(), produce);
    assert_eq!(response.unwrap().records.unwrap().len(), bytes);
    consumer.broker.close().await;
}

#[tokio::test]
async fn a_deleted_topic_fails_the_next_fetch() {
    let mut consumer = IdleConsumer::start().await;
    let shared = consumer.log.shared();
    shared.set_topic((**shared.traffic().topic()).clone(), true);
    assert_eq!(consumer.fetch().await.unwrap().error_code, ErrorCode::NotLeaderOrFollower.number());
    consumer.broker.close().await;
}

#[tokio::test]
async fn a_share_session_notices_a_revoked_permission_and_new_records() {
    let IdleConsumer { broker, caller, log, .. } = IdleConsumer::start().await;
    let grant_all =
        || broker.alice(&[(Operation::Read, ORDERS), (Operation::Read, SHARERS)], &[], Vec::new());
    let request = |share_session_epoch, max_wait_ms| ShareFetchRequest {
        group_id: Some(SHARERS.name().to_owned()),
        member_id: Some("first".to_owned()),
        share_session_epoch,
        max_wait_ms,
        max_records: 10,
        topics: vec![share_fetch_request::FetchTopic {
            topic_id: log.partition().topic.to_bytes(),
            partitions: vec![Default::default()],
        }],
        ..Default::default()
    };
    let fetch = async |epoch, wait_ms| {
        broker.call(&caller, 1, &request(epoch, wait_ms)).await.responses.remove(0).partitions.remove(0)
    };
    grant_all();
    assert_eq!(fetch(0, 0).await.error_code, 0);
    let queue = broker.server.services.queues.first(1).remove(0);
    let loaded = queue.changed();
    if queue.summary().is_none() {
        loaded.await;
    }
    assert_eq!(fetch(1, 0).await.error_code, 0);
    revoke_topic(&broker);
    assert_eq!(fetch(2, 0).await.error_code, ErrorCode::TopicAuthorizationFailed.number());
    grant_all();
    let (response, _) = tokio::join!(biased; fetch(3, 300_000), testing::produce(&log, &[b"job"]));
    assert_eq!(response.acquired_records.len(), 1);
    broker.close().await;
}

#[tokio::test]
async fn only_a_fetch_that_wants_a_session_counts_as_refused() {
    let IdleConsumer { broker, caller, .. } = IdleConsumer::start().await;
    let state = broker.server.services.state.clone();
    state.limits.send_modify(|limits| limits.fetch_sessions = Some(1));
    for (session_epoch, refused) in [(-1, 0), (0, 1)] {
        let partitions = vec![FetchPartition::default()];
        let topics = vec![FetchTopic { topic: ORDERS.name().to_owned(), partitions, ..Default::default() }];
        let request = FetchRequest { topics, session_epoch, ..Default::default() };
        assert_eq!(broker.call(&caller, VERSION, &request).await.session_id, 0);
        assert_eq!(state.metrics.refused_fetch_sessions.get(), refused);
    }
    broker.close().await;
}
