//! The record of a dead letter: its copy, or else the original in the topic that the group has read.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_broker_core::requests::read::Isolation;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::TopicImage;
use vltava_model::batch::Record;
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};

use super::headers::{Letter, Source, TransactionState};
use super::leaders::{self, ReadRecords};

/// Earlier reads are dropped when they have more bytes.
const KEPT_BYTES: usize = 8 << 20;

/// The record, or why it can't be had, now or later.
pub type RecordOrLoss = Result<Record, Refusal>;

pub struct Originals<'a> {
    state: &'a Arc<BrokerState>,
    caller: &'a Caller,
    uncommitted: LastReads,
    committed: LastReads,
}

/// The last read of each partition, and where it began: the next dead letter is usually about a record nearby.
#[derive(Default)]
struct LastReads(BTreeMap<TopicPartition, (Offset, ReadRecords)>);

impl LastReads {
    fn get(&self, partition: TopicPartition, offset: Offset) -> Option<&ReadRecords> {
        let (from, read) = self.0.get(&partition)?;
        (*from..read.next).contains(&offset).then_some(read)
    }

    fn record(&self, partition: TopicPartition, offset: Offset) -> Option<&Record> {
        let records = &self.get(partition, offset)?.records;
        records.get(records.binary_search_by_key(&offset, |record| record.offset).ok()?)
    }

    fn insert(&mut self, partition: TopicPartition, from: Offset, read: ReadRecords) {
        if self.0.values().map(|(_, read)| read.bytes).sum::<usize>() > KEPT_BYTES {
            self.0.clear();
        }
        self.0.insert(partition, (from, read));
    }
}

impl<'a> Originals<'a> {
    pub fn new(state: &'a Arc<BrokerState>, caller: &'a Caller) -> Self {
        Self { state, caller, uncommitted: LastReads::default(), committed: LastReads::default() }
    }

    /// # Errors
    /// When the original's partition can't be read now.
    pub async fn record_of(&mut self, letter: &Letter) -> Result<RecordOrLoss, Refusal> {
        if let Some(copy) = &letter.copy {
            return Ok(Ok(copy.clone()));
        }
        let Some(topic) = self.topic_of(&letter.source) else { return Ok(Err(deleted(&letter.source))) };
        // Any producer to the dead-letter topic can name any record, so the caller needs its own permission to read that record.
        if let Err(refusal) = authorise(self.caller, Operation::Read, &Resource::Topic(&topic.name)) {
            let message = format!("{} may not read topic '{}'", self.caller.principal, letter.source.topic);
            return Ok(Err(Refusal { message, ..refusal }));
        }
        Ok(self.original_of(letter, &topic).await?.ok_or_else(|| deleted(&letter.source)))
    }

    /// The current state of the original, which counts as committed outside a transaction; `None` if it is gone.
    pub async fn transaction_of(&mut self, letter: &Letter) -> Result<Option<TransactionState>, Refusal> {
        let Some(topic) = self.topic_of(&letter.source) else { return Ok(None) };
        if self.original_of(letter, &topic).await?.is_none() {
            return Ok(None);
        }
        let partition = topic.topic_partition(letter.source.partition);
        Ok(self.transaction_at(partition, letter.source.offset).await?.or(Some(TransactionState::Committed)))
    }

    /// Returns `None` if the record was deleted. Checks no permissions.
    pub async fn record_at(
        &mut self,
        partition: TopicPartition,
        offset: Offset,
    ) -> Result<Option<Record>, Refusal> {
        if self.uncommitted.get(partition, offset).is_none() {
            let read = leaders::read(self.state, partition, offset).await?;
            self.uncommitted.insert(partition, offset, read);
        }
        Ok(self.uncommitted.record(partition, offset).cloned())
    }

    /// Call this after [`Self::record_at`]. Returns `None` unless that record belongs to a transaction.
    pub async fn transaction_at(
        &mut self,
        partition: TopicPartition,
        offset: Offset,
    ) -> Result<Option<TransactionState>, Refusal> {
        let read = self.uncommitted.get(partition, offset);
        if !read.is_some_and(|read| read.transactional.iter().any(|batch| batch.contains(&offset))) {
            return Ok(None);
        }
        if self.committed.get(partition, offset).is_none() {
            match leaders::read_isolated(self.state, partition, offset, Isolation::ReadCommitted).await? {
                // A record that retention has just deleted is not known to be aborted.
                Some(read) if read.log_start <= offset => self.committed.insert(partition, offset, read),
                _ => return Ok(Some(TransactionState::Open)),
            }
        }
        let is_visible = self.committed.record(partition, offset).is_some();
        Ok(Some(if is_visible { TransactionState::Committed } else { TransactionState::Aborted }))
    }

    /// The source topic, or the topic that was restored from its backup or mirrored from it.
    fn topic_of(&self, source: &Source) -> Option<Arc<TopicImage>> {
        let image = self.state.image();
        let id = source.topic_id?;
        let topic = image.topic(id).or_else(|| {
            let topic = image.topic_named(&source.topic)?;
            if image.mirrors().topic(topic.id).is_some_and(|it| it.other_ids().any(|other| other == id)) {
                return Some(topic);
            }
            let config = self.state.topic_config(topic.id);
            config.restore_source.as_ref()?.topic_ids.contains(&id).then_some(topic)
        });
        topic.filter(|topic| topic.partition(source.partition).is_some()).cloned()
    }

    async fn original_of(&mut self, letter: &Letter, topic: &TopicImage) -> Result<Option<Record>, Refusal> {
        let source = &letter.source;
        let record = self.record_at(topic.topic_partition(source.partition), source.offset).await?;
        // A restored log may have ended before the offset, which a later record then got.
        Ok(record
            .filter(|record| Some(topic.id) == source.topic_id || record.timestamp_ms <= letter.timestamp_ms))
    }
}

fn deleted(Source { topic, partition, offset, .. }: &Source) -> Refusal {
    let message = format!(
        "the dead letter has no copy of its record, and offset {offset} of {topic}-{partition} was deleted"
    );
    Refusal::new(ErrorCode::OffsetOutOfRange, message)
}
