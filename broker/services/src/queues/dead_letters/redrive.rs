//! Sends the records of dead letters again, each of them once, or discards them. The steps of a redrive are explained
//! at [`DeadLetterState`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tokio::time::Instant;
use vltava_broker_core::requests::{Caller, Operation, TopicRef, target};
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::{DeadLetterChange, DeadLetterState, RedriveProducer, RedriveStep};
use vltava_metadata::TopicImage;
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp, Record, record_len_bound};
use vltava_model::key_hash::partition_of_key;
use vltava_model::{ErrorClass, ErrorCode, Offset, PartitionIndex, Refusal, Sequence, TopicPartition};

use super::headers::{self, Letter, Source};
use super::leaders;
use super::list::READ_TIME;
use super::originals::Originals;
use super::partition::DeadLetterPartition;

/// Another record is added to a step up to this size, or that of the target's batches.
const STEP_BYTES: usize = 1 << 20;
/// What a batch needs beside its records, also when compression makes them larger, as a part of its limit and in bytes.
const OVERHEAD_DIVISOR: usize = 64;
const OVERHEAD_BYTES: usize = 128;

/// By the offsets of dead letters: whether each is done.
pub type Results = BTreeMap<Offset, Result<(), Refusal>>;

/// The first dead letters of a request.
struct NamedLetters {
    /// Those that are not done.
    letters: Vec<Letter>,
    /// Of the other offsets.
    results: Results,
    /// Offsets without a dead letter of the group, which join the ranges of these.
    empty: Vec<Range<Offset>>,
}

/// A record on its way.
struct Redriven {
    letter: Offset,
    target: TopicPartition,
    record: Record,
}

/// Handles the first of the offsets, which are in order.
pub async fn discard(partition: &DeadLetterPartition, offsets: &[Offset]) -> Result<Results, Refusal> {
    let state = finish_step(partition).await?;
    let NamedLetters { letters, mut results, empty } = select(partition, &state, offsets).await?;
    if !letters.is_empty() {
        let discarded: Vec<_> = letters.iter().map(|letter| letter.offset).collect();
        results.extend(discarded.iter().map(|offset| (*offset, Ok(()))));
        partition.change(DeadLetterChange::Discard(discarded), empty).await?;
    }
    Ok(results)
}

/// Handles the first of the offsets, which are in order, in one step.
pub async fn redrive(
    partition: &DeadLetterPartition,
    caller: &Caller,
    offsets: &[Offset],
    to: Option<&str>,
) -> Result<Results, Refusal> {
    let broker = partition.broker();
    let to = to.map(|name| writable(broker, caller, TopicRef::named(name))).transpose()?;
    let state = finish_step(partition).await?;
    let NamedLetters { letters, mut results, empty } = select(partition, &state, offsets).await?;
    let mut originals = Originals::new(broker, caller);
    let deadline = Instant::now() + READ_TIME;
    let (mut records, mut bytes, mut bytes_max) = (Vec::new(), 0, STEP_BYTES);
    for (place, letter) in letters.iter().enumerate() {
        let routed = originals.record_of(letter).await?.and_then(|record| {
            let topic = to.clone().map_or_else(|| source_topic(broker, caller, &letter.source), Ok)?;
            Ok((topic, record))
        });
        let (topic, mut record) = match routed {
            Ok(routed) => routed,
            Err(refusal) => {
                results.insert(letter.offset, Err(refusal));
                continue;
            }
        };
        headers::set_redriven_for(&mut record.headers, to.is_none().then_some(&partition.group), &topic.name);
        bytes += record_len_bound(record.key.as_deref(), record.value.as_deref(), &record.headers);
        bytes_max = bytes_max.min(batch_room(broker, &topic));
        let is_late = place > 0 && Instant::now() >= deadline;
        if is_late || (bytes > bytes_max && !records.is_empty()) {
            results.retain(|offset, _| *offset < letter.offset);
            break;
        }
        let target = topic.topic_partition(target_partition(broker, &topic, &letter.source, &record));
        records.push(Redriven { letter: letter.offset, target, record });
    }
    if records.is_empty() {
        return Ok(results);
    }
    let producer = match state.producer.and_then(RedriveProducer::next) {
        Some(next) => next,
        None => {
            RedriveProducer { id: broker.producer_ids.next().await?, epoch: RedriveProducer::FIRST_EPOCH }
        }
    };
    let letters = records.iter().map(|it| (it.letter, it.target)).collect();
    let step = RedriveStep { letters, is_for_group: to.is_none() };
    partition.change(DeadLetterChange::BeginStep { after: state.producer, producer, step }, empty).await?;
    results.extend(send(partition, producer, records).await?.0);
    Ok(results)
}

/// Repeats a step that has not ended. Its caller's permissions were checked when it began.
async fn finish_step(partition: &DeadLetterPartition) -> Result<Arc<DeadLetterState>, Refusal> {
    let state = partition.state().await?;
    let (Some(step), Some(producer)) = (&state.step, state.producer) else { return Ok(state) };
    let (broker, node) = (partition.broker(), Caller::node());
    let mut originals = Originals::new(broker, &node);
    let mut records = Vec::new();
    let mut rest = &step.letters[..];
    while let (Some((first, _)), Some((last, _))) = (rest.first(), rest.last()) {
        let page = partition.read(*first..last.next()).await?;
        for letter in &page.letters {
            let Ok(place) = rest.binary_search_by_key(&letter.offset, |(offset, _)| *offset) else {
                continue;
            };
            let target = rest[place].1;
            let topic = broker.image().topic(target.topic).cloned();
            if let (Ok(mut record), Some(topic)) = (originals.record_of(letter).await?, topic) {
                let group = step.is_for_group.then_some(&partition.group);
                headers::set_redriven_for(&mut record.headers, group, &topic.name);
                records.push(Redriven { letter: letter.offset, target, record });
            }
        }
        rest = &rest[rest.partition_point(|(offset, _)| *offset < page.next)..];
    }
    Ok(send(partition, producer, records).await?.1)
}

