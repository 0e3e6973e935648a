//! Generates valid histories from a seed, and injects every kind of violation into them.
//!
//! They are the checker's test, and are built without any of its logic.

mod breaks;
mod transactions;

use std::collections::HashMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use vltava_model::{NodeId, Offset, PartitionIndex, TopicId};

pub use breaks::break_history;

use transactions::TransactionGenerator;

use crate::event::{
    Acks, Action, Admin, Assign, At, Begin, Client, ClientRef, Commit, Event, FaultBegins, FaultEnds,
    FaultRef, FetchedCommit, Member, Outcome, Partition, PartitionRef, Poll, PolledRecords, Produce, Reading,
    Retention, Role, RunId,
};

/// The size of a generated history.
#[derive(Clone, Copy, Debug)]
pub struct HistoryOptions {
    /// How long the load runs.
    pub length: Duration,
    /// How often producers and consumers act.
    pub tick: Duration,
    /// Producers; the last of several is not idempotent.
    pub producers: u32,
    /// Consumers that read during the load.
    pub consumers: u32,
    /// Partitions of each of the three topics.
    pub partitions: u32,
    /// The most records that a producer sends at once.
    pub batch: u32,
    /// The mean time between faults.
    pub fault_interval: Duration,
}

impl HistoryOptions {
    /// A few thousand records.
    pub const SMALL: Self = Self {
        length: Duration::from_secs(20),
        tick: Duration::from_millis(100),
        producers: 3,
        consumers: 2,
        partitions: 2,
        batch: 8,
        fault_interval: Duration::from_secs(4),
    };
}

/// One partition of the simulated, correct cluster.
struct Log {
    partition: PartitionRef,
    topic: TopicId,
    leader: u32,
    records: Vec<(ClientRef, u64)>,
    high_watermark: usize,
    log_start: usize,
    down_until: At,
    group: GroupProgress,
}

/// How far the group has read a partition.
#[derive(Clone, Copy, Default)]
struct GroupProgress {
    /// The member that owns the partition.
    member: Option<ClientRef>,
    next: usize,
    committed: Option<usize>,
}

struct Generator {
    random: StdRng,
    shape: HistoryOptions,
    now: At,
    /// With the time that they are sorted by.
    events: Vec<(At, Event)>,
    logs: Vec<Log>,
    seqs: HashMap<(ClientRef, PartitionRef), u64>,
    positions: HashMap<(ClientRef, PartitionRef), usize>,
    partitions: u32,
    faults: u32,
}

/// The topic that is deleted and created again.
const SHORT_LIVED: u128 = 3;
const ADMINISTRATOR: u32 = 1000;
const READER: u32 = 1001;
/// The members of the only group.
const MEMBERS: [ClientRef; 2] = [ClientRef::new(700), ClientRef::new(701)];
const KINDS: [&str; 5] = ["kill", "pause", "partition", "slow disk", "power cut"];
const NODES: u32 = 5;

/// Generates a history without violations.
pub fn good_history(seed: u64, shape: HistoryOptions) -> Vec<Event> {
    let mut generator = Generator {
        random: StdRng::seed_from_u64(seed),
        shape,
        now: At::default(),
        events: Vec::new(),
        logs: Vec::new(),
        seqs: HashMap::new(),
        positions: HashMap::new(),
        partitions: 0,
        faults: 0,
    };
    generator.declare(seed);
    let mut transactional = TransactionGenerator::new(seed, shape, generator.partitions);
    generator.partitions += transactional.partitions();
    transactional.run();
    let end = At::new(shape.length);
    let half = At::new(shape.length / 2);
    let mut recreated = false;
    while generator.now < end {
        generator.now = generator.now.plus(shape.tick);
        generator.fault();
        generator.produce();
        generator.consume();
        // The first topic's partitions, except the first one, from which records are deleted.
        (1..shape.partitions as usize).for_each(|index| generator.read_for_group(index));
        if generator.now >= half && !recreated {
            recreated = true;
            generator.recreate();
            generator.trim();
        }
    }
    // All operations complete before the final read begins.
    generator.now = transactional.read_finally(end.plus(Duration::from_secs(60)));
    generator.events.append(&mut transactional.events);
    generator.read_finally();
    generator.push(generator.now, Event::End { at: generator.now });
    generator.events.sort_by_key(|(at, _)| *at);
    generator.events.into_iter().map(|(_, event)| event).collect()
}

