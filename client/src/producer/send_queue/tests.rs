//! Outcomes, numbers and retries of batches, without a connection.

use std::time::Duration;

use vltava_proto::v1::ProducerIdentity;

use super::super::accumulator::Waiting;
use super::super::{Delivery, Record};
use super::*;

#[test]
fn a_refusal_after_an_earlier_attempt_leaves_the_outcome_open() {
    let refusal = ClientError::new(ErrorCode::InvalidTimestamp, "too far ahead");
    assert_eq!(told(&refusal, false).code(), ErrorCode::InvalidTimestamp);
    let open = told(&refusal, true);
    assert_eq!(open.code(), ErrorCode::RequestTimedOut);
    assert!(open.to_string().contains("too far ahead"), "{open}");
}

fn outstanding() -> Outstanding {
    let (client, options) = (Client::connect("127.0.0.1:1").unwrap(), Arc::new(ProducerOptions::default()));
    let accumulator = Arc::new(Accumulator::new(options.clone()));
    let mut made = Outstanding::new(client, options, "t".into(), PartitionIndex::new(3), accumulator);
    made.identify(ProducerId::new(5));
    made
}

/// A record that was handed over, alone in a batch that is under way, and its outcome.
fn under_way(all: &mut Outstanding, again: bool) -> Delivery {
    let (tell, outcome) = tokio::sync::oneshot::channel();
    let room = Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned().unwrap();
    let record = Record::new("t").value("v");
    assert!(all.accumulator.append(&record, Waiting::Delivery(tell), room).is_ok());
    all.accumulator.flush();
    let Next::Batch(ready) = all.accumulator.next() else { panic!("a batch is ready") };
    let mut batch = Batch { sent: true, again, ..Batch::new(ready) };
    all.encode(&mut batch);
    all.under_way.push_back(batch);
    Delivery { outcome }
}

#[tokio::test]
async fn a_duplicate_whose_place_is_forgotten_is_written_at_no_known_offset() {
    let mut all = outstanding();
    let outcome = under_way(&mut all, true);
    let duplicate = ClientError::new(ErrorCode::DuplicateSequenceNumber, "older than what is remembered");
    all.bring_back(&Trouble::Refused(duplicate));
    let written = outcome.await.unwrap();
    assert_eq!((written.partition, written.offset), (PartitionIndex::new(3), None));
    assert!(all.queue.is_empty());
}

#[tokio::test]
async fn an_answer_out_of_turn_renumbers_nothing() {
    let mut all = outstanding();
    let _outcome = under_way(&mut all, false);
    let error = vltava_proto::status::detail(ErrorCode::OutOfOrderSequenceNumber, "it leaves a gap");
    for correlation_id in [1, 0] {
        let answer = ProduceResponse { correlation_id, error: Some(error.clone()), ..Default::default() };
        let trouble = all.take(answer).unwrap_err();
        let is_own = correlation_id == 0;
        assert_eq!(matches!(trouble, Trouble::Refused(_)), is_own);
        all.bring_back(&trouble);
        let batch = all.queue.pop_front().unwrap();
        assert_eq!(batch.is_numbered && batch.sent, !is_own);
        all.under_way.push_back(batch);
    }
}

fn transaction() -> Arc<Part> {
    let identity = ProducerIdentity { producer_id: 5, producer_epoch: 7, ..ProducerIdentity::default() };
    Arc::new(Part::new(&identity).unwrap())
}

#[tokio::test]
async fn a_transaction_is_lost_with_its_first_record() {
    let part = transaction();
    let mut all = outstanding().in_transaction(Some(part.clone()));
    let outcomes = [under_way(&mut all, false), under_way(&mut all, false)];
    for (batch, sequence) in all.under_way.iter().zip([0, 1]) {
        let header = batch.encoded.as_ref().unwrap().header();
        let stamp = header.producer().unwrap();
        assert!(header.is_transactional);
        assert_eq!((stamp.epoch, stamp.base_sequence), (ProducerEpoch::new(7), Sequence::new(sequence)));
    }
    // Without a transaction, the second one would go on under a new id.
    all.bring_back(&Trouble::Refused(ClientError::new(ErrorCode::OutOfOrderSequenceNumber, "a gap")));
    all.end_if_failed();
    for outcome in outcomes {
        assert!(outcome.await.is_err());
    }
    assert!(part.failure().is_some() && matches!(all.accumulator.next(), Next::Closed));
}

#[tokio::test]
async fn a_batch_that_is_too_large_goes_in_parts_under_the_same_numbers() {
    for transaction in [None, Some(transaction())] {
        divide(transaction).await;
    }
}

