//! Compares the replicas on the disks of stopped nodes: they must have the same batches. Each replica
//! compacts on its own, so if one was compacted, the records that both still have must be equal, and so must
//! the last value of every key.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use vltava_model::batch::{Batch, BatchHeader, Record, TransactionResult};
use vltava_model::{LeaderEpoch, Offset, ProducerId};

/// The header fields that identify a stored batch's content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredBatch {
    pub base_offset: u64,
    pub leader_epoch: Option<LeaderEpoch>,
    pub crc: u32,
    pub records: u32,
    /// More than `records` if the batch was compacted.
    pub offsets: u32,
}

/// The result of a successful comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Agreement {
    /// Counted from the highest log start offset.
    pub records: u64,
    pub replicas: usize,
}

/// Checks that all replicas of `partition` (a directory name) in `dirs` (log directories by node) have the
/// same batches from the highest log start offset on; the error is the first difference. The nodes must have
/// shut down cleanly.
pub fn compare(dirs: &[(u32, PathBuf)], partition: &str) -> Result<Agreement, String> {
    let mut replicas = Vec::new();
    let mut is_compacted = false;
    for (node, dir) in dirs {
        let dir = dir.join(partition);
        if dir.is_dir() {
            let mut batches = Vec::new();
            for_each_batch(&dir, |batch| {
                let stored = StoredBatch::of(&batch);
                // A batch whose tombstones got a delete horizon has all its records, but another checksum.
                is_compacted |= stored.records < stored.offsets || batch.delete_horizon_ms().is_some();
                batches.push(stored);
            })?;
            replicas.push((*node, batches));
        }
    }
    if is_compacted {
        return compare_compacted(dirs, partition);
    }
    let start =
        replicas.iter().filter_map(|(_, batches)| batches.first()).map(|batch| batch.base_offset).max();
    for (_, batches) in &mut replicas {
        batches.retain(|batch| Some(batch.base_offset) >= start);
    }
    let Some(((first_node, first), others)) = replicas.split_first() else {
        return Err(format!("no node has {partition}"));
    };
    for (node, other) in others {
        if first != other {
            let differ = first.iter().zip(other).position(|(a, b)| a != b);
            let at = differ.unwrap_or(first.len().min(other.len()));
            return Err(format!(
                "{partition}: batch {at} is {:?} on node {first_node} and {:?} on node {node} ({} and {} batches)",
                first.get(at),
                other.get(at),
                first.len(),
                other.len()
            ));
        }
    }
    let records = first.iter().map(|batch| u64::from(batch.records)).sum();
    Ok(Agreement { records, replicas: replicas.len() })
}

/// The first offset in a replica's directory, or 0 if it has no batch. Fails if there is a gap after it.
pub fn contiguous_start(dir: &Path) -> Result<Offset, String> {
    let mut ranges = Vec::new();
    for_each_batch(dir, |batch| ranges.push(batch.header().base_offset..batch.header().end_offset()))?;
    match ranges.windows(2).find(|pair| pair[0].end != pair[1].start) {
        Some(pair) => Err(format!("{}: offset {} is missing", dir.display(), pair[0].end)),
        None => Ok(ranges.first().map_or(Offset::ZERO, |first| first.start)),
    }
}

impl StoredBatch {
    fn of(batch: &Batch) -> Self {
        let header = batch.header();
        Self {
            base_offset: header.base_offset.get(),
            leader_epoch: header.leader_epoch,
            crc: header.crc,
            records: header.record_count,
            offsets: header.written_count(),
        }
    }
}

fn compare_compacted(dirs: &[(u32, PathBuf)], partition: &str) -> Result<Agreement, String> {
    let mut replicas = Vec::new();
    for (node, dir) in dirs {
        let dir = dir.join(partition);
        let mut batches = Vec::new();
        if dir.is_dir() {
            for_each_batch(&dir, |batch| batches.push(batch))?;
            replicas.push((*node, batches));
        }
    }
    let start = |batches: &[Batch]| batches.first().map_or(Offset::ZERO, |first| first.header().base_offset);
    let end = |batches: &[Batch]| batches.last().map_or(Offset::ZERO, |last| last.header().end_offset());
    let mut records = u64::MAX;
    for (at, (node, one)) in replicas.iter().enumerate() {
        records = records.min(one.iter().map(|batch| u64::from(batch.header().record_count)).sum());
        for (other_node, other) in &replicas[at + 1..] {
            let compared = if end(one) == end(other) {
                compare_records(one, other, start(one).max(start(other))..end(one))
            } else {
                Err(format!("one ends at {}, the other at {}", end(one), end(other)))
            };
            compared.map_err(|what| format!("{partition}: nodes {node} and {other_node}: {what}"))?;
        }
    }
    Ok(Agreement { records, replicas: replicas.len() })
}

