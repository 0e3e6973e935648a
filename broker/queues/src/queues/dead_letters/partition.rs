//! One partition of a dead-letter topic, at the coordinator of one group: its dead letters, and which are done.

use std::ops::Range;
use std::sync::Arc;

use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, authorise, target};
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::{GroupCoordinators, requests as groups};
use vltava_coordinator::{DeadLetterChange, DeadLetterState, GroupId};
use vltava_model::{ErrorCode, Offset, OffsetRanges, Refusal, TopicId, TopicPartition};

use super::headers::Letter;
use super::leaders;

pub struct DeadLetterPartition {
    groups: Arc<GroupCoordinators>,
    pub group: GroupId,
    partition: TopicPartition,
}

/// The group's dead letters in a part of the partition.
pub struct LetterPage {
    pub letters: Vec<Letter>,
    /// The first offset of the next page, which is always above that of this one.
    pub next: Offset,
    pub log_start: Offset,
    /// How much was read for it.
    pub bytes: usize,
}

impl DeadLetterPartition {
    /// The caller needs `operation` on the group, and Read on the topic.
    pub fn open(
        groups: &Arc<GroupCoordinators>,
        (caller, operation): (&Caller, Operation),
        group: GroupId,
        partition: TopicPartition,
    ) -> Result<Self, Refusal> {
        let state = &groups.state;
        authorise(caller, operation, &Resource::Group(group.as_str()))?;
        let image = state.image();
        let topic =
            target::topic(state, &image, caller, Operation::Read, TopicRef::with_id(partition.topic))?;
        if image.partition(partition).is_none() {
            let message = format!("topic '{}' has no partition {}", topic.name, partition.partition);
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        state.require_metadata()?;
        Ok(Self { groups: groups.clone(), group, partition })
    }

    pub fn broker(&self) -> &Arc<BrokerState> {
        &self.groups.state
    }

    pub fn topic_id(&self) -> TopicId {
        self.partition.topic
    }

    /// Fails if another broker coordinates the group.
    pub async fn state(&self) -> Result<Arc<DeadLetterState>, Refusal> {
        let (id, partition, node) = (self.group.clone(), self.partition, Caller::node());
        let state = groups::ask(&self.groups, &node, Operation::Read, &self.group, move |turn| {
            turn.groups.dead_letter_state(&id, partition)
        });
        state.await?
    }

    /// Returns when the change is durable. `empty` are offsets without a dead letter of the group.
    pub async fn change(
        &self,
        change: DeadLetterChange,
        empty: Vec<Range<Offset>>,
    ) -> Result<Arc<DeadLetterState>, Refusal> {
        let (id, partition, node) = (self.group.clone(), self.partition, Caller::node());
        let state = groups::ask(&self.groups, &node, Operation::Read, &self.group, move |turn| {
            turn.groups.change_dead_letters((&id, partition), change, empty, turn.output)
        });
        state.await?
    }

    /// Reads the beginning of a range that is not empty.
    pub async fn read(&self, range: Range<Offset>) -> Result<LetterPage, Refusal> {
        let read = leaders::read(self.broker(), self.partition, range.start).await?;
        let records = read.records.into_iter().take_while(|record| record.offset < range.end);
        let letters = records.filter_map(|record| Letter::parse(record, &self.group));
        let scheduled = OffsetRanges::default().with(read.scheduled);
        Ok(LetterPage {
            // A job that gets another round is not given up, and a redrive would run it twice.
            letters: letters
                .filter(|letter| !(letter.has_round && scheduled.contains(letter.offset)))
                .collect(),
            next: read.next.min(range.end),
            log_start: read.log_start,
            bytes: read.bytes,
        })
    }
}
