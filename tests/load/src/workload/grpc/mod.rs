//! Workloads of the gRPC API, through the client library.
//!
//! | module | workloads |
//! |---|---|
//! | `produce` | in bursts, at a rate, or to all partitions in turn |
//! | `consume` | tails a topic, follows or samples partitions, and reads everything in the end |
//! | `admin` | creates, deletes and recreates topics, adds partitions, deletes records |

mod admin;
mod consume;
mod produce;

pub use admin::{Administrator, recreate_topic, trim};
pub use consume::{PollErrors, follow, read_to_end, sample, tail};
pub use produce::{RoundRobinOptions, produce_at_rate, produce_bursts, produce_round_robin};
