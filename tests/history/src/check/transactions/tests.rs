//! Small histories of transactions that keep or violate each guarantee.

use vltava_model::{Offset, PartitionIndex, TopicId};

use crate::check::{Judgement, Options, Verdict, ViolationKind, check_events};
use crate::event::*;

const PRODUCER: ClientRef = ClientRef::new(0);
/// Does the final read of all records.
const READER: ClientRef = ClientRef::new(1);
/// Does the final `read_committed` read, and is a member of a group.
const MEMBER: ClientRef = ClientRef::new(2);

/// A record's offset and sequence number.
type Record = (u64, u64);

/// A history with two partitions.
struct HistoryBuilder {
    events: Vec<Event>,
    millis: u64,
}

impl HistoryBuilder {
    fn new() -> Self {
        let client = |client, role| Event::Client(Client { client, name: "somebody".to_owned(), role });
        let partition = |number| {
            Event::Partition(Partition {
                partition: PartitionRef::new(number),
                topic: TopicId::new(1),
                name: "t".to_owned(),
                index: PartitionIndex::new(number),
                retention: Retention::Everything,
            })
        };
        let events = vec![
            client(PRODUCER, Role::TransactionalProducer),
            client(READER, Role::Consumer),
            client(MEMBER, Role::CommittedConsumer),
            Event::Member(Member { client: MEMBER, group: "g".to_owned() }),
            partition(0),
            partition(1),
        ];
        Self { events, millis: 0 }
    }

    fn at(&mut self) -> At {
        self.millis += 1;
        At::nanos(self.millis * 1_000_000)
    }

    fn begin(&mut self) -> &mut Self {
        let at = self.at();
        self.events.push(Event::TransactionBegins(TransactionBegins { producer: PRODUCER, at }));
        self
    }

    /// Sends one record to a partition.
    fn send(&mut self, partition: u32, (offset, seq): Record) -> &mut Self {
        let invoked = self.at();
        let completed = self.at();
        self.events.push(Event::Produce(Produce {
            producer: PRODUCER,
            partition: PartitionRef::new(partition),
            seq,
            count: 1,
            acks: Acks::All,
            invoked,
            completed,
            outcome: Outcome::Ok(Some(Offset::new(offset))),
        }));
        self
    }

    fn offsets(&mut self, from: u64, to: u64) -> &mut Self {
        let invoked = self.at();
        let completed = self.at();
        self.events.push(Event::SentOffset(SentOffset {
            producer: PRODUCER,
            consumer: MEMBER,
            partition: PartitionRef::new(0),
            from: Offset::new(from),
            to: Offset::new(to),
            invoked,
            completed,
            outcome: Outcome::Ok(()),
        }));
        self
    }

    fn end(&mut self, commits: bool, outcome: Outcome<()>) -> &mut Self {
        let producer = PRODUCER;
        let invoked = self.at();
        let completed = self.at();
        let ends = TransactionEnds { producer, commits, invoked, completed, outcome };
        self.events.push(Event::TransactionEnds(ends));
        self
    }

    fn commit(&mut self) -> &mut Self {
        self.end(true, Outcome::Ok(()))
    }

    fn read(&mut self, consumer: ClientRef, partition: u32, records: &[Record], end: u64) -> &mut Self {
        let record = |(offset, seq): &Record| PolledRecords::Records {
            offset: Offset::new(*offset),
            producer: PRODUCER,
            seq: *seq,
            count: 1,
        };
        let at = self.at();
        let poll = |seen| Poll {
            consumer,
            partition: PartitionRef::new(partition),
            reading: Reading::Final,
            invoked: at,
            completed: at,
            high_watermark: Some(Offset::new(end)),
            log_start: Some(Offset::ZERO),
            seen,
        };
        self.events.push(Event::Poll(poll(records.iter().map(record).collect())));
        self.events.push(Event::Poll(poll(Vec::new())));
        self
    }

    /// The final read of a partition, with its log end offset.
    fn stored(&mut self, partition: u32, records: &[Record], end: u64) -> &mut Self {
        self.read(READER, partition, records, end)
    }

    /// The final `read_committed` read of a partition, with its last stable offset.
    fn delivered(&mut self, partition: u32, records: &[Record], end: u64) -> &mut Self {
        self.read(MEMBER, partition, records, end)
    }

