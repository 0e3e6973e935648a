//! The checker: one pass over the history, then one over the records that were read. Time is linear in the
//! records, and each takes some tens of bytes of memory.
//!
//! It sees only the history. The kinds of violations, listed in [`ViolationKind`], follow Jepsen's Kafka checker.
//! Topics are identified by id, so a recreated topic is a different one.

mod compaction;
mod explain;
mod figures;
mod groups;
mod liveness;
mod log;
mod partition;
mod read_process_write;
mod reconcile;
mod transactions;
mod verdict;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use vltava_model::TopicId;

pub use figures::{Figures, Histogram, Second};
pub use liveness::{Gap, Liveness, Recovery};
pub use verdict::{Counts, FaultSpan, Judgement, Verdict, Violation, ViolationKind, Violations};

use crate::event::{
    Acks, Action, Admin, At, Begin, Client, ClientRef, Event, FaultBegins, FaultRef, Outcome, PartitionRef,
    Poll, PolledRecords, Produce, Reading, Role, TransactionEnds,
};
use crate::format::{ReadError, Reader};
use groups::GroupState;
use partition::PartitionState;
use transactions::Transactions;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// For how long after the end of a fault unavailability is excused.
    pub settle: Duration,
    /// If set, a longer time without an ack while no fault is active is a violation.
    pub unavailable: Option<Duration>,
    /// How many violations of each kind are reported in detail.
    pub detailed_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { settle: Duration::from_secs(10), unavailable: None, detailed_max: 20 }
    }
}

/// A torn last frame is not an error, but the verdict is then inconclusive at best.
pub fn check_file(path: &Path, options: Options) -> Result<Verdict, ReadError> {
    let mut checker = Checker::new(options);
    for event in Reader::open(path)? {
        checker.observe(&event?);
    }
    let mut verdict = checker.finish();
    if verdict.violations.total() > 0 {
        // A second pass describes the events that the violations refer to by index.
        let mut describer = explain::EventDescriber::new(&verdict.violations);
        for event in Reader::open(path)? {
            describer.observe(&event?);
        }
        describer.finish(&mut verdict.violations);
    }
    Ok(verdict)
}

pub fn check_events(events: &[Event], options: Options) -> Verdict {
    let mut checker = Checker::new(options);
    events.iter().for_each(|event| checker.observe(event));
    let mut verdict = checker.finish();
    let mut describer = explain::EventDescriber::new(&verdict.violations);
    events.iter().for_each(|event| describer.observe(event));
    describer.finish(&mut verdict.violations);
    verdict
}

/// Checks a history event by event.
pub struct Checker {
    options: Options,
    begin: Option<Begin>,
    last: At,
    ended: Option<At>,
    clients: HashMap<ClientRef, Client>,
    partitions: BTreeMap<PartitionRef, PartitionState>,
    deleted: HashSet<TopicId>,
    /// Each member's group.
    members: HashMap<ClientRef, Arc<str>>,
    groups: BTreeMap<(Arc<str>, PartitionRef), GroupState>,
    transactions: Transactions,
    counts: Counts,
    violations: Violations,
    tracker: liveness::LivenessTracker,
    figures: Figures,
    faults: Vec<FaultSpan>,
    open_faults: HashMap<FaultRef, usize>,
}

impl Checker {
    pub fn new(options: Options) -> Self {
        Self {
            options,
            begin: None,
            last: At::default(),
            ended: None,
            clients: HashMap::new(),
            partitions: BTreeMap::new(),
            deleted: HashSet::new(),
            members: HashMap::new(),
            groups: BTreeMap::new(),
            transactions: Transactions::default(),
            counts: Counts::default(),
            violations: Violations::new(options.detailed_max),
            tracker: liveness::LivenessTracker::default(),
            figures: Figures::default(),
            faults: Vec::new(),
            open_faults: HashMap::new(),
        }
    }

