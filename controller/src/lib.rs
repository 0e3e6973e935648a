//! The controller quorum: decides changes of the cluster's metadata, and commits them.
//!
//! | module | contents |
//! |---|---|
//! | [`decide`] | one pure function for each request: image in, records and response out |
//! | [`placement`], [`reassignment`], [`elections`], [`election_rules`], [`liveness`] | pure parts of decisions |
//! | [`queue`], `writer` | the single writer: proposes rounds of decisions, responds once they are applied |
//! | `active_term` | state of the active controller, for one term |
//! | `session`, `feed`, `feed_snapshot`, `clocks` | brokers: registration, heartbeats, committed metadata, wall clocks |
//! | `maintenance` | fencing, leader rebalancing, unfinished changes of voters |
//! | `healing`, `healing_exchange` | the rounds of self-healing, and their input and status |
//! | `upgrade` | raising the feature level |
//! | `state_machine`, `snapshots` | committed entries become the image, and the image a snapshot |
//! | `raft` | openraft's network, cluster formation, membership, succession of voters, leadership, elections |
//! | `services`, `listener` | gRPC |
//! | [`identity`] | the metadata directory's own id |
//! | `metadata_directory` | opening the metadata directory |
//! | [`controller`], [`handle`], [`options`] | start, metrics, stop |
//!
//! Invariants:
//! - Metadata changes only by a committed entry. The response to a change is sent after it was applied.
//! - An entry names the offset that it follows. One that was decided on an older state is refused by all
//!   nodes alike.
//! - This controller is active only while a quorum responds to it and it has applied all entries before its
//!   term.
//! - A voter is a node with its directory. A node whose disk was wiped is a new member, and does not vote
//!   until it is added, or replaces its former directory.

mod active_term;
mod clocks;
pub mod controller;
pub mod decide;
pub mod election_rules;
pub mod elections;
mod feed;
mod feed_snapshot;
pub mod handle;
mod healing;
mod healing_exchange;
pub mod identity;
mod latency_exchange;
mod listener;
pub mod liveness;
mod maintenance;
mod metadata_directory;
pub mod options;
pub mod placement;
pub mod queue;
mod raft;
pub mod reachability;
pub mod reassignment;
mod services;
mod session;
mod snapshots;
mod state_machine;
mod timing;
mod upgrade;
mod writer;

pub use controller::{Controller, StartFuture};
pub use decide::FirstUser;
pub use handle::{ControllerHandle, ControllerMetrics, QuorumView};
pub use metadata_directory::StartError;
pub use options::{
    ConfiguredVoter, ControllerOptions, ControllerSettings, FatalHook, HealthReportHook, Listen,
};
pub use state_machine::PublishedMetadata;
pub use vltava_raft_store::Position;

/// For fuzzing only: the decoders of messages from other controllers.
#[doc(hidden)]
pub mod probe {
    pub use crate::raft::wire::decode_any as decode_raft_bodies;
}
