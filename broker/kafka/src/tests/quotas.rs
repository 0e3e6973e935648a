//! Responses to clients that exceed their quotas.

use vltava_broker_core::requests::Operation::{Read, Write};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::fetch_response::FetchResponse;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_model::batch::{BatchBuilder, Compression};

use super::broker::{Broker, ORDERS};
use super::*;

fn produce() -> ProduceRequest {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(1_000, None, Some(&[7; 1000]), &[]).expect("it fits");
    let data = PartitionProduceData { index: 0, records: Some(batch.build()) };
    let name = ORDERS.name().to_owned();
    let topic = TopicProduceData { name, partition_data: vec![data], ..TopicProduceData::default() };
    ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data: vec![topic], ..ProduceRequest::default() }
}

fn fetch() -> FetchRequest {
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topic =
        FetchTopic { topic: ORDERS.name().to_owned(), partitions: vec![partition], ..Default::default() };
    FetchRequest { replica_id: -1, max_bytes: 1 << 20, topics: vec![topic], ..FetchRequest::default() }
}

fn bytes(fetched: &FetchResponse) -> usize {
    let partitions = fetched.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.filter_map(|partition| partition.records.as_ref()).map(|records| records.len()).sum()
}

#[tokio::test]
async fn a_consumer_over_its_quota_gets_empty_responses() {
    let broker = Broker::start().await;
    let quotas = vec![quota("alice", QuotaKey::ConsumerByteRate, 10.0)];
    let alice = broker.alice(&[(Read, ORDERS), (Write, ORDERS)], &[], quotas);
    let produced = broker.call(&alice, 9, &produce()).await;
    assert_eq!((produced.responses[0].partition_responses[0].error_code, produced.throttle_time_ms), (0, 0));
    // A batch comes whole, however small the quota is.
    let first = broker.call(&alice, 12, &fetch()).await;
    assert!(bytes(&first) > 1000 && first.throttle_time_ms > 60_000, "{first:?}");
    let second = broker.call(&alice, 12, &fetch()).await;
    assert!(second.error_code == 0 && second.responses.is_empty(), "{second:?}");
    assert!(second.throttle_time_ms > 60_000, "{second:?}");
    broker.close().await;
}
