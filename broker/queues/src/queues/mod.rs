//! Share groups at the leaders of their partitions. A *queue* is one partition in one share group: it is open while
//! members fetch from it, and keeps its state at the group's coordinator.
//!
//! | module | contents |
//! |---|---|
//! | [`session`] | the partitions of one member on this broker: its fetches and acknowledgements |
//! | `session_partitions` | which partitions of a session a fetch can skip |
//! | [`delivery`] | reads the records that a member can get, and acquires them |
//! | `current_batch` | keeps a large batch unpacked while it is delivered in small pieces |
//! | `trim` | removes the records that a member has not acquired from its batches |
//! | [`downloads`] | the reads of a fetch that wait for the remote store |
//! | [`expiry`] | whether a record's time to live is over |
//! | [`host`] | the task of a queue: loads and stores its state, runs its timers |
//! | [`dead_letters`] | writes, lists and redrives dead letters |
//! | [`status`] | what the queues of a group hold, on all brokers |
//! | [`metrics`] | what open queues hold and have done |
//! | [`registry`] | all open queues |
//! | [`queue`] | the state machine of one queue, as requests and its task share it |

mod current_batch;
pub mod dead_letters;
pub mod delivery;
pub mod downloads;
pub mod expiry;
pub mod host;
pub mod metrics;
pub mod queue;
pub mod registry;
pub mod session;
mod session_partitions;
pub mod status;
mod trim;

pub use registry::Queues;
