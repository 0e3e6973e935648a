//! All error codes that clients can see, each with the way to react to it.
//!
//! Names and numbers are Kafka's (`org.apache.kafka.common.protocol.Errors`), for gRPC and the Kafka protocol
//! alike.

use std::fmt;

/// How the receiver of an error should react.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum ErrorClass {
    /// The same request to the same node may succeed after a pause.
    Retry,
    /// The sender's metadata are stale: refresh them, then send the request to the node that they name.
    Refresh,
    /// The request will never succeed as it is.
    GiveUp,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident = $number:literal, $name:literal, $class:ident;)*) => {
        /// An error by Kafka's name and number.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
        #[repr(i16)]
        pub enum ErrorCode { $($(#[$doc])* $variant = $number,)* }

        impl ErrorCode {
            /// Every code, for tests and documents.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Kafka's name, as in `NOT_LEADER_OR_FOLLOWER`.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// How to react to it.
            pub const fn class(self) -> ErrorClass {
                match self { $(Self::$variant => ErrorClass::$class,)* }
            }

            /// Reads Kafka's number; `None` for one that this version does not know.
            pub const fn from_number(number: i16) -> Option<Self> {
                match number { $($number => Some(Self::$variant),)* _ => None }
            }
        }
    };
}

codes! {
    /// An unexpected error; the server's log has details.
    UnknownServerError = -1, "UNKNOWN_SERVER_ERROR", GiveUp;
    /// The offset is below the log start or above the high watermark.
    OffsetOutOfRange = 1, "OFFSET_OUT_OF_RANGE", GiveUp;
    /// A batch failed its checksum or is malformed.
    CorruptMessage = 2, "CORRUPT_MESSAGE", GiveUp;
    /// No such topic or partition is known here (yet).
    UnknownTopicOrPartition = 3, "UNKNOWN_TOPIC_OR_PARTITION", Refresh;
    /// No replica can lead this partition now.
    LeaderNotAvailable = 5, "LEADER_NOT_AVAILABLE", Refresh;
    /// Another broker leads this partition.
    NotLeaderOrFollower = 6, "NOT_LEADER_OR_FOLLOWER", Refresh;
    /// The request was not finished in time; whether it took effect is unknown.
    RequestTimedOut = 7, "REQUEST_TIMED_OUT", Retry;
    /// No such broker is registered, or it is fenced.
    BrokerNotAvailable = 8, "BROKER_NOT_AVAILABLE", Retry;
    /// A record or batch is larger than the topic allows.
    MessageTooLarge = 10, "MESSAGE_TOO_LARGE", GiveUp;
    /// The metadata of a committed offset are longer than `offset.metadata.max.bytes`.
    OffsetMetadataTooLarge = 12, "OFFSET_METADATA_TOO_LARGE", GiveUp;
    /// The connection broke before a response came; whether the request took effect is unknown.
    NetworkException = 13, "NETWORK_EXCEPTION", Refresh;
    /// The coordinator is still loading its state.
    CoordinatorLoadInProgress = 14, "COORDINATOR_LOAD_IN_PROGRESS", Retry;
    /// No broker can coordinate the group now.
    CoordinatorNotAvailable = 15, "COORDINATOR_NOT_AVAILABLE", Refresh;
    /// Another broker coordinates the group.
    NotCoordinator = 16, "NOT_COORDINATOR", Refresh;
    /// The topic's name is not legal.
    InvalidTopicException = 17, "INVALID_TOPIC_EXCEPTION", GiveUp;
    /// Fewer in-sync replicas than `min.insync.replicas`: nothing was written.
    NotEnoughReplicas = 19, "NOT_ENOUGH_REPLICAS", Retry;
    /// Written, but the in-sync replicas fell below `min.insync.replicas` before it was replicated.
    NotEnoughReplicasAfterAppend = 20, "NOT_ENOUGH_REPLICAS_AFTER_APPEND", Retry;
    /// `acks` is none of 0, 1, all.
    InvalidRequiredAcks = 21, "INVALID_REQUIRED_ACKS", GiveUp;
    /// The request's generation is not the group's current one.
    IllegalGeneration = 22, "ILLEGAL_GENERATION", GiveUp;
    /// The member has no type or protocol in common with the group.
    InconsistentGroupProtocol = 23, "INCONSISTENT_GROUP_PROTOCOL", GiveUp;
    /// The group's id is not legal.
    InvalidGroupId = 24, "INVALID_GROUP_ID", GiveUp;
    /// The group has no such member (any more): join again.
    UnknownMemberId = 25, "UNKNOWN_MEMBER_ID", GiveUp;
    /// The session timeout is outside of what the broker allows.
    InvalidSessionTimeout = 26, "INVALID_SESSION_TIMEOUT", GiveUp;
    /// The group is rebalancing: join again.
    RebalanceInProgress = 27, "REBALANCE_IN_PROGRESS", GiveUp;
    /// The principal may not do this to the topic.
    TopicAuthorizationFailed = 29, "TOPIC_AUTHORIZATION_FAILED", GiveUp;
    /// The principal may not do this to the group.
    GroupAuthorizationFailed = 30, "GROUP_AUTHORIZATION_FAILED", GiveUp;
    /// The principal may not do this to the cluster.
    ClusterAuthorizationFailed = 31, "CLUSTER_AUTHORIZATION_FAILED", GiveUp;
    /// A timestamp lies outside what the topic accepts.
    InvalidTimestamp = 32, "INVALID_TIMESTAMP", GiveUp;
    /// The listener does not offer this SASL mechanism.
    UnsupportedSaslMechanism = 33, "UNSUPPORTED_SASL_MECHANISM", GiveUp;
    /// The request is not valid at this stage of a login.
    IllegalSaslState = 34, "ILLEGAL_SASL_STATE", GiveUp;
    /// The server does not know this version of the request.
    UnsupportedVersion = 35, "UNSUPPORTED_VERSION", GiveUp;
    /// A topic of that name exists.
    TopicAlreadyExists = 36, "TOPIC_ALREADY_EXISTS", GiveUp;
    /// The number of partitions is not legal.
    InvalidPartitions = 37, "INVALID_PARTITIONS", GiveUp;
    /// The replication factor is below 1 or above the number of usable brokers.
    InvalidReplicationFactor = 38, "INVALID_REPLICATION_FACTOR", GiveUp;
    /// The replica assignment is not legal.
    InvalidReplicaAssignment = 39, "INVALID_REPLICA_ASSIGNMENT", GiveUp;
    /// A configuration's name or value is not legal.
    InvalidConfig = 40, "INVALID_CONFIG", GiveUp;
    /// The node is not the active controller.
    NotController = 41, "NOT_CONTROLLER", Refresh;
    /// The request contradicts itself or lacks something.
    InvalidRequest = 42, "INVALID_REQUEST", GiveUp;
    /// The record batch's format version is not supported.
    UnsupportedForMessageFormat = 43, "UNSUPPORTED_FOR_MESSAGE_FORMAT", GiveUp;
    /// A policy refuses the request.
    PolicyViolation = 44, "POLICY_VIOLATION", GiveUp;
    /// A batch's sequence leaves a gap to the last one of this producer.
    OutOfOrderSequenceNumber = 45, "OUT_OF_ORDER_SEQUENCE_NUMBER", GiveUp;
    /// A duplicate of a batch that was written, but is too old for its offset to be known.
    DuplicateSequenceNumber = 46, "DUPLICATE_SEQUENCE_NUMBER", GiveUp;
    /// A newer incarnation of this producer exists.
    InvalidProducerEpoch = 47, "INVALID_PRODUCER_EPOCH", GiveUp;
    /// The transaction's state does not allow this, for example a commit when nothing was written.
    InvalidTxnState = 48, "INVALID_TXN_STATE", GiveUp;
    /// The transactional id is unknown, or has another producer id by now: initialise the producer again.
    InvalidProducerIdMapping = 49, "INVALID_PRODUCER_ID_MAPPING", GiveUp;
    /// The transaction timeout is 0 or above `transaction.max.timeout.ms`.
    InvalidTransactionTimeout = 50, "INVALID_TRANSACTION_TIMEOUT", GiveUp;
    /// The producer's last transaction is still being ended.
    ConcurrentTransactions = 51, "CONCURRENT_TRANSACTIONS", Retry;
    /// A newer coordinator has written to this partition for the same producer.
    TransactionCoordinatorFenced = 52, "TRANSACTION_COORDINATOR_FENCED", GiveUp;
    /// The principal may not use this transactional id.
    TransactionalIdAuthorizationFailed = 53, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", GiveUp;
    /// There is no authorizer: `authorizer.class.name` is not set.
    SecurityDisabled = 54, "SECURITY_DISABLED", GiveUp;
    /// Not done, since something else in the request failed.
    OperationNotAttempted = 55, "OPERATION_NOT_ATTEMPTED", GiveUp;
    /// The log directory of this partition failed.
    KafkaStorageError = 56, "KAFKA_STORAGE_ERROR", Refresh;
    /// The credentials were rejected.
    SaslAuthenticationFailed = 58, "SASL_AUTHENTICATION_FAILED", GiveUp;
    /// The broker does not know the producer id.
    UnknownProducerId = 59, "UNKNOWN_PRODUCER_ID", GiveUp;
    /// Other partitions are being reassigned.
    ReassignmentInProgress = 60, "REASSIGNMENT_IN_PROGRESS", GiveUp;
    /// The group still has members.
    NonEmptyGroup = 68, "NON_EMPTY_GROUP", GiveUp;
    /// No such group.
    GroupIdNotFound = 69, "GROUP_ID_NOT_FOUND", GiveUp;
    /// No such fetch session.
    FetchSessionIdNotFound = 70, "FETCH_SESSION_ID_NOT_FOUND", Retry;
    /// The request's fetch session epoch is out of order, or the follower has subscribed on a later stream.
    InvalidFetchSessionEpoch = 71, "INVALID_FETCH_SESSION_EPOCH", Retry;
    /// The partition's leader has no listener with the name that the client connected to.
    ListenerNotFound = 72, "LISTENER_NOT_FOUND", Refresh;
    /// The request names an older leader epoch than the broker knows.
    FencedLeaderEpoch = 74, "FENCED_LEADER_EPOCH", Refresh;
    /// The request names a newer leader epoch than the broker knows yet.
    UnknownLeaderEpoch = 75, "UNKNOWN_LEADER_EPOCH", Retry;
    /// The record batch's compression is not known.
    UnsupportedCompressionType = 76, "UNSUPPORTED_COMPRESSION_TYPE", GiveUp;
    /// The request names an older registration of a broker.
    StaleBrokerEpoch = 77, "STALE_BROKER_EPOCH", GiveUp;
    /// Offsets of the request are not available yet on this leader.
    OffsetNotAvailable = 78, "OFFSET_NOT_AVAILABLE", Retry;
    /// Join again with the member id from this response.
    MemberIdRequired = 79, "MEMBER_ID_REQUIRED", GiveUp;
    /// The preferred leader cannot lead now.
    PreferredLeaderNotAvailable = 80, "PREFERRED_LEADER_NOT_AVAILABLE", Retry;
    /// The group has as many members as it may have.
    GroupMaxSizeReached = 81, "GROUP_MAX_SIZE_REACHED", GiveUp;
    /// A newer process has the same `group.instance.id`.
    FencedInstanceId = 82, "FENCED_INSTANCE_ID", GiveUp;
    /// No replica of the partition is eligible to lead.
    EligibleLeadersNotAvailable = 83, "ELIGIBLE_LEADERS_NOT_AVAILABLE", Retry;
    /// The partition already has the requested leader.
    ElectionNotNeeded = 84, "ELECTION_NOT_NEEDED", GiveUp;
    /// The partition is not being reassigned, so there is nothing to cancel.
    NoReassignmentInProgress = 85, "NO_REASSIGNMENT_IN_PROGRESS", GiveUp;
    /// The group's members subscribe to the topic.
    GroupSubscribedToTopic = 86, "GROUP_SUBSCRIBED_TO_TOPIC", GiveUp;
    /// A record breaks a rule of the topic.
    InvalidRecord = 87, "INVALID_RECORD", GiveUp;
    /// Offsets of the partition were committed in a transaction that has not ended.
    UnstableOffsetCommit = 88, "UNSTABLE_OFFSET_COMMIT", Retry;
    /// The server is busy, or the client is over a quota; nothing was done.
    ThrottlingQuotaExceeded = 89, "THROTTLING_QUOTA_EXCEEDED", Retry;
    /// The producer was fenced by a newer one.
    ProducerFenced = 90, "PRODUCER_FENCED", GiveUp;
    /// No such resource.
    ResourceNotFound = 91, "RESOURCE_NOT_FOUND", GiveUp;
    /// The resource exists already.
    DuplicateResource = 92, "DUPLICATE_RESOURCE", GiveUp;
    /// The password's iterations, salt or keys are not acceptable.
    UnacceptableCredential = 93, "UNACCEPTABLE_CREDENTIAL", GiveUp;
    /// The partition changed since the sender last saw it.
    InvalidUpdateVersion = 95, "INVALID_UPDATE_VERSION", Refresh;
    /// No topic has that id (any more).
    UnknownTopicId = 100, "UNKNOWN_TOPIC_ID", Refresh;
    /// A live process has registered the same node id.
    DuplicateBrokerRegistration = 101, "DUPLICATE_BROKER_REGISTRATION", Retry;
    /// The broker is not registered.
    BrokerIdNotRegistered = 102, "BROKER_ID_NOT_REGISTERED", Refresh;
    /// The topic id does not belong to the cluster's metadata as the sender knows it.
    InconsistentTopicId = 103, "INCONSISTENT_TOPIC_ID", Refresh;
    /// The cluster id is another cluster's.
    InconsistentClusterId = 104, "INCONSISTENT_CLUSTER_ID", GiveUp;
    /// No producer has that transactional id.
    TransactionalIdNotFound = 105, "TRANSACTIONAL_ID_NOT_FOUND", GiveUp;
    /// The fetch session identifies topics differently: by id instead of by name, or the reverse.
    FetchSessionTopicIdError = 106, "FETCH_SESSION_TOPIC_ID_ERROR", Retry;
    /// A broker in the new ISR is fenced, shutting down or of another epoch.
    IneligibleReplica = 107, "INELIGIBLE_REPLICA", Retry;
    /// The ISR was changed, but this broker is no longer the leader.
    NewLeaderElected = 108, "NEW_LEADER_ELECTED", Refresh;
    /// The coordinator has another epoch for the member: it gives up its partitions and joins again.
    FencedMemberEpoch = 110, "FENCED_MEMBER_EPOCH", GiveUp;
    /// Another process has the same `group.instance.id`, and has not left.
    UnreleasedInstanceId = 111, "UNRELEASED_INSTANCE_ID", GiveUp;
    /// The coordinator does not know this assignor.
    UnsupportedAssignor = 112, "UNSUPPORTED_ASSIGNOR", GiveUp;
    /// The member's epoch is stale: its next heartbeat returns the current one.
    StaleMemberEpoch = 113, "STALE_MEMBER_EPOCH", Retry;
    /// The listener does not know addresses of this kind.
    MismatchedEndpointType = 114, "MISMATCHED_ENDPOINT_TYPE", GiveUp;
    /// The controller rejects the broker because it was decommissioned.
    InvalidRegistration = 119, "INVALID_REGISTRATION", Retry;
    /// The transaction can't be committed any more: abort it, then continue.
    TransactionAbortable = 120, "TRANSACTION_ABORTABLE", GiveUp;
    /// The member of a share group does not hold the record: its lock has expired, or it was acknowledged.
    InvalidRecordState = 121, "INVALID_RECORD_STATE", GiveUp;
    /// The broker has no such share session: open another one.
    ShareSessionNotFound = 122, "SHARE_SESSION_NOT_FOUND", Retry;
    /// The request is not the next one of its share session: open another one.
    InvalidShareSessionEpoch = 123, "INVALID_SHARE_SESSION_EPOCH", Retry;
    /// The state of a share partition was reset, or loaded again, since this leader has loaded it.
    FencedStateEpoch = 124, "FENCED_STATE_EPOCH", Refresh;
    /// A voter of that id exists already.
    DuplicateVoter = 126, "DUPLICATE_VOTER", GiveUp;
    /// No such voter.
    VoterNotFound = 127, "VOTER_NOT_FOUND", GiveUp;
    /// The regular expression can't be read, or takes too much memory.
    InvalidRegularExpression = 128, "INVALID_REGULAR_EXPRESSION", GiveUp;
    /// The connection leads to another broker or cluster than the client expects: it restarts from its
    /// bootstrap servers.
    RebootstrapRequired = 129, "REBOOTSTRAP_REQUIRED", GiveUp;
    /// The broker has `group.share.max.share.sessions` share sessions.
    ShareSessionLimitReached = 133, "SHARE_SESSION_LIMIT_REACHED", Retry;
}

impl ErrorCode {
    /// Kafka's number.
    pub const fn number(self) -> i16 {
        self as i16
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_names_are_unique_and_read_back() {
        for (i, code) in ErrorCode::ALL.iter().enumerate() {
            assert_eq!(ErrorCode::from_number(code.number()), Some(*code));
            assert!(ErrorCode::ALL[..i].iter().all(|other| other.name() != code.name()));
        }
    }
}
