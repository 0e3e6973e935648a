//! Replication between brokers: one bidirectional stream for each pair (following broker, leading broker).
//!
//! `leader` serves followers, `follower` follows leaders. This module only moves bytes; the partition's state
//! machine on its shard interprets the responses.

pub mod follower;
pub mod leader;
