//! Replication of one partition as a pure state machine.
//!
//! [`Partition::step`] takes an [`Event`], the time and the [`DiskLatencies`] of the disks, and returns [`Effect`]s, which its caller must run.
//! It does no I/O, reads no clock and draws no random number, so the same events give the same effects.
//!
//! | module | contents |
//! |---|---|
//! | `machine` | [`Partition`]: dispatches each event to the current role; metadata, storage failure |
//! | `view` | queries |
//! | `leader` | batches, followers, the high watermark, acknowledgements |
//! | `divergence` | the offset at which a follower's log diverges from the leader's |
//! | `handover` | a leader yields to a follower whose log extends its own |
//! | `remote` | a follower as its leader sees it |
//! | `stall_detector` | detection of stalled replicas |
//! | `latency` | which replicas are slower than their peers, and how long a stall may take |
//! | `membership` | which replicas should be in the ISR |
//! | `isr` | the committed ISR and the one change that may be pending |
//! | `follower` | truncation to the point of divergence, then appends from the leader |
//! | `offsets` | the offsets of one log and their order |
//! | `ack_queue` | requests that wait for an offset |
//! | `tombstones` | which tombstones no replica needs any more; separate from the state machine |
//! | `event`, `effect` | input and output |
//!
//! # Duties of the caller
//! - One owner steps a partition. It runs all effects of a step in order before the next step.
//! - An append, truncation or log start that fails is followed by [`Event::StorageFailed`], or by
//!   [`Event::LogReopened`] if the disk is merely full. The step's remaining effects are skipped, and its
//!   acknowledgements become KAFKA_STORAGE_ERROR. Replacing the state machine instead would lose the pending
//!   ISR change.
//! - When a group of appends, truncations and log starts is submitted to the disk, the caller takes
//!   [`Partition::log_position`] and passes it back in [`Event::Durable`] once the group is on stable
//!   storage. Groups become durable in order.
//! - Metadata arrives in the order of the metadata log, and is never older than any that this broker has
//!   acted on.
//! - Messages of one stream arrive in order. Streams may break; [`Event::StreamLost`] and
//!   [`Event::FollowerGone`] then follow, however late. Messages of one stream may still arrive while the
//!   next one is open.
//! - [`Event::Tick`] arrives at [`Partition::next_tick`], or a little later.

mod ack_queue;
mod context;
mod divergence;
mod effect;
mod event;
mod follower;
mod handover;
mod isr;
mod latency;
mod leader;
mod machine;
mod membership;
mod offsets;
mod remote;
mod stall_detector;
mod tombstones;
mod view;

#[cfg(test)]
mod tests;

pub use effect::{AckOffsets, Alarm, DivergenceAction, Effect, ReplicaRole, SubscribeReply};
pub use event::{
    Acks, AppendStatus, Assignment, AwaitCommitted, Durability, Event, FollowerProgress, FollowerSubscribe,
    FollowerSuspended, IsrOutcome, LeaderData, LeaderRecovery, LocalLog, PartitionSettings, PartitionState,
    Produce, ProposalId, ReplicaIdentity, RequestToken, StreamNumber, UncleanElection,
};
pub use handover::RECENT_EPOCHS_MAX;
pub use latency::{DiskLatencies, DiskProgress};
pub use machine::Partition;
pub use offsets::{LogPosition, Offsets, StoredWatermark};
pub use tombstones::{CompactedReplica, TombstoneSurvey};
pub use view::FollowerView;
pub use vltava_model::Time;
