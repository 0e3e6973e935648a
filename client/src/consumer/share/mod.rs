//! A member of a share group: it takes records from the same partitions as the others, and acknowledges each by
//! itself.
//!
//! ```no_run
//! use vltava_client::{AcknowledgeType, Client, ShareConsumer, ShareOptions};
//!
//! # async fn run(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let mut consumer = ShareConsumer::new(client, "workers", ["jobs"], ShareOptions::default());
//! for job in consumer.poll(std::time::Duration::from_secs(1)).await? {
//!     println!("attempt {}: {:?}", job.delivery_count, job.record.value);
//!     consumer.acknowledge(&job, AcknowledgeType::Accept);
//! }
//! consumer.close().await?;
//! # Ok(())
//! # }
//! ```

mod buffer;
mod membership;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_model::{ErrorCode, NodeId, TopicId, TopicPartition};
use vltava_proto::v1::share_consume_response::Event;
use vltava_proto::v1::{FetchShared, SharedPartitionError};

use self::buffer::RecordBuffer;
use self::membership::ShareMembership;
use self::session::{LeaderSession, SessionEvent, SessionId, partition_from_proto};
use super::{ConsumedRecord, deadline};
use crate::backoff::Backoff;
use crate::cluster::Client;
use crate::cluster::metadata_watcher::TopicWatch;
use crate::error::ClientError;
use crate::metadata_cache::partition_of;
use crate::waits::Wait;

/// How often the leaders are looked up without a reason: one that hangs says nothing.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// After so long without a failure, the consumer no longer counts as waiting.
const RECOVERY_TIME: Duration = Duration::from_secs(1);

/// The settings of a [`ShareConsumer`]. All others are configs of its group.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ShareOptions {
    /// The maximum number of records that one poll returns, and requests from each leader. Brokers send fewer
    /// to a slow member. Default: 500.
    pub max_poll_records: u32,
    /// How many bytes a poll requests from each leader. A larger batch is still delivered. Default: 4 MiB.
    pub max_fetch_bytes: u32,
    /// `client.id`: shown in the group's description.
    pub client_id: String,
}

impl Default for ShareOptions {
    fn default() -> Self {
        Self { max_poll_records: 500, max_fetch_bytes: 4 << 20, client_id: String::new() }
    }
}

/// The outcome of processing a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The record was processed successfully.
    Accept,
    /// The attempt failed. The record is redelivered unless it has reached the delivery limit.
    Release,
    /// The record must not be retried. It is dead-lettered if the group has a dead-letter topic.
    Reject,
    /// Processing needs more time. The next [`ShareConsumer::commit`] or poll renews the record's lock.
    Renew,
}

/// A record that this member holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareRecord {
    /// The record.
    pub record: ConsumedRecord,
    /// The number of this delivery attempt, starting at 1.
    pub delivery_count: u32,
    /// How long the member has to acknowledge or renew it, from its delivery and from each renewal.
    pub lock_duration: Duration,
    topic_id: TopicId,
    session: SessionId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RouteCause {
    Interval,
    /// Of the assignment or the metadata.
    Change,
    Failure,
}

/// A member of a share group. Delivery is at least once. See the [module](crate::consumer::share) for an
/// example.
///
/// Dropping it without [`Self::close`] discards unsent acknowledgements, and counts as a failed attempt for
/// each record that it holds.
pub struct ShareConsumer {
    client: Client,
    group: String,
    topics: Vec<String>,
    options: ShareOptions,
    membership: ShareMembership,
    sessions: BTreeMap<SessionId, LeaderSession>,
    last_session: SessionId,
    /// Bounded by what the sessions have asked for.
    events: mpsc::UnboundedReceiver<SessionEvent>,
    event_sender: mpsc::UnboundedSender<SessionEvent>,
    buffer: RecordBuffer,
    /// Of all topics that were ever assigned.
    topic_names: BTreeMap<TopicId, Arc<str>>,
    metadata_updates: watch::Receiver<()>,
    _watches: Vec<TopicWatch>,
    /// At most one request for metadata.
    lookups: JoinSet<()>,
    /// When the partitions are next matched with their leaders.
    route_at: Instant,
    route_cause: RouteCause,
    backoff: Backoff,
    retry_wait: Option<Wait>,
    /// For the next poll.
    fetch_error: Option<ClientError>,
    /// The first since the last commit.
    acknowledge_error: Option<ClientError>,
}

