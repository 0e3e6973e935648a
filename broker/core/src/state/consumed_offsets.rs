//! `retention.until.consumed`: how far the groups named there have read the partitions that are led here.
//! `groups::consumed` asks their coordinators, and shards read it before retention
//! deletes records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use vltava_model::{Offset, TopicPartition};

/// How long retention may rely on a response, counted from the request.
pub const VALIDITY: Duration = Duration::from_secs(5);

/// The coordinators' responses. Retention deletes nothing of a missing partition.
pub type ConsumedOffsets = BTreeMap<TopicPartition, ConsumedOffset>;

/// How far groups had read a partition when their coordinators were asked.
#[derive(Clone, Debug)]
pub struct ConsumedOffset {
    pub groups: Arc<[Arc<str>]>,
    /// The lowest offset that they have committed.
    pub lowest: Offset,
    pub requested_at: Instant,
}

impl ConsumedOffset {
    /// The offset below which retention may delete now if the partition waits for `groups`.
    pub fn deletable_below(&self, groups: &[Arc<str>], now: Instant) -> Offset {
        let is_valid = now.saturating_duration_since(self.requested_at) < VALIDITY;
        if is_valid && groups.iter().all(|group| self.groups.contains(group)) {
            self.lowest
        } else {
            Offset::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_valid_only_for_its_groups_and_expires() {
        let groups = |names: &[&str]| names.iter().map(|name| (*name).into()).collect::<Arc<[Arc<str>]>>();
        let requested_at = Instant::now();
        let lowest = Offset::new(7);
        let answer = ConsumedOffset { groups: groups(&["audit", "billing"]), lowest, requested_at };
        let allowed =
            |names: &[&str], later| answer.deletable_below(&groups(names), requested_at + later).get();
        assert_eq!(allowed(&["billing", "audit"], Duration::ZERO), 7);
        assert_eq!(allowed(&["billing"], Duration::ZERO), 7);
        assert_eq!(allowed(&["audit", "billing", "new"], Duration::ZERO), 0);
        assert_eq!(allowed(&["billing"], VALIDITY), 0);
    }
}
