//! Checks the commits of groups against the offsets that members fetched later, and against the records that
//! they received.
//!
//! A group's offset in a partition is one register: each read returns the last committed offset, whichever
//! member committed it. A commit of unknown outcome may take effect at any later time.
//!
//! A partition belongs to one member at a time: from reading the register until its last commit, no other
//! member's commit is accepted.

use std::collections::{BTreeMap, HashMap};

use vltava_model::Offset;

use super::partition::PartitionState;
use super::read_process_write::{self, TransactionalOffset};
use super::transactions::Transactions;
use super::verdict::{ViolationKind, Violations};
use crate::event::{At, ClientRef, Commit, FetchedCommit, Outcome, PolledRecords, SentOffset};

/// One group's commits and reads in one partition.
#[derive(Default)]
pub(super) struct GroupState {
    /// By committed offset.
    commits: BTreeMap<u64, Vec<CommitAttempt>>,
    fetches: Vec<OffsetFetch>,
    /// Offsets that were sent in transactions. A group that does this commits in no other way.
    sent: Vec<TransactionalOffset>,
    /// When each member last read the committed offset, which it does whenever it is assigned the partition.
    assigned: HashMap<ClientRef, At>,
    read: Ranges,
}

/// A commit that succeeded or has an unknown outcome.
#[derive(Clone, Copy)]
struct CommitAttempt {
    invoked: At,
    /// When it had taken effect at the latest; `None` if the outcome is unknown.
    effective_by: Option<At>,
    member: ClientRef,
    /// Since when the member has had the partition, as far as is known.
    assigned: Option<At>,
    event: u32,
}

#[derive(Clone, Copy)]
pub(super) struct OffsetFetch {
    pub offset: Option<u64>,
    pub invoked: At,
    completed: At,
    pub event: u32,
}

/// A commit that had taken effect by `at`, so that older ones can't be fetched any more.
#[derive(Clone, Copy)]
struct EffectiveCommit {
    at: At,
    /// When it was sent: it replaced all commits that had taken effect before.
    invoked: At,
    event: u32,
}

/// Commits that had taken effect, in order of time; each with the latest `invoked` so far.
struct CommitTimeline(Vec<EffectiveCommit>);

impl CommitTimeline {
    fn new(mut commits: Vec<EffectiveCommit>) -> Self {
        commits.sort_by_key(|commit| commit.at);
        let mut latest: Option<EffectiveCommit> = None;
        for now in &mut commits {
            if let Some(before) = latest.filter(|before| before.invoked > now.invoked) {
                (now.invoked, now.event) = (before.invoked, before.event);
            }
            latest = Some(*now);
        }
        Self(commits)
    }

    /// The latest one before `time`. Events at the same time may be in either order.
    fn before(&self, time: At) -> Option<EffectiveCommit> {
        self.0[..self.0.partition_point(|commit| commit.at < time)].last().copied()
    }
}

impl GroupState {
    pub(super) fn committed(&mut self, commit: &Commit, event: u32) {
        let effective_by = match commit.outcome {
            Outcome::Ok(()) => Some(commit.completed),
            Outcome::Unknown(_) => None,
            Outcome::Failed(_) => return,
        };
        let invoked = commit.invoked;
        let member = commit.consumer;
        let assigned = self.assigned.get(&member).copied();
        let attempt = CommitAttempt { invoked, effective_by, member, assigned, event };
        self.commits.entry(commit.offset.get()).or_default().push(attempt);
    }

    pub(super) fn fetched(&mut self, fetched: &FetchedCommit, event: u32) {
        let FetchedCommit { consumer, offset, invoked, completed, .. } = *fetched;
        self.assigned.insert(consumer, completed);
        self.fetches.push(OffsetFetch { offset: offset.map(Offset::get), invoked, completed, event });
    }

    pub(super) fn sent(&mut self, sent: &SentOffset, event: u32) {
        if !matches!(sent.outcome, Outcome::Failed(_)) {
            let from = sent.from.get();
            let to = sent.to.get();
            self.sent.push(TransactionalOffset { producer: sent.producer, from, to, event });
        }
    }

    pub(super) fn read(&mut self, seen: &PolledRecords) {
        let (first, count) = match seen {
            PolledRecords::Records { offset, count, .. } => (offset.get(), u64::from(*count)),
            PolledRecords::Invalid { offset, .. } => (offset.get(), 1),
        };
        self.read.add(first, first + count);
    }

