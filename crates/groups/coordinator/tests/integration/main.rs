//! Tests of the state machines through their public API: rules, transcripts and simulations.

mod common;
mod consumer_groups;
mod departures;
mod expiry;
mod share_groups;
mod share_partition;
mod simulation;
mod streams_groups;
mod transactional_offsets;
mod transactions;
mod transcripts;
