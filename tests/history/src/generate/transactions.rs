//! The transactional part of a valid history: producers write payments to several partitions, and two members
//! of a group write a receipt for each payment, in one transaction with the group's offsets.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use vltava_model::{Offset, PartitionIndex, TopicId};

use super::{HistoryOptions, READER};
use crate::event::{
    Acks, Assign, At, Client, ClientRef, Event, FetchedCommit, Member, Outcome, Partition, PartitionRef,
    Poll, PolledRecords, Produce, Reading, Retention, Role, SentOffset, TransactionBegins, TransactionEnds,
};

const PRODUCERS: u32 = 3;
const LOOPS: u32 = 2;
/// Client references of the producers; those of the loops come last.
const FIRST_PRODUCER: u32 = 2000;
/// The consumers of the loops.
const FIRST_MEMBER: u32 = 2100;
const COMMITTED_READER: ClientRef = ClientRef::new(2200);
const FINAL_COMMITTED_READER: ClientRef = ClientRef::new(2201);

#[derive(Clone, Copy)]
enum LogEntry {
    Record { producer: ClientRef, seq: u64, transaction: usize },
    Marker,
}

#[derive(Clone, Copy)]
enum TransactionEnding {
    Commits,
    Aborts,
    /// Commits without getting a response; holds whether the commit took effect.
    CommitsWithoutResponse(bool),
    Crashes,
}

#[derive(Clone, Default)]
struct Producer {
    open: Option<usize>,
    /// The partitions of its transaction.
    partitions: BTreeSet<usize>,
}

/// The group's progress in one partition of payments.
#[derive(Clone, Copy, Default)]
struct GroupProgress {
    member: Option<u32>,
    next: usize,
    committed: Option<usize>,
}

pub(super) struct TransactionGenerator {
    random: StdRng,
    shape: HistoryOptions,
    now: At,
    pub(super) events: Vec<(At, Event)>,
    first: u32,
    /// The partitions of the payments, then as many of the receipts.
    logs: Vec<Vec<LogEntry>>,
    /// Whether each transaction was committed; `None` while it is open.
    transactions: Vec<Option<bool>>,
    producers: Vec<Producer>,
    seqs: HashMap<(u32, usize), u64>,
    group: Vec<GroupProgress>,
    read: Vec<usize>,
    /// Each log's last stable offset, as last computed.
    stable: Vec<usize>,
}

impl TransactionGenerator {
    /// Declares the clients, and the partitions with references from `first` on.
    pub(super) fn new(seed: u64, shape: HistoryOptions, first: u32) -> Self {
        let partitions = shape.partitions as usize;
        let mut transactional = Self {
            random: StdRng::seed_from_u64(seed ^ 0x7072_6f6d_6973_6573),
            shape,
            now: At::default(),
            events: Vec::new(),
            first,
            logs: vec![Vec::new(); 2 * partitions],
            transactions: Vec::new(),
            producers: vec![Producer::default(); (PRODUCERS + LOOPS) as usize],
            seqs: HashMap::new(),
            group: vec![GroupProgress::default(); partitions],
            read: vec![0; 2 * partitions],
            stable: vec![0; 2 * partitions],
        };
        for which in 0..PRODUCERS + LOOPS {
            transactional.declare(
                FIRST_PRODUCER + which,
                "transactional producer",
                Role::TransactionalProducer,
            );
        }
        for which in 0..LOOPS {
            transactional.declare(FIRST_MEMBER + which, "cashier", Role::CommittedConsumer);
            let client = ClientRef::new(FIRST_MEMBER + which);
            transactional.push(Event::Member(Member { client, group: "cashiers".to_owned() }));
        }
        for reader in [COMMITTED_READER, FINAL_COMMITTED_READER] {
            transactional.declare(reader.get(), "reader of committed records", Role::CommittedConsumer);
        }
        for log in 0..transactional.logs.len() {
            let (topic, name) = if log < partitions { (10, "payments") } else { (11, "receipts") };
            transactional.push(Event::Partition(Partition {
                partition: transactional.partition(log),
                topic: TopicId::new(topic),
                name: name.to_owned(),
                index: PartitionIndex::new((log % partitions) as u32),
                retention: Retention::Everything,
            }));
        }
        transactional
    }

    pub(super) fn partitions(&self) -> u32 {
        self.logs.len() as u32
    }

    fn declare(&mut self, client: u32, name: &str, role: Role) {
        let name = format!("{name} {client}");
        self.push(Event::Client(Client { client: ClientRef::new(client), name, role }));
    }

    fn partition(&self, log: usize) -> PartitionRef {
        PartitionRef::new(self.first + log as u32)
    }

    fn push(&mut self, event: Event) {
        self.events.push((self.now, event));
    }