impl Generator {
    fn push(&mut self, at: At, event: Event) {
        self.events.push((at, event));
    }

    fn declare(&mut self, seed: u64) {
        let begin = Begin {
            run: RunId::new(seed ^ 0x5eed),
            seed,
            title: "a generated example".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started_unix_ms: 0,
        };
        self.push(self.now, Event::Begin(begin));
        let client =
            |number, name: String, role| Event::Client(Client { client: ClientRef::new(number), name, role });
        for number in 0..self.shape.producers {
            let plain = number > 0 && number + 1 == self.shape.producers;
            let role = if plain { Role::PlainProducer } else { Role::IdempotentProducer };
            self.push(self.now, client(number, format!("producer-{number}"), role));
        }
        for number in 0..self.shape.consumers {
            self.push(self.now, client(500 + number, format!("consumer-{number}"), Role::Consumer));
        }
        for member in MEMBERS {
            self.push(self.now, client(member.get(), format!("member-{member}"), Role::Consumer));
            let group = "billing".to_owned();
            self.push(self.now, Event::Member(Member { client: member, group }));
        }
        self.push(self.now, client(ADMINISTRATOR, "administrator".to_owned(), Role::Administrator));
        self.push(self.now, client(READER, "final-reader".to_owned(), Role::Consumer));
        self.topic(1, "orders", Retention::Everything);
        self.topic(2, "clicks", Retention::Recent);
        self.topic(SHORT_LIVED, "short-lived", Retention::Everything);
    }

    fn topic(&mut self, id: u128, name: &str, retention: Retention) {
        for index in 0..self.shape.partitions {
            let partition = PartitionRef::new(self.partitions);
            self.partitions += 1;
            let declared = Partition {
                partition,
                topic: TopicId::new(id),
                name: name.to_owned(),
                index: PartitionIndex::new(index),
                retention,
            };
            self.push(self.now, Event::Partition(declared));
            self.logs.push(Log {
                partition,
                topic: TopicId::new(id),
                leader: self.partitions % NODES + 1,
                records: Vec::new(),
                high_watermark: 0,
                log_start: 0,
                down_until: At::default(),
                group: GroupProgress::default(),
            });
        }
    }

    fn chance(&mut self, share: f64) -> bool {
        self.random.random_bool(share.clamp(0.0, 1.0))
    }

    fn millis(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_micros(self.random.random_range(from * 1000..to * 1000))
    }

    /// Hits a node with some probability: its partitions accept nothing until they have a new leader.
    fn fault(&mut self) {
        let share = self.shape.tick.as_secs_f64() / self.shape.fault_interval.as_secs_f64();
        if !self.chance(share) {
            return;
        }
        let node = self.random.random_range(1..=NODES);
        let kind = KINDS[self.random.random_range(0..KINDS.len())];
        let outage = self.millis(300, 2500);
        let fault = FaultRef::new(self.faults);
        self.faults += 1;
        let now = self.now;
        let until = self.now.plus(outage);
        let mut leads = Vec::new();
        for log in self.logs.iter_mut().filter(|log| log.leader == node) {
            leads.push(log.partition);
            log.down_until = log.down_until.max(until);
            log.leader = node % NODES + 1;
        }
        let begins = FaultBegins {
            fault,
            kind: kind.to_owned(),
            nodes: vec![NodeId::new(node)],
            detail: format!("hits node {node} for {outage:.1?}"),
            leads,
            at: now,
        };
        self.push(now, Event::FaultBegins(begins));
        let heals = until.plus(self.millis(1000, 5000));
        self.push(heals, Event::FaultEnds(FaultEnds { fault, at: heals }));
    }

    fn produce(&mut self) {
        for producer in 0..self.shape.producers {
            let index = self.random.random_range(0..self.logs.len());
            let count = self.random.random_range(1..=self.shape.batch);
            self.send(ClientRef::new(producer), index, count);
        }
        for log in &mut self.logs {
            if log.down_until <= self.now {
                log.high_watermark = log.records.len();
            }
        }
    }

