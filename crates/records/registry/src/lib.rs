//! The schema registry's subjects, versions and ids as a pure state machine.
//!
//! A [`Registry`] changes only by applying the records of `_schemas`, which have Confluent's format. A decision
//! reads a registry and returns the records to append. The caller must make one decision at a time, on a
//! registry that has applied the whole log. This crate never parses a schema.
//!
//! | module | contents |
//! |---|---|
//! | `store` | the interface between the HTTP API and the broker |
//! | `decide` | registration, deletion, configs and modes, export and merge |
//! | `state` | the registry, its indexes and its queries; applying records |
//! | `replay` | applies a log by its offsets, and collects warnings about other registries' records |
//! | `record` | the keys and values of `_schemas` |
//! | `schema`, `contract` | a schema and its identity; its metadata and rules |
//! | `config`, `subject`, `error` | configs and modes; names with contexts; Confluent's error codes |

mod config;
mod contract;
mod decide;
mod error;
mod record;
mod replay;
mod schema;
mod state;
mod store;
mod subject;
#[cfg(test)]
mod tests;

pub use config::{CompatibilityLevel, Config, Mode};
pub use contract::{Contract, Metadata, RuleSet};
pub use decide::{Change, Deletion, Registration};
pub use error::{Error, ErrorCode};
pub use record::{Record, RecordError};
pub use replay::{Replay, Warning};
pub use schema::{Fingerprints, Reference, Schema, SchemaType};
pub use state::{Counts, Dependency, Registry, Version, VersionSelector, Visibility};
pub use store::{Plan, Planner, Store};
pub use subject::{DEFAULT_CONTEXT, Subject};

/// The fewest ids that are skipped after a restore or a failover, because the source may have assigned them.
pub const ID_SKIP: u32 = 100_000;

/// The limit for a record's key and value together, which fits the default `max.message.bytes`.
pub const RECORD_BYTES_MAX: usize = 1_000_000;

/// The highest id and version. Clients store them in signed 32-bit integers.
pub const NUMBER_MAX: u32 = i32::MAX.unsigned_abs();