impl ShareConsumer {
    /// Joins a group in the background, and creates the group if necessary. [`Self::poll`] reports a failure
    /// to join.
    ///
    /// The group config `share.auto.offset.reset` decides where a new group starts. By default it starts
    /// after the newest record.
    ///
    /// # Panics
    /// Panics if it is called outside a tokio runtime.
    pub fn new<T: Into<String>>(
        client: Client,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = T>,
        options: ShareOptions,
    ) -> Self {
        let (group, topics): (_, Vec<String>) = (group.into(), topics.into_iter().map(Into::into).collect());
        let (event_sender, events) = mpsc::unbounded_channel();
        Self {
            membership: ShareMembership::join(&client, &group, &topics, &options.client_id),
            metadata_updates: client.metadata_updates(),
            _watches: topics.iter().map(|topic| client.watch_topic(topic)).collect(),
            client,
            group,
            topics,
            options,
            sessions: BTreeMap::new(),
            last_session: 0,
            events,
            event_sender,
            buffer: RecordBuffer::default(),
            topic_names: BTreeMap::new(),
            lookups: JoinSet::new(),
            route_at: Instant::now(),
            route_cause: RouteCause::Interval,
            backoff: Backoff::new(Duration::from_millis(20), Duration::from_millis(500)),
            retry_wait: None,
            fetch_error: None,
            acknowledge_error: None,
        }
    }

