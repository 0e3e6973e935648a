//! The headers of dead letters, which are Kafka's (KIP-1191) and a few more, and of redriven records.

use std::str::FromStr;

use vltava_coordinator::share_partition::{DeadLetter, DeadLetterCause};
use vltava_coordinator::{GroupId, RedriveProducer};
use vltava_model::batch::{BatchHeader, Record, RecordHeader};
use vltava_model::{Offset, PartitionIndex, Sequence, TopicId, TopicPartition};

const PREFIX: &str = "__dlq.errors.";
const REDRIVEN_FOR: &str = "redriven-for";
const EARLIER_GROUPS_MAX: usize = 32;
const EARLIER_GROUP_BYTES_MAX: usize = 1024;

/// A dead letter as it was read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Letter {
    pub offset: Offset,
    pub timestamp_ms: i64,
    pub source: Source,
    pub deliveries: u32,
    pub reason: String,
    /// Whether an earlier attempt to write it may have succeeded.
    pub may_be_repeated: bool,
    pub copy: Option<Record>,
    /// The state when the copy was made. `None` outside a transaction, and if an earlier release wrote it.
    pub transaction: Option<TransactionState>,
    /// The source topic's partition count when the record failed, if the group had key ordering.
    pub partition_count: Option<u32>,
    /// Whether its group limited the rounds when it was written.
    pub has_round: bool,
}

/// The state of a record's transaction, as `read_committed` consumers see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionState {
    /// The record is at or above the last stable offset.
    Open,
    Committed,
    Aborted,
}

impl TransactionState {
    pub fn header(self) -> RecordHeader {
        let value = match self {
            Self::Open => "open",
            Self::Committed => "committed",
            Self::Aborted => "aborted",
        };
        RecordHeader::new(format!("{PREFIX}transaction"), Some(value.into()))
    }

    fn parse(text: &str) -> Self {
        match text {
            "committed" => Self::Committed,
            "aborted" => Self::Aborted,
            _ => Self::Open,
        }
    }
}

/// The record that a dead letter is about.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Source {
    pub topic: String,
    /// Dead letters that Kafka has written don't have it.
    pub topic_id: Option<TopicId>,
    pub partition: PartitionIndex,
    pub offset: Offset,
}

/// They follow the record's own headers.
pub fn of_letter(
    (group, topic, partition): (&GroupId, &str, TopicPartition),
    letter: &DeadLetter,
    may_be_repeated: bool,
) -> Vec<RecordHeader> {
    let cause = match letter.cause {
        DeadLetterCause::Rejected => "rejected by a member",
        DeadLetterCause::DeliveryLimit => "delivery limit reached",
        DeadLetterCause::Expired => "expired",
    };
    let message =
        letter.reason.as_ref().map_or_else(|| cause.to_owned(), |reason| format!("{cause}: {reason}"));
    let headers = [
        ("topic", topic.to_owned()),
        // The name may belong to another topic by the time that the record is looked for.
        ("topic.id", partition.topic.to_string()),
        ("partition", partition.partition.to_string()),
        ("offset", letter.offset.to_string()),
        ("group", group.to_string()),
        ("delivery.count", letter.deliveries.to_string()),
        ("message", message),
    ];
    let headers = headers.into_iter().chain(may_be_repeated.then(|| ("repeated", "true".to_owned())));
    headers.map(|(name, value)| RecordHeader::new(format!("{PREFIX}{name}"), Some(value.into()))).collect()
}

/// Lets a redrive tell whether added partitions have moved the record's key.
pub fn partition_count(count: u32) -> RecordHeader {
    RecordHeader::new(format!("{PREFIX}partition.count"), Some(count.to_string().into()))
}

impl Letter {
    /// `None` unless the record is a dead letter of this group.
    pub fn parse(mut record: Record, group: &GroupId) -> Option<Self> {
        // The copy may be another group's dead letter, with the same headers.
        let first = record.headers.iter().rposition(|it| it.key.strip_prefix(PREFIX) == Some("topic"))?;
        let (own, others): (Vec<_>, Vec<_>) =
            record.headers.split_off(first).into_iter().partition(|it| it.key.starts_with(PREFIX));
        record.headers.extend(others);
        if text(&own, "group")? != group.as_str() {
            return None;
        }
        let source = Source {
            topic: text(&own, "topic")?.to_owned(),
            topic_id: parsed(&own, "topic.id"),
            partition: PartitionIndex::new(parsed(&own, "partition")?),
            offset: Offset::from_wire(parsed(&own, "offset")?)?,
        };
        let has_copy = record.key.is_some() || record.value.is_some() || !record.headers.is_empty();
        Some(Self {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            source,
            deliveries: parsed(&own, "delivery.count").unwrap_or(0),
            reason: text(&own, "message").unwrap_or_default().to_owned(),
            may_be_repeated: text(&own, "repeated").is_some(),
            transaction: text(&own, "transaction").map(TransactionState::parse),
            partition_count: parsed::<u32>(&own, "partition.count").filter(|count| *count > 0),
            has_round: text(&own, "round").is_some(),
            copy: has_copy.then_some(record),
        })
    }
}

/// The groups that have dead-lettered a record; the most recent one is last.
pub fn groups_of(record: &Record) -> impl Iterator<Item = &str> {
    ["earlier.group", "group"].into_iter().flat_map(move |name| {
        record.headers.iter().filter_map(move |header| text(std::slice::from_ref(header), name))
    })
}

