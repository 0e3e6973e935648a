//! Tiered storage: moves old records of the partitions held here to the remote store. Reads are in `requests/remote.rs`.
//!
//! | module | contents |
//! |---|---|
//! | `tasks` | gives each replica of a tiered topic a task |
//! | `replica` | what such a task works with |
//! | `leader`, `upload` | keeps the manifest: uploads, retention, deletions |
//! | `repair` | uploads again what the store has lost |
//! | `follower` | reads the manifest before the replica deletes what its leader has deleted |
//! | `upkeep` | the objects of deleted topics, and the cache's disk space |
//! | `status` | metrics and warnings |

mod follower;
mod leader;
mod repair;
mod replica;
pub mod status;
pub mod tasks;
pub mod upkeep;
mod upload;
