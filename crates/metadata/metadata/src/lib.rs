//! The cluster's metadata: records, images and deltas.
//!
//! The controller quorum commits records (`vltava_proto::v1::MetadataRecord`), and every node replays them
//! into the same [`Image`]. Nothing here knows networks, disks, clocks or randomness, or why a record was
//! written.
//!
//! | module | holds |
//! |---|---|
//! | [`image`] | [`Image`]: persistent maps, so a clone is free and a change costs only what it touches |
//! | [`delta`] | [`Delta`]: what a replay changed, with before and after |
//! | [`local`] | [`LocalChanges`]: what a delta means for the replicas of one broker, its only input |
//! | [`snapshot`] | image to records in canonical order, and back |
//! | [`lookup`] | queries on an image, for brokers and the controller |
//! | [`throttle`] | the replication throttle of reassignments |
//! | [`record`] | small constructors of records |
//! | [`access`] | ACLs, users and quotas, between messages and the model |
//! | [`error`] | [`ReplayError`]: why a record can't be applied |
//!
//! # A topic exists from its `TopicRecord` on
//! A topic of many partitions does not fit in one log entry. Its partitions are written first and stay
//! invisible ([`Image::unfinished_topics`]); the `TopicRecord` comes last and makes all of them visible at
//! once. If a controller dies half-way, a `TopicRemovedRecord` removes the leftovers. Partitions that are
//! added to an existing topic become visible one by one, in the order of their numbers.
//!
//! # A topic is live or deleted
//! A deleted topic that can be restored has lost only its name: its partitions are replicated and led as
//! before. Queries see live topics, except those that replication needs, which say so: [`Image::stored_topic`],
//! [`Image::partition`], [`Image::partitions_on`] and the like. *Stored* topics are the live and the deleted ones.

pub mod access;
pub mod delta;
pub mod error;
pub mod image;
pub mod local;
pub mod lookup;
mod racks;
pub mod record;
mod schema_registry;
pub mod snapshot;
pub mod throttle;

pub use delta::{Change, Delta};
pub use error::ReplayError;
pub use image::{
    AccessImage, BrokerImage, BrokerState, ConfigTarget, DamagedReplica, Deletion, Endpoint, FormerName,
    Image, LeaderRecovery, LogTruncation, LogTruncations, METADATA_VERSION, Mirror, MirroredTopic,
    MirrorsImage, MissedRange, MissingDirectory, PartitionImage, RecordedStore, RecordedTier, RemovedTopics,
    TopicImage, stored_epochs_from_proto, stored_epochs_to_proto,
};
pub use local::{ClosedPartition, LocalChanges, LocalPartition};
