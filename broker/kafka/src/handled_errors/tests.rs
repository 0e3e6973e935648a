//! What librdkafka, the Java client and franz-go do after each refusal of a write, and whether that is safe.

use ApiKey::{
    AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, OffsetCommit, Produce, TxnOffsetCommit,
};
use Reaction::{Die, Fail, Renumber, Retry, RetryInDoubt};
use vltava_model::ErrorCode::*;

use super::*;
use crate::versions::SERVED;

/// The worst that a client does after an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reaction {
    /// It repeats the request. If it gives up later, it may report that nothing was written.
    Retry,
    /// It repeats the request, and remembers that the batch may be in the log.
    RetryInDoubt,
    /// The operation fails and its transaction must abort, but the client remains usable.
    Fail,
    /// It bumps its epoch and resends unacknowledged batches, which duplicates those that are in the log.
    Renumber,
    /// The application must replace the client.
    Die,
}

/// From `rd_kafka_handle_Produce_error` and `rd_kafka_handle_OffsetCommit_error` in `rdkafka_request.c`,
/// `rd_kafka_idemp_check_error`, and the handlers in `rdkafka_txnmgr.c`.
fn librdkafka(key: ApiKey, code: ErrorCode) -> Reaction {
    match (key, code) {
        (Produce, RequestTimedOut | NotEnoughReplicasAfterAppend) => RetryInDoubt,
        (Produce, LeaderNotAvailable | NotLeaderOrFollower | UnknownTopicOrPartition) => Retry,
        (Produce, KafkaStorageError | NotEnoughReplicas | CorruptMessage) => Retry,
        // The first is fatal for the oldest batch, the second for a retried one, and the third in a transaction.
        // Otherwise, they renumber as well.
        (Produce, OutOfOrderSequenceNumber | UnknownProducerId | InvalidProducerEpoch) => Die,
        // A failed batch leaves a gap, and the new epoch applies to all partitions.
        (Produce, _) => Renumber,
        (_, CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator) => Retry,
        (OffsetCommit, UnknownTopicOrPartition | RequestTimedOut) => Retry,
        (OffsetCommit, FencedInstanceId) => Die,
        (OffsetCommit, _) => Fail,
        (_, TransactionalIdAuthorizationFailed | ClusterAuthorizationFailed | InvalidProducerEpoch) => Die,
        (InitProducerId | AddPartitionsToTxn | EndTxn, ProducerFenced) => Die,
        (InitProducerId, InvalidTransactionTimeout) => Die,
        (InitProducerId, _) | (_, ConcurrentTransactions) => Retry,
        (AddPartitionsToTxn | AddOffsetsToTxn | TxnOffsetCommit, UnknownTopicOrPartition) => Retry,
        (AddOffsetsToTxn | TxnOffsetCommit, RequestTimedOut) => Retry,
        (AddOffsetsToTxn | TxnOffsetCommit, UnsupportedForMessageFormat) => Die,
        (_, InvalidTxnState) | (TxnOffsetCommit, InvalidProducerIdMapping) => Die,
        _ => Fail,
    }
}

/// Codes that are a `RetriableException` in Java, and retriable in franz-go's `kerr`.
const RETRIABLE: &[ErrorCode] = &[
    UnknownTopicOrPartition,
    LeaderNotAvailable,
    NotLeaderOrFollower,
    RequestTimedOut,
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    NotCoordinator,
    NotEnoughReplicas,
    NotEnoughReplicasAfterAppend,
    KafkaStorageError,
    UnknownTopicId,
    InconsistentTopicId,
];

