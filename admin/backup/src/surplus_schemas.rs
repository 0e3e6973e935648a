//! Reads the schemas that a former primary keeps as plain records, so that the new primary can merge them.

use vltava_client::Admin;
use vltava_model::batch::Batch;
use vltava_proto::v1::{ExportBatchesRequest, SchemaRecord};
use vltava_registry::{Registry, Replay};

use crate::{BackupError, schemas};

const READ_BYTES: u32 = 2 << 20;
/// A broker accepts no larger snapshot.
const TOPIC_BYTES_MAX: usize = 1 << 30;

/// Returns a snapshot with the versions in `topic`, all soft-deleted. The topic holds `_schemas` or its end.
pub async fn read(admin: &Admin, topic: &str) -> Result<Vec<SchemaRecord>, BackupError> {
    let found = admin.survey_topics().await?.into_iter().find(|it| it.name == topic);
    let found = found.ok_or_else(|| {
        BackupError::NotFound(format!("topic {topic} does not exist: see `vltava topics list`"))
    })?;
    let unsuitable =
        |cause: String| BackupError::Usage(format!("topic {topic} is not a copy of _schemas: {cause}"));
    if found.partitions.len() != 1 {
        return Err(unsuitable("it has several partitions".to_owned()));
    }
    let leader = admin.sticky();
    let export = |offset| {
        leader.export_batches(ExportBatchesRequest {
            topic_id: found.topic_id.clone(),
            partition: 0,
            offset,
            max_bytes: READ_BYTES,
        })
    };
    let bounds = export(None).await?;
    if bounds.log_start_offset == bounds.last_stable_offset {
        return Err(unsuitable("it is empty".to_owned()));
    }
    let mut registry = Registry::default();
    let mut replay = Replay::default();
    let mut next = bounds.log_start_offset;
    let mut bytes = 0;
    while next < bounds.last_stable_offset {
        let batches = Batch::split(export(Some(next)).await?.batches, usize::MAX)?;
        next = batches.last().ok_or(BackupError::Gap(next))?.header().end_offset().get();
        for batch in batches.iter().filter(|batch| !batch.header().is_control) {
            for record in batch.records()? {
                let record = record?;
                bytes += record.value.as_ref().map_or(0, |value| value.len());
                if bytes > TOPIC_BYTES_MAX {
                    return Err(unsuitable("it has more than 1 GiB".to_owned()));
                }
                replay
                    .apply(
                        &mut registry,
                        record.offset.get(),
                        &record.key.unwrap_or_default(),
                        record.value.as_deref(),
                    )
                    .map_err(|error| unsuitable(format!("at offset {}, {error}", record.offset)))?;
            }
        }
    }
    let snapshot =
        registry.export().into_iter().filter_map(|it| Some(SchemaRecord { key: it.key, value: it.value? }));
    Ok(schemas::as_side_copy(&Vec::from_iter(snapshot)))
}
