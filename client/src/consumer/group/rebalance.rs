//! Follows rebalances: starts to read assigned partitions, commits and releases revoked ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_model::{ErrorCode, Offset, PartitionIndex, TopicId};
use vltava_proto::v1::OffsetCommit;

use super::pace::Polling;
use super::session::{Assignment, Command, Event};
use super::subscription::AUTO_COMMIT;
use super::{News, Rebalance, commit_of, named};
use crate::consumer::{Consumer, Key, StartAt, deadline, end_of};
use crate::error::ClientError;
use crate::pin::Pin;

/// How long a partition that can't be read now is left alone: the coordinator may take it away, as when its topic is gone.
const PAUSE: Duration = Duration::from_secs(1);

impl Consumer {
    /// Whether a partition is for this consumer to read.
    pub(in crate::consumer) fn has(&self, key: &Key) -> bool {
        match &self.group {
            Some(group) => group.owned.contains_key(key),
            None => self.assigned.contains_key(key),
        }
    }

    /// Refuses what is not for a member of a group to do.
    pub(in crate::consumer) fn assigns_by_hand(&self) -> Result<(), ClientError> {
        match &self.group {
            Some(_) => {
                let message = "the consumer is a member of a group, which assigns its partitions";
                Err(ClientError::new(ErrorCode::InvalidRequest, message))
            }
            None => Ok(()),
        }
    }

    /// Begins a poll, which lasts until the result is dropped.
    pub(in crate::consumer) fn polling(&self) -> Option<Polling> {
        self.group.as_ref().map(|group| Polling::begin(group.pace.clone()))
    }

    /// Acts on what has happened to the group since. Only for when everything that was handed out is processed.
    pub(in crate::consumer) fn attend(&mut self) -> Result<(), ClientError> {
        if let Some(error) = self.group.as_ref().and_then(|group| group.failed.clone()) {
            return Err(error);
        }
        while let Some(news) = self.group.as_mut().and_then(|group| group.try_next()) {
            self.learn(news)?;
        }
        Ok(())
    }

    /// Acts on something that happened to the group.
    pub(in crate::consumer) fn learn(&mut self, news: News) -> Result<(), ClientError> {
        match news {
            News::Tick => self.tick(),
            News::Event(Some(Event::Assigned(assignment))) => self.take_over(assignment),
            News::Event(Some(Event::Revoked(keys))) => {
                let offsets = self.give_up(&keys);
                if let Some(group) = &self.group {
                    if !offsets.is_empty() {
                        // In order: the coordinator gives nothing away before it has this. If it fails, some records are read again.
                        drop(group.commit(offsets));
                    }
                    let _ = group.commands.send(Command::Release(keys));
                }
            }
            News::Event(Some(Event::Lost(keys))) => {
                tracing::warn!(partitions = keys.len(), "the group gave this member's partitions away");
                self.forget(&keys);
                if let Some(group) = &mut self.group {
                    let lost: Vec<_> = keys.iter().map(named).collect();
                    group.notify(Rebalance::Lost(&lost));
                    let _ = group.commands.send(Command::Rejoin);
                }
            }
            News::Event(Some(Event::Failed(error))) => return Err(self.fail(error)),
            News::Event(None) => {
                return Err(
                    self.fail(ClientError::new(ErrorCode::UnknownMemberId, "the consumer left its group"))
                );
            }
        }
        Ok(())
    }

    /// The member is none any more, and every poll says so.
    pub(super) fn fail(&mut self, error: ClientError) -> ClientError {
        self.assigned.clear();
        if let Some(group) = &mut self.group {
            group.owned.clear();
            group.failed = Some(error.clone());
        }
        error
    }

