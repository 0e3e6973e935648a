//! The services that a broker runs on top of its partitions, independent of the client protocol.
//!
//! | module | contents |
//! |---|---|
//! | `supervisor` | starts and stops per-partition tasks |
//! | [`coordinators`] | what all kinds of coordinators have in common |
//! | [`groups`] | the consumer groups that this broker coordinates |
//! | [`idempotent_append`] | appends the broker's own batches to any partition |
//! | [`queues`] | the partitions that this broker leads, as share groups read them |
//! | [`transactions`] | the transactions that this broker coordinates, and their end markers |
//! | [`services`] | the state and the coordinators, for both protocols |
//! | [`limits`], [`limit_usage`] | the limits that a cluster's history can fill, and how full they are |
//! | [`partition_growth`] | adds partitions unless unfinished records depend on where their keys are |
//! | [`compaction`] | log compaction |
//! | `backup` | exports for backups, and imports for restores |
//! | [`mirror`] | copies mirrored partitions from their sources |
//! | [`mirror_control`] | a mirror's topics, configs, groups, status and cutover |
//! | [`schedules`] | scheduled delivery |
//! | [`schema_registry`] | reads and writes the schema registry's topic |
//! | [`tiering`] | uploads to tiered storage, and remote retention |

pub mod backup;
pub mod compaction;
pub mod coordinators;
pub mod groups;
pub mod idempotent_append;
pub mod limit_usage;
pub mod limits;
pub mod mirror;
pub mod mirror_control;
pub mod partition_growth;
pub mod queues;
pub mod schedules;
pub mod schema_registry;
pub mod services;
mod supervisor;
pub mod tiering;
pub mod transactions;
