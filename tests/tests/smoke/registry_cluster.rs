//! The main path of the `registry_cluster` scenarios.

use bytes::Bytes;
use serde_json::json;
use vltava_model::batch::{BatchBuilder, Compression, RecordHeader};
use vltava_tests::fixtures::registry_cluster::{
    INVALID, VALIDATED, assert_produce, call, delete_permanently, framed, metric, produce_batch, register,
    run, single,
};
use vltava_tests::fixtures::support::create;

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
