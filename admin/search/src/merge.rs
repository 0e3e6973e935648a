//! Puts the hits of partitions in order. A hit is given out once no other partition can have one before it, so hits come while
//! the search runs, and the partition that holds them up is asked next.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use vltava_client::ConsumedRecord;

use crate::decoded_records::DecodedRecord;

/// The hits of one partition are always in the order of their offsets, or in its reverse.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    OldestFirst,
    NewestFirst,
    /// One partition after the other, each from its start.
    ByPartition,
    LowestOffsetFirst,
    HighestOffsetFirst,
}

impl Order {
    /// Whether each partition is searched from its end.
    pub const fn is_backwards(self) -> bool {
        matches!(self, Self::NewestFirst | Self::HighestOffsetFirst)
    }
}

/// The stage, the time or offset, and whether that is a hit's: at the same time a partition without one is waited for.
type Rank = (u32, i64, bool);

pub struct Merge {
    order: Order,
    sources: Vec<Source>,
    /// All that have hits or offsets left.
    open: BTreeSet<(Rank, usize)>,
    /// Those that have no hits, and no request under way.
    idle: BTreeSet<(Rank, usize)>,
}

struct Source {
    /// All hits of a lower stage come first.
    stage: u32,
    unsearched: Range<u64>,
    hits: VecDeque<Hit>,
    /// The time that its search has got to.
    reached_ms: Option<i64>,
}

pub struct Hit {
    pub decoded: DecodedRecord,
    /// Whether it waits in its stored form to save memory, and must be decoded again before it is given out.
    pub is_deferred: bool,
}

impl From<ConsumedRecord> for Hit {
    fn from(record: ConsumedRecord) -> Self {
        Self { decoded: record.into(), is_deferred: false }
    }
}

/// A response.
pub struct Found {
    pub hits: Vec<Hit>,
    pub unsearched: Range<u64>,
    pub reached_ms: Option<i64>,
}

impl Merge {
    /// Takes the stage and the offsets of each partition, which from then on is known by its place.
    pub fn new(order: Order, partitions: impl Iterator<Item = (u32, Range<u64>)>) -> Self {
        let source =
            |(stage, unsearched)| Source { stage, unsearched, hits: VecDeque::new(), reached_ms: None };
        let mut merge = Self {
            order,
            sources: partitions.map(source).collect(),
            open: BTreeSet::new(),
            idle: BTreeSet::new(),
        };
        (0..merge.sources.len()).for_each(|place| merge.enter(place));
        merge
    }

    fn rank(&self, place: usize) -> (Rank, usize) {
        let Source { stage, hits, reached_ms, .. } = &self.sources[place];
        let time = hits.front().map_or(*reached_ms, |hit| hit.decoded.record.timestamp_ms);
        let rank = match self.order {
            Order::OldestFirst => (*stage, time.unwrap_or(i64::MIN), !hits.is_empty()),
            Order::NewestFirst => (*stage, time.map_or(i64::MIN, i64::saturating_neg), !hits.is_empty()),
            Order::ByPartition => (0, 0, false),
            Order::LowestOffsetFirst => (0, self.left(place).start.cast_signed(), false),
            Order::HighestOffsetFirst => (0, self.left(place).end.cast_signed().saturating_neg(), false),
        };
        (rank, place)
    }

    fn enter(&mut self, place: usize) {
        let (rank, source) = (self.rank(place), &self.sources[place]);
        if !source.hits.is_empty() || !source.unsearched.is_empty() {
            self.open.insert(rank);
            self.idle.extend(source.hits.is_empty().then_some(rank));
        }
    }

    /// The partition to ask now, which has to be answered by [`Self::add`].
    pub fn next_request(&mut self) -> Option<(usize, Range<u64>)> {
        let (_, place) = self.idle.pop_first()?;
        Some((place, self.sources[place].unsearched.clone()))
    }

    pub fn add(&mut self, place: usize, found: Found) {
        self.open.remove(&self.rank(place));
        let source = &mut self.sources[place];
        source.reached_ms = found
            .reached_ms
            .or(found.hits.last().and_then(|hit| hit.decoded.record.timestamp_ms))
            .or(source.reached_ms);
        (source.hits, source.unsearched) = (found.hits.into(), found.unsearched);
        self.enter(place);
    }

    /// The hit whose turn it is, if that is deferred.
    pub fn deferred_hit(&mut self) -> Option<&mut Hit> {
        let (_, place) = *self.open.first()?;
        self.sources[place].hits.front_mut().filter(|hit| hit.is_deferred)
    }

