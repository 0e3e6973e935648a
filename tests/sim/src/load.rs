//! Which workloads of the crate `load` run on which simulated host, and on which topics.
//!
//! The order in which they are spawned, and their names, are part of what a seed means.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;
use vltava_history::Recorder;
use vltava_history::check::Verdict;
use vltava_history::event::At;
use vltava_load::member::Protocol;
use vltava_load::moves::{self, ExpectedReplicas, MoveOptions};
use vltava_load::transactional::Version;
use vltava_load::workload::combined::CombinedTopic;
use vltava_load::workload::kafka::{Group, TRANSACTION_TOPICS};
use vltava_load::workload::pubsub::{self, PubSubWorkload};
use vltava_load::workload::queues::{self, Queues};
use vltava_load::workload::schedules::{self, Schedules};
use vltava_load::workload::{BurstOptions, grpc, kafka};
use vltava_load::{Endpoints, Harness, MemoryHistory, Run};
use vltava_model::{Offset, TopicPartition};

use crate::clock::{self, Millis};
use crate::host::Program;
use crate::invariants::ClientWatermarks;
use crate::programs;
use crate::random::{self, Random};
use crate::settings;
use crate::tiers;
use crate::zones;

const GROUPS: [Group; 2] = [
    Group { id: "billing", topic: FIRST_TOPIC, protocol: Protocol::Classic },
    Group { id: "audit", topic: FIRST_TOPIC, protocol: Protocol::Consumer },
];

const TRANSACTIONAL_PREFIX: &str = "transactional producer";
const LASTING_PREFIX: &str = "lasting";
const FIRST_TOPIC: &str = "lasting-0";
const COMPACTED_TOPIC: &str = "compacted";
/// The prefix of topics that are created and deleted during the run.
pub const TEMPORARY_PREFIX: &str = "passing";

/// The most partitions of the share groups' topic: fewer than a group has members, so that these share some.
const QUEUE_PARTITIONS_MAX: u32 = 2;

/// The pause before a request to create something is repeated.
const CREATE_BACKOFF: Duration = Duration::from_millis(200);

/// How far the time of a broker whose own clock is wrong may be behind: it goes by messages, which faults delay.
const CLOCK_LAG: Duration = Duration::from_secs(4);

/// A set of clients that can run without the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Workload {
    Grpc,
    Kafka,
    /// Producers that behave like librdkafka.
    Pipelined,
    Groups,
    Transactions,
    Compaction,
    Queues,
    Schedules,
    PubSub,
}

impl Workload {
    /// The workloads that end as soon as they have recovered. The Kafka clients stay, for groups and new topics.
    const ENDING_EARLY: [Self; 7] = [
        Self::Grpc,
        Self::Pipelined,
        Self::Groups,
        Self::Transactions,
        Self::Queues,
        Self::Schedules,
        Self::PubSub,
    ];

    /// Whether it has to run until this topic, group or transactional id makes progress.
    fn waits_for(self, name: &str) -> bool {
        match self {
            Self::Grpc | Self::Kafka | Self::Compaction => {
                [LASTING_PREFIX, TEMPORARY_PREFIX, COMPACTED_TOPIC]
                    .iter()
                    .any(|prefix| name.starts_with(prefix))
            }
            Self::Pipelined | Self::Schedules => name == FIRST_TOPIC,
            Self::Groups => GROUPS.iter().any(|group| group.id == name),
            Self::Transactions => {
                TRANSACTION_TOPICS.contains(&name)
                    || name == kafka::PROCESSORS.id
                    || name.starts_with(TRANSACTIONAL_PREFIX)
            }
            Self::PubSub => name.starts_with(pubsub::NAME),
            Self::Queues => name == queues::JOBS || queues::GROUPS.iter().any(|group| group.id == name),
        }
    }
}