    fn send(&mut self, producer: ClientRef, index: usize, count: u32) {
        let invoked = self.now;
        let latency = self.millis(1, 12);
        let plain = producer.get() > 0 && producer.get() + 1 == self.shape.producers;
        let roll: f64 = self.random.random();
        let given_up = self.chance(0.5);
        let is_response_lost = self.chance(0.5);
        let log = &mut self.logs[index];
        let down = log.down_until > invoked;
        let partition = log.partition;
        let seq = self.seqs.entry((producer, partition)).or_default();
        let first = *seq;
        *seq += u64::from(count);
        let base = log.records.len();
        let records = (first..).map(|seq| (producer, seq)).take(count as usize);
        let (outcome, took) = if roll < 0.01 {
            (Outcome::Failed("the record is too large".to_owned()), latency)
        } else if down && given_up || roll > 0.995 {
            if is_response_lost {
                log.records.extend(records);
            }
            (Outcome::Unknown("timed out".to_owned()), Duration::from_secs(5))
        } else {
            log.records.extend(records);
            if plain && roll < 0.05 {
                // A retry that the cluster can't distinguish from a new record.
                log.records.push((producer, first));
            }
            let offset = Some(Offset::new(base as u64));
            (Outcome::Ok(offset), log.down_until.since(invoked).saturating_add(latency))
        };
        let completed = invoked.plus(took);
        let produce =
            Produce { producer, partition, seq: first, count, acks: Acks::All, invoked, completed, outcome };
        self.push(completed, Event::Produce(produce));
    }

    fn consume(&mut self) {
        for consumer in 0..self.shape.consumers {
            let consumer = ClientRef::new(500 + consumer);
            for index in 0..self.logs.len() {
                // The first partition's consumers lag, so that records are deleted there before any consumer
                // has read them.
                let share = if index == 0 { 0.02 } else { 0.7 };
                if self.chance(share) {
                    self.poll(consumer, index);
                }
            }
        }
    }

    fn poll(&mut self, consumer: ClientRef, index: usize) {
        let again = self.chance(0.005);
        let most = self.random.random_range(1..4 * self.shape.batch as usize * 3);
        let completed = self.now.plus(self.millis(1, 5));
        let log = &self.logs[index];
        let at = self.positions.entry((consumer, log.partition)).or_default();
        if again || *at < log.log_start {
            // Seeks to the log start: at random, or because the next record was deleted.
            *at = log.log_start;
            let from = Some(Offset::new(log.log_start as u64));
            let assign = Assign { consumer, partition: log.partition, from, at: self.now };
            self.events.push((self.now, Event::Assign(assign)));
        }
        let to = log.high_watermark.min(*at + most);
        let poll = fetch_response(log, consumer, Reading::DuringLoad, (self.now, completed), *at..to);
        *at = (*at).max(to);
        self.push(completed, Event::Poll(poll));
    }

    /// A member continues to read a partition and sometimes commits; or another member takes it over.
    fn read_for_group(&mut self, index: usize) {
        let is_handed_over = self.chance(0.05);
        let commits = self.chance(0.3);
        let is_lost = self.chance(0.1);
        let is_done = self.chance(0.5);
        let member = pick(&mut self.random, &MEMBERS);
        let most = self.random.random_range(1..50);
        let now = self.now;
        let log = &mut self.logs[index];
        let after = |millis| now.plus(Duration::from_millis(millis));
        let partition = log.partition;
        let mut events = Vec::new();
        let Some(consumer) = log.group.member.filter(|_| !is_handed_over).or(member) else { return };
        if log.group.member != Some(consumer) || is_handed_over {
            let offset = log.group.committed.map(|offset| Offset::new(offset as u64));
            let invoked = now;
            let completed = after(1);
            let fetched = FetchedCommit { consumer, partition, offset, invoked, completed };
            events.push((completed, Event::FetchedCommit(fetched)));
            let from = Some(offset.unwrap_or_default());
            events.push((completed, Event::Assign(Assign { consumer, partition, from, at: completed })));
            log.group.member = Some(consumer);
            log.group.next = log.group.committed.unwrap_or(0);
        }
        let from = log.group.next;
        let to = log.high_watermark.min(log.group.next + most);
        let poll = fetch_response(log, consumer, Reading::DuringLoad, (after(2), after(5)), from..to);
        events.push((after(5), Event::Poll(poll)));
        log.group.next = to.max(from);
        if commits && log.group.committed != Some(log.group.next) {
            let offset = Offset::new(log.group.next as u64);
            let outcome = if is_lost { Outcome::Unknown("no response".to_owned()) } else { Outcome::Ok(()) };
            if is_done || !is_lost {
                log.group.committed = Some(log.group.next);
            }
            let invoked = after(6);
            let completed = after(9);
            let commit = Commit { consumer, partition, offset, invoked, completed, outcome };
            events.push((completed, Event::Commit(commit)));
        }
        self.events.extend(events);
    }