async fn divide(transaction: Option<Arc<Part>>) {
    let mut all = outstanding().in_transaction(transaction.clone());
    let (memory, mut outcomes) = (Arc::new(tokio::sync::Semaphore::new(500)), Vec::new());
    for n in 0..5_u8 {
        let (tell, outcome) = tokio::sync::oneshot::channel();
        let room = memory.clone().try_acquire_many_owned(100).unwrap();
        let record = Record::new("t").value(vec![n; 50]);
        assert!(all.accumulator.append(&record, Waiting::Delivery(tell), room).is_ok());
        outcomes.push(Delivery { outcome });
    }
    all.accumulator.flush();
    let Next::Batch(ready) = all.accumulator.next() else { panic!("a batch is ready") };
    let mut whole = Batch { sent: true, ..Batch::new(ready) };
    let bytes = all.encode(&mut whole).len();
    all.under_way.push_back(whole);
    all.bring_back(&Trouble::Refused(ClientError::new(ErrorCode::MessageTooLarge, "too large")));
    let whole = all.queue.pop_front().expect("it is not given up");
    assert!(whole.divisible_bytes() == Some(bytes) && all.limit.bytes() < bytes);
    let mut parts = whole.divided(all.limit.bytes(), all.options.compression);
    all.accumulator.divided(parts.len() - 1);
    assert!(parts.len() > 1);
    let (mut next, mut offset) = (Sequence::ZERO, 0);
    while let Some(part) = parts.pop_front() {
        let made = part.encoded.as_ref().unwrap();
        assert!(made.bytes().len() <= all.limit.bytes());
        assert_eq!(made.header().is_transactional, transaction.is_some());
        assert_eq!(made.header().producer().unwrap().base_sequence, next);
        next = next.advance(made.header().record_count);
        let count = u64::from(made.header().record_count);
        part.ready.succeed(all.partition, Some(Offset::new(offset)));
        all.accumulator.settled();
        offset += count;
    }
    for (offset, outcome) in (0..).zip(outcomes) {
        assert_eq!(outcome.await.unwrap().offset, Some(Offset::new(offset)));
    }
    assert!(all.accumulator.is_drained());
    assert_eq!(memory.available_permits(), 500);
}

#[tokio::test]
async fn only_what_was_never_written_gets_new_numbers() {
    for code in [ErrorCode::OutOfOrderSequenceNumber, ErrorCode::UnknownProducerId] {
        let refused = Trouble::Refused(ClientError::new(code, "no"));
        let mut first = outstanding();
        let _outcome = under_way(&mut first, false);
        first.bring_back(&refused);
        assert!(first.queue.front().is_some_and(|batch| !batch.is_numbered), "{code}");
        // The broker can't tell a batch that it has forgotten from one that leaves a gap.
        let mut again = outstanding();
        let outcome = under_way(&mut again, true);
        again.bring_back(&refused);
        assert!(again.queue.is_empty(), "{code}");
        assert_eq!(outcome.await.unwrap_err().code(), ErrorCode::RequestTimedOut, "{code}");
    }
}

#[tokio::test]
async fn the_last_error_is_part_of_the_time_out_and_shown_before() {
    let reason = Trouble::Refused(ClientError::new(ErrorCode::NotEnoughReplicas, "2 are missing"));
    let mut all = outstanding();
    let outcome = under_way(&mut all, false);
    all.bring_back(&reason);
    let shown = all.client.waiting().map(|waiting| waiting.to_string());
    assert_eq!(shown.as_deref(), Some("writing to t-3: NOT_ENOUGH_REPLICAS: 2 are missing"));
    all.options =
        Arc::new(ProducerOptions { delivery_timeout: Duration::ZERO, ..ProducerOptions::default() });
    all.expire();
    let error = outcome.await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::RequestTimedOut);
    assert!(error.message().contains("NOT_ENOUGH_REPLICAS: 2 are missing"), "{error}");
    all.accumulator.close();
    assert!(!all.wait_for_work().await);
    assert!(all.client.waiting().is_none());
}

/// What a record is told after some trouble, when its time is over.
async fn certainty(trouble: &[Trouble]) -> Certainty {
    let options = ProducerOptions { delivery_timeout: Duration::ZERO, ..ProducerOptions::default() };
    let mut all = outstanding();
    let outcome = under_way(&mut all, false);
    for trouble in trouble {
        if let Some(mut batch) = all.queue.pop_front() {
            batch.again = batch.sent;
            batch.sent = true;
            all.under_way.push_back(batch);
        }
        all.bring_back(trouble);
    }
    all.options = Arc::new(options);
    all.expire();
    outcome.await.unwrap_err().certainty()
}

#[tokio::test]
async fn a_record_is_said_to_have_failed_for_certain_when_every_attempt_did_nothing() {
    let refused = |code| Trouble::Refused(ClientError::new(code, "no"));
    let broken = |code| Trouble::Broken(ClientError::new(code, "broken"));
    let nothing = ErrorCode::NotEnoughReplicas;
    assert_eq!(certainty(&[refused(nothing)]).await, Certainty::NotDone);
    assert_eq!(certainty(&[refused(nothing), refused(nothing)]).await, Certainty::NotDone);
    assert_eq!(certainty(&[refused(ErrorCode::MessageTooLarge)]).await, Certainty::NotDone);
    assert_eq!(certainty(&[refused(ErrorCode::NotLeaderOrFollower)]).await, Certainty::Unknown);
    assert_eq!(
        certainty(&[refused(ErrorCode::NotLeaderOrFollower), refused(nothing)]).await,
        Certainty::Unknown
    );
    assert_eq!(certainty(&[broken(ErrorCode::NetworkException)]).await, Certainty::Unknown);
    // A connection's error is no answer, whatever its code: the topic was found to be gone, say.
    assert_eq!(certainty(&[broken(ErrorCode::UnknownTopicId)]).await, Certainty::Unknown);
    assert_eq!(certainty(&[broken(ErrorCode::InvalidRequest)]).await, Certainty::Unknown);
}
