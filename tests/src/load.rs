//! Load for scenarios: producers and a consumer of the crate `load` on one topic, and the check of their
//! history.
//!
//! Runs on threads of its own, so that a scenario can kill and start nodes meanwhile.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use vltava_client::Security;
use vltava_client::producer::Acks;
pub use vltava_history::check::Counts;
use vltava_history::event::{self, ClientRef, Event, Outcome, PartitionRef, Produce, Retention, Role};
use vltava_history::{Judgement, ViolationKind};
use vltava_load::workload::grpc::{self, PollErrors, RoundRobinOptions};
use vltava_load::{Endpoints, RealTimeHarness, Run, Topic, TopicUse};
use vltava_model::Offset;

use crate::{Cluster, wait};

/// For the final read of each partition, on a slow and busy machine.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct LoadOptions {
    pub topic: String,
    /// Each producer writes to all partitions in turn.
    pub partitions: u32,
    pub producers: u32,
    /// Bytes of a record's value.
    pub size: usize,
    /// Records that a producer may have in flight.
    pub window: usize,
    pub acks: Acks,
    /// How long a record may take before its outcome is unknown.
    pub delivery_timeout: Duration,
    /// Whether a consumer tails the topic.
    pub watch: bool,
    /// How long a producer waits after each record.
    pub pace: Duration,
    pub security: Security,
}

impl LoadOptions {
    /// Two producers of small records.
    pub fn new(topic: &str, partitions: u32) -> Self {
        Self {
            topic: topic.to_owned(),
            partitions,
            producers: 2,
            size: 100,
            window: 100,
            acks: Acks::All,
            delivery_timeout: Duration::from_secs(120),
            watch: true,
            pace: Duration::ZERO,
            security: Security::default(),
        }
    }
}

/// A run on one topic, which clients address by its name.
fn new_run(
    harness: &Arc<RealTimeHarness>,
    servers: &str,
    security: Security,
    topic: &str,
    partitions: u32,
) -> (Run, Topic) {
    let endpoints = Endpoints { grpc: servers.to_owned(), grpc_security: security, ..Endpoints::default() };
    let run = Run::new(harness.clone(), endpoints, 0);
    let topic = run.add_topic(topic, Topic::UNKNOWN_ID, partitions, Retention::Everything, TopicUse::Shared);
    (run, topic)
}

/// The running clients.
pub struct Load {
    runtime: Runtime,
    harness: Arc<RealTimeHarness>,
    run: Run,
    topic: Topic,
    tasks: JoinSet<()>,
}

impl Load {
    /// Starts a load on an existing topic.
    pub fn start(servers: &str, options: &LoadOptions) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.expect("threads can be started");
        let harness = RealTimeHarness::new("scenario");
        let (run, topic) =
            new_run(&harness, servers, options.security.clone(), &options.topic, options.partitions);
        let LoadOptions { size, window, pace, acks, delivery_timeout, .. } = *options;
        let pacing = RoundRobinOptions { size, window, pace, acks, delivery_timeout };
        let mut tasks = JoinSet::new();
        for number in 0..options.producers {
            let name = format!("producer {number}");
            tasks.spawn_on(
                grpc::produce_round_robin(run.clone(), name, topic.clone(), pacing),
                runtime.handle(),
            );
        }
        if options.watch {
            let consumer = grpc::tail(run.clone(), "consumer".to_owned(), topic.clone(), PollErrors::Fatal);
            tasks.spawn_on(consumer, runtime.handle());
        }
        Self { runtime, harness, run, topic, tasks }
    }

    /// The number of acknowledged records.
    pub fn acked(&self) -> u64 {
        self.run.acked()
    }

    /// Waits until `more` records have been acknowledged from now on; returns how long that took.
    pub fn progress(&self, more: u64, timeout: Duration) -> Result<Duration, String> {
        let started = Instant::now();
        let target = self.acked() + more;
        wait::until(&format!("{more} more acks"), timeout, || match self.acked() {
            acked if acked >= target => Ok(()),
            acked => Err(format!("{} are missing", target - acked)),
        })?;
        Ok(started.elapsed())
    }

    /// The longest time without an ack since the last call.
    pub fn longest_gap(&self) -> Duration {
        self.run.take_longest_gap()
    }

    /// A producer for a scenario that sends requests of its own to partition 0.
    pub fn manual_producer(&self, name: &str) -> ManualProducer {
        let client = self.run.recorder().client(name, Role::IdempotentProducer);
        ManualProducer { run: self.run.clone(), client, partition: self.topic.partitions[0], next_seq: 0 }
    }

    /// Stops the clients and waits for the outcome of every record. Panics if a client has failed.
    pub fn finish(self) -> FinishedLoad {
        self.run.stop();
        let timeout = Duration::from_secs(180);
        let ended =
            self.runtime.block_on(async { tokio::time::timeout(timeout, self.tasks.join_all()).await });
        ended.expect("every record gets an outcome in time");
        self.runtime.shutdown_background();
        let reported = self.harness.history.reported();
        assert!(reported.is_empty(), "{}", reported.join("\n"));
        FinishedLoad { harness: self.harness }
    }
}

/// Its records are checked with those of the load, but do not count as the load's acks.
pub struct ManualProducer {
    run: Run,
    client: ClientRef,
    partition: PartitionRef,
    next_seq: u64,
}

impl ManualProducer {
    /// Has `send` write the next value and return its offset; an error is an unknown outcome. Returns whether
    /// the record was acknowledged.
    pub fn produce(&mut self, send: impl FnOnce(&[u8]) -> Result<Option<u64>, String>) -> bool {
        let contents =
            self.run.recorder().partition_identity(self.partition).contents(self.client, self.next_seq, 100);
        let invoked = self.run.now();
        let result = send(&contents.value.unwrap_or_default());
        let is_acked = result.is_ok();
        self.run.recorder().record(Event::Produce(Produce {
            producer: self.client,
            partition: self.partition,
            seq: self.next_seq,
            count: 1,
            acks: event::Acks::All,
            invoked,
            completed: self.run.now(),
            outcome: result.map_or_else(Outcome::Unknown, |offset| Outcome::Ok(offset.map(Offset::new))),
        }));
        self.next_seq += 1;
        is_acked
    }
}

/// The history of a load whose clients have ended.
pub struct FinishedLoad {
    harness: Arc<RealTimeHarness>,
}

impl FinishedLoad {
    /// Reads the topic to its end and checks the history. It may hold `foreign_max` records that the scenario
    /// wrote with other values; each reader of such a record counts. Panics on any violation.
    pub fn verify(self, cluster: &Cluster, topic: &str, partitions: u32, foreign_max: u64) -> Counts {
        let (run, topic) = new_run(&self.harness, &cluster.servers(), cluster.security(), topic, partitions);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let deadline = Instant::now() + READ_TIMEOUT * partitions;
        runtime.expect("a runtime can be built").block_on(grpc::read_to_end(
            &run,
            &[topic],
            READ_TIMEOUT,
            deadline.into(),
        ));
        let history = &self.harness.history;
        let (verdict, problems) = history.check(run.now());
        let foreign = verdict.violations.count(ViolationKind::Corrupt);
        let is_only_foreign = (1..=foreign_max).contains(&foreign)
            && verdict.violations.total() == foreign
            && verdict.counts.verified == verdict.counts.acked;
        let has_passed = verdict.judgement() == Judgement::Pass || is_only_foreign;
        assert!(has_passed && history.reported().is_empty(), "{}\n{}", problems.join("\n"), cluster.logs());
        verdict.counts
    }
}