    /// The member fetches the group's offset.
    fn fetch_offset(&mut self, offset: Option<u64>) -> &mut Self {
        let invoked = self.at();
        let completed = self.at();
        self.events.push(Event::FetchedCommit(FetchedCommit {
            consumer: MEMBER,
            partition: PartitionRef::new(0),
            offset: offset.map(Offset::new),
            invoked,
            completed,
        }));
        self
    }

    fn verdict(&mut self) -> Verdict {
        let at = self.at();
        let ended = [&self.events[..], &[Event::End { at }]].concat();
        check_events(&ended, Options::default())
    }

    /// The kinds of violations, and the description of the first.
    fn violations(&mut self) -> (Vec<ViolationKind>, String) {
        let violations = self.verdict().violations;
        let text = violations.detailed().first().map(|told| format!("{}: {}", told.place, told.text));
        (violations.counts().map(|(kind, _)| kind).collect(), text.unwrap_or_default())
    }
}

/// A transaction with one stored record in each partition.
fn ended(commits: bool, outcome: Outcome<()>) -> HistoryBuilder {
    let mut history = HistoryBuilder::new();
    history.begin().send(0, (0, 0)).send(1, (0, 0)).end(commits, outcome);
    history.stored(0, &[(0, 0)], 2).stored(1, &[(0, 0)], 2);
    history
}

fn unknown() -> Outcome<()> {
    Outcome::Unknown("no response".to_owned())
}

#[test]
fn a_transaction_is_delivered_entirely_or_not_at_all() {
    let all: &[Record] = &[(0, 0)];
    let cases = [(true, Outcome::Ok(()), all), (false, Outcome::Ok(()), &[]), (false, unknown(), &[])];
    for (commits, outcome, delivered) in
        cases.into_iter().chain([(true, unknown(), all), (true, unknown(), &[])])
    {
        let mut history = ended(commits, outcome);
        let verdict = history.delivered(0, delivered, 2).delivered(1, delivered, 2).verdict();
        assert_eq!(verdict.judgement(), Judgement::Pass, "{:?}", verdict.violations);
        assert_eq!(verdict.counts.delivered, 2 * delivered.len() as u64);
    }
    let mut history = ended(true, Outcome::Ok(()));
    assert_eq!(
        history.delivered(0, all, 2).verdict().judgement(),
        Judgement::Inconclusive,
        "partition 1 was not read"
    );
}

#[test]
fn a_torn_transaction_is_found() {
    for outcome in [Outcome::Ok(()), unknown()] {
        let (kinds, text) = ended(true, outcome).delivered(0, &[(0, 0)], 2).delivered(1, &[], 2).violations();
        assert_eq!(kinds, [ViolationKind::TornTransaction]);
        assert!(text.starts_with("t-0@0: "), "{text}");
        assert!(text.ends_with("received its record 0 here, but not its record 0 at t-1@0"), "{text}");
    }
}

#[test]
fn an_aborted_record_that_was_read_is_found() {
    let refused = Outcome::Failed("fenced".to_owned());
    for (commits, outcome) in [(false, Outcome::Ok(())), (false, unknown()), (true, refused)] {
        let (kinds, text) =
            ended(commits, outcome).delivered(0, &[(0, 0)], 2).delivered(1, &[], 2).violations();
        assert_eq!(kinds, [ViolationKind::AbortedRead]);
        assert!(text.contains("producer 0's record 0, whose transaction was aborted"), "{text}");
    }
    // The producer has crashed.
    let mut history = HistoryBuilder::new();
    history.begin().send(0, (0, 0)).stored(0, &[(0, 0)], 2).delivered(0, &[(0, 0)], 2);
    assert_eq!(history.violations().0, [ViolationKind::AbortedRead]);
}

#[test]
fn lost_duplicated_and_reordered_records_are_found() {
    let (kinds, text) = ended(true, Outcome::Ok(())).delivered(0, &[], 2).delivered(1, &[], 2).violations();
    assert_eq!(kinds, [ViolationKind::LostTransaction]);
    assert!(text.contains("none of its 2 records"), "{text}");

    let mut committed = HistoryBuilder::new();
    committed.begin().send(0, (0, 0)).send(0, (1, 1)).commit();
    let of = |records: &[Record]| {
        let events = committed.events.clone();
        let mut history = HistoryBuilder { events, millis: 100 };
        history.stored(0, records, 4).delivered(0, records, 4).violations().0
    };
    assert_eq!(of(&[(0, 0), (1, 1)]), []);
    assert_eq!(of(&[(0, 0)]), [ViolationKind::LostWrite]);
    assert_eq!(of(&[(0, 0), (1, 1), (2, 1)]), [ViolationKind::Duplicate]);

    let mut moved = HistoryBuilder::new();
    moved.begin().send(0, (1, 0)).send(0, (0, 1)).commit();
    let records = [(0, 1), (1, 0)];
    assert_eq!(
        moved.stored(0, &records, 3).delivered(0, &records, 3).violations().0,
        [ViolationKind::Reorder]
    );
}

