//! Records what the clients of a cluster did and saw, and checks it against the guarantees.
//!
//! Chaos runs and simulations record a history: operations with their times and outcomes, the records that
//! were read, and the faults. The checker reads it in linear time and finds lost, duplicated, reordered,
//! phantom and corrupt records, lost commits and skipped records of groups, and torn transactions. The crate
//! has no client, network, runtime or clock: callers supply all times.
//!
//! | module | contents |
//! |---|---|
//! | [`event`] | the events of a history |
//! | [`payload`] | the self-describing value of a checked record |
//! | [`keys`] | keys and tombstones for compacted topics |
//! | [`recorder`] | recording from many threads |
//! | [`mod@format`] | the file format |
//! | [`check`] | the checker and its verdict |
//! | [`queue`] | the history of a partition in a share group, which stays in memory, and its checker |
//! | [`combined`] | the same for a topic that combines features, and the list of those features |
//! | [`replicas`] | comparing the replicas on disk after a run |
//! | [`report`] | the verdict as text |
//! | [`generate`] | valid and broken histories from a seed, to test the checker |
//!
//! To record: [`Recorder::create`]; declare clients and partitions; produce the records from
//! [`event::PartitionIdentity::contents`] (`producer` is the declared reference); record an [`event::Produce`] for each
//! outcome, an [`event::Poll`] for each fetch response, and an [`event::Assign`] for each assignment or seek.
//! For consumer groups, declare each [`event::Member`] and record each [`event::Commit`] and
//! [`event::FetchedCommit`]. Record when faults begin and end. Once the load has stopped and every outcome is
//! recorded, read all partitions from their log start with [`event::Reading::Final`], then call
//! [`Recorder::finish`] and [`check_file`].
//!
//! Transactional producers also record [`event::TransactionBegins`] and [`event::TransactionEnds`] around
//! what they send, and an [`event::SentOffset`] for each offset of a group. Their partitions are read twice
//! in the end: all records, and the committed ones ([`event::Role::CommittedConsumer`]), after which the
//! offsets of such groups are fetched once more.

pub mod check;
pub mod combined;
pub mod event;
pub mod format;
pub mod generate;
pub mod keys;
pub mod payload;
pub mod queue;
pub mod recorder;
mod refs;
pub mod replicas;
pub mod report;

pub use check::{Checker, Judgement, Options, Verdict, ViolationKind, check_events, check_file};
pub use event::{At, Event};
pub use payload::Payload;
pub use recorder::Recorder;
