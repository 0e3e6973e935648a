//! The consumer: reads each assigned partition over its own stream from the leader, and follows leader
//! changes. With [`Client::with_rack`] it reads from an in-sync replica in that rack.
//!
//! The bytes granted to each stream bound the read-ahead. Positions advance when [`Consumer::poll`] returns
//! records, so a consumer that restarts from its position misses and repeats nothing.
//!
//! A partition is bound to the id that its topic had when it was assigned. When that topic is deleted, the
//! next poll fails, even if the topic was recreated: the new offsets are unrelated to the old ones, so the
//! caller has to choose where to start.
//!
//! A consumer that joins a group by [`Consumer::subscribe`] gets its partitions from the group, and commits
//! its positions there.

mod chunk;
mod fetcher;
mod group;
mod offsets;
mod options;
mod position_reset;
mod replica_choice;
pub mod share;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use vltava_model::batch::RecordHeader;
use vltava_model::{ErrorCode, Offset, PartitionIndex, TopicId};
use vltava_proto::v1::TopicMetadata;

use crate::backoff::Backoff;
use crate::cluster::Client;
use crate::cluster::metadata_watcher::TopicWatch;
use crate::error::ClientError;
use crate::topic_id_guard::TopicIdGuard;
use fetcher::{FetchResult, FetcherEvent};
use group::Membership;
pub use group::{CommitOffset, Rebalance, Subscription, TopicPartition};
pub use options::{ConsumerOptions, Isolation, OffsetReset, StartAt};
pub use position_reset::PositionReset;

/// A record that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// The topic's name.
    pub topic: std::sync::Arc<str>,
    /// The partition that it was read from.
    pub partition: PartitionIndex,
    /// Its offset in the partition.
    pub offset: Offset,
    /// In milliseconds since the Unix epoch, if it has one.
    pub timestamp_ms: Option<i64>,
    /// The key; `None` for a null key.
    pub key: Option<Bytes>,
    /// The value; `None` for a null value, which is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// The headers, in the order in which they were written.
    pub headers: Vec<RecordHeader>,
}

/// A partition by its topic's name.
type PartitionKey = (String, PartitionIndex);

/// A fetcher's event or error. `generation` identifies messages of a replaced fetcher.
struct FetcherMessage {
    key: PartitionKey,
    generation: u64,
    outcome: Result<FetcherEvent, ClientError>,
}

struct PartitionState {
    /// `None` until the topic's id is known.
    guard: Option<TopicIdGuard>,
    /// `None` until the start offset has been looked up.
    position: Option<Offset>,
    /// Where to rewind to when a transaction is aborted: the committed offset, or the start offset.
    rewind_to: Option<Offset>,
    paused: bool,
    generation: u64,
    task: JoinHandle<()>,
    high_watermark: Option<Offset>,
    ready: VecDeque<FetchResult>,
}