    pub fn observe(&mut self, event: &Event) {
        match event {
            Event::Begin(begin) => self.begin = Some(begin.clone()),
            Event::Client(client) => {
                self.clients.insert(client.client, client.clone());
            }
            Event::Partition(declared) => {
                self.partitions.insert(declared.partition, PartitionState::new(declared.clone()));
            }
            Event::Produce(produce) => self.observe_produce(produce),
            Event::Poll(poll) => self.observe_poll(poll),
            Event::Assign(assign) => {
                self.advance_time(assign.at);
                match self.partitions.get_mut(&assign.partition) {
                    Some(partition) => partition.assigned(assign),
                    None => self.report_malformed(format!("partition {} is not declared", assign.partition)),
                }
            }
            Event::Member(member) => {
                self.members.insert(member.client, member.group.as_str().into());
            }
            Event::Commit(commit) => {
                let event = self.event_index();
                self.advance_time(commit.completed);
                self.counts.commits += u64::from(matches!(commit.outcome, Outcome::Ok(())));
                if let Some(group) = self.group(commit.consumer, commit.partition) {
                    group.committed(commit, event);
                }
            }
            Event::FetchedCommit(fetched) => {
                let event = self.event_index();
                self.advance_time(fetched.completed);
                self.counts.commits_fetched += 1;
                if let Some(group) = self.group(fetched.consumer, fetched.partition) {
                    group.fetched(fetched, event);
                }
            }
            Event::TransactionBegins(begins) => {
                self.advance_time(begins.at);
                self.transactions.begin(begins.producer, self.event_index());
            }
            Event::TransactionEnds(ends) => self.transaction_ends(ends),
            Event::SentOffset(sent) => {
                let event = self.event_index();
                self.advance_time(sent.completed);
                if let Some(group) = self.group(sent.consumer, sent.partition) {
                    group.sent(sent, event);
                }
            }
            Event::Admin(admin) => self.observe_admin(admin),
            Event::FaultBegins(fault) => self.fault_begins(fault),
            Event::FaultEnds(fault) => {
                self.advance_time(fault.at);
                match self.open_faults.remove(&fault.fault) {
                    Some(open) => self.faults[open].end = Some(fault.at),
                    None => self.report_malformed(format!("fault {} ends without having begun", fault.fault)),
                }
            }
            Event::End { at } => {
                self.advance_time(*at);
                self.ended = Some(*at);
            }
        }
        self.counts.events += 1;
    }

    fn advance_time(&mut self, at: At) {
        self.last = self.last.max(at);
    }

    /// The index of the current event, by which violations refer to it.
    fn event_index(&self) -> u32 {
        u32::try_from(self.counts.events).unwrap_or(u32::MAX)
    }

    fn report_malformed(&mut self, text: String) {
        let event = self.counts.events;
        self.violations.add(ViolationKind::Malformed, 1, || (String::new(), text, vec![event]));
    }

    fn group(&mut self, member: ClientRef, partition: PartitionRef) -> Option<&mut GroupState> {
        let Some(group) = self.members.get(&member).filter(|_| self.partitions.contains_key(&partition))
        else {
            self.report_malformed(format!(
                "client {member} is in no group, or partition {partition} not declared"
            ));
            return None;
        };
        Some(self.groups.entry((group.clone(), partition)).or_default())
    }

    fn observe_produce(&mut self, produce: &Produce) {
        self.advance_time(produce.completed);
        let event = self.event_index();
        let role = self.clients.get(&produce.producer).map(|client| client.role);
        let is_transactional = role == Some(Role::TransactionalProducer);
        if role.is_none() {
            self.report_malformed(format!("producer {} is not declared", produce.producer));
        }
        if is_transactional && !self.transactions.is_open(produce.producer) {
            self.report_malformed(format!("producer {} sends outside of a transaction", produce.producer));
        }
        let Some(partition) = self.partitions.get_mut(&produce.partition) else {
            return self.report_malformed(format!("partition {} is not declared", produce.partition));
        };
        partition.produced(produce, event);
        partition.has_markers |= is_transactional;
        self.tracker.produced(produce);
        let count = u64::from(produce.count);
        let total = match (&produce.outcome, produce.acks) {
            (Outcome::Failed(_), _) => &mut self.counts.failed,
            (Outcome::Unknown(_), _) => &mut self.counts.unknown,
            (Outcome::Ok(_), Acks::Leader | Acks::All) => &mut self.counts.acked,
            (Outcome::Ok(_), Acks::None) => &mut self.counts.sent_without_acks,
        };
        *total += count;
        let second = self.figures.second(produce.completed.get());
        if !matches!(produce.outcome, Outcome::Ok(_)) {
            second.unacked += count;
        } else if produce.acks != Acks::None {
            second.acked += count;
            second.latency.add(produce.completed.since(produce.invoked), produce.count);
        }
    }

    fn transaction_ends(&mut self, ends: &TransactionEnds) {
        self.advance_time(ends.completed);
        if !self.transactions.end(ends, self.event_index()) {
            self.report_malformed(format!(
                "producer {} ends a transaction that it never began",
                ends.producer
            ));
        }
    }

