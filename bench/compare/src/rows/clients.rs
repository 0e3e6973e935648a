//! Real clients: librdkafka, and the tool that comes with Kafka.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rdkafka::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};

use super::{Load, bare};
use crate::Fallible;
use crate::load::{Cost, Meter, RequestBudget};
use crate::topics::Topic;

const PARTITIONS: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(60);
/// librdkafka's default `batch.size`.
pub const BATCH: usize = 1_000_000;

/// The delivery results of one producer.
struct Deliveries {
    delivered: AtomicU64,
    failed: AtomicU64,
    /// Measured from when each record was due.
    latencies: Mutex<Histogram<u64>>,
}

#[derive(Clone)]
struct TimingContext(Arc<Deliveries>);

impl ClientContext for TimingContext {}

impl ProducerContext for TimingContext {
    type DeliveryOpaque = Box<Instant>;

    fn delivery(&self, result: &DeliveryResult<'_>, due: Box<Instant>) {
        if result.is_err() {
            self.0.failed.fetch_add(1, Ordering::Relaxed);
            return;
        }
        self.0.delivered.fetch_add(1, Ordering::Relaxed);
        let took = due.elapsed().as_micros() as u64;
        self.0.latencies.lock().unwrap_or_else(PoisonError::into_inner).saturating_record(took);
    }
}

/// Only counts: timing millions of small records would cost more than sending them.
#[derive(Clone, Default)]
pub struct CountingContext {
    delivered: Arc<AtomicU64>,
    failed: Arc<AtomicU64>,
}

impl CountingContext {
    /// Fails if any record was not delivered.
    pub fn delivered(&self) -> Fallible<u64> {
        match self.failed.load(Ordering::Relaxed) {
            0 => Ok(self.delivered.load(Ordering::Relaxed)),
            failed => Err(format!("{failed} records were not delivered").into()),
        }
    }
}

impl ClientContext for CountingContext {}

impl ProducerContext for CountingContext {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let counter = if result.is_ok() { &self.delivered } else { &self.failed };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// The config that all producers share.
pub fn config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    // As many requests in flight as Kafka's own producers have.
    config.set("bootstrap.servers", bootstrap).set("max.in.flight", "5");
    config
}

/// Sends records as fast as one producer with this config can, and verifies the topic's record count. Returns
/// the number delivered and the cost.
pub fn produce(
    load: &Load<'_, '_>,
    mut config: ClientConfig,
    record: usize,
    batch: usize,
) -> Fallible<(u64, Cost)> {
    let topic = Topic::create(load.cluster, "produced", PARTITIONS, load.is_synced)?;
    let counts = CountingContext::default();
    let producer: ThreadedProducer<CountingContext> = config
        .set("acks", "1")
        .set("linger.ms", "5")
        .set("batch.size", batch.to_string())
        .create_with_context(counts.clone())?;
    producer.client().fetch_metadata(Some(&topic.name), TIMEOUT)?;
    let value = vec![b'v'; record];
    let meter = Meter::start(load.cluster)?;
    let budget = RequestBudget::new(load.span, record);
    while budget.take() {
        let mut record = BaseRecord::<[u8], [u8]>::to(&topic.name).payload(&value);
        while let Err((error, refused)) = producer.send(record) {
            if error != KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull) {
                return Err(error.into());
            }
            std::thread::sleep(Duration::from_millis(1));
            record = refused;
        }
    }
    producer.flush(TIMEOUT)?;
    let cost = meter.stop()?;
    let delivered = counts.delivered()?;
    cost.print_counts("full batch", delivered as f64 * record as f64 / batch as f64);
    bare::expect(&topic, delivered)?;
    topic.delete(load.cluster)?;
    Ok((delivered, cost))
}

/// CPU per gigabyte and throughput with records of 1 KiB in batches of 16 KiB.
pub fn batches(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let (records, cost) = produce(load, config(&load.cluster.bootstrap()), 1024, 16 * 1024)?;
    Ok(cost.of_bytes(records * 1024))
}

/// Rate and CPU per gigabyte with records of 100 bytes in batches of librdkafka's default size.
pub fn small_records(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let (records, cost) = produce(load, config(&load.cluster.bootstrap()), 100, BATCH)?;
    Ok(vec![records as f64 / cost.seconds, cost.of_bytes(records * 100)[0]])
}

/// The rate of 100-byte records with `kafka-producer-perf-test`.
pub fn perf_test(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    Ok(vec![run_perf_test(load, "1", None)?])
}

