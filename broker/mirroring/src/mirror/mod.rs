//! Copies the mirrored partitions that this broker leads from their sources (ADR 43).
//!
//! ```text
//! partition task --lookup--> router    one per mirror: Metadata and ListOffsets
//!        |       --fetch---> fetcher   one per source broker: a fetch session
//!        |       --check---> checker   one per mirror: copies configs before the records that depend on them
//!        +-------append----> shard
//! ```
//! A partition's task drives a [`vltava_mirror::Copier`]. It fetches again while its appends replicate, and after any
//! error it starts over from the local log, which is the only checkpoint.

mod budget;
mod changes;
mod config_checker;
mod config_update;
mod fetcher;
mod interruption;
mod link;
mod local_log;
mod local_tail;
mod log_start_moves;
mod metrics;
mod mirrors;
mod partition;
mod progress;
mod router;
mod tasks;
mod throttle;

pub use changes::change;
pub use config_update::ConfigUpdate;
pub use log_start_moves::LogStartMove;
pub use metrics::samples;
pub use mirrors::Mirrors;
pub use tasks::run;
