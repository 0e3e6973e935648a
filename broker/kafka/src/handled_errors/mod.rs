//! The error codes that Kafka's clients handle, by API and version.
//!
//! A code that is retriable for one API is fatal for another: Java's consumer, for example, throws an
//! `IllegalStateException` out of `poll()` when Fetch returns LEADER_NOT_AVAILABLE. So every response passes
//! through [`client_code`], which knows what the clients of each API retry. The lists come from the handlers
//! in Kafka's own clients, and from librdkafka's where these are stricter.

use vltava_kafka::ApiKey;
use vltava_model::ErrorClass;
use vltava_model::ErrorCode::{
    self, BrokerIdNotRegistered, BrokerNotAvailable, ConcurrentTransactions, CoordinatorLoadInProgress,
    CoordinatorNotAvailable, CorruptMessage, EligibleLeadersNotAvailable, FencedLeaderEpoch,
    FetchSessionIdNotFound, FetchSessionTopicIdError, InconsistentTopicId, InvalidFetchSessionEpoch,
    InvalidRecordState, InvalidRequest, InvalidShareSessionEpoch, KafkaStorageError, LeaderNotAvailable,
    ListenerNotFound, NotController, NotCoordinator, NotEnoughReplicas, NotEnoughReplicasAfterAppend,
    NotLeaderOrFollower, OffsetNotAvailable, OffsetOutOfRange, PreferredLeaderNotAvailable, RequestTimedOut,
    ShareSessionLimitReached, ShareSessionNotFound, StaleMemberEpoch, ThrottlingQuotaExceeded,
    TopicAuthorizationFailed, UnknownLeaderEpoch, UnknownServerError, UnknownTopicId,
    UnknownTopicOrPartition, UnstableOffsetCommit,
};

/// The transient errors that the clients of an API know.
struct RetriableErrors {
    /// Those that clients retry, or report as the state of a resource.
    known: &'static [ErrorCode],
    /// Sent in place of any other transient error: nothing was done, and clients retry.
    fallback: ErrorCode,
}

/// `depth` is 0 for a code about the whole request.
fn retriable_errors(key: ApiKey, version: i16, depth: usize) -> RetriableErrors {
    let (known, fallback): (&[_], _) = match key {
        ApiKey::Produce => (
            &[
                UnknownTopicOrPartition,
                LeaderNotAvailable,
                NotLeaderOrFollower,
                RequestTimedOut,
                NotEnoughReplicas,
                NotEnoughReplicasAfterAppend,
                KafkaStorageError,
                UnknownTopicId,
                InconsistentTopicId,
            ],
            NotEnoughReplicas,
        ),
        ApiKey::Fetch if depth == 0 => (
            &[FetchSessionIdNotFound, InvalidFetchSessionEpoch, FetchSessionTopicIdError],
            FetchSessionIdNotFound,
        ),
        ApiKey::Fetch => (FETCH_PARTITION_ERRORS, NotLeaderOrFollower),
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge if depth == 0 => (
            &[ShareSessionNotFound, InvalidShareSessionEpoch, ShareSessionLimitReached],
            ShareSessionNotFound,
        ),
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge => (SHARE_PARTITION_ERRORS, NotLeaderOrFollower),
        ApiKey::ListOffsets | ApiKey::OffsetForLeaderEpoch => (
            &[
                UnknownTopicOrPartition,
                LeaderNotAvailable,
                NotLeaderOrFollower,
                KafkaStorageError,
                FencedLeaderEpoch,
                UnknownLeaderEpoch,
                OffsetNotAvailable,
            ],
            NotLeaderOrFollower,
        ),
        ApiKey::DeleteRecords => (
            &[UnknownTopicOrPartition, NotLeaderOrFollower, RequestTimedOut, KafkaStorageError],
            NotLeaderOrFollower,
        ),
        ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry => {
            (&[ThrottlingQuotaExceeded], ThrottlingQuotaExceeded)
        }
        ApiKey::DescribeProducers => (&[UnknownTopicOrPartition, NotLeaderOrFollower], NotLeaderOrFollower),
        ApiKey::WriteTxnMarkers => {
            (&[UnknownTopicOrPartition, NotLeaderOrFollower, BrokerNotAvailable], NotLeaderOrFollower)
        }
        ApiKey::Metadata | ApiKey::DescribeTopicPartitions => (
            &[
                UnknownTopicOrPartition,
                LeaderNotAvailable,
                ListenerNotFound,
                UnknownTopicId,
                InconsistentTopicId,
            ],
            LeaderNotAvailable,
        ),
        _ => return coordinator_errors(key, version, depth).unwrap_or_else(|| controller_errors(key)),
    };
    RetriableErrors { known, fallback }
}