/// Drawn from the seed.
#[derive(Clone, Copy, Debug)]
pub struct LoadOptions {
    /// The number of ordinary topics at the start.
    pub topics: u32,
    /// The partitions of each.
    pub partitions: u32,
    pub bursts: BurstOptions,
    /// The longest pause between two changes to topics.
    pub admin_pause_max: Duration,
    /// `delete.retention.ms` of the compacted topic.
    pub delete_retention: Millis,
    pub moves: Option<Moves>,
    /// Share groups and scheduled delivery.
    pub has_queues: bool,
    pub has_tiers: bool,
    pub has_mirror: bool,
    pub has_pubsub: bool,
    pub has_directory_moves: bool,
    /// Topics that combine features replace all other workloads, except for moves.
    pub is_combined: bool,
    /// The workload of a short run.
    pub only: Option<Workload>,
}

impl LoadOptions {
    pub fn runs(&self, workload: Workload) -> bool {
        match (self.only, workload) {
            (Some(only), _) => only == workload,
            (None, Workload::Queues | Workload::Schedules) => self.has_queues,
            (None, Workload::Pipelined) => settings::is_varied(),
            (None, Workload::PubSub) => self.has_pubsub,
            (None, _) => true,
        }
    }

    /// The initial topics, except for those of queues, schedules and `PubSub`.
    fn topic_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        if [Workload::Grpc, Workload::Kafka, Workload::Pipelined, Workload::Groups]
            .into_iter()
            .any(|workload| self.runs(workload))
        {
            names.extend((0..self.topics).map(|number| format!("{LASTING_PREFIX}-{number}")));
        }
        if self.runs(Workload::Transactions) {
            names.extend(TRANSACTION_TOPICS.map(str::to_owned));
        }
        if self.runs(Workload::Compaction) {
            names.push(COMPACTED_TOPIC.to_owned());
        }
        names
    }
}

/// The parameters of a run in which replicas are moved.
#[derive(Clone, Copy, Debug)]
pub struct Moves {
    /// The size of the cluster.
    pub brokers: u32,
    pub options: MoveOptions,
}

impl Moves {
    /// Half of all seeds move replicas. Drawn from a stream of its own, so that it does not affect the rest.
    pub fn draw(seed: u64) -> Option<Self> {
        let mut random = random::stream(seed, "moves");
        if !random.random_ratio(1, 2) {
            return None;
        }
        let options = MoveOptions {
            pause_max: Duration::from_millis(random.random_range(500..=10_000)),
            replicas_min: random.random_range(1..=3),
            temporary_prefix: TEMPORARY_PREFIX,
            completion_timeout: Duration::from_secs(60),
        };
        Some(Self { brokers: random.random_range(4..=5), options })
    }
}

struct SimHarness {
    history: MemoryHistory,
    client_watermarks: ClientWatermarks,
    /// Each client holds a clone until it ends.
    running: Arc<()>,
}

impl Harness for SimHarness {
    fn recorder(&self) -> &Recorder {
        &self.history.recorder
    }

    fn now(&self) -> At {
        At::nanos(clock::now() * 1_000_000)
    }

    fn log(&self, line: &str) {
        tracing::info!("{line}");
    }

    fn report(&self, violation: String) {
        self.history.report(violation);
    }

    fn observe_committed(&self, partition: TopicPartition, end: Offset) {
        self.client_watermarks.observe(partition, end);
    }
}

/// The clients of a run. Clones share everything.
#[derive(Clone)]
pub struct Load {
    pub run: Run,
    /// The handles that stop single workloads.
    scopes: BTreeMap<Workload, Run>,
    /// These end with the faults, because each one reloads a coordinator, which restarts its members' sessions.
    pub directory_moves: Run,
    /// The replicas that moved partitions must end up with.
    pub expected_replicas: ExpectedReplicas,
    pub queues: Queues,
    pub schedules: Schedules,
    pub pubsub: PubSubWorkload,
    pub combined: Vec<Arc<CombinedTopic>>,
    /// How many of `combined` have been created.
    combined_created: Arc<AtomicUsize>,
    has_ordinary_topics: Arc<AtomicBool>,
    options: LoadOptions,
    harness: Arc<SimHarness>,
}

