//! The public methods of a consumer that is a member of a group.

use std::time::Duration;

use tokio::time::Instant;
use vltava_model::{ErrorCode, Offset, PartitionIndex};
use vltava_proto::v1::OffsetCommit;

use super::session::SessionCommand;
use super::{Membership, Subscription, TopicPartition, named};
use crate::backoff::Backoff;
use crate::consumer::{Consumer, StartAt, deadline};
use crate::error::ClientError;

/// Timeout for leaving the group after the last commit.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(6);

/// An offset for [`Consumer::commit_offsets`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitOffset {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: u32,
    /// The next record to read: one more than the last one processed.
    pub offset: Offset,
    /// Application-defined text, stored with the offset.
    pub metadata: String,
}

impl From<CommitOffset> for OffsetCommit {
    fn from(commit: CommitOffset) -> Self {
        let CommitOffset { topic, partition, offset, metadata } = commit;
        Self { topic, partition, offset: offset.get(), metadata }
    }
}

impl Consumer {
    /// Joins a group, whose members share the partitions of the topics that they subscribe to. Rebalances
    /// happen during [`Self::poll`], and the records that one poll returned count as processed at the next
    /// one. If the group rejects the consumer, [`Self::poll`] returns the error.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use vltava_client::{Client, Consumer, ConsumerOptions, Subscription};
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = Client::connect("127.0.0.1:7092")?;
    /// let mut consumer = Consumer::new(client, ConsumerOptions::default());
    /// consumer.subscribe(Subscription::new("billing", ["orders"]))?;
    /// for _ in 0..100 {
    ///     for record in consumer.poll(Duration::from_secs(1)).await? {
    ///         println!("{:?}", record.value);
    ///     }
    /// }
    /// consumer.close().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When it is a member already, or has manually assigned partitions.
    pub fn subscribe(&mut self, subscription: Subscription) -> Result<(), ClientError> {
        if self.group.is_some() || !self.assigned.is_empty() || !self.topics.is_empty() {
            let message = "the consumer has a subscription or partitions already: use another one";
            return Err(ClientError::new(ErrorCode::InvalidRequest, message));
        }
        self.group = Some(Box::new(Membership::join(self, subscription)));
        Ok(())
    }

    /// The partitions that the group has assigned to this consumer.
    pub fn subscribed(&self) -> Vec<TopicPartition> {
        self.group.iter().flat_map(|group| group.owned.keys().map(named)).collect()
    }

    /// The group's committed offset of a partition, as far as this member knows; `None` when there is none,
    /// or the partition is not assigned to it.
    pub fn committed(&self, topic: &str, partition: u32) -> Option<Offset> {
        *self.group.as_ref()?.owned.get(&(topic.to_owned(), PartitionIndex::new(partition)))?
    }