/// All that Java's consumer handles for a partition: it treats any other code as a bug in the client.
const FETCH_PARTITION_ERRORS: &[ErrorCode] = &[
    OffsetOutOfRange,
    CorruptMessage,
    UnknownTopicOrPartition,
    NotLeaderOrFollower,
    TopicAuthorizationFailed,
    KafkaStorageError,
    FencedLeaderEpoch,
    UnknownLeaderEpoch,
    OffsetNotAvailable,
    UnknownTopicId,
    InconsistentTopicId,
    UnknownServerError,
];

/// The same for Java's share consumer, and the two with which acknowledgements are refused.
const SHARE_PARTITION_ERRORS: &[ErrorCode] = &[
    CorruptMessage,
    UnknownTopicOrPartition,
    NotLeaderOrFollower,
    TopicAuthorizationFailed,
    FencedLeaderEpoch,
    UnknownTopicId,
    UnknownServerError,
    InvalidRecordState,
    InvalidRequest,
];

fn coordinator_errors(key: ApiKey, version: i16, depth: usize) -> Option<RetriableErrors> {
    const LOADING: ErrorCode = CoordinatorLoadInProgress;
    let (known, fallback): (&[_], _) = match key {
        ApiKey::FindCoordinator => (&[CoordinatorNotAvailable], CoordinatorNotAvailable),
        ApiKey::ListGroups | ApiKey::ListTransactions => (&[LOADING, CoordinatorNotAvailable], LOADING),
        // Sarama retries neither JoinGroup nor SyncGroup after COORDINATOR_NOT_AVAILABLE.
        ApiKey::JoinGroup => (&[LOADING, NotCoordinator], NotCoordinator),
        // In a rebalance, members don't wait for a loading coordinator: they look it up again and rejoin.
        ApiKey::SyncGroup | ApiKey::Heartbeat => (&[NotCoordinator], NotCoordinator),
        ApiKey::LeaveGroup
        | ApiKey::DescribeGroups
        | ApiKey::DeleteGroups
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::ShareGroupDescribe
        | ApiKey::StreamsGroupHeartbeat
        | ApiKey::StreamsGroupDescribe
        | ApiKey::DescribeShareGroupOffsets => {
            (&[LOADING, CoordinatorNotAvailable, NotCoordinator], NotCoordinator)
        }
        // franz-go retries neither kind of commit after REQUEST_TIMED_OUT, and Kafka does not send it.
        ApiKey::OffsetCommit => (
            &[
                LOADING,
                CoordinatorNotAvailable,
                NotCoordinator,
                UnknownTopicOrPartition,
                UnknownTopicId,
                StaleMemberEpoch,
            ],
            NotCoordinator,
        ),
        // Codes about a group are less deeply nested than those about its partitions, but before version 8 the
        // partitions repeat them. Before version 7, partitions have no transient errors of their own.
        // COORDINATOR_NOT_AVAILABLE is fatal to aiokafka, and to Java's consumer before 3.9.
        ApiKey::OffsetFetch if depth < 2 || version < 7 => {
            (&[LOADING, NotCoordinator, StaleMemberEpoch], NotCoordinator)
        }
        ApiKey::OffsetFetch if version == 7 => {
            (&[LOADING, NotCoordinator, UnstableOffsetCommit], NotCoordinator)
        }
        ApiKey::OffsetFetch => {
            (&[UnknownTopicOrPartition, UnknownTopicId, UnstableOffsetCommit], UnstableOffsetCommit)
        }
        ApiKey::OffsetDelete | ApiKey::AlterShareGroupOffsets | ApiKey::DeleteShareGroupOffsets => {
            (&[LOADING, CoordinatorNotAvailable, NotCoordinator, UnknownTopicOrPartition], NotCoordinator)
        }
        // A loading coordinator is fatal to the first Java producers with transactions (KAFKA-7296).
        ApiKey::TxnOffsetCommit if version < 2 => {
            (&[CoordinatorNotAvailable, NotCoordinator, UnknownTopicOrPartition], CoordinatorNotAvailable)
        }
        ApiKey::TxnOffsetCommit => (
            &[LOADING, CoordinatorNotAvailable, NotCoordinator, UnknownTopicOrPartition, UnknownTopicId],
            LOADING,
        ),
        ApiKey::AddPartitionsToTxn => (
            &[
                LOADING,
                CoordinatorNotAvailable,
                NotCoordinator,
                ConcurrentTransactions,
                UnknownTopicOrPartition,
            ],
            LOADING,
        ),
        ApiKey::InitProducerId | ApiKey::AddOffsetsToTxn | ApiKey::EndTxn => {
            (&[LOADING, CoordinatorNotAvailable, NotCoordinator, ConcurrentTransactions], LOADING)
        }
        ApiKey::DescribeTransactions => (&[LOADING, CoordinatorNotAvailable, NotCoordinator], LOADING),
        _ => return None,
    };
    Some(RetriableErrors { known, fallback })
}