impl Load {
    pub fn new(seed: u64, options: LoadOptions, client_watermarks: ClientWatermarks) -> Self {
        let harness = Arc::new(SimHarness {
            history: MemoryHistory::new("simulation", seed),
            client_watermarks,
            running: Arc::default(),
        });
        let endpoints = Endpoints {
            grpc: programs::servers(programs::BROKER_PORT),
            kafka: programs::servers(programs::KAFKA_PORT),
            ..Endpoints::default()
        };
        let run = Run::new(harness.clone(), endpoints, seed);
        let combined = if options.is_combined {
            crate::combined::draw_topics(&run.in_rack(zones::worker_rack(1)), options.has_tiers)
        } else {
            Vec::new()
        };
        let scopes = BTreeMap::from(Workload::ENDING_EARLY.map(|workload| (workload, run.with_own_stop())));
        Self {
            // At least two partitions, so that a request can fail in part.
            pubsub: PubSubWorkload::new(scopes[&Workload::PubSub].clone(), options.partitions + 1),
            scopes,
            directory_moves: run.with_own_stop(),
            run,
            combined,
            combined_created: Arc::default(),
            has_ordinary_topics: Arc::default(),
            expected_replicas: ExpectedReplicas::default(),
            queues: Queues::default(),
            schedules: Schedules::new(CLOCK_LAG),
            options,
            harness,
        }
    }

    /// Whether the initial topics exist.
    pub fn has_topics(&self) -> bool {
        if self.options.is_combined {
            return self.combined_created.load(Ordering::SeqCst) == self.combined.len();
        }
        self.has_ordinary_topics.load(Ordering::SeqCst)
    }

    pub fn is_short(&self) -> bool {
        self.options.only.is_some()
    }

    /// Stops the workloads that have made progress since the faults were healed, and returns whether all have. Otherwise
    /// most of a run's work would be done without faults, while the slowest one waits for a timeout.
    pub fn stop_recovered(&self, healed: At) -> bool {
        for (workload, scope) in &self.scopes {
            if !scope.is_stopped() && scope.stalled_among(healed, |name| workload.waits_for(name)).is_empty()
            {
                scope.stop();
            }
        }
        self.run.stalled_since(healed).is_empty()
    }

    /// Whether all clients have ended.
    pub fn has_ended(&self) -> bool {
        Arc::strong_count(&self.harness.running) == 1
    }

    /// Ends the history and checks it. Also returns all problems as text.
    pub fn check(&self) -> (Verdict, Vec<String>) {
        self.harness.history.check(self.run.now())
    }

    /// The program of a host with producers and consumers.
    pub fn worker(&self, number: u32) -> Program {
        let load = self.clone();
        Box::pin(async move {
            if load.options.has_mirror && number == crate::mirror::WORKER {
                load.spawn(crate::mirror::run(load.run.clone()));
            }
            if load.options.is_combined {
                for topic in &load.combined {
                    let topic = topic.clone();
                    load.spawn(async move { Box::pin(topic.run_clients(number)).await });
                }
                return;
            }
            load.spawn_workloads(number);
        })
    }

