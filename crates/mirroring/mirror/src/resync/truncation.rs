//! Where a former primary's partition is truncated, if that leaves a prefix of the source's log.

use vltava_proto::v1::{LeaderCutLimits, ReplicaCutLimits};

/// Why a topic has to be copied again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("no offset is known up to which it equals the source's topic")]
    NoCutover,
    #[error("it was opened for writes again after an earlier truncation")]
    Reopened,
    #[error("it got more partitions after the cutover")]
    Grown,
    #[error("it lacks records that the source has copied from it")]
    Incomplete,
    #[error("it was compacted beyond the common offset")]
    Compacted,
    #[error(
        "a replica is offline or newer than the diverging records, so the topic may have been compacted beyond the common offset"
    )]
    PossiblyCompacted,
    #[error("it was tiered beyond the common offset")]
    Tiered,
    #[error("one of the clusters has deleted records beyond the common offset")]
    Deleted,
    #[error("every offset near the common one is inside a transaction")]
    NoBoundary,
}

/// Compares the local ends with those at which the source was promoted.
pub fn check_ends(local: &[u64], common: &[u64]) -> Result<(), Obstacle> {
    if local.len() > common.len() {
        return Err(Obstacle::Grown);
    }
    if local.len() < common.len() || local.iter().zip(common).any(|(local, common)| local < common) {
        return Err(Obstacle::Incomplete);
    }
    Ok(())
}

#[derive(Clone, Debug)]
pub struct PartitionSurvey {
    /// The first offset of the surplus.
    pub common_end: u64,
    pub source_start: u64,
    pub leader: LeaderCutLimits,
    /// One for each replica; `None` if it is offline.
    pub replicas: Vec<Option<ReplicaCutLimits>>,
    /// Whether the topic is compacted or scheduled.
    pub has_cleaner: bool,
}

impl PartitionSurvey {
    /// The log end after the cut. Below the common end, the records are fetched from the source again.
    pub fn cut_end(&self) -> Result<u64, Obstacle> {
        self.check(self.common_end)?;
        let end = self.leader.boundary.ok_or(Obstacle::NoBoundary)?;
        self.check(end)?;
        // A replica that was rebuilt from a compacted one does not know how far that was compacted.
        let is_witness = |replica: &Option<ReplicaCutLimits>| {
            replica
                .as_ref()
                .is_some_and(|it| self.leader.surplus_ms.is_none_or(|at_ms| it.created_ms <= at_ms))
        };
        if self.has_cleaner && end > self.source_start && !self.replicas.iter().all(is_witness) {
            return Err(Obstacle::PossiblyCompacted);
        }
        Ok(end)
    }

    fn check(&self, end: u64) -> Result<(), Obstacle> {
        let online = || self.replicas.iter().flatten();
        if self.leader.remote_end > end {
            Err(Obstacle::Tiered)
        } else if online().any(|replica| replica.compacted_to > end) {
            Err(Obstacle::Compacted)
        } else if self.source_start > end || online().any(|replica| replica.local_start > end) {
            Err(Obstacle::Deleted)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLICA: ReplicaCutLimits =
        ReplicaCutLimits { local_start: 90, compacted_to: 90, created_ms: 5, leader: None };

    fn cut_end(change: impl FnOnce(&mut PartitionSurvey)) -> Result<u64, Obstacle> {
        let mut survey = PartitionSurvey {
            common_end: 100,
            source_start: 0,
            leader: LeaderCutLimits { boundary: Some(90), remote_end: 90, surplus_ms: Some(5) },
            replicas: vec![Some(REPLICA)],
            has_cleaner: true,
        };
        change(&mut survey);
        survey.cut_end()
    }

    #[test]
    fn nothing_may_be_cleaned_or_uploaded_beyond_the_boundary() {
        let with = |replica| cut_end(|it| it.replicas.push(Some(replica)));
        assert_eq!(with(REPLICA), Ok(90));
        assert_eq!(with(ReplicaCutLimits { compacted_to: 91, ..REPLICA }), Err(Obstacle::Compacted));
        assert_eq!(with(ReplicaCutLimits { local_start: 91, ..REPLICA }), Err(Obstacle::Deleted));
        assert_eq!(cut_end(|it| it.source_start = 91), Err(Obstacle::Deleted));
        assert_eq!(cut_end(|it| it.leader.remote_end = 91), Err(Obstacle::Tiered));
        assert_eq!(cut_end(|it| it.leader.boundary = None), Err(Obstacle::NoBoundary));
    }

    #[test]
    fn only_a_compacted_topic_needs_all_its_original_replicas() {
        for replica in [None, Some(ReplicaCutLimits { created_ms: 6, ..REPLICA })] {
            assert_eq!(cut_end(|it| it.replicas.push(replica)), Err(Obstacle::PossiblyCompacted));
            let uncompacted = cut_end(|it| {
                it.replicas.push(replica);
                it.has_cleaner = false;
            });
            assert_eq!(uncompacted, Ok(90));
        }
    }

    #[test]
    fn every_partition_must_reach_its_common_end() {
        assert_eq!(check_ends(&[5, 9], &[5, 7]), Ok(()));
        assert_eq!(check_ends(&[4, 9], &[5, 7]), Err(Obstacle::Incomplete));
        assert_eq!(check_ends(&[5, 9, 0], &[5, 7]), Err(Obstacle::Grown));
    }
}