impl Drop for PartitionState {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A topic that is read as a whole, including partitions added later.
struct AssignedTopic {
    id: TopicId,
    /// Partitions below this index were assigned, and may have been unassigned since.
    count: u32,
    /// The start of partitions added later.
    start: StartAt,
    _watch: TopicWatch,
}

/// The number that the next partition of a topic will have.
fn partition_count(topic: &TopicMetadata) -> u32 {
    topic.partitions.iter().map(|found| found.partition + 1).max().unwrap_or(0)
}

/// Capped at a year, since `Duration::MAX` would overflow the clock.
fn deadline(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(Duration::from_secs(365 * 24 * 60 * 60))
}

/// Reads records from manually assigned partitions ([`Self::assign_topic`], [`Self::assign`]) or as a member
/// of a group ([`Self::subscribe`]). Background tasks fetch the records, and [`Self::poll`] returns them.
pub struct Consumer {
    client: Client,
    options: ConsumerOptions,
    isolation: Isolation,
    assigned: BTreeMap<PartitionKey, PartitionState>,
    /// The partitions that may have buffered records, so that a poll need not scan thousands of idle ones.
    with_records: BTreeSet<PartitionKey>,
    topics: BTreeMap<String, AssignedTopic>,
    group: Option<Box<Membership>>,
    /// The error of a call that a group member may not make. The next poll returns it.
    deferred_error: Option<ClientError>,
    metadata_updates: watch::Receiver<()>,
    generation: u64,
    sender: mpsc::Sender<FetcherMessage>,
    receiver: mpsc::Receiver<FetcherMessage>,
    reset_listener: Box<dyn FnMut(PositionReset) + Send + Sync>,
}

/// After the first leader's response, how long `assign_topic` waits for the other start offsets.
const OTHER_LEADERS_TIMEOUT: Duration = Duration::from_secs(2);

/// Capacity of the channel from all fetchers to the consumer, in addition to each stream's credit.
const CHANNEL_CAPACITY: usize = 16;

impl Consumer {
    /// Creates a consumer without partitions. It must be used within a tokio runtime.
    pub fn new(client: Client, options: ConsumerOptions) -> Self {
        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        let assigned = BTreeMap::new();
        let topics = BTreeMap::new();
        let metadata_updates = client.metadata_updates();
        let isolation = Isolation::default();
        Self {
            client,
            options,
            isolation,
            assigned,
            with_records: BTreeSet::new(),
            topics,
            group: None,
            deferred_error: None,
            metadata_updates,
            generation: 0,
            sender,
            receiver,
            reset_listener: Box::new(drop),
        }
    }

    /// Sets `isolation.level`, which also decides where partitions end. Call it before the first partition is
    /// assigned.
    #[must_use]
    pub fn with_isolation(self, isolation: Isolation) -> Self {
        Self { isolation, ..self }
    }

    /// Calls `listener` from [`poll`](Self::poll) whenever [`ConsumerOptions::offset_reset`] moves a position, for
    /// example past records that retention has deleted.
    #[must_use]
    pub fn on_position_reset(self, listener: impl FnMut(PositionReset) + Send + Sync + 'static) -> Self {
        Self { reset_listener: Box::new(listener), ..self }
    }

    /// Assigns all partitions of a topic and returns their number.
    ///
    /// Partitions that are added later are read from their beginning, or from the timestamp in `start`. A
    /// partition without a leader delays the others by at most two seconds, and starts when it has a leader.
    ///
    /// # Errors
    /// Fails if the topic does not exist, no broker responds, or no start offset can be looked up within
    /// [`ConsumerOptions::default_api_timeout`]. A group member gets `INVALID_REQUEST`.
    ///
    /// # Cancel safety
    /// This method is not cancel safe: some partitions may already be assigned. Calling it again assigns all
    /// of them and resets their positions to `start`.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::{Client, Consumer, ConsumerOptions, StartAt};
    /// # async fn run(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut consumer = Consumer::new(client, ConsumerOptions::default());
    /// consumer.assign_topic("orders", StartAt::Earliest).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn assign_topic(&mut self, topic: &str, start: StartAt) -> Result<usize, ClientError> {
        self.check_manual_assignment()?;
        let metadata = self.client.refresh_topic(topic).await?;
        let guard = self.topic_guard(topic).await?;
        let partitions: Vec<_> =
            metadata.partitions.iter().map(|found| PartitionIndex::new(found.partition)).collect();
        self.assign_all(&guard, &partitions, start).await?;
        let followed = AssignedTopic {
            id: guard.id(),
            count: partition_count(&metadata),
            // All records of a partition added later are new.
            start: if matches!(start, StartAt::Timestamp(_)) { start } else { StartAt::Earliest },
            _watch: self.client.watch_topic(topic),
        };
        self.topics.insert(topic.to_owned(), followed);
        Ok(partitions.len())
    }

