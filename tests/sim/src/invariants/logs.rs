//! Replicas have equal batches wherever their logs must agree.
//!
//! Reads the files of running brokers as their processes see them, and trusts only the batches themselves.
//! Each replica compacts by itself: if one of two is compacted, both must have the same records, except for
//! aborted and superseded ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use vltava_broker_core::shard::shared::{PartitionShared, ReplicaRole};
use vltava_broker_core::state::BrokerState;
use vltava_history::replicas::compare_records;
use vltava_metadata::Image;
use vltava_model::batch::{Batch, BatchHeader};
use vltava_model::{LeaderEpoch, NodeId, Offset, TopicPartition};
use vltava_storage::MemoryStorage;

use super::{CheckResult, DiskHealth, Violation, truncations};
use crate::machine::Machine;
use crate::replica_files::{self, SegmentFile};

/// How far logs must agree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Agreement {
    /// Below the high watermark, and below the last batch that two of them have in common.
    Committed,
    /// To their ends; nothing may be in flight.
    Whole,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct BatchId {
    base: Offset,
    end: Offset,
    epoch: Option<LeaderEpoch>,
    crc: u32,
    /// Fewer than its offsets if it was compacted.
    records: u32,
}

struct Replica {
    node: NodeId,
    log_start: Offset,
    high_watermark: Offset,
    log_end: Offset,
    batches: Vec<BatchId>,
    /// The same batches with their bytes.
    stored: Vec<Batch>,
}

/// See [`super::Invariants::compare_logs`].
pub fn compare(machines: &[Machine], newest: &Image, agreement: Agreement) -> CheckResult {
    let mut replicas: BTreeMap<TopicPartition, Vec<Replica>> = BTreeMap::new();
    let is_intact = |machine: &&Machine| machine.is_up() && DiskHealth::of(machine) == DiskHealth::Intact;
    for machine in machines.iter().filter(is_intact) {
        collect_replicas(machine, newest, &mut replicas)?;
    }
    for (partition, replicas) in &replicas {
        for replica in replicas {
            replica.check_contiguous(agreement).map_err(|problem| {
                format!("readable batches: {partition} on broker {}: {problem}", replica.node)
            })?;
        }
        let Some(newest) = replicas.iter().max_by_key(|replica| replica.high_watermark) else { continue };
        for (at, one) in replicas.iter().enumerate() {
            for other in &replicas[at + 1..] {
                one.check_agrees(other, newest, agreement).map_err(|problem| {
                    format!("equal logs: {partition} on brokers {} and {}: {problem}", one.node, other.node)
                })?;
            }
        }
    }
    Ok(())
}

fn collect_replicas(
    machine: &Machine,
    newest: &Image,
    replicas: &mut BTreeMap<TopicPartition, Vec<Replica>>,
) -> CheckResult {
    let handles = machine.handles();
    let Some(broker) = &handles.broker else { return Ok(()) };
    let disk = machine.disk.contents();
    for handle in broker.partitions().values() {
        let partition = handle.partition();
        let shared = handle.shared();
        if matches!(*shared.role(), ReplicaRole::Offline) || truncations::pending(newest, shared).is_some() {
            continue;
        }
        let replica = Replica::read(broker, shared, disk).map_err(|problem| {
            format!("readable batches: {partition} on broker {}: {problem}", broker.node_id)
        })?;
        replicas.entry(partition).or_default().push(replica);
    }
    Ok(())
}

/// Whether a running broker has this replica, but not all of its batches.
pub fn lacks_batches(machine: &Machine, partition: TopicPartition) -> bool {
    let handles = machine.handles();
    let Some(broker) = &handles.broker else { return false };
    broker.partitions().get(&partition).is_some_and(|handle| {
        let replica = Replica::read(broker, handle.shared(), machine.disk.contents());
        matches!(*handle.shared().role(), ReplicaRole::Offline)
            || replica.and_then(|replica| replica.check_contiguous(Agreement::Whole)).is_err()
    })
}

