//! The group member behind a Subscribe stream: sends heartbeats to the coordinator, passes assignments on to
//! the client, and commits the client's offsets.
//!
//! | module | contents |
//! |---|---|
//! | `serve` | the stream from the first message to its end |
//! | `commits` | stores offsets |

mod commits;
mod serve;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_groups::groups::requests::{self as groups, InternalTopics};
use vltava_coordinator::{
    ConsumerHeartbeat, GroupId, InstanceId, MemberId, MemberStatus, OffsetAndMetadata, OffsetKey,
};
use vltava_model::{ErrorClass, ErrorCode, PartitionIndex, Refusal, TopicPartition};
use vltava_proto::v1::subscribe_response::Event;
use vltava_proto::v1::{
    AssignedPartition, JoinGroup, JoinedGroup, NamedPartition, PartitionsAssigned, PartitionsRevoked,
    SubscribeResponse,
};

use super::owned_partitions::OwnedPartitions;
use super::streams::{MemberStreams, StreamLease};

/// The default session timeout: how long a member keeps its partitions without a stream.
const SESSION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3);
/// `group.max.session.timeout.ms`, as for all groups.
const SESSION_TIMEOUT_MAX: Duration = Duration::from_secs(30 * 60);
/// The default rebalance timeout, as Kafka's `max.poll.interval.ms`.
const REBALANCE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(300);
/// How soon a request is retried after a transient error of the coordinator.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The longest id or name of a member, in bytes: every description of the group includes them.
const NAME_MAX: usize = 255;

pub struct Member {
    groups: Arc<GroupCoordinators>,
    caller: Caller,
    group: GroupId,
    id: MemberId,
    instance: Option<InstanceId>,
    rack: Option<Arc<str>>,
    session: Duration,
    epoch: i32,
    partitions: OwnedPartitions,
    next_heartbeat: Instant,
    /// Messages that wait to be sent to the client.
    outbox: Vec<SubscribeResponse>,
}

fn millis(ms: u32, default: Duration) -> Duration {
    if ms == 0 { default } else { Duration::from_millis(ms.into()) }
}

fn invalid(why: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}

/// Fields that only the first heartbeat has.
struct Subscription {
    rebalance_timeout: Duration,
    topics: Vec<Arc<str>>,
    pattern: Arc<str>,
}

impl Member {
    /// Joins the group, or resumes the client's earlier membership. Fails if another broker coordinates the
    /// group.
    pub async fn join(
        groups: Arc<GroupCoordinators>,
        streams: &Arc<MemberStreams>,
        mut caller: Caller,
        join: JoinGroup,
    ) -> Result<(Self, StreamLease), Refusal> {
        if join.group_id.is_empty() {
            return Err(Refusal::new(ErrorCode::InvalidGroupId, "the group id must not be empty"));
        }
        if join.topics.is_empty() && join.topic_pattern.is_empty() {
            return Err(invalid("a member must subscribe to topics or a topic_pattern"));
        }
        let names = [&join.member_id, &join.member_name, &join.client_id, &join.client_rack];
        if names.iter().any(|name| name.len() > NAME_MAX) {
            return Err(invalid(
                "member_id, member_name, client_id and client_rack can have at most 255 bytes",
            ));
        }
        let session = millis(join.session_timeout_ms, SESSION_TIMEOUT_DEFAULT);
        if session > SESSION_TIMEOUT_MAX {
            let message = format!("session_timeout_ms must be at most {}", SESSION_TIMEOUT_MAX.as_millis());
            return Err(Refusal::new(ErrorCode::InvalidSessionTimeout, message));
        }
        caller.client_id = Some(join.client_id.into());
        let group = GroupId::from(join.group_id);
        // Authorise first: the new stream ends the member's current one.
        authorise(&caller, Operation::Read, &Resource::Group(group.as_str()))?;
        for topic in &join.topics {
            authorise(&caller, Operation::Describe, &Resource::Topic(topic))?;
        }
        let coordinator = groups::coordinator(&groups.state, &caller, &group).await?;
        if coordinator != groups.state.node_id {
            let message =
                format!("node {coordinator} coordinates group '{group}', not node {}", groups.state.node_id);
            return Err(Refusal::new(ErrorCode::NotCoordinator, message).with_leader(Some(coordinator)));
        }
        let id = match &*join.member_id {
            "" => MemberId::from(format!("{:032x}", rand::random::<u128>())),
            known => MemberId::from(known),
        };
        let lease = streams.register(&group, &id);
        let subscription = Subscription {
            rebalance_timeout: millis(join.rebalance_timeout_ms, REBALANCE_TIMEOUT_DEFAULT),
            topics: join.topics.into_iter().map(Into::into).collect(),
            pattern: join.topic_pattern.into(),
        };
        let instance = Some(join.member_name).filter(|name| !name.is_empty()).map(Into::into);
        let mut member = Self {
            groups,
            caller,
            group,
            id,
            instance,
            rack: Some(join.client_rack).filter(|rack| !rack.is_empty()).map(Into::into),
            session,
            epoch: 0,
            partitions: OwnedPartitions::default(),
            next_heartbeat: Instant::now(),
            outbox: Vec::new(),
        };
        let resumed = member.resume(&join.owned, &join.releasing).await?;
        let event = JoinedGroup { member_id: member.id.to_string(), resumed };
        member.send_event(Event::Joined(event));
        let status =
            if member.epoch > 0 { MemberStatus::Member(member.epoch) } else { MemberStatus::Joining };
        member.heartbeat(status, Some(subscription)).await?;
        Ok((member, lease))
    }

