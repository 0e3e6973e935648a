//! The history of a queue, which is one partition in one share group: what its members were given, what they
//! acknowledged, and its dead letters.
//!
//! It is apart from the events of a run, which say what the partition holds. Every offset of the partition must
//! have a record, and keep it: no transactions, compaction, retention or unclean elections.

mod check;
#[cfg(test)]
mod tests;

use std::fmt;

use vltava_model::{LeaderEpoch, Offset};

use crate::event::{At, ClientRef, Outcome};

pub use check::{QueueRule, QueueViolation};

/// The configs of a share group that decide what is right.
#[derive(Clone, Copy, Debug)]
pub struct QueueConfig {
    /// `share.delivery.count.limit`.
    pub delivery_limit: u16,
    /// `share.key.order`.
    pub keeps_key_order: bool,
    /// Whether `errors.deadletterqueue.topic.name` is set.
    pub has_dead_letters: bool,
}

#[derive(Clone, Default, Debug)]
pub struct QueueHistory {
    pub deliveries: Vec<Delivery>,
    pub acknowledgements: Vec<Acknowledgement>,
    pub lost_fetches: Vec<LostFetch>,
    /// Read after `start`.
    pub dead_letters: Vec<DeadLetter>,
    /// The group's first unfinished offset, after it was given the time to finish everything.
    pub start: Offset,
    /// The log end, after all producers have ended.
    pub log_end: Offset,
}

/// A member received a record.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub offset: Offset,
    pub key: Option<Vec<u8>>,
    /// The attempt according to the broker, from 1.
    pub count: u16,
    pub member: ClientRef,
    /// The epoch in which the broker led both before and after the fetch, if that is known. Time does not
    /// order deliveries: a former leader may deliver after its successor.
    pub epoch: Option<LeaderEpoch>,
    pub invoked: At,
    pub completed: At,
}

/// The numbers are those of Kafka's protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AcknowledgeType {
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

#[derive(Clone, Debug)]
pub struct Acknowledgement {
    pub offset: Offset,
    pub kind: AcknowledgeType,
    pub member: ClientRef,
    /// That of the delivery which it answers.
    pub epoch: Option<LeaderEpoch>,
    pub invoked: At,
    pub completed: At,
    /// A broker also confirms it for a record that was finished in another way.
    pub outcome: Outcome<()>,
}

/// A fetch without a response. It may have acquired records, or may still: those attempts count, unseen.
#[derive(Clone, Copy, Debug)]
pub struct LostFetch {
    pub invoked: At,
    pub records_max: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeadLetterCause {
    Rejected,
    DeliveryLimit,
}

#[derive(Clone, Copy, Debug)]
pub struct DeadLetter {
    /// Of the record that it is about.
    pub offset: Offset,
    pub count: u16,
    pub cause: DeadLetterCause,
}

fn epoch_text(epoch: Option<LeaderEpoch>) -> String {
    epoch.map_or_else(|| "an unknown epoch".to_owned(), |epoch| format!("epoch {epoch}"))
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, member, epoch, invoked, completed, .. } = self;
        write!(f, "{invoked} to {completed}: attempt {count} of client {member} in {}", epoch_text(*epoch))
    }
}

impl fmt::Display for Acknowledgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, member, invoked, completed, outcome, .. } = self;
        write!(f, "{invoked} to {completed}: {kind:?} by client {member}, {outcome:?}")
    }
}