impl Replica {
    /// Reads the batches below the log end. The process has exposed nothing beyond it.
    fn read(broker: &BrokerState, shared: &PartitionShared, disk: &MemoryStorage) -> Result<Self, Violation> {
        let mut replica = Self {
            node: broker.node_id,
            log_start: shared.local_log_start(),
            high_watermark: shared.high_watermark(),
            log_end: shared.log_end(),
            batches: Vec::new(),
            stored: Vec::new(),
        };
        for SegmentFile { path, bytes } in replica_files::segments(disk, broker, shared.partition(), ..) {
            replica.read_batches(bytes).map_err(|problem| format!("{}: {problem}", path.display()))?;
        }
        Ok(replica)
    }

    fn read_batches(&mut self, mut rest: Bytes) -> Result<(), Violation> {
        while let Ok(Some(header)) = BatchHeader::peek(&rest) {
            if header.end_offset() > self.log_end || header.length > rest.len() {
                break;
            }
            let bytes = rest.split_to(header.length);
            let base = header.base_offset;
            let end = header.end_offset();
            // Files below the log start may be about to be deleted.
            if end <= self.log_start {
                continue;
            }
            let batch = Batch::parse(bytes).map_err(|error| format!("the batch at {base}: {error}"))?;
            let epoch = header.leader_epoch;
            let crc = header.crc;
            let records = header.record_count;
            self.batches.push(BatchId { base, end, epoch, crc, records });
            self.stored.push(batch);
        }
        Ok(())
    }

    /// Batches are contiguous, at least up to the high watermark.
    fn check_contiguous(&self, agreement: Agreement) -> Result<(), Violation> {
        let mut at = self.batches.first().map_or(self.log_start, |first| first.base.min(self.log_start));
        let mut newest = None;
        for batch in &self.batches {
            if batch.base.max(self.log_start) != at.max(self.log_start) || batch.epoch < newest {
                return Err(format!("{batch:?} follows {at} of epoch {newest:?}"));
            }
            (at, newest) = (batch.end, batch.epoch);
        }
        let must_reach = match agreement {
            Agreement::Committed => self.high_watermark,
            Agreement::Whole => self.log_end,
        };
        match at >= must_reach {
            true => Ok(()),
            false => Err(format!("its files end at {at}, it must have all up to {must_reach}")),
        }
    }

    /// The batches from an offset on.
    fn batches_from(&self, offset: Offset) -> impl Iterator<Item = &BatchId> {
        self.batches.iter().filter(move |batch| batch.end > offset)
    }

    fn is_compacted(&self) -> bool {
        // A batch whose tombstones got a delete horizon has all its records, but another checksum.
        self.batches.iter().any(|batch| u64::from(batch.records) < batch.end.since(batch.base))
            || self.stored.iter().any(|batch| batch.delete_horizon_ms().is_some())
    }

    /// Compaction turns the batches of a committed transaction into plain ones, and drops the producer of a batch
    /// that it writes again, also where it removes no record.
    fn differs_in_producers(&self, other: &Self) -> bool {
        let kind = |batch: &Batch| {
            let header = batch.header();
            (
                (header.base_offset, header.leader_epoch),
                (header.is_transactional, header.producer().is_some()),
            )
        };
        let theirs: BTreeMap<_, _> = other.stored.iter().map(kind).collect();
        self.stored
            .iter()
            .map(kind)
            .any(|(place, ours)| theirs.get(&place).is_some_and(|theirs| *theirs != ours))
    }

    /// The committed batches from an offset on; the first is cut there.
    fn committed_from(&self, offset: Offset) -> Result<Vec<Batch>, Violation> {
        let is_wanted = |batch: &&Batch| {
            let end = batch.header().end_offset();
            offset < end && end <= self.high_watermark
        };
        let truncation = |batch: &Batch| match batch.header().base_offset < offset {
            true => batch.clone().from_offset(offset).map_err(|error| error.to_string()),
            false => Ok(batch.clone()),
        };
        self.stored.iter().filter(is_wanted).map(truncation).collect()
    }

