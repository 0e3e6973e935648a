//! Reads the records that a member can get of a queue, and acquires them.

use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use vltava_broker_core::requests::read::{Position, ReadRole, Slice};
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::AbortedBatches;
use vltava_coordinator::MemberId;
use vltava_coordinator::share_partition::{AcquiredRecords, Key, LogRecord, LogSlice, Quota};
use vltava_model::batch::{Batch, BatchError, BatchHeader, HEADER_BYTES};
use vltava_model::configs::share::AcquirePolicy;
use vltava_model::{ErrorCode, Offset, Refusal};

use super::current_batch::DeliverySlice;
use super::dead_letters::headers::RedrivenFilter;
use super::downloads::Downloads;
use super::expiry::Expiry;
use super::queue::Queue;
use super::trim::{trim, trim_part};

/// The smallest read: less saves nothing.
const READ_BYTES_MIN: usize = 8 << 10;
/// For a fetch with Kafka's policy while the size of the records is unknown: the first poll must be full too.
const FIRST_READ_BYTES: usize = 1 << 20;

/// Records that a member has acquired.
#[derive(Debug, Default)]
pub struct Delivery {
    /// May contain other records too.
    pub batches: Bytes,
    pub acquired: Vec<AcquiredRecords>,
    /// Whether it is one record that must be processed alone.
    pub needs_isolation: bool,
}

/// What a fetch can still take.
#[derive(Debug)]
pub struct Budget {
    pub quota: Quota,
    pub bytes: usize,
    /// Whether it has nothing yet: its first batch may exceed `bytes`.
    pub is_unused: bool,
}

impl Delivery {
    pub fn count(&self) -> u64 {
        self.acquired.iter().map(|run| run.last.since(run.first) + 1).sum()
    }
}

/// Deducts the delivery from `budget`. `None` if the member can get nothing now.
pub async fn acquire(
    state: &Arc<BrokerState>,
    queue: &Queue,
    member: &MemberId,
    budget: &mut Budget,
    downloads: &mut Downloads,
) -> Result<Option<Delivery>, Refusal> {
    let shared = queue.handle.shared();
    let mut previous = None;
    loop {
        let epoch = queue.epoch();
        if queue.check_leader(state)? != epoch {
            queue.wake_host();
            return queue.with(|_, _| ()).map(|_| None);
        }
        let next = queue.with(|machine, _| {
            machine.log_starts_at(shared.log_start());
            let room = Some(machine.room_of(member, &budget.quota)).filter(|room| *room > 0)?;
            Some((machine.next_offset()?, room))
        })?;
        let isolation = queue.isolation();
        let is_new = |(offset, _): &(Offset, usize)| {
            previous != Some(*offset) && *offset < shared.readable_end(isolation)
        };
        let Some((offset, room)) = next.flatten().filter(is_new) else { return Ok(None) };
        if previous.replace(offset).is_some() {
            // There may be much to skip, as after a large transaction was aborted.
            tokio::task::yield_now().await;
        }
        let wanted = match queue.bytes_per_record.load(Ordering::Relaxed) {
            0 if queue.config.load().acquire_policy == AcquirePolicy::Kafka => FIRST_READ_BYTES,
            bytes => room.saturating_mul(bytes),
        };
        // Half as much again, since the first batch may begin with records that others hold.
        let max_bytes = wanted.saturating_add(wanted / 2).max(READ_BYTES_MIN).min(budget.bytes);
        let position = Position {
            handle: queue.handle.clone(),
            offset,
            max_bytes,
            epoch: Some(epoch),
            isolation,
            role: ReadRole::Leader,
        };
        let Some(read) = read(state, queue, &position, room, downloads).await else { return Ok(None) };
        let DeliverySlice { slice, unpacked_from } = match read {
            // The log start or the epoch has changed meanwhile.
            Err(Refusal { code: ErrorCode::OffsetOutOfRange | ErrorCode::FencedLeaderEpoch, .. }) => continue,
            read => read?,
        };
        if slice.bytes.len() > budget.bytes && !budget.is_unused {
            return Ok(None);
        }
        let topic = state.topic_config(shared.partition().topic);
        let lacks_producers =
            topic.cleanup.compact || topic.restore_source.is_some() || topic.mirror.is_some();
        let redriven = RedrivenFilter { group: &queue.group, topic: &shared.topic_name(), lacks_producers };
        let config = queue.config.load_full();
        let expiry = Expiry::of(&config, &state.clock);
        let contents =
            Contents::of(&slice, offset, (config.keeps_key_order, expiry), &redriven).map_err(|error| {
                Refusal::new(
                    ErrorCode::CorruptMessage,
                    format!("{} can't be read at offset {offset}: {error}", shared.name()),
                )
            })?;
        if let Some(bytes) = slice.bytes.len().checked_div(contents.records.len()) {
            queue.bytes_per_record.store(bytes, Ordering::Relaxed);
        }
        let wanted = &contents.records[contents.records.partition_point(|record| record.offset < offset)..];
        let batch_ends: Vec<_> = contents.batches.iter().map(|(offsets, _)| offsets.end).collect();
        let log = LogSlice { offsets: offset..slice.next, records: wanted, batch_ends: &batch_ends };
        let acquired = queue.with(|machine, now| machine.acquire(member, &log, &mut budget.quota, now))?;
        if let Some(acquired) = acquired.filter(|acquired| !acquired.is_empty()) {
            // For the timer of their locks.
            queue.wake_host();
            let batches = contents.batches_with(&slice.bytes, &acquired);
            let mut delivery =
                Delivery { batches, acquired, needs_isolation: budget.quota.has_isolated_record() };
            let trimmed = match unpacked_from {
                Some(compression) => trim_part(&mut delivery.batches, &delivery.acquired, compression).await,
                None => trim(&mut delivery.batches, &delivery.acquired).await,
            };
            if let Err(error) = trimmed {
                // The member holds the records, so it has to get them. Its client reports the error.
                tracing::warn!(
                    partition = shared.name(), %offset, %error,
                    "cannot decode a batch for a share group: it is sent as it is stored, and the consumer \
                     reports the error. Check the producer that wrote it"
                );
            }
            budget.bytes = budget.bytes.saturating_sub(delivery.batches.len());
            budget.is_unused = false;
            shared.traffic().fetched(delivery.count(), delivery.batches.len());
            return Ok(Some(delivery));
        }
    }
}

