//! Crashes and corrupts the on-disk logs and counts what is lost. `cargo xtask crash` runs all trials,
//! `cargo test` a slice.
//!
//! A run is generated from a seed and recorded by an in-memory disk, which can be crashed after every
//! operation in every crash mode. The state after a restart is compared with what was acknowledged by then.
//!
//! | module | contents |
//! |---|---|
//! | [`raft`] | the backends of a controller's Raft log |
//! | [`partition`] | a broker's log directory: partition logs, journal, checkpoints |
//! | [`count`], [`random`], [`corrupt`], [`threads`] | outcomes, random numbers, corruption, scheduling |
//!
//! Networks and clusters are covered by the simulation and the chaos runs.

pub mod corrupt;
pub mod count;
pub mod partition;
pub mod raft;
pub mod random;
pub mod threads;