    /// Advances the time a little; returns the old time and the new one.
    fn advance_time(&mut self) -> (At, At) {
        let before = self.now;
        self.now = before.plus(Duration::from_micros(200));
        (before, self.now)
    }

    /// Generates the events during the load.
    pub(super) fn run(&mut self) {
        let mut next = self.now;
        while next < At::new(self.shape.length) {
            next = next.plus(self.shape.tick);
            self.now = self.now.max(next);
            (0..PRODUCERS as usize).for_each(|producer| self.pay(producer));
            (0..self.group.len()).for_each(|log| self.process(log));
            (0..self.logs.len()).for_each(|log| self.read_committed(log));
        }
        (0..PRODUCERS as usize).for_each(|producer| self.end(producer, TransactionEnding::Aborts));
    }

    /// A producer takes the next step.
    fn pay(&mut self, producer: usize) {
        let roll = self.random.random_range(0..100);
        if self.producers[producer].open.is_none() {
            return self.begin(producer);
        }
        if roll < 60 {
            let log = self.random.random_range(0..self.group.len());
            let count = self.random.random_range(1..=self.shape.batch.min(4));
            return self.send(producer, log, count);
        }
        let end = match roll {
            60..85 => TransactionEnding::Commits,
            85..92 => TransactionEnding::Aborts,
            92..96 => TransactionEnding::CommitsWithoutResponse(roll % 2 == 0),
            _ => TransactionEnding::Crashes,
        };
        self.end(producer, end);
    }

    fn begin(&mut self, producer: usize) {
        self.producers[producer].open = Some(self.transactions.len());
        self.transactions.push(None);
        let (at, _) = self.advance_time();
        let producer = ClientRef::new(FIRST_PRODUCER + producer as u32);
        self.push(Event::TransactionBegins(TransactionBegins { producer, at }));
    }

    fn send(&mut self, index: usize, log: usize, count: u32) {
        let Some(transaction) = self.producers[index].open else { return };
        self.producers[index].partitions.insert(log);
        let (invoked, completed) = self.advance_time();
        let producer = ClientRef::new(FIRST_PRODUCER + index as u32);
        let next = self.seqs.entry((producer.get(), log)).or_default();
        let seq = *next;
        *next += u64::from(count);
        let offset = Offset::new(self.logs[log].len() as u64);
        let records = (seq..*next).map(|seq| LogEntry::Record { producer, seq, transaction });
        self.logs[log].extend(records);
        let partition = self.partition(log);
        let acks = Acks::All;
        let outcome = Outcome::Ok(Some(offset));
        let produce = Produce { producer, partition, seq, count, acks, invoked, completed, outcome };
        self.push(Event::Produce(produce));
    }

    /// Ends a producer's transaction, if it has one.
    fn end(&mut self, index: usize, end: TransactionEnding) {
        let Producer { open: Some(transaction), partitions } = std::mem::take(&mut self.producers[index])
        else {
            return;
        };
        partitions.into_iter().for_each(|log| self.logs[log].push(LogEntry::Marker));
        let (commits, takes_effect) = match end {
            TransactionEnding::Commits => (true, true),
            TransactionEnding::Aborts | TransactionEnding::Crashes => (false, false),
            TransactionEnding::CommitsWithoutResponse(takes_effect) => (true, takes_effect),
        };
        self.transactions[transaction] = Some(takes_effect);
        let (invoked, completed) = self.advance_time();
        let outcome = match end {
            TransactionEnding::Crashes => return,
            TransactionEnding::CommitsWithoutResponse(_) => Outcome::Unknown("no response".to_owned()),
            TransactionEnding::Commits | TransactionEnding::Aborts => Outcome::Ok(()),
        };
        let producer = ClientRef::new(FIRST_PRODUCER + index as u32);
        let ends = TransactionEnds { producer, commits, invoked, completed, outcome };
        self.push(Event::TransactionEnds(ends));
    }

