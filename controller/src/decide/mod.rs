//! The decisions of the active controller: one pure function for each request.
//!
//! A decision reads a [`View`] and returns metadata records, with the response that is true once they are
//! applied; or a [`Refusal`], and then nothing changes. Decisions know no Raft, no sessions' streams, no
//! clock.
//!
//! Several requests are decided in one round: each decision's records are applied to a working image (cheap,
//! images share unchanged parts) before the next is decided on it. So `metadata_offset` in a response is
//! exact.
//!
//! # Large decisions
//! A decision may have more records than one entry of the Raft log should hold. [`entries`] splits them where
//! each prefix is a legal state from which a later controller can continue. Every decision orders its records
//! for that:
//! - a topic's partitions come before its own record, and are invisible until then; its configs come with it;
//! - a broker's partitions move away before it is recorded as fenced, shutting down, removed, or under a new
//!   epoch: if the rest is never written, its session expires again, or its heartbeat repeats the request,
//!   and the rest is decided again;
//! - a broker becomes active before it is elected: [`activate`] finds leaderless partitions that it could
//!   lead;
//! - ELRs shrink before a smaller `min.insync.replicas` is recorded;
//! - manifests come before the remote store that has them, and before the leader epoch that acts on them;
//! - a topic's mirror state comes before the leader epochs that it raises, and a mirror excludes a name for as
//!   long as its topic is deleted;
//! - the login secret comes before the first user.

mod access_rules;
mod delivery_rules;
mod entries;
mod isr_removal;
mod mirror_rules;
mod rack_rules;
mod tiering_rules;
mod topic_rules;
mod view;

pub mod activate;
pub mod allocate_producer_ids;
pub mod alter_configs;
pub mod alter_partitions;
pub mod alter_quotas;
pub mod alter_users;
pub mod approve_healing;
pub mod assign_directories;
pub mod bootstrap;
pub mod change_mirror;
pub mod create_acls;
pub mod create_internal_topic;
pub mod create_partitions;
pub mod create_topics;
mod dead_letter_rules;
pub mod delete_acls;
pub mod delete_topics;
pub mod elect_leaders;
pub mod expire_deleted_topics;
pub mod failed_directories;
pub mod fence_broker;
pub mod finalize_upgrade;
pub mod grow_replicas;
pub mod heal;
pub mod heartbeat;
pub mod invariants;
pub mod list_reassignments;
pub mod move_directories;
mod older_metadata;
pub mod purge_topic;
pub mod reassign_partitions;
pub mod rebalance_leaders;
pub(crate) mod record_evidence;
pub mod record_manifest;
pub mod record_store;
pub mod register_broker;
pub mod report_replicas;
pub(crate) mod retire_voters;
mod schema_topic_rules;
pub mod shut_down_broker;
mod takeover;
pub mod undelete_topic;
pub mod unfence_broker;
pub mod unreachable_leaders;
pub mod unregister_broker;
pub mod upgrade_data;

pub use bootstrap::FirstUser;
pub use entries::{MAX_ENTRY_BYTES, entries};
pub use view::{Settings, View};
/// Why a request was refused. Nothing changed.
pub use vltava_model::Refusal;

use vltava_model::MetadataOffset;
use vltava_proto::v1::MetadataRecord;

#[derive(Clone, PartialEq, Debug)]
pub struct Decision<T> {
    /// The records to commit; none when nothing changes.
    pub records: Vec<MetadataRecord>,
    /// The response to send once they are applied.
    pub response: T,
}

impl<T> Decision<T> {
    /// A decision that changes nothing.
    pub fn unchanged(response: T) -> Self {
        Self { records: Vec::new(), response }
    }

    /// The metadata offset from which the decision is visible.
    pub fn offset_after(&self, view: &View) -> MetadataOffset {
        offset_after(view, self.records.len())
    }
}

/// The metadata offset after that many records more.
pub(crate) fn offset_after(view: &View, records: usize) -> MetadataOffset {
    MetadataOffset::new(view.image.offset().get() + records as u64)
}

#[cfg(test)]
mod tests;
