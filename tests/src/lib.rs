//! The harness of the scenarios: a cluster of real `vltava` processes that can be started, killed, paused,
//! wiped and queried as by a user.
//!
//! Every wait is for a condition with a deadline; a failure shows the ends of all nodes' logs.

#[path = "../../xtask/src/cargo.rs"]
pub mod cargo;
pub mod cli;
pub mod cluster;
pub mod dying_server;
pub mod fixtures;
pub mod hanging_directory;
pub mod kafka;
pub mod load;
pub mod machine;
pub mod messages;
pub mod proxy;
pub mod releases;
pub mod replicas;
pub mod s3_server;
mod socket_owner;
pub mod wait;
pub mod wires;

pub use cluster::{Clocks, Cluster, ClusterOptions, Network, Role};