    fn spawn_workloads(&self, number: u32) {
        let scope =
            |workload| self.scopes.get(&workload).unwrap_or(&self.run).in_rack(zones::worker_rack(number));
        let runs = |workload| self.options.runs(workload);
        let bursts = self.options.bursts;
        if runs(Workload::Grpc) {
            let run = || scope(Workload::Grpc);
            for which in 0..if self.is_short() { 1 } else { 2 } {
                self.spawn(grpc::produce_bursts(run(), format!("producer {number}.{which}"), bursts));
            }
            self.spawn(grpc::follow(run(), format!("follower {number}")));
            self.spawn(grpc::sample(run(), format!("wanderer {number}"), 6, false));
        }
        if runs(Workload::Kafka) || runs(Workload::Compaction) || runs(Workload::Groups) {
            let run = || scope(Workload::Kafka);
            let name = format!("Kafka producer {number}");
            if number.is_multiple_of(2) && !crate::settings::get().has_relaxed_topics {
                self.spawn(kafka::produce_with_leader_acks(run(), name, bursts));
            } else {
                self.spawn(kafka::produce(run(), name, bursts));
            }
        }
        if runs(Workload::Kafka) || runs(Workload::Compaction) {
            let run = || scope(Workload::Kafka);
            self.spawn(kafka::follow(run(), format!("Kafka follower {number}")));
        }
        if runs(Workload::Pipelined) {
            let run = || scope(Workload::Pipelined);
            let topic = self.run.topic(FIRST_TOPIC).expect("workers start when the topics exist");
            let index = number as usize % topic.partitions.len();
            self.spawn(kafka::produce_pipelined(run(), format!("pipeline {number}"), topic, index, bursts));
        }
        if runs(Workload::Groups) {
            let run = || scope(Workload::Groups);
            for group in GROUPS {
                self.spawn(kafka::consume_in_group(run(), format!("{} member {number}", group.id), group));
            }
        }
        if runs(Workload::Transactions) {
            let run = || scope(Workload::Transactions);
            let version = if number.is_multiple_of(2) { Version::V1 } else { Version::V2 };
            self.spawn(kafka::transact(run(), format!("{TRANSACTIONAL_PREFIX} {number}"), version, bursts));
            self.spawn(kafka::process(run(), format!("cashier {number}"), version, bursts.delivery_timeout));
        }
        if runs(Workload::Schedules) {
            let run = || scope(Workload::Schedules);
            let schedules = || self.schedules.clone();
            self.spawn(schedules::send(run(), format!("scheduler {number}"), schedules()));
            self.spawn(schedules::send_in_transactions(run(), format!("planner {number}"), schedules()));
            self.spawn(schedules::watch(run(), schedules()));
        }
        if runs(Workload::PubSub) {
            self.spawn(self.pubsub.clone().publish_with_tokens(number, bursts));
            self.spawn(self.pubsub.clone().publish_on_streams(number, bursts));
            for which in 0..number {
                self.spawn(self.pubsub.clone().subscribe(format!("subscriber {number}.{which}")));
            }
            if number == 1 {
                self.spawn(self.pubsub.clone().watch_commits());
            }
        }
        if runs(Workload::Queues) {
            let run = || scope(Workload::Queues);
            self.spawn(queues::produce(run(), format!("job producer {number}")));
            for group in queues::GROUPS {
                // Three members in all, on two hosts.
                for which in 0..number {
                    let name = format!("{} member {number}.{which}", group.id);
                    self.spawn(queues::work(run(), name, group, self.queues.clone()));
                }
            }
        }
    }

