//! A cluster of real processes of the real binary, for scenarios: started, killed, stopped, wiped and asked as a user would.
//!
//! Waiting is always for a condition with a deadline; a failure shows the ends of all nodes' logs.

#[path = "../../xtask/src/cargo.rs"]
pub mod cargo;
pub mod cli;
pub mod cluster;
pub mod kafka;
pub mod load;
mod maker;
pub mod messages;
pub mod proxy;
pub mod replicas;
pub mod wait;
pub mod wires;

pub use cluster::{Clocks, Cluster, ClusterOptions, Network, Role};