/// Checks that two independently compacted replicas have the same records in `range`; the error is the last
/// difference. Either may lack tombstones, end markers, aborted and scheduled records, and records whose
/// key has a later one.
pub fn compare_records(one: &[Batch], other: &[Batch], range: Range<Offset>) -> Result<(), String> {
    let results = TransactionResults::of(one.iter().chain(other));
    let mut all: BTreeMap<Offset, [Option<Record>; 2]> = BTreeMap::new();
    let mut removable = BTreeSet::new();
    for (replica, batches) in [one, other].into_iter().enumerate() {
        for batch in batches {
            let header = batch.header();
            let is_removable = header.is_control || header.is_scheduled || results.is_aborted(header);
            for record in batch.records().map_err(|error| error.to_string())? {
                let record = record.map_err(|error| error.to_string())?;
                let offset = record.offset;
                if is_removable {
                    removable.insert(offset);
                }
                all.entry(offset).or_default()[replica] = Some(record);
            }
        }
    }
    // Backwards, so that the keys of all later records are known.
    let mut later: BTreeSet<&Option<Bytes>> = BTreeSet::new();
    for (offset, found) in all.iter().rev() {
        let is_removable = removable.contains(offset);
        let is_consistent = match found {
            [Some(one), Some(other)] => one == other,
            [Some(only), None] | [None, Some(only)] => {
                is_removable || only.value.is_none() || later.contains(&only.key)
            }
            [None, None] => true,
        };
        if !is_consistent && range.contains(offset) {
            let [one, other] = found;
            return Err(format!("at {offset}, one has {one:?}, the other {other:?}"));
        }
        if !is_removable {
            later.extend(found.iter().flatten().map(|record| &record.key));
        }
    }
    Ok(())
}

/// The results of transactions, by producer and the offset of the end marker.
struct TransactionResults(BTreeMap<(ProducerId, Offset), TransactionResult>);

impl TransactionResults {
    /// One replica may have removed a marker with the records before it; the other has both or neither.
    fn of<'a>(batches: impl Iterator<Item = &'a Batch>) -> Self {
        let end = |batch: &Batch| {
            let producer = batch.header().producer_id()?;
            // A marker's batch also covers the removed records before it, so its last offset is the marker's.
            Some(((producer, batch.header().last_offset()), batch.end_marker()?.result))
        };
        Self(batches.filter_map(end).collect())
    }

    /// Whether a batch belongs to a transaction that was aborted.
    fn is_aborted(&self, header: &BatchHeader) -> bool {
        let Some(stamp) = header.producer().filter(|_| header.is_transactional) else { return false };
        let next = self.0.range((stamp.id, header.last_offset())..=(stamp.id, Offset::MAX)).next();
        next.is_some_and(|(_, result)| *result == TransactionResult::Abort)
    }
}

