//! The protobuf messages that events are stored as, and the conversions in both directions.
//!
//! Fields are numbered in the order in which they are listed. Decoded bytes may be anything, so an event is
//! also validated: the checker relies on ranges of offsets and sequence numbers that are not empty and do not
//! overflow.

use prost::Message;
use vltava_model::{NodeId, Offset, PartitionIndex, TopicId};

use crate::event::{self, Acks, At, ClientRef, FaultRef, PartitionRef, Reading, Retention, Role, RunId};
use crate::payload;

type Result<T> = std::result::Result<T, String>;

/// Appends an event as a length-delimited message.
pub(super) fn encode(event: &event::Event, out: &mut Vec<u8>) {
    Event { kind: event.to_proto() }.encode_length_delimited(out).expect("a vector grows as needed");
}

/// Takes one length-delimited message off the front of `bytes`.
pub(super) fn decode(bytes: &mut impl bytes::Buf) -> Result<event::Event> {
    let message = Event::decode_length_delimited(bytes).map_err(|error| error.to_string())?;
    let event = Proto::from_proto(message.kind)?;
    if is_valid(&event) { Ok(event) } else { Err("a range that is empty or overflows".to_owned()) }
}

fn is_valid(event: &event::Event) -> bool {
    match event {
        event::Event::Produce(produce) => {
            let offset = if let event::Outcome::Ok(offset) = produce.outcome { offset } else { None };
            is_range(produce.seq, produce.count) && is_range(offset.map_or(0, Offset::get), produce.count)
        }
        event::Event::Poll(poll) => poll.seen.iter().all(|seen| match *seen {
            event::PolledRecords::Records { offset, seq, count, .. } => {
                is_range(seq, count) && is_range(offset.get(), count)
            }
            event::PolledRecords::Invalid { offset, .. } => is_range(offset.get(), 1),
        }),
        event::Event::SentOffset(sent) => sent.from <= sent.to,
        _ => true,
    }
}

fn is_range(first: u64, count: u32) -> bool {
    count > 0 && first.checked_add(count.into()).is_some()
}

/// Conversion to and from `P`, the type of the protobuf field that a value is stored in.
trait Proto<P>: Sized {
    fn to_proto(&self) -> P;
    fn from_proto(proto: P) -> Result<Self>;
}

/// Implements [`Proto`] from a pair of conversions.
macro_rules! convert {
    ($($type:ty as $proto:ty: $to:expr, $from:expr;)*) => {$(
        impl Proto<$proto> for $type {
            fn to_proto(&self) -> $proto {
                let to: fn(&Self) -> $proto = $to;
                to(self)
            }

            fn from_proto(proto: $proto) -> Result<Self> {
                let from: fn($proto) -> Option<Self> = $from;
                from(proto).ok_or_else(|| concat!("an invalid ", stringify!($type)).to_owned())
            }
        }
    )*};
}

convert! {
    bool as bool: |flag| *flag, Some;
    u32 as u32: |number| *number, Some;
    u64 as u64: |number| *number, Some;
    String as String: String::clone, Some;
    At as u64: |at| at.get(), |nanos| Some(At::nanos(nanos));
    RunId as u64: |id| id.get(), |id| Some(RunId::new(id));
    Offset as u64: |offset| offset.get(), |offset| Some(Offset::new(offset));
    NodeId as u32: |id| id.get(), |id| Some(NodeId::new(id));
    ClientRef as u32: |id| id.get(), |id| Some(ClientRef::new(id));
    FaultRef as u32: |id| id.get(), |id| Some(FaultRef::new(id));
    PartitionRef as u32: |id| id.get(), |id| Some(PartitionRef::new(id));
    PartitionIndex as u32: |index| index.get(), |index| Some(PartitionIndex::new(index));
    TopicId as Vec<u8>: |id| id.to_bytes().to_vec(), |bytes| TopicId::from_slice(&bytes);
}

