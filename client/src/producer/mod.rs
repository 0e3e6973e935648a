//! The producer.
//!
//! A record is appended to its partition's open batch. One task per partition closes the batch when it is
//! full, has lingered, or the producer is flushed, and sends it over its own stream to the leader. Several
//! batches may be in flight; after a retriable error, the failed batch and all later ones are resent in order
//! with the same sequence numbers, so that each is written once. Memory is bounded: [`Producer::send`] waits
//! for buffer space.
//!
//! A record is bound to the id that its topic has when it is sent. When that topic is deleted, its pending
//! records fail; none goes into a recreated topic of the same name. Records sent after the client has seen
//! the new topic go there.

mod accumulator;
mod batch;
mod batch_growth;
mod options;
mod partitioner;
mod send_queue;
mod sender;
mod transaction_context;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use vltava_model::batch::{RecordHeader, record_len_bound};
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::TopicMetadata;

use crate::cluster::Client;
use crate::error::{Certainty, ClientError};
use crate::metadata_cache::partition_of;
use crate::topic_id_guard::TopicIdGuard;
use accumulator::{Accumulator, AppendError, Completion};
pub use options::{Acks, ProducerOptions};
pub use partitioner::{KeyHash, Partitioner, RackAware, Random, RoundRobin, Sticky};
pub(crate) use transaction_context::TransactionContext;
pub use vltava_model::key_hash::murmur2;

/// A record to be written.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// The topic's name.
    pub topic: String,
    /// The id that the topic must have; `None` accepts the topic that has the name when the record is sent.
    pub topic_id: Option<TopicId>,
    /// The partition; `None` lets the partitioner choose.
    pub partition: Option<PartitionIndex>,
    /// The key; `None` for a null key.
    pub key: Option<Bytes>,
    /// The value; `None` for a null value, which is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// The headers, in order. A key may occur more than once.
    pub headers: Vec<RecordHeader>,
    /// In milliseconds since the Unix epoch; `None` takes the time of the call.
    pub timestamp_ms: Option<i64>,
}

impl Record {
    /// An empty record for a topic.
    pub fn new(topic: impl Into<String>) -> Self {
        Self { topic: topic.into(), ..Self::default() }
    }

    /// Requires the topic to have this id, so that the record never goes into a recreated topic.
    #[must_use]
    pub fn topic_id(mut self, id: TopicId) -> Self {
        self.topic_id = Some(id);
        self
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value.
    #[must_use]
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Appends a header.
    #[must_use]
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push(RecordHeader::new(key, Some(value.into())));
        self
    }

    /// Sets the partition, bypassing the partitioner.
    #[must_use]
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(PartitionIndex::new(partition));
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }
}

/// The partition and offset of a written record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// The partition that the record was written to.
    pub partition: PartitionIndex,
    /// The record's offset. `None` with [`Acks::None`], and for a retried batch that the broker recognised as
    /// a duplicate but whose offset it no longer knows.
    pub offset: Option<Offset>,
}

/// Another name for [`Written`], as in Kafka's clients.
pub type RecordMetadata = Written;

/// A future that resolves when a record is acknowledged or has failed.
///
/// # Errors
/// Fails with `REQUEST_TIMED_OUT` after [`ProducerOptions::delivery_timeout`]. It fails earlier if the topic
/// is deleted or the broker returns a permanent error, such as `MESSAGE_TOO_LARGE`.
/// [`ClientError::certainty`] tells whether the record may have been written.
///
/// # Cancel safety
/// Dropping it discards the result, but the record is still sent. Await `&mut delivery` in `tokio::select!`
/// to keep the result.
pub struct Delivery {
    outcome: oneshot::Receiver<Result<Written, ClientError>>,
}

impl std::future::Future for Delivery {
    type Output = Result<Written, ClientError>;

