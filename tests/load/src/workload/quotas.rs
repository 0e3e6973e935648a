//! Clients that send requests as fast as a leader responds, and ignore throttle times.
//!
//! A broker forgets a client's usage when it restarts, so the quota is checked for each connection.

use std::time::Duration;

use tokio::time::Instant;
use vltava_history::keys::KeyValue;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_model::batch::{BatchBuilder, Compression};

use crate::cluster::REQUEST_TIMEOUT;
use crate::connection::Connection;
use crate::consumer::FETCH;
use crate::producer::{PRODUCE, base_offset, build_batch, produce_request};
use crate::{RequestError, Run, Topic};

/// The harness sets both byte rates of this client id to [`BYTES_PER_SECOND`] before it creates the topic.
pub const CLIENT_ID: &str = "greedy";
pub const BYTES_PER_SECOND: usize = 8 << 10;

const RECORD_BYTES: usize = 4 << 10;
/// All quota windows together. A client may use their bytes at once.
const WINDOWS: Duration = Duration::from_secs(12);
/// Usage leaves the windows in steps, so the mean rate can be somewhat above the quota.
const TOLERANCE: f64 = 1.25;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub enum GreedyClient {
    Producer,
    /// It reads the first record again and again.
    Consumer,
}

struct Transfer {
    bytes: usize,
    throttle_time_ms: i32,
}

impl GreedyClient {
    /// The run counts each transfer on a connection that has been throttled as progress under this name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Producer => "greedy producer",
            Self::Consumer => "greedy consumer",
        }
    }

    /// Uses the first partition of a topic that the history does not know, until the run is stopped.
    pub async fn run(self, run: Run, topic: Topic) {
        while run.sleep(RETRY_BACKOFF).await {
            if let Err(RequestError::InvalidResponse(reason)) = self.use_leader(&run, &topic).await {
                return run.report(format!("the {}: {reason}", self.name()));
            }
        }
    }

    async fn use_leader(self, run: &Run, topic: &Topic) -> Result<(), RequestError> {
        let mut cluster = run.kafka_cluster(CLIENT_ID);
        let node = cluster.leader(topic, 0).await?.node;
        let connection = cluster.node(node).await?;
        let started_at = Instant::now();
        let mut total_bytes = 0;
        let mut is_throttled = false;
        while !run.is_stopped() {
            let transfer = tokio::time::timeout(WINDOWS, self.transfer(&connection, topic)).await;
            let Transfer { bytes, throttle_time_ms } =
                transfer.unwrap_or(Err(RequestError::NoResponse("the request timed out")))?;
            total_bytes += bytes;
            let elapsed = started_at.elapsed();
            let allowed_bytes = TOLERANCE * BYTES_PER_SECOND as f64 * (elapsed + WINDOWS).as_secs_f64();
            if total_bytes as f64 > allowed_bytes || throttle_time_ms > WINDOWS.as_millis() as i32 {
                return Err(RequestError::InvalidResponse(format!(
                    "broker {node} allowed {total_bytes} bytes in {elapsed:?}, and throttles for {throttle_time_ms} ms"
                )));
            }
            if is_throttled && bytes > 0 {
                run.note_commit(self.name());
            }
            is_throttled |= throttle_time_ms > 0;
        }
        Ok(())
    }

    async fn transfer(self, connection: &Connection, topic: &Topic) -> Result<Transfer, RequestError> {
        match self {
            Self::Producer => produce(connection, topic).await,
            Self::Consumer => fetch(connection, topic).await,
        }
    }
}

async fn produce(connection: &Connection, topic: &Topic) -> Result<Transfer, RequestError> {
    let record = KeyValue { key: None, value: Some(vec![0; RECORD_BYTES]) };
    let batch = build_batch(BatchBuilder::new(Compression::None), vec![record]);
    let response = connection.call(PRODUCE, &produce_request(topic, 0, &batch, REQUEST_TIMEOUT)).await?;
    let transfer = Transfer { bytes: RECORD_BYTES, throttle_time_ms: response.throttle_time_ms };
    base_offset(response).map(|_| transfer)
}

async fn fetch(connection: &Connection, topic: &Topic) -> Result<Transfer, RequestError> {
    let partitions = vec![FetchPartition { partition_max_bytes: RECORD_BYTES as i32, ..Default::default() }];
    let request = FetchRequest {
        max_wait_ms: RETRY_BACKOFF.as_millis() as i32,
        min_bytes: 1,
        topics: vec![FetchTopic { topic_id: topic.id.to_bytes(), partitions, ..Default::default() }],
        ..Default::default()
    };
    let response = connection.call(FETCH, &request).await?;
    RequestError::check(response.error_code)?;
    let mut bytes = 0;
    for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
        RequestError::check(partition.error_code)?;
        bytes += partition.records.as_ref().map_or(0, |records| records.len());
    }
    Ok(Transfer { bytes, throttle_time_ms: response.throttle_time_ms })
}