    /// `newest` is the replica with the highest high watermark.
    fn check_agrees(&self, other: &Self, newest: &Self, agreement: Agreement) -> Result<(), Violation> {
        let start = self.log_start.max(other.log_start);
        let last_common = || {
            let theirs: BTreeMap<_, _> =
                other.batches_from(start).map(|batch| ((batch.base, batch.epoch), batch.end)).collect();
            // A compacted batch may extend beyond the other replica's end.
            let common = self
                .batches_from(start)
                .filter_map(|batch| Some(batch.end.min(*theirs.get(&(batch.base, batch.epoch))?)));
            // Not `start`: an uncommitted batch of a former leader may straddle the other replica's log start.
            common.last().unwrap_or(Offset::ZERO)
        };
        let up_to = match agreement {
            Agreement::Whole if self.log_end != other.log_end => {
                return Err(format!("one ends at {}, the other at {}", self.log_end, other.log_end));
            }
            Agreement::Whole => self.log_end,
            Agreement::Committed => self.high_watermark.min(other.high_watermark).max(last_common()),
        };
        if self.is_compacted() || other.is_compacted() || self.differs_in_producers(other) {
            // A replica that copies a compacted log lacks records whose successors neither of the two has yet.
            let beyond = newest.committed_from(self.log_end.max(other.log_end))?;
            return compare_records(
                &[&self.stored[..], &beyond].concat(),
                &other.stored,
                start..up_to.max(start),
            );
        }
        let below = |replica: &Self| -> Vec<BatchId> {
            replica.batches_from(start).take_while(|batch| batch.base < up_to).copied().collect()
        };
        let one = below(self);
        let two = below(other);
        let differs = one.iter().zip(&two).find(|(one, two)| one != two);
        match differs {
            Some((one, two)) => Err(format!("one has {one:?}, the other {two:?}")),
            None if one.len() != two.len() => {
                Err(format!("they have {} and {} batches below {up_to}", one.len(), two.len()))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::batch::{BatchBuilder, Compression};

    use super::*;

    fn replica(node: u32, batches: &[(u64, u64, u32, u32)], high_watermark: u64) -> Replica {
        let batch_id = |(base, end, epoch, crc): &(u64, u64, u32, u32)| BatchId {
            base: Offset::new(*base),
            end: Offset::new(*end),
            epoch: Some(LeaderEpoch::new(*epoch)),
            crc: *crc,
            records: (end - base) as u32,
        };
        let batches: Vec<BatchId> = batches.iter().map(batch_id).collect();
        Replica {
            node: NodeId::new(node),
            log_start: Offset::ZERO,
            high_watermark: Offset::new(high_watermark),
            log_end: batches.last().map_or(Offset::ZERO, |last| last.end),
            batches,
            stored: Vec::new(),
        }
    }

    #[test]
    fn only_an_uncommitted_batch_may_straddle_the_other_replicas_log_start() {
        let trimmed = Replica { log_start: Offset::new(5), ..replica(1, &[(5, 8, 2, 9)], 8) };
        let check = |high_watermark| {
            let former_leader = replica(2, &[(0, 3, 1, 7), (3, 6, 1, 8)], high_watermark);
            trimmed.check_agrees(&former_leader, &trimmed, Agreement::Committed)
        };
        assert_eq!(check(3), Ok(()));
        assert!(check(6).is_err());
    }

    #[test]
    fn tails_may_differ_and_what_is_committed_or_below_a_common_batch_may_not() {
        let one = replica(1, &[(0, 3, 1, 7), (3, 5, 1, 8), (5, 6, 2, 9)], 3);
        let check_agrees = |other: &Replica| one.check_agrees(other, &one, Agreement::Committed);
        assert_eq!(check_agrees(&replica(2, &[(0, 3, 1, 7), (3, 6, 3, 1)], 3)), Ok(()));
        assert_eq!(check_agrees(&replica(2, &[(0, 3, 1, 7)], 3)), Ok(()));
        assert!(check_agrees(&replica(2, &[(0, 3, 1, 6)], 3)).is_err(), "another batch that is committed");
        assert!(check_agrees(&replica(2, &[(0, 2, 1, 7)], 2)).is_err(), "another batch at the same place");
        assert!(
            check_agrees(&replica(2, &[(0, 3, 1, 7), (3, 5, 1, 1), (5, 6, 2, 9)], 3)).is_err(),
            "below a common one"
        );
        assert!(check_agrees(&replica(2, &[(0, 3, 1, 7), (5, 6, 2, 9)], 3)).is_err(), "one is missing");
        assert!(one.check_agrees(&replica(2, &[(0, 3, 1, 7)], 3), &one, Agreement::Whole).is_err());
        assert_eq!(
            one.check_agrees(
                &replica(2, &[(0, 3, 1, 7), (3, 5, 1, 8), (5, 6, 2, 9)], 6),
                &one,
                Agreement::Whole
            ),
            Ok(())
        );
    }

    #[test]
    fn a_copy_may_lack_a_record_only_if_its_key_has_a_later_committed_one() {
        // A record with this key at each offset; none where it is `None`.
        let of = |keys: &[Option<&str>], high_watermark| {
            let epoch = LeaderEpoch::new(1);
            let batch = |(at, key): (u64, &Option<&str>)| {
                let Some(key) = key else {
                    return Batch::gap_filler(Offset::new(at), Offset::new(at + 1), epoch);
                };
                let mut builder = BatchBuilder::new(Compression::None);
                builder.append(1, Some(key.as_bytes()), Some(b"v"), &[]).unwrap();
                builder.build_batch().with_position(Offset::new(at), epoch)
            };
            let offsets: Vec<_> = (0..keys.len() as u64).map(|at| (at, at + 1, 1, 0)).collect();
            let mut made = replica(1, &offsets, high_watermark);
            made.batches.iter_mut().zip(keys).for_each(|(id, key)| id.records = key.is_some().into());
            Replica { stored: (0..).zip(keys).map(batch).collect(), ..made }
        };
        let (early, late) = (of(&[Some("a"), Some("b")], 2), of(&[None, Some("b")], 2));
        let check = |leader: Replica| late.check_agrees(&early, &leader, Agreement::Committed);
        assert_eq!(check(of(&[None, Some("b"), Some("a")], 3)), Ok(()));
        assert!(check(of(&[None, Some("b"), Some("a")], 2)).is_err(), "the later one is not committed");
        assert!(check(of(&[Some("a"), Some("b"), Some("c")], 3)).is_err(), "nothing replaces it");
    }

    #[test]
    fn a_batch_that_lost_its_producer_must_still_have_the_same_records() {
        use vltava_model::batch::ProducerStamp;
        use vltava_model::{ProducerEpoch, ProducerId, Sequence};
        let of = |value: &[u8], producer: Option<u64>| {
            let mut builder = BatchBuilder::new(Compression::None);
            if let Some(id) = producer.map(ProducerId::new) {
                builder = builder.producer(ProducerStamp {
                    id,
                    epoch: ProducerEpoch::new(0),
                    base_sequence: Sequence::ZERO,
                });
            }
            builder.append(1, Some(b"key"), Some(value), &[]).unwrap();
            let batch = builder.build_batch().with_position(Offset::ZERO, LeaderEpoch::new(1));
            let ids = [(0, 1, 1, batch.header().crc)];
            Replica { stored: vec![batch], ..replica(1, &ids, 1) }
        };
        let original = of(b"v", Some(7));
        let check = |other| original.check_agrees(&other, &original, Agreement::Whole);
        assert_eq!(check(of(b"v", None)), Ok(()));
        assert!(check(of(b"other", None)).is_err());
        assert!(check(of(b"v", Some(8))).is_err());
    }

    #[test]
    fn gaps_older_epochs_and_missing_ends_are_reported() {
        let check = |replica: Replica| replica.check_contiguous(Agreement::Committed);
        assert_eq!(check(replica(1, &[(0, 3, 1, 7), (3, 5, 2, 8)], 5)), Ok(()));
        assert!(check(replica(1, &[(0, 3, 1, 7), (4, 5, 2, 8)], 5)).is_err());
        assert!(check(replica(1, &[(0, 3, 2, 7), (3, 5, 1, 8)], 5)).is_err());
        assert!(check(replica(1, &[(0, 3, 2, 7)], 5)).is_err());
    }
}
