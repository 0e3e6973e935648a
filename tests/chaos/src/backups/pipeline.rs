//! An application that passes numbers through every kind of progress that a backup saves.
//!
//! ```text
//! INPUT --transactions--> JOBS --share group--> RESULTS
//!                                           \-> REMINDERS --scheduled delivery--> DUE
//! ```
//!
//! Another producer keeps transactions open in the downstream topics, so their last stable offsets lag behind work that is
//! already committed.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use vltava_client::{
    AcknowledgeType, Client, Consumer, ConsumerOptions, Isolation, Producer, ProducerOptions, Record,
    ShareConsumer, ShareOptions, Subscription, TransactionalOptions, TransactionalProducer,
};

use crate::Fallible;

pub const INPUT: &str = "pipeline.input";
pub const JOBS: &str = "pipeline.jobs";
pub const RESULTS: &str = "pipeline.results";
const REMINDERS: &str = "pipeline.reminders";
pub const DUE: &str = "pipeline.due";
const PROCESSORS: &str = "pipeline.processors";
const WORKERS: &str = "pipeline.workers";

const MEMBERS: usize = 2;
const INPUT_PAUSE: Duration = Duration::from_millis(40);
const POLL_TIMEOUT: Duration = Duration::from_millis(200);
const RESTART_PAUSE: Duration = Duration::from_millis(300);
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Its clients run until it is dropped.
pub struct Pipeline {
    _tasks: JoinSet<()>,
    state: Arc<Mutex<PipelineState>>,
}

#[derive(Default)]
struct PipelineState {
    acknowledged: BTreeSet<u64>,
    last_error: Option<String>,
}

#[derive(Clone, Copy, Debug)]
enum ClientRole {
    Processor(usize),
    Worker,
    Aborter { topic: &'static str, open_for: Duration },
}

pub fn setup_commands() -> Vec<String> {
    let topic = |name: &str, partitions: usize| {
        format!(
            "topics create {name} --partitions {partitions} --replication-factor 3 --config min.insync.replicas=2 --config retention.ms=-1"
        )
    };
    let mut commands = vec![
        topic(INPUT, MEMBERS),
        topic(JOBS, 1),
        topic(RESULTS, 1),
        topic(DUE, 1),
        format!("{} --config deliver.to={DUE} --config deliver.after.ms=500", topic(REMINDERS, 1)),
    ];
    // A job that faults push over its delivery limit would look like a gap.
    let configs = ["auto.offset.reset=earliest", "isolation.level=read_committed", "delivery.count.limit=25"];
    commands
        .extend(configs.map(|config| format!("configs alter --group {WORKERS} --add-config share.{config}")));
    commands
}

impl Pipeline {
    pub fn start(client: &Client, inputs: Range<u64>) -> Self {
        let state = Arc::<Mutex<PipelineState>>::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(produce(client.clone(), inputs, state.clone()));
        let members = (0..MEMBERS).flat_map(|number| [ClientRole::Processor(number), ClientRole::Worker]);
        // Each stays open long enough for the preceding stage to commit work in the meantime.
        let aborters = [(JOBS, 700), (RESULTS, 1_900), (DUE, 3_100)]
            .map(|(topic, ms)| ClientRole::Aborter { topic, open_for: Duration::from_millis(ms) });
        for role in members.chain(aborters) {
            tasks.spawn(supervise(client.clone(), role, state.clone()));
        }
        Self { _tasks: tasks, state }
    }

    pub fn acknowledged(&self) -> BTreeSet<u64> {
        lock(&self.state).acknowledged.clone()
    }

    pub fn last_error(&self) -> Option<String> {
        lock(&self.state).last_error.clone()
    }
}

fn lock(state: &Mutex<PipelineState>) -> std::sync::MutexGuard<'_, PipelineState> {
    state.lock().expect("a panic aborts the run")
}

async fn produce(client: Client, inputs: Range<u64>, state: Arc<Mutex<PipelineState>>) {
    let mut producer = Producer::new(client.clone(), ProducerOptions::default());
    for number in inputs {
        let record = || Record::new(INPUT).key(number.to_string()).value(number.to_string());
        while let Err(error) = async { producer.send(record()).await?.await }.await {
            lock(&state).last_error = Some(format!("Producer: {error}"));
            assert!(error.is_retriable(), "the pipeline's input cannot be written: {error}");
            producer = Producer::new(client.clone(), ProducerOptions::default());
            sleep(RESTART_PAUSE).await;
        }
        lock(&state).acknowledged.insert(number);
        sleep(INPUT_PAUSE).await;
    }
}

/// Restarts a client after every error.
async fn supervise(client: Client, role: ClientRole, state: Arc<Mutex<PipelineState>>) {
    loop {
        let Err(error) = match role {
            ClientRole::Processor(number) => process(&client, number).await,
            ClientRole::Worker => work(&client).await,
            ClientRole::Aborter { topic, open_for } => abort_slowly(&client, topic, open_for).await,
        };
        lock(&state).last_error = Some(format!("{role:?}: {error}"));
        sleep(RESTART_PAUSE).await;
    }
}

async fn transactional_producer(client: &Client, id: String) -> Fallible<TransactionalProducer> {
    let options = TransactionalOptions { timeout: TRANSACTION_TIMEOUT, ..TransactionalOptions::new(id) };
    Ok(TransactionalProducer::new(client.clone(), options).await?)
}

async fn process(client: &Client, number: usize) -> Fallible<Infallible> {
    let mut producer = transactional_producer(client, format!("{PROCESSORS}.{number}")).await?;
    let mut consumer =
        Consumer::new(client.clone(), ConsumerOptions::default()).with_isolation(Isolation::ReadCommitted);
    consumer.subscribe(Subscription::new(PROCESSORS, [INPUT]).manual_commits())?;
    loop {
        let mut transaction = producer.begin_with(&mut consumer).await?;
        for record in transaction.poll(POLL_TIMEOUT).await? {
            transaction.send(Record::new(JOBS).value(record.value.unwrap_or_default())).await?;
        }
        transaction.commit().await?;
    }
}

async fn work(client: &Client) -> Fallible<Infallible> {
    let producer = Producer::new(client.clone(), ProducerOptions::default());
    let mut consumer = ShareConsumer::new(client.clone(), WORKERS, [JOBS], ShareOptions::default());
    loop {
        let jobs = consumer.poll(POLL_TIMEOUT).await?;
        let mut deliveries = Vec::new();
        for job in &jobs {
            for topic in [RESULTS, REMINDERS] {
                deliveries.push(
                    producer
                        .send(Record::new(topic).value(job.record.value.clone().unwrap_or_default()))
                        .await?,
                );
            }
        }
        for delivery in deliveries {
            delivery.await?;
        }
        for job in &jobs {
            consumer.acknowledge(job, AcknowledgeType::Accept);
        }
    }
}

async fn abort_slowly(client: &Client, topic: &str, open_for: Duration) -> Fallible<Infallible> {
    let mut producer = transactional_producer(client, format!("{topic}.aborter")).await?;
    loop {
        let mut transaction = producer.begin().await?;
        transaction.send(Record::new(topic).value("aborted")).await?;
        sleep(open_for).await;
        transaction.abort().await?;
    }
}
