//! The main path of the `grpc_transactions` scenarios.

use tokio::runtime::Runtime;
use vltava_client::{Admin, Client, Consumer, ConsumerOptions, Record, Subscription, TransactionError};
use vltava_tests::fixtures::grpc_transactions::{INVOICES, NAME, ORDERS, PARTITIONS, producer, revive};
use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::fixtures::transactional_producer::{GROUP, TRANSACTION, coordinator, count_committed};
use vltava_tests::wait;

/// Each record is processed exactly once, despite aborts and the loss of transaction and group coordinators.
#[test]
fn offsets_and_records_commit_atomically() {
    let mut cluster = three("offsets.topic.num.partitions = 2\ntransaction.state.log.num.partitions = 2\n");
    for topic in [ORDERS, INVOICES] {
        create(&cluster, topic, PARTITIONS, 3, &[]);
        wait_in_sync(&cluster, topic, PARTITIONS, 3);
    }
    let orders: Vec<_> = (0..120).map(|number| format!("order {number}")).collect();
    cluster.cli_with(&["produce", ORDERS], orders.join("\n").as_bytes()).ok();
    let runtime = Runtime::new().expect("threads can be started");
    let _entered = runtime.enter();
    let mut producer = producer(&cluster, &runtime);
    let client = Client::connect(&cluster.servers()).expect("the addresses are sound");
    let options = ConsumerOptions { max_poll_records: 10, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(client.clone(), options);
    consumer.subscribe(Subscription::new(NAME, [ORDERS]).manual_commits()).expect("it has no partitions");

    let (mut processed, mut round) = (0, 0);
    while processed < orders.len() {
        let begun = runtime.block_on(producer.begin_with(&mut consumer));
        let mut transaction = begun.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
        let read = runtime.block_on(transaction.poll(RECOVERY)).expect("it is a member");
        assert!(!read.is_empty(), "{processed} were processed\n{}", cluster.logs());
        let count = read.len();
        for order in read {
            let value = order.value.expect("it has one");
            let invoice = Record::new(INVOICES).value([&b"invoice for "[..], &value[..]].concat());
            runtime.block_on(transaction.send(invoice)).expect("there is room");
        }
        round += 1;
        let killed = match round {
            4 => coordinator(&cluster, GROUP, NAME).ok(),
            7 => coordinator(&cluster, TRANSACTION, NAME).ok(),
            _ => None,
        };
        killed.into_iter().for_each(|node| cluster.kill(node));
        if round % 3 == 2 {
            drop(transaction);
        } else {
            match runtime.block_on(transaction.commit()) {
                Ok(()) => processed += count,
                Err(TransactionError::Aborted(why)) => eprintln!("once more: {why}"),
                Err(error) => panic!("{error}\n{}", cluster.logs()),
            }
        }
        killed.into_iter().for_each(|node| revive(&mut cluster, node, &[ORDERS, INVOICES]));
    }
    let invoices = orders.iter().map(|order| (format!("invoice for {order}"), 1)).collect();
    assert_eq!(count_committed(&cluster, INVOICES), invoices, "{}", cluster.logs());

    // The group's next member has nothing left to read.
    runtime.block_on(consumer.close()).expect("there is nothing to commit");
    let admin = Admin::new(client);
    let settled = wait::until("the group's offsets", RECOVERY, || {
        let described = runtime.block_on(admin.describe_group(NAME)).map_err(|error| error.to_string())?;
        let committed = described.partitions.iter().filter_map(|partition| partition.committed_offset);
        if committed.sum::<u64>() == orders.len() as u64 { Ok(()) } else { Err(format!("{described:?}")) }
    });
    settled.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    cluster.assert_healthy();
}
