//! The types of requests to the transactional ids of a partition.

use std::collections::BTreeMap;

use vltava_coordinator::transactions::{Add, Context, Output, Producer, Transactions};
use vltava_coordinator::{Token, TransactionalId};

use crate::coordinators::job::{self, PendingReplies, StateMachine};

impl StateMachine for Transactions {
    type Turn<'a> = Turn<'a>;
}

pub type Job = job::Job<Transactions>;

/// What a request can access during its turn.
pub struct Turn<'a> {
    pub transactions: &'a mut Transactions,
    /// The time, and the source of producer ids.
    pub context: Context<'a>,
    /// Responses, and records to store.
    pub output: &'a mut Output,
    /// Requests whose response is delayed.
    pub waiting: &'a mut PendingReplies<Producer>,
    /// What to announce to leaders when the request with this token succeeds.
    pub announcements: &'a mut BTreeMap<Token, Announcement>,
}

/// Partitions that a producer adds to its transaction before it writes to them.
pub struct Announcement {
    pub id: TransactionalId,
    pub add: Add,
}
