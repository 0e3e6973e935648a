//! What the applications around the client libraries do. Each replaces its client from time to time, and after
//! an error from which the library does not recover.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;
use vltava_load::{Run, Topic};

use super::client::{RecordingClient, inexcusable};
use super::config::{ClientConfig, Workload};
use super::session::CallError;

const LIFETIME_SECONDS: Range<u64> = 20..180;
/// The mean pause between two steps of a consumer or a transaction.
const STEP_INTERVAL: Duration = Duration::from_millis(400);

#[derive(Clone)]
pub struct ClientTopics {
    /// Of the idempotent producers.
    pub orders: Topic,
    /// Of the transactional producers.
    pub payments: Topic,
    /// Of the processors.
    pub receipts: Topic,
}

impl ClientTopics {
    /// The topic that a workload's group reads.
    pub(super) fn input(&self, workload: Workload) -> &Topic {
        if workload.is_transactional() { &self.payments } else { &self.orders }
    }
}

struct Application<'a> {
    run: &'a Run,
    config: &'a ClientConfig,
    topics: &'a ClientTopics,
    random: StdRng,
    /// When the current client is replaced.
    ends_at: Instant,
    /// A former transactional producer that does not know that it is being replaced.
    zombie: Option<RecordingClient<'a>>,
}

/// Runs one client after the other until the run is stopped.
pub async fn run(run: Run, config: ClientConfig, topics: ClientTopics) {
    let name = config.name();
    let mut application = Application {
        run: &run,
        config: &config,
        topics: &topics,
        random: run.random(&name),
        ends_at: Instant::now(),
        zombie: None,
    };
    loop {
        match application.run_client().await {
            Ok(()) if run.is_stopped() => return,
            Ok(()) => {}
            Err(CallError::Violation(reason)) => return run.report(format!("{name}: {reason}")),
            Err(error) => {
                // Also after the stop, so that the next client aborts the open transaction.
                run.log(&format!("{name} is replaced: {error}"));
                tokio::time::sleep(STEP_INTERVAL).await;
            }
        }
    }
}

impl<'a> Application<'a> {
    async fn run_client(&mut self) -> Result<(), CallError> {
        let workload = self.config.workload;
        let client = RecordingClient::open(self.run, self.config, self.topics.input(workload)).await?;
        self.ends_at = Instant::now() + Duration::from_secs(self.random.random_range(LIFETIME_SECONDS));
        match workload {
            Workload::Idempotent => self.produce(client).await.map_err(inexcusable),
            Workload::Transactional => self.transact(client).await,
            Workload::Member => self.consume(client).await,
            Workload::Processor => self.process(client).await,
        }
    }

    /// Returns whether the current client continues afterwards.
    async fn pause(&mut self, mean: Duration) -> bool {
        let pause = mean.mul_f64(self.random.random_range(0.0..2.0));
        self.run.sleep(pause).await && Instant::now() < self.ends_at
    }

    fn draw_partitions(&mut self, topic: &Topic) -> Vec<usize> {
        (0..self.random.random_range(1..=4))
            .map(|_| self.random.random_range(0..topic.partitions.len()))
            .collect()
    }

    /// Single records at short intervals keep several batches of a partition in flight.
    async fn produce(&mut self, mut client: RecordingClient<'a>) -> Result<(), CallError> {
        let topic = &self.topics.orders;
        while self.pause(self.config.send_interval).await {
            client.send(topic, self.random.random_range(0..topic.partitions.len())).await?;
        }
        client.flush().await
    }

    async fn transact(&mut self, mut client: RecordingClient<'a>) -> Result<(), CallError> {
        // A zombie's other errors mean that it is fenced. The checker reports a commit that succeeds without its records.
        if let Some(mut zombie) = self.zombie.take()
            && let Err(violation @ CallError::Violation(_)) = zombie.end(true).await
        {
            return Err(violation);
        }
        let topic = &self.topics.payments;
        while !self.run.is_stopped() {
            client.begin().await?;
            let mut can_commit = client.write(topic, &self.draw_partitions(topic)).await?;
            // The pause is inside the transaction, where a late request does harm.
            if !self.pause(STEP_INTERVAL).await && can_commit && !self.run.is_stopped() {
                self.zombie = Some(client);
                break;
            }
            if can_commit && self.random.random_bool(0.5) {
                can_commit = client.write(topic, &self.draw_partitions(topic)).await?;
            }
            client.end(can_commit && self.random.random_bool(0.7)).await?;
        }
        Ok(())
    }

    async fn consume(&mut self, mut client: RecordingClient<'a>) -> Result<(), CallError> {
        while self.pause(STEP_INTERVAL).await {
            if client.poll().await? {
                client.commit_offsets(self.random.random_bool(0.1)).await?;
            }
        }
        Ok(())
    }

    async fn process(&mut self, mut client: RecordingClient<'a>) -> Result<(), CallError> {
        let topic = &self.topics.receipts;
        while self.pause(STEP_INTERVAL).await {
            if client.poll().await? {
                client.begin().await?;
                let can_commit = client.write(topic, &self.draw_partitions(topic)).await?;
                client.end(can_commit && self.random.random_bool(0.9)).await?;
            }
        }
        Ok(())
    }
}
