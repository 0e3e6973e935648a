//! Injects one violation into a valid history.

mod transactions;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_model::{Offset, PartitionIndex, TopicId};

use super::{MEMBERS, pick};
use crate::check::ViolationKind;
use crate::event::{
    Acks, Assign, At, ClientRef, Commit, Event, FetchedCommit, InvalidRecord, Outcome, PartitionRef, Poll,
    PolledRecords, Produce, Reading, Retention, Role, RunId,
};
use crate::payload::Payload;

/// An acknowledged record that is in the final log at its acknowledged offset.
#[derive(Clone, Copy)]
struct Record {
    partition: PartitionRef,
    offset: u64,
    producer: ClientRef,
    seq: u64,
    /// The index of its produce event, and its index in that event.
    ack: (usize, u32),
}

struct Injector<'a> {
    events: &'a mut Vec<Event>,
    random: StdRng,
    /// Selects among several ways to cause the same kind of violation.
    variant: u64,
    /// Those of idempotent producers, in partitions that keep everything.
    records: Vec<Record>,
    ends: HashMap<PartitionRef, u64>,
    last: At,
}

/// Changes a valid history so that it has a violation of this kind and of no other, and describes where.
/// `None` if the history is too short for it.
pub fn break_history(events: &mut Vec<Event>, kind: ViolationKind, seed: u64) -> Option<String> {
    let mut injector = Injector::new(events, seed);
    match kind {
        ViolationKind::LostWrite => injector.lose(),
        ViolationKind::Duplicate => injector.duplicate(),
        ViolationKind::Reorder => injector.reorder(),
        ViolationKind::Phantom => injector.phantom(),
        ViolationKind::InconsistentOffset => injector.inconsistent(),
        ViolationKind::SkippedPoll => injector.skip(),
        ViolationKind::NonMonotonicPoll => injector.repeat_poll(),
        ViolationKind::UncommittedRead => injector.read_uncommitted(),
        ViolationKind::Corrupt => injector.replace_with_invalid(|_| {
            InvalidRecord::Corrupt("checksum 00000001, sent with 00000002".to_owned())
        }),
        ViolationKind::Misplaced => injector.replace_with_invalid(|record| {
            InvalidRecord::Misplaced(Payload {
                run: RunId::new(1),
                producer: record.producer,
                seq: record.seq,
                topic: TopicId::new(77),
                partition: PartitionIndex::new(0),
            })
        }),
        ViolationKind::Hole => injector.hole(),
        ViolationKind::LostCommit => injector.lose_commit(),
        ViolationKind::CommitWentBack => injector.regress_commit(),
        ViolationKind::UnfencedCommit => injector.commit_unfenced(),
        ViolationKind::SkippedByGroup => injector.commit_unread(),
        ViolationKind::TornTransaction
        | ViolationKind::AbortedRead
        | ViolationKind::LostTransaction
        | ViolationKind::StuckStableOffset
        | ViolationKind::ResultsWithoutOffsets
        | ViolationKind::OffsetsWithoutResults => {
            transactions::break_transactions(injector.events, kind, seed)
        }
        ViolationKind::Unavailable => injector.add_outage(),
        ViolationKind::Malformed => injector.duplicate_outcome(),
    }
}

