//! Writes a dead letter for each record that a share group gives up, with Kafka's headers (KIP-1191). A record keeps
//! its place in the window until its dead letter is on every in-sync replica, however long that takes.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::requests::Caller;
use vltava_broker_core::requests::append::Scheduling;
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::share_partition::DeadLetter;
use vltava_model::batch::{BatchBuilder, Compression, Record};
use vltava_model::{Backoff, ErrorCode, Offset, PartitionIndex, Refusal, TopicId};
use vltava_transport::client_log;

use super::encoder::{BatchEncoder, record_bytes};
use super::headers::{self, TransactionState};
use super::originals::Originals;
use super::{rounds, topic};
use crate::idempotent_append;
use crate::queues::queue::Queue;

/// The most dead letters of one append.
const LETTERS_MAX: usize = 500;
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), RETRY_BACKOFF_MAX);
/// Reached after three seconds of failures.
const REPORTED_BACKOFF: Duration = Duration::from_secs(3);

/// Returns when the queue is closed.
pub async fn run(state: &Arc<BrokerState>, queue: &Queue) -> Refusal {
    let mut backoff = RETRY_BACKOFF;
    // The dead letters whose append has an unknown outcome. The share partition's window bounds their number.
    let mut in_doubt = BTreeSet::new();
    loop {
        let changed = queue.changed();
        let Some(topic) = queue.config.load().dead_letter_topic.clone() else {
            changed.await;
            continue;
        };
        let letters: Vec<_> =
            match queue.with(|machine, _| machine.dead_letters().take(LETTERS_MAX).collect()) {
                Ok(letters) => letters.unwrap_or_default(),
                Err(closed) => return closed,
            };
        if letters.is_empty() {
            in_doubt.clear();
            changed.await;
            continue;
        }
        // Boxed, or every queue's task would have room for it.
        match Box::pin(write(state, queue, &topic, &letters, &mut in_doubt)).await {
            Ok(count) => {
                backoff.reset();
                queue.dead_letter_error.store(None);
                let written = &letters[..count];
                // The next round finds a closed queue.
                let _ = queue
                    .with(|machine, _| written.iter().for_each(|it| machine.dead_letter_written(it.offset)));
            }
            Err(refusal) => {
                let delay = backoff.next_delay();
                if delay == RETRY_BACKOFF_MAX
                    && let Some(left_out) = client_log::admit(Ipv4Addr::UNSPECIFIED.into())
                {
                    let partition = queue.handle.shared().name();
                    tracing::warn!(group = %queue.group, partition, %refusal, "dead letters can't be written: the group stops when they fill its window{left_out}");
                }
                // The first failures are not reported, because every leader election causes some.
                if delay >= REPORTED_BACKOFF {
                    queue.dead_letter_error.store(Some(Arc::new(refusal)));
                }
                tokio::time::sleep(delay).await;
            }
        }
    }
}

/// Writes the first of the letters, as many as fit a batch, and returns how many.
async fn write(
    state: &Arc<BrokerState>,
    queue: &Queue,
    name: &str,
    letters: &[DeadLetter],
    in_doubt: &mut BTreeSet<Offset>,
) -> Result<usize, Refusal> {
    let source = queue.handle.partition();
    let topic = topic::find(state, name, source.topic).await?;
    let encoder = BatchEncoder::for_topic(state, topic.id);
    let node = Caller::node();
    let mut originals = Originals::new(state, &node);
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut count = 0;
    let mut batch_scheduling = None;
    for letter in letters {
        let may_be_repeated = letter.is_inherited || in_doubt.contains(&letter.offset);
        let built = build(state, queue, &mut originals, topic.id, letter, may_be_repeated).await?;
        if let Some(BuiltLetter { record, scheduling }) = built {
            bytes += record_bytes(&record);
            if batch_scheduling.is_some_and(|of_batch| of_batch != scheduling || bytes > encoder.room()) {
                break;
            }
            batch_scheduling = Some(scheduling);
            records.push(record);
        }
        count += 1;
    }
    let Some(scheduling) = batch_scheduling else { return Ok(count) };
    if state.topic_config(topic.id).cleanup.compact && records.iter().any(|record| record.key.is_none()) {
        let message = format!(
            "topic '{name}' is compacted, and would drop a dead letter without a key: run `vltava topics alter {name} \
             --config cleanup.policy=delete --config retention.ms=-1`"
        );
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    }
    let batch = encoder.encode(records, None).await?;
    let partition = PartitionIndex::new(source.partition.get() % topic.partition_count());
    let sent = || letters[..count].iter().map(|letter| letter.offset);
    in_doubt.extend(sent());
    idempotent_append::append(state, topic.topic_partition(partition), batch, scheduling).await?;
    sent().for_each(|offset| _ = in_doubt.remove(&offset));
    Ok(count)
}

struct BuiltLetter {
    record: Record,
    scheduling: Scheduling,
}

/// Returns `None` if the record is already a dead letter of this group: another one would start an endless loop.
async fn build(
    state: &BrokerState,
    queue: &Queue,
    originals: &mut Originals<'_>,
    destination: TopicId,
    letter: &DeadLetter,
    may_be_repeated: bool,
) -> Result<Option<BuiltLetter>, Refusal> {
    let source = queue.handle.partition();
    let source_name = queue.handle.shared().topic_name();
    let mut headers = headers::of_letter((&queue.group, &*source_name, source), letter, may_be_repeated);
    if queue.config.load().keeps_key_order {
        headers.extend(
            state.image().topic(source.topic).map(|it| headers::partition_count(it.partition_count())),
        );
    }
    let is_forwarding = state.topic_config(destination).delivery.is_some();
    let rounds_max = queue.config.load().dead_letter_rounds_max.filter(|_| is_forwarding);
    let is_copied = queue.config.load().copies_dead_letters;
    let needs_original =
        is_copied || rounds_max.is_some() || state.topic_config(source.topic).takes_dead_letters;
    let original = if needs_original { originals.record_at(source, letter.offset).await? } else { None };
    let scheduling =
        rounds_max.map_or(Scheduling::Apply, |max| rounds::count(&mut headers, original.as_ref(), max));
    let built = |record| Ok(Some(BuiltLetter { record, scheduling }));
    // A record that the topic can't take must not stop the group. Its dead letter still says where it is.
    let mut without_copy = Record { offset: letter.offset, timestamp_ms: 0, key: None, value: None, headers };
    let Some(mut copy) = original else { return built(without_copy) };
    if topic::is_looping(state, &queue.group, &source_name, &copy) {
        return Ok(None);
    }
    let encoder = BatchEncoder::for_topic(state, destination);
    if !is_copied || !encoder.fits(&headers::before_redrive(&copy, &queue.group, &source_name)).await {
        without_copy.headers.extend(headers::earlier_groups(&copy));
        return built(without_copy);
    }
    if is_forwarding {
        vltava_schedule::ignore_unsafe_headers(&mut copy.headers, state.clock.latest_ms());
    }
    let transaction = originals.transaction_at(source, letter.offset).await?;
    copy.headers.extend_from_slice(&without_copy.headers);
    copy.headers.extend(transaction.map(TransactionState::header));
    // With these headers, the record may exceed the limits of the batch format.
    let is_valid = BatchBuilder::new(Compression::None)
        .append(0, copy.key.as_deref(), copy.value.as_deref(), &copy.headers)
        .is_ok();
    built(if is_valid { copy } else { without_copy })
}
