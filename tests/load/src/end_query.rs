//! Asks one broker for the end of a partition, once and on a new connection.

use std::sync::Arc;

use vltava_kafka::client::Call;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_model::{LeaderEpoch, Offset, TopicPartition};

use crate::Security;
use crate::connection::Connection;
use crate::consumer::{FETCH, LIST_OFFSETS, optional_offset};

/// Its methods return `None` if the broker names no end, for whatever reason.
#[derive(Clone, Debug)]
pub struct EndQuery {
    pub topic: Arc<str>,
    pub partition: TopicPartition,
    pub epoch: LeaderEpoch,
    /// Where a fetch starts.
    pub offset: Offset,
}

impl EndQuery {
    pub async fn fetch(&self, address: &str) -> Option<Offset> {
        let partitions = vec![FetchPartition {
            partition: self.partition.partition.get() as i32,
            current_leader_epoch: self.epoch.get() as i32,
            fetch_offset: self.offset.get() as i64,
            partition_max_bytes: 1,
            ..FetchPartition::default()
        }];
        let topic =
            FetchTopic { topic_id: self.partition.topic.to_bytes(), partitions, ..FetchTopic::default() };
        let response =
            call(address, FETCH, FetchRequest { topics: vec![topic], ..FetchRequest::default() }).await?;
        let answer = response.responses.first()?.partitions.first()?;
        optional_offset(answer.high_watermark).filter(|_| answer.error_code == 0)
    }

    pub async fn list_offsets(&self, address: &str) -> Option<Offset> {
        let partitions = vec![ListOffsetsPartition {
            partition_index: self.partition.partition.get() as i32,
            current_leader_epoch: self.epoch.get() as i32,
            timestamp: -1,
        }];
        let topics = vec![ListOffsetsTopic { name: self.topic.to_string(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
        let response = call(address, LIST_OFFSETS, request).await?;
        let answer = response.topics.first()?.partitions.first()?;
        optional_offset(answer.offset).filter(|_| answer.error_code == 0)
    }
}

async fn call<R: Call>(address: &str, version: i16, request: R) -> Option<R::Response> {
    let connection = Connection::open(address, "end query", &Security::default()).await.ok()?;
    connection.call(version, &request).await.ok()
}