impl<'a> Injector<'a> {
    fn new(events: &'a mut Vec<Event>, seed: u64) -> Self {
        let mut keeps_everything = HashMap::new();
        let mut idempotent = HashMap::new();
        let mut final_log: HashMap<(PartitionRef, u64), (ClientRef, u64)> = HashMap::new();
        let mut ends = HashMap::new();
        let mut last = At::default();
        for event in events.iter() {
            match event {
                Event::Partition(partition) => {
                    keeps_everything
                        .insert(partition.partition, partition.retention == Retention::Everything);
                }
                Event::Client(client) => {
                    idempotent.insert(client.client, client.role == Role::IdempotentProducer);
                }
                Event::Poll(poll) if poll.reading == Reading::Final => {
                    ends.insert(poll.partition, poll.high_watermark.map_or(0, Offset::get));
                    for seen in &poll.seen {
                        let PolledRecords::Records { offset, producer, seq, count } = seen else { continue };
                        for at in 0..u64::from(*count) {
                            final_log.insert((poll.partition, offset.get() + at), (*producer, seq + at));
                        }
                    }
                }
                Event::End { at } => last = *at,
                _ => {}
            }
        }
        let mut records = Vec::new();
        for (number, event) in events.iter().enumerate() {
            let Event::Produce(produce) = event else { continue };
            let Outcome::Ok(Some(base)) = produce.outcome else { continue };
            if !(keeps_everything[&produce.partition] && idempotent[&produce.producer]) {
                continue;
            }
            for at in 0..produce.count {
                let offset = base.get() + u64::from(at);
                let seq = produce.seq + u64::from(at);
                let partition = produce.partition;
                let producer = produce.producer;
                if final_log.get(&(partition, offset)) == Some(&(producer, seq)) {
                    records.push(Record { partition, offset, producer, seq, ack: (number, at) });
                }
            }
        }
        Self { events, random: StdRng::seed_from_u64(seed), variant: seed, records, ends, last }
    }

    fn record(&mut self) -> Option<Record> {
        pick(&mut self.random, &self.records)
    }

    /// Every poll of a partition, with one entry for each record.
    fn polls(&mut self, partition: PartitionRef) -> impl Iterator<Item = &mut Poll> {
        self.events.iter_mut().filter_map(move |event| match event {
            Event::Poll(poll) if poll.partition == partition => {
                split_entries(poll);
                Some(poll)
            }
            _ => None,
        })
    }

    fn last_poll(&mut self, partition: PartitionRef) -> Option<&mut Poll> {
        let polls = self.polls(partition).filter(|poll| poll.reading == Reading::Final);
        polls.last()
    }

    /// Puts an event before the final reads, which must stay last.
    fn insert(&mut self, event: Event) -> usize {
        let is_final = |event: &Event| matches!(event, Event::Poll(poll) if poll.reading == Reading::Final);
        let at = self.events.iter().position(is_final).unwrap_or(self.events.len());
        // Also before the reader's assignment.
        let at = at.saturating_sub(1);
        self.events.insert(at, event);
        at
    }

    /// Adds a record of unknown outcome that was never read, and returns its sequence number.
    fn add_unknown_record(&mut self, partition: PartitionRef, producer: ClientRef) -> u64 {
        let seq = 1 + self
            .events
            .iter()
            .filter_map(|event| match event {
                Event::Produce(produce) if (produce.partition, produce.producer) == (partition, producer) => {
                    Some(produce.seq + u64::from(produce.count))
                }
                _ => None,
            })
            .max()
            .unwrap_or(0);
        let outcome = Outcome::Unknown("injected".to_owned());
        let invoked = self.last;
        let completed = self.last;
        let produce =
            Produce { producer, partition, seq, count: 1, acks: Acks::All, invoked, completed, outcome };
        self.insert(Event::Produce(produce));
        seq
    }

    fn lose(&mut self) -> Option<String> {
        let record = self.record()?;
        let truncated = self.variant.is_multiple_of(2);
        let gone = |offset: u64| offset == record.offset || truncated && offset > record.offset;
        for poll in self.polls(record.partition) {
            poll.seen.retain(|seen| !gone(offset_of(seen)));
            if truncated && poll.reading == Reading::Final {
                poll.high_watermark = poll.high_watermark.min(Some(Offset::new(record.offset)));
            }
        }
        Some(describe(record))
    }

    /// Adds a record to the end of a partition's final read, after a gap of `skip` offsets.
    fn append(&mut self, partition: PartitionRef, producer: ClientRef, seq: u64, skip: u64) -> Option<()> {
        let offset = Offset::new(self.ends[&partition] + skip);
        let poll = self.last_poll(partition)?;
        poll.seen.push(PolledRecords::Records { offset, producer, seq, count: 1 });
        poll.high_watermark = Some(offset.next());
        Some(())
    }

    fn duplicate(&mut self) -> Option<String> {
        let record = self.record()?;
        self.append(record.partition, record.producer, record.seq, 0)?;
        Some(describe(record))
    }