    /// Runs all checks once the history is complete.
    pub(super) fn check(
        &self,
        group: &str,
        partition: &PartitionState,
        transactions: &Transactions,
        violations: &mut Violations,
    ) {
        let place = format!("group {group}, {}", partition.name());
        if !self.sent.is_empty() {
            let last_fetch = self.fetches.iter().max_by_key(|fetch| fetch.invoked);
            return read_process_write::check(
                &place,
                &self.sent,
                last_fetch,
                (partition, transactions),
                violations,
            );
        }
        self.check_fetches(&place, violations);
        self.check_ownership(&place, violations);
        self.check_no_skips(&place, partition, violations);
    }

    fn check_fetches(&self, place: &str, violations: &mut Violations) {
        let acked = self.commits.values().flatten().filter_map(|commit| {
            Some(EffectiveCommit { at: commit.effective_by?, invoked: commit.invoked, event: commit.event })
        });
        let acked = CommitTimeline::new(acked.collect());
        // A fetched commit had taken effect by then.
        let seen = self.fetches.iter().filter_map(|fetch| {
            let earliest = self.candidates(fetch).map(|commit| commit.invoked).min()?;
            Some(EffectiveCommit { at: fetch.completed, invoked: earliest, event: fetch.event })
        });
        let seen = CommitTimeline::new(seen.collect());
        for fetch in &self.fetches {
            let fetch_text = match fetch.offset {
                Some(offset) => format!("a member fetched offset {offset}"),
                None => "a member fetched no offset".to_owned(),
            };
            if fetch.offset.is_some() && self.candidates(fetch).next().is_none() {
                violations.add(ViolationKind::Phantom, 1, || {
                    let text =
                        format!("{fetch_text}, which was never committed, or whose commit definitely failed");
                    (place.to_owned(), text, vec![fetch.event.into()])
                });
                continue;
            }
            // All commits that may have been fetched had taken effect before that one was sent.
            let is_replaced = |by: &EffectiveCommit| {
                self.candidates(fetch)
                    .all(|commit| commit.effective_by.is_some_and(|effective_by| effective_by < by.invoked))
            };
            let replaced = [(&acked, ViolationKind::LostCommit), (&seen, ViolationKind::CommitWentBack)];
            let replaced = replaced
                .into_iter()
                .find_map(|(history, kind)| Some((history.before(fetch.invoked).filter(is_replaced)?, kind)));
            let Some((by, kind)) = replaced else { continue };
            violations.add(kind, 1, || {
                let why = match kind {
                    ViolationKind::LostCommit => "a later commit had been acknowledged",
                    _ => "a member had fetched a later commit",
                };
                (
                    place.to_owned(),
                    format!("{fetch_text} after {why}"),
                    vec![by.event.into(), fetch.event.into()],
                )
            });
        }
    }

    /// The commits that this fetch may have returned.
    fn candidates(&self, fetch: &OffsetFetch) -> impl Iterator<Item = &CommitAttempt> {
        let of_offset = fetch.offset.and_then(|offset| self.commits.get(&offset));
        of_offset.into_iter().flatten().filter(move |commit| commit.invoked <= fetch.completed)
    }

    /// While a member has the partition, no other one may commit.
    fn check_ownership(&self, place: &str, violations: &mut Violations) {
        let acked = self.commits.values().flatten().filter_map(|commit| Some((commit.effective_by?, commit)));
        let mut acked: Vec<(At, &CommitAttempt)> = acked.collect();
        acked.sort_by_key(|(effective_by, _)| *effective_by);
        for (_, commit) in &acked {
            let Some(assigned) = commit.assigned else { continue };
            let before = &acked[..acked.partition_point(|(effective_by, _)| *effective_by < commit.invoked)];
            let mut since = before.iter().rev().take_while(|(effective_by, _)| *effective_by > assigned);
            let other = since.find(|(_, other)| other.member != commit.member && other.invoked > assigned);
            let Some((_, other)) = other else { continue };
            violations.add(ViolationKind::UnfencedCommit, 1, || {
                let text = format!(
                    "client {} committed, and then client {}, which had the partition before that",
                    other.member, commit.member
                );
                (place.to_owned(), text, vec![other.event.into(), commit.event.into()])
            });
        }
    }

