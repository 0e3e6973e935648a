//! Looks up the offsets where reading begins and ends. Each partition is looked up and retried by itself, so
//! one without a leader does not delay the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use vltava_client::{Client, ClientError, Consumer, ConsumerOptions, Isolation, StartAt, Wait};
use vltava_model::Offset;
use vltava_proto::v1::TopicMetadata;

/// The pause before a failed lookup is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The limit for one attempt, after which its error can be shown.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// How often topics are checked for new partitions.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PartitionName {
    pub topic: String,
    pub partition: u32,
}

impl std::fmt::Display for PartitionName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LookupRequest {
    /// `None` when reading has begun already.
    pub start: Option<StartAt>,
    /// Whether to look up the present end of the partition.
    pub needs_end: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionOffsets {
    pub start: Option<Offset>,
    pub end: Option<Offset>,
}

pub enum LookupEvent {
    Done(PartitionName, PartitionOffsets),
    /// The first attempt failed. The lookup is repeated.
    Delayed(PartitionName, ClientError),
    /// Repeating does not help.
    Failed(PartitionName, ClientError),
}

type Attempt = (PartitionName, LookupRequest, Result<PartitionOffsets, ClientError>);

/// A lookup that is being retried.
struct DelayedLookup {
    error: ClientError,
    /// Spans all attempts, so that `--timeout` applies to their sum.
    wait: Wait,
}

pub struct OffsetLookups {
    client: Client,
    isolation: Isolation,
    tasks: JoinSet<Attempt>,
    delayed: BTreeMap<PartitionName, DelayedLookup>,
    pending: usize,
}

impl OffsetLookups {
    pub fn new(client: Client, isolation: Isolation) -> Self {
        Self { client, isolation, tasks: JoinSet::new(), delayed: BTreeMap::new(), pending: 0 }
    }

    pub fn begin(&mut self, partition: PartitionName, request: LookupRequest) {
        self.pending += 1;
        self.spawn(partition, request, Duration::ZERO);
    }

    fn spawn(&mut self, partition: PartitionName, request: LookupRequest, after: Duration) {
        let (client, isolation) = (self.client.clone(), self.isolation);
        self.tasks.spawn(async move {
            tokio::time::sleep(after).await;
            let found = look_up(client, isolation, &partition, request).await;
            (partition, request, found)
        });
    }

    pub const fn is_done(&self) -> bool {
        self.pending == 0
    }

    /// Whether the first attempt of a lookup is under way.
    pub fn has_first_attempts(&self) -> bool {
        self.pending > self.delayed.len()
    }

    /// The partitions whose lookups are being repeated, with their last errors.
    pub fn delayed(&self) -> Vec<(&PartitionName, String)> {
        self.delayed
            .iter()
            .map(|(partition, DelayedLookup { error, .. })| {
                (partition, format!("{}: {}", error.code(), error.message()))
            })
            .collect()
    }

    /// Waits for ever when there are no lookups.
    pub async fn next_event(&mut self) -> LookupEvent {
        loop {
            let Some(done) = self.tasks.join_next().await else { return std::future::pending().await };
            if let Some(event) = self.complete(done) {
                return event;
            }
        }
    }

    /// An event that is there already.
    pub fn ready_event(&mut self) -> Option<LookupEvent> {
        loop {
            let done = self.tasks.try_join_next()?;
            if let Some(event) = self.complete(done) {
                return Some(event);
            }
        }
    }

    /// `None` for a lookup that has failed again.
    fn complete(&mut self, done: Result<Attempt, JoinError>) -> Option<LookupEvent> {
        // An error means that the task was cancelled, which happens to all of them together.
        let (partition, request, found) = done.ok()?;
        match found {
            Ok(found) => {
                self.pending -= 1;
                self.delayed.remove(&partition);
                Some(LookupEvent::Done(partition, found))
            }
            Err(error) if error.is_retriable() => {
                self.spawn(partition.clone(), request, RETRY_PAUSE);
                let earlier = self.delayed.remove(&partition);
                let is_first = earlier.is_none();
                let wait = earlier.map_or_else(
                    || self.client.wait_for(format!("the offsets of {partition}")),
                    |it| it.wait,
                );
                wait.because(&error);
                self.delayed.insert(partition.clone(), DelayedLookup { error: error.clone(), wait });
                is_first.then_some(LookupEvent::Delayed(partition, error))
            }
            Err(error) => {
                self.pending -= 1;
                self.delayed.remove(&partition);
                Some(LookupEvent::Failed(partition, error))
            }
        }
    }
}

async fn look_up(
    client: Client,
    isolation: Isolation,
    partition: &PartitionName,
    request: LookupRequest,
) -> Result<PartitionOffsets, ClientError> {
    let options = ConsumerOptions { default_api_timeout: ATTEMPT_TIMEOUT, ..ConsumerOptions::default() };
    // This consumer is not polled: only the positions where it would begin are of interest.
    let mut consumer = Consumer::new(client, options).with_isolation(isolation);
    let (mut start, mut end) = (None, None);
    // The end first: a `Latest` start that is looked up later is never before the end.
    if request.needs_end {
        end = Some(offset(&mut consumer, partition, StartAt::Latest).await?);
    }
    match request.start {
        None => {}
        Some(StartAt::Offset(offset)) => start = Some(offset),
        Some(at) => start = Some(offset(&mut consumer, partition, at).await?),
    }
    Ok(PartitionOffsets { start, end })
}

async fn offset(
    consumer: &mut Consumer,
    partition: &PartitionName,
    at: StartAt,
) -> Result<Offset, ClientError> {
    consumer.assign(&partition.topic, partition.partition, at).await?;
    let offset = consumer.position(&partition.topic, partition.partition);
    consumer.unassign(&partition.topic, partition.partition);
    // `assign` has set it.
    Ok(offset.unwrap_or_default())
}

/// Sends the metadata of the topics repeatedly, so that the receiver learns of new partitions.
pub fn discover_partitions(client: &Client, topics: &[String]) -> mpsc::Receiver<Arc<TopicMetadata>> {
    let (sender, receiver) = mpsc::channel(1);
    let (client, topics) = (client.clone(), topics.to_vec());
    tokio::spawn(async move {
        while !sender.is_closed() {
            tokio::time::sleep(DISCOVERY_INTERVAL).await;
            // Errors are reported by the consumer that reads the topic's partitions.
            for known in client.refresh_topics(&topics).await.into_iter().flatten().flatten() {
                if sender.send(known).await.is_err() {
                    return;
                }
            }
        }
    });
    receiver
}