/// Reads for a delivery of `room` records. `None` if they have to be downloaded first.
async fn read(
    state: &Arc<BrokerState>,
    queue: &Queue,
    position: &Position,
    room: usize,
    downloads: &mut Downloads,
) -> Option<Result<DeliverySlice, Refusal>> {
    // Kafka's policy acquires up to the end of a stored batch.
    let current =
        (queue.config.load().acquire_policy != AcquirePolicy::Kafka).then_some(&queue.current_batch);
    if let Some(part) = current.and_then(|it| it.read(position)) {
        return Some(Ok(part));
    }
    let slice = downloads.read(state, position.clone()).await?;
    if let (Some(current), Ok(slice)) = (current, &slice)
        && let Some(part) = current.replace(position, slice, room, &state.memory.relay_prefetch).await
    {
        return Some(Ok(part));
    }
    Some(slice.map(|slice| DeliverySlice { slice, unpacked_from: None }))
}

/// What a part of the log has for a share group: no markers, no aborted records if those were looked up, and
/// none that were redriven for another group.
struct Contents {
    records: Vec<LogRecord>,
    /// The offsets and the place of each batch.
    batches: Vec<(Range<Offset>, Range<usize>)>,
}

impl Contents {
    fn of(
        slice: &Slice,
        from: Offset,
        (with_keys, expiry): (bool, Option<Expiry>),
        redriven: &RedrivenFilter<'_>,
    ) -> Result<Self, BatchError> {
        let aborted = AbortedBatches::new(&slice.aborted);
        let mut contents = Self { records: Vec::new(), batches: Vec::new() };
        let mut at = 0;
        while at < slice.bytes.len() {
            let have = slice.bytes.len() - at;
            let header = BatchHeader::peek(&slice.bytes[at..])?.filter(|header| header.length <= have);
            let header = header.ok_or(BatchError::Truncated { have, need: HEADER_BYTES })?;
            let place = at..at + header.length;
            at = place.end;
            if header.is_control
                || header.record_count == 0
                || header.end_offset() <= from
                || aborted.contains(&header)
            {
                continue;
            }
            let lacks_producers = header.record_count <= header.last_offset_delta;
            let may_skip = redriven.may_skip(&header);
            if may_skip || expiry.is_some() {
                for record in Batch::parse(slice.bytes.slice(place.clone()))?.records()? {
                    let record = Some(record?).filter(|record| !(may_skip && redriven.skips(record)));
                    contents.records.extend(record.map(|it| LogRecord {
                        offset: it.offset,
                        key: key_of(it.key.as_deref()),
                        is_expired: expiry.is_some_and(|expiry| expiry.is_over(&it)),
                    }));
                }
            } else if with_keys || lacks_producers {
                let batch = Batch::parse(slice.bytes.slice(place.clone()))?;
                batch.visit(|it| {
                    contents.records.push(LogRecord {
                        offset: it.offset,
                        key: key_of(it.key),
                        is_expired: false,
                    })
                })?;
            } else {
                let offsets = (header.base_offset.get()..header.end_offset().get()).map(Offset::new);
                contents.records.extend(offsets.map(|offset| LogRecord {
                    offset,
                    key: Key::Unread,
                    is_expired: false,
                }));
            }
            contents.batches.push((header.base_offset..header.end_offset(), place));
        }
        Ok(contents)
    }