    /// Some member must have received each record below the committed offset.
    fn check_no_skips(&self, place: &str, partition: &PartitionState, violations: &mut Violations) {
        let is_acked = |commits: &[CommitAttempt]| commits.iter().any(|commit| commit.effective_by.is_some());
        let last = self.commits.iter().rev().find(|(_, commits)| is_acked(commits));
        let Some((&committed, commits)) = last else { return };
        for (from, to) in self.read.gaps(partition.trimmed, committed) {
            violations.add(ViolationKind::SkippedByGroup, partition.count_stored(from, to), || {
                let text = format!(
                    "no member received the records from {from} to {}, and {committed} was committed",
                    to - 1
                );
                (place.to_owned(), text, commits.iter().map(|commit| commit.event.into()).collect())
            });
        }
    }
}

/// Disjoint, non-adjacent ranges of offsets: the end of each by its start.
#[derive(Default)]
struct Ranges(BTreeMap<u64, u64>);

impl Ranges {
    fn add(&mut self, mut from: u64, mut to: u64) {
        // Merges the ranges that overlap or touch the new one, from the last to the first.
        while let Some((&start, &end)) = self.0.range(..=to).next_back().filter(|(_, end)| **end >= from) {
            (from, to) = (from.min(start), to.max(end));
            self.0.remove(&start);
        }
        self.0.insert(from, to);
    }