    /// Commits the positions of all partitions, so that their next reader starts after the records returned
    /// so far. Returns when the offsets are on stable storage.
    ///
    /// # Retries
    /// Transient errors, such as a change of coordinator, are retried until
    /// [`ConsumerOptions::default_api_timeout`](crate::ConsumerOptions::default_api_timeout).
    ///
    /// # Errors
    /// - `INVALID_REQUEST` if the consumer has not subscribed.
    /// - `UNKNOWN_MEMBER_ID` if the member has lost its partitions. It rejoins at the next poll.
    /// - `REQUEST_TIMED_OUT` if the coordinator did not respond. The offsets may still be committed.
    /// - The first error of any partition. Other partitions may have been committed.
    ///
    /// # Cancel safety
    /// A cancelled commit continues in the background, but its result is lost and [`Self::committed`] does
    /// not reflect it. It is safe to commit again.
    ///
    /// # Examples
    /// ```no_run
    /// # use std::time::Duration;
    /// # use vltava_client::{Consumer, Subscription};
    /// # async fn run(mut consumer: Consumer) -> Result<(), Box<dyn std::error::Error>> {
    /// consumer.subscribe(Subscription::new("billing", ["orders"]).manual_commits())?;
    /// for record in consumer.poll(Duration::from_secs(1)).await? {
    ///     println!("{:?}", record.value);
    /// }
    /// consumer.commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        let offsets = self.uncommitted();
        self.commit_all(offsets).await
    }

    /// Commits explicit offsets of partitions that are assigned to this member. Retries and cancellation work
    /// as for [`Self::commit`].
    ///
    /// # Errors
    /// Fails as [`Self::commit`] does, and if a partition is not assigned to this member.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::{CommitOffset, ConsumedRecord, Consumer};
    /// # async fn run(mut consumer: Consumer, record: ConsumedRecord) -> Result<(), Box<dyn std::error::Error>> {
    /// let processed = CommitOffset {
    ///     topic: record.topic.to_string(),
    ///     partition: record.partition.get(),
    ///     offset: record.offset.next(),
    ///     metadata: String::new(),
    /// };
    /// consumer.commit_offsets([processed]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn commit_offsets(
        &mut self,
        offsets: impl IntoIterator<Item = CommitOffset>,
    ) -> Result<(), ClientError> {
        self.commit_all(offsets.into_iter().map(Into::into).collect()).await
    }

    async fn commit_all(&mut self, offsets: Vec<OffsetCommit>) -> Result<(), ClientError> {
        let Some(group) = &mut self.group else {
            let message = "a consumer that commits must be a member of a group: see `Consumer::subscribe`";
            return Err(ClientError::new(ErrorCode::InvalidRequest, message));
        };
        if offsets.is_empty() {
            return Ok(());
        }
        let until = deadline(self.options.default_api_timeout);
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
        loop {
            let result = tokio::time::timeout_at(until, group.commit(offsets.clone()));
            let Ok(result) = result.await else {
                let message = "the group's coordinator does not respond: the offsets may still be committed";
                return Err(ClientError::new(ErrorCode::RequestTimedOut, message));
            };
            match group.record_commit(result) {
                Err(error) if error.is_retriable() && Instant::now() < until => backoff.wait().await,
                Err(error) => return Err(error),
                Ok(()) => break,
            }
        }
        for OffsetCommit { topic, partition, offset, .. } in offsets {
            self.set_rewind_offset(&(topic, PartitionIndex::new(partition)), Offset::new(offset));
        }
        Ok(())
    }

    /// Leaves the group, if the consumer is in one: commits first, unless commits are manual, then releases
    /// its partitions to the other members at once. A consumer that is dropped leaves without a commit.
    ///
    /// # Errors
    /// When the positions could not be committed. The consumer has still left the group.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. The final commit may not take effect, in which case other members read
    /// those records again.
    pub async fn close(mut self) -> Result<(), ClientError> {
        let owned = match &self.group {
            Some(group) if group.failed.is_none() => group.owned.keys().cloned().collect(),
            _ => Vec::new(),
        };
        let offsets = self.revoke(&owned);
        let committed = if offsets.is_empty() { Ok(()) } else { self.commit_all(offsets).await };
        if let Some(mut group) = self.group.take() {
            let _ = group.commands.send(SessionCommand::Leave);
            if tokio::time::timeout(LEAVE_TIMEOUT, &mut group.session).await.is_err() {
                group.session.abort();
            }
        }
        committed
    }

    /// Moves a partition's position to the start, the end, an offset or a timestamp.
    ///
    /// # Errors
    /// When the partition is not assigned, or its leader can't be reached for the offset.
    ///
    /// # Cancel safety
    /// This method is cancel safe. A cancelled call leaves the position unchanged.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::{Consumer, StartAt};
    /// # async fn run(mut consumer: Consumer) -> Result<(), Box<dyn std::error::Error>> {
    /// consumer.seek_to("orders", 0, StartAt::Earliest).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn seek_to(&mut self, topic: &str, partition: u32, start: StartAt) -> Result<(), ClientError> {
        let key = (topic.to_owned(), PartitionIndex::new(partition));
        if !self.is_assigned(&key) {
            let message = format!("{topic}-{partition} is not assigned to this consumer");
            return Err(ClientError::new(ErrorCode::UnknownTopicOrPartition, message));
        }
        let mut guard = match self.assigned.get(&key).and_then(|assigned| assigned.guard.clone()) {
            Some(guard) => guard,
            None => self.topic_guard(topic).await?,
        };
        let offset = self.find(&mut guard, key.1, start).await?;
        self.start(key, Some(guard), StartAt::Offset(offset));
        Ok(())
    }
}