    /// The program of the administrator's host: creates the initial topics, then keeps changing topics.
    pub fn administrator(&self) -> Program {
        let load = self.clone();
        Box::pin(self.counted(async move {
            let Self { run, options, .. } = &load;
            if let Some(Moves { options, .. }) = options.moves {
                let run = run.clone();
                let expected = load.expected_replicas.clone();
                load.spawn(async move {
                    let client = run.grpc_client();
                    moves::move_replicas(run, client, options, expected).await;
                });
            }
            if options.has_directory_moves {
                load.spawn(moves::move_between_directories(
                    load.directory_moves.clone(),
                    settings::get().log_dirs,
                ));
            }
            if crate::healing::has_overrides() {
                load.spawn(moves::take_over_a_repair(run.clone()));
            }
            if options.is_combined {
                for topic in &load.combined {
                    load.spawn(load.clone().administer_combined(topic.clone()));
                }
                return;
            }
            let administrator = grpc::Administrator::new(run, "administrator", None);
            let create = async || {
                if options.runs(Workload::Queues) {
                    queues::create(&administrator, options.partitions.min(QUEUE_PARTITIONS_MAX)).await?;
                }
                if options.runs(Workload::PubSub) {
                    load.pubsub.create(&administrator).await?;
                }
                if options.runs(Workload::Schedules) {
                    schedules::create(&administrator).await
                } else {
                    Ok(())
                }
            };
            while let Err(error) = create().await {
                tracing::debug!(%error, "the queues are not created yet");
                tokio::time::sleep(CREATE_BACKOFF).await;
            }
            let mut random = run.random("administrator");
            for name in options.topic_names() {
                loop {
                    let mut configs = draw_configs(&mut random);
                    let mut partitions = options.partitions;
                    if name == COMPACTED_TOPIC {
                        configs.retain(|(name, _)| *name != "remote.storage.enable");
                        partitions = 1;
                        configs.push(("cleanup.policy", "compact".to_owned()));
                        configs.push(("delete.retention.ms", options.delete_retention.to_string()));
                    }
                    let Err(error) = administrator.create_topic(&name, partitions, &configs).await else {
                        break;
                    };
                    tracing::debug!(%error, "the topic is not created yet");
                    tokio::time::sleep(CREATE_BACKOFF).await;
                }
            }
            load.has_ordinary_topics.store(true, Ordering::SeqCst);
            if load.is_short() {
                return;
            }
            administrator.alter_topics(random, TEMPORARY_PREFIX, options.admin_pause_max, draw_configs).await;
        }))
    }

    async fn administer_combined(self, topic: Arc<CombinedTopic>) {
        while let Err(error) = Box::pin(topic.create(programs::BROKERS)).await {
            tracing::debug!(%error, "the combined topic is not created yet");
            tokio::time::sleep(CREATE_BACKOFF).await;
        }
        self.combined_created.fetch_add(1, Ordering::SeqCst);
        while !self.has_topics() {
            tokio::time::sleep(CREATE_BACKOFF).await;
        }
        // More often than the other administrator, so that most runs get through all operations.
        Box::pin(topic.administer(self.options.admin_pause_max / 4)).await;
    }

    /// The program that reads everything in the end, and finishes the records of share groups and schedules.
    pub fn final_reader(&self, timeout: Millis) -> Program {
        let run = self.run.clone();
        let (queues, schedules) = (self.queues.clone(), self.schedules.clone());
        let timeout = Duration::from_millis(timeout);
        let load = self.clone();
        Box::pin(self.counted(async move {
            for topic in &load.combined {
                let topic = topic.clone();
                load.spawn(async move { topic.finish(Instant::now() + timeout).await });
            }
            if load.options.runs(Workload::PubSub) {
                let pubsub = load.pubsub.clone();
                load.spawn(async move { Box::pin(pubsub.finish(Instant::now() + timeout / 2)).await });
            }
            // A new leader knows its log start only when the store has answered.
            let lookup_timeout = Duration::from_millis(10_000 + tiers::read_time());
            grpc::read_to_end(&run, &run.topics(), lookup_timeout, Instant::now() + timeout).await;
            kafka::read_transactions_to_end(&run, &run.topics(), Instant::now() + timeout).await;
            queues::finish(&run, &run.topics(), &queues, Instant::now() + timeout / 2).await;
            schedules::finish(&run, &schedules, Instant::now() + timeout / 2).await;
        }))
    }

    fn spawn(&self, client: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.counted(client));
    }

    /// Counts a client as running until its future completes or is dropped.
    fn counted<F: Future<Output = ()>>(&self, client: F) -> impl Future<Output = ()> + use<F> {
        let running = Arc::clone(&self.harness.running);
        async move {
            client.await;
            drop(running);
        }
    }
}

fn draw_configs(random: &mut Random) -> Vec<(&'static str, String)> {
    let segment_bytes = [16 << 10, 64 << 10, 1 << 30][random.random_range(0..3)];
    let configs = vec![("min.insync.replicas", "2".to_owned()), ("segment.bytes", segment_bytes.to_string())];
    [configs, tiers::draw_configs(random), zones::draw_configs(random), settings::draw_configs(random)]
        .concat()
}