    /// Sends pending acknowledgements, and waits up to `timeout` for records. The result is empty if none
    /// arrive. A record that is not acknowledged within its lock duration counts as a failed attempt.
    ///
    /// # Retries
    /// Connection failures and changes of leader or coordinator are retried indefinitely.
    ///
    /// # Errors
    /// Fails if joining the group or reading a partition fails permanently, for example because of a missing
    /// ACL, or if a batch is corrupted. Only [`Self::commit`] and [`Self::close`] report failed
    /// acknowledgements.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Records that arrive after a cancellation are kept for the next poll, but
    /// their locks can expire meanwhile.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ShareRecord>, ClientError> {
        let until = deadline(timeout);
        self.sessions.values_mut().for_each(LeaderSession::send_acknowledgements);
        let fetch = FetchShared {
            max_records: self.options.max_poll_records.max(1),
            max_bytes: self.options.max_fetch_bytes,
        };
        loop {
            while let Ok(event) = self.events.try_recv() {
                self.handle(event);
            }
            self.fetch_error.take().map_or(Ok(()), Err)?;
            let records = self.buffer.take(fetch.max_records as usize)?;
            if !records.is_empty() {
                return Ok(records);
            }
            self.route()?;
            self.sessions.values_mut().for_each(|session| session.fetch(fetch));
            tokio::select! {
                Some(event) = self.events.recv() => self.handle(event),
                () = self.membership.changed() => self.route_soon(),
                Ok(()) = self.metadata_updates.changed() => self.route_soon(),
                () = tokio::time::sleep_until(self.route_at) => {}
                () = tokio::time::sleep_until(until) => return Ok(Vec::new()),
            }
        }
    }

    /// Records the outcome of processing a record. The next poll, commit or close sends it to the broker.
    pub fn acknowledge(&mut self, held: &ShareRecord, acknowledge_type: AcknowledgeType) {
        let partition = TopicPartition::new(held.topic_id, held.record.partition);
        match self.sessions.get_mut(&held.session) {
            Some(session) => session.acknowledge(partition, held.record.offset, acknowledge_type),
            None => {
                let message = "the stream that delivered the records has ended";
                self.acknowledgements_failed(&ClientError::new(ErrorCode::InvalidRecordState, message));
            }
        }
    }

    /// Sends pending acknowledgements, and waits up to [`Client::request_timeout`] until they are durable.
    ///
    /// # Errors
    /// Returns the first failure of an acknowledgement since the last commit, for example after a lock
    /// expired or a leader changed. Acknowledgements are not retried, so the record may be redelivered. The
    /// consumer remains usable.
    ///
    /// # Cancel safety
    /// This method is cancel safe. The next commit or close reports the result.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::{AcknowledgeType, ShareConsumer, ShareRecord};
    /// # async fn run(mut consumer: ShareConsumer, job: ShareRecord) -> Result<(), Box<dyn std::error::Error>> {
    /// consumer.acknowledge(&job, AcknowledgeType::Accept);
    /// if let Err(error) = consumer.commit().await {
    ///     eprintln!("the job may run again: {error}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.sessions.values_mut().for_each(LeaderSession::send_acknowledgements);
        self.wait_while(LeaderSession::has_unconfirmed).await;
        self.acknowledge_error.take().map_or(Ok(()), Err)
    }

    /// Commits and leaves the group. Unacknowledged records go to other members, and their current attempt
    /// does not count towards the delivery limit.
    ///
    /// # Errors
    /// Fails as [`Self::commit`] does.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. Cancelling it can have the same effect as dropping the consumer.
    pub async fn close(mut self) -> Result<(), ClientError> {
        self.sessions.values_mut().for_each(LeaderSession::close);
        self.wait_while(|session| session.has_unconfirmed() || session.is_open()).await;
        self.membership.leave().await;
        self.acknowledge_error.map_or(Ok(()), Err)
    }

    /// Ends the sessions that still wait after the request timeout.
    async fn wait_while(&mut self, waits: fn(&LeaderSession) -> bool) {
        let until = deadline(self.client.request_timeout());
        let _wait = self.client.wait_for(format!("acknowledging records of group '{}'", self.group));
        while let Some((id, _)) = self.sessions.iter().find(|(_, session)| waits(session)) {
            let event = tokio::time::timeout_at(until, self.events.recv()).await.ok().flatten();
            let timed_out =
                || (*id, Err(ClientError::new(ErrorCode::RequestTimedOut, "the leader does not respond")));
            self.handle(event.unwrap_or_else(timed_out));
        }
    }

    fn handle(&mut self, (id, event): SessionEvent) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let parts = |it: SharedPartitionError| {
            (partition_from_proto(it.partition.as_ref()), it.error.unwrap_or_default().into())
        };
        match event {
            Ok(None) => session.mark_open(),
            Ok(Some(Event::Delivered(delivered))) => {
                session.mark_delivered();
                self.backoff.reset();
                self.retry_wait = None;
                let partition = partition_from_proto(delivered.partition.as_ref());
                let topic = self.topic_names.get(&partition.topic).cloned().unwrap_or_default();
                if let Err(error) = self.buffer.push(id, (topic, partition), delivered) {
                    self.fetch_error = Some(error);
                }
            }
            Ok(Some(Event::Acknowledged(result))) => {
                session.mark_confirmed();
                if let Some((_, error)) = result.errors.into_iter().next().map(parts) {
                    self.acknowledgements_failed(&error);
                }
            }
            Ok(Some(Event::Failed(failed))) => {
                let (partition, error) = parts(failed);
                session.mark_failed(partition);
                self.fetch_failed(error);
            }
            Err(error) => {
                if session.has_acknowledgements() {
                    self.acknowledgements_failed(&error);
                }
                self.sessions.remove(&id);
                self.buffer.remove(id);
                self.fetch_failed(error);
            }
        }
    }

    fn acknowledgements_failed(&mut self, cause: &ClientError) {
        let message = || format!("acknowledged records may be delivered again: {}", cause.message());
        self.acknowledge_error.get_or_insert_with(|| ClientError::new(cause.code(), message()));
    }

    fn fetch_failed(&mut self, error: ClientError) {
        tracing::debug!(group = %self.group, %error, "fetching again");
        let what = || self.client.wait_for(format!("reading in share group '{}'", self.group));
        self.retry_wait.get_or_insert_with(what).because(&error);
        if std::mem::replace(&mut self.route_cause, RouteCause::Failure) != RouteCause::Failure {
            self.route_at = Instant::now() + self.backoff.next();
        }
        self.look_up_leaders();
        if is_permanent(&error) {
            self.fetch_error = Some(error);
        }
    }

    fn look_up_leaders(&mut self) {
        while self.lookups.try_join_next().is_some() {}
        if self.lookups.is_empty() {
            let (client, topics) = (self.client.clone(), self.topics.clone());
            // If it fails, the next failure or interval starts another.
            self.lookups.spawn(async move { _ = client.refresh(&topics).await });
        }
    }

    fn route_soon(&mut self) {
        // New metadata must not shorten the pause after a failure.
        if self.route_cause != RouteCause::Failure {
            (self.route_at, self.route_cause) = (Instant::now(), RouteCause::Change);
        }
    }

    /// Gives each leader's session its partitions, if that is due.
    fn route(&mut self) -> Result<(), ClientError> {
        let assignment = self.membership.assignment()?;
        let now = Instant::now();
        if now < self.route_at {
            return Ok(());
        }
        if std::mem::replace(&mut self.route_cause, RouteCause::Interval) == RouteCause::Interval {
            self.retry_wait = None;
            self.look_up_leaders();
        }
        self.route_at = now + if self.retry_wait.is_some() { RECOVERY_TIME } else { LOOKUP_INTERVAL };
        let mut by_leader: BTreeMap<NodeId, BTreeSet<TopicPartition>> = BTreeMap::new();
        for assigned in assignment.iter() {
            let partition = partition_from_proto(Some(assigned));
            self.topic_names.entry(partition.topic).or_insert_with(|| assigned.topic.as_str().into());
            let topic =
                self.client.cached_topic(&assigned.topic).filter(|(guard, _)| guard.id() == partition.topic);
            match topic.and_then(|(_, topic)| partition_of(&topic, assigned.partition)?.leader) {
                Some(leader) => _ = by_leader.entry(NodeId::new(leader)).or_default().insert(partition),
                None => {
                    let message = format!("no leader of {}-{} is known", assigned.topic, assigned.partition);
                    self.fetch_failed(ClientError::new(ErrorCode::LeaderNotAvailable, message));
                }
            }
        }
        for session in self.sessions.values_mut() {
            session.set_partitions(by_leader.remove(&session.leader).unwrap_or_default());
        }
        for (leader, partitions) in by_leader {
            self.last_session += 1;
            let events = (self.last_session, self.event_sender.clone());
            let mut session = LeaderSession::open(self.client.clone(), leader, &self.group, events);
            session.set_partitions(partitions);
            self.sessions.insert(self.last_session, session);
        }
        Ok(())
    }
}

/// Follows the server's `action`. A group that was deleted comes back with the member's next heartbeat.
fn is_permanent(error: &ClientError) -> bool {
    super::group::is_permanent(error) && error.code() != ErrorCode::GroupIdNotFound
}
