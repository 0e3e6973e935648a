//! Tiered storage: moves old records of the partitions held here to the remote store. Reads are in `requests/remote.rs`.
//!
//! | module | contents |
//! |---|---|
//! | `decide` | the decisions on retention and on the store's identity, without I/O |
//! | `tasks` | gives each replica of a tiered topic a task |
//! | `replica` | what such a task works with |
//! | `leader`, `upload` | keeps the manifest: uploads, retention, deletions |
//! | `takeover` | verifies a partition's manifests for a new leader, and records each new one in the metadata |
//! | `identity` | checks that the configured store is the cluster's own |
//! | `claim` | records a store at its first use |
//! | `survey`, `local_tiers` | compare the store with the metadata and with the logs of all leaders |
//! | `unknown_logs` | topics and partitions that only the store knows |
//! | `admin`, `service` | `vltava store check`, `adopt` and `recover`; their gRPC service |
//! | `error` | why the store can't be used, with remedies |
//! | `repair` | uploads again what the store has lost |
//! | `follower` | reads the manifest before the replica deletes what its leader has deleted |
//! | `upkeep` | the objects of deleted topics, and the cache's disk space |
//! | `status` | metrics and warnings |

pub mod admin;
mod claim;
mod decide;
pub mod error;
mod follower;
pub mod identity;
mod leader;
pub mod local_tiers;
mod repair;
mod replica;
pub mod service;
pub mod status;
mod survey;
mod takeover;
pub mod tasks;
mod unknown_logs;
pub mod upkeep;
mod upload;
