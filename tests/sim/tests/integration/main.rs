//! Runs the simulator as a process, as `cargo xtask sim` does.

mod determinism;
mod search;
mod seeds;
