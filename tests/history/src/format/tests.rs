//! The format: round trips, torn ends, damage.

use vltava_model::{NodeId, Offset, PartitionIndex, TopicId};

use super::*;
use crate::event::*;
use crate::payload::Payload;

/// One event of every kind.
fn events() -> Vec<Event> {
    let payload = Payload {
        run: RunId::new(u64::MAX),
        producer: ClientRef::new(7),
        seq: u64::MAX,
        topic: TopicId::new(u128::MAX),
        partition: PartitionIndex::new(u32::MAX),
    };
    let alien = |alien| PolledRecords::Invalid { offset: Offset::new(900), alien: Box::new(alien) };
    let seen = vec![
        PolledRecords::Records {
            offset: Offset::new(5),
            producer: ClientRef::new(0),
            seq: 300,
            count: 70_000,
        },
        alien(InvalidRecord::Corrupt("checksum ä".to_owned())),
        alien(InvalidRecord::Misplaced(payload)),
        alien(InvalidRecord::Foreign(payload)),
    ];
    let poll = Poll {
        consumer: ClientRef::new(1),
        partition: PartitionRef::new(0),
        reading: Reading::Final,
        invoked: At::nanos(3),
        completed: At::nanos(2_000),
        high_watermark: Some(Offset::new(u64::MAX)),
        log_start: None,
        seen,
    };
    let produce = |outcome| Produce {
        producer: ClientRef::new(0),
        partition: PartitionRef::new(0),
        seq: 1,
        count: 3,
        acks: Acks::All,
        invoked: At::nanos(9_000_000_000),
        completed: At::nanos(8_999_999_999),
        outcome,
    };
    let admin = |action| Admin {
        client: ClientRef::new(2),
        action,
        invoked: At::nanos(1),
        completed: At::nanos(1),
        outcome: Outcome::Unknown("timed out".to_owned()),
    };
    let commit = |outcome| Commit {
        consumer: ClientRef::new(2),
        partition: PartitionRef::new(0),
        offset: Offset::new(u64::MAX),
        invoked: At::nanos(2),
        completed: At::nanos(u64::MAX),
        outcome,
    };
    let mut all = vec![
        Event::Begin(Begin {
            run: RunId::new(1),
            seed: 2,
            title: "a title".to_owned(),
            version: "0.1".to_owned(),
            started_unix_ms: 4,
        }),
        Event::Partition(Partition {
            partition: PartitionRef::new(0),
            topic: TopicId::new(5),
            name: "orders".to_owned(),
            index: PartitionIndex::new(1),
            retention: Retention::Recent,
        }),
        Event::Poll(poll.clone()),
        Event::Poll(Poll { seen: Vec::new(), reading: Reading::DuringLoad, ..poll }),
        Event::Produce(produce(Outcome::Ok(Some(Offset::new(8))))),
        Event::Produce(produce(Outcome::Ok(None))),
        Event::Produce(produce(Outcome::Failed("refused".to_owned()))),
        Event::Produce(produce(Outcome::Unknown(String::new()))),
        Event::Assign(Assign {
            consumer: ClientRef::new(1),
            partition: PartitionRef::new(0),
            from: Some(Offset::ZERO),
            at: At::nanos(u64::MAX),
        }),
        Event::Member(Member { client: ClientRef::new(2), group: "billing".to_owned() }),
        Event::Commit(commit(Outcome::Ok(()))),
        Event::Commit(commit(Outcome::Failed("fenced".to_owned()))),
        Event::FetchedCommit(FetchedCommit {
            consumer: ClientRef::new(2),
            partition: PartitionRef::new(0),
            offset: Some(Offset::new(3)),
            invoked: At::nanos(4),
            completed: At::nanos(6),
        }),
        Event::TransactionBegins(TransactionBegins { producer: ClientRef::new(4), at: At::nanos(7) }),
        Event::SentOffset(SentOffset {
            producer: ClientRef::new(4),
            consumer: ClientRef::new(5),
            partition: PartitionRef::new(0),
            from: Offset::new(3),
            to: Offset::new(u64::MAX),
            invoked: At::nanos(8),
            completed: At::nanos(9),
            outcome: Outcome::Failed("fenced".to_owned()),
        }),
        Event::TransactionEnds(TransactionEnds {
            producer: ClientRef::new(4),
            commits: true,
            invoked: At::nanos(10),
            completed: At::nanos(12),
            outcome: Outcome::Unknown("no response".to_owned()),
        }),
        Event::Admin(admin(Action::CreateTopic { name: "orders".to_owned(), partitions: 3 })),
        Event::Admin(admin(Action::DeleteTopic { topic: TopicId::new(5) })),
        Event::Admin(admin(Action::DeleteRecords {
            partition: PartitionRef::new(0),
            before: Offset::new(1),
        })),
        Event::Admin(admin(Action::Other("alter".to_owned()))),
        Event::FaultBegins(FaultBegins {
            fault: FaultRef::new(0),
            kind: "kill".to_owned(),
            nodes: vec![NodeId::new(3), NodeId::new(1)],
            detail: String::new(),
            leads: vec![PartitionRef::new(0)],
            at: At::nanos(0),
        }),
        Event::FaultEnds(FaultEnds { fault: FaultRef::new(0), at: At::nanos(1 << 63) }),
    ];
    let producers = [Role::IdempotentProducer, Role::PlainProducer, Role::TransactionalProducer];
    let others = [Role::Consumer, Role::CommittedConsumer, Role::Administrator];
    for (at, role) in producers.into_iter().chain(others).enumerate() {
        let client = ClientRef::new(u32::try_from(at).unwrap());
        all.push(Event::Client(Client { client, name: format!("client {at}"), role }));
    }
    all.push(Event::End { at: At::nanos(5) });
    all
}

