//! Writes a dead letter for each record that a share group gives up, with Kafka's headers (KIP-1191). A record keeps
//! its place in the window until its dead letter is on every in-sync replica, however long that takes.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::configs;
use vltava_broker_core::requests::read::{self, Isolation, Position};
use vltava_broker_core::requests::{Caller, admin};
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::share_partition::DeadLetter;
use vltava_metadata::TopicImage;
use vltava_model::batch::{Batch, BatchBuilder, Compression, Record, record_len_bound};
use vltava_model::configs::table::{
    DEAD_LETTER_AUTO_CREATE, DEAD_LETTER_GROUP_ENABLE, MESSAGE_TIMESTAMP_TYPE,
};
use vltava_model::{ErrorCode, Offset, PartitionIndex, Refusal};
use vltava_proto::status;
use vltava_proto::v1::{CreateTopicsRequest, NewTopic};
use vltava_transport::client_log;

use super::{headers, leaders};
use crate::queues::queue::Queue;

/// The most dead letters of one append.
const LETTERS_MAX: usize = 500;
/// Another dead letter is added to a batch up to this size.
const BATCH_BYTES: usize = 1 << 20;
const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(100);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Reached after three seconds of failures.
const REPORTED_BACKOFF: Duration = Duration::from_secs(3);

/// Only topics with this prefix are created, so that a group's config can't take any name.
const CREATED_PREFIX: &str = "dlq.";

/// Returns when the queue is closed.
pub async fn run(state: &Arc<BrokerState>, queue: &Queue) -> Refusal {
    let mut backoff = RETRY_BACKOFF_MIN;
    // Those that were sent without a result. The window bounds them.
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
        match Box::pin(write(state, queue, &topic, (&letters, &mut in_doubt))).await {
            Ok(count) => {
                backoff = RETRY_BACKOFF_MIN;
                queue.dead_letter_error.store(None);
                let written = &letters[..count];
                // The next round finds a closed queue.
                let _ = queue
                    .with(|machine, _| written.iter().for_each(|it| machine.dead_letter_written(it.offset)));
            }
            Err(refusal) => {
                if backoff == RETRY_BACKOFF_MAX
                    && let Some(left_out) = client_log::admit(Ipv4Addr::UNSPECIFIED.into())
                {
                    let partition = queue.handle.shared().name();
                    tracing::warn!(group = %queue.group, partition, %refusal, "dead letters can't be written: the group stops when they fill its window{left_out}");
                }
                // Not at once: an election is no reason for a warning.
                if backoff >= REPORTED_BACKOFF {
                    queue.dead_letter_error.store(Some(Arc::new(refusal)));
                }
                tokio::time::sleep(backoff).await;
                backoff = (2 * backoff).min(RETRY_BACKOFF_MAX);
            }
        }
    }
}

/// Writes the first of the letters, as many as fit a batch, and returns how many.
async fn write(
    state: &Arc<BrokerState>,
    queue: &Queue,
    topic: &str,
    (letters, in_doubt): (&[DeadLetter], &mut BTreeSet<Offset>),
) -> Result<usize, Refusal> {
    let topic = find_topic(state, topic).await?;
    let bytes_max = usize::try_from(state.topic_config(topic.id).max_message_bytes).unwrap_or(usize::MAX);
    let bytes_max = bytes_max.min(state.options.max_batch_bytes);
    let copies = queue.config.load().copies_dead_letters;
    let now_ms = state.clock.now_ms();
    let mut batch = BatchBuilder::new(Compression::None);
    let mut originals = Vec::new();
    let source_topic = queue.handle.shared().topic_name();
    for letter in letters {
        let source = (&queue.group, &*source_topic, queue.handle.partition());
        let headers =
            headers::of_letter(source, letter, letter.is_inherited || in_doubt.contains(&letter.offset));
        if copies && originals.last().is_none_or(|last: &Record| last.offset < letter.offset) {
            originals = read_batch(state, queue, letter.offset).await?;
        }
        let original =
            originals.binary_search_by_key(&letter.offset, |it| it.offset).ok().map(|at| &originals[at]);
        let (key, value) = original.map_or((None, None), |it| (it.key.as_deref(), it.value.as_deref()));
        let all_headers = [original.map_or(&[][..], |it| &it.headers), &headers].concat();
        let bytes = batch.encoded_len_estimate() + record_len_bound(key, value, &all_headers);
        if !batch.is_empty() && bytes > bytes_max.min(BATCH_BYTES) {
            break;
        }
        // A record that the topic can't take must not stop the group. Its dead letter still says where it is.
        if bytes > bytes_max || batch.append(now_ms, key, value, &all_headers).is_err() {
            batch.append(now_ms, None, None, &headers)?;
        }
    }
    let count = batch.record_count() as usize;
    let partition = PartitionIndex::new(queue.handle.partition().partition.get() % topic.partition_count());
    let sent = || letters[..count].iter().map(|letter| letter.offset);
    in_doubt.extend(sent());
    leaders::append(state, topic.topic_partition(partition), batch.build()).await?;
    sent().for_each(|offset| _ = in_doubt.remove(&offset));
    Ok(count)
}

/// The records of the batch that has an offset; none if that was deleted.
async fn read_batch(state: &Arc<BrokerState>, queue: &Queue, offset: Offset) -> Result<Vec<Record>, Refusal> {
    let (handle, epoch) = (queue.handle.clone(), Some(queue.epoch()));
    let position = Position { handle, offset, max_bytes: 1, epoch, isolation: Isolation::ReadUncommitted };
    let slice = match read::read_uncounted(state, &position).await {
        Err(refusal) if refusal.code == ErrorCode::OffsetOutOfRange => return Ok(Vec::new()),
        read => read?,
    };
    let Some(batch) = Batch::split(slice.bytes, usize::MAX)?.into_iter().next() else {
        return Err(Refusal::new(
            ErrorCode::OffsetNotAvailable,
            "the new leader's high watermark is still behind",
        ));
    };
    Ok(batch.records()?.collect::<Result<_, _>>()?)
}

/// The dead-letter topic, which is created if the cluster allows that.
async fn find_topic(state: &BrokerState, name: &str) -> Result<Arc<TopicImage>, Refusal> {
    let enable = DEAD_LETTER_GROUP_ENABLE.name();
    if state.image().topic_named(name).is_none() {
        if !(configs::cluster(&state.image(), &state.options).auto_create_dead_letter_topics
            && name.starts_with(CREATED_PREFIX))
        {
            let message = format!(
                "no topic is named '{name}': run `vltava topics create {name} --config {enable}=true`, or set {} and a \
                 name that begins with {CREATED_PREFIX}",
                DEAD_LETTER_AUTO_CREATE.name()
            );
            return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
        }
        let configs = [(enable, "true"), (MESSAGE_TIMESTAMP_TYPE.name(), "CreateTime")];
        let configs = configs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let topics = vec![NewTopic { name: name.to_owned(), configs, ..NewTopic::default() }];
        let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
        let created = admin::create_topics(state, &Caller::node(), request).await?;
        if let Some(error) = created.topics.into_iter().find_map(|topic| topic.error) {
            return Err(Refusal::new(status::code_of(&error), error.message));
        }
    }
    let topic = state.image().topic_named(name).cloned().ok_or_else(|| Refusal::unknown_topic(name))?;
    if !state.topic_config(topic.id).takes_dead_letters {
        let message = format!(
            "topic '{name}' takes no dead letters: run `vltava configs alter --topic {name} --add-config {enable}=true`"
        );
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    }
    Ok(topic)
}