/// From `TransactionManager`, `ConsumerCoordinator` and `CommitRequestManager` of Kafka 4.
fn java(key: ApiKey, code: ErrorCode) -> Reaction {
    match (key, code) {
        // It never claims that an expired batch was not written.
        (Produce, _) if RETRIABLE.contains(&code) || code == CorruptMessage => RetryInDoubt,
        (Produce, OutOfOrderSequenceNumber | UnknownProducerId) => Renumber,
        (Produce, TransactionalIdAuthorizationFailed | ProducerFenced | InvalidProducerIdMapping) => Die,
        (Produce, _) => Fail,
        (OffsetCommit, CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator) => Retry,
        (OffsetCommit, UnknownTopicOrPartition | RequestTimedOut) => Retry,
        (OffsetCommit, FencedInstanceId) => Die,
        (OffsetCommit, _) | (_, TransactionAbortable) => Fail,
        _ if RETRIABLE.contains(&code) || code == ConcurrentTransactions => Retry,
        (InitProducerId, TransactionalIdAuthorizationFailed | ClusterAuthorizationFailed) => Fail,
        (_, InvalidProducerEpoch | ProducerFenced | InvalidTxnState | InvalidProducerIdMapping) => Die,
        (_, TransactionalIdAuthorizationFailed) => Die,
        (AddPartitionsToTxn, _) | (AddOffsetsToTxn | TxnOffsetCommit, GroupAuthorizationFailed) => Fail,
        (TxnOffsetCommit, UnknownMemberId | IllegalGeneration | FencedInstanceId) => Fail,
        _ => Die,
    }
}

/// From `handleReqRespBatch` and `issueTxnReq` in `sink.go`, `doInitProducerID`, and `txn.go` of version 1.22.
fn franz_go(key: ApiKey, code: ErrorCode) -> Reaction {
    match (key, code) {
        (Produce, RequestTimedOut | NotEnoughReplicasAfterAppend) => RetryInDoubt,
        (_, CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator) => Retry,
        (OffsetCommit, _) | (_, TransactionAbortable) => Fail,
        (TxnOffsetCommit, UnknownMemberId | IllegalGeneration | GroupIdNotFound | ConcurrentTransactions) => {
            Fail
        }
        // `GroupTransactSession.End` returns every other error, even a retriable one.
        (TxnOffsetCommit, _) => Die,
        (AddOffsetsToTxn, _) if RETRIABLE.contains(&code) => Die,
        _ if RETRIABLE.contains(&code) || code == ConcurrentTransactions => Retry,
        (Produce, UnknownProducerId) => Renumber,
        // Outside of transactions, these renumber as well.
        (Produce, OutOfOrderSequenceNumber | InvalidProducerEpoch | InvalidProducerIdMapping) => Die,
        (Produce, _) => Fail,
        _ => Die,
    }
}

const WRITES: [ApiKey; 7] =
    [Produce, InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, EndTxn, OffsetCommit, TxnOffsetCommit];

/// The reactions of librdkafka, Java and franz-go to the code that each is sent for a refusal.
fn reactions(key: ApiKey, refusal: ErrorCode) -> [Reaction; 3] {
    let sent = |version| client_code(key, version, 2, refusal);
    let librdkafka_version = match key {
        Produce => 10,
        OffsetCommit => 9,
        InitProducerId => 4,
        TxnOffsetCommit => 3,
        EndTxn => 1,
        _ => 0,
    };
    [librdkafka(key, sent(librdkafka_version)), java(key, sent(i16::MAX)), franz_go(key, sent(i16::MAX))]
}