    /// The batches that have one of these records. Copies nothing if they are neighbours.
    fn batches_with(&self, bytes: &Bytes, acquired: &[AcquiredRecords]) -> Bytes {
        let mut places: Vec<Range<usize>> = Vec::new();
        for (offsets, place) in &self.batches {
            let run = acquired.get(acquired.partition_point(|run| run.last < offsets.start));
            if run.is_some_and(|run| run.first < offsets.end) {
                match places.last_mut().filter(|last| last.end == place.start) {
                    Some(last) => last.end = place.end,
                    None => places.push(place.clone()),
                }
            }
        }
        match &places[..] {
            [one] => bytes.slice(one.clone()),
            _ => places.into_iter().map(|place| &bytes[place]).collect::<Vec<_>>().concat().into(),
        }
    }
}

fn key_of(key: Option<&[u8]>) -> Key {
    key.map_or(Key::Null, |key| {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        Key::Hash(hasher.finish())
    })
}

#[cfg(test)]
mod tests {
    use vltava_commitlog::log::AbortedTransaction;
    use vltava_model::batch::{
        BatchBuilder, Compression, EndMarker, FilterOptions, ProducerStamp, TransactionResult,
    };
    use vltava_model::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};

    use super::*;

    const PRODUCER: ProducerId = ProducerId::new(1);

    /// Two records, of which the first has a key.
    fn batch(base: u64, is_transactional: bool) -> Batch {
        let mut builder = BatchBuilder::new(Compression::Lz4);
        if is_transactional {
            let stamp =
                ProducerStamp { id: PRODUCER, epoch: ProducerEpoch::ZERO, base_sequence: Sequence::ZERO };
            builder = builder.transactional(stamp);
        }
        builder.append(1, Some(b"k"), Some(b"v"), &[]).unwrap();
        builder.append(1, None, Some(b"v"), &[]).unwrap();
        builder.build_batch().with_position(Offset::new(base), LeaderEpoch::ZERO)
    }

    /// Offsets 0 and 1; 2 and 3 aborted by 4; 5 removed by compaction, and 6; 7 and 8.
    fn log() -> (Vec<Batch>, Slice) {
        let (epoch, coordinator_epoch) = (ProducerEpoch::ZERO, LeaderEpoch::ZERO);
        let marker =
            EndMarker { producer: PRODUCER, epoch, result: TransactionResult::Abort, coordinator_epoch };
        let marker = marker.to_batch(1).with_position(Offset::new(4), LeaderEpoch::ZERO);
        let options = FilterOptions { base: Offset::new(5), keeps_producer: true, delete_horizon_ms: None };
        let compacted = batch(5, false).filter_records(options, |it| it.key.is_none()).unwrap().unwrap();
        let batches = vec![batch(0, false), batch(2, true), marker, compacted, batch(7, false)];
        let aborted =
            vec![AbortedTransaction { producer: PRODUCER, first: Offset::new(2), marker: Offset::new(4) }];
        let bytes = batches.iter().flat_map(|batch| batch.bytes().to_vec()).collect();
        (batches, Slice { bytes, next: Offset::new(9), aborted })
    }

    fn contents(slice: &Slice, with_keys: bool) -> Contents {
        let redriven = RedrivenFilter { group: &"g".into(), topic: "t", lacks_producers: false };
        Contents::of(slice, Offset::ZERO, (with_keys, None), &redriven).unwrap()
    }

    #[test]
    fn markers_aborted_and_removed_records_are_not_for_the_group() {
        let (_, slice) = log();
        let records = |with_keys| contents(&slice, with_keys).records;
        assert_eq!(records(false).iter().map(|it| it.offset.get()).collect::<Vec<_>>(), [0, 1, 6, 7, 8]);
        let keys: Vec<_> = records(true).iter().map(|it| it.key).collect();
        assert_eq!(keys, [key_of(Some(b"k")), Key::Null, Key::Null, key_of(Some(b"k")), Key::Null]);
    }

    #[test]
    fn only_batches_with_acquired_records_are_sent() {
        let (batches, slice) = log();
        let contents = contents(&slice, false);
        let run = |first, last| AcquiredRecords {
            first: Offset::new(first),
            last: Offset::new(last),
            deliveries: 1,
        };
        let bytes =
            |wanted: &[usize]| wanted.iter().flat_map(|it| batches[*it].bytes().to_vec()).collect::<Bytes>();
        assert_eq!(contents.batches_with(&slice.bytes, &[run(1, 1), run(8, 8)]), bytes(&[0, 4]));
        assert_eq!(contents.batches_with(&slice.bytes, &[run(6, 7)]), bytes(&[3, 4]));
    }
}