    fn phantom(&mut self) -> Option<String> {
        let record = self.record()?;
        if self.variant.is_multiple_of(2) {
            self.append(record.partition, record.producer, record.seq + (1 << 40), 0)?;
        } else if let Event::Produce(produce) = &mut self.events[record.ack.0] {
            produce.outcome = Outcome::Failed("refused".to_owned());
        }
        Some(describe(record))
    }

    fn hole(&mut self) -> Option<String> {
        let record = self.record()?;
        let seq = self.add_unknown_record(record.partition, record.producer);
        self.append(record.partition, record.producer, seq, 1)?;
        Some(describe(record))
    }

    /// Swaps two of one producer's records in its partition, wherever they are read or acknowledged.
    fn reorder(&mut self) -> Option<String> {
        let one = self.record()?;
        let like = |other: &&Record| {
            (other.partition, other.producer) == (one.partition, one.producer) && other.seq != one.seq
        };
        let others: Vec<Record> = self.records.iter().filter(like).copied().collect();
        let other = pick(&mut self.random, &others)?;
        for poll in self.polls(one.partition) {
            for seen in &mut poll.seen {
                let PolledRecords::Records { offset, seq, producer, .. } = seen else { continue };
                if offset.get() == one.offset {
                    (*producer, *seq) = (other.producer, other.seq);
                } else if offset.get() == other.offset {
                    (*producer, *seq) = (one.producer, one.seq);
                }
            }
        }
        let mut acks = [(one, other.offset), (other, one.offset)];
        // From the back, so that the indexes of events stay valid.
        acks.sort_by_key(|(record, _)| std::cmp::Reverse(record.ack));
        for (record, offset) in acks {
            self.acknowledge(record, offset);
        }
        Some(format!("{} and {}", describe(one), describe(other)))
    }

    /// Changes the offset at which one record was acknowledged.
    fn acknowledge(&mut self, record: Record, offset: u64) {
        let Event::Produce(whole) = self.events[record.ack.0].clone() else { return };
        let Outcome::Ok(Some(base)) = whole.outcome else { return };
        let part = |from: u32, to: u32, base: u64| {
            let outcome = Outcome::Ok(Some(Offset::new(base)));
            let seq = whole.seq + u64::from(from);
            let count = to - from;
            Event::Produce(Produce { seq, count, outcome, ..whole.clone() })
        };
        let at = record.ack.1;
        let mut parts = vec![part(at, at + 1, offset)];
        if at > 0 {
            parts.insert(0, part(0, at, base.get()));
        }
        if at + 1 < whole.count {
            parts.push(part(at + 1, whole.count, base.get() + u64::from(at) + 1));
        }
        self.events.splice(record.ack.0..=record.ack.0, parts);
    }

    fn inconsistent(&mut self) -> Option<String> {
        let record = self.record()?;
        if self.variant.is_multiple_of(2) {
            self.acknowledge(record, record.offset + 1);
            return Some(describe(record));
        }
        let poll = self.poll_with(record, Reading::DuringLoad)?;
        for seen in &mut poll.seen {
            if let PolledRecords::Records { offset, seq, .. } = seen
                && offset.get() == record.offset
            {
                *seq += 1 << 40;
            }
        }
        Some(describe(record))
    }

    /// A poll that returned the record.
    fn poll_with(&mut self, record: Record, reading: Reading) -> Option<&mut Poll> {
        let has = |poll: &Poll| poll.seen.iter().any(|seen| offset_of(seen) == record.offset);
        self.polls(record.partition).find(|poll| poll.reading == reading && has(poll))
    }

    fn skip(&mut self) -> Option<String> {
        for _ in 0..100 {
            let record = self.record()?;
            let poll = self.poll_with(record, Reading::DuringLoad);
            // If a member skips a record, its group may skip it too, which is another kind of violation.
            let Some(poll) = poll.filter(|poll| !MEMBERS.contains(&poll.consumer)) else { continue };
            let at = poll.seen.iter().position(|seen| offset_of(seen) == record.offset)?;
            // Neither the first nor the last of a response, so that the skip shows within it.
            if at > 0 && at + 1 < poll.seen.len() {
                poll.seen.remove(at);
                return Some(describe(record));
            }
        }
        None
    }

