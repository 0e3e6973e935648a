//! What publishers and subscribers sent and observed, and the rules that compare it with the final log.

use std::collections::{BTreeMap, BTreeSet};

use vltava_history::combined::Position;
use vltava_history::event::At;
use vltava_model::key_hash::partition_of_key;

/// An index into [`PubSubHistory::publications`]. A record's value begins with it.
pub type RecordId = usize;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PublishOutcome {
    Stored(Position),
    /// It has no response, or a failure that is in doubt.
    InDoubt,
    /// A retriable failure that is not in doubt.
    Failed,
    /// A permanent failure, after which the stream continues.
    Rejected,
}

#[derive(Debug)]
pub struct Publication {
    pub key: Option<String>,
    /// The length of the value in bytes.
    pub size: usize,
    /// Identifies its stream, or its request with all retries.
    pub call: usize,
    /// Whether its request has an oversized record.
    pub may_be_rejected: bool,
    pub outcome: PublishOutcome,
}

impl Publication {
    pub fn value(&self, id: RecordId) -> String {
        format!("{id:<0$}", self.size)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub position: Position,
    /// `None` if no publisher sent it.
    pub record: Option<RecordId>,
    /// Identifies its stream.
    pub call: usize,
    /// When the subscriber began to open that stream.
    pub opened: At,
    pub received: At,
}

/// The time in which a stream had an unacknowledged delivery of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    pub partition: u32,
    pub received: At,
    pub acknowledged: At,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rule {
    /// The log has a record that no publisher sent.
    Invented,
    Duplicated,
    /// A record is not at the position that its response named.
    Lost,
    /// A record is stored although its failure was not in doubt.
    FailedButStored,
    /// A record is not in its key's partition.
    Misplaced,
    /// A record overtook one with its key that was confirmed, or that was sent earlier in the same call.
    OutOfKeyOrder,
    /// A delivery differs from the log.
    Conflicting,
    /// A stream passed a record that it had not delivered and that no member had acknowledged.
    Skipped,
    CommittedUnacknowledged,
    /// A stream delivered a record that was committed before the stream was opened.
    RepeatedAfterCommit,
    /// A stream got a partition while a healthy one was still processing it.
    TwoOwners,
}

#[derive(Debug)]
pub struct Violation {
    pub rule: Rule,
    pub evidence: String,
}

#[derive(Default)]
pub struct PubSubHistory {
    pub publications: Vec<Publication>,
    /// In the order of their arrival.
    pub deliveries: Vec<Delivery>,
    /// When each record's first acknowledgement was sent.
    pub acknowledgements: BTreeMap<Position, At>,
    /// Those of the streams that ended with `OK`, which promises that their acknowledgements were committed.
    pub healthy_holds: Vec<Hold>,
    /// When each committed offset was first observed.
    pub commits: BTreeMap<Position, At>,
    /// The result of the final read.
    pub log: BTreeMap<Position, Option<RecordId>>,
    calls: usize,
}

impl PubSubHistory {
    pub fn begin_call(&mut self) -> usize {
        self.calls += 1;
        self.calls
    }