    /// Finds out whether the coordinator still has the member, with all the partitions that the client still
    /// reads.
    async fn resume(
        &mut self,
        owned: &[NamedPartition],
        releasing: &[NamedPartition],
    ) -> Result<bool, Refusal> {
        let group = self.group.clone();
        let id = self.id.clone();
        let kept = groups::ask(&self.groups, &self.caller, Operation::Read, &self.group, move |turn| {
            turn.groups.consumer_member(&group, &id)
        });
        let Some(kept) = kept.await? else { return Ok(false) };
        self.epoch = kept.epoch;
        let image = self.groups.state.image();
        let find = |named: &NamedPartition| {
            let topic = image.topic_named(&named.topic)?;
            let of = TopicPartition::new(topic.id, PartitionIndex::new(named.partition));
            kept.partitions.contains(&of).then(|| (of, topic.name.clone()))
        };
        let Some(read) = owned.iter().map(find).collect::<Option<Vec<_>>>() else { return Ok(false) };
        self.partitions = OwnedPartitions::new(read);
        // Those that are missing here were released before the stream broke.
        self.partitions.add_revoked(releasing.iter().filter_map(find));
        Ok(true)
    }

    /// Sends a regular heartbeat, and schedules a retry after a transient error.
    async fn regular_heartbeat(&mut self) -> Result<(), Refusal> {
        match self.heartbeat(MemberStatus::Member(self.epoch), None).await {
            Err(refusal)
                if refusal.code != ErrorCode::NotCoordinator
                    && refusal.code.class() != ErrorClass::GiveUp =>
            {
                tracing::debug!(group = %self.group, member = %self.id, %refusal, "the heartbeat is retried");
                self.next_heartbeat = Instant::now() + RETRY_BACKOFF;
                Ok(())
            }
            result => result,
        }
    }

    async fn heartbeat(
        &mut self,
        status: MemberStatus,
        subscription: Option<Subscription>,
    ) -> Result<(), Refusal> {
        let (rebalance_timeout, topics, pattern) = match subscription {
            Some(subscription) => {
                (Some(subscription.rebalance_timeout), Some(subscription.topics), Some(subscription.pattern))
            }
            None => (None, None, None),
        };
        let heartbeat = ConsumerHeartbeat {
            member: self.id.clone(),
            status,
            instance: self.instance.clone(),
            rack: self.rack.clone(),
            client: groups::client(&self.caller),
            rebalance_timeout,
            topics,
            pattern,
            assignor: None,
            owned: Some(self.partitions.all()),
        };
        let hidden = InternalTopics::Hidden;
        let response =
            groups::consumer_heartbeat(&self.groups, &self.caller, &self.group, heartbeat, hidden).await?;
        self.next_heartbeat = Instant::now() + response.interval;
        self.epoch = response.epoch.unwrap_or(self.epoch);
        if let Some(assignment) = response.assignment {
            self.partitions.assign(assignment);
        }
        if let Err(refusal) = self.send_assignment().await {
            // It is a member nevertheless. The next heartbeat retries, and fails if the error is permanent.
            tracing::debug!(group = %self.group, member = %self.id, %refusal, "committed offsets can't be read now");
            self.next_heartbeat = Instant::now() + RETRY_BACKOFF;
        }
        Ok(())
    }

