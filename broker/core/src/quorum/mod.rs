//! The broker's side of the controller quorum: finding the active controller, the session with it, following
//! the metadata log, and asking it for changes.
//!
//! Nothing here decides anything about the cluster: it acts on committed metadata only.

pub mod damage;
pub mod deleted_topics;
pub mod directory_reports;
pub mod duplicates;
pub mod isr;
pub mod locate;
pub mod reconcile;
pub mod repair_sources;
mod round_trips;
pub mod session;
pub mod survey;
