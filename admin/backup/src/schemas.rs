//! The built-in schema registry in a backup. It is saved whole, also with single topics, because any record can carry any id.

use std::collections::BTreeSet;

use vltava_client::Admin;
use vltava_proto::v1::SchemaRecord;
use vltava_registry::Record;

use crate::error::some_of;
use crate::{BackupError, Job};

/// Starts the gap of a partial backup that lacks the registry. It is stored, and a restore looks for it.
pub const GAP: &str = "the schemas could not be read when the backup was created";

/// Call this after the records are copied: a schema is registered before its first record is written.
pub async fn export(job: &Job, admin: &Admin) -> Result<Vec<SchemaRecord>, BackupError> {
    let result = job.retry(async || admin.export_schemas().await).await;
    result.map_err(|error| error.within("the schemas cannot be read (--without-schemas omits them)"))
}

/// Returns the number of versions that the cluster lacked.
pub async fn merge(
    job: &Job,
    admin: &Admin,
    records: &[SchemaRecord],
    validate_only: bool,
) -> Result<u64, BackupError> {
    let result = job.retry(async || admin.import_schemas(records, validate_only).await).await;
    let response =
        result.map_err(|error| error.within("the schemas cannot be restored (--skip schemas omits them)"))?;
    if response.conflicts.is_empty() {
        return Ok(response.added);
    }
    Err(BackupError::Exists(format!(
        "nothing was restored, because {}. Restore into a cluster \
         that has not used these ids, or use --skip schemas if the restored records do not need the backup's schemas",
        some_of(response.conflicts)
    )))
}

/// Adds the versions that were permanently deleted between two snapshots of one registry. The newer one keeps its settings
/// and its highest ids, unless it was taken without schemas.
pub fn add_deleted(newer: &mut Vec<SchemaRecord>, older: &[SchemaRecord]) {
    let keys = BTreeSet::from_iter(newer.iter().map(|record| &record.key[..]));
    let deleted = older
        .iter()
        .filter(|record| keys.is_empty() || (is_version(record) && !keys.contains(&record.key[..])));
    let deleted = Vec::from_iter(deleted.cloned());
    newer.splice(..0, deleted);
}

/// Makes a snapshot's ids resolve and nothing else: its versions are soft-deleted, and it has no configs or modes.
pub fn as_side_copy(records: &[SchemaRecord]) -> Vec<SchemaRecord> {
    let records = records.iter().cloned().map(|record| Record { key: record.key, value: Some(record.value) });
    let placeholders = records.filter_map(Record::into_placeholder);
    placeholders.filter_map(|record| Some(SchemaRecord { key: record.key, value: record.value? })).collect()
}

pub fn count_versions(records: &[SchemaRecord]) -> u64 {
    records.iter().filter(|record| is_version(record)).count() as u64
}

/// The versions that a renamed topic needs under its new name. Readers find the context of an id by the topic's subject,
/// and would otherwise take the default context's schema with that id.
pub fn versions_for_copy(records: &[SchemaRecord], original: &str, copy: &str) -> Vec<SchemaRecord> {
    let subjects = BTreeSet::from_iter(records.iter().filter_map(subject_of_version));
    let rename = |record: &SchemaRecord| {
        let subject = subject_of_version(record)?;
        let (context, name) = subject.strip_prefix(":.")?.split_once(':')?;
        let suffix = name.strip_prefix(original).filter(|suffix| matches!(*suffix, "-key" | "-value"))?;
        let renamed = format!(":.{context}:{copy}{suffix}");
        // The subject precedes all other text in keys and values, and topic names need no escapes.
        let replace = |json: &[u8]| String::from_utf8_lossy(json).replacen(subject, &renamed, 1);
        (!subjects.contains(renamed.as_str())).then(|| SchemaRecord {
            key: replace(&record.key[..]).into(),
            value: replace(&record.value[..]).into(),
        })
    };
    records.iter().filter_map(rename).collect()
}

fn subject_of_version(record: &SchemaRecord) -> Option<&str> {
    let key = std::str::from_utf8(&record.key).ok()?;
    key.strip_prefix(r#"{"keytype":"SCHEMA","subject":""#)?.split('"').next()
}

/// An export has all keys in their canonical form.
fn is_version(record: &SchemaRecord) -> bool {
    record.key.starts_with(br#"{"keytype":"SCHEMA""#)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(kind: &str, subject: &str, value: &'static str) -> SchemaRecord {
        SchemaRecord {
            key: format!(r#"{{"keytype":"{kind}","subject":"{subject}"}}"#).into(),
            value: value.into(),
        }
    }

    #[test]
    fn an_older_snapshot_contributes_only_deleted_versions() {
        let older = [record("SCHEMA", "a", "old"), record("SCHEMA", "b", "old"), record("MODE", "a", "old")];
        let mut newer = vec![record("SCHEMA", "a", "new")];
        add_deleted(&mut newer, &older);
        assert_eq!(newer, [record("SCHEMA", "b", "old"), record("SCHEMA", "a", "new")]);
        let mut empty = Vec::new();
        add_deleted(&mut empty, &older);
        assert_eq!(empty, older);
    }
}
