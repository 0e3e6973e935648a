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

struct Progress {
    snapshot: SchemaSnapshot,
    /// Requests see the copy only after it has reached the high watermark once.
    is_loaded: bool,
    fetched_at: Instant,
}

pub async fn run(state: &Arc<BrokerState>, status: &RegistryStatus) {
    let mut published = state.metadata_published();
    let mut is_needed = state.schemas.is_needed.subscribe();
    let mut progress: Option<Progress> = None;
    let mut backoff = RETRY_BACKOFF;
    let mut outage = Outage::default();
    loop {
        let image = state.image();
        let is_enabled = *is_needed.borrow() || image.has_schema_registry();
        let topic = image.topic_named(TOPIC).map(|topic| topic.id).filter(|_| is_enabled);
        progress.take_if(|progress| Some(progress.snapshot.topic) != topic);
        state.schemas.snapshot.send_if_modified(|it| it.take_if(|it| Some(it.topic) != topic).is_some());
        let leader = if is_enabled { SchemaLeader::find(&image) } else { Ok(None) };
        drop(image);
        let result = match leader {
            Ok(Some(leader)) => advance(state, leader, &mut progress).await,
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
    current: &mut Option<Progress>,
) -> Result<(), Refusal> {
    let progress = current.get_or_insert_with(|| Progress::new(leader));
    let previous_epoch = Some(progress.snapshot.epoch).filter(|epoch| *epoch != leader.epoch);
    let request = FetchSchemasRequest {
        offset: Some(progress.snapshot.next_offset.get()),
        previous_epoch: previous_epoch.map(|epoch| epoch.get()),
        max_wait_ms: if progress.is_loaded && previous_epoch.is_none() { FETCH_WAIT_MAX_MS } else { 0 },
        ..leader.request()
    };
    let response = leader.fetch(state, request).await?;
    let tombstone_retention = Duration::from_millis(state.topic_config(leader.topic).delete_retention_ms);
    let may_miss_tombstones = progress.fetched_at.elapsed() > tombstone_retention.max(INTERRUPTION_MIN);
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
        let before = progress.snapshot.clone();
        let batches = response.batches;
        let applied = vltava_threads::offload(move || apply(before, batches));
        let after = vltava_threads::joined(applied).await?;
        if after.replay.has_moved_offsets() && !progress.snapshot.replay.has_moved_offsets() {
            *progress = Progress::new(leader);
            progress.snapshot.replay = Arc::new(after.replay.restarted());
            return Ok(());
        }
        progress.snapshot = after;
    }
    if response.next_offset >= response.high_watermark
        && let Some(replay) = progress.snapshot.replay.restarted_as_copy()
        && !state.topic_config(leader.topic).schema_registry_owner.is_empty()
    {
        *progress = Progress::new(leader);
        progress.snapshot.replay = Arc::new(replay);
        return Ok(());
    }
    progress.fetched_at = Instant::now();
    progress.snapshot.epoch = leader.epoch;
    progress.snapshot.next_offset = Offset::new(response.next_offset);
    progress.is_loaded |= response.next_offset >= response.high_watermark;
    if progress.is_loaded {
        state.schemas.snapshot.send_replace(Some(progress.snapshot.clone()));
    }
    Ok(())
}

impl Progress {
    fn new(leader: SchemaLeader) -> Self {
        let snapshot = SchemaSnapshot {
            topic: leader.topic,
            epoch: leader.epoch,
            next_offset: Offset::ZERO,
            registry: Arc::default(),
            replay: Arc::default(),
            skipped_records: 0,
        };
        Self { snapshot, is_loaded: false, fetched_at: Instant::now() }
    }
}

fn apply(mut snapshot: SchemaSnapshot, batches: Bytes) -> Result<SchemaSnapshot, Refusal> {
    let registry = Arc::make_mut(&mut snapshot.registry);
    let replay = Arc::make_mut(&mut snapshot.replay);
    for batch in Batch::split(batches, usize::MAX)? {
        if batch.header().is_control {
            continue;
        }
        batch.visit(|record| {
            if record.offset >= snapshot.next_offset
                && let Err(error) = replay.apply(registry, record.offset.get(), record.key.unwrap_or_default(), record.value)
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
