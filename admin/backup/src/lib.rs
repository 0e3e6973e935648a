//! Backups of a running cluster, in the format of tiered storage: `docs/operating/backups.md`, `docs/reference/formats.md`. All of it runs
//! in the command's process, which is a client of the cluster and of the store.
//!
//! | module | contents |
//! |---|---|
//! | [`create`] | copies what earlier backups lack, then writes a catalog |
//! | [`restore`] | fills a cluster from a backup, or from the remote store of a lost cluster |
//! | [`verify`], [`prune`] | read all of a backup; delete old ones |
//! | [`backup`] | finds and opens backups |
//! | `lock` | keeps `prune` from deleting what `create` relies on |
//! | `positions` | compares the positions of groups from different times |
//! | `schemas` | exports and merges the built-in schema registry |
//! | [`surplus_schemas`] | reads the schemas that only a former primary has |
//! | `job` | retries, the rate limit and progress of one command |

pub mod backup;
pub mod create;
mod error;
mod job;
mod lock;
mod positions;
pub mod prune;
pub mod restore;
mod schemas;
pub mod surplus_schemas;
#[cfg(test)]
mod tests;
pub mod verify;

pub use error::BackupError;
pub use job::{Job, Progress};
