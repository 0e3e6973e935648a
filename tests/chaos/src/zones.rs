//! The availability zones of a run with `--zones`.

pub const RACKS: [&str; 3] = ["a", "b", "c"];

/// The rack of the node or client with this number. Consecutive numbers are in different racks.
pub fn rack_of(number: u32) -> &'static str {
    RACKS[number as usize % RACKS.len()]
}
