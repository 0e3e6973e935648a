//! Plans the automatic repairs of replicas. The replacement of voters is part of the controller's Raft code.
//!
//! [`Healer::plan`] is pure. It plans all remaining work in each round, in order of urgency, but starts only as
//! much as the receiving brokers may copy at once. No plan is stored: moves in flight are in the metadata.
//!
//! | module | contents |
//! |---|---|
//! | `healer` | the state of one controller term, and the order of a round |
//! | `plan`, `reports` | input and output |
//! | `absences` | how long brokers have been missing, and whether that is an outage |
//! | `survey` | the partitions that need a repair, and the faults of their replicas |
//! | `ledger` | disk space and copies in flight, including those that the round has planned |
//! | `round` | what all repairs share: choosing a target, and starting or deferring a move |
//! | `review` | reports and cancels the moves in flight |
//! | `rebuild`, `relief`, `spread`, `rebalance` | the repairs, the most urgent first |
//! | `status`, `progress` | what operators see |
//!
//! # Duties of the caller
//! - Discard a plan if a broker or its configs, or the cluster's configs, have changed since its input.
//! - Skip a step whose partition epoch is outdated.
//! - Add a directory move to its broker's report until the broker reports it.

mod absences;
mod healer;
mod ledger;
mod plan;
mod progress;
mod rebalance;
mod rebuild;
mod relief;
mod reports;
mod review;
mod round;
mod spread;
mod status;
mod survey;

pub use healer::Healer;
pub use plan::{HealingInput, HealingPlan, RepairAction, RepairStep};
pub use reports::{DiskReport, LocalMove};
pub use status::{RepairExample, repair_subject};