/// Stores an enum without fields as the position of its variant. Does not compile if a variant is left out.
macro_rules! enumerations {
    ($($type:ty: $($variant:path),*;)*) => {
        convert! {$(
            $type as u32: |value| match value { $($variant)|* => *value as u32 },
                |number| [$($variant),*].into_iter().find(|variant| *variant as u32 == number);
        )*}
    };
}

enumerations! {
    Acks: Acks::None, Acks::Leader, Acks::All;
    Reading: Reading::DuringLoad, Reading::Final;
    Retention: Retention::Everything, Retention::Recent, Retention::Latest;
    Role: Role::IdempotentProducer, Role::PlainProducer, Role::TransactionalProducer, Role::Consumer,
        Role::CommittedConsumer, Role::Administrator;
}

impl<P, T: Proto<P>> Proto<Option<P>> for Option<T> {
    fn to_proto(&self) -> Option<P> {
        self.as_ref().map(T::to_proto)
    }

    fn from_proto(proto: Option<P>) -> Result<Self> {
        proto.map(T::from_proto).transpose()
    }
}

impl<P, T: Proto<P>> Proto<Vec<P>> for Vec<T> {
    fn to_proto(&self) -> Vec<P> {
        self.iter().map(T::to_proto).collect()
    }

    fn from_proto(proto: Vec<P>) -> Result<Self> {
        proto.into_iter().map(T::from_proto).collect()
    }
}

