//! Schema id validation, through both protocols.

use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_kafka::messages::produce_response::PartitionProduceResponse;
use vltava_model::ErrorCode;
use vltava_model::batch::{BatchBuilder, Compression, RecordHeader};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Network, Role};

use super::{
    TOPIC, assert_refused, call, delete_permanently, get, metric, options, register, run, single,
    write_external,
};
use crate::api::{self, Api};
use crate::dead_letters;
use crate::share_groups::{self, JOBS, WORKERS};
use crate::support::{PATIENT, create};

pub const VALIDATED: &str = "confluent.value.schema.validation=true";
const INVALID: Option<ErrorCode> = Some(ErrorCode::InvalidRecord);

pub fn framed(id: u32) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), &[2]].concat()
}

fn produce_batch(cluster: &Cluster, topic: &str, batch: Bytes) -> PartitionProduceResponse {
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch) }];
    let topic_data =
        vec![TopicProduceData { name: topic.to_owned(), partition_data, ..TopicProduceData::default() }];
    let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 30_000, topic_data };
    let response = Connection::open(cluster.node(1).kafka[0]).and_then(|mut it| it.call(9, &request));
    response.expect("the broker responds").responses.remove(0).partition_responses.remove(0)
}

/// Sends a value to node 1 once through each protocol, without retries.
#[track_caller]
pub fn assert_produce(cluster: &Cluster, topic: &str, value: &[u8], expected: Option<ErrorCode>) {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(1, None, Some(value), &[]).expect("the record is small");
    let kafka = produce_batch(cluster, topic, batch.build());
    assert_eq!(kafka.error_code, expected.map_or(0, ErrorCode::number), "{kafka:?}");
    let grpc = Api::new(cluster.node(1).grpc).append(api::append(topic, 0, value));
    let error = grpc.map_or_else(Some, |response| response.error.map(Into::into));
    assert_eq!(error.as_ref().map(|error| error.code()), expected, "{error:?}");
}

#[test]
fn only_ids_of_the_topics_subject_are_accepted() {
    let cluster = single();
    create(&cluster, "orders", 1, 1, &[VALIDATED, "confluent.key.schema.validation=true"]);
    create(&cluster, "orders.later", 1, 1, &["deliver.to=orders"]);
    assert_produce(&cluster, "orders", &framed(1), INVALID);
    let value = framed(register(&cluster, 1, "orders-value", "value"));
    let key = framed(register(&cluster, 1, "orders-key", "key"));
    for topic in ["orders", "orders.later"] {
        assert_produce(&cluster, topic, &value, None);
        for invalid in [&key[..], &framed(99), &framed(0), b"", &value[..4], b"plain text"] {
            assert_produce(&cluster, topic, invalid, INVALID);
        }
    }

    create(&cluster, "renamed", 1, 1, &[VALIDATED]);
    assert_produce(&cluster, "renamed", &value, INVALID);
    call(&cluster, 1, "PUT", "/config/renamed-value", &json!({"alias": "orders-value"}));
    assert_produce(&cluster, "renamed", &value, None);

    // The MD5 of the value's schema.
    let guid = [&[1][..], &0x8d5d_9bb7_75a1_60dd_29a8_7129_8fa8_841b_u128.to_be_bytes()].concat();
    let header = |id: &[u8]| [RecordHeader::new("__value_schema_id", Some(Bytes::copy_from_slice(id)))];
    let mut batch = BatchBuilder::new(Compression::Zstd);
    batch.append(1, Some(&key), Some(&value), &[]).unwrap();
    batch.append(1, Some(&value), Some(&value), &[]).unwrap();
    batch.append(1, Some(&key), None, &[]).unwrap();
    batch.append(1, None, Some(b"payload"), &header(&guid)).unwrap();
    batch.append(1, None, Some(&value), &header(&[1; 17])).unwrap();
    batch.append(1, None, Some(&value), &header(b"broken")).unwrap();
    batch.append(1, None, Some(&key), &[]).unwrap();
    let response = produce_batch(&cluster, "orders", batch.build());
    assert_eq!(Vec::from_iter(response.record_errors.iter().map(|it| it.batch_index)), [1, 4, 5, 6]);
    assert!(response.error_message.unwrap().contains("subject 'orders-key'"));
    assert!(
        metric(&cluster, 1, r#"vltava_schema_validation_rejected_batches_total{reason="invalid"}"#) >= 27.0
    );

    let own = framed(register(&cluster, 1, "orders-shop.Order", "own"));
    let other = framed(register(&cluster, 1, "orders-eu-shop.Order", "other"));
    assert_produce(&cluster, "orders", &own, INVALID);
    let alter = "topics alter orders --config confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject";
    run(&cluster, &format!("{alter}.TopicRecordNameStrategy"));
    assert_produce(&cluster, "orders", &own, None);
    assert_produce(&cluster, "orders", &other, INVALID);
    run(&cluster, &format!("{alter}.RecordNameStrategy"));
    assert_produce(&cluster, "orders", &other, None);
    delete_permanently(&cluster, "orders-eu-shop.Order");
    assert_produce(&cluster, "orders", &other, INVALID);
}

#[test]
fn a_lagging_broker_knows_a_new_id_at_once() {
    let options = options(&[Role::Both, Role::Broker]);
    let extra = format!("{PATIENT}\noffsets.topic.replication.factor = 1");
    let cluster = Cluster::with(ClusterOptions { network: Network::Wires, extra, ..options });
    run(&cluster, "topics create _schemas --replica-assignment 2");
    run(&cluster, &format!("topics create orders --replica-assignment 1 --config {VALIDATED}"));
    assert_produce(&cluster, "orders", &framed(register(&cluster, 2, "orders-value", "a")), None);
    cluster.wires().delay(2, Duration::from_millis(150));
    assert_produce(&cluster, "orders", &framed(register(&cluster, 2, "orders-value", "b")), None);
    let id = register(&cluster, 2, "orders-value", "c");
    assert_eq!(get(&cluster, 1, "/subjects/orders-value/versions/latest")["id"], id);
    let id = register(&cluster, 2, "orders-value", "d");
    assert!(get(&cluster, 1, &format!("/schemas/ids/{id}"))["schema"].is_string());
}

#[test]
fn an_external_registry_is_enough_and_a_redrive_is_validated() {
    let cluster = share_groups::single("");
    create(&cluster, TOPIC, 1, 1, &["cleanup.policy=compact"]);
    write_external(&cluster, "jobs-value", 7);
    dead_letters::create_dead_letter_topic(&cluster);
    dead_letters::produce(&cluster, "a:plain\n");
    for topic in [JOBS, dead_letters::FAILED] {
        run(&cluster, &format!("topics alter {topic} --config {VALIDATED}"));
    }
    share_groups::configure(&cluster, WORKERS, &[dead_letters::TOPIC_NAME, dead_letters::COPY]);
    dead_letters::reject(&cluster, WORKERS, 1);
    dead_letters::wait_count(&cluster, 1);
    assert_refused(&cluster, &format!("dead-letters redrive {WORKERS}"), "has no schema id");
    assert_produce(&cluster, JOBS, &framed(7), None);
    assert_produce(&cluster, JOBS, &framed(8), INVALID);
}