    /// Sends the client its revoked partitions, and its new ones with their committed offsets. Like Kafka's
    /// consumers, it waits for offsets that are pending in an open transaction.
    async fn send_assignment(&mut self) -> Result<(), Refusal> {
        let partitions = self.partitions.revoke();
        if !partitions.is_empty() {
            self.send_event(Event::Revoked(PartitionsRevoked { partitions }));
        }
        let image = self.groups.state.image();
        let missing = self.partitions.missing(|id| image.topic(id).map(|topic| topic.name.clone()));
        if missing.is_empty() {
            return Ok(());
        }
        let group = self.group.clone();
        let keys = missing.clone();
        let found = groups::ask(&self.groups, &self.caller, Operation::Read, &self.group, move |turn| {
            let find = |(of, topic): &(TopicPartition, Arc<str>)| {
                let key = OffsetKey { topic: topic.clone(), partition: of.partition };
                if turn.groups.is_pending(&group, &key) {
                    return None;
                }
                // An offset of an earlier topic of that name does not count.
                let is_of_current_topic =
                    |at: &&OffsetAndMetadata| at.topic_id.is_none_or(|id| id == of.topic);
                Some(turn.groups.committed(&group, &key).filter(is_of_current_topic).cloned())
            };
            keys.iter().map(find).collect::<Vec<_>>()
        });
        // Starting from an offset that an open transaction replaces would process records twice. The other
        // partitions need not wait.
        let found = found.await?;
        let count = missing.len();
        let stable = missing.into_iter().zip(found).filter_map(|(of, found)| Some((of, found?)));
        let (missing, committed): (Vec<_>, Vec<_>) = stable.unzip();
        if missing.len() < count {
            self.next_heartbeat = self.next_heartbeat.min(Instant::now() + RETRY_BACKOFF);
        }
        if missing.is_empty() {
            return Ok(());
        }
        let new_partitions =
            missing.iter().zip(committed).map(|((of, topic), committed)| AssignedPartition {
                topic: topic.to_string(),
                topic_id: of.topic.to_wire(),
                partition: of.partition.get(),
                committed_offset: committed.as_ref().map(|committed| committed.offset.get()),
                metadata: committed.map(|committed| committed.metadata.to_string()).unwrap_or_default(),
            });
        let member_epoch = u32::try_from(self.epoch).unwrap_or_default();
        let assigned = PartitionsAssigned { partitions: new_partitions.collect(), member_epoch };
        self.partitions.add(missing);
        self.send_event(Event::Assigned(assigned));
        Ok(())
    }

    fn send_event(&mut self, event: Event) {
        self.outbox.push(SubscribeResponse { event: Some(event) });
    }

    /// Frees the partitions at once. Those of a static member are kept for the client that returns with its
    /// name.
    async fn leave(&mut self) {
        let status = if self.instance.is_some() { MemberStatus::Pausing } else { MemberStatus::Leaving };
        (self.partitions, self.epoch) = (OwnedPartitions::default(), 0);
        if let Err(refusal) = self.heartbeat(status, None).await {
            tracing::debug!(group = %self.group, member = %self.id, %refusal, "the heartbeat of a leaving member failed");
        }
    }

    /// Keeps the membership for the session timeout, in case the client reconnects.
    async fn linger(mut self, lease: &mut StreamLease) {
        let until = Instant::now() + self.session;
        if self.instance.is_some() && self.epoch > 0 {
            self.leave().await;
        }
        if self.instance.take().is_some() {
            // A static member has left temporarily: the coordinator expects no heartbeats.
            self.next_heartbeat = until;
        }
        while Instant::now() < until {
            tokio::select! {
                () = lease.replaced() => return,
                () = tokio::time::sleep_until(self.next_heartbeat.min(until)) => {}
            }
            if self.next_heartbeat < until && self.regular_heartbeat().await.is_err() {
                return;
            }
        }
        self.leave().await;
    }
}

#[cfg(test)]
mod tests;