    /// Writes receipts for the next payments of a partition.
    fn process(&mut self, log: usize) {
        let GroupProgress { member, next, committed } = self.group[log];
        let Some(member) = member.filter(|_| !self.random.random_bool(0.05)) else {
            return self.assign(log);
        };
        let to = self.stable_end(log).min(next + self.random.random_range(1..20));
        if to <= next {
            return;
        }
        let consumer = ClientRef::new(FIRST_MEMBER + member);
        let payments = self.poll(consumer, log, Reading::DuringLoad, next..to);
        self.group[log].next = to;
        if payments == 0 {
            return;
        }
        let index = (PRODUCERS + member) as usize;
        let receipts = self.group.len();
        self.begin(index);
        let receipts = self.random.random_range(receipts..self.logs.len());
        self.send(index, receipts, payments);
        let (invoked, completed) = self.advance_time();
        self.push(Event::SentOffset(SentOffset {
            producer: ClientRef::new(FIRST_PRODUCER + index as u32),
            consumer,
            partition: self.partition(log),
            from: Offset::new(committed.unwrap_or(0) as u64),
            to: Offset::new(to as u64),
            invoked,
            completed,
            outcome: Outcome::Ok(()),
        }));
        let end = match self.random.random_range(0..10) {
            0 => TransactionEnding::Aborts,
            1 => TransactionEnding::CommitsWithoutResponse(true),
            2 => TransactionEnding::CommitsWithoutResponse(false),
            _ => TransactionEnding::Commits,
        };
        self.end(index, end);
        if matches!(end, TransactionEnding::Commits | TransactionEnding::CommitsWithoutResponse(true)) {
            self.group[log].committed = Some(to);
        }
        if !matches!(end, TransactionEnding::Commits) {
            self.group[log].member = None;
        }
    }

    /// A member resumes at the group's offset.
    fn assign(&mut self, log: usize) {
        let member = self.random.random_range(0..LOOPS);
        self.fetch_offset(log, member);
        let consumer = ClientRef::new(FIRST_MEMBER + member);
        let partition = self.partition(log);
        let next = self.group[log].committed.unwrap_or(0);
        let from = Some(Offset::new(next as u64));
        self.push(Event::Assign(Assign { consumer, partition, from, at: self.now }));
        self.group[log] = GroupProgress { member: Some(member), next, ..self.group[log] };
    }

    /// A member fetches the group's offset.
    fn fetch_offset(&mut self, log: usize, member: u32) {
        let consumer = ClientRef::new(FIRST_MEMBER + member);
        let partition = self.partition(log);
        let offset = self.group[log].committed.map(|offset| Offset::new(offset as u64));
        self.advance_time();
        let (invoked, completed) = self.advance_time();
        let fetched = FetchedCommit { consumer, partition, offset, invoked, completed };
        self.push(Event::FetchedCommit(fetched));
    }

    /// The last stable offset.
    fn stable_end(&mut self, log: usize) -> usize {
        let is_open = |entry: &LogEntry| match entry {
            LogEntry::Record { transaction, .. } => self.transactions[*transaction].is_none(),
            LogEntry::Marker => false,
        };
        let rest = &self.logs[log][self.stable[log]..];
        self.stable[log] += rest.iter().position(is_open).unwrap_or(rest.len());
        self.stable[log]
    }

    fn read_committed(&mut self, log: usize) {
        let to = self.stable_end(log).min(self.read[log] + self.random.random_range(1..40));
        if to > self.read[log] {
            self.poll(COMMITTED_READER, log, Reading::DuringLoad, self.read[log]..to);
            self.read[log] = to;
        }
    }

    /// Records a consumer's fetch of `range`, and returns how many records it received.
    fn poll(
        &mut self,
        consumer: ClientRef,
        log: usize,
        reading: Reading,
        range: std::ops::Range<usize>,
    ) -> u32 {
        let is_committed = consumer.get() != READER;
        let end = if is_committed { self.stable_end(log) } else { self.logs[log].len() };
        let mut seen = Vec::new();
        let mut total = 0;
        for at in range {
            let LogEntry::Record { producer, seq, transaction } = self.logs[log][at] else { continue };
            if !is_committed || self.transactions[transaction] == Some(true) {
                seen.push(PolledRecords::Records { offset: Offset::new(at as u64), producer, seq, count: 1 });
                total += 1;
            }
        }
        let (invoked, completed) = self.advance_time();
        let partition = self.partition(log);
        let log_start = Some(Offset::ZERO);
        let high_watermark = Some(Offset::new(end as u64));
        let poll = Poll { consumer, partition, reading, invoked, completed, high_watermark, log_start, seen };
        self.push(Event::Poll(poll));
        total
    }

    /// The final reads, starting at `now`, and the fetches of the group's offsets. Returns when they end.
    pub(super) fn read_finally(&mut self, now: At) -> At {
        self.now = self.now.max(now);
        for consumer in [ClientRef::new(READER), FINAL_COMMITTED_READER] {
            for log in 0..self.logs.len() {
                let partition = self.partition(log);
                let end = self.logs[log].len();
                let from = Some(Offset::ZERO);
                self.push(Event::Assign(Assign { consumer, partition, from, at: self.now }));
                self.poll(consumer, log, Reading::Final, 0..end);
                // Markers follow the last record.
                self.poll(consumer, log, Reading::Final, end..end);
            }
        }
        (0..self.group.len()).for_each(|log| self.fetch_offset(log, 0));
        self.now
    }
}