/// Passes [`groups_of`] on to a dead letter that has no copy, so that a loop through several groups is detected.
pub fn earlier_groups(record: &Record) -> impl Iterator<Item = RecordHeader> {
    // Any producer can forge the headers, and the dead letter must stay small.
    let groups =
        groups_of(record).filter(|group| group.len() <= EARLIER_GROUP_BYTES_MAX).take(EARLIER_GROUPS_MAX);
    groups.map(|group| RecordHeader::new(format!("{PREFIX}earlier.group"), Some(group.to_owned().into())))
}

fn text<'a>(headers: &'a [RecordHeader], name: &str) -> Option<&'a str> {
    let header = headers.iter().find(|header| header.key.strip_prefix(PREFIX) == Some(name))?;
    std::str::from_utf8(header.value.as_deref()?).ok()
}

fn parsed<T: FromStr>(headers: &[RecordHeader], name: &str) -> Option<T> {
    text(headers, name)?.parse().ok()
}

/// Replaces the header of an earlier redrive, with none if the record is for all groups.
pub fn set_redriven_for(headers: &mut Vec<RecordHeader>, group: Option<&GroupId>, topic: &str) {
    headers.retain(|header| header.key != REDRIVEN_FOR);
    headers.extend(group.map(|group| redriven_for(group, topic)));
}

/// The record as it was before this group's redrive. Only one header is removed, because a producer can forge more.
pub fn before_redrive(record: &Record, group: &GroupId, topic: &str) -> Record {
    let mut original = record.clone();
    original.headers.pop_if(|header| *header == redriven_for(group, topic));
    original
}

fn redriven_for(group: &GroupId, topic: &str) -> RecordHeader {
    RecordHeader::new(REDRIVEN_FOR, Some(format!("{group}@{topic}").into()))
}

/// Recognizes the records of one topic that were redriven for another group than `group`.
pub struct RedrivenFilter<'a> {
    pub group: &'a GroupId,
    pub topic: &'a str,
    /// Compaction takes the producer from old batches, and a restore from all.
    pub lacks_producers: bool,
}

impl RedrivenFilter<'_> {
    /// Whether the records of a batch have to be looked at.
    pub fn may_skip(&self, batch: &BatchHeader) -> bool {
        match batch.producer() {
            Some(stamp) => {
                stamp.epoch >= RedriveProducer::FIRST_EPOCH
                    && stamp.base_sequence == Sequence::ZERO
                    && !batch.is_transactional
            }
            None => self.lacks_producers,
        }
    }

    pub fn skips(&self, record: &Record) -> bool {
        let header = record.headers.iter().rfind(|header| header.key == REDRIVEN_FOR);
        let value = header.and_then(|header| std::str::from_utf8(header.value.as_deref()?).ok());
        // A topic's name has no '@'.
        let named = value.and_then(|value| value.rsplit_once('@'));
        named.is_some_and(|(group, topic)| topic == self.topic && group != self.group.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(headers: Vec<RecordHeader>) -> Record {
        Record { offset: Offset::new(9), timestamp_ms: 5, key: None, value: None, headers }
    }

    fn headers(group: &str, offset: u64) -> Vec<RecordHeader> {
        let cause = DeadLetterCause::Rejected;
        let letter = DeadLetter {
            offset: Offset::new(offset),
            deliveries: 2,
            cause,
            reason: None,
            is_inherited: false,
        };
        let partition = TopicPartition::new(TopicId::new(0xabc), PartitionIndex::new(3));
        of_letter((&group.into(), "jobs", partition), &letter, offset == 2)
    }

    #[test]
    fn the_dead_letter_of_a_dead_letter_has_the_first_as_its_copy() {
        let twice = record([headers("a", 1), headers("b", 2)].concat());
        assert_eq!(Letter::parse(twice.clone(), &"a".into()), None);
        let outer = Letter::parse(twice, &"b".into()).unwrap();
        assert_eq!((outer.source.offset.get(), outer.may_be_repeated), (2, true));
        let inner = Letter::parse(outer.copy.unwrap(), &"a".into()).unwrap();
        let source = Source {
            topic: "jobs".into(),
            topic_id: Some(TopicId::new(0xabc)),
            partition: PartitionIndex::new(3),
            offset: Offset::new(1),
        };
        assert_eq!(
            (inner.source, inner.deliveries, inner.may_be_repeated, inner.copy),
            (source, 2, false, None)
        );
    }

    #[test]
    fn a_record_with_unreadable_headers_is_no_dead_letter() {
        for broken in ["partition", "offset", "group", "topic"] {
            let mut headers = headers("a", 1);
            headers
                .iter_mut()
                .filter(|it| it.key.ends_with(broken))
                .for_each(|it| it.value = Some(vec![0xff].into()));
            assert_eq!(Letter::parse(record(headers), &"a".into()), None, "{broken}");
        }
    }

    #[test]
    fn only_other_groups_skip_a_redriven_record_and_only_in_its_topic() {
        let mut headers = Vec::new();
        set_redriven_for(&mut headers, Some(&"earlier".into()), "jobs");
        set_redriven_for(&mut headers, Some(&"a@b".into()), "jobs");
        let redriven = record(headers);
        let skips = |group: &str, topic| {
            RedrivenFilter { group: &group.into(), topic, lacks_producers: false }.skips(&redriven)
        };
        assert_eq!(
            [skips("a@b", "jobs"), skips("earlier", "jobs"), skips("a", "copies")],
            [false, true, false]
        );
    }
}
