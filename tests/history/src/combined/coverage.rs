//! Which features had an effect that clients observed. Being configured is not enough: a short run may end
//! before the first compaction, and would then prove nothing about it.

use super::{CombinedHistory, DeadLetterReason, Feature, Features, Job, WriteOutcome};
use crate::queue::AcknowledgeType;

impl CombinedHistory {
    pub fn exercised(&self) -> Features {
        self.setup.features.iter().copied().filter(|feature| self.has_effect(*feature)).collect()
    }

    fn has_effect(&self, feature: Feature) -> bool {
        let mut scans = self.scans.iter().chain(self.end.iter().flat_map(|end| &end.scans));
        let mut observed = self.records.values().map(|record| &self.jobs[record.job]);
        match feature {
            Feature::Transactions => {
                observed.any(|job| job.is_transactional && job.outcome.is_committed())
                    && self.jobs.iter().any(|job| job.is_transactional && job.outcome == WriteOutcome::Failed)
            }
            Feature::Compaction => scans.any(|scan| self.gaps(scan).next().is_some()),
            Feature::Retention => scans.any(|scan| scan.range.start > 0),
            Feature::Tiering => scans.any(|scan| scan.is_remote),
            Feature::ShareGroup => self
                .deliveries
                .iter()
                .any(|it| it.acknowledgement.is_some_and(|it| it.confirmed_ms.is_some())),
            // A record was retried while the next one with its key was in the log.
            Feature::KeyOrder => self.deliveries.iter().any(|delivery| {
                delivery.acknowledgement.is_some_and(|it| {
                    it.kind == AcknowledgeType::Release
                        && self
                            .successors(delivery.position)
                            .any(|(_, next)| next.first_seen_ms <= it.sent_ms)
                })
            }),
            Feature::TimeToLive => {
                self.dead_letters.values().any(|it| it.reason == DeadLetterReason::Expired)
            }
            Feature::Schedules => {
                observed.any(|job| job.due_ms.is_some()) && self.jobs.iter().any(Job::is_cancelled_in_time)
            }
            Feature::Redrive => self.records.values().any(|record| record.is_redriven),
            Feature::AddedPartitions => self.records.keys().any(|it| it.partition >= self.setup.partitions),
            Feature::OffsetReset => self.resets.iter().filter(|reset| reset.offset.is_some()).any(|reset| {
                self.deliveries.iter().any(|earlier| {
                    earlier.position.partition == reset.partition
                        && earlier.received_ms < reset.sent_ms
                        && self.deliveries_of(earlier.position).any(|it| it.received_ms > reset.sent_ms)
                })
            }),
            Feature::SchemaValidation => self.has_schema_refusal && observed.any(|job| !job.is_tombstone),
            Feature::Mirroring => self.has_mirror,
            // Transactions use another API.
            Feature::PubSub => {
                self.subscriber_records.iter().any(|it| !self.jobs[self.records[it].job].is_transactional)
            }
            Feature::FollowerReads => self.has_follower_reads,
            Feature::ConfigChanges | Feature::Undelete | Feature::StreamsGroup | Feature::SelfHealing => {
                self.operations.get(&feature).is_some_and(|at_ms| {
                    observed.clone().any(|job| job.sent_ms < *at_ms)
                        && observed.any(|job| job.sent_ms > *at_ms)
                })
            }
        }
    }
}