    pub fn next_hit(&mut self) -> Option<DecodedRecord> {
        let rank @ (_, place) = *self.open.first()?;
        let hit = self.sources[place].hits.pop_front_if(|hit| !hit.is_deferred)?;
        if self.rank(place) != rank || self.sources[place].hits.is_empty() {
            self.open.remove(&rank);
            self.enter(place);
        }
        Some(hit.decoded)
    }

    pub fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    pub fn unsearched_count(&self) -> u64 {
        self.sources
            .iter()
            .fold(0, |sum, it| sum.saturating_add(it.unsearched.end.saturating_sub(it.unsearched.start)))
    }

    /// What is not searched, and the hits that are not given out.
    pub fn left(&self, place: usize) -> Range<u64> {
        let Source { unsearched, hits, .. } = &self.sources[place];
        match hits.front().map(|hit| hit.decoded.record.offset.get()) {
            None => unsearched.clone(),
            Some(next) if self.order.is_backwards() => unsearched.start..next + 1,
            Some(next) => next..unsearched.end,
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use vltava_model::{Offset, PartitionIndex};

    use super::*;

    /// Of each record: its time, and whether it is a hit.
    type Log = Vec<(i64, bool)>;

    fn respond(log: &Log, place: usize, offsets: Range<u64>, order: Order, count: u64) -> Found {
        let (searched, unsearched): (Vec<u64>, _) = match order.is_backwards() {
            true => {
                let at = offsets.end.saturating_sub(count).max(offsets.start);
                ((at..offsets.end).rev().collect(), offsets.start..at)
            }
            false => {
                let at = (offsets.start + count).min(offsets.end);
                ((offsets.start..at).collect(), at..offsets.end)
            }
        };
        let record = |offset: &u64| ConsumedRecord {
            topic: "t".into(),
            partition: PartitionIndex::new(place as u32),
            offset: Offset::new(*offset),
            timestamp_ms: Some(log[*offset as usize].0),
            key: None,
            value: None,
            headers: Vec::new(),
        };
        let hits =
            searched.iter().filter(|offset| log[**offset as usize].1).map(record).map(Hit::from).collect();
        Found { hits, unsearched, reached_ms: searched.last().map(|offset| log[*offset as usize].0) }
    }

    /// Responses have any size and come in any order, and the search is stopped and begun again at any time.
    fn search(logs: &[Log], order: Order, random: &mut StdRng) -> Vec<(usize, u64)> {
        let mut merge = Merge::new(order, logs.iter().map(|log| (0, 0..log.len() as u64)));
        let (mut hits, mut asked) = (Vec::new(), Vec::new());
        while !merge.is_done() {
            match random.random_range(0..40) {
                0 => {
                    merge = Merge::new(order, (0..logs.len()).map(|place| (0, merge.left(place))));
                    asked.clear();
                }
                1..12 => asked.extend(merge.next_request()),
                12..24 if !asked.is_empty() => {
                    let (place, offsets) = asked.swap_remove(random.random_range(0..asked.len()));
                    merge
                        .add(place, respond(&logs[place], place, offsets, order, random.random_range(1..12)));
                }
                _ => hits.extend(
                    merge
                        .next_hit()
                        .map(|hit| (hit.record.partition.get() as usize, hit.record.offset.get())),
                ),
            }
        }
        hits
    }

    #[test]
    fn each_hit_comes_once_and_in_order_however_the_responses_fall() {
        for seed in 0..300 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut log = |_| {
                let mut time = 0;
                let record = |_| {
                    time += random.random_range(0..3);
                    (time, random.random_bool(0.3))
                };
                (0..seed % 40).map(record).collect()
            };
            let logs: Vec<Log> = (0..4).map(&mut log).collect();
            let of_log = |(place, log): (usize, &Log)| {
                (0..log.len()).filter(|at| log[*at].1).map(|at| (place, at as u64)).collect::<Vec<_>>()
            };
            let mut all: Vec<_> = logs.iter().enumerate().flat_map(of_log).collect();
            assert_eq!(search(&logs, Order::ByPartition, &mut random), all, "seed {seed}");
            all.sort_by_key(|(place, at)| (*at, *place));
            assert_eq!(search(&logs, Order::LowestOffsetFirst, &mut random), all, "seed {seed}");
            all.sort_by_key(|(place, at)| (u64::MAX - at, *place));
            assert_eq!(search(&logs, Order::HighestOffsetFirst, &mut random), all, "seed {seed}");
            all.sort_by_key(|(place, at)| (logs[*place][*at as usize].0, *place, *at));
            assert_eq!(search(&logs, Order::OldestFirst, &mut random), all, "seed {seed}");
            all.sort_by_key(|(place, at)| (-logs[*place][*at as usize].0, *place, u64::MAX - at));
            assert_eq!(search(&logs, Order::NewestFirst, &mut random), all, "seed {seed}");
        }
    }
}