fn written(events: &[Event]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new()).unwrap();
    events.iter().for_each(|event| writer.append(event).unwrap());
    writer.finish().unwrap()
}

fn read(bytes: &[u8]) -> (Vec<Event>, Option<FileEnd>, Option<ReadError>) {
    let mut reader = Reader::new(bytes).unwrap();
    let mut events = Vec::new();
    let mut failed = None;
    for event in reader.by_ref() {
        match event {
            Ok(event) => events.push(event),
            Err(error) => failed = Some(error),
        }
    }
    assert!(reader.next().is_none());
    (events, reader.ended(), failed)
}

#[test]
fn every_event_round_trips() {
    let events = events();
    let (back, ended, failed) = read(&written(&events));
    assert_eq!(back, events);
    assert!(failed.is_none());
    assert_eq!(ended, Some(FileEnd::Whole));
}

#[test]
fn events_larger_than_a_frame_round_trip() {
    let Event::Poll(mut poll) = events().swap_remove(2) else { unreachable!("the third event is a poll") };
    poll.seen = (0..5000u64)
        .map(|at| PolledRecords::Invalid {
            offset: Offset::new(at),
            alien: Box::new(InvalidRecord::Corrupt("x".repeat(500))),
        })
        .collect();
    let events = vec![Event::Poll(poll); 3];
    let (back, ended, failed) = read(&written(&events));
    assert!(failed.is_none() && back == events);
    assert_eq!(ended, Some(FileEnd::Whole));
}

#[test]
fn empty_and_overflowing_ranges_are_rejected() {
    let Event::Produce(produce) = events().swap_remove(4) else {
        unreachable!("the fifth event is a produce")
    };
    for invalid in [
        Produce { count: 0, ..produce.clone() },
        Produce { seq: u64::MAX, ..produce.clone() },
        Produce { outcome: Outcome::Ok(Some(Offset::new(u64::MAX))), ..produce },
    ] {
        let (back, _, failed) = read(&written(&[Event::Produce(invalid)]));
        assert!(back.is_empty() && matches!(failed, Some(ReadError::Damaged { .. })), "{failed:?}");
    }
}

#[test]
fn a_torn_file_loses_only_its_last_frame() {
    let mut writer = Writer::new(Vec::new()).unwrap();
    let events = events();
    writer.append(&events[0]).unwrap();
    writer.flush().unwrap();
    let first = written(&events[..1]).len();
    for event in &events[1..] {
        writer.append(event).unwrap();
    }
    let whole = writer.finish().unwrap();
    for length in first + 1..whole.len() {
        let (back, ended, failed) = read(&whole[..length]);
        assert_eq!((back.len(), ended, failed.is_none()), (1, Some(FileEnd::Torn), true), "cut at {length}");
    }
    let (back, ended, _) = read(&whole[..first]);
    assert_eq!((back.len(), ended), (1, Some(FileEnd::Whole)));
    // A power cut leaves zeros where the file had grown already.
    for zeros in [1, 8, 100, 2_000_000] {
        let (back, ended, failed) = read(&[&whole[..first], &vec![0; zeros]].concat());
        assert_eq!((back.len(), ended, failed.is_none()), (1, Some(FileEnd::Torn), true), "{zeros} zeros");
    }
}

#[test]
fn damage_before_the_last_frame_is_an_error() {
    let mut writer = Writer::new(Vec::new()).unwrap();
    for event in events() {
        writer.append(&event).unwrap();
        writer.flush().unwrap();
    }
    let whole = writer.finish().unwrap();
    let mut damaged = whole.clone();
    damaged[MAGIC.len() + 10] ^= 1;
    let (back, ended, failed) = read(&damaged);
    assert!(back.is_empty() && ended.is_none());
    assert!(matches!(failed, Some(ReadError::Damaged { at: 8, .. })), "{failed:?}");
    assert!(matches!(Reader::new(&b"VLTHIST0"[..]), Err(ReadError::NotAHistory)));
    assert!(matches!(Reader::new(&b"VLT"[..]), Err(ReadError::NotAHistory)));
}
