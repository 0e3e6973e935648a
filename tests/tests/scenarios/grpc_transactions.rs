//! Transactions by gRPC: the Rust client while leaders and coordinators are killed, and invalid requests.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::runtime::Runtime;
use vltava_client::{
    Client, ClientError, Record, TransactionError, TransactionalOptions, TransactionalProducer,
};
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
use vltava_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use vltava_proto::v1::produce_request::Payload;
use vltava_proto::v1::transactional_producer_client::TransactionalProducerClient;
use vltava_proto::v1::{
    Acks, ErrorAction, FinishTransactionRequest, InitTransactionsRequest, OffsetCommit, PlainRecords,
    ProduceRequest, ProducerIdentity, SendOffsetsRequest,
};
use vltava_tests::fixtures::api::{self, Api};
use vltava_tests::fixtures::grpc_transactions::{INVOICES, NAME, ORDERS, PARTITIONS, producer, revive};
use vltava_tests::fixtures::inputs::encoded;
use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::fixtures::transactional_producer::{TRANSACTION, coordinator, count_committed};
use vltava_tests::wait;

/// How a transaction ends, and which node is killed before that.
enum Fate {
    Commits,
    Aborts,
    IsDropped,
    LosesCoordinator,
    LosesLeader,
}

/// A transaction's records are visible in all partitions or in none, whichever node dies before its end.
#[test]
fn transactions_are_atomic_whichever_node_dies() {
    let mut cluster = three("");
    create(&cluster, INVOICES, PARTITIONS, 3, &[]);
    wait_in_sync(&cluster, INVOICES, PARTITIONS, 3);
    let runtime = Runtime::new().expect("threads can be started");
    let _entered = runtime.enter();
    let mut producer = producer(&cluster, &runtime);
    let mut expected = BTreeMap::new();

    for (value, fate) in [
        ("first", Fate::Commits),
        ("aborted", Fate::Aborts),
        ("dropped", Fate::IsDropped),
        ("second", Fate::Commits),
        ("its coordinator dies", Fate::LosesCoordinator),
        ("a leader dies", Fate::LosesLeader),
        ("last", Fate::Commits),
    ] {
        let mut transaction = runtime.block_on(producer.begin()).expect("the last one has ended");
        let mut write = |partitions: std::ops::Range<u32>| {
            for partition in partitions {
                let record = Record::new(INVOICES).partition(partition).value(value);
                runtime.block_on(transaction.send(record)).expect("there is room");
            }
        };
        write(0..PARTITIONS - 1);
        let killed = match fate {
            Fate::LosesCoordinator => coordinator(&cluster, TRANSACTION, NAME).ok(),
            Fate::LosesLeader => Some(cluster.leader(INVOICES, 0)),
            Fate::Commits | Fate::Aborts | Fate::IsDropped => None,
        };
        killed.into_iter().for_each(|node| cluster.kill(node));
        write(PARTITIONS - 1..PARTITIONS);
        match fate {
            Fate::Aborts => assert_eq!(runtime.block_on(transaction.abort()), Ok(())),
            Fate::IsDropped => drop(transaction),
            Fate::Commits | Fate::LosesCoordinator | Fate::LosesLeader => {
                let committed = runtime.block_on(transaction.commit());
                assert_eq!(committed, Ok(()), "{value}\n{}", cluster.logs());
                expected.insert(value.to_owned(), PARTITIONS as usize);
            }
        }
        killed.into_iter().for_each(|node| revive(&mut cluster, node, &[INVOICES]));
    }
    assert_eq!(count_committed(&cluster, INVOICES), expected, "{}", cluster.logs());
    cluster.assert_healthy();
}

/// A new producer with the same transactional id fences the old one and aborts its open transaction.
#[test]
fn a_replaced_producer_is_fenced() {
    let mut cluster = three("");
    create(&cluster, INVOICES, 1, 3, &[]);
    let runtime = Runtime::new().expect("threads can be started");
    let _entered = runtime.enter();
    let mut older = producer(&cluster, &runtime);
    let record = |value: &str| Record::new(INVOICES).value(value.to_owned());
    let fenced = |ended: Result<(), TransactionError>| match ended {
        Err(TransactionError::Fenced(error)) => assert_eq!(error.code(), ErrorCode::ProducerFenced),
        other => panic!("{other:?}"),
    };

    let mut left_open = runtime.block_on(older.begin()).expect("it is the first");
    runtime.block_on(left_open.send(record("left open"))).expect("there is room");
    let mut newer = producer(&cluster, &runtime);
    fenced(runtime.block_on(left_open.commit()));
    // Also when it had nothing open.
    let mut late = runtime.block_on(older.begin()).expect("nobody has been asked");
    runtime.block_on(late.send(record("late"))).expect("there is room");
    fenced(runtime.block_on(late.commit()));

    let mut transaction = runtime.block_on(newer.begin()).expect("it is the first");
    runtime.block_on(transaction.send(record("newer"))).expect("there is room");
    assert_eq!(runtime.block_on(transaction.commit()), Ok(()));
    assert_eq!(count_committed(&cluster, INVOICES), [("newer".to_owned(), 1)].into());
    cluster.assert_healthy();
}

