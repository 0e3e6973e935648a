//! `vltava mirror` between two clusters: what is copied besides records, and the ways to cut over.
//!
//! The source is `east` and the standby is `west`. Each mirror is named for the cluster that it copies from.

mod configs;
mod group_state;
mod losses;
mod migration;
mod replacement;
mod safeguards;
mod standby;
mod truncation;
mod undo;
