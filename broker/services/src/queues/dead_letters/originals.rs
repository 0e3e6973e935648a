//! The record of a dead letter: its copy, or else the original in the topic that the group has read.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::state::BrokerState;
use vltava_model::batch::Record;
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};

use super::headers::{Letter, Source};
use super::leaders::{self, ReadRecords};

/// Earlier reads are dropped when they have more bytes.
const KEPT_BYTES: usize = 8 << 20;

/// The record, or why it can't be had, now or later.
pub type RecordOrLoss = Result<Record, Refusal>;

pub struct Originals<'a> {
    state: &'a Arc<BrokerState>,
    caller: &'a Caller,
    /// The last read of each partition, and where it began: the next dead letter is mostly about a record nearby.
    reads: BTreeMap<TopicPartition, (Offset, ReadRecords)>,
}

impl<'a> Originals<'a> {
    pub fn new(state: &'a Arc<BrokerState>, caller: &'a Caller) -> Self {
        Self { state, caller, reads: BTreeMap::new() }
    }

    /// # Errors
    /// When the original's partition can't be read now.
    pub async fn record_of(&mut self, letter: &Letter) -> Result<RecordOrLoss, Refusal> {
        if let Some(copy) = &letter.copy {
            return Ok(Ok(copy.clone()));
        }
        let Source { topic_id, partition, offset, .. } = letter.source;
        let image = self.state.image();
        let restored = |id| {
            let topic = image.topic_named(&letter.source.topic)?;
            self.state
                .topic_config(topic.id)
                .restore_source
                .as_ref()?
                .topic_ids
                .contains(&id)
                .then_some(topic)
        };
        let found = topic_id.and_then(|id| image.topic(id).or_else(|| restored(id)));
        let found = found.filter(|topic| topic.partition(partition).is_some());
        let Some(topic) = found else { return Ok(Err(deleted(&letter.source))) };
        // Whoever may write to the dead-letter topic can name any record.
        if let Err(refusal) = authorise(self.caller, Operation::Read, &Resource::Topic(&topic.name)) {
            let message = format!("{} may not read topic '{}'", self.caller.principal, letter.source.topic);
            return Ok(Err(Refusal { message, ..refusal }));
        }
        let partition = topic.topic_partition(partition);
        let has_it = |(from, read): &(Offset, ReadRecords)| (*from..read.next).contains(&offset);
        if !self.reads.get(&partition).is_some_and(has_it) {
            if self.reads.values().map(|(_, read)| read.bytes).sum::<usize>() > KEPT_BYTES {
                self.reads.clear();
            }
            self.reads.insert(partition, (offset, leaders::read(self.state, partition, offset).await?));
        }
        let records = &self.reads[&partition].1.records;
        let place = records.binary_search_by_key(&offset, |record| record.offset);
        // The restored log may have ended before the offset, which a later record then got.
        let is_same =
            |record: &&Record| Some(topic.id) == topic_id || record.timestamp_ms <= letter.timestamp_ms;
        Ok(place
            .ok()
            .map(|place| &records[place])
            .filter(is_same)
            .cloned()
            .ok_or_else(|| deleted(&letter.source)))
    }
}

fn deleted(Source { topic, partition, offset, .. }: &Source) -> Refusal {
    let message = format!(
        "the dead letter has no copy of its record, and offset {offset} of {topic}-{partition} was deleted"
    );
    Refusal::new(ErrorCode::OffsetOutOfRange, message)
}