    /// The id of a record whose key and value are intact.
    pub fn identify(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Option<RecordId> {
        let value = std::str::from_utf8(value?).ok()?;
        let id: RecordId = value.split(' ').next()?.parse().ok()?;
        let publication = self.publications.get(id)?;
        (publication.key.as_deref().map(str::as_bytes) == key && publication.value(id) == value).then_some(id)
    }

    pub fn last_record(&self, partition: u32) -> Option<Position> {
        self.predecessors(Position { partition, offset: u64::MAX }).next()
    }

    /// The earlier records of the partition, the nearest first.
    fn predecessors(&self, position: Position) -> impl Iterator<Item = Position> {
        self.log.range(Position { offset: 0, ..position }..position).rev().map(|(position, _)| *position)
    }

    /// When a committed offset beyond this record was first observed.
    pub fn committed_at(&self, position: Position) -> Option<At> {
        let later =
            Position { offset: position.offset + 1, ..position }..Position { offset: u64::MAX, ..position };
        self.commits.range(later).map(|(_, at)| *at).min()
    }

    fn is_acknowledged_by(&self, position: Position, time: At) -> bool {
        self.acknowledgements.get(&position).is_some_and(|at| *at <= time)
    }

    /// Needs the final log.
    pub fn check(&self, partitions: u32) -> Vec<Violation> {
        let mut violations = Vec::new();
        let mut report = |rule, evidence| violations.push(Violation { rule, evidence });
        self.check_publications(partitions, &mut report);
        self.check_deliveries(&mut report);
        self.check_owners(&mut report);
        violations
    }

    fn check_publications(&self, partitions: u32, report: &mut impl FnMut(Rule, String)) {
        let mut copies = vec![Vec::new(); self.publications.len()];
        for (position, id) in &self.log {
            match id {
                Some(id) => copies[*id].push(*position),
                None => report(Rule::Invented, format!("{position:?}")),
            }
        }
        let describe =
            |id: RecordId| format!("record {id} is {:?}, stored at {:?}", self.publications[id], copies[id]);
        let mut last_confirmed = BTreeMap::new();
        let mut last_in_call = BTreeMap::new();
        for (id, publication) in self.publications.iter().enumerate() {
            let position = copies[id].first();
            match publication.outcome {
                _ if copies[id].len() > 1 => report(Rule::Duplicated, describe(id)),
                PublishOutcome::Stored(named) if position != Some(&named) => report(Rule::Lost, describe(id)),
                PublishOutcome::Failed | PublishOutcome::Rejected if position.is_some() => {
                    report(Rule::FailedButStored, describe(id));
                }
                _ => {}
            }
            let Some(key) = &publication.key else { continue };
            if let Some(position) = position {
                if partition_of_key(key.as_bytes(), partitions).get() != position.partition {
                    report(Rule::Misplaced, describe(id));
                }
                let earlier: [Option<&RecordId>; 2] =
                    [last_confirmed.get(key), last_in_call.get(&(key, publication.call))];
                let overtaken = earlier
                    .into_iter()
                    .flatten()
                    .find(|it| copies[**it].first().is_none_or(|it| it > position));
                if let Some(overtaken) = overtaken {
                    report(Rule::OutOfKeyOrder, format!("{}; {}", describe(*overtaken), describe(id)));
                }
            }
            match publication.outcome {
                PublishOutcome::Stored(_) => _ = last_confirmed.insert(key, id),
                PublishOutcome::Rejected => {}
                // The response that rejects it may have been lost.
                PublishOutcome::InDoubt if publication.may_be_rejected && position.is_none() => {}
                PublishOutcome::InDoubt | PublishOutcome::Failed => {
                    _ = last_in_call.insert((key, publication.call), id)
                }
            }
        }
    }

    fn check_deliveries(&self, report: &mut impl FnMut(Rule, String)) {
        let mut delivered = BTreeSet::new();
        for delivery in &self.deliveries {
            let Delivery { position, call, .. } = *delivery;
            if self.log.get(&position) != Some(&delivery.record) {
                report(
                    Rule::Conflicting,
                    format!("{delivery:?}, but the log has {:?}", self.log.get(&position)),
                );
            }
            let skipped = self
                .predecessors(position)
                .take_while(|it| !delivered.contains(&(call, *it)))
                .find(|it| !self.is_acknowledged_by(*it, delivery.received));
            if let Some(skipped) = skipped {
                report(Rule::Skipped, format!("{delivery:?} passes {skipped:?}"));
            }
            if let Some(at) = self.committed_at(position).filter(|at| *at < delivery.opened) {
                report(Rule::RepeatedAfterCommit, format!("{delivery:?} was committed by {at}"));
            }
            delivered.insert((call, position));
        }
        for &position in self.log.keys() {
            if let Some(at) = self.committed_at(position).filter(|at| !self.is_acknowledged_by(position, *at))
            {
                report(Rule::CommittedUnacknowledged, format!("{position:?} was committed by {at}"));
            }
        }
    }

    /// A former owner can read a delivery late, so only streams that were opened during a hold count.
    fn check_owners(&self, report: &mut impl FnMut(Rule, String)) {
        for hold in &self.healthy_holds {
            let first = self.deliveries.partition_point(|it| it.received <= hold.received);
            let mut during = self.deliveries[first..].iter().take_while(|it| it.received < hold.acknowledged);
            if let Some(rival) =
                during.find(|it| it.position.partition == hold.partition && it.opened > hold.received)
            {
                report(Rule::TwoOwners, format!("{rival:?} during {hold:?}"));
            }
        }
    }

    pub fn summary(&self) -> String {
        let count = |outcome| self.publications.iter().filter(|it| it.outcome == outcome).count();
        format!(
            "of {} published records {} are stored, {} were in doubt, {} failed and {} were rejected, with {} deliveries",
            self.publications.len(),
            self.log.len(),
            count(PublishOutcome::InDoubt),
            count(PublishOutcome::Failed),
            count(PublishOutcome::Rejected),
            self.deliveries.len(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Position {
        Position { partition: 0, offset }
    }

    /// One stream has stored two records with the same key.
    fn published() -> PubSubHistory {
        let mut history = PubSubHistory::default();
        for id in 0..2 {
            let outcome = PublishOutcome::Stored(at(id as u64));
            history.publications.push(Publication {
                key: Some("a".to_owned()),
                size: 3,
                call: 1,
                may_be_rejected: false,
                outcome,
            });
            history.log.insert(at(id as u64), Some(id));
        }
        assert_breaks(&history, &[]);
        history
    }

    fn deliver(history: &mut PubSubHistory, id: RecordId, call: usize, time: At) {
        history.deliveries.push(Delivery {
            position: at(id as u64),
            record: Some(id),
            call,
            opened: time,
            received: time,
        });
    }

    #[track_caller]
    fn assert_breaks(history: &PubSubHistory, rules: &[Rule]) {
        let violations = history.check(1);
        assert_eq!(violations.iter().map(|it| it.rule).collect::<Vec<_>>(), rules, "{violations:#?}");
    }

    #[test]
    fn the_log_must_match_the_responses() {
        let mut history = published();
        assert!(history.check(1_000).iter().any(|it| it.rule == Rule::Misplaced));
        history.publications[1].outcome = PublishOutcome::Stored(at(2));
        assert_breaks(&history, &[Rule::Lost]);
        history.publications[1].outcome = PublishOutcome::Failed;
        assert_breaks(&history, &[Rule::FailedButStored]);
        history.publications[1].outcome = PublishOutcome::InDoubt;
        assert_breaks(&history, &[]);
        history.log.insert(at(2), history.identify(Some(b"a"), Some(b"1  ")));
        assert_breaks(&history, &[Rule::Duplicated]);
        history.log.insert(at(2), history.identify(Some(b"a"), Some(b"1 x")));
        assert_breaks(&history, &[Rule::Invented]);
    }

    #[test]
    fn only_rejected_and_abandoned_records_may_be_overtaken() {
        let mut history = published();
        history.log.remove(&at(0));
        history.publications[0].outcome = PublishOutcome::Rejected;
        assert_breaks(&history, &[]);
        history.publications[0].outcome = PublishOutcome::InDoubt;
        assert_breaks(&history, &[Rule::OutOfKeyOrder]);
        history.log.insert(at(2), Some(0));
        assert_breaks(&history, &[Rule::OutOfKeyOrder]);
        history.publications[1].call = 2;
        assert_breaks(&history, &[]);
        history.publications[0].outcome = PublishOutcome::Stored(at(2));
        assert_breaks(&history, &[Rule::OutOfKeyOrder]);
    }

    #[test]
    fn a_partition_has_one_owner_at_a_time() {
        let mut history = published();
        deliver(&mut history, 0, 2, At::nanos(10));
        deliver(&mut history, 0, 3, At::nanos(20));
        let hold = Hold { partition: 0, received: At::nanos(10), acknowledged: At::nanos(20) };
        history.healthy_holds = vec![hold, Hold { partition: 1, acknowledged: At::nanos(30), ..hold }];
        assert_breaks(&history, &[]);
        history.healthy_holds[0].acknowledged = At::nanos(30);
        assert_breaks(&history, &[Rule::TwoOwners]);
    }

    #[test]
    fn the_group_passes_only_acknowledged_records() {
        let mut history = published();
        deliver(&mut history, 0, 2, At::nanos(10));
        deliver(&mut history, 1, 2, At::nanos(10));
        assert_breaks(&history, &[]);
        deliver(&mut history, 1, 3, At::nanos(30));
        history.commits.insert(at(1), At::nanos(30));
        history.acknowledgements.insert(at(0), At::nanos(40));
        assert_breaks(&history, &[Rule::Skipped, Rule::CommittedUnacknowledged]);
        history.acknowledgements.insert(at(0), At::nanos(20));
        assert_breaks(&history, &[]);
        deliver(&mut history, 0, 4, At::nanos(50));
        history.deliveries[0].record = Some(1);
        assert_breaks(&history, &[Rule::Conflicting, Rule::RepeatedAfterCommit]);
    }
}