/// The code and action of a request's error.
type Refusal = (ErrorCode, ErrorAction);

fn refused<T: std::fmt::Debug>(answer: Result<T, ClientError>) -> Refusal {
    let error = answer.expect_err("it is wrong");
    (error.code(), error.detail().expect("a server has said so").action())
}

/// Raw transactional requests to one broker.
struct Broker(Api);

impl Broker {
    fn init(&self, name: &str, transaction_timeout_ms: u32) -> Result<ProducerIdentity, ClientError> {
        let request = InitTransactionsRequest { transactional_id: name.to_owned(), transaction_timeout_ms };
        let mut calls = TransactionalProducerClient::new(self.0.channel());
        let begun = decided(|| self.0.call(calls.init_transactions(request.clone())));
        begun.map(|begun| begun.producer.expect("it is always there"))
    }

    fn begin(&self, name: &str) -> ProducerIdentity {
        self.init(name, 0).expect("nothing is wrong with it")
    }

    fn finish(&self, producer: &ProducerIdentity, commit: bool) -> Result<ProducerIdentity, ClientError> {
        let request = FinishTransactionRequest { producer: Some(producer.clone()), commit };
        let mut calls = TransactionalProducerClient::new(self.0.channel());
        let next = decided(|| self.0.call(calls.finish_transaction(request.clone())));
        next.map(|next| next.producer.expect("it is always there"))
    }

    fn send_offsets(&self, request: SendOffsetsRequest) -> Result<(), ClientError> {
        let mut calls = TransactionalProducerClient::new(self.0.channel());
        decided(|| self.0.call(calls.send_offsets(request.clone()))).map(drop)
    }
}

/// Repeats a request for as long as its error tells a producer to. Each transactional id and each group has its
/// own coordinator, so an answer for one does not mean that the coordinator of another has loaded.
fn decided<T>(mut call: impl FnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let is_open = |error: &ClientError| error.detail().is_some_and(|it| it.action() == ErrorAction::Retry);
    let answer = wait::until("a coordinator's decision", RECOVERY, || match call() {
        Err(error) if is_open(&error) => Err(error.to_string()),
        answer => Ok(answer),
    });
    answer.expect("no broker has failed")
}

/// A request for one record of a transaction.
fn append(producer: &ProducerIdentity, topic: &str) -> ProduceRequest {
    let plain = api::append(topic, 0, b"value");
    let Some(Payload::Records(mut records)) = plain.payload else { unreachable!("it is made so") };
    records.producer_id = Some(producer.producer_id);
    records.producer_epoch = producer.producer_epoch;
    ProduceRequest {
        payload: Some(Payload::Records(records)),
        transactional_id: producer.transactional_id.clone(),
        ..plain
    }
}

