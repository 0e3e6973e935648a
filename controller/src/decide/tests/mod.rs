//! Tests of decisions: each rule by itself, then a seeded simulation of brokers and administrators.

mod access;
mod brokers;
mod cluster;
mod configs;
mod damage;
mod deleted_topics;
mod directory_moves;
mod elections;
mod healing;
mod isr;
mod levels;
mod machines;
mod mirrors;
mod racks;
mod reachability;
mod reassignments;
mod recreated_topics;
mod replica_growth;
mod scale;
mod simulation;
mod tiers;
mod topics;
