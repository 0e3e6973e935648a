//! Compares a mirror with its source.
//!
//! Clients keep running, so the progress of groups, queues and schedules is read three times: see [`Readings`].

pub mod group_configs;
pub mod groups;
pub mod partition;
pub mod queues;
pub mod records;
mod report;
pub mod schedules;
pub mod schemas;
pub mod topic;

pub use report::{Findings, Mismatch, Report, Section};

/// One state, in the order in which it was read. A correct copy lies between the source's two readings.
pub struct Readings<'a, T> {
    /// At the source, before the mirror was asked to copy it.
    pub before: &'a T,
    pub local: &'a T,
    /// At the source again.
    pub after: &'a T,
}
