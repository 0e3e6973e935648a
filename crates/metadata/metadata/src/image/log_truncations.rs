//! Truncations of committed records. They stay in the metadata, so that a replica applies them whenever it returns.

use vltava_model::{LeaderEpoch, Offset, PartitionIndex};
use vltava_proto::v1;

use super::convert::offset;
use crate::error::RecordError;

/// [`v1::LogCut`] describes the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogTruncation {
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub source_version: u64,
}

/// The truncations of one topic, sorted by partition and epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogTruncations(Vec<LogTruncation>);

impl LogTruncation {
    /// Where a log whose newest epoch is `latest` must end at the latest. A replica applies a truncation before it acts in the
    /// truncation's epoch, so a log that has that epoch or a later one is not affected.
    pub fn limit(truncations: &[Self], latest: LeaderEpoch) -> Option<Offset> {
        truncations
            .iter()
            .filter(|truncation| latest < truncation.leader_epoch)
            .map(|truncation| truncation.offset)
            .min()
    }
}

impl LogTruncations {
    pub fn all(&self) -> &[LogTruncation] {
        &self.0
    }

    pub fn of(&self, partition: PartitionIndex) -> &[LogTruncation] {
        let rest = &self.0[self.0.partition_point(|truncation| truncation.partition < partition)..];
        &rest[..rest.partition_point(|truncation| truncation.partition == partition)]
    }

    pub fn from_proto(truncations: &[v1::LogCut]) -> Result<Self, RecordError> {
        let truncations = truncations.iter().map(|truncation| {
            Ok(LogTruncation {
                partition: PartitionIndex::new(truncation.partition),
                offset: offset(truncation.offset)?,
                leader_epoch: LeaderEpoch::new(truncation.leader_epoch),
                source_version: truncation.source_version,
            })
        });
        truncations.collect()
    }

    pub(super) fn to_proto(&self) -> Vec<v1::LogCut> {
        let truncations = self.0.iter().map(|truncation| v1::LogCut {
            partition: truncation.partition.get(),
            offset: truncation.offset.get(),
            leader_epoch: truncation.leader_epoch.get(),
            source_version: truncation.source_version,
        });
        truncations.collect()
    }
}

impl FromIterator<LogTruncation> for LogTruncations {
    fn from_iter<I: IntoIterator<Item = LogTruncation>>(truncations: I) -> Self {
        let mut truncations = Vec::from_iter(truncations);
        truncations.sort_by_key(|truncation| (truncation.partition, truncation.leader_epoch));
        Self(truncations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_ends_at_the_lowest_truncation_that_it_has_missed() {
        let records =
            [(1, 70, 9), (2, 1, 9), (1, 50, 4), (0, 2, 9)].map(|(partition, offset, leader_epoch)| {
                v1::LogCut { partition, offset, leader_epoch, source_version: 3 }
            });
        let truncations = LogTruncations::from_proto(&records).unwrap();
        assert_eq!(LogTruncations::from_proto(&truncations.to_proto()).unwrap(), truncations);
        let limits = [3, 4, 8, 9].map(|latest| {
            LogTruncation::limit(truncations.of(PartitionIndex::new(1)), LeaderEpoch::new(latest))
                .map(Offset::get)
        });
        assert_eq!(limits, [Some(50), Some(70), Some(70), None]);
    }
}
