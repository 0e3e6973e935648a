//! Feature levels as messages carry them.

use vltava_model::{Level, LevelRange};

use crate::v1;

impl From<LevelRange> for v1::LevelRange {
    fn from(range: LevelRange) -> Self {
        Self { lowest: range.lowest().get(), highest: range.highest().get() }
    }
}

/// The levels that a node reports as supported. A missing range (release 0.1.0 sends none) or an invalid one
/// counts as level 1 only, which no running cluster admits.
pub fn levels(sent: Option<v1::LevelRange>) -> LevelRange {
    fn read(sent: v1::LevelRange) -> Option<LevelRange> {
        LevelRange::new(Level::new(sent.lowest)?, Level::new(sent.highest)?)
    }
    sent.and_then(read).unwrap_or(LevelRange::OF_FIRST_RELEASE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_round_trip_and_invalid_ones_mean_the_first_release() {
        assert_eq!(levels(Some(LevelRange::SUPPORTED.into())), LevelRange::SUPPORTED);
        for strange in [None, Some((0, 3)), Some((3, 2))] {
            let sent = strange.map(|(lowest, highest)| v1::LevelRange { lowest, highest });
            assert_eq!(levels(sent), LevelRange::OF_FIRST_RELEASE);
        }
    }
}