/// The rate of 100-byte records with Kafka's own tool, which warms itself up; optionally in transactions of
/// the given duration.
pub fn run_perf_test(load: &Load<'_, '_>, acks: &str, transactions: Option<Duration>) -> Fallible<f64> {
    let topic = Topic::create(load.cluster, "perf", PARTITIONS, load.is_synced)?;
    let records = 1_000_000 * load.span.time.as_secs().clamp(1, 10);
    let mut tool = load.cluster.site().java(&["-Xmx512M"], "org.apache.kafka.tools.ProducerPerformance");
    tool.args(["--bootstrap-server", &load.cluster.bootstrap(), "--topic", &topic.name])
        .args(["--record-size", "100"])
        .args(["--num-records", &records.to_string(), "--warmup-records", &(records / 3).to_string()])
        .args(["--throughput", "-1", "--command-property", &format!("acks={acks}")]);
    if let Some(duration) = transactions {
        tool.args(["--transactional-id", "perf-test"])
            .args(["--transaction-duration-ms", &duration.as_millis().to_string()]);
    }
    let output = tool.output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    // "3000000 records sent, 912345.1 records/sec (87.01 MB/sec), ...": the last line excludes the warm-up.
    let rate = text
        .lines()
        .rev()
        .find_map(|line| line.split(" records/sec").next()?.split(' ').next_back()?.parse().ok());
    let rate = rate.filter(|_| output.status.success());
    let rate = rate.ok_or_else(|| format!("no rate in {text}{}", String::from_utf8_lossy(&output.stderr)))?;
    match transactions {
        None => bare::expect(&topic, records)?,
        // Markers take offsets too, and only the tool knows how many there are. It fails unless all are
        // committed.
        Some(_) if topic.records()? > records => {}
        Some(_) => return Err(format!("not all of {records} records are there").into()),
    }
    topic.delete(load.cluster)?;
    Ok(rate)
}

/// Latencies of 5,000 records a second.
pub fn open_5k(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    Ok(bare::quantiles(&steady(load, 5_000, PARTITIONS, &|elapsed| elapsed < load.span.time)?.latencies))
}

/// Latencies of 500 records a second, and the brokers' CPU use.
pub fn open_light(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let measured = steady(load, 500, PARTITIONS, &|elapsed| elapsed < 2 * load.span.time)?;
    Ok([bare::quantiles(&measured.latencies), vec![measured.cost.percent_of_core()]].concat())
}

/// What an open loop has measured.
pub struct OpenLoop {
    pub cost: Cost,
    /// With those that were sent before the measurement.
    pub records: u64,
    pub latencies: Histogram<u64>,
    /// How late the client's own thread woke up for each record: the pauses of the machine.
    pub late_wakeups: Histogram<u64>,
}

/// Latencies of an open loop of `rate` records per second to a new topic: each record is sent when it is due,
/// however long earlier ones take. Runs while `should_continue` accepts the elapsed time.
pub fn steady(
    load: &Load<'_, '_>,
    rate: u32,
    partitions: usize,
    should_continue: &dyn Fn(Duration) -> bool,
) -> Fallible<OpenLoop> {
    let topic = Topic::create(load.cluster, "open", partitions, load.is_synced)?;
    let measured = steady_to(load, &topic, rate, should_continue)?;
    bare::expect(&topic, measured.records)?;
    topic.delete(load.cluster)?;
    Ok(measured)
}

/// Like [`steady`], for a topic that exists.
pub fn steady_to(
    load: &Load<'_, '_>,
    topic: &Topic,
    rate: u32,
    should_continue: &dyn Fn(Duration) -> bool,
) -> Fallible<OpenLoop> {
    let latencies = Mutex::new(bare::latencies()?);
    let deliveries =
        Arc::new(Deliveries { delivered: AtomicU64::new(0), failed: AtomicU64::new(0), latencies });
    let producer: ThreadedProducer<TimingContext> = config(&load.cluster.bootstrap())
        .set("acks", "all")
        .set("linger.ms", "0")
        .create_with_context(TimingContext(deliveries.clone()))?;
    producer.client().fetch_metadata(Some(&topic.name), TIMEOUT)?;
    let value = [b'v'; 1024];
    // The client connects to a leader only when it has a record for it, and would hold the next ones back.
    for partition in 0..topic.leaders.len() as i32 {
        let first = BaseRecord::<[u8], [u8], _>::with_opaque_to(&topic.name, Box::new(Instant::now()));
        producer.send(first.partition(partition).payload(&value)).map_err(|(error, _)| error)?;
    }
    producer.flush(TIMEOUT)?;
    deliveries.latencies.lock().unwrap_or_else(PoisonError::into_inner).reset();
    let mut late_wakeups = bare::latencies()?;
    let meter = Meter::start(load.cluster)?;
    let began = Instant::now();
    for elapsed in
        (0..).map(|at| Duration::from_secs(1) * at / rate).take_while(|elapsed| should_continue(*elapsed))
    {
        let due = began + elapsed;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        late_wakeups.saturating_record(due.elapsed().as_micros() as u64);
        let record = BaseRecord::<[u8], [u8], _>::with_opaque_to(&topic.name, Box::new(due)).payload(&value);
        producer.send(record).map_err(|(error, _)| error)?;
    }
    producer.flush(TIMEOUT)?;
    let cost = meter.stop()?;
    let failed = deliveries.failed.load(Ordering::Relaxed);
    if failed > 0 {
        return Err(format!("{failed} records were not delivered").into());
    }
    let records = deliveries.delivered.load(Ordering::Relaxed);
    let latencies = deliveries.latencies.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(OpenLoop { cost, records, latencies: latencies.clone(), late_wakeups })
}
