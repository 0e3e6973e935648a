//! Looks up a partition's start offset at its leader: the earliest, the latest, or by timestamp.

use std::time::Duration;

use tokio::time::Instant;
use vltava_model::{ErrorCode, Offset, PartitionIndex};
use vltava_proto::v1::{ListOffsetsRequest, OffsetQuery, offset_query};

use super::options::{Isolation, StartAt};
use crate::backoff::Backoff;
use crate::cluster::Client;
use crate::error::ClientError;
use crate::topic_id_guard::TopicIdGuard;

/// Timeout of one request to the leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The offset of the first record to read. Retries until `deadline`.
///
/// # Errors
/// When the topic is gone, or the leader can't be reached in time.
pub(super) async fn find(
    client: &Client,
    guard: &mut TopicIdGuard,
    partition: PartitionIndex,
    (start, isolation): (StartAt, Isolation),
    deadline: Instant,
) -> Result<Offset, ClientError> {
    let mut at = match start {
        StartAt::Offset(offset) => return Ok(offset),
        StartAt::Earliest => offset_query::At::Earliest(true),
        StartAt::Latest => offset_query::At::Latest(true),
        StartAt::Timestamp(ms) => offset_query::At::TimestampMs(ms),
    };
    let wait = client.wait_for(format!("looking up the start offset of {}-{partition}", guard.name()));
    let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
    loop {
        match list_offset(client, guard, partition, (at, isolation)).await {
            Ok(Some(offset)) => return Ok(offset),
            // All records are older than the timestamp: start at the end.
            Ok(None) => {
                at = offset_query::At::Latest(true);
                continue;
            }
            Err(error) if error.is_retriable() && Instant::now() < deadline => wait.because(&error),
            Err(error) => return Err(error),
        }
        backoff.wait().await;
        client.refresh_guarded(guard).await?;
    }
}

async fn list_offset(
    client: &Client,
    guard: &mut TopicIdGuard,
    partition: PartitionIndex,
    (at, isolation): (offset_query::At, Isolation),
) -> Result<Option<Offset>, ClientError> {
    let mut leader = client.leader(guard, partition)?;
    let query = OffsetQuery { partition: partition.get(), at: Some(at) };
    let request = ListOffsetsRequest {
        topic: guard.name().to_owned(),
        partitions: vec![query],
        topic_id: guard.wire_id(),
        isolation_level: isolation.to_proto(),
    };
    let call = leader.client.list_offsets(request);
    let expected_leader = (leader.node, leader.epoch);
    let response = client.await_leader(guard, partition, expected_leader, REQUEST_TIMEOUT, call).await?;
    let response = response.into_inner().partitions.into_iter().next();
    let response =
        response.ok_or_else(|| ClientError::new(ErrorCode::UnknownServerError, "the response is empty"))?;
    match response.error {
        Some(error) => Err(error.into()),
        None => Ok(response.offset.map(Offset::new)),
    }
}
