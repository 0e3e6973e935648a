//! The types of requests to the transactional ids of a partition.

use vltava_coordinator::transactions::{Context, Output, Producer, Transactions};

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
}
