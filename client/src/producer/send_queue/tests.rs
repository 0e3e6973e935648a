//! Results, sequence numbers and retries of batches, without a connection.

use std::time::Duration;

use vltava_proto::v1::ProducerIdentity;

use super::super::accumulator::Completion;
use super::super::{Delivery, Record};
use super::*;

#[test]
fn a_refusal_after_an_earlier_attempt_leaves_the_outcome_open() {
    let refusal = ClientError::new(ErrorCode::InvalidTimestamp, "too far ahead");
    assert_eq!(final_error(&refusal, false).code(), ErrorCode::InvalidTimestamp);
    let open = final_error(&refusal, true);
    assert_eq!(open.code(), ErrorCode::RequestTimedOut);
    assert!(open.to_string().contains("too far ahead"), "{open}");
}

fn send_queue() -> SendQueue {
    let client = Client::connect("127.0.0.1:1").unwrap();
    let options = Arc::new(ProducerOptions::default());
    let accumulator = Arc::new(Accumulator::new(options.clone()));
    let mut queue = SendQueue::new(client, options, "t".into(), PartitionIndex::new(3), accumulator);
    queue.set_producer_id(ProducerId::new(5));
    queue
}

/// Puts a batch of one record in flight and returns its delivery.
fn in_flight(all: &mut SendQueue, was_maybe_written: bool) -> Delivery {
    let (tell, outcome) = tokio::sync::oneshot::channel();
    let room = Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned().unwrap();
    let record = Record::new("t").value("v");
    assert!(all.accumulator.append(&record, Completion::Delivery(tell), room).is_ok());
    all.accumulator.flush();
    let NextBatch::Batch(ready) = all.accumulator.next() else { panic!("a batch is ready") };
    let mut batch = PendingBatch { may_be_written: true, was_maybe_written, ..PendingBatch::new(ready) };
    all.encode(&mut batch);
    all.in_flight.push_back(batch);
    Delivery { outcome }
}

#[tokio::test]
async fn an_old_duplicate_succeeds_without_an_offset() {
    let mut all = send_queue();
    let outcome = in_flight(&mut all, true);
    let duplicate = ClientError::new(ErrorCode::DuplicateSequenceNumber, "older than what is remembered");
    all.requeue(&SendFailure::Refused(duplicate));
    let written = outcome.await.unwrap();
    assert_eq!((written.partition, written.offset), (PartitionIndex::new(3), None));
    assert!(all.queue.is_empty());
}

#[tokio::test]
async fn a_response_out_of_order_renumbers_nothing() {
    let mut all = send_queue();
    let _outcome = in_flight(&mut all, false);
    let error = vltava_proto::status::detail(ErrorCode::OutOfOrderSequenceNumber, "it leaves a gap");
    for correlation_id in [1, 0] {
        let response = ProduceResponse { correlation_id, error: Some(error.clone()), ..Default::default() };
        let failure = all.handle_response(response).unwrap_err();
        let is_own = correlation_id == 0;
        assert_eq!(matches!(failure, SendFailure::Refused(_)), is_own);
        all.requeue(&failure);
        let batch = all.queue.pop_front().unwrap();
        assert_eq!(batch.is_numbered && batch.may_be_written, !is_own);
        all.in_flight.push_back(batch);
    }
}

fn transaction() -> Arc<TransactionContext> {
    let identity = ProducerIdentity { producer_id: 5, producer_epoch: 7, ..ProducerIdentity::default() };
    Arc::new(TransactionContext::new(&identity).unwrap())
}

#[tokio::test]
async fn a_transaction_fails_with_its_first_failed_record() {
    let part = transaction();
    let mut all = send_queue().in_transaction(Some(part.clone()));
    let outcomes = [in_flight(&mut all, false), in_flight(&mut all, false)];
    for (batch, sequence) in all.in_flight.iter().zip([0, 1]) {
        let header = batch.encoded.as_ref().unwrap().header();
        let stamp = header.producer().unwrap();
        assert!(header.is_transactional);
        assert_eq!((stamp.epoch, stamp.base_sequence), (ProducerEpoch::new(7), Sequence::new(sequence)));
    }
    // Without a transaction, the second batch would be resent under a new producer epoch.
    all.requeue(&SendFailure::Refused(ClientError::new(ErrorCode::OutOfOrderSequenceNumber, "a gap")));
    all.close_if_transaction_failed();
    for outcome in outcomes {
        assert!(outcome.await.is_err());
    }
    assert!(part.failure().is_some() && matches!(all.accumulator.next(), NextBatch::Closed));
}

#[tokio::test]
async fn an_oversized_batch_is_split_and_keeps_its_sequence_numbers() {
    for transaction in [None, Some(transaction())] {
        divide(transaction).await;
    }
}

