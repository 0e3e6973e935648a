//! Assesses a source cluster, and optionally the target, before a migration.

pub mod clients;
mod report;
pub mod target;
#[cfg(test)]
mod tests;
pub mod topics;

pub use report::{Finding, Report, Severity, TopicSummary};
