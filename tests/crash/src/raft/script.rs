//! Random calls on any [`MetaLog`], and its observable state after them.

use vltava_raft_store::{LogBounds, LogEntry, LogError, MetaLog, Position, VoteRecord, VoterId};

use crate::random::Random;

/// Everything that can be read from a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogState {
    bounds: LogBounds,
    vote: Option<VoteRecord>,
    committed: Option<Position>,
    entries: Vec<LogEntry>,
}

impl LogState {
    pub fn of(log: &impl MetaLog) -> Result<Self, LogError> {
        Ok(Self {
            bounds: log.bounds(),
            vote: log.read_vote(),
            committed: log.read_committed(),
            entries: log.read(0..u64::MAX, usize::MAX)?,
        })
    }

    pub fn summary(&self) -> String {
        let Self { bounds, vote, committed, entries } = self;
        let vote = vote.map(|vote| vote.term);
        format!("{bounds:?}, vote {vote:?}, committed {committed:?}, {} entries", entries.len())
    }
}

pub fn entry(term: u64, index: u64, length: u64) -> LogEntry {
    let bytes: Vec<u8> = (0..length).map(|i| (i * 7 + i / 251 + index * 31 + term) as u8).collect();
    LogEntry { position: Position { term, index }, bytes: bytes.into() }
}

/// Entry sizes, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// Nearly all are smaller than this.
    pub usual: u64,
    /// A few are up to a quarter larger than this.
    pub large: u64,
}

/// Makes one random call.
pub fn step(log: &mut impl MetaLog, random: &mut Random, sizes: Sizes) -> Result<(), LogError> {
    let LogBounds { purged, last } = log.bounds();
    let next = last.map_or(0, |l| l.index + 1);
    let first = purged.map_or(0, |p| p.index + 1);
    let term = last.map_or(1, |l| l.term) + random.below(8) / 7;
    let committed = log.read_committed().map_or(0, |c| c.index + 1);
    match random.below(16) {
        0 | 1 => {
            let voted_for = (random.below(4) > 0).then(|| VoterId::new(random.below(3) as u32, 7));
            log.save_vote(VoteRecord {
                term: term + random.below(3),
                voted_for,
                committed: random.below(2) == 0,
            })
        }
        2 if next > committed.max(first) => {
            let from = committed.max(first);
            log.truncate_from(from + random.below(next - from))
        }
        3 | 4 if next > first => {
            let upto = Position { term, index: first + random.below((next - first) * 2 / 3 + 1) };
            log.purge_up_to(upto)
        }
        5 if next > committed => {
            log.note_committed(Some(Position { term, index: committed + random.below(next - committed) }));
            log.save_committed()
        }
        _ => {
            let count = 1 + random.below(4);
            let entries: Vec<_> = (next..next + count)
                .map(|index| {
                    let length = match random.below(12) {
                        0 => sizes.large / 4 + random.below(sizes.large),
                        1 => 0,
                        _ => random.below(sizes.usual),
                    };
                    entry(term, index, length)
                })
                .collect();
            log.append(&entries)
        }
    }
}