/// Refusals that a retry need not resolve, with the reactions of librdkafka, Java and franz-go. Kafka sends the
/// same codes, except where a comment says otherwise.
#[rustfmt::skip]
const FINAL_REFUSALS: &[(ApiKey, &[ErrorCode], [Reaction; 3])] = &[
    (Produce, &[MessageTooLarge, InvalidRecord, InvalidTimestamp, InvalidRequiredAcks], [Renumber, Fail, Fail]),
    (Produce, &[TopicAuthorizationFailed, InvalidTopicException, UnsupportedCompressionType], [Renumber, Fail, Fail]),
    (Produce, &[InvalidTxnState, TransactionAbortable, UnsupportedForMessageFormat], [Renumber, Fail, Fail]),
    // Kafka has neither read-only mirror topics nor a limit on a transaction's partitions.
    (Produce, &[PolicyViolation], [Renumber, Fail, Fail]),
    (AddPartitionsToTxn, &[PolicyViolation], [Fail, Fail, Die]),
    (Produce, &[CorruptMessage], [Retry, RetryInDoubt, Fail]),
    // This must never follow from a transient refusal.
    (Produce, &[OutOfOrderSequenceNumber], [Die, Renumber, Die]),
    (Produce, &[ProducerFenced, InvalidProducerEpoch], [Die, Fail, Die]),
    (Produce, &[InvalidProducerIdMapping], [Renumber, Die, Die]),
    (Produce, &[TransactionalIdAuthorizationFailed], [Renumber, Die, Fail]),
    (InitProducerId, &[ProducerFenced, InvalidTransactionTimeout], [Die, Die, Die]),
    (InitProducerId, &[ClusterAuthorizationFailed, TransactionalIdAuthorizationFailed], [Die, Fail, Die]),
    (InitProducerId, &[InvalidRequest], [Retry, Die, Die]),
    // Only below the feature level of transactions.
    (InitProducerId, &[UnsupportedForMessageFormat], [Retry, Die, Die]),
    (AddPartitionsToTxn, &[ProducerFenced, TransactionalIdAuthorizationFailed], [Die, Die, Die]),
    (AddPartitionsToTxn, &[TopicAuthorizationFailed], [Fail, Fail, Die]),
    (AddPartitionsToTxn, &[InvalidProducerIdMapping], [Fail, Die, Die]),
    (AddOffsetsToTxn, &[ProducerFenced, TransactionalIdAuthorizationFailed], [Die, Die, Die]),
    (AddOffsetsToTxn, &[GroupAuthorizationFailed], [Fail, Fail, Die]),
    (AddOffsetsToTxn, &[InvalidProducerIdMapping, PolicyViolation], [Fail, Die, Die]),
    // An earlier attempt may have committed, so the application must not be told to abort and continue.
    (EndTxn, &[ProducerFenced, InvalidTxnState, TransactionalIdAuthorizationFailed], [Die, Die, Die]),
    (EndTxn, &[InvalidProducerIdMapping], [Fail, Die, Die]),
    (OffsetCommit, &[UnknownMemberId, IllegalGeneration, StaleMemberEpoch, RebalanceInProgress], [Fail, Fail, Fail]),
    (OffsetCommit, &[GroupAuthorizationFailed, TopicAuthorizationFailed], [Fail, Fail, Fail]),
    (OffsetCommit, &[OffsetMetadataTooLarge, GroupIdNotFound, InvalidGroupId], [Fail, Fail, Fail]),
    // For a commit that exceeds the size of a batch, where Kafka sends UNKNOWN_SERVER_ERROR.
    (OffsetCommit, &[InvalidRequest], [Fail, Fail, Fail]),
    (OffsetCommit, &[FencedInstanceId], [Die, Die, Fail]),
    (OffsetCommit, &[UnknownTopicOrPartition], [Retry, Retry, Fail]),
    (OffsetCommit, &[UnknownTopicId], [Fail, Fail, Fail]),
    // A rebalance must cost only the transaction.
    (TxnOffsetCommit, &[UnknownMemberId, IllegalGeneration, StaleMemberEpoch], [Fail, Fail, Fail]),
    (TxnOffsetCommit, &[InvalidTxnState], [Die, Fail, Fail]),
    (TxnOffsetCommit, &[ProducerFenced, InvalidProducerIdMapping, TransactionalIdAuthorizationFailed], [Die, Die, Die]),
    (TxnOffsetCommit, &[FencedInstanceId, GroupAuthorizationFailed], [Fail, Fail, Die]),
    (TxnOffsetCommit, &[TopicAuthorizationFailed, OffsetMetadataTooLarge, InvalidRequest], [Fail, Die, Die]),
    (TxnOffsetCommit, &[GroupIdNotFound], [Fail, Die, Fail]),
    (TxnOffsetCommit, &[UnknownTopicOrPartition], [Retry, Retry, Die]),
    (TxnOffsetCommit, &[UnknownTopicId], [Fail, Retry, Die]),
];

#[test]
fn final_refusals_have_the_intended_effect_on_each_client() {
    for (key, codes, expected) in FINAL_REFUSALS {
        for code in *codes {
            assert_eq!(reactions(*key, *code), *expected, "{} {code}", key.name());
        }
    }
}

#[test]
fn every_client_retries_every_transient_refusal() {
    for key in WRITES {
        let is_final =
            |code| FINAL_REFUSALS.iter().any(|(api, codes, _)| *api == key && codes.contains(code));
        for code in
            ErrorCode::ALL.iter().filter(|code| code.class() != ErrorClass::GiveUp && !is_final(*code))
        {
            let reactions = reactions(key, *code);
            let is_retried = reactions.iter().all(|reaction| matches!(reaction, Retry | RetryInDoubt));
            assert!(is_retried, "{} {code}: {reactions:?}", key.name());
        }
    }
}

