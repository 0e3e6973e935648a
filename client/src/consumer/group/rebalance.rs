//! Handles rebalances: starts to read assigned partitions, commits and releases revoked ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_model::{ErrorCode, Offset, PartitionIndex, TopicId};
use vltava_proto::v1::OffsetCommit;

use super::poll_timer::PollGuard;
use super::session::{Assignment, SessionCommand, SessionEvent};
use super::subscription::AUTO_COMMIT_INTERVAL;
use super::{GroupEvent, Rebalance, commit_of, named};
use crate::consumer::{Consumer, PartitionKey, StartAt, deadline, partition_count};
use crate::error::ClientError;
use crate::topic_id_guard::TopicIdGuard;

/// Delay before a failed partition is retried. The coordinator may revoke it meanwhile, for example if its
/// topic was deleted.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Consumer {
    pub(in crate::consumer) fn is_assigned(&self, key: &PartitionKey) -> bool {
        match &self.group {
            Some(group) => group.owned.contains_key(key),
            None => self.assigned.contains_key(key),
        }
    }

    /// Fails for a member of a group.
    pub(in crate::consumer) fn check_manual_assignment(&self) -> Result<(), ClientError> {
        match &self.group {
            Some(_) => {
                let message = "the consumer is a member of a group, which assigns its partitions";
                Err(ClientError::new(ErrorCode::InvalidRequest, message))
            }
            None => Ok(()),
        }
    }

    /// Marks the consumer as polling until the result is dropped.
    pub(in crate::consumer) fn begin_poll(&self) -> Option<PollGuard> {
        self.group.as_ref().map(|group| PollGuard::begin(group.poll_timer.clone()))
    }

    /// Handles all pending group events. Call it only when all returned records have been processed.
    pub(in crate::consumer) fn handle_pending_events(&mut self) -> Result<(), ClientError> {
        if let Some(error) = self.group.as_ref().and_then(|group| group.failed.clone()) {
            return Err(error);
        }
        while let Some(event) = self.group.as_mut().and_then(|group| group.try_next()) {
            self.handle_group_event(event)?;
        }
        Ok(())
    }

    pub(in crate::consumer) fn handle_group_event(&mut self, event: GroupEvent) -> Result<(), ClientError> {
        match event {
            GroupEvent::Tick => self.tick(),
            GroupEvent::Event(Some(SessionEvent::Assigned(assignment))) => self.start_assigned(assignment),
            GroupEvent::Event(Some(SessionEvent::Revoked(keys))) => {
                let offsets = self.revoke(&keys);
                if let Some(group) = &self.group {
                    if !offsets.is_empty() {
                        // Sent in order, so the coordinator has the commit before the release. If it fails,
                        // some records are read again.
                        drop(group.commit(offsets));
                    }
                    let _ = group.commands.send(SessionCommand::Release(keys));
                }
            }
            GroupEvent::Event(Some(SessionEvent::Lost(keys))) => {
                tracing::warn!(
                    partitions = keys.len(),
                    "the group reassigned this member's partitions: it has lost its membership and rejoins. \
                     Records after its last commit are read again"
                );
                self.forget(&keys);
                if let Some(group) = &mut self.group {
                    let lost: Vec<_> = keys.iter().map(named).collect();
                    group.notify(Rebalance::Lost(&lost));
                    let _ = group.commands.send(SessionCommand::Rejoin);
                }
            }
            GroupEvent::Event(Some(SessionEvent::Failed(error))) => return Err(self.fail(error)),
            GroupEvent::Event(None) => {
                return Err(
                    self.fail(ClientError::new(ErrorCode::UnknownMemberId, "the consumer left its group"))
                );
            }
        }
        Ok(())
    }

    /// Ends the membership. Every later poll returns the error.
    pub(super) fn fail(&mut self, error: ClientError) -> ClientError {
        self.assigned.clear();
        if let Some(group) = &mut self.group {
            group.owned.clear();
            group.failed = Some(error.clone());
        }
        error
    }

    /// Begins to read partitions that the group has assigned.
    fn start_assigned(&mut self, assignment: Assignment) {
        let Some(group) = &mut self.group else { return };
        let Assignment { partitions, member_id, member_epoch } = assignment;
        (group.member_id, group.member_epoch) = (member_id, member_epoch);
        let mut starts = BTreeMap::new();
        let mut ids = BTreeMap::new();
        for given in partitions {
            let key = (given.topic, PartitionIndex::new(given.partition));
            let committed = given.committed_offset.map(Offset::new);
            let start = committed.map_or_else(|| group.start_of(&key.0, given.partition), StartAt::Offset);
            starts.insert(named(&key), start);
            ids.insert(key.clone(), TopicId::from_slice(&given.topic_id));
            group.owned.insert(key, committed);
        }
        group.notify(Rebalance::Assigned(&mut starts));
        for (key, id) in ids {
            let Some(start) = starts.get(&named(&key)) else { continue };
            // The offsets belong to this topic id, even if the name has been reused.
            let guard = id.map(|id| {
                let known = self.client.cached_guard(&key.0).filter(|guard| guard.id() == id);
                known.unwrap_or_else(|| TopicIdGuard::new(&key.0, id, 0))
            });
            self.start(key, guard, *start);
        }
    }

    /// Stops reading revoked partitions and returns their offsets to commit.
    pub(super) fn revoke(&mut self, keys: &[PartitionKey]) -> Vec<OffsetCommit> {
        let Some(group) = &mut self.group else { return Vec::new() };
        let is_commit_in_flight = group.poll_pending_commit();
        let owned = keys.iter().filter(|key| group.owned.contains_key(key));
        let position =
            |key: &PartitionKey| self.assigned.get(key)?.position.filter(|_| group.auto_commit.is_some());
        let mut positions: BTreeMap<_, _> = owned.map(|key| (named(key), position(key))).collect();
        if !positions.is_empty() {
            group.notify(Rebalance::Revoked(&mut positions));
        }
        let changed = positions.into_iter().filter_map(|(of, offset)| {
            let key = (of.topic, PartitionIndex::new(of.partition));
            let committed = *group.owned.get(&key)?;
            let offset = offset?;
            (is_commit_in_flight || committed != Some(offset)).then(|| commit_of(&key, offset))
        });
        let changed = changed.collect();
        self.forget(keys);
        changed
    }

    fn forget(&mut self, keys: &[PartitionKey]) {
        for key in keys {
            let assigned = self.assigned.remove(key);
            self.note_uncommitted(assigned.as_ref());
            if let Some(group) = &mut self.group {
                group.owned.remove(key);
            }
        }
    }

    /// The uncommitted positions; all positions while a commit is in flight, since it may store other
    /// offsets.
    pub(super) fn uncommitted(&self) -> Vec<OffsetCommit> {
        let is_commit_in_flight = self.group.as_ref().is_some_and(|group| group.pending_commit.is_some());
        let owned = self.group.iter().flat_map(|group| &group.owned);
        let moved = owned.filter_map(|(key, committed)| {
            let position = self.assigned.get(key)?.position?;
            (is_commit_in_flight || *committed != Some(position)).then(|| commit_of(key, position))
        });
        moved.collect()
    }

    fn tick(&mut self) {
        let Some(group) = &mut self.group else { return };
        group.tick_at = deadline(group.auto_commit.unwrap_or(AUTO_COMMIT_INTERVAL));
        let unknown: BTreeSet<_> = group
            .owned
            .keys()
            .map(|(topic, _)| topic)
            .filter(|topic| !group.partition_counts.contains_key(*topic))
            .collect();
        let partition_counts = unknown.into_iter().filter_map(|topic| {
            let (_, metadata) = self.client.cached_topic(topic)?;
            Some((topic.clone(), partition_count(&metadata)))
        });
        let partition_counts: Vec<_> = partition_counts.collect();
        group.partition_counts.extend(partition_counts);
        if group.auto_commit.is_some() {
            self.auto_commit();
        }
    }

    /// Commits the positions, unless the last automatic commit is still in flight.
    fn auto_commit(&mut self) {
        if self.group.as_mut().is_none_or(|group| group.poll_pending_commit()) {
            return;
        }
        let offsets = self.uncommitted();
        let Some(group) = &mut self.group else { return };
        if !offsets.is_empty() {
            group.pending_commit = Some(group.commit(offsets));
        }
    }

    /// Commits a looked-up start offset before the first record is processed, unless the start is the oldest
    /// record. Otherwise the next owner would start even later and skip records.
    pub(in crate::consumer) fn commit_start_offset(&mut self, key: &PartitionKey, offset: Offset) {
        if let Some(group) = &self.group
            && group.owned.get(key) == Some(&None)
            && group.start != StartAt::Earliest
        {
            drop(group.commit(vec![commit_of(key, offset)]));
        }
    }

    /// Restarts a partition after a retriable error, if the member still owns it. Returns whether it did.
    pub(in crate::consumer) fn retry_partition(&mut self, key: &PartitionKey, error: &ClientError) -> bool {
        let is_ours = self.group.as_ref().is_some_and(|group| group.owned.contains_key(key));
        if !is_ours || !error.is_retriable() {
            return false;
        }
        tracing::warn!(topic = key.0, partition = %key.1, %error, "a partition can't be read now: retrying");
        let Some(assigned) = self.assigned.get(key) else { return false };
        let start = match (assigned.position, &self.group) {
            (Some(position), _) => StartAt::Offset(position),
            (None, Some(group)) => group.start_of(&key.0, key.1.get()),
            (None, None) => return false,
        };
        let guard = assigned.guard.clone();
        let rewind_to = assigned.rewind_to;
        self.start_after(RETRY_DELAY, key.clone(), guard, start);
        if let Some(rewind_to) = rewind_to {
            self.set_rewind_offset(key, rewind_to);
        }
        true
    }
}
