//! Coordinators: this broker runs one for each partition of an internal topic that it leads. Each stores its
//! state only in that partition.
//!
//! | module | contents |
//! |---|---|
//! | [`topic`] | internal topics: creation, replicas, the partition of each id |
//! | [`hosts`] | starts and stops coordinators as leadership changes |
//! | [`host`] | what each kind of coordinator implements |
//! | `life_cycle` | loads, serves and reloads one coordinator |
//! | `write_loop` | runs requests, appends their records, and responds or rolls back |
//! | [`job`] | a request to a coordinator, and its response |
//! | [`listing`] | lists the contents of all coordinators of the cluster |
//! | [`log`] | reads and appends the records of a coordinator's partition |
//!
//! Independent of what is coordinated: [`groups`](crate::groups), [`transactions`](crate::transactions).

pub mod host;
pub mod hosts;
pub mod job;
mod life_cycle;
pub mod listing;
pub mod log;
pub mod topic;
mod write_loop;