    /// Deletes the short-lived topic and creates it again under another id.
    fn recreate(&mut self) {
        let topic = TopicId::new(SHORT_LIVED);
        let invoked = self.now;
        let completed = self.now.plus(Duration::from_millis(20));
        let client = ClientRef::new(ADMINISTRATOR);
        let delete = Admin {
            client,
            action: Action::DeleteTopic { topic },
            invoked,
            completed,
            outcome: Outcome::Ok(()),
        };
        let name = "short-lived".to_owned();
        let create = Action::CreateTopic { name, partitions: self.shape.partitions };
        self.push(completed, Event::Admin(delete.clone()));
        self.push(completed, Event::Admin(Admin { action: create, ..delete }));
        self.logs.retain(|log| log.topic != topic);
        self.topic(SHORT_LIVED + 1, "short-lived", Retention::Everything);
    }

    /// Deletes records of one partition by request, and of another by retention.
    fn trim(&mut self) {
        let invoked = self.now;
        for (index, log) in self.logs.iter_mut().enumerate() {
            if index == 0 || index == self.shape.partitions as usize {
                log.log_start = log.high_watermark / 2;
            }
        }
        let action = Action::DeleteRecords {
            partition: self.logs[0].partition,
            before: Offset::new(self.logs[0].log_start as u64),
        };
        let client = ClientRef::new(ADMINISTRATOR);
        let completed = invoked.plus(Duration::from_millis(5));
        let admin = Admin { client, action, invoked, completed, outcome: Outcome::Ok(()) };
        self.push(completed, Event::Admin(admin));
    }

    fn read_finally(&mut self) {
        let consumer = ClientRef::new(READER);
        for index in 0..self.logs.len() {
            self.logs[index].high_watermark = self.logs[index].records.len();
            let log = &self.logs[index];
            let from = Some(Offset::new(log.log_start as u64));
            let mut events =
                vec![Event::Assign(Assign { consumer, partition: log.partition, from, at: self.now })];
            let mut at = log.log_start;
            loop {
                let to = log.high_watermark.min(at + 1000);
                self.now = self.now.plus(Duration::from_millis(1));
                events.push(Event::Poll(fetch_response(
                    log,
                    consumer,
                    Reading::Final,
                    (self.now, self.now),
                    at..to,
                )));
                at = to;
                if at == log.high_watermark {
                    break;
                }
            }
            let now = self.now;
            self.events.extend(events.into_iter().map(|event| (now, event)));
        }
    }
}

/// The fetch response for a range of a partition's records.
fn fetch_response(
    log: &Log,
    consumer: ClientRef,
    reading: Reading,
    (invoked, completed): (At, At),
    range: std::ops::Range<usize>,
) -> Poll {
    let mut seen: Vec<PolledRecords> = Vec::new();
    for at in range {
        let now = log.records[at];
        if let Some(PolledRecords::Records { producer, seq, count, .. }) = seen.last_mut()
            && now == (*producer, *seq + u64::from(*count))
        {
            *count += 1;
            continue;
        }
        seen.push(PolledRecords::Records {
            offset: Offset::new(at as u64),
            producer: now.0,
            seq: now.1,
            count: 1,
        });
    }
    Poll {
        consumer,
        partition: log.partition,
        reading,
        invoked,
        completed,
        high_watermark: Some(Offset::new(log.high_watermark as u64)),
        log_start: Some(Offset::new(log.log_start as u64)),
        seen,
    }
}

fn pick<T: Copy>(random: &mut impl Rng, from: &[T]) -> Option<T> {
    if from.is_empty() { None } else { Some(from[random.random_range(0..from.len())]) }
}

#[cfg(test)]
mod tests;
