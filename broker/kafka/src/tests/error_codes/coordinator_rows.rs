//! The APIs of groups and transactions.

use bytes::Bytes;
use vltava_kafka::messages::offset_fetch_request::OffsetFetchRequest;
use vltava_model::ErrorCode::*;

use super::fault::Fault::{BadRequest, Coordinator, Forbidden, Moved, NoListener, NoTopic, StaleMetadata};
use super::fault::ORDERS_ID;
use super::row::{Row, row};
use crate::errors::NONE;
use crate::tests::broker::{
    COUNTERS, IDLE, KNOWN, ORDERS, READERS, SHARERS, WORKERS, commit, join_share_group, join_streams_group,
    text,
};

const UNKNOWN_MEMBER: &str = "unknown";
const UNKNOWN_GROUP: &str = "unknown";

/// Adds the codes that the APIs of a group's coordinator share.
fn of_group(row: Row) -> Row {
    row.when(Forbidden, GroupAuthorizationFailed).needs_coordinator(NotCoordinator)
}

/// Adds the codes that the APIs of a transaction's coordinator share.
fn of_transaction(row: Row) -> Row {
    row.when(Forbidden, TransactionalIdAuthorizationFailed).needs_coordinator(CoordinatorLoadInProgress)
}

/// Adds the codes of an API that clients send to all brokers, and that hides what the caller may not see.
fn of_listing(row: Row) -> Row {
    row.when(Forbidden, NONE)
        .needs_coordinator(CoordinatorLoadInProgress)
        .when(Coordinator(NotCoordinator), NONE)
}

pub(super) fn classic_groups() -> Vec<Row> {
    let find = message!(find_coordinator_request::FindCoordinatorRequest {
        key: text(WORKERS),
        coordinator_keys: vec![text(WORKERS)],
    });
    let leave = message!(leave_group_request::LeaveGroupRequest {
        group_id: text(WORKERS),
        member_id: UNKNOWN_MEMBER.to_owned(),
        members: vec![message!(leave_group_request::MemberIdentity { member_id: UNKNOWN_MEMBER.to_owned() })],
    });
    let describe =
        message!(describe_groups_request::DescribeGroupsRequest { groups: vec![UNKNOWN_GROUP.to_owned()] });
    let delete =
        message!(delete_groups_request::DeleteGroupsRequest { groups_names: vec![UNKNOWN_GROUP.to_owned()] });
    vec![
        row(0..=6, find).when(Forbidden, GroupAuthorizationFailed).when(NoListener, CoordinatorNotAvailable),
        // Sarama gives up on an unavailable coordinator in a rebalance.
        of_group(row(0..=9, message!(join_group_request::JoinGroupRequest { group_id: text(WORKERS) })))
            .when(Coordinator(CoordinatorNotAvailable), NotCoordinator),
        of_group(row(0..=5, message!(sync_group_request::SyncGroupRequest { group_id: text(WORKERS) })))
            .when(Coordinator(CoordinatorNotAvailable), NotCoordinator)
            .when(Coordinator(CoordinatorLoadInProgress), RebalanceInProgress),
        of_group(row(0..=4, message!(heartbeat_request::HeartbeatRequest { group_id: text(WORKERS) })))
            .when(Coordinator(CoordinatorNotAvailable), NotCoordinator)
            .when(Coordinator(CoordinatorLoadInProgress), NONE),
        of_group(row(0..=5, leave)).when(BadRequest, UnknownMemberId),
        of_group(row(0..=6, describe)).when(BadRequest, NONE).since(6, BadRequest, GroupIdNotFound),
        of_group(row(0..=3, delete)).when(BadRequest, GroupIdNotFound),
        of_listing(row(0..=5, message!(list_groups_request::ListGroupsRequest {}))),
    ]
}

pub(super) fn offset_fetch() -> OffsetFetchRequest {
    let single = message!(offset_fetch_request::OffsetFetchRequestTopic {
        name: text(ORDERS),
        partition_indexes: vec![0]
    });
    let batched = message!(offset_fetch_request::OffsetFetchRequestTopics {
        name: text(ORDERS),
        topic_id: ORDERS_ID.to_bytes(),
        partition_indexes: vec![0],
    });
    let group = message!(offset_fetch_request::OffsetFetchRequestGroup {
        group_id: text(WORKERS),
        topics: Some(vec![batched])
    });
    OffsetFetchRequest {
        group_id: text(WORKERS),
        topics: Some(vec![single]),
        groups: vec![group],
        require_stable: true,
    }
}

