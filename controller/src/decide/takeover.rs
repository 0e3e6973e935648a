//! The leader epochs with which a promoted or restored topic starts to accept writes.
//!
//! A consumer of the old cluster may have read records that this one lacks. If the new records have a higher epoch than
//! any that it has seen, it detects that as after an unclean election (KIP-320). Otherwise it skips the new records, or
//! ignores this cluster's metadata as stale. The old cluster may be gone, and may once have taken over itself, so the
//! epoch comes from the clock, which advances faster than elections do.

use vltava_metadata::{PartitionImage, TopicImage, record};
use vltava_model::LeaderEpoch;
use vltava_proto::v1::MetadataRecord;

use super::View;

/// The start of 2025.
const ORIGIN_MS: i64 = 1_735_689_600_000;
/// Leaves room for elections in Kafka's signed 32 bits, whatever the clock says.
const EPOCH_MAX: i64 = 2_000_000_000;

pub(super) fn leader_epochs(view: &View, topic: &TopicImage) -> Vec<MetadataRecord> {
    let epoch = epoch_at(view.wall_ms);
    let raised = topic.partitions().map(|(index, before)| {
        let after = PartitionImage {
            leader_epoch: before.leader_epoch.next().max(epoch),
            partition_epoch: before.partition_epoch.next(),
            ..PartitionImage::clone(before)
        };
        record::partition(topic.topic_partition(index), &after)
    });
    raised.collect()
}

fn epoch_at(wall_ms: Option<i64>) -> LeaderEpoch {
    let seconds = wall_ms.map_or(0, |ms| ms.saturating_sub(ORIGIN_MS) / 1000);
    LeaderEpoch::new(seconds.clamp(0, EPOCH_MAX) as u32).max(LeaderEpoch::FIRST_TAKEOVER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_takeover_has_a_higher_epoch_and_every_clock_gives_a_valid_one() {
        assert!(epoch_at(Some(1_800_000_000_000)) < epoch_at(Some(1_800_000_001_000)));
        assert_eq!([None, Some(i64::MIN), Some(0)].map(epoch_at), [LeaderEpoch::FIRST_TAKEOVER; 3]);
        assert_eq!(i64::from(epoch_at(Some(i64::MAX)).get()), EPOCH_MAX);
    }
}
