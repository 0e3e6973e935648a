//! Transactional producers, request by request, while their coordinators are killed.

use std::collections::BTreeMap;

use vltava_kafka::messages::describe_transactions_request::DescribeTransactionsRequest;
use vltava_kafka::messages::list_transactions_request::ListTransactionsRequest;
use vltava_tests::fixtures::support::{create, three, wait_in_sync};
use vltava_tests::fixtures::transactional_producer::{
    Producer, Protocol, TRANSACTION, committed, coordinator, count_committed,
};
use vltava_tests::kafka::Connection;

const TOPIC: &str = "payments";
const PARTITIONS: i32 = 2;

/// The coordinator is killed between the records and the end of a transaction, and right after its end was
/// decided.
#[test]
fn transactions_stay_atomic_when_their_coordinator_dies() {
    let mut cluster = three("");
    create(&cluster, TOPIC, PARTITIONS as u32, 3, &[]);
    wait_in_sync(&cluster, TOPIC, PARTITIONS as u32, 3);
    let mut expected = BTreeMap::new();
    for protocol in [Protocol::V1, Protocol::V2] {
        let id = format!("{protocol:?}");
        let value = |what: &str| format!("{protocol:?} {what}");
        let mut producer = Producer::begin(&cluster, protocol, &id, TOPIC);
        for (what, commits) in [("first", true), ("aborted", false), ("second", true)] {
            producer.write(&cluster, PARTITIONS, &value(what));
            producer.end(&cluster, commits);
        }
        producer.write(&cluster, PARTITIONS, &value("open while it dies"));
        let node = coordinator(&cluster, TRANSACTION, &id).expect("it was there");
        cluster.kill(node);
        producer.write(&cluster, PARTITIONS, &value("goes on"));
        producer.end(&cluster, true);
        cluster.spawn(node);
        cluster.wait_ready();
        wait_in_sync(&cluster, TOPIC, PARTITIONS as u32, 3);

        producer.write(&cluster, PARTITIONS, &value("dies after the decision"));
        producer.end(&cluster, true);
        let node = coordinator(&cluster, TRANSACTION, &id).expect("it is there");
        cluster.kill(node);
        cluster.spawn(node);
        cluster.wait_ready();

        // A newer producer aborts the older one's open transaction and fences it.
        let mut older = Producer::begin(&cluster, protocol, &id, TOPIC);
        older.write(&cluster, PARTITIONS, &value("left open"));
        let mut newer = Producer::begin(&cluster, protocol, &id, TOPIC);
        assert_ne!(older.try_end(&cluster, true), 0);
        assert_ne!(older.try_write(&cluster, PARTITIONS, &value("fenced")), 0);
        newer.write(&cluster, PARTITIONS, &value("newer"));
        newer.end(&cluster, true);
        for what in ["first", "second", "open while it dies", "goes on", "dies after the decision", "newer"] {
            expected.insert(value(what), PARTITIONS as usize);
        }
    }
    assert_eq!(count_committed(&cluster, TOPIC), expected, "{}", cluster.logs());
    let mut producer = Producer::begin(&cluster, Protocol::V2, "V2", TOPIC);
    producer.write(&cluster, PARTITIONS, "still open");
    let described = producer.ask(
        &cluster,
        0,
        &DescribeTransactionsRequest { transactional_ids: vec!["V2".to_owned()] },
        |answer| answer.transaction_states[0].error_code,
    );
    let described = &described.transaction_states[0];
    assert_eq!(
        (described.transaction_state.as_str(), described.producer_id),
        ("Ongoing", producer.identity.0)
    );
    assert_eq!(described.topics[0].partitions, (0..PARTITIONS).collect::<Vec<_>>());
    let filter = ListTransactionsRequest {
        state_filters: vec!["Ongoing".to_owned(), "Nonsense".to_owned()],
        duration_filter: -1,
        transactional_id_pattern: Some("V.".to_owned()),
        ..ListTransactionsRequest::default()
    };
    let listed = producer.ask(&cluster, 2, &filter, |answer| answer.error_code);
    assert_eq!(listed.unknown_state_filters, ["Nonsense"]);
    assert_eq!(listed.transaction_states.iter().map(|it| &*it.transactional_id).collect::<Vec<_>>(), ["V2"]);
    producer.end(&cluster, false);
    cluster.assert_healthy();
}

/// A proxy holds back a commit until the client has retried it, and has begun its next transaction.
#[test]
fn a_delayed_commit_does_not_end_the_next_transaction() {
    let cluster = three("");
    create(&cluster, TOPIC, 1, 3, &[]);
    let mut producer = Producer::begin(&cluster, Protocol::V1, "delayed", TOPIC);
    producer.write(&cluster, 1, "committed");
    let node = coordinator(&cluster, TRANSACTION, &producer.id).expect("it was there");
    let mut abandoned = Connection::open(cluster.node(node).kafka[0]).expect("it listens");
    abandoned.call(0, &ListTransactionsRequest::default()).expect("the connection is accepted");
    let delayed = producer.end_request(true);
    producer.end(&cluster, true);

    producer.write(&cluster, 1, "aborted");
    assert!(abandoned.call(3, &delayed).is_err(), "the connection is closed");
    producer.end(&cluster, false);
    assert_eq!(committed(&cluster, TOPIC), ["committed"]);

    // A client with a pool of connections keeps using the older one.
    let mut pooled = Connection::open(cluster.node(node).kafka[0]).expect("it listens");
    pooled.call(0, &ListTransactionsRequest::default()).expect("the connection is accepted");
    producer.write(&cluster, 1, "pooled");
    pooled.call(0, &ListTransactionsRequest::default()).expect("it answers");
    assert_eq!(pooled.call(3, &producer.end_request(true)).expect("it answers").error_code, 0);
}
