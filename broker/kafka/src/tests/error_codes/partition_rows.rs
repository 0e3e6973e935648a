//! The APIs that a partition's leader or any broker's metadata answer.

use vltava_model::ErrorCode::*;

use super::fault::Fault::{
    BadRequest, Coordinator, Forbidden, Moved, NewLeader, NoListener, NoTopic, StaleMetadata, Storage,
};
use super::fault::ORDERS_ID;
use super::row::{Row, row};
use crate::tests::broker::{KNOWN, ORDERS, batch, text};

pub(super) fn records() -> Vec<Row> {
    let produce = |transactional_id: Option<String>| {
        let data =
            message!(produce_request::PartitionProduceData { records: batch(transactional_id.is_some()) });
        let topic = message!(produce_request::TopicProduceData {
            name: text(ORDERS),
            topic_id: ORDERS_ID.to_bytes(),
            partition_data: vec![data],
        });
        message!(produce_request::ProduceRequest {
            transactional_id: transactional_id,
            acks: -1,
            topic_data: vec![topic]
        })
    };
    let fetch = |replica_id: i32| {
        let topic = message!(fetch_request::FetchTopic {
            topic: text(ORDERS),
            topic_id: ORDERS_ID.to_bytes(),
            partitions: vec![Default::default()],
        });
        message!(fetch_request::FetchRequest {
            replica_id: replica_id,
            replica_state: message!(fetch_request::ReplicaState { replica_id: replica_id }),
            topics: vec![topic],
        })
    };
    let deleted = message!(delete_records_request::DeleteRecordsTopic {
        name: text(ORDERS),
        partitions: vec![message!(delete_records_request::DeleteRecordsPartition { offset: -1 })],
    });
    let marked = message!(write_txn_markers_request::WritableTxnMarkerTopic {
        name: text(ORDERS),
        partition_indexes: vec![0]
    });
    let marker = message!(write_txn_markers_request::WritableTxnMarker { topics: vec![marked] });
    vec![
        row(3..=13, produce(None))
            .when(Forbidden, TopicAuthorizationFailed)
            .when(Moved, NotLeaderOrFollower)
            // kafka-python 2.0, aiokafka and librdkafka 1.5 send version 7, and do not retry a storage error.
            .when(Storage, NotLeaderOrFollower)
            .since(8, Storage, KafkaStorageError)
            .when(NoTopic, UnknownTopicOrPartition)
            .since(13, NoTopic, UnknownTopicId)
            .when(StaleMetadata, LeaderNotAvailable),
        row(3..=13, produce(Some(text(KNOWN))))
            .when(Coordinator(NotCoordinator), NotEnoughReplicas)
            .when(Coordinator(CoordinatorLoadInProgress), NotEnoughReplicas)
            .when(Coordinator(CoordinatorNotAvailable), NotEnoughReplicas)
            .when(Coordinator(ProducerFenced), InvalidProducerEpoch)
            .when(Coordinator(InvalidTxnState), InvalidTxnState)
            .since(11, Coordinator(InvalidTxnState), TransactionAbortable),
        row(4..=18, fetch(-1))
            .when(Forbidden, TopicAuthorizationFailed)
            .when(Moved, NotLeaderOrFollower)
            // kafka-go sends version 10, and passes a storage error to the application.
            .when(Storage, NotLeaderOrFollower)
            .since(11, Storage, KafkaStorageError)
            .when(NoTopic, UnknownTopicOrPartition)
            .since(13, NoTopic, UnknownTopicId)
            .when(StaleMetadata, NotLeaderOrFollower),
        // Kafka's followers are refused. Before version 7, only the partitions can have an error.
        row(4..=18, fetch(2)).when(BadRequest, UnknownServerError).since(7, BadRequest, InvalidRequest),
        row(0..=2, message!(delete_records_request::DeleteRecordsRequest { topics: vec![deleted] }))
            .when(Forbidden, TopicAuthorizationFailed)
            .when(Moved, NotLeaderOrFollower)
            .when(Storage, KafkaStorageError)
            .when(NewLeader, NotLeaderOrFollower)
            .when(NoTopic, UnknownTopicOrPartition),
        row(1..=2, message!(write_txn_markers_request::WriteTxnMarkersRequest { markers: vec![marker] }))
            .when(Forbidden, ClusterAuthorizationFailed)
            .when(Moved, NotLeaderOrFollower)
            .when(NoTopic, UnknownTopicOrPartition),
    ]
}

pub(super) fn lookups() -> Vec<Row> {
    let latest = message!(list_offsets_request::ListOffsetsTopic {
        name: text(ORDERS),
        partitions: vec![message!(list_offsets_request::ListOffsetsPartition { timestamp: -1 })],
    });
    let epochs = message!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
        topic: text(ORDERS),
        partitions: vec![Default::default()],
    });
    let producers =
        message!(describe_producers_request::TopicRequest { name: text(ORDERS), partition_indexes: vec![0] });
    let named = message!(metadata_request::MetadataRequestTopic { name: Some(text(ORDERS)) });
    let paged = message!(describe_topic_partitions_request::TopicRequest { name: text(ORDERS) });
    vec![
        row(1..=11, message!(list_offsets_request::ListOffsetsRequest { topics: vec![latest] }))
            .when(Forbidden, TopicAuthorizationFailed)
            .when(Moved, NotLeaderOrFollower)
            // Versions 1 and 2 are older than the storage error.
            .when(Storage, NotLeaderOrFollower)
            .since(3, Storage, KafkaStorageError)
            .when(NewLeader, LeaderNotAvailable)
            .since(5, NewLeader, OffsetNotAvailable)
            .when(NoTopic, UnknownTopicOrPartition)
            .when(StaleMetadata, LeaderNotAvailable),
        row(
            2..=4,
            message!(offset_for_leader_epoch_request::OffsetForLeaderEpochRequest { topics: vec![epochs] }),
        )
        .when(Forbidden, TopicAuthorizationFailed)
        .when(Moved, NotLeaderOrFollower)
        .when(Storage, KafkaStorageError)
        .when(NoTopic, UnknownTopicOrPartition),
        row(
            0..=0,
            message!(describe_producers_request::DescribeProducersRequest { topics: vec![producers] }),
        )
        .when(Forbidden, TopicAuthorizationFailed)
        .when(Moved, NotLeaderOrFollower)
        .when(Storage, NotLeaderOrFollower)
        .when(NoTopic, UnknownTopicOrPartition),
        row(0..=13, message!(metadata_request::MetadataRequest { topics: Some(vec![named]) }))
            .when(Forbidden, TopicAuthorizationFailed)
            .when(NoListener, LeaderNotAvailable)
            .since(6, NoListener, ListenerNotFound)
            .when(NoTopic, UnknownTopicOrPartition)
            .when(StaleMetadata, LeaderNotAvailable),
        row(
            0..=0,
            message!(describe_topic_partitions_request::DescribeTopicPartitionsRequest {
                topics: vec![paged]
            }),
        )
        .when(Forbidden, TopicAuthorizationFailed)
        .when(NoListener, ListenerNotFound)
        .when(NoTopic, UnknownTopicOrPartition),
    ]
}