/// Visits all batches in a partition's directory, and fails on an invalid one.
fn for_each_batch(dir: &Path, mut visit: impl FnMut(Batch)) -> Result<(), String> {
    let listed = fs::read_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let mut segments: Vec<PathBuf> = listed.flatten().map(|entry| entry.path()).collect();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.sort();
    for path in segments {
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let mut bytes = Bytes::from(fs::read(&path).map_err(|error| failed(&error))?);
        // A preallocated segment ends in zeros.
        while bytes.iter().any(|byte| *byte != 0) {
            let header = BatchHeader::peek(&bytes).map_err(|error| failed(&error))?;
            let header = header.filter(|header| header.length <= bytes.len());
            let header = header.ok_or_else(|| failed(&"a torn batch at the end"))?;
            visit(Batch::parse(bytes.split_to(header.length)).map_err(|error| failed(&error))?);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use vltava_model::batch::{BatchBuilder, Compression, EndMarker, ProducerStamp};
    use vltava_model::{ProducerEpoch, Sequence};

    use super::*;

    fn batch(value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(1, None, Some(value), &[]).unwrap();
        builder.build().to_vec()
    }

    /// One replica on each node: a segment with these batches, followed by zeros.
    fn nodes(replicas: &[&[&[u8]]]) -> (tempfile::TempDir, Vec<(u32, PathBuf)>) {
        let home = tempfile::tempdir().unwrap();
        let mut dirs = Vec::new();
        for (node, batches) in (1..).zip(replicas) {
            let dir = home.path().join(node.to_string());
            fs::create_dir_all(dir.join("t-0")).unwrap();
            let mut bytes: Vec<u8> = batches.iter().flat_map(|value| batch(value)).collect();
            bytes.extend([0; 100]);
            fs::write(dir.join("t-0/00000000000000000000.log"), bytes).unwrap();
            dirs.push((node, dir));
        }
        (home, dirs)
    }

    #[test]
    fn equal_replicas_agree_and_others_do_not() {
        let (_home, dirs) = nodes(&[&[b"a", b"b"], &[b"a", b"b"]]);
        assert_eq!(compare(&dirs, "t-0"), Ok(Agreement { records: 2, replicas: 2 }));
        assert!(compare(&dirs, "t-1").unwrap_err().contains("no node has t-1"));
        let (_home, dirs) = nodes(&[&[b"a", b"b"], &[b"a", b"c"]]);
        assert!(compare(&dirs, "t-0").unwrap_err().contains("batch 1 is"));
        let (_home, dirs) = nodes(&[&[b"a", b"b"], &[b"a"]]);
        assert!(compare(&dirs, "t-0").unwrap_err().contains("(2 and 1 batches)"));
    }

    #[test]
    fn compacted_replicas_have_the_same_last_values() {
        let record = |at: u64, epoch: u32, key: &str, value: Option<&str>| {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.append(1, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
            let batch = builder.build_batch().with_position(Offset::new(at), LeaderEpoch::new(epoch));
            batch.into_bytes().to_vec()
        };
        let nothing = |from: u64, to: u64| {
            let batch = Batch::gap_filler(Offset::new(from), Offset::new(to), LeaderEpoch::new(1));
            batch.into_bytes().to_vec()
        };
        let whole =
            [record(0, 1, "a", Some("1")), record(1, 1, "b", None), record(2, 1, "a", Some("2"))].concat();
        let differs = |other: &[Vec<u8>]| {
            let (_home, dirs) = nodes(&[&[], &[]]);
            for ((_, dir), bytes) in dirs.iter().zip([&whole, &other.concat()]) {
                fs::write(dir.join("t-0/00000000000000000000.log"), bytes).unwrap();
            }
            compare(&dirs, "t-0")
        };
        let last = record(2, 1, "a", Some("2"));
        assert_eq!(differs(&[nothing(0, 2), last.clone()]), Ok(Agreement { records: 1, replicas: 2 }));
        assert!(differs(&[nothing(0, 2), record(2, 1, "a", Some("3"))]).unwrap_err().contains("at 2"));
        assert!(differs(&[record(0, 1, "a", Some("1")), nothing(1, 3)]).unwrap_err().contains("at 2"));
        assert!(differs(&[nothing(0, 2), last, nothing(3, 4)]).unwrap_err().contains("ends at"));
    }

    #[test]
    fn a_compacted_replica_lacks_aborted_records_only() {
        let stamp = ProducerStamp {
            id: ProducerId::new(7),
            epoch: ProducerEpoch::new(0),
            base_sequence: Sequence::new(0),
        };
        let place = |batch: Batch, at: u64| batch.with_position(Offset::new(at), LeaderEpoch::new(1));
        let record = |at: u64, key: &str| {
            let mut builder = BatchBuilder::new(Compression::None).transactional(stamp);
            builder.append(1, Some(key.as_bytes()), Some(b"v"), &[]).unwrap();
            place(builder.build_batch(), at)
        };
        let marker = |at: u64, result| {
            let marker = EndMarker {
                producer: stamp.id,
                epoch: stamp.epoch,
                coordinator_epoch: LeaderEpoch::new(0),
                result,
            };
            place(marker.to_batch(1), at)
        };
        let compare = |result, compacted: &[Batch]| {
            let whole =
                [record(0, "a"), marker(1, TransactionResult::Commit), record(2, "a"), marker(3, result)];
            compare_records(&whole, compacted, Offset::ZERO..Offset::new(4))
        };
        let first = [record(0, "a")];
        assert_eq!(compare(TransactionResult::Abort, &first), Ok(()));
        assert!(compare(TransactionResult::Commit, &first).unwrap_err().contains("at 2"));
        // An aborted record does not replace an earlier one.
        assert!(compare(TransactionResult::Abort, &[]).unwrap_err().contains("at 0"));
        assert_eq!(compare(TransactionResult::Commit, &[record(2, "a")]), Ok(()));
    }

    #[test]
    fn damage_and_torn_tails_are_reported() {
        let (_home, dirs) = nodes(&[&[b"a"]]);
        let path = dirs[0].1.join("t-0/00000000000000000000.log");
        let whole = fs::read(&path).unwrap();
        let mut damaged = whole.clone();
        damaged[64] ^= 1;
        fs::write(&path, damaged).unwrap();
        assert!(compare(&dirs, "t-0").is_err());
        fs::write(&path, &whole[..whole.len() - 110]).unwrap();
        assert!(compare(&dirs, "t-0").unwrap_err().contains("torn"));
    }
}
