//! Fuzz targets for every decoder of bytes from wire and disk: functions that take any bytes and must return.
//!
//! A *target* decodes, uses the result as the product would, and panics when an invariant breaks: a lossy
//! round trip, a log that reads back wrongly, an oversized allocation. The same functions run in two ways:
//! `cargo xtask fuzz` gives them to libFuzzer (`libfuzzer/`, a workspace of its own), and `tests/corpus.rs`
//! replays the committed inputs and seeded mutations of them with every `cargo test`.
//!
//! Checksums would hide most of the code from random bytes. So targets that read files take a *script* of
//! changes to valid files ([`damage`]) and may recompute the checksums afterwards ([`seal`]).

pub mod allocations;
pub mod damage;
pub mod mutate;
pub mod seal;
mod targets;

pub use targets::{TARGETS, Target};

/// Bytes that a single allocation may have beyond what the input's length allows.
const ALLOCATION_SLACK: usize = 1 << 20;

/// Runs one target on one input.
///
/// # Panics
/// When the target finds a broken invariant. If the process counts allocations ([`allocations::Counting`]),
/// also when a single allocation exceeds what the input's length allows by more than 1 MiB.
pub fn run(target: &Target, input: &[u8]) {
    allocations::reset();
    (target.run)(input);
    let largest = allocations::largest();
    let allowed = target.growth * input.len() + 2 * target.fixture_bytes + ALLOCATION_SLACK;
    assert!(largest <= allowed, "an allocation of {largest} bytes for an input of {}", input.len());
}