    fn repeat_poll(&mut self) -> Option<String> {
        let polls = self.events.iter().enumerate().filter_map(|(at, event)| match event {
            Event::Poll(poll) if poll.reading == Reading::DuringLoad && !poll.seen.is_empty() => Some(at),
            _ => None,
        });
        let polls: Vec<usize> = polls.collect();
        let at = pick(&mut self.random, &polls)?;
        self.events.insert(at, self.events[at].clone());
        Some(format!("poll {at}"))
    }

    fn read_uncommitted(&mut self) -> Option<String> {
        let record = self.record()?;
        if self.variant.is_multiple_of(2) {
            let poll = self.poll_with(record, Reading::DuringLoad)?;
            poll.high_watermark = Some(Offset::new(record.offset));
            return Some(describe(record));
        }
        let end = Offset::new(self.ends[&record.partition]);
        let seq = self.add_unknown_record(record.partition, record.producer);
        let consumer = ClientRef::new(500);
        let partition = record.partition;
        let seen = vec![PolledRecords::Records { offset: end, producer: record.producer, seq, count: 1 }];
        let at = self.last;
        let reading = Reading::DuringLoad;
        let high_watermark = None;
        let log_start = None;
        let poll = Poll {
            consumer,
            partition,
            reading,
            invoked: at,
            completed: at,
            high_watermark,
            log_start,
            seen,
        };
        let behind = self.insert(Event::Poll(poll));
        self.events.insert(behind, Event::Assign(Assign { consumer, partition, from: Some(end), at }));
        Some(format!("{partition}@{end}"))
    }

    fn replace_with_invalid(&mut self, alien: impl Fn(Record) -> InvalidRecord) -> Option<String> {
        let record = self.record()?;
        let reading = if self.variant.is_multiple_of(2) { Reading::DuringLoad } else { Reading::Final };
        let poll = self.poll_with(record, reading)?;
        for seen in &mut poll.seen {
            if offset_of(seen) == record.offset {
                *seen = PolledRecords::Invalid {
                    offset: Offset::new(record.offset),
                    alien: Box::new(alien(record)),
                };
            }
        }
        Some(describe(record))
    }

    fn add_outage(&mut self) -> Option<String> {
        let record = self.record()?;
        let Record { partition, producer, .. } = record;
        let invoked = self.last;
        let completed = self.last.plus(Duration::from_secs(60));
        let outcome = Outcome::Unknown("timed out".to_owned());
        let seq = 1 << 50;
        let acks = Acks::All;
        let produce = Produce { producer, partition, seq, count: 1, acks, invoked, completed, outcome };
        self.insert(Event::Produce(produce));
        Some(describe(record))
    }

    /// Makes a member fetch no offset after an acknowledged commit.
    fn lose_commit(&mut self) -> Option<String> {
        let mut acked = HashSet::new();
        let mut later = Vec::new();
        for (at, event) in self.events.iter().enumerate() {
            match event {
                Event::Commit(commit) if commit.outcome == Outcome::Ok(()) => {
                    _ = acked.insert(commit.partition)
                }
                Event::FetchedCommit(fetched) if acked.contains(&fetched.partition) => later.push(at),
                _ => {}
            }
        }
        let at = pick(&mut self.random, &later)?;
        let Event::FetchedCommit(fetched) = &mut self.events[at] else { return None };
        fetched.offset = None;
        Some(format!("partition {}, event {at}", fetched.partition))
    }

