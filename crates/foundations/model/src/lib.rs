//! Vltava's basic data types: ids and offsets, record batches, configs, and error codes.
//!
//! Does no I/O, reads no clock, and depends on no other crate of the workspace.
//!
//! | module | what |
//! |---|---|
//! | [`access`] | access control lists, credentials of users, quotas |
//! | [`address`] | a host and a port, and how they are written |
//! | [`ids`] | a type for every offset, epoch and identity |
//! | [`batch`] | record batches, byte for byte Kafka's format 2: checked, read, built, compressed |
//! | [`offset_ranges`] | a set of offsets |
//! | [`key_hash`] | which partition a key belongs to |
//! | [`fields`] | a reader of big-endian integers |
//! | [`epochs`] | where each leader epoch begins in a log |
//! | [`configs`] | the configs of topics, brokers and the cluster, and their effective values |
//! | [`racks`] | the minimum ISR across racks, and the preferred racks of leaders |
//! | [`schema_registry`] | the names of the built-in registry, and schema ids in records |
//! | [`seeded`] | known bugs that can be put back in, to see whether the tests find them |
//! | [`branches`], [`thresholds`] | the branches that the simulator must reach, and the sizes that it lowers |
//! | [`level`] | which records, files and messages a cluster's nodes may write |
//! | [`text`] | decoding of text files in UTF-8 or UTF-16 |
//! | [`topic_name`] | which names a topic may have |
//! | [`time`] | monotonic time as an argument |
//! | [`Backoff`] | exponential backoff for retries |
//! | [`durations`], [`timestamps`] | the parsers of durations and of points in time |
//! | [`error`] | every error that a client can see, with what to do about it |
//! | [`refusal`] | a request's error, with details for the client |
//! | [`value_types`] | the types of values in decoded JSON, such as decimals and timestamps |

#![warn(missing_docs)]

pub mod access;
pub mod address;
mod backoff;
pub mod batch;
#[doc(hidden)]
pub mod branches;
pub mod configs;
mod disk_latency;
pub mod durations;
pub mod epochs;
pub mod error;
pub mod fields;
pub mod host_header;
pub mod ids;
pub mod key_hash;
pub mod level;
pub mod locking;
mod mirror_state;
pub mod offset_ranges;
pub mod racks;
pub mod refusal;
pub mod schema_registry;
#[doc(hidden)]
pub mod seeded;
mod send_and_sync;
pub mod store_url;
pub mod text;
pub mod thresholds;
pub mod tier;
pub mod time;
pub mod timestamps;
pub mod topic_name;
pub mod value_types;

#[cfg(test)]
mod testing;

pub use address::Address;
pub use backoff::Backoff;
#[doc(hidden)]
pub use disk_latency::{DiskLatency, FAR_SLOWER};
pub use error::{ErrorClass, ErrorCode};
pub use ids::*;
pub use level::{Level, LevelRange};
pub use mirror_state::MirrorState;
pub use offset_ranges::OffsetRanges;
pub use refusal::{Cause, Refusal};
pub use time::Time;
