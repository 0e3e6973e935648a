//! The main path of the `mirror_records` scenarios.

use vltava_model::batch::TransactionResult;
use vltava_tests::fixtures::mirror_records::Fixture;

#[test]
fn every_shape_of_log_is_copied_and_read_only_until_a_failover() {
    let mut fixture = Fixture::start(1, false, "");
    let topics = ["orders", "transactions", "late-start", "large", "compacted"];
    fixture.create_topics(&topics[..4]);
    {
        let mut state = fixture.source.state();
        let log = state.log("transactions", 0);
        for result in [TransactionResult::Abort, TransactionResult::Commit] {
            log.produce_in_transaction(3);
            log.produce(1);
            log.end_transaction(result);
        }
        log.produce_in_transaction(2);
        let log = state.log("late-start", 0);
        log.end = 1 << 33;
        log.start = log.end + 2;
        log.produce(5);
        // strimzi-kafka-operator#11037: above max.message.bytes, the size of a fetch, and the memory budget.
        state.log("large", 0).produce_bytes(33 << 20);
        state.create("compacted", 1, &[("cleanup.policy", "compact")]);
        let log = state.log("compacted", 0);
        (0..20).for_each(|_| log.produce(2));
        // redpanda#2316.
        log.end += 1 << 32;
        log.produce(3);
        log.compact();
    }
    fixture.run("mirror create old --topics .*");
    fixture.wait_for_metric("lag_offsets", Some(2));
    topics.iter().for_each(|topic| fixture.wait_until_equal(topic));
    fixture.wait_for_metric("missed_offsets_total", Some(0));
    fixture.source.state().log("transactions", 0).end_transaction(TransactionResult::Abort);
    fixture.wait_until_equal("transactions");

    fixture.assert_refused("produce orders", "vltava mirror promote old");
    fixture.assert_refused("topics delete-records orders --partition 0 --before-offset 1", "read-only");
    fixture.assert_refused("topics alter orders --partitions 2", "add the partitions at the source");

    let store = fixture.cluster.scratch().join("backups");
    std::fs::create_dir(&store).unwrap();
    fixture.run(&format!("backup create --to {} --topic transactions", store.display()));
    fixture.run(&format!("backup restore --from {} --topic transactions --as restored", store.display()));
    let restored = fixture.read("restored", 0);
    fixture.source.state().log("transactions", 0).check_complete(&restored, false).unwrap();
    fixture.run("produce restored");

    fixture.run("topics delete orders --yes");
    fixture.run("topics undelete orders");
    fixture.wait_for_state("orders", "paused", "restored");
    assert_eq!(fixture.run("mirror resume old"), "1 topic resumed: orders.\n");
    fixture.source.state().log("orders", 0).produce(1);
    fixture.wait_until_equal("orders");

    fixture.run("mirror failover old --yes");
    fixture.source.state().log("orders", 0).produce(5);
    fixture.run("produce orders");
    assert_eq!(fixture.read("orders", 0).offsets, 0..12);
    fixture.cluster.assert_healthy();
}