async fn divide(transaction: Option<Arc<TransactionContext>>) {
    let mut all = send_queue().in_transaction(transaction.clone());
    let memory = Arc::new(tokio::sync::Semaphore::new(500));
    let mut outcomes = Vec::new();
    for n in 0..5_u8 {
        let (tell, outcome) = tokio::sync::oneshot::channel();
        let room = memory.clone().try_acquire_many_owned(100).unwrap();
        let record = Record::new("t").value(vec![n; 50]);
        assert!(all.accumulator.append(&record, Completion::Delivery(tell), room).is_ok());
        outcomes.push(Delivery { outcome });
    }
    all.accumulator.flush();
    let NextBatch::Batch(ready) = all.accumulator.next() else { panic!("a batch is ready") };
    let mut whole = PendingBatch { may_be_written: true, ..PendingBatch::new(ready) };
    let bytes = all.encode(&mut whole).len();
    all.in_flight.push_back(whole);
    all.requeue(&SendFailure::Refused(ClientError::new(ErrorCode::MessageTooLarge, "too large")));
    let whole = all.queue.pop_front().expect("it is not given up");
    assert!(whole.splittable_bytes() == Some(bytes) && all.limit.bytes() < bytes);
    let mut parts = whole.split(all.limit.bytes(), all.options.compression);
    all.accumulator.add_split_batches(parts.len() - 1);
    assert!(parts.len() > 1);
    let mut next = Sequence::ZERO;
    let mut offset = 0;
    while let Some(part) = parts.pop_front() {
        let encoded = part.encoded.as_ref().unwrap();
        assert!(encoded.bytes().len() <= all.limit.bytes());
        assert_eq!(encoded.header().is_transactional, transaction.is_some());
        assert_eq!(encoded.header().producer().unwrap().base_sequence, next);
        next = next.advance(encoded.header().record_count);
        let count = u64::from(encoded.header().record_count);
        part.ready.succeed(all.partition, Some(Offset::new(offset)));
        all.accumulator.complete_batch();
        offset += count;
    }
    for (offset, outcome) in (0..).zip(outcomes) {
        assert_eq!(outcome.await.unwrap().offset, Some(Offset::new(offset)));
    }
    assert!(all.accumulator.is_drained());
    assert_eq!(memory.available_permits(), 500);
}

#[tokio::test]
async fn only_unwritten_batches_get_new_sequence_numbers() {
    for code in [ErrorCode::OutOfOrderSequenceNumber, ErrorCode::UnknownProducerId] {
        let refused = SendFailure::Refused(ClientError::new(code, "no"));
        let mut first = send_queue();
        let _outcome = in_flight(&mut first, false);
        first.requeue(&refused);
        assert!(first.queue.front().is_some_and(|batch| !batch.is_numbered), "{code}");
        // The broker can't tell a batch that it has forgotten from one that leaves a gap.
        let mut was_maybe_written = send_queue();
        let outcome = in_flight(&mut was_maybe_written, true);
        was_maybe_written.requeue(&refused);
        assert!(was_maybe_written.queue.is_empty(), "{code}");
        assert_eq!(outcome.await.unwrap_err().code(), ErrorCode::RequestTimedOut, "{code}");
    }
}

#[tokio::test]
async fn the_batches_after_an_expired_one_fence_its_late_attempt() {
    let mut all = send_queue();
    let _expired = in_flight(&mut all, false);
    all.requeue(&SendFailure::Expired);
    all.options =
        Arc::new(ProducerOptions { delivery_timeout: Duration::ZERO, ..ProducerOptions::default() });
    all.expire();
    let _next = in_flight(&mut all, false);
    let stamp = all.in_flight[0].encoded.as_ref().unwrap().header().producer();
    let expected =
        ProducerStamp { id: ProducerId::new(5), epoch: ProducerEpoch::new(1), base_sequence: Sequence::ZERO };
    assert_eq!(stamp, Some(expected));

    all.requeue(&SendFailure::Refused(ClientError::new(ErrorCode::UnknownProducerId, "no")));
    assert!(all.needs_id());
    all.identity = SequenceState { id: Some(expected.id), epoch: LAST_EPOCH, next: Sequence::ZERO };
    all.renumber(ErrorCode::RequestTimedOut);
    assert!(all.needs_id());
}