pub(super) fn offsets() -> Vec<Row> {
    let mut plain = commit(WORKERS);
    plain.topics[0].topic_id = ORDERS_ID.to_bytes();
    let mut of_lost_group = plain.clone();
    of_lost_group.group_id = "expired".to_owned();
    of_lost_group.member_id = UNKNOWN_MEMBER.to_owned();
    of_lost_group.generation_id_or_member_epoch = 1;
    let topic = message!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        name: text(ORDERS),
        topic_id: ORDERS_ID.to_bytes(),
        partitions: vec![Default::default()],
    });
    let transactional = message!(txn_offset_commit_request::TxnOffsetCommitRequest {
        transactional_id: text(KNOWN),
        group_id: text(WORKERS),
        topics: vec![topic],
    });
    vec![
        // An unavailable coordinator is fatal to aiokafka, and to Java's consumer before 3.9.
        of_group(row(1..=10, offset_fetch()))
            .when(Coordinator(CoordinatorNotAvailable), NotCoordinator)
            .when(NoTopic, NONE)
            .since(10, NoTopic, UnknownTopicId)
            .when(StaleMetadata, NONE)
            .since(10, StaleMetadata, UnstableOffsetCommit),
        of_group(row(1..=10, plain))
            .when(Coordinator(StaleMemberEpoch), IllegalGeneration)
            .since(9, Coordinator(StaleMemberEpoch), StaleMemberEpoch)
            .when(NoTopic, UnknownTopicOrPartition)
            .since(10, NoTopic, UnknownTopicId)
            .when(StaleMetadata, NotCoordinator),
        // All versions have this code, and it makes a member join again.
        row(1..=10, of_lost_group).when(BadRequest, IllegalGeneration),
        row(0..=6, transactional)
            .when(Forbidden, TransactionalIdAuthorizationFailed)
            .when(Coordinator(NotCoordinator), NotCoordinator)
            .when(Coordinator(CoordinatorNotAvailable), CoordinatorNotAvailable)
            .when(Coordinator(CoordinatorLoadInProgress), CoordinatorNotAvailable)
            .since(2, Coordinator(CoordinatorLoadInProgress), CoordinatorLoadInProgress)
            .when(Coordinator(RequestTimedOut), CoordinatorNotAvailable)
            .since(2, Coordinator(RequestTimedOut), CoordinatorLoadInProgress)
            .when(Coordinator(ProducerFenced), InvalidProducerEpoch)
            .when(Coordinator(StaleMemberEpoch), IllegalGeneration)
            .when(Coordinator(InvalidTxnState), InvalidTxnState)
            .since(4, Coordinator(InvalidTxnState), TransactionAbortable)
            .when(NoTopic, UnknownTopicOrPartition)
            .since(6, NoTopic, UnknownTopicId),
        of_group(row(
            0..=0,
            message!(offset_delete_request::OffsetDeleteRequest { group_id: text(WORKERS) }),
        )),
    ]
}