/// Declares the message for the struct of the same name in a module, and converts field by field.
macro_rules! messages {
    ($($module:ident::$name:ident { $($field:ident: $type:ty [$($encoding:ident),*]),* })*) => {$(
        #[derive(Clone, PartialEq, Message)]
        struct $name {
            $(#[prost($($encoding),*)] $field: $type,)*
        }

        impl Proto<$name> for $module::$name {
            fn to_proto(&self) -> $name {
                $name { $($field: self.$field.to_proto()),* }
            }

            fn from_proto(proto: $name) -> Result<Self> {
                Ok(Self { $($field: Proto::from_proto(proto.$field)?),* })
            }
        }
    )*};
}

messages! {
    event::Begin {
        run: u64 [uint64], seed: u64 [uint64], title: String [string], version: String [string],
        started_unix_ms: u64 [uint64]
    }
    event::Client { client: u32 [uint32], name: String [string], role: u32 [uint32] }
    event::Partition {
        partition: u32 [uint32], topic: Vec<u8> [bytes], name: String [string], index: u32 [uint32],
        retention: u32 [uint32]
    }
    event::Produce {
        producer: u32 [uint32], partition: u32 [uint32], seq: u64 [uint64], count: u32 [uint32],
        acks: u32 [uint32], invoked: u64 [uint64], completed: u64 [uint64],
        outcome: Outcome [message, required]
    }
    event::Poll {
        consumer: u32 [uint32], partition: u32 [uint32], reading: u32 [uint32], invoked: u64 [uint64],
        completed: u64 [uint64], high_watermark: Option<u64> [uint64, optional],
        log_start: Option<u64> [uint64, optional], seen: Vec<Records> [message, repeated]
    }
    event::Assign {
        consumer: u32 [uint32], partition: u32 [uint32], from: Option<u64> [uint64, optional],
        at: u64 [uint64]
    }
    event::Member { client: u32 [uint32], group: String [string] }
    event::Commit {
        consumer: u32 [uint32], partition: u32 [uint32], offset: u64 [uint64], invoked: u64 [uint64],
        completed: u64 [uint64], outcome: Outcome [message, required]
    }
    event::FetchedCommit {
        consumer: u32 [uint32], partition: u32 [uint32], offset: Option<u64> [uint64, optional],
        invoked: u64 [uint64], completed: u64 [uint64]
    }
    event::TransactionBegins { producer: u32 [uint32], at: u64 [uint64] }
    event::TransactionEnds {
        producer: u32 [uint32], commits: bool [bool], invoked: u64 [uint64], completed: u64 [uint64],
        outcome: Outcome [message, required]
    }
    event::SentOffset {
        producer: u32 [uint32], consumer: u32 [uint32], partition: u32 [uint32], from: u64 [uint64],
        to: u64 [uint64], invoked: u64 [uint64], completed: u64 [uint64], outcome: Outcome [message, required]
    }
    event::Admin {
        client: u32 [uint32], action: Action [message, required], invoked: u64 [uint64],
        completed: u64 [uint64], outcome: Outcome [message, required]
    }
    event::FaultBegins {
        fault: u32 [uint32], kind: String [string], nodes: Vec<u32> [uint32, repeated],
        detail: String [string], leads: Vec<u32> [uint32, repeated], at: u64 [uint64]
    }
    event::FaultEnds { fault: u32 [uint32], at: u64 [uint64] }
    payload::Payload {
        run: u64 [uint64], producer: u32 [uint32], seq: u64 [uint64], topic: Vec<u8> [bytes],
        partition: u32 [uint32]
    }
}

#[derive(Clone, PartialEq, Message)]
struct Event {
    #[prost(oneof = "EventKind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16")]
    kind: Option<EventKind>,
}

/// Declares the `oneof` of all events.
macro_rules! events {
    ($($name:ident = $tag:tt),*) => {
        #[derive(Clone, PartialEq, prost::Oneof)]
        enum EventKind {
            $(#[prost(message, tag = $tag)] $name($name),)*
            #[prost(uint64, tag = 16)]
            End(u64),
        }

        impl Proto<Option<EventKind>> for event::Event {
            fn to_proto(&self) -> Option<EventKind> {
                Some(match self {
                    $(Self::$name(event) => EventKind::$name(event.to_proto()),)*
                    Self::End { at } => EventKind::End(at.get()),
                })
            }

            fn from_proto(proto: Option<EventKind>) -> Result<Self> {
                Ok(match proto.ok_or("an unknown kind of event")? {
                    $(EventKind::$name(event) => Self::$name(Proto::from_proto(event)?),)*
                    EventKind::End(nanos) => Self::End { at: At::nanos(nanos) },
                })
            }
        }
    };
}

events! {
    Begin = 1, Client = 2, Partition = 3, Produce = 4, Poll = 5, Assign = 6, Member = 7, Commit = 8,
    FetchedCommit = 9, TransactionBegins = 10, TransactionEnds = 11, SentOffset = 12, Admin = 13,
    FaultBegins = 14, FaultEnds = 15
}

/// A success unless `failed` or `unknown` holds a reason.
#[derive(Clone, PartialEq, Message)]
struct Outcome {
    #[prost(uint64, optional)]
    offset: Option<u64>,
    #[prost(string, optional)]
    failed: Option<String>,
    #[prost(string, optional)]
    unknown: Option<String>,
}

impl Outcome {
    fn new<T>(outcome: &event::Outcome<T>, offset: fn(&T) -> Option<u64>) -> Self {
        match outcome {
            event::Outcome::Ok(value) => Self { offset: offset(value), ..Self::default() },
            event::Outcome::Failed(reason) => Self { failed: Some(reason.clone()), ..Self::default() },
            event::Outcome::Unknown(reason) => Self { unknown: Some(reason.clone()), ..Self::default() },
        }
    }

    fn into_outcome<T>(self, value: fn(Option<u64>) -> T) -> event::Outcome<T> {
        let error = self.failed.map(event::Outcome::Failed).or(self.unknown.map(event::Outcome::Unknown));
        error.unwrap_or(event::Outcome::Ok(value(self.offset)))
    }
}

convert! {
    event::Outcome<()> as Outcome:
        |outcome| Outcome::new(outcome, |()| None), |proto| Some(proto.into_outcome(drop));
    event::Outcome<Option<Offset>> as Outcome:
        |outcome| Outcome::new(outcome, Proto::to_proto),
        |proto| Some(proto.into_outcome(|offset| offset.map(Offset::new)));
}

/// A range of valid records, unless one of the last three fields describes a single invalid one.
#[derive(Clone, PartialEq, Message)]
struct Records {
    #[prost(uint64)]
    offset: u64,
    #[prost(uint32)]
    producer: u32,
    #[prost(uint64)]
    seq: u64,
    #[prost(uint32)]
    count: u32,
    #[prost(string, optional)]
    corrupt: Option<String>,
    #[prost(message, optional)]
    misplaced: Option<Payload>,
    #[prost(message, optional)]
    foreign: Option<Payload>,
}

impl Proto<Records> for event::PolledRecords {
    fn to_proto(&self) -> Records {
        let (Self::Records { offset, .. } | Self::Invalid { offset, .. }) = self;
        let empty = Records { offset: offset.get(), ..Records::default() };
        match self {
            &Self::Records { producer, seq, count, .. } => {
                Records { producer: producer.get(), seq, count, ..empty }
            }
            Self::Invalid { alien, .. } => match &**alien {
                event::InvalidRecord::Corrupt(reason) => Records { corrupt: Some(reason.clone()), ..empty },
                event::InvalidRecord::Misplaced(payload) => {
                    Records { misplaced: Some(payload.to_proto()), ..empty }
                }
                event::InvalidRecord::Foreign(payload) => {
                    Records { foreign: Some(payload.to_proto()), ..empty }
                }
            },
        }
    }

    fn from_proto(proto: Records) -> Result<Self> {
        let offset = Offset::new(proto.offset);
        let alien = match proto {
            Records { corrupt: Some(reason), .. } => event::InvalidRecord::Corrupt(reason),
            Records { misplaced: Some(payload), .. } => {
                event::InvalidRecord::Misplaced(Proto::from_proto(payload)?)
            }
            Records { foreign: Some(payload), .. } => {
                event::InvalidRecord::Foreign(Proto::from_proto(payload)?)
            }
            Records { producer, seq, count, .. } => {
                return Ok(Self::Records { offset, producer: ClientRef::new(producer), seq, count });
            }
        };
        Ok(Self::Invalid { offset, alien: Box::new(alien) })
    }
}

/// The optional field that is set says which action it is.
#[derive(Clone, PartialEq, Message)]
struct Action {
    #[prost(string, optional)]
    create_topic: Option<String>,
    #[prost(uint32)]
    partitions: u32,
    #[prost(bytes, optional)]
    delete_topic: Option<Vec<u8>>,
    #[prost(uint32, optional)]
    delete_records_of: Option<u32>,
    #[prost(uint64)]
    before: u64,
    #[prost(string)]
    other: String,
}

impl Proto<Action> for event::Action {
    fn to_proto(&self) -> Action {
        let empty = Action::default();
        match self {
            Self::CreateTopic { name, partitions } => {
                Action { create_topic: Some(name.clone()), partitions: *partitions, ..empty }
            }
            Self::DeleteTopic { topic } => Action { delete_topic: Some(topic.to_proto()), ..empty },
            Self::DeleteRecords { partition, before } => {
                Action { delete_records_of: Some(partition.get()), before: before.get(), ..empty }
            }
            Self::Other(other) => Action { other: other.clone(), ..empty },
        }
    }

    fn from_proto(proto: Action) -> Result<Self> {
        Ok(match proto {
            Action { create_topic: Some(name), partitions, .. } => Self::CreateTopic { name, partitions },
            Action { delete_topic: Some(topic), .. } => {
                Self::DeleteTopic { topic: Proto::from_proto(topic)? }
            }
            Action { delete_records_of: Some(partition), before, .. } => {
                Self::DeleteRecords { partition: PartitionRef::new(partition), before: Offset::new(before) }
            }
            Action { other, .. } => Self::Other(other),
        })
    }
}
