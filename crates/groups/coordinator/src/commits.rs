//! Committed offsets of all groups: commits, also in transactions, deletion and expiry.

use vltava_model::{ErrorCode, ProducerId, TopicPartition};

use crate::consumer_protocol::CONSUMER;
use crate::coordinator::Coordinator;
use crate::group::Group;
use crate::group_step::GroupStep;
use crate::ids::{GroupId, MemberId};
use crate::offsets::{OffsetAndMetadata, OffsetKey, SourceOffset};
use crate::open_transactions::VerificationGuard;
use crate::output::Output;
use crate::record::Record;
use crate::request::{Commit, Context};
use crate::transactions::Producer;

impl Coordinator {
    /// Handles `OffsetCommit`: one result for each offset, in order. Creates the group if it does not exist.
    ///
    /// # Errors
    /// When this member may not commit.
    pub fn commit(
        &mut self,
        context: &mut Context<'_>,
        id: &GroupId,
        commit: Commit,
        output: &mut Output,
    ) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
        self.commit_as(context, id, None, commit, output)
    }

    /// Returns a guard for [`Self::commit_in_transaction`]. Like any response, it is sent once all earlier
    /// records are durable.
    pub fn guard(&self) -> VerificationGuard {
        self.transactions.guard()
    }

    /// Handles `TxnOffsetCommit`: the offsets take effect when the producer's transaction commits. The first
    /// offsets of a transaction need `verified`: a guard taken before the transaction coordinator confirmed
    /// that the transaction is open and includes this partition.
    ///
    /// # Errors
    /// `INVALID_TXN_STATE` when the transaction has yet to be verified. Others when this member may not
    /// commit, or the transaction may have ended meanwhile.
    pub fn commit_in_transaction(
        &mut self,
        context: &mut Context<'_>,
        id: &GroupId,
        (producer, verified): (Producer, Option<VerificationGuard>),
        commit: Commit,
        output: &mut Output,
    ) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
        if !self.transactions.is_open(producer) {
            let verified = verified.ok_or(ErrorCode::InvalidTxnState)?;
            if !self.transactions.has_not_ended_since(producer.id, verified) {
                // The client retries, and the transaction is verified again.
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
        }
        let results = self.commit_as(context, id, Some(producer), commit, output).map_err(to_classic_code)?;
        Ok(results.into_iter().map(|result| result.map_err(to_classic_code)).collect())
    }

    fn commit_as(
        &mut self,
        context: &mut Context<'_>,
        id: &GroupId,
        producer: Option<Producer>,
        commit: Commit,
        output: &mut Output,
    ) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
        if self.is_share_group(id) {
            return Err(ErrorCode::GroupIdNotFound);
        }
        if !self.groups.contains_key(id) {
            if !commit.is_from_outside() {
                return Err(ErrorCode::IllegalGeneration);
            }
            self.groups.insert(id.clone(), Group::new());
        }
        let settings = self.settings.clone();
        let cluster = self.cluster.clone();
        let wall_ms = context.wall_ms;
        let group = self.groups.get_mut(id).ok_or(ErrorCode::UnknownServerError)?;
        // Older clients can't send their member id in a transaction. Their producers fence each other instead.
        let is_anonymous = producer.is_some() && commit.member.is_none() && commit.generation.is_none();
        let streams = group.streams.as_ref().filter(|_| !is_anonymous);
        let check_streams = |key: Option<&OffsetKey>| {
            streams.map_or(Ok(()), |it| it.check_commit(commit.member.as_ref(), commit.generation, key))
        };
        check_streams(None)?;
        let committer = match &group.consumer {
            _ if is_anonymous || streams.is_some() => None,
            Some(consumer) => Some(consumer.committer(commit.member.as_ref(), commit.generation)?),
            None => {
                let step = GroupStep { group: id, settings: &settings, cluster: &*cluster, context, output };
                match group.classic.check_commit(&step, &commit) {
                    // The next owner of its partitions waits for the transaction to end.
                    Err(ErrorCode::RebalanceInProgress) if producer.is_some() => {}
                    checked => checked?,
                }
                None
            }
        };
        let expires = commit.retention.map(|retention| wall_ms.saturating_add(millis(retention)));
        let mut results = Vec::with_capacity(commit.offsets.len());
        for new in commit.offsets {
            if is_longer(&new.metadata, settings.metadata_max) {
                results.push(Err(ErrorCode::OffsetMetadataTooLarge));
                continue;
            }
            if let Err(code) = check_streams(Some(&new.key)) {
                results.push(Err(code));
                continue;
            }
            let topic = new.topic_id.or_else(|| cluster.topic(&new.key.topic).map(|topic| topic.id));
            if let (Some(committer), Some(consumer)) = (&committer, &group.consumer) {
                let partition = topic.map(|topic| TopicPartition::new(topic, new.key.partition));
                if let Err(code) = consumer.check_commit(committer, partition) {
                    results.push(Err(code));
                    continue;
                }
            }
            let value = new.offset.map(|offset| OffsetAndMetadata {
                offset,
                leader_epoch: new.leader_epoch,
                metadata: new.metadata,
                at_ms: wall_ms,
                expires_ms: expires,
                topic_id: new.topic_id,
                is_mirrored: false,
                source: group
                    .offsets
                    .in_topic(&new.key, topic)
                    .and_then(|previous| Some(SourceOffset { is_assumed: false, ..previous.source? })),
            });
            let group_id = id.clone();
            let key = new.key.clone();
            output.records.push(match (producer, value) {
                (Some(producer), Some(value)) => {
                    self.transactions.add(producer, id);
                    group.offsets.put_pending(new.key, producer, value.clone());
                    Record::PendingOffset { group: group_id, key, producer, value }
                }
                (Some(_), None) => {
                    // A pending offset can't be a deletion.
                    results.push(Err(ErrorCode::InvalidRequest));
                    continue;
                }
                (None, value) => {
                    group.offsets.put(new.key, value.clone());
                    Record::Offset { group: group_id, key, value }
                }
            });
            results.push(Ok(()));
        }
        self.remove_if_vacant(id);
        Ok(results)
    }

    /// Applies an end marker: the pending offsets of the producer's transaction are committed or dropped.
    pub fn end_transaction(&mut self, producer: ProducerId, is_commit: bool) {
        for id in self.transactions.end(producer) {
            if let Some(group) = self.groups.get_mut(&id) {
                group.offsets.end(producer, is_commit);
            }
            self.remove_if_vacant(&id);
        }
    }

    /// Validates a member's `OffsetFetch`. Requests without a member, or with a negative epoch, are always
    /// allowed.
    ///
    /// # Errors
    /// When the member is unknown, or its epoch is stale.
    pub fn check_fetch(&self, id: &GroupId, member: &MemberId, epoch: i32) -> Result<(), ErrorCode> {
        match self.groups.get(id).filter(|_| epoch >= 0) {
            Some(Group { streams: Some(streams), .. }) => streams.check_fetch(member, epoch),
            Some(Group { consumer: Some(consumer), .. }) => consumer.check_fetch(member, epoch),
            _ => Ok(()),
        }
    }

    /// `None` if the group has committed no offset for the partition.
    pub fn committed(&self, id: &GroupId, key: &OffsetKey) -> Option<&OffsetAndMetadata> {
        self.groups.get(id)?.offsets.committed().get(key)
    }

    /// Whether an open transaction may change the offset: `UNSTABLE_OFFSET_COMMIT` for clients that require
    /// stable offsets.
    pub fn is_pending(&self, id: &GroupId, key: &OffsetKey) -> bool {
        self.groups.get(id).is_some_and(|group| group.offsets.is_pending(key))
    }

    pub fn all_committed(&self, id: &GroupId) -> impl Iterator<Item = (&OffsetKey, &OffsetAndMetadata)> {
        self.groups.get(id).into_iter().flat_map(|group| group.offsets.committed())
    }

    /// Like [`Self::all_committed`], but a lower pending offset takes the place of the committed one.
    pub fn all_lowest_offsets(&self, id: &GroupId) -> impl Iterator<Item = (&OffsetKey, &OffsetAndMetadata)> {
        self.groups.get(id).into_iter().flat_map(|group| group.offsets.lowest())
    }

    /// Deletes offsets of a group, except for subscribed topics: one result for each, in order.
    ///
    /// # Errors
    /// When the group does not exist, or has members that are not consumers.
    pub fn delete_offsets(
        &mut self,
        id: &GroupId,
        keys: Vec<OffsetKey>,
        output: &mut Output,
    ) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
        if self.is_share_group(id) {
            return self.delete_share_offsets(id, &keys, output).map(|()| vec![Ok(()); keys.len()]);
        }
        let group = self.groups.get_mut(id).ok_or(ErrorCode::GroupIdNotFound)?;
        let subscribed = if group.is_empty() { Some(Vec::new()) } else { group.subscribed_topics() };
        if subscribed.is_none() && group.classic.protocol_type().is_none_or(|name| &**name != CONSUMER) {
            return Err(ErrorCode::NonEmptyGroup);
        }
        let mut results = Vec::with_capacity(keys.len());
        for key in keys {
            // Consumers whose subscriptions are unknown may read any topic.
            if subscribed.as_ref().is_none_or(|topics| topics.binary_search(&key.topic).is_ok()) {
                results.push(Err(ErrorCode::GroupSubscribedToTopic));
                continue;
            }
            if group.offsets.put(key.clone(), None) {
                output.records.push(Record::Offset { group: id.clone(), key, value: None });
            }
            results.push(Ok(()));
        }
        self.delete_if_unused(id, output);
        Ok(results)
    }

    /// Deletes a group without members.
    pub fn delete_group(&mut self, id: &GroupId, output: &mut Output) -> Result<(), ErrorCode> {
        if self.is_share_group(id) {
            return self.shares.delete(id, output);
        }
        let group = self.groups.get_mut(id).ok_or(ErrorCode::GroupIdNotFound)?;
        if !group.is_empty() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        let deleted = std::mem::take(&mut group.offsets);
        let tombstone = |key: &OffsetKey| Record::Offset { group: id.clone(), key: key.clone(), value: None };
        output.records.extend(deleted.keys().map(tombstone));
        self.delete_if_unused(id, output);
        Ok(())
    }

    /// Deletes a group that has neither members nor offsets.
    fn delete_if_unused(&mut self, id: &GroupId, output: &mut Output) {
        let Some(group) = self.groups.get_mut(id) else { return };
        if !group.is_empty() || !group.offsets.is_empty() {
            return;
        }
        group.delete_membership(id, &mut output.records);
        self.remove_if_vacant(id);
    }

    /// Deletes expired offsets, unless they are kept or an open transaction may replace them, and groups that
    /// have nothing left.
    pub fn expire(
        &mut self,
        wall_ms: i64,
        is_kept: impl Fn(&GroupId, &OffsetKey) -> bool,
        output: &mut Output,
    ) {
        self.transactions.prune_ended();
        self.expire_after(self.settings.offsets_retention, wall_ms, is_kept, output);
    }

    /// Like [`Self::expire`] with another retention, as a limit for offsets that it has kept.
    pub fn expire_after(
        &mut self,
        retention: std::time::Duration,
        wall_ms: i64,
        is_kept: impl Fn(&GroupId, &OffsetKey) -> bool,
        output: &mut Output,
    ) {
        let retention = millis(retention);
        let is_kept = &is_kept;
        self.delete_offsets_where(output, |id, group| {
            let id = id.clone();
            let expiry = group.expiry();
            move |key: &OffsetKey, committed: &OffsetAndMetadata| {
                expiry.is_expired(key, committed, wall_ms, retention) && !is_kept(&id, key)
            }
        });
    }

    /// Deletes the offsets of partitions that no longer exist.
    pub fn delete_obsolete_offsets(
        &mut self,
        is_gone: impl Fn(&OffsetKey, &OffsetAndMetadata) -> bool,
        output: &mut Output,
    ) {
        let is_gone = &is_gone;
        self.delete_offsets_where(output, |_, _| {
            move |key: &OffsetKey, committed: &OffsetAndMetadata| is_gone(key, committed)
        });
    }

    fn delete_offsets_where<F: Fn(&OffsetKey, &OffsetAndMetadata) -> bool>(
        &mut self,
        output: &mut Output,
        rule: impl Fn(&GroupId, &Group) -> F,
    ) {
        let mut changed = Vec::new();
        for (id, group) in &self.groups {
            let is_obsolete = rule(id, group);
            let committed = group.offsets.committed().iter();
            let obsolete = committed
                .filter(|(key, committed)| is_obsolete(key, committed) && !group.offsets.is_pending(key));
            let obsolete: Vec<_> = obsolete.map(|(key, _)| key.clone()).collect();
            if !obsolete.is_empty() || (group.offsets.is_empty() && group.is_empty()) {
                changed.push((id.clone(), obsolete));
            }
        }
        for (id, obsolete) in changed {
            if let Some(group) = self.groups.get_mut(&id) {
                for key in obsolete {
                    group.offsets.put(key.clone(), None);
                    output.records.push(Record::Offset { group: id.clone(), key, value: None });
                }
            }
            self.delete_if_unused(&id, output);
        }
    }
}

/// In transactions, clients handle only the error code of classic groups.
fn to_classic_code(code: ErrorCode) -> ErrorCode {
    if code == ErrorCode::StaleMemberEpoch { ErrorCode::IllegalGeneration } else { code }
}

/// Counts characters as Java does: in UTF-16 code units.
pub(crate) fn is_longer(text: &str, max: usize) -> bool {
    text.len() > max && text.encode_utf16().count() > max
}

fn millis(time: std::time::Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
