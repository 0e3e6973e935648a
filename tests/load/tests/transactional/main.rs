//! Transactional clients against a mock broker with faults: what they retry, when they abort, and when they
//! give up; and that their histories pass, or show the broker's bugs.

mod broker;
mod state;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_history::event::{Outcome, PartitionRef, Retention};
use vltava_history::keys::KeyValue;
use vltava_history::{Judgement, Verdict, ViolationKind};
use vltava_kafka::ApiKey;
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_load::cluster::Cluster;
use vltava_load::committed::Isolation;
use vltava_load::connection::Connection;
use vltava_load::transactional::{PartitionRecords, TransactionalProducer, Version};
use vltava_load::workload::BurstOptions;
use vltava_load::workload::kafka::{PROCESSORS, process, read_to_end, read_transactions_to_end, transact};
use vltava_load::{Endpoints, RealTimeHarness, RequestError, Run, Security, Topic, TopicUse};
use vltava_model::{ErrorCode, Offset, TopicId};

use broker::{Broker, Fault};
use state::{Bug, PARTITIONS, TOPICS};

const BURSTS: BurstOptions = BurstOptions {
    pause_max: Duration::from_millis(3),
    records_max: 5,
    delivery_timeout: Duration::from_secs(10),
};

/// With this seed the processor starts soon, before producers have written much.
const SEED: u64 = 4;

/// A run against one broker, with both topics.
struct Fixture {
    harness: Arc<RealTimeHarness>,
    run: Run,
}

impl Fixture {
    fn new(servers: &str, ids: [TopicId; 2]) -> Self {
        let harness = RealTimeHarness::new("transactions");
        let endpoints = Endpoints { kafka: servers.to_owned(), ..Endpoints::default() };
        let run = Run::new(harness.clone(), endpoints, SEED);
        for ((name, _), id) in TOPICS.into_iter().zip(ids) {
            run.add_topic(name, id, PARTITIONS as u32, Retention::Everything, TopicUse::Reserved);
        }
        Self { harness, run }
    }

    fn with_mock(broker: &Broker) -> Self {
        Self::new(&broker.address, TOPICS.map(|(_, id)| TopicId::new(id)))
    }