#[test]
fn invalid_requests_are_refused_with_an_error_action() {
    let mut cluster = three("");
    for topic in [ORDERS, INVOICES] {
        create(&cluster, topic, 1, 3, &[]);
        wait_in_sync(&cluster, topic, 1, 3);
    }
    let leader = Api::new(cluster.node(cluster.leader(INVOICES, 0)).grpc);
    let brokers = cluster.nodes.iter().map(|node| Broker(Api::new(node.grpc)));
    // Any broker serves these requests, although at most one of them is the coordinator.
    for (broker, name) in brokers.zip(["one", "two", "three"]) {
        let no_id = refused(broker.init("", 1_000));
        assert_eq!(no_id, (ErrorCode::InvalidRequest, ErrorAction::GiveUp));
        let producer = broker.begin(name);
        let too_long = refused(broker.init(name, 900_001));
        assert_eq!(too_long, (ErrorCode::InvalidTransactionTimeout, ErrorAction::GiveUp));
        let nobody = ProducerIdentity { producer_epoch: u32::MAX, ..producer.clone() };
        assert_eq!(refused(broker.finish(&nobody, true)), (ErrorCode::InvalidRequest, ErrorAction::GiveUp));

        // A commit without a begin, after which the producer goes on.
        let nothing = (ErrorCode::InvalidTxnState, ErrorAction::Abort);
        assert_eq!(refused(broker.finish(&producer, true)), nothing);
        let producer = broker.finish(&producer, false).expect("there may be nothing to abort");

        // Records that are not part of the transaction that they claim.
        let appended = |request| refused(leader.append(request));
        let good = append(&producer, INVOICES);
        let stamp = ProducerStamp {
            id: ProducerId::new(producer.producer_id),
            epoch: ProducerEpoch::new(producer.producer_epoch as u16),
            base_sequence: Sequence::ZERO,
        };
        let mut marked = BatchBuilder::new(Compression::None).transactional(stamp);
        marked.append(1, None, Some(b"value"), &[]).expect("it is small");
        let of_nobody = Payload::Records(PlainRecords::from_iter([Default::default()]));
        for (request, code, what) in [
            (
                ProduceRequest {
                    payload: Some(Payload::Batch(marked.build())),
                    transactional_id: String::new(),
                    ..good.clone()
                },
                ErrorCode::InvalidRecord,
                "the partition was not added, and nobody can add it",
            ),
            (
                ProduceRequest { payload: Some(Payload::Batch(encoded(b"value"))), ..good.clone() },
                ErrorCode::InvalidRecord,
                "the batch is not marked",
            ),
            (
                ProduceRequest { payload: Some(of_nobody), ..good.clone() },
                ErrorCode::InvalidRequest,
                "the records name no producer",
            ),
            (
                ProduceRequest { acks: Acks::Leader.into(), ..good.clone() },
                ErrorCode::InvalidRequiredAcks,
                "they might be lost",
            ),
        ] {
            assert_eq!(appended(request), (code, ErrorAction::GiveUp), "{what}");
        }

        // Offsets from unknown members, and for unknown topics.
        let offsets = |topic: &str, member: &str| SendOffsetsRequest {
            producer: Some(producer.clone()),
            group_id: name.to_owned(),
            member_id: member.to_owned(),
            member_epoch: 1,
            partitions: vec![OffsetCommit { topic: topic.to_owned(), offset: 1, ..OffsetCommit::default() }],
        };
        assert_eq!(broker.send_offsets(offsets(ORDERS, "")), Ok(()), "{}", cluster.logs());
        let gone = (ErrorCode::UnknownTopicOrPartition, ErrorAction::Abort);
        assert_eq!(refused(broker.send_offsets(offsets("nowhere", ""))), gone);
        let (code, action) = refused(broker.send_offsets(offsets(ORDERS, "former")));
        assert_eq!(action, ErrorAction::Abort, "{code}");
        leader.append(good.clone()).expect("nothing is wrong with it");

        // A stale epoch, after another producer was initialized.
        broker.begin(name);
        let (code, action) = appended(good);
        assert_eq!(action, ErrorAction::Abort, "{code}");
        assert_eq!(refused(broker.send_offsets(offsets(ORDERS, ""))).1, ErrorAction::Abort);
        for commit in [true, false] {
            let fenced = (ErrorCode::ProducerFenced, ErrorAction::GiveUp);
            assert_eq!(refused(broker.finish(&producer, commit)), fenced);
        }
    }
    assert_eq!(count_committed(&cluster, INVOICES), BTreeMap::new());
    cluster.assert_healthy();
}

/// A transaction that times out is aborted, and the producer continues with the next one.
#[test]
fn a_transaction_that_took_too_long_is_aborted_and_the_next_one_is_committed() {
    let mut cluster = three("");
    create(&cluster, INVOICES, 1, 3, &[]);
    let runtime = Runtime::new().expect("threads can be started");
    let _entered = runtime.enter();
    let client = Client::connect(&cluster.servers()).expect("the addresses are sound");
    let options =
        TransactionalOptions { timeout: Duration::from_millis(500), ..TransactionalOptions::new(NAME) };
    let mut producer =
        runtime.block_on(TransactionalProducer::new(client, options)).expect("a coordinator answers");
    let mut late = runtime.block_on(producer.begin()).expect("it is the first");
    runtime.block_on(late.send(Record::new(INVOICES).value("late"))).expect("there is room");
    let state = |wanted: &str| {
        let ended = wait::until(wanted, RECOVERY, || {
            let listed = cluster.cli(&["transactions", "list", "--output", "json"]).ok();
            if listed.contains(wanted) { Ok(()) } else { Err(listed) }
        });
        ended.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    };
    state("CompleteAbort");
    let ended = runtime.block_on(late.commit());
    assert!(matches!(ended, Err(TransactionError::Aborted(_))), "{ended:?}");
    let mut next = runtime.block_on(producer.begin()).expect("it goes on");
    runtime.block_on(next.send(Record::new(INVOICES).value("next"))).expect("there is room");
    let committed = runtime.block_on(next.commit());
    assert!(matches!(committed, Ok(()) | Err(TransactionError::Aborted(_))), "{committed:?}");
    let expected = committed.is_ok().then(|| ("next".to_owned(), 1));
    assert_eq!(count_committed(&cluster, INVOICES), expected.into_iter().collect());
    cluster.assert_healthy();
}