    fn poll(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Self::Output> {
        std::pin::Pin::new(&mut self.outcome)
            .poll(context)
            .map(|outcome| outcome.unwrap_or_else(|_| Err(closed_error())))
    }
}

fn closed_error() -> ClientError {
    ClientError::new(
        ErrorCode::NetworkException,
        "the producer was closed before the record was acknowledged: it may have been written",
    )
}

/// Called with a record's outcome, on a task of the producer: it must not block.
pub type Callback = Box<dyn FnOnce(Result<Written, ClientError>) + Send>;

/// Writes records to topics. Clones share buffers and connections.
///
/// Buffered records are still sent after the last clone is dropped, but only while the runtime is running.
/// Call [`Self::flush`] before the program exits.
///
/// # Retries
/// The producer retries transient errors until [`ProducerOptions::delivery_timeout`]. With
/// [`ProducerOptions::idempotence`], which is the default, these retries neither duplicate nor reorder
/// records. A record that the application sends again is a new record, and is not deduplicated.
#[derive(Clone)]
pub struct Producer {
    inner: Arc<ProducerInner>,
}

struct ProducerInner {
    client: Client,
    options: Arc<ProducerOptions>,
    max_batch_size: usize,
    memory: Arc<Semaphore>,
    open: Mutex<Accumulators>,
}

#[derive(Default)]
struct Accumulators {
    topics: BTreeMap<String, TopicAccumulators>,
    /// Of deleted topics, until their records have completed.
    retired: Vec<(TopicPartition, Arc<Accumulator>)>,
    /// [`Client::topic_changes`] at the last check for deleted topics.
    checked_at: u64,
    /// The transaction of all records, if they have one.
    transaction: Option<Arc<TransactionContext>>,
}

/// A topic's accumulators.
struct TopicAccumulators {
    id: TopicId,
    partitions: BTreeMap<PartitionIndex, Arc<Accumulator>>,
}

impl Accumulators {
    /// Closes the accumulators of deleted or recreated topics. Their senders fail the pending records.
    fn retire_outdated(&mut self, client: &Client) {
        let changes = client.topic_changes();
        if std::mem::replace(&mut self.checked_at, changes) == changes {
            return;
        }
        let outdated = |(name, topic): &(&String, &TopicAccumulators)| {
            client.cached_guard(name).is_none_or(|known| known.id() != topic.id)
        };
        let names: Vec<String> = self.topics.iter().filter(outdated).map(|(name, _)| name.clone()).collect();
        for name in names {
            self.retire(&name);
        }
    }

    fn retire(&mut self, name: &str) {
        let Some(topic) = self.topics.remove(name) else { return };
        if let Some(transaction) = &self.transaction {
            // Its partitions could be reopened, and would reuse the same sequence numbers.
            let message = format!("topic '{name}' was deleted or recreated while a transaction wrote to it");
            transaction.fail(&ClientError::new(ErrorCode::UnknownTopicId, message));
        }
        self.retired.retain(|(_, accumulator)| !accumulator.is_drained());
        for (partition, accumulator) in topic.partitions {
            accumulator.close();
            if !accumulator.is_drained() {
                self.retired.push((TopicPartition::new(topic.id, partition), accumulator));
            }
        }
    }

    fn all(&self) -> Vec<Arc<Accumulator>> {
        let open = self.topics.values().flat_map(|topic| topic.partitions.values());
        open.chain(self.retired.iter().map(|(_, accumulator)| accumulator)).cloned().collect()
    }
}

impl ProducerInner {
    fn open(&self) -> MutexGuard<'_, Accumulators> {
        self.open.locked()
    }
}

impl Drop for ProducerInner {
    fn drop(&mut self) {
        for accumulator in self.open().all() {
            accumulator.close();
        }
    }
}

impl Producer {
    /// Creates a producer. It must be used within a tokio runtime.
    pub fn new(client: Client, options: ProducerOptions) -> Self {
        let max_batch_size = options.default_max_batch_size();
        Self::with_max_batch_size(client, options, max_batch_size)
    }

    /// A producer that merges batches up to `bytes` when they wait for those in flight, whatever its
    /// `batch_size`. The topic's `max.message.bytes` still applies. With `bytes` at most `batch_size`, it never
    /// merges.
    pub fn with_max_batch_size(client: Client, options: ProducerOptions, bytes: usize) -> Self {
        Self::with(client, Arc::new(options), bytes, None)
    }

    /// A producer whose records are all part of one transaction.
    pub(crate) fn in_transaction(
        client: Client,
        options: Arc<ProducerOptions>,
        transaction: Arc<TransactionContext>,
    ) -> Self {
        let max_batch_size = options.default_max_batch_size();
        Self::with(client, options, max_batch_size, Some(transaction))
    }

    fn with(
        client: Client,
        options: Arc<ProducerOptions>,
        max_batch_size: usize,
        transaction: Option<Arc<TransactionContext>>,
    ) -> Self {
        let memory = Arc::new(Semaphore::new(options.buffer_memory.min(Semaphore::MAX_PERMITS)));
        let open = Mutex::new(Accumulators { transaction, ..Accumulators::default() });
        Self { inner: Arc::new(ProducerInner { client, options, max_batch_size, memory, open }) }
    }

