//! Transactions: their latency when run one at a time, and a transactional producer's throughput relative to
//! a plain one's.

use std::time::{Duration, Instant};

use rdkafka::bindings::rd_kafka_flush;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};

use super::groups::retry;
use super::{Load, bare, clients};
use crate::Fallible;
use crate::topics::{Topic, sync_internal};

const PARTITIONS: usize = 3;
/// Records per transaction, over all partitions.
const RECORDS: usize = 100;
/// With fewer transactions, the p99 would be the maximum.
const TRANSACTIONS_MIN: u64 = 100;
const STATE_TOPIC: &str = "__transaction_state";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends what `linger.ms` would hold back and waits for all acks, as a commit does in librdkafka itself.
///
/// The commit of the `rdkafka` crate first calls the crate's own `flush`, which waits in steps of 100 ms if
/// anything is in flight.
fn flush(producer: &ThreadedProducer<DefaultProducerContext>) -> Fallible<()> {
    let client = producer.client().native_ptr();
    // SAFETY: the client exists as long as its producer, which is borrowed, and any thread may use it.
    let outcome = unsafe { rd_kafka_flush(client, TIMEOUT.as_millis() as i32) };
    match RDKafkaErrorCode::from(outcome) {
        RDKafkaErrorCode::NoError => Ok(()),
        error => Err(KafkaError::Flush(error).into()),
    }
}

/// Latencies of transactions, each from its begin to the response to its commit.
pub fn one_by_one(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "transactions", PARTITIONS, load.is_synced)?;
    let producer: ThreadedProducer<DefaultProducerContext> =
        clients::config(&load.cluster.bootstrap()).set("transactional.id", "one-by-one").create()?;
    producer.init_transactions(TIMEOUT)?;
    // The state topic exists only now.
    sync_internal(load.cluster, STATE_TOPIC, load.is_synced)?;
    producer.client().fetch_metadata(Some(&topic.name), TIMEOUT)?;
    let value = [b'v'; bare::RECORD];
    let transact = || -> Fallible<()> {
        producer.begin_transaction()?;
        for at in 0..RECORDS {
            let record = BaseRecord::<[u8], [u8]>::to(&topic.name).partition((at % PARTITIONS) as i32);
            producer.send(record.payload(&value)).map_err(|(error, _)| error)?;
        }
        flush(&producer)?;
        Ok(producer.commit_transaction(TIMEOUT)?)
    };
    // The first one also connects to the brokers.
    transact()?;
    let mut histogram = bare::latencies()?;
    let until = Instant::now() + load.span.time;
    while Instant::now() < until || histogram.len() < TRANSACTIONS_MIN {
        let began = Instant::now();
        transact()?;
        histogram.saturating_record(began.elapsed().as_micros() as u64);
    }
    // Each transaction ends with a marker in each partition. The last markers may be written after the
    // commit's response.
    let offsets = (histogram.len() + 1) * (RECORDS + PARTITIONS) as u64;
    retry(|| bare::expect(&topic, offsets))?;
    // The next rows on this cluster use Kafka's defaults.
    sync_internal(load.cluster, STATE_TOPIC, false)?;
    topic.delete(load.cluster)?;
    Ok(bare::quantiles(&histogram))
}

/// The ratio of the rate of Kafka's own tool with transactions of 100 ms to its rate without, and both rates.
pub fn perf_test(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    // Transactional producers require it.
    let acks = "all";
    let without = clients::run_perf_test(load, acks, None)?;
    let with = clients::run_perf_test(load, acks, Some(Duration::from_millis(100)))?;
    Ok(vec![with / without, with, without])
}
