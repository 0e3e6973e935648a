//! Compressible records that carry the time at which they were due, with a librdkafka producer and consumer.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rdkafka::Message;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};

use super::bare;
use crate::Fallible;
use crate::topics::Topic;

/// Bytes of a record's value.
pub const RECORD: usize = 512;
const TIMEOUT: Duration = Duration::from_secs(120);

/// A value starts with its due time, in microseconds since this instant.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// JSON with scattered values. A repeated byte would compress to nothing.
static TEXT: LazyLock<String> = LazyLock::new(|| {
    let event = |number: u64| {
        let id = (number * number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let state = ["created", "paid", "shipped"][(id % 3) as usize];
        format!(r#"{{"order":"{id:016x}","customer":{},"state":"{state}"}}"#, id % 999_983)
    };
    (0..40_000).map(event).collect()
});

/// The value of the record with this number.
pub fn value(number: usize, bytes: usize) -> &'static [u8] {
    &TEXT.as_bytes()[number * bytes % (TEXT.len() - bytes)..][..bytes]
}

/// An idempotent producer with lz4, which sends a burst of records to each partition in turn.
pub struct Writer<'a> {
    producer: ThreadedProducer<DefaultProducerContext>,
    topic: &'a Topic,
    burst: usize,
    sent: usize,
}

impl<'a> Writer<'a> {
    pub fn new(mut config: ClientConfig, topic: &'a Topic, burst: usize) -> Fallible<Self> {
        config.set("enable.idempotence", "true").set("compression.type", "lz4");
        let producer: ThreadedProducer<DefaultProducerContext> = config.create()?;
        producer.client().fetch_metadata(Some(&topic.name), TIMEOUT)?;
        Ok(Self { producer, topic, burst, sent: 0 })
    }

    /// Sends records in an open loop at `rate` per second, or all at once, and waits for the responses.
    pub fn write(&mut self, records: usize, rate: Option<usize>) -> Fallible<()> {
        let began = EPOCH.elapsed();
        let mut payload = [0; RECORD];
        for at in 0..records {
            let seconds = rate.map_or(0.0, |rate| (at - at % self.burst) as f64 / rate as f64);
            let due = began + Duration::from_secs_f64(seconds);
            std::thread::sleep(due.saturating_sub(EPOCH.elapsed()));
            payload.copy_from_slice(value(self.sent, RECORD));
            payload[..8].copy_from_slice(&(due.as_micros() as u64).to_be_bytes());
            let partition = (self.sent / self.burst % self.topic.leaders.len()) as i32;
            let mut record =
                BaseRecord::<[u8], [u8]>::to(&self.topic.name).partition(partition).payload(&payload);
            while let Err((error, refused)) = self.producer.send(record) {
                if error != KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull) {
                    return Err(error.into());
                }
                std::thread::sleep(Duration::from_millis(1));
                record = refused;
            }
            self.sent += 1;
        }
        Ok(self.producer.flush(TIMEOUT)?)
    }

    /// Fails unless the topic has exactly the records that were sent.
    pub fn finish(self) -> Fallible<()> {
        bare::expect(self.topic, self.sent as u64)
    }
}

/// The only member of a group, which starts at the beginning and commits automatically.
pub struct Reader(BaseConsumer);

impl Reader {
    pub fn join(mut config: ClientConfig, topic: &str, group: &str) -> Fallible<Self> {
        let consumer: BaseConsumer = config
            .set("group.id", format!("{topic}-{group}"))
            .set("auto.offset.reset", "earliest")
            // By default, the client would prefetch much of a backlog and then sleep for a second.
            .set("queued.max.messages.kbytes", "2048")
            .set("fetch.queue.backoff.ms", "10")
            .create()?;
        consumer.subscribe(&[topic])?;
        Ok(Self(consumer))
    }

    /// `None` after the timeout. A single poll also returns nothing when it has handled a rebalance or a commit.
    fn next_record(&self) -> Option<KafkaResult<BorrowedMessage<'_>>> {
        let began = Instant::now();
        loop {
            if let Some(result) = self.0.poll(TIMEOUT.checked_sub(began.elapsed())?) {
                return Some(result);
            }
        }
    }

    /// Reads so many records, at most `rate` per second. Returns their end-to-end latencies.
    pub fn read(&self, records: usize, rate: Option<usize>) -> Fallible<Histogram<u64>> {
        let mut latencies = bare::latencies()?;
        let began = Instant::now();
        for at in 0..records {
            if let Some(rate) = rate.filter(|_| at % 100 == 0) {
                std::thread::sleep(
                    Duration::from_secs_f64(at as f64 / rate as f64).saturating_sub(began.elapsed()),
                );
            }
            let record =
                self.next_record().ok_or_else(|| format!("only {at} of {records} records arrived"))??;
            let due = record.payload().and_then(<[u8]>::first_chunk).ok_or("a record has no due time")?;
            latencies.saturating_record(
                (EPOCH.elapsed().as_micros() as u64).saturating_sub(u64::from_be_bytes(*due)),
            );
        }
        Ok(latencies)
    }
}

/// Writes records at a rate while all readers follow. Returns the end-to-end latencies.
pub fn stream(
    writer: &mut Writer<'_>,
    readers: &[Reader],
    records: usize,
    rate: usize,
) -> Fallible<Histogram<u64>> {
    std::thread::scope(|scope| {
        let reading: Vec<_> =
            readers.iter().map(|reader| scope.spawn(move || reader.read(records, None))).collect();
        writer.write(records, Some(rate))?;
        let mut latencies = bare::latencies()?;
        for thread in reading {
            latencies.add(thread.join().expect("the thread does not panic")?)?;
        }
        Ok(latencies)
    })
}
