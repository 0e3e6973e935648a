//! Consumers of assigned partitions: three that read while producers write, and the final read.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;
use vltava_client::{ClientError, ConsumedRecord, Consumer, ConsumerOptions, StartAt};
use vltava_history::event::{ClientRef, PartitionRef, Poll, Reading, Role};
use vltava_model::{ErrorCode, Offset};

use crate::workload::pause;
use crate::{Run, Topic};

const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the lookup of an offset may take while a partition is offline: it delays the end of the run.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// What a failed poll means to [`tail`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PollErrors {
    /// Records or the topic may be deleted: it resumes at its position, or at the log start above it.
    Expected,
    /// Nothing is deleted: it reads from offset 0, and an error is a violation.
    Fatal,
}

/// Reads all partitions of a topic from their start until the run is stopped.
pub async fn tail(run: Run, name: String, topic: Topic, errors: PollErrors) {
    let partitions = topic.partitions.len() as u32;
    let mut consumer = RecordingConsumer::new(&run, &name, topic, Reading::DuringLoad, LOOKUP_TIMEOUT);
    let mut positions = BTreeMap::new();
    run.until_stopped(async {
        loop {
            for index in 0..partitions {
                if consumer.position(index).is_none() {
                    let start = match (errors, positions.get(&index)) {
                        (PollErrors::Fatal, _) => StartAt::Offset(Offset::ZERO),
                        (_, Some(offset)) if consumer.is_readable(index, *offset).await => {
                            StartAt::Offset(*offset)
                        }
                        _ => StartAt::Earliest,
                    };
                    // The next round retries.
                    let _ = consumer.assign(index, start).await;
                }
            }
            match consumer.poll().await {
                Ok(()) => {}
                Err(error) if errors == PollErrors::Fatal => return run.report(format!("{name}: {error}")),
                Err(error) => run.log(&format!("{name}: {error}")),
            }
            positions.extend((0..partitions).filter_map(|index| Some((index, consumer.position(index)?))));
        }
    })
    .await;
}

/// Reads one random partition after the other from its start, each for many polls. After an error it resumes
/// at its position.
pub async fn follow(run: Run, name: String) {
    let mut random = run.random(&name);
    while !run.is_stopped() {
        pause(&mut random, Duration::from_secs(1)).await;
        let Some((mut consumer, index)) = consumer_of_random_partition(&run, &name, &mut random) else {
            continue;
        };
        let mut start = StartAt::Earliest;
        for _ in 0..random.random_range(20..200) {
            if run.is_stopped()
                || (consumer.position(index).is_none() && consumer.assign(index, start).await.is_err())
            {
                break;
            }
            // An error unassigns the partition; the next round assigns it again.
            let _ = consumer.poll().await;
            start = consumer.position(index).map_or(start, StartAt::Offset);
        }
    }
}

/// Reads one random partition after the other for fewer than `polls` polls, from its start or its end. With
/// `is_seeking`, a third of these reads begin at a random offset.
pub async fn sample(run: Run, name: String, polls: u32, is_seeking: bool) {
    let mut random = run.random(&name);
    let mut high_watermarks: BTreeMap<PartitionRef, u64> = BTreeMap::new();
    while !run.is_stopped() {
        pause(&mut random, Duration::from_secs(4)).await;
        let Some((mut consumer, index)) = consumer_of_random_partition(&run, &name, &mut random) else {
            continue;
        };
        let end = high_watermarks.entry(consumer.topic.partitions[index as usize]).or_default();
        let start = if is_seeking && random.random_ratio(1, 3) {
            StartAt::Offset(Offset::new(random.random_range(0..=*end)))
        } else if random.random_bool(0.5) {
            StartAt::Latest
        } else {
            StartAt::Earliest
        };
        if consumer.assign(index, start).await.is_err() {
            continue;
        }
        for _ in 0..random.random_range(1..polls) {
            // For example, the start is below the log start.
            if consumer.poll().await.is_err() || run.is_stopped() {
                break;
            }
        }
        *end = consumer.high_watermark(index).map_or(*end, Offset::get);
    }
}

fn consumer_of_random_partition<'a>(
    run: &'a Run,
    name: &str,
    random: &mut StdRng,
) -> Option<(RecordingConsumer<'a>, u32)> {
    let topic = run.pick_topic(random)?;
    let index = random.random_range(0..topic.partitions.len()) as u32;
    Some((RecordingConsumer::new(run, name, topic, Reading::DuringLoad, LOOKUP_TIMEOUT), index))
}