    /// Makes a member fetch a commit of unknown outcome, and then the previous commit.
    fn regress_commit(&mut self) -> Option<String> {
        let commits = self.events.iter().filter_map(|event| match event {
            Event::Commit(commit) => Some(commit.clone()),
            _ => None,
        });
        let commits: Vec<Commit> = commits.collect();
        let is_known = |partition, offset| {
            commits.iter().any(|other| (other.partition, other.offset.get()) == (partition, offset))
        };
        let last = commits.iter().rev().find(|commit| {
            let like = |other: &&Commit| (other.partition, other.offset) == (commit.partition, commit.offset);
            commits.iter().filter(like).all(|commit| commit.outcome == Outcome::Ok(()))
                && commits.iter().rev().find(|other| other.partition == commit.partition) == Some(*commit)
        })?;
        let between = (0..last.offset.get()).rev().find(|offset| !is_known(last.partition, *offset))?;
        let consumer = last.consumer;
        let partition = last.partition;
        let start = self.last;
        let after = |millis| start.plus(Duration::from_millis(millis));
        let fetched = |offset, from| {
            let invoked = after(from);
            let completed = after(from + 1);
            let offset = Some(offset);
            Event::FetchedCommit(FetchedCommit { consumer, partition, offset, invoked, completed })
        };
        let offset = Offset::new(between);
        let outcome = Outcome::Unknown("injected".to_owned());
        let invoked = after(0);
        let completed = after(1);
        let last = last.offset;
        self.insert(Event::Commit(Commit { consumer, partition, offset, invoked, completed, outcome }));
        self.insert(fetched(offset, 2));
        self.insert(fetched(last, 4));
        Some(format!("partition {partition}, from {last} to {offset} and back"))
    }

    /// Makes another member commit right before the partition's owner.
    fn commit_unfenced(&mut self) -> Option<String> {
        let acked = self.events.iter().enumerate().filter_map(|(at, event)| match event {
            Event::Commit(commit) if commit.outcome == Outcome::Ok(()) => Some(at),
            _ => None,
        });
        let acked: Vec<usize> = acked.collect();
        let at = pick(&mut self.random, &acked)?;
        let Event::Commit(commit) = self.events[at].clone() else { return None };
        let consumer = MEMBERS.into_iter().find(|member| *member != commit.consumer)?;
        // A member commits some milliseconds after it was assigned the partition.
        let before = |millis: u64| At::nanos(commit.invoked.get().saturating_sub(millis * 1_000_000));
        let invoked = before(2);
        let completed = before(1);
        let place = format!("partition {}, event {at}", commit.partition);
        self.events.insert(at, Event::Commit(Commit { consumer, invoked, completed, ..commit }));
        Some(place)
    }

    /// Commits an offset past records that no member has read.
    fn commit_unread(&mut self) -> Option<String> {
        let read = self.events.iter().filter_map(|event| match event {
            Event::Poll(poll) if MEMBERS.contains(&poll.consumer) => Some(poll.partition),
            _ => None,
        });
        let read: HashSet<PartitionRef> = read.collect();
        let unread = self.records.iter().filter(|record| !read.contains(&record.partition));
        let unread: Vec<Record> = unread.copied().collect();
        let record = pick(&mut self.random, &unread)?;
        let consumer = MEMBERS[0];
        let partition = record.partition;
        let outcome = Outcome::Ok(());
        let offset = Offset::new(record.offset + 1);
        let invoked = self.last;
        let completed = self.last;
        self.insert(Event::Commit(Commit { consumer, partition, offset, invoked, completed, outcome }));
        Some(describe(record))
    }

    fn duplicate_outcome(&mut self) -> Option<String> {
        let record = self.record()?;
        let again = self.events[record.ack.0].clone();
        self.events.insert(record.ack.0, again);
        Some(describe(record))
    }
}

fn describe(record: Record) -> String {
    let Record { partition, offset, producer, seq, .. } = record;
    format!("partition {partition}@{offset}, producer {producer}'s record {seq}")
}

fn offset_of(seen: &PolledRecords) -> u64 {
    match seen {
        PolledRecords::Records { offset, .. } | PolledRecords::Invalid { offset, .. } => offset.get(),
    }
}

/// Splits a poll's entries into one for each record.
fn split_entries(poll: &mut Poll) {
    let mut single = Vec::new();
    for seen in poll.seen.drain(..) {
        let PolledRecords::Records { offset, producer, seq, count } = seen else {
            single.push(seen);
            continue;
        };
        for at in 0..u64::from(count) {
            let offset = Offset::new(offset.get() + at);
            single.push(PolledRecords::Records { offset, producer, seq: seq + at, count: 1 });
        }
    }
    poll.seen = single;
}
