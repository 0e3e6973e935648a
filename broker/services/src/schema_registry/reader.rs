//! Applies the committed records of `_schemas` to this broker's copy of the registry. It reads from the leader, so
//! a broker needs no replica of the topic.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_broker_core::requests::schema_log::{FETCH_WAIT_MAX_MS, RETRY_BACKOFF, SchemaLeader};
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::state::schema_cache::SchemaSnapshot;
use vltava_model::batch::Batch;
use vltava_model::schema_registry::TOPIC;
use vltava_model::{Offset, Refusal};
use vltava_node::outage::Outage;
use vltava_proto::v1::FetchSchemasRequest;

use super::status::RegistryStatus;

const SKIPPED_RECORDS_LOGGED: u64 = 20;

/// A shorter time between two fetches is no interruption, whatever `delete.retention.ms` is.
const INTERRUPTION_MIN: Duration = Duration::from_secs(20);

struct Replay {
    snapshot: SchemaSnapshot,
    /// Requests see the copy only after it has reached the high watermark once.
    is_loaded: bool,
    fetched_at: Instant,
}

pub async fn run(state: &Arc<BrokerState>, status: &RegistryStatus) {
    let mut published = state.metadata_published();
    let mut is_needed = state.schemas.is_needed.subscribe();
    let mut replay: Option<Replay> = None;
    let mut backoff = RETRY_BACKOFF;
    let mut outage = Outage::default();
    loop {
        let image = state.image();
        let is_enabled = *is_needed.borrow() || image.has_schema_registry();
        let topic = image.topic_named(TOPIC).map(|topic| topic.id).filter(|_| is_enabled);
        replay.take_if(|replay| Some(replay.snapshot.topic) != topic);
        state.schemas.snapshot.send_if_modified(|it| it.take_if(|it| Some(it.topic) != topic).is_some());
        let leader = if is_enabled { SchemaLeader::find(&image) } else { Ok(None) };
        drop(image);
        let result = match leader {
            Ok(Some(leader)) => advance(state, leader, &mut replay).await,
            Ok(None) => {
                status.note_success();
                tokio::select! {
                    biased;
                    _ = published.changed() => Ok(()),
                    _ = is_needed.changed() => Ok(()),
                }
            }
            Err(refusal) => Err(refusal),
        };
        let Err(refusal) = result else {
            status.note_success();
            outage.reset();
            backoff.reset();
            continue;
        };
        if outage.record_failure(&refusal.message).is_some() {
            tracing::warn!(%refusal, "the schema registry can't read {TOPIC}");
        }
        status.note_failure(refusal.message);
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Fetches and applies the next batches. Clears `current` if the topic must be read from its start again.
async fn advance(
    state: &Arc<BrokerState>,
    leader: SchemaLeader,
    current: &mut Option<Replay>,
) -> Result<(), Refusal> {
    let replay = current.get_or_insert_with(|| Replay::new(leader));
    let previous_epoch = Some(replay.snapshot.epoch).filter(|epoch| *epoch != leader.epoch);
    let request = FetchSchemasRequest {
        offset: Some(replay.snapshot.next_offset.get()),
        previous_epoch: previous_epoch.map(|epoch| epoch.get()),
        max_wait_ms: if replay.is_loaded && previous_epoch.is_none() { FETCH_WAIT_MAX_MS } else { 0 },
        ..leader.request()
    };
    let response = leader.fetch(state, request).await?;
    let tombstone_retention = Duration::from_millis(state.topic_config(leader.topic).delete_retention_ms);
    let may_miss_tombstones = replay.fetched_at.elapsed() > tombstone_retention.max(INTERRUPTION_MIN);
    if response.has_diverged {
        tracing::warn!("{TOPIC} has lost committed records: the schema registry reads it again");
        // Validation must no longer accept the ids of the lost schemas.
        state.schemas.snapshot.send_replace(None);
    }
    if response.has_diverged || may_miss_tombstones {
        *current = None;
        return Ok(());
    }
    if !response.batches.is_empty() {
        let before = replay.snapshot.clone();
        let batches = response.batches;
        let applied = vltava_threads::offload(move || apply(before, batches));
        replay.snapshot = vltava_threads::joined(applied).await?;
    }
    replay.fetched_at = Instant::now();
    replay.snapshot.epoch = leader.epoch;
    replay.snapshot.next_offset = Offset::new(response.next_offset);
    replay.is_loaded |= response.next_offset >= response.high_watermark;
    if replay.is_loaded {
        state.schemas.snapshot.send_replace(Some(replay.snapshot.clone()));
    }
    Ok(())
}

impl Replay {
    fn new(leader: SchemaLeader) -> Self {
        let snapshot = SchemaSnapshot {
            topic: leader.topic,
            epoch: leader.epoch,
            next_offset: Offset::ZERO,
            registry: Arc::default(),
            skipped_records: 0,
        };
        Self { snapshot, is_loaded: false, fetched_at: Instant::now() }
    }
}

fn apply(mut snapshot: SchemaSnapshot, batches: Bytes) -> Result<SchemaSnapshot, Refusal> {
    let registry = Arc::make_mut(&mut snapshot.registry);
    for batch in Batch::split(batches, usize::MAX)? {
        if batch.header().is_control {
            continue;
        }
        batch.visit(|record| {
            if record.offset >= snapshot.next_offset
                && let Err(error) = registry.apply(record.key.unwrap_or_default(), record.value)
            {
                snapshot.skipped_records += 1;
                if snapshot.skipped_records <= SKIPPED_RECORDS_LOGGED {
                    let error = error.to_string();
                    tracing::warn!(offset = %record.offset, ?error, "the schema registry skips a record of {TOPIC}");
                }
            }
        })?;
    }
    Ok(snapshot)
}