#[test]
fn a_stuck_last_stable_offset_is_found() {
    let mut history = HistoryBuilder::new();
    history.begin().send(0, (0, 0)).commit().begin().send(0, (2, 1)).end(false, Outcome::Ok(()));
    history.stored(0, &[(0, 0), (2, 1)], 4).delivered(0, &[(0, 0)], 2);
    let (kinds, text) = history.violations();
    assert_eq!(kinds, [ViolationKind::StuckStableOffset]);
    assert!(text.starts_with("t-0@2: ") && text.ends_with("producer 0's 1 at 2"), "{text}");
}

/// Five payments in partition 0; their results go to partition 1, in two transactions with these offsets.
fn processed(first: (u64, u64), second: (u64, u64), fetched: Option<u64>) -> (Vec<ViolationKind>, String) {
    let mut history = HistoryBuilder::new();
    let payments = [0, 1, 2, 3, 4].map(|at| (at, at));
    history.begin();
    payments.iter().for_each(|payment| _ = history.send(0, *payment));
    history.commit();
    history.begin().send(1, (0, 0)).offsets(first.0, first.1).commit();
    history.begin().send(1, (2, 1)).offsets(second.0, second.1).commit();
    history.stored(0, &payments, 6).delivered(0, &payments, 6);
    history.stored(1, &[(0, 0), (2, 1)], 4).delivered(1, &[(0, 0), (2, 1)], 4);
    history.fetch_offset(fetched).violations()
}

#[test]
fn each_record_has_its_result_in_one_transaction_with_the_offset() {
    assert_eq!(processed((0, 2), (2, 5), Some(5)).0, []);
    let (kinds, text) = processed((0, 3), (2, 5), Some(5));
    assert_eq!(kinds, [ViolationKind::ResultsWithoutOffsets]);
    assert!(
        text.contains("the records from 0 to 2, but producer 0's transaction has those from 2 on"),
        "{text}"
    );
    let (kinds, text) = processed((0, 2), (3, 5), Some(5));
    assert_eq!(kinds, [ViolationKind::OffsetsWithoutResults]);
    assert!(text.contains("the results of the records from 2 to 2"), "{text}");
    for fetched in [None, Some(2)] {
        assert_eq!(processed((0, 2), (2, 5), fetched).0, [ViolationKind::ResultsWithoutOffsets]);
    }
    let (kinds, text) = processed((0, 2), (2, 4), Some(5));
    assert_eq!(kinds, [ViolationKind::OffsetsWithoutResults]);
    assert!(text.starts_with("group g, t-0: ") && text.ends_with("fetched the committed offset 5"), "{text}");
}

#[test]
fn offsets_of_aborted_transactions_do_not_count() {
    let mut history = HistoryBuilder::new();
    history.begin().send(0, (0, 0)).commit();
    history.begin().send(1, (0, 0)).offsets(0, 1).end(false, Outcome::Ok(()));
    history.stored(0, &[(0, 0)], 2).delivered(0, &[(0, 0)], 2).stored(1, &[(0, 0)], 2).delivered(1, &[], 2);
    let events = history.events.clone();
    assert_eq!(history.fetch_offset(None).violations().0, []);
    let mut history = HistoryBuilder { events, millis: 100 };
    assert_eq!(history.fetch_offset(Some(1)).violations().0, [ViolationKind::OffsetsWithoutResults]);
}

#[test]
fn events_outside_a_transaction_are_malformed() {
    assert_eq!(
        HistoryBuilder::new().send(0, (0, 0)).stored(0, &[(0, 0)], 1).violations().0,
        [ViolationKind::Malformed]
    );
    assert_eq!(HistoryBuilder::new().commit().violations().0, [ViolationKind::Malformed]);
}