    /// Looks up the start offsets of all partitions concurrently.
    async fn assign_all(
        &mut self,
        guard: &TopicIdGuard,
        partitions: &[PartitionIndex],
        start: StartAt,
    ) -> Result<(), ClientError> {
        let deadline = deadline(self.options.default_api_timeout);
        let mut lookups = JoinSet::new();
        for partition in partitions.iter().copied() {
            let client = self.client.clone();
            let mut guard = guard.clone();
            let isolation = self.isolation;
            lookups.spawn(async move {
                let found = offsets::find(&client, &mut guard, partition, (start, isolation), deadline).await;
                (partition, found)
            });
        }
        let mut late: BTreeSet<PartitionIndex> = partitions.iter().copied().collect();
        let mut until = None;
        let mut failed = None;
        while let Ok(Some(result)) =
            tokio::time::timeout_at(until.unwrap_or(deadline + OTHER_LEADERS_TIMEOUT), lookups.join_next())
                .await
        {
            match result {
                Ok((partition, Ok(offset))) => {
                    until.get_or_insert_with(|| Instant::now() + OTHER_LEADERS_TIMEOUT);
                    late.remove(&partition);
                    self.start(
                        (guard.name().to_owned(), partition),
                        Some(guard.clone()),
                        StartAt::Offset(offset),
                    );
                }
                Ok((_, Err(error))) if error.is_retriable() => failed = Some(error),
                Ok((_, Err(error))) => return Err(error),
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            }
        }
        if let Some(error) = failed.filter(|_| late.len() == partitions.len()) {
            return Err(error);
        }
        for partition in late {
            self.start((guard.name().to_owned(), partition), Some(guard.clone()), start);
        }
        Ok(())
    }

    /// Begins to read partitions that were added to topics that are read as a whole.
    fn assign_new(&mut self) {
        let mut new = Vec::new();
        for (name, followed) in &mut self.topics {
            let Some((guard, metadata)) =
                self.client.cached_topic(name).filter(|(guard, _)| guard.id() == followed.id)
            else {
                continue;
            };
            let numbers = metadata.partitions.iter().map(|found| found.partition);
            for number in numbers.filter(|number| *number >= followed.count) {
                new.push((guard.clone(), PartitionIndex::new(number), followed.start));
            }
            followed.count = partition_count(&metadata).max(followed.count);
        }
        for (guard, partition, start) in new {
            tracing::info!(topic = guard.name(), %partition, "reading a new partition");
            self.start((guard.name().to_owned(), partition), Some(guard), start);
        }
    }

