//! The types of requests to the groups of a partition.

use vltava_broker_core::requests::markers::MarkerSpec;
use vltava_coordinator::{Context, Coordinator, Output, Reply};
use vltava_model::LeaderEpoch;
use vltava_model::Time;

use crate::coordinators::job::{self, ReplyTo, StateMachine};

pub type Job = job::Job<Coordinator>;

/// Responses that wait for other members.
pub type PendingGroupReplies = job::PendingReplies<Reply>;

impl StateMachine for Coordinator {
    type Turn<'a> = Turn<'a>;
}

/// A transaction coordinator's request to write an end marker.
pub struct MarkerRequest {
    pub end: MarkerSpec,
    /// If set, the marker is refused in any other leader epoch.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Completed once the marker is written and applied.
    pub reply: ReplyTo<()>,
}

/// What a request can access during its turn.
pub struct Turn<'a> {
    pub groups: &'a mut Coordinator,
    pub context: Context<'a>,
    /// Responses, and records to store.
    pub output: &'a mut Output,
    /// Requests whose response is delayed.
    pub waiting: &'a mut PendingGroupReplies,
    /// End markers to append; the groups apply them once the log has them.
    pub markers: &'a mut Vec<MarkerRequest>,
    /// When committed offsets were last reported to retention.
    pub reported_at: &'a mut Time,
}
