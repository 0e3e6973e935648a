//! Sends the records of dead letters again, each of them once, or discards them. The steps of a redrive are explained
//! at [`DeadLetterState`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tokio::time::Instant;
use vltava_broker_core::requests::append::Scheduling;
use vltava_broker_core::requests::{Caller, Operation, TopicRef, target};
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::{DeadLetterChange, DeadLetterState, RedriveProducer, RedriveStep};
use vltava_metadata::TopicImage;
use vltava_model::batch::{ProducerStamp, Record};
use vltava_model::key_hash::partition_of_key;
use vltava_model::{ErrorCode, Offset, PartitionIndex, Refusal, Sequence, TopicId, TopicPartition};

use super::encoder::{BatchEncoder, record_bytes};
use super::headers::{self, Letter, Source};
use super::list::READ_TIME;
use super::originals::Originals;
use super::partition::DeadLetterPartition;
use super::redrive_rules;
use crate::idempotent_append;

/// By the offsets of dead letters: whether each is done.
pub type Results = BTreeMap<Offset, Result<(), Refusal>>;

/// The first dead letters of a request.
struct NamedLetters {
    /// The dead letters that are still open.
    letters: Vec<Letter>,
    /// The results for the other requested offsets.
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
    redrive_rules::check_not_mirrored(partition.broker(), partition.topic_id())?;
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
    redrive_rules::check_not_mirrored(broker, partition.topic_id())?;
    redrive_rules::check_clock(broker, &partition.group)?;
    let to = to.map(|name| writable(broker, caller, TopicRef::named(name))).transpose()?;
    let state = finish_step(partition).await?;
    let NamedLetters { letters, mut results, empty } = select(partition, &state, offsets).await?;
    let mut originals = Originals::new(broker, caller);
    let deadline = Instant::now() + READ_TIME;
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut bytes_max = usize::MAX;
    for (place, letter) in letters.iter().enumerate() {
        if place > 0 && Instant::now() >= deadline {
            results.retain(|offset, _| *offset < letter.offset);
            break;
        }
        let record = match redrive_rules::transaction_refusal(&mut originals, letter).await? {
            Some(refusal) => Err(refusal),
            None => originals.record_of(letter).await?,
        };
        let routed = async {
            let mut record = record?;
            let topic = to.clone().map_or_else(|| source_topic(broker, caller, &letter.source), Ok)?;
            // The header of an earlier redrive does not count towards the size either.
            headers::set_redriven_for(&mut record.headers, None, &topic.name);
            redrive_rules::check_not_dead_letter_topic(broker, &partition.group, &topic)?;
            redrive_rules::check_destination(broker, &topic, &record).await?;
            Ok::<_, Refusal>((topic, record))
        };
        let (topic, mut record) = match routed.await {
            Ok(routed) => routed,
            Err(refusal) => {
                results.insert(letter.offset, Err(refusal));
                continue;
            }
        };
        headers::set_redriven_for(&mut record.headers, to.is_none().then_some(&partition.group), &topic.name);
        bytes += record_bytes(&record);
        bytes_max = bytes_max.min(BatchEncoder::for_topic(broker, topic.id).room());
        if bytes > bytes_max && !records.is_empty() {
            results.retain(|offset, _| *offset < letter.offset);
            break;
        }
        let target = topic.topic_partition(target_partition(broker, &topic, letter, &record));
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
            let record = originals.record_of(letter).await?;
            if let (Err(_), Some(source)) = (&record, letter.source.topic_id) {
                existing_topic(broker, source)?;
            }
            let topic = existing_topic(broker, target.topic)?;
            let topic = topic.filter(|topic| redrive_rules::check_not_compacted(broker, topic).is_ok());
            if let (Ok(mut record), Some(topic)) = (record, topic) {
                let group = step.is_for_group.then_some(&partition.group);
                headers::set_redriven_for(&mut record.headers, group, &topic.name);
                records.push(Redriven { letter: letter.offset, target, record });
            }
        }
        rest = &rest[rest.partition_point(|(offset, _)| *offset < page.next)..];
    }
    redrive_rules::check_clock(partition.broker(), &partition.group)?;
    Ok(send(partition, producer, records).await?.1)
}

/// Returns `None` if a topic of an unfinished step is gone for good. While it can be undeleted, the step must
/// stay: its dead letters would become open again although their records may have been appended.
fn existing_topic(state: &BrokerState, id: TopicId) -> Result<Option<Arc<TopicImage>>, Refusal> {
    match state.image().stored_topic(id) {
        Some(topic) if topic.is_deleted() => {
            let message = format!(
                "an interrupted redrive needs the deleted topic '{0}' to finish without duplicates: run `vltava \
                 topics undelete {0}`, or `vltava topics purge {0}` to remove the topic permanently",
                topic.name
            );
            Err(Refusal::new(ErrorCode::PolicyViolation, message))
        }
        topic => Ok(topic.cloned()),
    }
}

/// Sends the records of a saved step, and ends it. Unless every outcome is known, it stays for the next request.
async fn send(
    partition: &DeadLetterPartition,
    producer: RedriveProducer,
    mut records: Vec<Redriven>,
) -> Result<(Results, Arc<DeadLetterState>), Refusal> {
    let broker = partition.broker();
    let stamp = ProducerStamp { id: producer.id, epoch: producer.epoch, base_sequence: Sequence::ZERO };
    let mut results = Results::new();
    records.sort_by_key(|it| it.target);
    for records in records.chunk_by(|a, b| a.target == b.target) {
        let target = records[0].target;
        let contents: Vec<Record> = records.iter().map(|it| it.record.clone()).collect();
        let result = match BatchEncoder::for_topic(broker, target.topic).encode(contents, Some(stamp)).await {
            Ok(batch) => match idempotent_append::append(broker, target, batch, Scheduling::Apply).await {
                Err(refusal)
                    if !matches!(refusal.code, ErrorCode::InvalidRecord | ErrorCode::MessageTooLarge) =>
                {
                    return Err(refusal);
                }
                result => result,
            },
            Err(error) => Err(Refusal::from(error)),
        };
        results.extend(records.iter().map(|it| (it.letter, result.clone())));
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

/// The partition of the same number, unless the topics differ in their counts or an ordered key has moved.
fn target_partition(
    state: &BrokerState,
    topic: &TopicImage,
    letter: &Letter,
    record: &Record,
) -> PartitionIndex {
    let source = &letter.source;
    let count = topic.partition_count();
    let source_count = source.topic_id.and_then(|id| state.image().topic(id).map(|it| it.partition_count()));
    // A record that another partitioner has placed stays, because its key's new partition is unknown.
    let follows_key = |key: &[u8]| {
        letter.partition_count.is_some_and(|earlier| partition_of_key(key, earlier) == source.partition)
    };
    match record.key.as_deref().filter(|key| source_count != Some(count) || follows_key(key)) {
        Some(key) => partition_of_key(key, count),
        None => PartitionIndex::new(source.partition.get() % count),
    }
}