    /// Runs two producers, and optionally a processor, until `is_done`.
    async fn run_until(&self, version: Version, has_processor: bool, is_done: impl Fn() -> bool) {
        let run = self.run.with_own_stop();
        let mut clients = tokio::task::JoinSet::new();
        for number in 0..2 {
            clients.spawn(transact(run.clone(), format!("producer {number} {version:?}"), version, BURSTS));
        }
        if has_processor {
            clients.spawn(process(
                run.clone(),
                format!("loop {version:?}"),
                version,
                BURSTS.delivery_timeout,
            ));
        }
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is_done() {
            assert!(Instant::now() < deadline, "clients make no progress");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        run.stop();
        clients.join_all().await;
    }

    /// Reads everything and checks the history. Also returns the violations that clients reported.
    async fn read_and_check(&self) -> (Verdict, Vec<String>) {
        let deadline = Instant::now() + Duration::from_secs(60);
        let topics = self.run.topics();
        for topic in &topics {
            read_to_end(&self.run, topic, Isolation::ReadUncommitted, deadline).await;
        }
        read_transactions_to_end(&self.run, &topics, deadline).await;
        self.check()
    }

    fn check(&self) -> (Verdict, Vec<String>) {
        (self.harness.history.check(self.run.now()).0, self.harness.history.reported())
    }
}

/// Runs producers and a processor against a broker with this bug and these faults.
async fn run(version: Version, bug: Option<Bug>, faults: &[(ApiKey, Fault)]) -> (Verdict, Vec<String>) {
    let broker = Broker::start().await;
    let fixture = Fixture::with_mock(&broker);
    broker.state.lock().expect("the lock is not poisoned").bug = bug;
    faults.iter().for_each(|(key, fault)| broker.fail(*key, *fault));
    let is_done = || fixture.run.commits(PROCESSORS.id) >= 15 && broker.faults_left() == 0;
    fixture.run_until(version, true, is_done).await;
    broker.state.lock().expect("the lock is not poisoned").abort_all();
    fixture.read_and_check().await
}

/// Runs both versions against a real broker at `VLTAVA_SERVERS`. It must have the empty topics `payments` and
/// `receipts`, with three partitions each.
async fn run_against_real_broker(has_processor: bool) {
    let servers = std::env::var("VLTAVA_SERVERS").expect("HOST:PORT of a broker");
    let connection = Connection::open(&servers, "test", &Security::default()).await.expect("it listens");
    let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let response = connection.call(12, &request).await.expect("the broker responds");
    let ids = TOPICS.map(|(name, _)| {
        let found = response.topics.iter().find(|topic| topic.name.as_deref() == Some(name));
        TopicId::from_slice(&found.expect("it has the topic").topic_id).expect("it is an id")
    });
    let fixture = Fixture::new(&servers, ids);
    for (version, round) in [(Version::V1, 1), (Version::V2, 2)] {
        let is_done = || {
            let has_committed = !has_processor || fixture.run.commits(PROCESSORS.id) >= 50 * round;
            has_committed && fixture.run.acked() >= 2_000 * round
        };
        fixture.run_until(version, has_processor, is_done).await;
    }
    let (verdict, reported) = fixture.read_and_check().await;
    println!("{}", vltava_history::report::summary(&verdict));
    assert_eq!((verdict.judgement(), reported), (Judgement::Pass, Vec::new()));
}

#[tokio::test]
#[ignore = "needs a broker"]
async fn a_real_broker_keeps_transactions_atomic() {
    run_against_real_broker(false).await;
}

#[tokio::test]
#[ignore = "needs a broker"]
async fn a_real_broker_keeps_offsets_with_results() {
    run_against_real_broker(true).await;
}

#[tokio::test]
async fn histories_of_a_correct_broker_pass() {
    for version in [Version::V1, Version::V2] {
        let mut faults = Vec::new();
        for key in [ApiKey::Produce, ApiKey::EndTxn, ApiKey::TxnOffsetCommit, ApiKey::InitProducerId] {
            faults.push((key, Fault::LoseResponse));
            faults.push((key, Fault::LoseRequest));
            faults.push((key, Fault::Refuse(ErrorCode::CoordinatorLoadInProgress)));
        }
        faults.push((ApiKey::Produce, Fault::Refuse(ErrorCode::TransactionAbortable)));
        faults.push((ApiKey::TxnOffsetCommit, Fault::Refuse(ErrorCode::IllegalGeneration)));
        let (verdict, reported) = run(version, None, &faults).await;
        assert_eq!(verdict.judgement(), Judgement::Pass, "{version:?}: {:#?}", verdict.violations);
        assert_eq!(reported, [""; 0]);
        let counts = verdict.counts;
        assert!(counts.committed > 20 && counts.aborted > 3 && counts.delivered > 40, "{counts:?}");
    }
}

#[tokio::test]
async fn invalid_responses_are_reported() {
    for key in [ApiKey::FindCoordinator, ApiKey::InitProducerId, ApiKey::Produce, ApiKey::EndTxn] {
        let broker = Broker::start().await;
        let fixture = Fixture::with_mock(&broker);
        broker.fail(key, Fault::WrongCorrelationId);
        fixture.run_until(Version::V2, false, || broker.faults_left() == 0).await;
        let reported = fixture.harness.history.reported();
        assert!(reported.iter().any(|violation| violation.contains(key.name())), "{key:?}: {reported:?}");
    }
}

#[tokio::test]
async fn histories_show_a_brokers_bugs() {
    let bugs = [
        (Bug::TearsCommits, ViolationKind::TornTransaction),
        (Bug::HidesAborts, ViolationKind::AbortedRead),
        (Bug::ForgetsOffsets, ViolationKind::ResultsWithoutOffsets),
    ];
    for (bug, kind) in bugs {
        let (verdict, _) = run(Version::V2, Some(bug), &[]).await;
        assert!(verdict.violations.count(kind) > 0, "{bug:?}: {:?}", verdict.violations);
    }
}

#[tokio::test]
async fn a_transaction_that_never_ends_is_found() {
    let broker = Broker::start().await;
    let fixture = Fixture::with_mock(&broker);
    let payments = fixture.run.topics().remove(0);
    let mut producer = producer_in_transaction(&broker, Version::V2).await;
    write(&mut producer).await.0.expect("it is written");
    assert_eq!(producer.end(true, soon()).await, Ok(()));
    producer.begin(soon()).await.expect("the next transaction begins");
    write(&mut producer).await.0.expect("it is written");
    read_to_end(&fixture.run, &payments, Isolation::ReadUncommitted, soon()).await;
    read_to_end(&fixture.run, &payments, Isolation::ReadCommitted, Instant::now()).await;
    let (verdict, reported) = fixture.check();
    assert_eq!(reported, [""; 0]);
    assert_eq!(verdict.violations.count(ViolationKind::StuckStableOffset), 1);
}

/// A producer that has begun a transaction.
async fn producer_in_transaction(broker: &Broker, version: Version) -> TransactionalProducer {
    let cluster = Cluster::new("me", &broker.address);
    let mut producer = TransactionalProducer::new(cluster, "billing", version);
    producer.begin(soon()).await.expect("it can begin");
    producer
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

/// Writes a record to the first partition.
async fn write(producer: &mut TransactionalProducer) -> (Result<(), RequestError>, Outcome<Option<Offset>>) {
    let name = TOPICS[0].0.to_owned();
    let id = TopicId::new(TOPICS[0].1);
    let topic = Topic { name, id, partitions: vec![PartitionRef::new(0)] };
    let records = vec![KeyValue { key: None, value: Some(b"x".to_vec()) }];
    let mut recorded = Outcome::Unknown("no outcome".to_owned());
    let parts = vec![PartitionRecords { topic, index: 0, records }];
    let written = producer.write(parts, soon(), |_, outcome| recorded = outcome).await;
    (written, recorded)
}

#[tokio::test]
async fn retriable_errors_are_retried_without_duplicates() {
    for version in [Version::V1, Version::V2] {
        let broker = Broker::start().await;
        let mut producer = producer_in_transaction(&broker, version).await;
        let lost = [Fault::LoseResponse, Fault::LoseRequest, Fault::Refuse(ErrorCode::NotLeaderOrFollower)];
        lost.into_iter().for_each(|fault| broker.fail(ApiKey::Produce, fault));
        assert_eq!(write(&mut producer).await, (Ok(()), Outcome::Ok(Some(Offset::ZERO))), "{version:?}");
        assert_eq!(write(&mut producer).await.1, Outcome::Ok(Some(Offset::new(1))));
        broker.fail(ApiKey::EndTxn, Fault::LoseResponse);
        broker.fail(ApiKey::EndTxn, Fault::Refuse(ErrorCode::ConcurrentTransactions));
        assert_eq!(producer.end(true, soon()).await, Ok(()));
        producer.begin(soon()).await.expect("the next transaction begins");
        // After two records and a marker.
        assert_eq!(write(&mut producer).await.1, Outcome::Ok(Some(Offset::new(3))));
        assert_eq!((producer.end(true, soon()).await, broker.faults_left()), (Ok(()), 0));
        let calls = broker.calls.lock().expect("the lock is not poisoned").clone();
        let adds_partition = calls.iter().any(|(key, _)| *key == ApiKey::AddPartitionsToTxn.number());
        assert_eq!(adds_partition, version == Version::V1);
    }
}

#[tokio::test]
async fn a_fatal_error_aborts_and_the_next_transaction_works() {
    for version in [Version::V1, Version::V2] {
        let broker = Broker::start().await;
        let mut producer = producer_in_transaction(&broker, version).await;
        write(&mut producer).await.0.expect("it is written");
        broker.fail(ApiKey::Produce, Fault::Refuse(ErrorCode::InvalidTxnState));
        let (written, recorded) = write(&mut producer).await;
        assert_eq!(written, Err(RequestError::Refused(ErrorCode::InvalidTxnState)));
        assert!(matches!(recorded, Outcome::Failed(_)), "{recorded:?}");
        assert_eq!((producer.end(false, soon()).await, producer.is_fenced()), (Ok(()), false));
        producer.begin(soon()).await.expect("the next transaction begins");
        assert_eq!(write(&mut producer).await.1, Outcome::Ok(Some(Offset::new(2))), "{version:?}");
        assert_eq!(producer.end(true, soon()).await, Ok(()));
    }
}

#[tokio::test]
async fn a_fenced_producer_gives_up() {
    for version in [Version::V1, Version::V2] {
        let broker = Broker::start().await;
        let mut old = producer_in_transaction(&broker, version).await;
        write(&mut old).await.0.expect("it is written");
        let mut new = producer_in_transaction(&broker, version).await;
        assert!(matches!(old.end(true, soon()).await, Err((RequestError::Refused(_), false))));
        assert!(old.is_fenced());
        write(&mut new).await.0.expect("it is written");
        assert_eq!(new.end(true, soon()).await, Ok(()));
    }
}