fn controller_errors(key: ApiKey) -> RetriableErrors {
    let (known, fallback): (&[_], _) = match key {
        ApiKey::CreateTopics | ApiKey::DeleteTopics | ApiKey::CreatePartitions => (
            &[
                NotController,
                RequestTimedOut,
                ThrottlingQuotaExceeded,
                UnknownTopicOrPartition,
                UnknownTopicId,
            ],
            NotController,
        ),
        ApiKey::ElectLeaders => (
            &[
                NotController,
                RequestTimedOut,
                UnknownTopicOrPartition,
                PreferredLeaderNotAvailable,
                EligibleLeadersNotAvailable,
            ],
            NotController,
        ),
        ApiKey::AlterPartitionReassignments
        | ApiKey::ListPartitionReassignments
        | ApiKey::AlterUserScramCredentials => {
            (&[NotController, RequestTimedOut, UnknownTopicOrPartition], NotController)
        }
        ApiKey::UpdateFeatures => (&[ErrorCode::InvalidUpdateVersion, RequestTimedOut], RequestTimedOut),
        // Nothing is retried while a connection is being set up.
        ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => (&[], UnknownServerError),
        ApiKey::AlterReplicaLogDirs | ApiKey::DescribeLogDirs => {
            (&[RequestTimedOut, KafkaStorageError, UnknownTopicOrPartition], RequestTimedOut)
        }
        // Clients report every error of these APIs. This one says that a retry may help.
        _ => (&[RequestTimedOut, UnknownTopicOrPartition, BrokerIdNotRegistered], RequestTimedOut),
    };
    RetriableErrors { known, fallback }
}

/// The code to send for an error. A retriable error must not be fatal to the client; final ones are sent
/// unchanged. `depth` is as for [`map_errors`](vltava_kafka::Encode::map_errors).
pub fn client_code(key: ApiKey, version: i16, depth: usize, code: ErrorCode) -> ErrorCode {
    let RetriableErrors { known, fallback } = retriable_errors(key, version, depth);
    match code_in_version(key, version, code) {
        code if known.contains(&code) => code,
        code if code.class() != ErrorClass::GiveUp => fallback,
        _ if matches!(key, ApiKey::Fetch | ApiKey::ShareFetch) && depth > 0 => UnknownServerError,
        code => code,
    }
}

/// Replaces a code that this version of a request does not have, or for which it has a more precise one.
fn code_in_version(key: ApiKey, version: i16, code: ErrorCode) -> ErrorCode {
    use ApiKey::{
        AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, Fetch, InitProducerId, ListOffsets, Metadata,
        OffsetCommit, Produce, TxnOffsetCommit,
    };
    use ErrorCode::{
        IllegalGeneration, InvalidProducerEpoch, InvalidTxnState, ProducerFenced, TransactionAbortable,
    };
    match (key, version, code) {
        (InitProducerId, ..4, ProducerFenced)
        | (AddPartitionsToTxn | AddOffsetsToTxn | EndTxn, ..2, ProducerFenced)
        | (Produce | TxnOffsetCommit, _, ProducerFenced) => InvalidProducerEpoch,
        (TxnOffsetCommit, 4.., InvalidTxnState) => TransactionAbortable,
        (Produce | Fetch, ..13, UnknownTopicId | InconsistentTopicId) => UnknownTopicOrPartition,
        // Kafka replaces a storage error only up to Produce 3 and Fetch 5. But kafka-python 2.0, aiokafka and
        // librdkafka 1.5 fail on it in Produce 7, kafka-go in Fetch 10, and both Python clients in
        // ListOffsets 1.
        (Produce, ..8, KafkaStorageError)
        | (Fetch, ..11, KafkaStorageError | OffsetNotAvailable)
        | (ListOffsets, ..3, KafkaStorageError) => NotLeaderOrFollower,
        (Fetch, ..9, FencedLeaderEpoch | UnknownLeaderEpoch)
        | (ListOffsets, ..4, FencedLeaderEpoch | UnknownLeaderEpoch) => NotLeaderOrFollower,
        (ListOffsets, ..5, OffsetNotAvailable) | (Metadata, ..6, ListenerNotFound) => LeaderNotAvailable,
        // For transactions, all clients handle the classic protocol's code, so every version gets that.
        (OffsetCommit, ..9, StaleMemberEpoch) | (TxnOffsetCommit, _, StaleMemberEpoch) => IllegalGeneration,
        (ApiKey::ConsumerGroupHeartbeat, _, ErrorCode::InconsistentGroupProtocol) => {
            ErrorCode::GroupIdNotFound
        }
        _ => code,
    }
}

/// The code for a batch that may be in the log. After most codes, librdkafka and franz-go assume that it is not.
/// That includes those of a leader change, which Kafka sends too, and which clients need to find the next leader.
pub fn in_doubt_code(code: ErrorCode) -> ErrorCode {
    match code {
        RequestTimedOut | NotLeaderOrFollower | KafkaStorageError => code,
        _ => NotEnoughReplicasAfterAppend,
    }
}

#[cfg(test)]
mod tests;
