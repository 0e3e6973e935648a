//! Fetch requests, and how far their responses lead. Only batch headers are parsed.

use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::fetch_response::FetchResponse;
use vltava_model::batch::BatchHeader;

use crate::Fallible;
use crate::connection;

/// The last version of Fetch that uses topic names.
pub const VERSION: i16 = 12;

/// The default `max.partition.fetch.bytes` of Kafka's consumers.
pub const PARTITION_BYTES: usize = 1 << 20;

/// Their default `fetch.max.bytes`.
const RESPONSE_BYTES: i32 = 50 << 20;

/// Where a consumer reads next.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub partition: usize,
    pub offset: u64,
}

/// A request with the limits of Kafka's consumers, without a session.
pub fn request(topic: &str, positions: &[Position]) -> Vec<u8> {
    connection::frame(VERSION, &unencoded(topic, positions))
}

pub fn unencoded(topic: &str, positions: &[Position]) -> FetchRequest {
    let partitions = positions.iter().map(|position| FetchPartition {
        partition: position.partition as i32,
        fetch_offset: position.offset as i64,
        partition_max_bytes: PARTITION_BYTES as i32,
        ..FetchPartition::default()
    });
    let topic =
        FetchTopic { topic: topic.to_owned(), partitions: partitions.collect(), ..FetchTopic::default() };
    FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: RESPONSE_BYTES,
        topics: vec![topic],
        ..FetchRequest::default()
    }
}

/// Moves the positions of a request behind the batches of its response, and returns the size of those.
pub fn advance(positions: &mut [Position], response: &FetchResponse) -> Fallible<u64> {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let mut bytes = 0;
    for position in positions {
        let found = partitions.next().filter(|found| found.partition_index as usize == position.partition);
        let found =
            found.ok_or_else(|| format!("no answer for {position:?}: error {}", response.error_code))?;
        if found.error_code != 0 {
            return Err(format!("fetching {position:?}: error {}", found.error_code).into());
        }
        let mut records = found.records.as_deref().unwrap_or_default();
        // Kafka ends with a part of a batch.
        while let Ok(Some(header)) = BatchHeader::peek(records)
            && let Some(rest) = records.get(header.length..)
        {
            if header.base_offset.get() != position.offset {
                return Err(format!("{} follows {position:?}", header.base_offset).into());
            }
            position.offset = header.end_offset().get();
            bytes += header.length as u64;
            records = rest;
        }
    }
    Ok(bytes)
}