    /// Buffers a record, waiting for space if necessary. Await the returned [`Delivery`] to learn whether the
    /// record was written.
    ///
    /// # Errors
    /// After any of these errors, the record will not be written:
    ///
    /// - `MESSAGE_TOO_LARGE` if it exceeds [`ProducerOptions::max_request_size`].
    /// - `UNKNOWN_TOPIC_OR_PARTITION` if the topic or partition does not exist.
    /// - `UNKNOWN_TOPIC_ID` if the record names a topic id and the topic has another one.
    /// - `REQUEST_TIMED_OUT` if the buffer stays full for [`ProducerOptions::max_block`].
    /// - Any error of [`Client::topic`] if the topic is not cached. Unlike a delivery, that lookup is not
    ///   retried when all brokers are unreachable.
    ///
    /// # Cancel safety
    /// If the future is dropped before it completes, the record is dropped and is never sent. Keep a clone if
    /// you want to send it later.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::{Producer, Record};
    /// # async fn run(producer: Producer) -> Result<(), Box<dyn std::error::Error>> {
    /// // Send all records before awaiting their deliveries, so that they can share a batch.
    /// let mut deliveries = Vec::new();
    /// for status in ["created", "paid", "shipped"] {
    ///     deliveries.push(producer.send(Record::new("orders").key("order-17").value(status)).await?);
    /// }
    /// for delivery in deliveries {
    ///     println!("offset {:?}", delivery.await?.offset);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn send(&self, record: Record) -> Result<Delivery, ClientError> {
        let (sender, outcome) = oneshot::channel();
        self.enqueue(record, Completion::Delivery(sender)).await?;
        Ok(Delivery { outcome })
    }

    /// As [`Self::send`], but passes the result to `callback`.
    ///
    /// # Errors
    /// As [`Self::send`]; the callback is then not called.
    ///
    /// # Cancel safety
    /// The same as for [`Self::send`]. The callback of a cancelled call is not called.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::{Producer, Record};
    /// # async fn run(producer: Producer) -> Result<(), Box<dyn std::error::Error>> {
    /// let record = Record::new("orders").value("created");
    /// producer.send_with(record, Box::new(|result| println!("{result:?}"))).await?;
    /// producer.flush().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn send_with(&self, record: Record, callback: Callback) -> Result<(), ClientError> {
        self.enqueue(record, Completion::Callback(callback)).await
    }

    async fn enqueue(&self, record: Record, completion: Completion) -> Result<(), ClientError> {
        let taken = self.append(record, completion).await;
        taken.map_err(|error| error.with_certainty(Certainty::NotDone))
    }

    async fn append(&self, record: Record, mut completion: Completion) -> Result<(), ClientError> {
        let options = &self.inner.options;
        let size = record_len_bound(record.key.as_deref(), record.value.as_deref(), &record.headers);
        if size > options.max_request_size {
            let message =
                format!("the record has {size} bytes, max.request.size is {}", options.max_request_size);
            return Err(ClientError::new(ErrorCode::MessageTooLarge, message));
        }
        let mut accumulator = self.accumulator(&record, size).await?;
        let mut memory_permit = self.reserve_memory(size).await?;
        loop {
            match accumulator.append(&record, completion, memory_permit) {
                Ok(()) => return Ok(()),
                Err(AppendError::Refused(error)) => return Err(error),
                // The topic was deleted meanwhile: look up the name again.
                Err(AppendError::Closed(returned, permit)) => {
                    (completion, memory_permit) = (returned, permit)
                }
            }
            self.retire_closed(&record.topic, &accumulator);
            accumulator = self.accumulator(&record, size).await?;
        }
    }

    async fn reserve_memory(&self, size: usize) -> Result<OwnedSemaphorePermit, ClientError> {
        let options = &self.inner.options;
        let permits = u32::try_from(size.min(options.buffer_memory)).unwrap_or(u32::MAX);
        let memory_permit = self.inner.memory.clone().acquire_many_owned(permits);
        let memory_permit = tokio::time::timeout(options.max_block, memory_permit).await.map_err(|_| {
            let message = "buffer.memory is full and did not drain within max.block.ms: the brokers are too slow or unreachable";
            ClientError::new(ErrorCode::RequestTimedOut, message)
        })?;
        memory_permit.map_err(|_| closed_error())
    }

    async fn accumulator(&self, record: &Record, size: usize) -> Result<Arc<Accumulator>, ClientError> {
        if let Some(error) =
            self.inner.open().transaction.as_ref().and_then(|transaction| transaction.failure())
        {
            return Err(error.clone());
        }
        let partition = match record.partition {
            Some(partition) => partition,
            None => self.choose_partition(&self.inner.client.topic(&record.topic).await?, record, size),
        };
        if let Some(found) = self.find(record, partition) {
            return Ok(found);
        }
        // Only a partition that exists gets a task.
        let topic = self.inner.client.topic(&record.topic).await?;
        let exists = |topic| partition_of(topic, partition.get()).is_some();
        if !exists(&topic) && !exists(&*self.inner.client.refresh_topic(&record.topic).await?) {
            let message = format!("topic '{}' has no partition {partition}", record.topic);
            return Err(ClientError::new(ErrorCode::UnknownTopicOrPartition, message));
        }
        let mut guard = self.inner.client.topic_guard(&record.topic).await?;
        if record.topic_id.is_some_and(|id| id != guard.id()) {
            self.inner.client.refresh_topic(&record.topic).await?;
            guard = self.inner.client.topic_guard(&record.topic).await?;
        }
        match record.topic_id.filter(|id| *id != guard.id()) {
            Some(id) => Err(guard.id_mismatch(id)),
            None => Ok(self.open(guard, partition)),
        }
    }

    fn choose_partition(&self, topic: &Arc<TopicMetadata>, record: &Record, size: usize) -> PartitionIndex {
        let client = &self.inner.client;
        let partitioner = &self.inner.options.partitioner;
        let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX).max(1);
        let key = record.key.as_deref();
        if let Some(rack) = client.rack().filter(|_| partitioner.is_rack_aware()) {
            let local = client.local_partitions.get(client, rack, topic);
            if !local.is_empty() {
                return partitioner.partition_in_rack(&record.topic, key, size, count, &local);
            }
        }
        partitioner.partition(&record.topic, key, size, count)
    }

    fn find(&self, record: &Record, partition: PartitionIndex) -> Option<Arc<Accumulator>> {
        let mut open = self.inner.open();
        open.retire_outdated(&self.inner.client);
        let meant = |topic: &&TopicAccumulators| record.topic_id.is_none_or(|id| id == topic.id);
        open.topics.get(&record.topic).filter(meant)?.partitions.get(&partition).cloned()
    }

    /// Retires the topic of a closed accumulator.
    fn retire_closed(&self, topic: &str, closed: &Arc<Accumulator>) {
        let mut open = self.inner.open();
        let holds =
            |topic: &TopicAccumulators| topic.partitions.values().any(|known| Arc::ptr_eq(known, closed));
        if open.topics.get(topic).is_some_and(holds) {
            open.retire(topic);
        }
    }

    fn open(&self, guard: TopicIdGuard, partition: PartitionIndex) -> Arc<Accumulator> {
        let mut open = self.inner.open();
        if open.topics.get(guard.name()).is_some_and(|topic| topic.id != guard.id()) {
            open.retire(guard.name());
        }
        let transaction = open.transaction.clone();
        // A topic that was deleted and restored has its id again, and may get records from before the deletion
        // yet. New ones must not overtake them.
        let retired = open.retired.iter().filter(|(of, _)| *of == TopicPartition::new(guard.id(), partition));
        let earlier: Vec<_> = retired.map(|(_, accumulator)| accumulator.clone()).collect();
        let topic = open
            .topics
            .entry(guard.name().to_owned())
            .or_insert_with(|| TopicAccumulators { id: guard.id(), partitions: BTreeMap::new() });
        let accumulator = topic.partitions.entry(partition).or_insert_with(|| {
            let accumulator = Arc::new(Accumulator::new(self.inner.options.clone()));
            let sending = sender::run(
                self.inner.client.clone(),
                self.inner.options.clone(),
                guard,
                partition,
                accumulator.clone(),
                transaction,
                self.inner.max_batch_size,
            );
            tokio::spawn(async move {
                for accumulator in earlier {
                    accumulator.drained().await;
                }
                sending.await;
            });
            accumulator
        });
        accumulator.clone()
    }

    /// Ends the lingering of the records that are buffered now, and does not wait for their results. With a long `linger`, call
    /// it when no more records are at hand.
    pub fn send_buffered(&self) {
        let accumulators = self.inner.open().all();
        accumulators.iter().for_each(|accumulator| accumulator.end_linger());
    }

    /// Sends all buffered records without lingering, and waits until each has succeeded or failed. Failures
    /// are reported only through each record's [`Delivery`] or callback.
    ///
    /// It waits for each partition's buffer to become empty, so records that other tasks send meanwhile can
    /// prolong the wait.
    ///
    /// # Cancel safety
    /// This method is cancel safe. The records are still sent.
    pub async fn flush(&self) {
        let accumulators = self.inner.open().all();
        for accumulator in &accumulators {
            accumulator.flush();
        }
        for accumulator in &accumulators {
            accumulator.drained().await;
        }
    }
}