/// The final read, after all producers have ended: every partition from its log start to its end. One that
/// can't be read by the deadline, or whose offsets can't be looked up in time, is a violation.
pub async fn read_to_end(run: &Run, topics: &[Topic], lookup_timeout: Duration, deadline: Instant) {
    for topic in topics {
        for index in 0..topic.partitions.len() as u32 {
            if let Err(error) = read_partition(run, topic, index, lookup_timeout, deadline).await {
                run.report(format!("{}-{index} can't be read to its end: {error}", topic.name));
            }
        }
    }
}

async fn read_partition(
    run: &Run,
    topic: &Topic,
    index: u32,
    lookup_timeout: Duration,
    deadline: Instant,
) -> Result<(), ClientError> {
    let name = format!("last reader of {}-{index}", topic.name);
    let mut consumer = RecordingConsumer::new(run, &name, topic.clone(), Reading::Final, lookup_timeout);
    let end = consumer.assign(index, StartAt::Latest).await?;
    let start = consumer.assign(index, StartAt::Earliest).await?;
    while consumer.position(index).is_none_or(|position| position < end) {
        if Instant::now() > deadline {
            let progress = format!("read to {:?} of {end}", consumer.position(index));
            return Err(ClientError::new(ErrorCode::RequestTimedOut, progress));
        }
        consumer.poll().await?;
    }
    run.record_final_range(consumer.client, topic.partitions[index as usize], start, end);
    Ok(())
}

/// A consumer of one topic that records its assignments and polls.
struct RecordingConsumer<'a> {
    run: &'a Run,
    topic: Topic,
    client: ClientRef,
    reading: Reading,
    consumer: Consumer,
}

impl<'a> RecordingConsumer<'a> {
    fn new(run: &'a Run, name: &str, topic: Topic, reading: Reading, lookup_timeout: Duration) -> Self {
        let client = run.recorder().client(name, Role::Consumer);
        Self { run, topic, client, reading, consumer: new_consumer(run, lookup_timeout) }
    }

    fn position(&self, index: u32) -> Option<Offset> {
        self.consumer.position(&self.topic.name, index)
    }

    fn high_watermark(&self, index: u32) -> Option<Offset> {
        self.consumer.high_watermark(&self.topic.name, index)
    }

    /// Whether an offset is known to be at or above the log start.
    async fn is_readable(&mut self, index: u32, offset: Offset) -> bool {
        let mut probe = new_consumer(self.run, LOOKUP_TIMEOUT);
        assign(&mut probe, &self.topic, index, StartAt::Earliest).await.is_ok_and(|start| start <= offset)
    }

    /// Returns the new position.
    async fn assign(&mut self, index: u32, start: StartAt) -> Result<Offset, ClientError> {
        let position = assign(&mut self.consumer, &self.topic, index, start).await?;
        self.run.record_assign(self.client, self.topic.partitions[index as usize], position);
        Ok(position)
    }

    async fn poll(&mut self) -> Result<(), ClientError> {
        let invoked = self.run.now();
        let mut by_partition: BTreeMap<u32, Vec<ConsumedRecord>> = BTreeMap::new();
        for record in self.consumer.poll(POLL_TIMEOUT).await? {
            by_partition.entry(record.partition.get()).or_default().push(record);
        }
        for (index, records) in by_partition {
            let poll = self.run.empty_poll(self.client, self.topic.partitions[index as usize], self.reading);
            self.run.record_poll(
                Poll { invoked, high_watermark: self.high_watermark(index), ..poll },
                records.iter().map(|record| (record.offset, record.key.as_deref(), record.value.as_deref())),
            );
        }
        Ok(())
    }
}

fn new_consumer(run: &Run, default_api_timeout: Duration) -> Consumer {
    Consumer::new(run.grpc_client(), ConsumerOptions { default_api_timeout, ..ConsumerOptions::default() })
}

async fn assign(
    consumer: &mut Consumer,
    topic: &Topic,
    index: u32,
    start: StartAt,
) -> Result<Offset, ClientError> {
    match topic.known_id() {
        Some(id) => consumer.assign_in(&topic.name, id, index, start).await?,
        None => consumer.assign(&topic.name, index, start).await?,
    }
    let position = consumer.position(&topic.name, index);
    position
        .ok_or_else(|| ClientError::new(ErrorCode::UnknownServerError, "assigned, but without a position"))
}