    /// Begins to read partitions that the group has assigned.
    fn take_over(&mut self, assignment: Assignment) {
        let Some(group) = &mut self.group else { return };
        let Assignment { partitions, member_id, member_epoch } = assignment;
        (group.member_id, group.member_epoch) = (member_id, member_epoch);
        let (mut starts, mut ids) = (BTreeMap::new(), BTreeMap::new());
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
            // Offsets are those of this very topic, whatever has its name by now.
            let pin = id.map(|id| {
                let known = self.client.known_pin(&key.0).filter(|pin| pin.id() == id);
                known.unwrap_or_else(|| Pin::new(&key.0, id, 0))
            });
            self.start(key, pin, *start);
        }
    }

    /// Stops reading partitions that others get; returns what to commit of them.
    pub(super) fn give_up(&mut self, keys: &[Key]) -> Vec<OffsetCommit> {
        let Some(group) = &mut self.group else { return Vec::new() };
        let is_open = group.settle();
        let owned = keys.iter().filter(|key| group.owned.contains_key(key));
        let position = |key: &Key| self.assigned.get(key)?.position.filter(|_| group.auto_commit.is_some());
        let mut positions: BTreeMap<_, _> = owned.map(|key| (named(key), position(key))).collect();
        if !positions.is_empty() {
            group.notify(Rebalance::Revoked(&mut positions));
        }
        let changed = positions.into_iter().filter_map(|(of, offset)| {
            let key = (of.topic, PartitionIndex::new(of.partition));
            let (committed, offset) = (*group.owned.get(&key)?, offset?);
            (is_open || committed != Some(offset)).then(|| commit_of(&key, offset))
        });
        let changed = changed.collect();
        self.forget(keys);
        changed
    }

    fn forget(&mut self, keys: &[Key]) {
        for key in keys {
            let assigned = self.assigned.remove(key);
            self.note_uncommitted(assigned.as_ref());
            if let Some(group) = &mut self.group {
                group.owned.remove(key);
            }
        }
    }

    /// Positions that are not committed yet: all, while a commit is under way that may store others.
    pub(super) fn uncommitted(&self) -> Vec<OffsetCommit> {
        let is_open = self.group.as_ref().is_some_and(|group| group.under_way.is_some());
        let owned = self.group.iter().flat_map(|group| &group.owned);
        let moved = owned.filter_map(|(key, committed)| {
            let position = self.assigned.get(key)?.position?;
            (is_open || *committed != Some(position)).then(|| commit_of(key, position))
        });
        moved.collect()
    }

    fn tick(&mut self) {
        let Some(group) = &mut self.group else { return };
        group.tick_at = deadline(group.auto_commit.unwrap_or(AUTO_COMMIT));
        let unknown: BTreeSet<_> = group
            .owned
            .keys()
            .map(|(topic, _)| topic)
            .filter(|topic| !group.counts.contains_key(*topic))
            .collect();
        let counts = unknown.into_iter().filter_map(|topic| {
            let (_, metadata) = self.client.known_topic(topic)?;
            Some((topic.clone(), end_of(&metadata)))
        });
        let counts: Vec<_> = counts.collect();
        group.counts.extend(counts);
        if group.auto_commit.is_some() {
            self.auto_commit();
        }
    }

    /// Commits what was handed out, unless the last such commit is still under way.
    fn auto_commit(&mut self) {
        if self.group.as_mut().is_none_or(|group| group.settle()) {
            return;
        }
        let offsets = self.uncommitted();
        let Some(group) = &mut self.group else { return };
        if !offsets.is_empty() {
            group.under_way = Some(group.commit(offsets));
        }
    }

    /// A partition's leader has said where the partition begins. Where that is anywhere but at its oldest record, it is committed before the
    /// first record is processed: whoever takes over would begin later still.
    pub(in crate::consumer) fn begun(&mut self, key: &Key, offset: Offset) {
        if let Some(group) = &self.group
            && group.owned.get(key) == Some(&None)
            && group.start != StartAt::Earliest
        {
            drop(group.commit(vec![commit_of(key, offset)]));
        }
    }

    /// Whether a partition that could not be read is read on by and by, since it is still the member's.
    pub(in crate::consumer) fn reads_on(&mut self, key: &Key, error: &ClientError) -> bool {
        let is_ours = self.group.as_ref().is_some_and(|group| group.owned.contains_key(key));
        if !is_ours || !error.is_retriable() {
            return false;
        }
        tracing::warn!(topic = key.0, partition = %key.1, %error, "a partition can't be read now");
        let Some(assigned) = self.assigned.get(key) else { return false };
        let start = match (assigned.position, &self.group) {
            (Some(position), _) => StartAt::Offset(position),
            (None, Some(group)) => group.start_of(&key.0, key.1.get()),
            (None, None) => return false,
        };
        let (pin, settled) = (assigned.pin.clone(), assigned.settled);
        self.start_after(PAUSE, key.clone(), pin, start);
        if let Some(settled) = settled {
            self.settle_at(key, settled);
        }
        true
    }
}
