//! Tests of whole controllers, with stand-ins for brokers.

#![allow(clippy::unwrap_used)]

mod access;
mod brokers;
mod harness;
mod levels;
mod quorum;
mod raft_calls;
mod succession;