    /// Assigns one partition, or moves its position if it is already assigned.
    ///
    /// # Errors
    /// Fails if the start offset cannot be looked up within [`ConsumerOptions::default_api_timeout`], for
    /// example because the partition does not exist. [`StartAt::Offset`] needs no lookup, so a later poll
    /// reports such errors instead. A group member gets `INVALID_REQUEST`.
    ///
    /// # Cancel safety
    /// This method is cancel safe. A cancelled call leaves the assignment unchanged.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::{Consumer, Offset, StartAt};
    /// # async fn run(mut consumer: Consumer) -> Result<(), Box<dyn std::error::Error>> {
    /// consumer.assign("orders", 0, StartAt::Offset(Offset::new(42))).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn assign(&mut self, topic: &str, partition: u32, start: StartAt) -> Result<(), ClientError> {
        self.check_manual_assignment()?;
        let key = (topic.to_owned(), PartitionIndex::new(partition));
        if let StartAt::Offset(offset) = start {
            self.start(key, self.client.cached_guard(topic), StartAt::Offset(offset));
            return Ok(());
        }
        let mut guard = self.topic_guard(topic).await?;
        let offset = self.find(&mut guard, key.1, start).await?;
        self.start(key, Some(guard), StartAt::Offset(offset));
        Ok(())
    }

    /// As [`Self::assign`], but only if the topic has this id: for callers that resume from a stored offset.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_ID` when the topic of this name has another id; otherwise as [`Self::assign`].
    pub async fn assign_in(
        &mut self,
        topic: &str,
        id: TopicId,
        partition: u32,
        start: StartAt,
    ) -> Result<(), ClientError> {
        self.check_manual_assignment()?;
        let mut guard = self.topic_guard(topic).await?;
        if guard.id() != id {
            self.client.refresh_topic(topic).await?;
            guard = self.topic_guard(topic).await?;
        }
        if guard.id() != id {
            return Err(guard.id_mismatch(id));
        }
        let partition = PartitionIndex::new(partition);
        let offset = self.find(&mut guard, partition, start).await?;
        self.start((topic.to_owned(), partition), Some(guard), StartAt::Offset(offset));
        Ok(())
    }

    /// The topic id of an assigned partition, if it is known.
    pub fn topic_id(&self, topic: &str, partition: u32) -> Option<TopicId> {
        let assigned = self.assigned.get(&(topic.to_owned(), PartitionIndex::new(partition)))?;
        Some(assigned.guard.as_ref()?.id())
    }

    async fn find(
        &self,
        guard: &mut TopicIdGuard,
        partition: PartitionIndex,
        start: StartAt,
    ) -> Result<Offset, ClientError> {
        let deadline = deadline(self.options.default_api_timeout);
        offsets::find(&self.client, guard, partition, (start, self.isolation), deadline).await
    }

    /// Stops reading a partition. After the last one of a topic, partitions added to that topic are no longer
    /// read.
    ///
    /// A member of a group can't unassign a partition: it keeps it, and the next poll returns an error that
    /// names the alternatives.
    pub fn unassign(&mut self, topic: &str, partition: u32) {
        if self.group.is_some() {
            let message = format!(
                "{topic}-{partition} can't be unassigned, since a group assigns the consumer's partitions: `pause` it, or leave the group \
                 with `close`"
            );
            self.deferred_error = Some(ClientError::new(ErrorCode::InvalidRequest, message));
            return;
        }
        self.stop(topic, partition);
    }

    fn stop(&mut self, topic: &str, partition: u32) {
        let stopped = self.assigned.remove(&(topic.to_owned(), PartitionIndex::new(partition)));
        self.note_uncommitted(stopped.as_ref());
        let first = (topic.to_owned(), PartitionIndex::new(0));
        if self.assigned.range(first..).next().is_none_or(|((next, _), _)| next != topic) {
            self.topics.remove(topic);
        }
    }

    /// Sets the offset at which the next poll reads this partition. A member of a group can only seek in its
    /// own partitions. For a start other than an offset, see [`Self::seek_to`].
    pub fn seek(&mut self, topic: &str, partition: u32, offset: Offset) {
        let key = (topic.to_owned(), PartitionIndex::new(partition));
        if self.group.is_some() && !self.is_assigned(&key) {
            tracing::warn!(
                topic,
                partition,
                "ignoring a seek: the partition is not assigned to this consumer"
            );
            return;
        }
        let guard = match self.assigned.get(&key) {
            Some(assigned) => assigned.guard.clone(),
            None => self.client.cached_guard(topic),
        };
        self.start(key, guard, StartAt::Offset(offset));
    }

    /// The offset of the next record of a partition, if it is assigned and its start offset has been looked
    /// up.
    pub fn position(&self, topic: &str, partition: u32) -> Option<Offset> {
        self.assigned.get(&(topic.to_owned(), PartitionIndex::new(partition)))?.position
    }

    /// The high watermark of a partition, from the last fetch response. A follower's can be slightly behind the
    /// leader's.
    pub fn high_watermark(&self, topic: &str, partition: u32) -> Option<Offset> {
        self.assigned.get(&(topic.to_owned(), PartitionIndex::new(partition)))?.high_watermark
    }

    /// Stops returning records of a partition until it is resumed.
    pub fn pause(&mut self, topic: &str, partition: u32) {
        if let Some(assigned) = self.assigned.get_mut(&(topic.to_owned(), PartitionIndex::new(partition))) {
            assigned.paused = true;
        }
    }

    /// Resumes a paused partition.
    pub fn resume(&mut self, topic: &str, partition: u32) {
        if let Some(assigned) = self.assigned.get_mut(&(topic.to_owned(), PartitionIndex::new(partition))) {
            assigned.paused = false;
        }
    }

    fn start(&mut self, key: PartitionKey, guard: Option<TopicIdGuard>, start: StartAt) {
        self.start_after(Duration::ZERO, key, guard, start);
    }

    fn start_after(
        &mut self,
        pause: Duration,
        key: PartitionKey,
        guard: Option<TopicIdGuard>,
        start: StartAt,
    ) {
        self.generation += 1;
        let generation = self.generation;
        let fetcher = fetcher::Fetcher {
            client: self.client.clone(),
            options: self.options.clone(),
            isolation: self.isolation,
            topic: key.0.as_str().into(),
            guard: guard.clone(),
            partition: key.1,
            start,
            position: Offset::ZERO,
            retry_wait: None,
            replica: replica_choice::ReplicaChoice::Leader,
            buffered_bytes: watch::Sender::new(0),
        };
        let out = self.sender.clone();
        let of = key.clone();
        let run = fetcher.run(move |outcome| {
            let out = out.clone();
            let key = of.clone();
            // Returning false ends the fetcher once the consumer is gone.
            async move { out.send(FetcherMessage { key, generation, outcome }).await.is_ok() }
        });
        let task = tokio::spawn(async move {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            run.await;
        });
        let paused = self.assigned.get(&key).is_some_and(|assigned| assigned.paused);
        let position = if let StartAt::Offset(offset) = start { Some(offset) } else { None };
        let assigned = PartitionState {
            guard,
            position,
            rewind_to: position,
            paused,
            generation,
            task,
            high_watermark: None,
            ready: VecDeque::new(),
        };
        self.assigned.insert(key, assigned);
    }

    /// Returns the next records and advances the positions past them. The result is empty if no record
    /// arrives within `timeout`.
    ///
    /// It stops at [`ConsumerOptions::max_poll_records`], or once the records reach
    /// [`ConsumerOptions::read_ahead_bytes`].
    ///
    /// # Retries
    /// Leader changes and connection failures are retried in the background. A manually assigned partition
    /// fails after [`ConsumerOptions::give_up_after`] without progress. A group member retries indefinitely.
    ///
    /// # Errors
    /// - A partition has failed permanently, for example with `OFFSET_OUT_OF_RANGE` or `CORRUPT_MESSAGE`. The
    ///   error is returned once, and the next poll continues with the other partitions. A manually assigned
    ///   partition is unassigned. A group member keeps the partition, but reads it again only after a seek.
    /// - The group membership has failed permanently, for example with `GROUP_AUTHORIZATION_FAILED`. Every
    ///   later poll returns the same error, so create a new consumer.
    ///
    /// # Cancel safety
    /// This method is cancel safe. A cancelled poll loses no records: the next poll returns them. Like any
    /// other poll, it may run the rebalance callback and automatically commit the records that earlier polls
    /// returned, so finish processing those first.
    ///
    /// # Examples
    /// ```no_run
    /// # use std::time::Duration;
    /// # use vltava_client::Consumer;
    /// # async fn run(mut consumer: Consumer) -> Result<(), Box<dyn std::error::Error>> {
    /// # let (_stop, mut shutdown) = tokio::sync::oneshot::channel::<()>();
    /// loop {
    ///     let records = tokio::select! {
    ///         records = consumer.poll(Duration::from_secs(1)) => records?,
    ///         _ = &mut shutdown => break,
    ///     };
    ///     for record in records {
    ///         println!("{}: {:?}", record.offset, record.value);
    ///     }
    /// }
    /// consumer.close().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumedRecord>, ClientError> {
        let _polling = self.begin_poll();
        self.poll_until(deadline(timeout)).await
    }

    async fn poll_until(&mut self, deadline: Instant) -> Result<Vec<ConsumedRecord>, ClientError> {
        if let Some(error) = self.deferred_error.take() {
            return Err(error);
        }
        loop {
            self.handle_pending_events()?;
            let records = self.take_ready()?;
            if !records.is_empty() {
                return Ok(records);
            }
            tokio::select! {
                // Return available records even with a timeout of zero.
                biased;
                Some(sent) = self.receiver.recv() => self.handle_message(sent)?,
                Ok(()) = self.metadata_updates.changed() => self.assign_new(),
                event = group::next(&mut self.group) => self.handle_group_event(event)?,
                () = tokio::time::sleep_until(deadline) => return Ok(Vec::new()),
            }
            while let Ok(sent) = self.receiver.try_recv() {
                self.handle_message(sent)?;
            }
        }
    }

    fn handle_message(&mut self, sent: FetcherMessage) -> Result<(), ClientError> {
        let Some(assigned) = self.assigned.get_mut(&sent.key) else { return Ok(()) };
        if assigned.generation != sent.generation {
            return Ok(());
        }
        match sent.outcome {
            Ok(FetcherEvent::StartOffset(offset)) => {
                assigned.position.get_or_insert(offset);
                assigned.rewind_to.get_or_insert(offset);
                self.commit_start_offset(&sent.key, offset);
                Ok(())
            }
            Ok(FetcherEvent::Records(fetched)) => {
                assigned.high_watermark = Some(fetched.high_watermark);
                assigned.ready.push_back(*fetched);
                self.with_records.insert(sent.key);
                Ok(())
            }
            Err(error) if self.retry_partition(&sent.key, &error) => Ok(()),
            Err(error) => {
                self.stop(&sent.key.0, sent.key.1.get());
                Err(error)
            }
        }
    }

    /// Takes the buffered records. A corrupt record is reported only after all records before it have been
    /// returned.
    fn take_ready(&mut self) -> Result<Vec<ConsumedRecord>, ClientError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut decode_error = None;
        let mut left = BTreeSet::new();
        'all: while let Some(key) = self.with_records.pop_first() {
            let Some(assigned) = self.assigned.get_mut(&key) else { continue };
            if assigned.paused {
                left.insert(key);
                continue;
            }
            while let Some(fetched) = assigned.ready.front_mut() {
                while !fetched.records.is_done() {
                    let is_full = bytes >= self.options.read_ahead_bytes && !records.is_empty();
                    if records.len() >= self.options.max_poll_records || is_full {
                        left.insert(key);
                        break 'all;
                    }
                    match fetched.records.next() {
                        Ok(Some(record)) => {
                            assigned.position = Some(record.offset.next());
                            let parts = [&record.key, &record.value].into_iter().flatten();
                            bytes += parts.map(|part| part.len() as u64).sum::<u64>();
                            records.push(record);
                        }
                        Ok(None) => break,
                        Err(error) => {
                            decode_error = Some((key.clone(), error));
                            left.insert(key);
                            break 'all;
                        }
                    }
                }
                assigned.position = Some(fetched.next);
                if let Some(reset) = fetched.reset.take() {
                    (self.reset_listener)(reset);
                }
                assigned.ready.pop_front();
            }
        }
        self.with_records.append(&mut left);
        match decode_error {
            Some((key, error)) if records.is_empty() => {
                self.stop(&key.0, key.1.get());
                Err(fetcher::corrupt_error(&key.0, key.1, &error))
            }
            _ => Ok(records),
        }
    }

    /// Looks up the topic's id, with retries until `default.api.timeout.ms`.
    async fn topic_guard(&self, topic: &str) -> Result<TopicIdGuard, ClientError> {
        let deadline = deadline(self.options.default_api_timeout);
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
        loop {
            match self.client.topic_guard(topic).await {
                Err(error) if error.is_retriable() && Instant::now() < deadline => {}
                outcome => return outcome,
            }
            backoff.wait().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unassign_in_a_group_fails_the_next_poll() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::connect(&silent.local_addr().unwrap().to_string()).unwrap();
        let mut consumer = Consumer::new(client, ConsumerOptions::default());
        consumer.seek("t", 0, Offset::ZERO);
        consumer.unassign("t", 0);
        assert_eq!(consumer.position("t", 0), None);
        assert_eq!(consumer.poll(Duration::ZERO).await, Ok(Vec::new()));

        consumer.subscribe(Subscription::new("g", ["t"])).unwrap();
        consumer.unassign("t", 0);
        let refused = consumer.poll(Duration::ZERO).await.unwrap_err();
        assert!(refused.code() == ErrorCode::InvalidRequest && refused.message().contains("`pause`"));
        assert_eq!(consumer.poll(Duration::ZERO).await, Ok(Vec::new()), "it goes on");
    }
}