/// Sends the records of a saved step, and ends it. After an error that may pass, it stays for the next request.
async fn send(
    partition: &DeadLetterPartition,
    producer: RedriveProducer,
    mut records: Vec<Redriven>,
) -> Result<(Results, Arc<DeadLetterState>), Refusal> {
    let broker = partition.broker();
    let stamp = ProducerStamp { id: producer.id, epoch: producer.epoch, base_sequence: Sequence::ZERO };
    let now_ms = broker.clock.now_ms();
    let mut results = Results::new();
    records.sort_by_key(|it| it.target);
    for records in records.chunk_by(|a, b| a.target == b.target) {
        let append = async {
            // The original may have fitted its topic only compressed.
            let mut batch = BatchBuilder::new(Compression::Lz4).producer(stamp);
            for Redriven { record, .. } in records {
                batch.append(now_ms, record.key.as_deref(), record.value.as_deref(), &record.headers)?;
            }
            leaders::append(broker, records[0].target, batch.build()).await
        };
        match append.await {
            Err(refusal) if refusal.code.class() != ErrorClass::GiveUp => return Err(refusal),
            result => results.extend(records.iter().map(|it| (it.letter, result.clone()))),
        }
    }
    let sent = results.iter().filter(|(_, result)| result.is_ok()).map(|(offset, _)| *offset).collect();
    let state = partition.change(DeadLetterChange::EndStep { producer, sent }, Vec::new()).await?;
    Ok((results, state))
}

async fn select(
    partition: &DeadLetterPartition,
    state: &DeadLetterState,
    offsets: &[Offset],
) -> Result<NamedLetters, Refusal> {
    let is_open = |offset: &Offset| !state.done.contains(*offset);
    let open = offsets.iter().find(|it| is_open(it)).zip(offsets.last());
    let Some((first, last)) = open else {
        let results = offsets.iter().map(|offset| (*offset, Ok(()))).collect();
        return Ok(NamedLetters { letters: Vec::new(), results, empty: Vec::new() });
    };
    let page = partition.read(*first..last.next()).await?;
    let is_named = |letter: &Letter| offsets.binary_search(&letter.offset).is_ok();
    let neighbours = page.letters.windows(2).filter(|pair| pair.iter().all(is_named));
    let gaps = neighbours.map(|pair| pair[0].offset.next()..pair[1].offset);
    let empty = gaps.chain(std::iter::once(Offset::ZERO..page.log_start.min(*first))).collect();
    let letters: Vec<_> = page.letters.into_iter().filter(|it| is_named(it) && is_open(&it.offset)).collect();
    let result = |offset: &Offset| {
        let message =
            || format!("offset {offset} has no dead letter of group '{}' (any more)", partition.group);
        (
            *offset,
            if is_open(offset) { Err(Refusal::new(ErrorCode::OffsetOutOfRange, message())) } else { Ok(()) },
        )
    };
    let is_other = |offset: &&Offset| letters.binary_search_by_key(*offset, |it| it.offset).is_err();
    let results = offsets.iter().take_while(|it| **it < page.next).filter(is_other).map(result).collect();
    Ok(NamedLetters { letters, results, empty })
}

fn writable(state: &BrokerState, caller: &Caller, topic: TopicRef<'_>) -> Result<Arc<TopicImage>, Refusal> {
    target::topic(state, &state.image(), caller, Operation::Write, topic).cloned()
}

/// The topic that the record came from, or else the one that has its name now.
fn source_topic(state: &BrokerState, caller: &Caller, source: &Source) -> Result<Arc<TopicImage>, Refusal> {
    let id = source.topic_id.filter(|id| state.image().topic(*id).is_some());
    writable(state, caller, id.map_or(TopicRef::named(&source.topic), TopicRef::with_id))
}

/// The partition of the same number, unless the topics differ in theirs: then a key decides.
fn target_partition(
    state: &BrokerState,
    topic: &TopicImage,
    source: &Source,
    record: &Record,
) -> PartitionIndex {
    let count = topic.partition_count();
    let source_count = source.topic_id.and_then(|id| state.image().topic(id).map(|it| it.partition_count()));
    match record.key.as_deref().filter(|_| source_count != Some(count)) {
        Some(key) => partition_of_key(key, count),
        None => PartitionIndex::new(source.partition.get() % count),
    }
}

/// How many bytes of records a batch for this topic can have.
fn batch_room(state: &BrokerState, topic: &TopicImage) -> usize {
    let limit = usize::try_from(state.topic_config(topic.id).max_message_bytes).unwrap_or(usize::MAX);
    let limit = limit.min(state.options.max_batch_bytes);
    (limit - limit / OVERHEAD_DIVISOR).saturating_sub(OVERHEAD_BYTES)
}
