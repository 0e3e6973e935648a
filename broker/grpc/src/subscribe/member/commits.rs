//! A member's offset commits: those that arrive together are stored together, and each gets a response.

use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_broker_groups::groups::requests as groups;
use vltava_coordinator::{Commit, CommitOffset, OffsetKey};
use vltava_model::{ErrorCode, Offset, PartitionIndex, Refusal};
use vltava_proto::v1::subscribe_response::Event;
use vltava_proto::v1::{CommitOffsets, OffsetCommit, OffsetCommitted, OffsetsCommitted};

use super::{Member, invalid};

/// The most commits that are stored together.
pub(super) const COMMIT_BATCH_MAX: usize = 256;
/// From this many bytes on, further commits wait for the next append.
pub(super) const COMMIT_BATCH_BYTES: usize = 1024 * 1024;

impl Member {
    /// Stores offsets, and responds to each commit.
    pub(super) async fn commit(&mut self, commits: Vec<CommitOffsets>) -> Result<(), Refusal> {
        let mut offsets = Vec::new();
        // For each partition: its error, or its index in `offsets`.
        let mut slots = Vec::new();
        for requested in commits.iter().flat_map(|commit| &commit.partitions) {
            let at = Offset::new(requested.offset);
            let index = PartitionIndex::new(requested.partition);
            let allowed = authorise(&self.caller, Operation::Read, &Resource::Topic(&requested.topic));
            slots.push(
                match allowed.map(|()| self.partitions.named(&requested.topic, requested.partition)) {
                    Err(refusal) => Err(refusal),
                    Ok(Some(_)) if at > Offset::MAX => Err(invalid("the offset to commit is too large")),
                    Ok(Some(of)) => {
                        offsets.push(CommitOffset {
                            key: OffsetKey { topic: (*requested.topic).into(), partition: index },
                            topic_id: Some(of.topic),
                            offset: Some(at),
                            leader_epoch: None,
                            metadata: (*requested.metadata).into(),
                        });
                        Ok(offsets.len() - 1)
                    }
                    Ok(None) => Err(not_owned(&requested.topic, requested.partition)),
                },
            );
        }
        let results = if offsets.is_empty() { Ok(Vec::new()) } else { self.store(offsets).await };
        let results = match results {
            Err(refusal) if refusal.code == ErrorCode::NotCoordinator => return Err(refusal),
            results => results,
        };
        let mut slots = slots.into_iter();
        for commit in commits {
            let outcome = commit.partitions.into_iter().zip(&mut slots).map(|(requested, slot)| {
                let error = match (slot, &results) {
                    (Err(refusal), _) => Some(refusal),
                    (Ok(_), Err(refusal)) => Some(refusal.clone()),
                    (Ok(at), Ok(results)) => match results.get(at) {
                        Some(Ok(())) => None,
                        Some(Err(ErrorCode::StaleMemberEpoch)) => {
                            Some(not_owned(&requested.topic, requested.partition))
                        }
                        Some(Err(code)) => Some(Refusal::new(*code, "the offset was not committed")),
                        None => Some(Refusal::new(
                            ErrorCode::UnknownServerError,
                            "the commit has no result: report a bug",
                        )),
                    },
                };
                OffsetCommitted {
                    topic: requested.topic,
                    partition: requested.partition,
                    offset: requested.offset,
                    error: error.map(Into::into),
                }
            });
            let committed =
                OffsetsCommitted { correlation_id: commit.correlation_id, partitions: outcome.collect() };
            self.send_event(Event::Committed(committed));
        }
        Ok(())
    }

    async fn store(&self, offsets: Vec<CommitOffset>) -> Result<Vec<Result<(), ErrorCode>>, Refusal> {
        let commit = Commit {
            member: Some(self.id.clone()),
            instance: self.instance.clone(),
            generation: Some(self.epoch),
            retention: None,
            offsets,
        };
        let id = self.group.clone();
        let stored = groups::ask(&self.groups, &self.caller, Operation::Read, &self.group, move |turn| {
            turn.groups.commit(&mut turn.context, &id, commit, turn.output)
        });
        let refused = |code| Refusal::new(code, format!("member {} can't commit now", self.id));
        stored.await?.map_err(refused)
    }
}

/// The approximate size of a commit in memory.
pub(super) fn size(commit: &CommitOffsets) -> usize {
    commit.partitions.iter().map(offset_size).sum()
}

fn offset_size(offset: &OffsetCommit) -> usize {
    size_of::<OffsetCommit>() + offset.topic.len() + offset.metadata.len()
}

fn not_owned(topic: &str, partition: u32) -> Refusal {
    let message = format!("{topic}-{partition} is not assigned to the member, or no longer");
    Refusal::new(ErrorCode::IllegalGeneration, message)
}