/// Consumer groups of KIP-848, streams groups and share groups.
pub(super) fn newer_groups() -> Vec<Row> {
    let heartbeat = message!(consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest {
        group_id: text(READERS),
        member_id: UNKNOWN_MEMBER.to_owned(),
        member_epoch: 1,
    });
    let consumers = message!(consumer_group_describe_request::ConsumerGroupDescribeRequest {
        group_ids: vec![text(READERS)]
    });
    let streams = message!(streams_group_describe_request::StreamsGroupDescribeRequest {
        group_ids: vec![text(COUNTERS)]
    });
    let sharers =
        message!(share_group_describe_request::ShareGroupDescribeRequest { group_ids: vec![text(SHARERS)] });
    let fetch = message!(share_fetch_request::ShareFetchRequest {
        group_id: Some(text(SHARERS)),
        member_id: Some(UNKNOWN_MEMBER.to_owned()),
        share_session_epoch: 1,
    });
    let first_fetch = message!(share_fetch_request::ShareFetchRequest {
        group_id: Some(text(SHARERS)),
        member_id: Some("first".to_owned()),
        max_records: 1,
        topics: vec![message!(share_fetch_request::FetchTopic {
            topic_id: ORDERS_ID.to_bytes(),
            partitions: vec![Default::default()]
        })],
    });
    let acknowledge = message!(share_acknowledge_request::ShareAcknowledgeRequest {
        group_id: Some(text(SHARERS)),
        member_id: Some(UNKNOWN_MEMBER.to_owned()),
        share_session_epoch: 1,
    });
    let idle = message!(describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
        group_id: text(IDLE)
    });
    let describe = message!(describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest {
        groups: vec![idle]
    });
    let alter =
        message!(alter_share_group_offsets_request::AlterShareGroupOffsetsRequest { group_id: text(IDLE) });
    let delete =
        message!(delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest { group_id: text(IDLE) });
    let export = message!(vltava_export_request::VltavaExportRequest { body: Bytes::from_static(b"idle") });
    vec![
        of_group(row(0..=1, heartbeat)),
        of_group(row(0..=1, consumers)),
        of_group(row(0..=1, join_streams_group(UNKNOWN_MEMBER))),
        of_group(row(0..=1, streams)),
        of_group(row(1..=1, join_share_group(UNKNOWN_MEMBER))),
        of_group(row(1..=1, sharers)),
        row(1..=2, fetch).when(Forbidden, GroupAuthorizationFailed).when(BadRequest, ShareSessionNotFound),
        row(1..=2, first_fetch)
            .when(Moved, NotLeaderOrFollower)
            .when(NoTopic, UnknownTopicId)
            .when(StaleMetadata, NotLeaderOrFollower),
        row(1..=2, acknowledge)
            .when(Forbidden, GroupAuthorizationFailed)
            .when(BadRequest, ShareSessionNotFound),
        of_group(row(0..=1, describe)),
        of_group(row(0..=0, alter)),
        of_group(row(0..=0, delete)),
        row(0..=0, export)
            .when(Forbidden, GroupAuthorizationFailed)
            .when(Coordinator(NotCoordinator), RequestTimedOut),
    ]
}

pub(super) fn transactions() -> Vec<Row> {
    let init = |transactional_id: Option<String>| {
        message!(init_producer_id_request::InitProducerIdRequest { transactional_id: transactional_id })
    };
    let topic = message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
        name: text(ORDERS),
        partitions: vec![0]
    });
    let batched = message!(add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
        transactional_id: text(KNOWN),
        topics: vec![topic.clone()],
    });
    let add_partitions = message!(add_partitions_to_txn_request::AddPartitionsToTxnRequest {
        transactions: vec![batched],
        v3_and_below_transactional_id: text(KNOWN),
        v3_and_below_topics: vec![topic],
    });
    let add_offsets = message!(add_offsets_to_txn_request::AddOffsetsToTxnRequest {
        transactional_id: text(KNOWN),
        group_id: text(WORKERS),
    });
    let describe = message!(describe_transactions_request::DescribeTransactionsRequest {
        transactional_ids: vec![text(KNOWN)]
    });
    vec![
        row(0..=5, init(None))
            .when(Forbidden, ClusterAuthorizationFailed)
            .needs_controller(CoordinatorLoadInProgress),
        of_transaction(row(0..=5, init(Some(text(KNOWN)))))
            .when(Coordinator(ProducerFenced), InvalidProducerEpoch)
            .since(4, Coordinator(ProducerFenced), ProducerFenced),
        of_transaction(row(0..=5, add_partitions))
            // Only brokers send the batched versions.
            .since(4, Forbidden, ClusterAuthorizationFailed)
            .when(Coordinator(ProducerFenced), InvalidProducerEpoch)
            .since(2, Coordinator(ProducerFenced), ProducerFenced)
            .when(NoTopic, UnknownTopicOrPartition),
        of_transaction(row(0..=4, add_offsets))
            .when(Coordinator(ProducerFenced), InvalidProducerEpoch)
            .since(2, Coordinator(ProducerFenced), ProducerFenced),
        of_transaction(row(
            0..=5,
            message!(end_txn_request::EndTxnRequest { transactional_id: text(KNOWN) }),
        ))
        .when(Coordinator(InvalidTxnState), InvalidTxnState)
        .when(Coordinator(ProducerFenced), InvalidProducerEpoch)
        .since(2, Coordinator(ProducerFenced), ProducerFenced),
        of_transaction(row(0..=0, describe)),
        of_listing(row(0..=2, message!(list_transactions_request::ListTransactionsRequest {}))),
    ]
}
