//! The decisions of mirroring (ADR 43), without I/O or clocks.
//!
//! | module | contents |
//! |---|---|
//! | `copier` | [`Copier`]: turns one partition's fetch responses into the batches to append |
//! | `comparison` | checks that the source still has the end of the local log |
//! | `conversion` | removes producer ids and closes gaps; restores use it too |
//! | `source_batches` | parses the source's batches and checks their limits |
//! | `aborted` | finds the batches of aborted transactions |
//! | `lag` | how long the oldest record that is not copied has waited |
//! | [`configs`] | which topic configs are copied |
//! | [`deferred`] | when the copied state of a queue or schedule may be stored |
//! | [`retention`] | which config changes delete records |
//! | `selection` | the patterns of topics and groups |
//!
//! The caller appends the batches in order, and makes a new [`Copier`] from the local log after any error.

mod aborted;
mod comparison;
pub mod configs;
mod conversion;
mod copier;
pub mod deferred;
mod error;
mod lag;
pub mod retention;
mod selection;
mod source_batches;
#[cfg(test)]
mod tests;

pub use aborted::{AbortedFilter, AbortedStart};
pub use comparison::{Fingerprint, LocalTail};
pub use conversion::{BATCH_OFFSETS_MAX, MARKER_PRODUCER, OFFSET_MAX, fillers, trimmed};
pub use copier::{Copier, CopyStep, SourceOffsets, SourceResponse};
pub use error::CopyError;
pub use lag::LagTracker;
pub use selection::Selection;
pub use source_batches::split_batches;
