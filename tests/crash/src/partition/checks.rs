//! Checks a log's derived state against its batches: leader epochs, producers, transactions and indexes.

use vltava_commitlog::log::{AbortedTransaction, Log, ProducedBatch, Producers};
use vltava_model::Offset;
use vltava_model::batch::Batch;

use super::history::Content;
use super::process::{AuditError, NOW_MS, scanned_epochs};

fn inconsistent<T>(what: String) -> Result<T, AuditError> {
    Err(AuditError::Inconsistent(what))
}

/// The leader epochs match a scan of the batches, except for an empty epoch at the log end.
pub fn epochs(log: &Log, content: &Content) -> Result<(), AuditError> {
    let Some(scanned) = scanned_epochs(content) else {
        return inconsistent("the epochs of its batches go back".to_owned());
    };
    let known = log.epochs();
    let mut written = known.clone();
    written.truncate_to(log.log_end());
    let begins_below =
        content.batches.is_empty() && known.entries().first().is_some_and(|(_, at)| at.get() < content.start);
    if (!content.batches.is_empty() && written != scanned) || begins_below {
        return inconsistent(format!("its epochs are {known:?}, its batches say {scanned:?}"));
    }
    Ok(())
}

/// The producer state has at least what a scan of the batches finds, and no batch past the log end.
pub fn producers(log: &Log, content: &Content) -> Result<(), AuditError> {
    let mut scanned = Producers::new();
    content.batches.iter().for_each(|batch| scanned.update(batch, NOW_MS));
    let end = log.log_end();
    for (id, known) in log.producers().iter() {
        if known.batches.iter().any(|batch| batch.last_offset >= end) {
            return inconsistent(format!("producer {id:?} has batches past the log end {end}: {known:?}"));
        }
    }
    for (id, state) in scanned.iter() {
        let known = log.producers().iter().find(|(known, _)| *known == id).map(|(_, known)| known);
        // Compaction removes some batches, and the newest records of others.
        let place = |batch: &ProducedBatch| ProducedBatch { timestamp_ms: 0, ..*batch };
        let agrees = known.is_some_and(|known| {
            let oldest = known.batches.first().map(|batch| batch.base_offset);
            known.epoch == state.epoch
                && state.batches.last().map(|batch| batch.last_offset)
                    <= known.batches.last().map(|batch| batch.last_offset)
                && state.batches.iter().all(|scanned| {
                    Some(scanned.base_offset) < oldest
                        || known.batches.iter().any(|batch| place(batch) == place(scanned))
                })
        });
        if !agrees {
            return inconsistent(format!(
                "the state of producer {id:?} is {known:?}, its batches say {state:?}"
            ));
        }
    }
    Ok(())
}

/// Every transaction that the batches show as aborted is indexed, with the same or an earlier first offset.
/// None is indexed without its marker, and open transactions match the batches.
pub fn transactions(log: &Log, content: &Content) -> Result<(), AuditError> {
    let reader = log.reader();
    let known = reader.aborted(reader.removals(), log.log_start(), log.log_end()).unwrap_or_default();
    for expected in content.aborted() {
        let same =
            |it: &&AbortedTransaction| (it.producer, it.marker) == (expected.producer, expected.marker);
        if known.iter().find(same).is_none_or(|it| it.first > expected.first) {
            return inconsistent(format!("{expected:?} is not among the aborted transactions {known:?}"));
        }
    }
    let is_marker = |offset| {
        content
            .batches
            .iter()
            .any(|batch| batch.header().is_control && batch.header().last_offset() == offset)
    };
    if let Some(other) = known.iter().find(|it| !is_marker(it.marker)) {
        return inconsistent(format!("{other:?} has no marker"));
    }
    let mut scanned = Producers::new();
    content.batches.iter().for_each(|batch| scanned.update(batch, NOW_MS));
    for (id, state) in log.producers().iter() {
        let found = scanned.iter().find(|(found, _)| *found == id).and_then(|(_, state)| state.open_from);
        let agrees = match (state.open_from, found) {
            (None, None) => true,
            (Some(known), Some(found)) => known <= found,
            // Its records were deleted.
            (Some(known), None) => known.get() < content.start,
            (None, Some(_)) => false,
        };
        if !agrees {
            return inconsistent(format!(
                "the transaction of {id:?} is open from {:?}, not {found:?}",
                state.open_from
            ));
        }
    }
    Ok(())
}

/// Lookups by offset and by timestamp agree with a linear scan.
pub fn lookups(log: &Log, content: &Content) -> Result<(), AuditError> {
    let reader = log.reader();
    let end = log.log_end();
    for batch in &content.batches {
        let header = batch.header();
        for offset in [header.base_offset.get().max(content.start), header.last_offset().get()] {
            let cached = reader.read_cached(Offset::new(offset), 1, end);
            if cached.is_some_and(|cached| cached.bytes != *batch.bytes()) {
                return inconsistent(format!("the page cache returns another batch for offset {offset}"));
            }
            let read = reader.read(Offset::new(offset), 1, end);
            let read = read.map_err(|error| AuditError::Damaged(error.to_string()))?;
            if read.bytes != *batch.bytes() || read.first != header.base_offset {
                return inconsistent(format!("offset {offset} returns the batch at {}", read.first));
            }
        }
    }
    let stamps = |batch: &Batch| -> Vec<(u64, i64)> {
        let records = batch.records().into_iter().flatten().flatten();
        records.map(|record| (record.offset.get(), record.timestamp_ms)).collect()
    };
    let all: Vec<(u64, i64)> = content.batches.iter().flat_map(stamps).collect();
    for expected in (0..100).step_by(9) {
        let naive = all.iter().find(|(offset, stamp)| *offset >= content.start && *stamp >= expected);
        let hit = reader.offset_for_timestamp(expected, end);
        let hit = hit.map_err(|error| AuditError::Damaged(error.to_string()))?;
        if hit.map(|hit| hit.offset.get()) != naive.map(|(offset, _)| *offset) {
            return inconsistent(format!("timestamp {expected} is found at {hit:?} instead of {naive:?}"));
        }
    }
    Ok(())
}
