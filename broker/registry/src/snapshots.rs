//! Exports the registry for a backup, and merges such a snapshot in a restore.

use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::requests::schema_log::{self, Freshness};
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::state::BrokerState;
use vltava_model::schema_registry::TOPIC;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::{ImportSchemasResponse, SchemaRecord};
use vltava_registry::Registry;

use super::writer::{self, Change};
use super::{SchemaRegistry, topic};

/// A broker may have to read the whole topic first.
const LOAD_TIMEOUT: Duration = Duration::from_secs(20);
const SNAPSHOT_BYTES_MAX: usize = 1 << 30;

/// Empty unless the built-in registry uses the topic: another registry's topic is backed up like any other.
pub async fn export(state: &Arc<BrokerState>, caller: &Caller) -> Result<Vec<SchemaRecord>, Refusal> {
    schema_log::confirm_metadata(state).await?;
    let image = state.image();
    if image.topic_named(TOPIC).is_none() {
        // Retries can't help: an operator has to undelete or purge the topic.
        schema_log::check_not_deleted(&image)
            .map_err(|refusal| Refusal { code: ErrorCode::PolicyViolation, ..refusal })?;
    }
    if !image.topic_named(TOPIC).is_some_and(|topic| image.is_schema_registry_topic(topic)) {
        return Ok(Vec::new());
    }
    authorise(caller, Operation::Read, &Resource::Topic(TOPIC))?;
    let registry = schema_log::catch_up(state, Freshness::Leader, LOAD_TIMEOUT).await?;
    let records = offload(move || registry.export()).await;
    Ok(records
        .into_iter()
        .filter_map(|record| Some(SchemaRecord { key: record.key, value: record.value? }))
        .collect())
}

/// A snapshot that is being received.
pub struct Import {
    backup: Registry,
    bytes: usize,
}

impl Import {
    pub fn begin(caller: &Caller) -> Result<Self, Refusal> {
        authorise(caller, Operation::Alter, &Resource::Cluster)?;
        authorise(caller, Operation::Write, &Resource::Topic(TOPIC))?;
        Ok(Self { backup: Registry::default(), bytes: 0 })
    }

    pub async fn extend(mut self, records: Vec<SchemaRecord>) -> Result<Self, Refusal> {
        self.bytes += records.iter().map(|record| record.key.len() + record.value.len()).sum::<usize>();
        if self.bytes > SNAPSHOT_BYTES_MAX {
            return Err(Refusal::new(
                ErrorCode::MessageTooLarge,
                "a snapshot of schemas may have at most 1 GiB",
            ));
        }
        offload(move || {
            for record in records {
                self.backup.apply(&record.key, Some(&record.value)).map_err(|error| {
                    Refusal::new(
                        ErrorCode::InvalidRecord,
                        format!("a record of the snapshot is invalid: {error}"),
                    )
                })?;
            }
            Ok(self)
        })
        .await
    }

    pub async fn finish(
        self,
        registry: &SchemaRegistry,
        caller: &Caller,
        validate_only: bool,
    ) -> Result<ImportSchemasResponse, Refusal> {
        let state = &registry.state;
        let backup = Arc::new(self.backup);
        let current = schema_log::catch_up(state, Freshness::Confirmed, LOAD_TIMEOUT).await?;
        let records = match writer::merge(state, current.clone(), backup.clone()).await {
            Ok(records) => records,
            Err(error) => return Ok(conflict(error.message)),
        };
        let has_changes = !records.is_empty();
        let added = offload(move || {
            let mut merged = Registry::clone(&current);
            for record in &records {
                merged.apply(&record.key, record.value.as_deref()).map_err(|error| error.to_string())?;
            }
            Ok::<_, String>(merged.counts().versions.saturating_sub(current.counts().versions))
        });
        let added = match added.await {
            Ok(added) => added,
            Err(error) => return Ok(conflict(error)),
        };
        let present = backup.counts().versions.saturating_sub(added);
        if has_changes {
            topic::check_writable(state)?;
        }
        if has_changes && !validate_only {
            topic::find_writer(state).await?;
            if let Err(error) = registry.store.submit(Change::Merge(backup)).await.map_err(retriable)? {
                return Ok(conflict(error.message));
            }
            let change = format!("{added} schema versions restored");
            caller.log_change("import_schemas", &Resource::Topic(TOPIC).to_string(), &change);
        }
        Ok(ImportSchemasResponse { added: added as u64, present: present as u64, conflicts: Vec::new() })
    }
}

/// A merge is idempotent, so the admin client may repeat one that was interrupted.
fn retriable(refusal: Refusal) -> Refusal {
    match refusal.code {
        ErrorCode::RequestTimedOut => Refusal { code: ErrorCode::LeaderNotAvailable, ..refusal },
        _ => refusal,
    }
}

fn conflict(message: String) -> ImportSchemasResponse {
    ImportSchemasResponse { conflicts: vec![message], ..ImportSchemasResponse::default() }
}

async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    vltava_threads::joined(vltava_threads::offload(work)).await
}