#[tokio::test]
async fn the_last_error_is_part_of_the_time_out_and_shown_before() {
    let reason = SendFailure::Refused(ClientError::new(ErrorCode::NotEnoughReplicas, "2 are missing"));
    let mut all = send_queue();
    let outcome = in_flight(&mut all, false);
    all.requeue(&reason);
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

/// The certainty of a record's error when it expires after these failures.
async fn certainty(failure: &[SendFailure]) -> Certainty {
    let options = ProducerOptions { delivery_timeout: Duration::ZERO, ..ProducerOptions::default() };
    let mut all = send_queue();
    let outcome = in_flight(&mut all, false);
    for failure in failure {
        if let Some(mut batch) = all.queue.pop_front() {
            batch.was_maybe_written = batch.may_be_written;
            batch.may_be_written = true;
            all.in_flight.push_back(batch);
        }
        all.requeue(failure);
    }
    all.options = Arc::new(options);
    all.expire();
    outcome.await.unwrap_err().certainty()
}

#[tokio::test]
async fn a_failure_is_certain_only_if_every_attempt_was_rejected() {
    let refused = |code| SendFailure::Refused(ClientError::new(code, "no"));
    let broken = |code| SendFailure::Broken(ClientError::new(code, "broken"));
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
    // A connection error is not a response, whatever its code: for example, the topic was found deleted.
    assert_eq!(certainty(&[broken(ErrorCode::UnknownTopicId)]).await, Certainty::Unknown);
    assert_eq!(certainty(&[broken(ErrorCode::InvalidRequest)]).await, Certainty::Unknown);
}

#[tokio::test(start_paused = true)]
async fn a_backlog_grows_batches_in_order_and_a_retry_is_unchanged() {
    const RECORDS: usize = 20_000;
    const LIMIT: usize = 100_000;
    let mut all = send_queue().with_max_batch_size(1 << 20);
    all.update_limit(Some(LIMIT));
    let memory = Arc::new(tokio::sync::Semaphore::new(RECORDS));
    let mut deliveries = Vec::new();
    for index in 0..RECORDS {
        let (sender, outcome) = tokio::sync::oneshot::channel();
        let record = Record::new("t").value(format!("{index:020}")).timestamp_ms(index as i64 * 10);
        let permit = memory.clone().try_acquire_owned().unwrap();
        assert!(all.accumulator.append(&record, Completion::Delivery(sender), permit).is_ok());
        deliveries.push(Delivery { outcome });
    }
    all.accumulator.close();
    let mut written = 0;
    let mut sizes = Vec::new();
    while all.wait_for_work().await {
        let (_, first) = all.send_front().unwrap();
        all.requeue(&ClientError::new(ErrorCode::NetworkException, "the stream broke").into());
        let (correlation_id, bytes) = all.send_front().unwrap();
        assert_eq!(bytes, first);
        assert_eq!(memory.available_permits(), written as usize);
        sizes.push(bytes.len());
        let base_offset = Some(u64::from(written));
        let batch = batch::Batch::split(bytes, LIMIT).unwrap().remove(0);
        assert_eq!(batch.header().producer().unwrap().base_sequence, Sequence::ZERO.advance(written));
        for record in batch.records_within(usize::MAX).unwrap() {
            assert_eq!(record.unwrap().value.as_deref(), Some(format!("{written:020}").as_bytes()));
            written += 1;
        }
        let response = ProduceResponse { correlation_id, base_offset, ..Default::default() };
        assert!(all.handle_response(response).is_ok());
    }
    assert!(sizes[0] < 17_000 && sizes[2] > 80_000, "{sizes:?}");
    assert!(all.accumulator.is_drained());
    for (offset, delivery) in (0..).zip(deliveries) {
        assert_eq!(delivery.await.unwrap().offset, Some(Offset::new(offset)));
    }
}

#[tokio::test]
async fn the_parts_of_an_oversized_retry_keep_its_unknown_outcome() {
    let mut all = send_queue();
    let memory = Arc::new(tokio::sync::Semaphore::new(2));
    let [_first, outcome] = ["a", "b"].map(|value| {
        let (sender, outcome) = tokio::sync::oneshot::channel();
        let permit = memory.clone().try_acquire_owned().unwrap();
        let record = Record::new("t").value(value);
        assert!(all.accumulator.append(&record, Completion::Delivery(sender), permit).is_ok());
        Delivery { outcome }
    });
    assert!(all.wait_for_work().await);
    all.send_front().unwrap();
    all.requeue(&ClientError::new(ErrorCode::NetworkException, "the stream broke").into());
    all.send_front().unwrap();
    all.requeue(&SendFailure::Refused(ClientError::new(ErrorCode::MessageTooLarge, "the limit was lowered")));
    all.send_front().expect("it is split instead of failed");
    assert_eq!(all.queue.len(), 1);
    // New sequence numbers could write the records twice.
    all.requeue(&SendFailure::Refused(ClientError::new(ErrorCode::OutOfOrderSequenceNumber, "written")));
    assert!(all.queue.is_empty());
    assert_eq!(outcome.await.unwrap_err().certainty(), Certainty::Unknown);
}