    /// The ranges within `from..to` that are not covered.
    fn gaps(&self, from: u64, to: u64) -> Vec<(u64, u64)> {
        let mut next = from;
        let mut gaps = Vec::new();
        for (&start, &end) in self.0.range(..to) {
            if start > next {
                gaps.push((next, start));
            }
            next = next.max(end);
        }
        if next < to {
            gaps.push((next, to));
        }
        gaps
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;
    use crate::check::{Options, check_events};
    use crate::event::{Client, Event, Member, Partition, PartitionRef, Retention, Role};

    const MEMBER: ClientRef = ClientRef::new(0);
    const OTHER: ClientRef = ClientRef::new(1);
    const PARTITION: PartitionRef = PartitionRef::new(0);

    fn at(millis: u64) -> At {
        At::nanos(millis * 1_000_000)
    }

    fn commit(offset: u64, from: u64, to: u64, outcome: Outcome<()>) -> Event {
        let consumer = MEMBER;
        let partition = PARTITION;
        let offset = Offset::new(offset);
        Event::Commit(Commit { consumer, partition, offset, invoked: at(from), completed: at(to), outcome })
    }

    fn fetched(offset: Option<u64>, from: u64, to: u64) -> Event {
        let consumer = MEMBER;
        let partition = PARTITION;
        let offset = offset.map(Offset::new);
        Event::FetchedCommit(FetchedCommit {
            consumer,
            partition,
            offset,
            invoked: at(from),
            completed: at(to),
        })
    }

    /// Makes it an event of the other member.
    fn by_other(event: Event) -> Event {
        match event {
            Event::Commit(commit) => Event::Commit(Commit { consumer: OTHER, ..commit }),
            Event::FetchedCommit(fetched) => {
                Event::FetchedCommit(FetchedCommit { consumer: OTHER, ..fetched })
            }
            event => event,
        }
    }

    /// The violations in a history of a group with two members.
    fn violations_of(events: &[Event]) -> Vec<ViolationKind> {
        let client = Client { client: MEMBER, name: "m".to_owned(), role: Role::Consumer };
        let partition = Partition {
            partition: PARTITION,
            topic: TopicId::new(1),
            name: "t".to_owned(),
            index: PartitionIndex::new(0),
            retention: Retention::Everything,
        };
        let member = |client| Event::Member(Member { client, group: "g".to_owned() });
        let declared = [Event::Client(client), Event::Partition(partition), member(MEMBER), member(OTHER)];
        let all: Vec<Event> = declared.into_iter().chain(events.iter().cloned()).collect();
        let violations = check_events(&all, Options::default()).violations;
        assert!(violations.detailed().iter().all(|told| !told.operations.is_empty()), "{violations:?}");
        violations.counts().map(|(kind, _)| kind).collect()
    }

    #[test]
    fn a_fetch_returns_the_last_commit_or_a_concurrent_one() {
        let unknown = || Outcome::Unknown("no response".to_owned());
        let good: [&[Event]; 6] = [
            &[fetched(None, 0, 1), commit(5, 2, 3, Outcome::Ok(())), fetched(Some(5), 4, 5)],
            &[commit(5, 2, 3, Outcome::Ok(())), fetched(None, 1, 5)],
            &[
                commit(5, 2, 9, Outcome::Ok(())),
                fetched(None, 4, 5),
                fetched(Some(5), 6, 7),
                fetched(Some(5), 8, 9),
            ],
            &[commit(5, 0, 9, Outcome::Ok(())), commit(7, 1, 8, Outcome::Ok(())), fetched(Some(5), 10, 11)],
            &[commit(5, 0, 1, unknown()), commit(7, 2, 3, Outcome::Ok(())), fetched(Some(5), 10, 11)],
            &[commit(5, 0, 1, Outcome::Ok(())), commit(7, 2, 3, unknown()), fetched(Some(5), 10, 11)],
        ];
        for events in good {
            assert_eq!(violations_of(events), [], "{events:?}");
        }
    }

    #[test]
    fn a_lost_commit_is_found() {
        let ok = || Outcome::Ok(());
        assert_eq!(violations_of(&[commit(5, 0, 1, ok()), fetched(None, 2, 3)]), [ViolationKind::LostCommit]);
        let replaced = [commit(5, 0, 1, ok()), commit(7, 2, 3, ok()), fetched(Some(5), 4, 5)];
        assert_eq!(violations_of(&replaced), [ViolationKind::LostCommit]);
    }

    #[test]
    fn a_fetched_commit_does_not_go_back() {
        let unknown = Outcome::Unknown("no response".to_owned());
        let seen = [commit(5, 0, 1, Outcome::Ok(())), commit(7, 2, 3, unknown), fetched(Some(7), 4, 5)];
        assert_eq!(violations_of(&seen), []);
        let gone = [&seen[..], &[fetched(Some(5), 6, 7)]].concat();
        assert_eq!(violations_of(&gone), [ViolationKind::CommitWentBack]);
    }

    #[test]
    fn a_member_that_lost_its_partition_cannot_commit() {
        let ok = || Outcome::Ok(());
        let taken_over = [
            fetched(None, 0, 1),
            commit(5, 2, 3, ok()),
            by_other(fetched(Some(5), 4, 5)),
            by_other(commit(7, 6, 7, ok())),
        ];
        assert_eq!(violations_of(&taken_over), []);
        let stale_commit = [&taken_over[..], &[commit(8, 8, 9, ok())]].concat();
        assert_eq!(violations_of(&stale_commit), [ViolationKind::UnfencedCommit]);
        let refused = [&taken_over[..], &[commit(8, 8, 9, Outcome::Failed("fenced".to_owned()))]].concat();
        assert_eq!(violations_of(&refused), []);
        let comes_back = [&taken_over[..], &[fetched(Some(7), 8, 9), commit(8, 10, 11, ok())]].concat();
        assert_eq!(violations_of(&comes_back), []);
    }

    #[test]
    fn an_offset_that_was_never_committed_is_a_phantom() {
        assert_eq!(violations_of(&[fetched(Some(5), 0, 1)]), [ViolationKind::Phantom]);
        let refused = Outcome::Failed("fenced".to_owned());
        assert_eq!(
            violations_of(&[commit(5, 0, 1, refused), fetched(Some(5), 2, 3)]),
            [ViolationKind::Phantom]
        );
    }

    #[test]
    fn adjacent_ranges_are_merged() {
        let mut ranges = Ranges::default();
        for (from, to) in [(5, 7), (10, 12), (7, 8), (1, 2), (20, 30), (9, 25)] {
            ranges.add(from, to);
        }
        assert_eq!(ranges.0, BTreeMap::from([(1, 2), (5, 8), (9, 30)]));
        assert_eq!(ranges.gaps(0, 35), [(0, 1), (2, 5), (8, 9), (30, 35)]);
        assert_eq!(ranges.gaps(6, 9), [(8, 9)]);
        assert_eq!(ranges.gaps(10, 20), []);
    }
}
