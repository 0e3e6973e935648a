//! The main path of the `transactional` scenarios.

use std::time::Instant;

use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::fixtures::transactional_producer::{
    Producer, Protocol, TRANSACTION, coordinator, count_committed, is_retriable,
};
use vltava_tests::kafka::Connection;

const TOPIC: &str = "payments";
const PARTITIONS: i32 = 2;

/// With Kafka's transaction protocol version 2, a producer begins its next transaction as soon as the last
/// one is decided, while its markers are still in flight.
#[test]
fn a_transaction_follows_another_at_once() {
    let cluster = three("");
    create(&cluster, TOPIC, PARTITIONS as u32, 3, &[]);
    wait_in_sync(&cluster, TOPIC, PARTITIONS as u32, 3);
    let mut producer = Producer::begin(&cluster, Protocol::V2, "hasty", TOPIC);
    let node = coordinator(&cluster, TRANSACTION, "hasty").expect("it has just answered");
    let mut ends = Connection::open(cluster.node(node).kafka[0]).expect("it listens");
    let leaders = (0..PARTITIONS).map(|index| cluster.leader(TOPIC, index as usize));
    let mut leaders: Vec<_> =
        leaders.map(|node| Connection::open(cluster.node(node).kafka[0]).expect("it listens")).collect();
    let count = 100;
    for number in 0..count {
        let value = format!("transaction {number}");
        for (index, leader) in leaders.iter_mut().enumerate() {
            let (request, deadline) = (producer.request(index as i32, 0, &value), Instant::now() + RECOVERY);
            let code = loop {
                let answer = leader.call(12, &request).expect("it answers");
                match answer.responses[0].partition_responses[0].error_code {
                    passing if is_retriable(passing) && Instant::now() < deadline => {}
                    code => break code,
                }
            };
            assert_eq!(code, 0, "{value} in partition {index}\n{}", cluster.logs());
        }
        let answer = ends.call(5, &producer.end_request(true)).expect("it answers");
        assert_eq!(answer.error_code, 0, "{value}\n{}", cluster.logs());
        producer.identity = (answer.producer_id, answer.producer_epoch);
    }
    let all = (0..count).map(|number| (format!("transaction {number}"), PARTITIONS as usize));
    assert_eq!(count_committed(&cluster, TOPIC), all.collect());
}
