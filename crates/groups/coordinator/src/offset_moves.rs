//! Moves committed offsets from one topic name to another. Offsets are stored by name, and belong to a topic
//! id, whose name can change.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_model::TopicId;

use crate::coordinator::Coordinator;
use crate::ids::GroupId;
use crate::offsets::{OffsetAndMetadata, OffsetKey, Offsets};
use crate::output::Output;
use crate::record::Record;

/// Given the name under which an offset is stored and its topic's id, the other name that it belongs under.
type NewName<'a> = &'a dyn Fn(&str, TopicId) -> Option<Arc<str>>;

struct OffsetMove {
    from: OffsetKey,
    to: OffsetKey,
    value: OffsetAndMetadata,
}

impl Coordinator {
    /// The groups that have a committed or pending offset under one of these names.
    pub fn groups_with_offsets_of(&self, topics: &BTreeSet<Arc<str>>) -> impl Iterator<Item = GroupId> {
        self.groups.iter().filter(|(_, group)| group.offsets.has_any_topic(topics)).map(|(id, _)| id.clone())
    }

    /// Moves the offsets of these groups, or of all, for which `new_name` returns a name. Returns the groups
    /// in which an open transaction is in the way: call it again for them.
    pub fn move_offsets(
        &mut self,
        only: Option<&[GroupId]>,
        new_name: NewName<'_>,
        output: &mut Output,
    ) -> Vec<GroupId> {
        let ids = only.map_or_else(|| self.groups.keys().cloned().collect(), <[GroupId]>::to_vec);
        let mut unfinished = Vec::new();
        for id in ids {
            let Some(group) = self.groups.get(&id) else { continue };
            let (moves, is_complete) = plan(&group.offsets, new_name);
            if !moves.is_empty()
                && let Some(group) = self.groups.get_mut(&id)
            {
                apply(&id, &mut group.offsets, moves, output);
            }
            if !is_complete {
                unfinished.push(id);
            }
        }
        unfinished
    }
}

/// The moves that are possible now, and whether they are all.
fn plan(offsets: &Offsets, new_name: NewName<'_>) -> (Vec<OffsetMove>, bool) {
    let destination = |key: &OffsetKey, value: &OffsetAndMetadata| {
        Some(OffsetKey { topic: new_name(&key.topic, value.topic_id?)?, partition: key.partition })
    };
    let mut is_complete = offsets.pending().all(|(key, (_, value))| destination(key, value).is_none());
    let mut moves = Vec::new();
    for (from, value) in offsets.committed() {
        let Some(to) = destination(from, value) else { continue };
        // A record of either key would supersede the transaction's offset.
        if offsets.is_pending(from) || offsets.is_pending(&to) {
            is_complete = false;
        } else {
            moves.push(OffsetMove { from: from.clone(), to, value: value.clone() });
        }
    }
    (moves, is_complete)
}

/// The records may take several appends: an offset is copied before its key is reused or deleted.
fn apply(group: &GroupId, offsets: &mut Offsets, mut moves: Vec<OffsetMove>, output: &mut Output) {
    let mut vacated: BTreeSet<OffsetKey> = moves.iter().map(|it| it.from.clone()).collect();
    for key in &vacated {
        offsets.put(key.clone(), None);
    }
    moves.sort_by_key(|it| vacated.contains(&it.to));
    for OffsetMove { to, value, .. } in moves {
        let is_newer =
            |known: &OffsetAndMetadata| known.topic_id == value.topic_id && known.at_ms >= value.at_ms;
        if offsets.committed().get(&to).is_some_and(is_newer) {
            continue;
        }
        vacated.remove(&to);
        offsets.put(to.clone(), Some(value.clone()));
        output.records.push(Record::Offset { group: group.clone(), key: to, value: Some(value) });
    }
    output.records.extend(vacated.into_iter().map(|key| Record::Offset {
        group: group.clone(),
        key,
        value: None,
    }));
}

#[cfg(test)]
mod tests {
    use vltava_model::{Offset, PartitionIndex, ProducerEpoch, ProducerId};

    use super::*;
    use crate::transactions::Producer;

    fn key(topic: &str) -> OffsetKey {
        OffsetKey { topic: topic.into(), partition: PartitionIndex::new(0) }
    }

    /// Later commits have higher offsets.
    fn value(topic: u128, offset: u8) -> OffsetAndMetadata {
        OffsetAndMetadata {
            offset: Offset::new(offset.into()),
            leader_epoch: None,
            metadata: "".into(),
            at_ms: offset.into(),
            expires_ms: None,
            topic_id: Some(TopicId::new(topic)),
            is_mirrored: false,
            source: None,
        }
    }

    fn coordinator(offsets: &[(&str, u128, u8)]) -> Coordinator {
        let mut groups = Coordinator::new(Arc::default());
        for (name, topic, offset) in offsets {
            groups.replay(Record::Offset {
                group: "g".into(),
                key: key(name),
                value: Some(value(*topic, *offset)),
            });
        }
        groups
    }

    /// Topic 1 is named `a`, topic 2 `b`.
    fn new_name(name: &str, id: TopicId) -> Option<Arc<str>> {
        let right = if id == TopicId::new(1) { "a" } else { "b" };
        (name != right).then(|| right.into())
    }

    fn stored(groups: &Coordinator) -> Vec<String> {
        groups.all_committed(&"g".into()).map(|(key, at)| format!("{}={}", key.topic, at.offset)).collect()
    }

    #[test]
    fn an_offset_makes_way_for_another_and_no_prefix_of_the_records_loses_one() {
        let before = coordinator(&[("0", 1, 5), ("a", 2, 7)]);
        let (mut groups, mut output) = (before.clone(), Output::default());
        assert!(groups.move_offsets(None, &new_name, &mut output).is_empty());
        assert_eq!(stored(&groups), ["a=5", "b=7"]);
        for durable in 0..=output.records.len() {
            let mut next = before.clone();
            output.records[..durable].iter().for_each(|record| next.replay(record.clone()));
            next.move_offsets(None, &new_name, &mut Output::default());
            assert_eq!(stored(&next), ["a=5", "b=7"], "after {durable} records");
        }
    }

    #[test]
    fn of_two_offsets_of_a_topic_the_later_commit_stays() {
        for offsets in [[("a", 1, 9), ("x", 1, 5)], [("a", 1, 5), ("x", 1, 9)]] {
            let mut groups = coordinator(&offsets);
            groups.move_offsets(None, &new_name, &mut Output::default());
            assert_eq!(stored(&groups), ["a=9"]);
        }
    }

    #[test]
    fn an_offset_of_an_open_transaction_moves_when_that_has_ended() {
        let mut groups = coordinator(&[("x", 1, 5)]);
        let producer = Producer { id: ProducerId::new(1), epoch: ProducerEpoch::ZERO };
        groups.replay(Record::PendingOffset {
            group: "g".into(),
            key: key("x"),
            producer,
            value: value(1, 9),
        });
        let unfinished = groups.move_offsets(None, &new_name, &mut Output::default());
        assert_eq!(stored(&groups), ["x=5"]);
        groups.end_transaction(producer.id, true);
        assert!(groups.move_offsets(Some(&unfinished), &new_name, &mut Output::default()).is_empty());
        assert_eq!(stored(&groups), ["a=9"]);
    }
}
