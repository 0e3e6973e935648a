//! Decides whether a copy of compacted offsets may have missed a tombstone. That needs a key that was copied before its
//! deletion, and a tombstone that expired before it was read, so neither a young nor a current copy is at risk.

/// All in milliseconds.
#[derive(Clone, Copy)]
pub struct CopyAges {
    pub lag: u64,
    /// The time since the copy was empty, if that is known.
    pub copy: Option<u64>,
}

impl CopyAges {
    pub fn may_lack_tombstones(self, delete_retention_ms: u64) -> bool {
        self.lag > delete_retention_ms && self.copy.is_none_or(|age| age > delete_retention_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lagging_copy_that_may_be_old_is_at_risk() {
        let is_at_risk = |lag, copy| CopyAges { lag, copy }.may_lack_tombstones(10);
        assert!(!is_at_risk(10, None) && !is_at_risk(11, Some(10)));
        assert!(is_at_risk(11, Some(11)) && is_at_risk(11, None));
    }
}
