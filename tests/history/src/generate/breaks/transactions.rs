//! Injects violations of the guarantees of transactions.

use std::collections::HashSet;

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_model::Offset;

use super::offset_of;
use crate::check::ViolationKind;
use crate::event::{ClientRef, Event, Outcome, PartitionRef, Poll, PolledRecords, Produce, Reading, Role};
use crate::generate::pick;

/// A transaction whose end was acknowledged.
#[derive(Clone)]
struct Transaction {
    ends: usize,
    commits: bool,
    /// Its records as partition, offset and sequence number.
    records: Vec<(PartitionRef, u64, u64)>,
    producer: ClientRef,
    /// Whether it has offsets of a group.
    has_offsets: bool,
}

/// Like [`super::break_history`].
pub(super) fn break_transactions(events: &mut [Event], kind: ViolationKind, seed: u64) -> Option<String> {
    let mut random = StdRng::seed_from_u64(seed);
    let committed = |event: &Event| match event {
        Event::Client(client) if client.role == Role::CommittedConsumer => Some(client.client),
        _ => None,
    };
    let readers: HashSet<ClientRef> = events.iter().filter_map(committed).collect();
    let mut all = transactions(events);
    match kind {
        ViolationKind::TornTransaction
        | ViolationKind::LostTransaction
        | ViolationKind::OffsetsWithoutResults => {
            let wants_offsets = kind == ViolationKind::OffsetsWithoutResults;
            all.retain(|it| it.commits && it.records.len() > 1 && it.has_offsets == wants_offsets);
            let chosen = pick(&mut random, &(0..all.len()).collect::<Vec<_>>())?;
            let Transaction { ends, records, producer, .. } = all.swap_remove(chosen);
            let kept = usize::from(kind == ViolationKind::TornTransaction);
            let gone: HashSet<_> = records[kept..].iter().map(|(of, offset, _)| (*of, *offset)).collect();
            for poll in polls(events, &readers) {
                let partition = poll.partition;
                poll.seen.retain(|seen| !gone.contains(&(partition, offset_of(seen))));
            }
            if let Event::TransactionEnds(end) = &mut events[ends] {
                end.commits = !wants_offsets;
            }
            Some(format!("producer {producer}'s transaction that ends with event {ends}"))
        }
        ViolationKind::AbortedRead => {
            all.retain(|it| !it.commits && !it.records.is_empty());
            let chosen = pick(&mut random, &(0..all.len()).collect::<Vec<_>>())?;
            let Transaction { records, producer, .. } = all.swap_remove(chosen);
            let (partition, offset, seq) = pick(&mut random, &records)?;
            let member = |event: &Event| match event {
                Event::Member(member) => Some(member.client),
                _ => None,
            };
            // Consumers outside the group read from the start without seeking.
            let members: HashSet<ClientRef> = events.iter().filter_map(member).collect();
            let passes = |poll: &&mut Poll| {
                let is_behind = poll.seen.last().is_some_and(|last| offset_of(last) > offset);
                let is_along = poll.reading == Reading::DuringLoad && !members.contains(&poll.consumer);
                poll.partition == partition && is_along && is_behind
            };
            let poll = polls(events, &readers).find(passes)?;
            let at = poll.seen.partition_point(|seen| offset_of(seen) < offset);
            poll.seen
                .insert(at, PolledRecords::Records { offset: Offset::new(offset), producer, seq, count: 1 });
            Some(format!("partition {partition}@{offset}"))
        }
        ViolationKind::StuckStableOffset => {
            let held: Vec<_> = all.iter().filter_map(|it| it.records.last().copied()).collect();
            let (partition, offset, _) = pick(&mut random, &held)?;
            let is_last = |poll: &&mut Poll| (poll.partition, poll.reading) == (partition, Reading::Final);
            for poll in polls(events, &readers).filter(is_last) {
                poll.seen.retain(|seen| offset_of(seen) < offset);
                poll.high_watermark = Some(Offset::new(offset));
            }
            Some(format!("partition {partition}@{offset}"))
        }
        _ => {
            // The group's last fetch returns no offset.
            let fetched = events.iter_mut().rev().find_map(|event| match event {
                Event::FetchedCommit(fetched) if readers.contains(&fetched.consumer) => Some(fetched),
                _ => None,
            })?;
            fetched.offset.take().map(|offset| format!("partition {}@{offset}", fetched.partition))
        }
    }
}

/// The polls of `read_committed` consumers.
fn polls<'a>(events: &'a mut [Event], readers: &'a HashSet<ClientRef>) -> impl Iterator<Item = &'a mut Poll> {
    events.iter_mut().filter_map(|event| match event {
        Event::Poll(poll) if readers.contains(&poll.consumer) => Some(poll),
        _ => None,
    })
}

fn transactions(events: &[Event]) -> Vec<Transaction> {
    let mut open = std::collections::HashMap::new();
    let mut ended = Vec::new();
    for (ends, event) in events.iter().enumerate() {
        match event {
            Event::TransactionBegins(begins) => {
                let producer = begins.producer;
                let new =
                    Transaction { ends, commits: false, records: Vec::new(), producer, has_offsets: false };
                open.insert(producer, new);
            }
            Event::Produce(Produce { producer, partition, seq, count, outcome, .. }) => {
                let (Some(open), Outcome::Ok(Some(first))) = (open.get_mut(producer), outcome) else {
                    continue;
                };
                let records = (first.get()..).zip(*seq..).take(*count as usize);
                open.records.extend(records.map(|(offset, seq)| (*partition, offset, seq)));
            }
            Event::SentOffset(sent) => {
                if let Some(open) = open.get_mut(&sent.producer) {
                    open.has_offsets = true;
                }
            }
            Event::TransactionEnds(end) => {
                let Some(open) = open.remove(&end.producer) else { continue };
                if end.outcome == Outcome::Ok(()) {
                    ended.push(Transaction { ends, commits: end.commits, ..open });
                }
            }
            _ => {}
        }
    }
    ended
}