#[test]
fn a_batch_that_may_be_in_the_log_is_retried_with_its_sequence_numbers() {
    for code in ErrorCode::ALL {
        let expected = match code {
            // As in Kafka, so that clients move to the next leader at once.
            NotLeaderOrFollower | KafkaStorageError => [Retry, RetryInDoubt, Retry],
            _ => [RetryInDoubt; 3],
        };
        assert_eq!(reactions(Produce, in_doubt_code(*code)), expected, "{code}");
    }
}

#[test]
fn codes_change_with_the_version_that_introduced_them() {
    for (key, first, refusal, expected) in [
        (InitProducerId, 4, ProducerFenced, [InvalidProducerEpoch, ProducerFenced]),
        (AddPartitionsToTxn, 2, ProducerFenced, [InvalidProducerEpoch, ProducerFenced]),
        (AddOffsetsToTxn, 2, ProducerFenced, [InvalidProducerEpoch, ProducerFenced]),
        (EndTxn, 2, ProducerFenced, [InvalidProducerEpoch, ProducerFenced]),
        (TxnOffsetCommit, 4, InvalidTxnState, [InvalidTxnState, TransactionAbortable]),
        (Produce, 13, UnknownTopicId, [UnknownTopicOrPartition, UnknownTopicId]),
        (ApiKey::Fetch, 13, UnknownTopicId, [UnknownTopicOrPartition, UnknownTopicId]),
        (ApiKey::Fetch, 11, OffsetNotAvailable, [NotLeaderOrFollower, OffsetNotAvailable]),
        (ApiKey::Fetch, 9, FencedLeaderEpoch, [NotLeaderOrFollower, FencedLeaderEpoch]),
        (ApiKey::ListOffsets, 4, UnknownLeaderEpoch, [NotLeaderOrFollower, UnknownLeaderEpoch]),
    ] {
        assert_eq!([first - 1, first].map(|version| code_in_version(key, version, refusal)), expected);
    }
}

/// Codes about a request, a group, and a partition.
const DEPTHS: [usize; 3] = [0, 1, 2];

#[test]
fn clients_are_sent_only_what_they_handle() {
    for key in SERVED {
        for (version, depth) in key.versions().flat_map(|version| DEPTHS.map(|depth| (version, depth))) {
            let RetriableErrors { known, fallback } = retriable_errors(*key, version, depth);
            assert!(
                known.contains(&fallback) || fallback == UnknownServerError,
                "{}: {fallback}",
                key.name()
            );
            for code in ErrorCode::ALL {
                let client_code = client_code(*key, version, depth, *code);
                let is_final =
                    client_code.class() == ErrorClass::GiveUp && (*key != ApiKey::Fetch || depth == 0);
                assert!(
                    known.contains(&client_code) || is_final,
                    "{} version {version}, depth {depth}: {code} as {client_code}",
                    key.name()
                );
                let is_kept = code.class() == ErrorClass::GiveUp || client_code != UnknownServerError;
                assert!(
                    is_kept || known.is_empty(),
                    "{}: {code} is transient, but fatal to the client",
                    key.name()
                );
            }
        }
    }
}

#[test]
fn a_missing_controller_is_fatal_to_no_client() {
    let code_for = |key| client_code(key, i16::MAX, 2, BrokerNotAvailable);
    assert_eq!(code_for(ApiKey::InitProducerId), CoordinatorLoadInProgress);
    assert_eq!(code_for(ApiKey::OffsetCommit), NotCoordinator);
    assert_eq!(code_for(ApiKey::CreateTopics), NotController);
    assert_eq!(code_for(ApiKey::DescribeQuorum), RequestTimedOut);
    assert_eq!(client_code(ApiKey::OffsetCommit, 9, 2, LeaderNotAvailable), NotCoordinator);
    assert_eq!(client_code(ApiKey::Fetch, 12, 2, LeaderNotAvailable), NotLeaderOrFollower);
    assert_eq!(client_code(ApiKey::Fetch, 12, 2, InvalidRequest), UnknownServerError);
}