    fn observe_poll(&mut self, poll: &Poll) {
        self.advance_time(poll.completed);
        let event = self.event_index();
        let Some(partition) = self.partitions.get_mut(&poll.partition) else {
            return self.report_malformed(format!("partition {} is not declared", poll.partition));
        };
        let role = self.clients.get(&poll.consumer).map(|client| client.role);
        let is_committed = role == Some(Role::CommittedConsumer);
        partition.polled(poll, event, is_committed, &mut self.counts, &mut self.violations);
        let read: u64 = poll
            .seen
            .iter()
            .map(|seen| match seen {
                PolledRecords::Records { count, .. } => u64::from(*count),
                PolledRecords::Invalid { .. } => 1,
            })
            .sum();
        if let Some(group) = self.members.get(&poll.consumer) {
            let group = self.groups.entry((group.clone(), poll.partition)).or_default();
            poll.seen.iter().for_each(|seen| group.read(seen));
        }
        self.counts.polls += 1;
        match poll.reading {
            Reading::DuringLoad => {
                self.counts.read_during_load += read;
                self.figures.second(poll.completed.get()).read += read;
            }
            Reading::Final => self.counts.read_after_load += read,
        }
    }

    fn observe_admin(&mut self, admin: &Admin) {
        self.advance_time(admin.completed);
        self.counts.admin += 1;
        if matches!(admin.outcome, Outcome::Failed(_)) {
            return;
        }
        match &admin.action {
            Action::DeleteTopic { topic } => {
                self.deleted.insert(*topic);
            }
            Action::DeleteRecords { partition, before } => match self.partitions.get_mut(partition) {
                Some(partition) => partition.trimmed_below(*before),
                None => self.report_malformed(format!("partition {partition} is not declared")),
            },
            Action::CreateTopic { .. } | Action::Other(_) => {}
        }
    }

    fn fault_begins(&mut self, fault: &FaultBegins) {
        self.advance_time(fault.at);
        self.counts.faults += 1;
        self.tracker.fault(fault);
        self.open_faults.insert(fault.fault, self.faults.len());
        self.faults.push(FaultSpan {
            kind: fault.kind.clone(),
            nodes: fault.nodes.iter().map(|node| node.get()).collect(),
            detail: fault.detail.clone(),
            begin: fault.at,
            end: None,
        });
    }

    /// Compares the outcomes with what was read. Leaves [`Violation::operations`] empty.
    pub fn finish(mut self) -> Verdict {
        let is_idempotent = |client: ClientRef| {
            let role = self.clients.get(&client).map(|client| client.role);
            matches!(role, Some(Role::IdempotentProducer | Role::TransactionalProducer))
        };
        for partition in self.partitions.values_mut() {
            let is_deleted = self.deleted.contains(&partition.declared.topic);
            let context = reconcile::PartitionContext { is_deleted, is_idempotent: &is_idempotent };
            let counts = &mut self.counts;
            let violations = &mut self.violations;
            reconcile::check(partition, &context, &mut self.transactions, counts, violations);
            if !is_deleted {
                transactions::check_stable_offset(partition, violations);
            }
        }
        self.transactions.check(&self.partitions, &mut self.counts, &mut self.violations);
        for ((group, partition), state) in &self.groups {
            if let Some(partition) = self.partitions.get(partition) {
                state.check(group, partition, &self.transactions, &mut self.violations);
            }
        }
        let is_deleted = |partition: PartitionRef| {
            let state = self.partitions.get(&partition);
            state.is_some_and(|state| self.deleted.contains(&state.declared.topic))
        };
        let mut liveness = self.tracker.finish(&self.faults, self.options.settle, is_deleted);
        liveness.names =
            self.partitions.iter().map(|(partition, state)| (*partition, state.name())).collect();
        if let Some(limit) = self.options.unavailable {
            for gap in liveness.gaps.iter().filter(|gap| gap.healthy > limit) {
                self.violations.add(ViolationKind::Unavailable, 1, || {
                    let place = liveness.names.get(&gap.partition).cloned().unwrap_or_default();
                    let text = format!(
                        "no ack from {} to {}, for {:.1?} of that without any fault; allowed are {limit:.1?}",
                        gap.from, gap.to, gap.healthy
                    );
                    (place, text, Vec::new())
                });
            }
        }
        Verdict {
            begin: self.begin,
            last: self.last,
            ended: self.ended,
            counts: self.counts,
            violations: self.violations,
            liveness,
            figures: self.figures,
            faults: self.faults,
        }
    }
}
