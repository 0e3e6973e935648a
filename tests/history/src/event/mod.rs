//! The events of a history: declarations, client operations with their outcomes, and faults.
//!
//! Events are recorded in order of completion; concurrent ones may be in either order.

mod transactions;

use vltava_model::{NodeId, Offset, PartitionIndex, TopicId};

use crate::payload::Payload;

pub use crate::refs::*;
pub use transactions::*;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Begin {
    /// Identifies the run in every payload.
    pub run: RunId,
    pub seed: u64,
    /// A description of the run, for the report.
    pub title: String,
    /// The version under test.
    pub version: String,
    /// The start, in milliseconds since 1970; 0 in simulations.
    pub started_unix_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// A retried record must appear once and in order.
    IdempotentProducer,
    /// Its records may be duplicated or reordered.
    PlainProducer,
    /// Writes in transactions, with the guarantees of an idempotent producer.
    TransactionalProducer,
    Consumer,
    /// Reads with `isolation.level=read_committed`: it receives all of a transaction or none of it.
    CommittedConsumer,
    /// Changes topics and configuration.
    Administrator,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Client {
    /// Later events refer to the client by this.
    pub client: ClientRef,
    pub name: String,
    pub role: Role,
}

/// Declares that a client reads as a member of a group from now on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub client: ClientRef,
    pub group: String,
}

/// Which records a partition may legitimately lose.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retention {
    /// Only those that an administrator deletes.
    Everything,
    /// Those below the log start offset that fetch responses report.
    Recent,
    /// Those that compaction removes: see [`crate::keys`].
    Latest,
}

/// Declares a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// Later events refer to the partition by this.
    pub partition: PartitionRef,
    /// Distinguishes a recreated topic from its predecessor.
    pub topic: TopicId,
    pub name: String,
    pub index: PartitionIndex,
    pub retention: Retention,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// No response, so the outcome is unknown.
    None,
    /// `acks=1`, which must be as durable as [`Self::All`].
    Leader,
    /// Acknowledged once every in-sync replica has the record.
    All,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<T> {
    Ok(T),
    /// It did not take effect and never will.
    Failed(String),
    /// It may have taken effect, or may still.
    Unknown(String),
}

/// Records with consecutive sequence numbers that one producer sent to one partition, all with the same
/// outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Produce {
    pub producer: ClientRef,
    pub partition: PartitionRef,
    /// The first record's sequence number.
    pub seq: u64,
    /// At least 1.
    pub count: u32,
    pub acks: Acks,
    /// When the first record was passed to the client.
    pub invoked: At,
    /// When the client reported the outcome.
    pub completed: At,
    /// Holds the first record's offset if the response had one; the other records follow without gaps.
    pub outcome: Outcome<Option<Offset>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reading {
    /// During the load.
    DuringLoad,
    /// After the load, to learn the final contents of the log. A response without records, but with a high
    /// watermark and a log start offset, says that everything between them has been read.
    Final,
}

/// One fetch response for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Poll {
    pub consumer: ClientRef,
    pub partition: PartitionRef,
    pub reading: Reading,
    pub invoked: At,
    pub completed: At,
    /// For a `read_committed` consumer, the last stable offset.
    pub high_watermark: Option<Offset>,
    pub log_start: Option<Offset>,
    /// In the order received; may be empty.
    pub seen: Vec<PolledRecords>,
}

/// Records that were read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PolledRecords {
    /// Valid records of one producer, with consecutive offsets and sequence numbers.
    Records {
        /// Of the first record.
        offset: Offset,
        producer: ClientRef,
        /// Of the first record.
        seq: u64,
        /// At least 1.
        count: u32,
    },
    /// A record that no producer sent to this partition.
    Invalid { offset: Offset, alien: Box<InvalidRecord> },
}

/// Why a record does not belong where it was read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InvalidRecord {
    /// Not a valid payload.
    Corrupt(String),
    /// A record of this run that was sent to another topic or partition.
    Misplaced(Payload),
    /// A record of another run.
    Foreign(Payload),
}

/// Identifies the records that belong in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionIdentity {
    pub run: RunId,
    pub topic: TopicId,
    pub index: PartitionIndex,
    pub retention: Retention,
}

impl Poll {
    /// Identifies a record and adds it, merging it with the previous one if they are consecutive.
    pub fn add_record(
        &mut self,
        place: PartitionIdentity,
        offset: Offset,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) {
        let payload = match place.identify(key, value) {
            Ok(payload) => payload,
            Err(alien) => return self.seen.push(PolledRecords::Invalid { offset, alien: Box::new(alien) }),
        };
        let now = (offset.get(), payload.producer, payload.seq);
        if let Some(PolledRecords::Records { offset, producer, seq, count }) = self.seen.last_mut()
            && now == (offset.get() + u64::from(*count), *producer, seq.wrapping_add(u64::from(*count)))
            && *count < u32::MAX
        {
            *count += 1;
            return;
        }
        self.seen.push(PolledRecords::Records {
            offset,
            producer: payload.producer,
            seq: payload.seq,
            count: 1,
        });
    }
}

/// A consumer was assigned a partition or sought in it: its next record need not follow its previous one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assign {
    pub consumer: ClientRef,
    pub partition: PartitionRef,
    /// The new position; `None` if the cluster chooses it (the log end, a group's commit).
    pub from: Option<Offset>,
    pub at: At,
}

/// A member committed its group's offset for a partition, which claims that some member has received all
/// records below it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Commit {
    pub consumer: ClientRef,
    pub partition: PartitionRef,
    /// The next offset to read.
    pub offset: Offset,
    pub invoked: At,
    pub completed: At,
    pub outcome: Outcome<()>,
}

/// A member fetched its group's committed offset of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedCommit {
    pub consumer: ClientRef,
    pub partition: PartitionRef,
    /// The next offset to read; `None` if nothing was committed.
    pub offset: Option<Offset>,
    pub invoked: At,
    pub completed: At,
}

/// An administrator's operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Admin {
    pub client: ClientRef,
    pub action: Action,
    pub invoked: At,
    pub completed: At,
    pub outcome: Outcome<()>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Its partitions are declared once the topic's id is known.
    CreateTopic {
        name: String,
        partitions: u32,
    },
    DeleteTopic {
        topic: TopicId,
    },
    /// Deletes all records below `before`.
    DeleteRecords {
        partition: PartitionRef,
        before: Offset,
    },
    /// Any operation that changes no record.
    Other(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FaultBegins {
    pub fault: FaultRef,
    /// The same short name for all faults of a kind: `kill`, `pause`, `one-way partition`.
    pub kind: String,
    pub nodes: Vec<NodeId>,
    pub detail: String,
    /// The partitions whose leader it hits, if known; their recovery time is measured. Callers list at most
    /// [`Self::LEADS_MAX`].
    pub leads: Vec<PartitionRef>,
    pub at: At,
}

impl FaultBegins {
    pub const LEADS_MAX: usize = 20_000;
}

/// A fault ends, so recovery can begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FaultEnds {
    pub fault: FaultRef,
    pub at: At,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    Begin(Begin),
    Client(Client),
    Partition(Partition),
    Produce(Produce),
    Poll(Poll),
    Assign(Assign),
    Member(Member),
    Commit(Commit),
    FetchedCommit(FetchedCommit),
    TransactionBegins(TransactionBegins),
    TransactionEnds(TransactionEnds),
    SentOffset(SentOffset),
    Admin(Admin),
    FaultBegins(FaultBegins),
    FaultEnds(FaultEnds),
    /// The recording is complete: it has every operation that was begun.
    End {
        at: At,
    },
}
