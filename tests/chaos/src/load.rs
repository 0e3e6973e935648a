//! Which workloads of the crate `load` run during the faults, and on which topics.
//!
//! Everything is bounded: rates, records in flight, and the time that clients may take to end.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use vltava_history::Recorder;
use vltava_history::event::At;
pub use vltava_load::Topic;
use vltava_load::member::Protocol;
use vltava_load::moves::{self, ExpectedReplicas, MoveOptions};
use vltava_load::transactional::Version;
use vltava_load::workload::grpc::PollErrors;
use vltava_load::workload::kafka::{Group, TRANSACTION_TOPICS};
use vltava_load::workload::pubsub::PubSubWorkload;
use vltava_load::workload::queues::{self, Queues};
use vltava_load::workload::schedules::{self, Schedules};
use vltava_load::workload::{BurstOptions, grpc, kafka};
use vltava_load::{Endpoints, Harness, Run};

use crate::Fallible;
use crate::clients::{self, ClientTopics, Driver};
use crate::cluster::Servers;
use crate::run_log::RunLog;
use crate::security::Security;
use crate::store;
use crate::zones::rack_of;

/// Permanent topics: name, number of gRPC producers, `segment.bytes`.
const TOPICS: [(&str, u32, Option<u32>); 3] =
    [(UNTRIMMED_TOPIC, 2, None), ("events", 2, Some(262_144)), (TRIMMED_TOPIC, 1, Some(131_072))];
/// Nothing is ever deleted from it.
pub const UNTRIMMED_TOPIC: &str = "orders";
const TRIMMED_TOPIC: &str = "trimmed";
const RECREATED_TOPIC: &str = "churn";
/// Those of the permanent topics, and the one of the recreated topic.
const GRPC_PRODUCERS: u32 = 6;

const GROUPS: [Group; 2] = [
    Group { id: "billing", topic: "orders", protocol: Protocol::Classic },
    Group { id: "audit", topic: "events", protocol: Protocol::Consumer },
];

pub const KAFKA_BURSTS: BurstOptions = BurstOptions {
    pause_max: Duration::from_millis(100),
    records_max: 40,
    delivery_timeout: Duration::from_secs(20),
};

/// Of the share groups' topic: fewer than a group has members, so that these share some.
const QUEUE_PARTITIONS: u32 = 2;

/// Few enough records for a history that is checked in memory.
const PUBSUB_BURSTS: BurstOptions =
    BurstOptions { pause_max: Duration::from_millis(500), records_max: 10, ..KAFKA_BURSTS };

const CHECK_INTERVAL: Duration = Duration::from_millis(700);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How long clients may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone)]
pub struct LoadOptions {
    /// If there are any, their libraries replace the built-in clients.
    pub drivers: Arc<[Driver]>,
    pub servers: Servers,
    pub security: Security,
    /// The credentials of a super user.
    pub administrator: vltava_client::Security,
    /// How long moves of replicas may take to complete in the end; `None` if none are moved.
    pub moved_within: Option<Duration>,
    /// Records a second, of all gRPC producers together.
    pub rate: u32,
    /// Partitions of each permanent topic.
    pub partitions: u32,
    /// Whether the permanent topics and those of transactions use the remote store.
    pub has_tiers: bool,
    /// Whether consumers set `client.rack`.
    pub has_zones: bool,
    /// Whether clients call the `PubSub` service. Its generated stubs do not log in.
    pub has_pubsub: bool,
    /// Gets the histories of the share groups.
    pub queues: Queues,
    /// Gets the history of scheduled delivery.
    pub schedules: Schedules,
    pub seed: u64,
}

impl Harness for RunLog {
    fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    fn now(&self) -> At {
        Self::now(self)
    }

    fn report(&self, violation: String) {
        self.violation(&violation);
    }

    fn log(&self, line: &str) {
        self.log(line);
    }
}

pub fn new_run(options: &LoadOptions, harness: Arc<RunLog>) -> Run {
    let endpoints = Endpoints {
        grpc: options.servers.grpc.clone(),
        grpc_security: options.security.grpc.clone(),
        kafka: options.servers.kafka.clone(),
        kafka_security: options.security.kafka.clone(),
    };
    Run::new(harness, endpoints, options.seed)
}

/// The running clients.
pub struct Load {
    pub run: Run,
    pub tasks: JoinSet<()>,
    pub moves: Option<Moves>,
    pub pubsub: Option<PubSubWorkload>,
    /// The names of the clients whose progress is printed.
    counted_clients: Vec<String>,
}

impl Load {
    /// Creates the topics and starts all clients.
    pub async fn start(options: LoadOptions, harness: Arc<RunLog>) -> Fallible<Self> {
        let run = new_run(&options, harness);
        let administrator = grpc::Administrator::new(&run, "creator", None);
        let rate = options.rate / GRPC_PRODUCERS;
        let mut tasks = JoinSet::new();
        let tiering = if options.has_tiers { &store::TOPIC_CONFIGS[..] } else { &[] };
        let tiering: Vec<_> = tiering.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        tasks.spawn(log_progress(run.clone()));
        if !options.drivers.is_empty() {
            let create = |name| administrator.create_topic(name, options.partitions, &tiering);
            let [payments, receipts] = TRANSACTION_TOPICS;
            let topics = ClientTopics {
                orders: create(UNTRIMMED_TOPIC).await?,
                payments: create(payments).await?,
                receipts: create(receipts).await?,
            };
            let counted_clients = clients::spawn(
                &run,
                &options.drivers,
                &options.servers.kafka,
                &topics,
                options.rate,
                &mut tasks,
            )
            .await?;
            // The groups read only the newest records.
            tasks.spawn(grpc::sample(run.clone(), "sampler".to_owned(), 60, true));
            let moves = options.moved_within.map(|timeout| Moves::start(&run, &options, timeout, &mut tasks));
            return Ok(Self { run, tasks, moves, pubsub: None, counted_clients });
        }
        let in_rack = |number: u32| run.in_rack(options.has_zones.then(|| rack_of(number)));
        for (index, (name, producers, segment_bytes)) in (0..).zip(TOPICS) {
            let mut configs = tiering.clone();
            configs.extend(segment_bytes.map(|bytes| ("segment.bytes", bytes.to_string())));
            let topic = administrator.create_topic(name, options.partitions, &configs).await?;
            for number in 0..producers {
                let producer = format!("{name} producer {number}");
                tasks.spawn(grpc::produce_at_rate(run.clone(), producer, topic.clone(), rate));
            }
            tasks.spawn(grpc::tail(
                in_rack(index),
                format!("{name} tail"),
                topic.clone(),
                PollErrors::Expected,
            ));
            if name == TRIMMED_TOPIC {
                tasks.spawn(grpc::trim(run.clone(), topic));
            }
        }
        for name in TRANSACTION_TOPICS {
            administrator.create_topic(name, options.partitions, &tiering).await?;
        }
        queues::create(&administrator, QUEUE_PARTITIONS).await?;
        schedules::create(&administrator).await?;
        tasks.spawn(schedules::watch(run.clone(), options.schedules.clone()));
        tasks.spawn(grpc::recreate_topic(run.clone(), RECREATED_TOPIC, rate));
        for number in 0..3 {
            let run = in_rack(number);
            tasks.spawn(grpc::sample(run.clone(), format!("sampler {number}"), 60, true));
            tasks.spawn(kafka::produce(run.clone(), format!("Kafka producer {number}"), KAFKA_BURSTS));
            for group in GROUPS {
                tasks.spawn(kafka::consume_in_group(
                    run.clone(),
                    format!("{} member {number}", group.id),
                    group,
                ));
            }
            tasks.spawn(queues::produce(run.clone(), format!("job producer {number}")));
            for group in queues::GROUPS {
                let name = format!("{} member {number}", group.id);
                tasks.spawn(queues::work(run.clone(), name, group, options.queues.clone()));
            }
        }
        let bursts = BurstOptions { records_max: 10, ..KAFKA_BURSTS };
        for (number, version) in [Version::V1, Version::V2].into_iter().enumerate() {
            let run = in_rack(number as u32);
            tasks.spawn(kafka::follow(run.clone(), format!("Kafka follower {number}")));
            for number in [number, number + 2] {
                let name = format!("transactional producer {number}");
                tasks.spawn(kafka::transact(run.clone(), name, version, bursts));
            }
            tasks.spawn(schedules::send(
                run.clone(),
                format!("scheduler {number}"),
                options.schedules.clone(),
            ));
            let name = format!("planner {number}");
            tasks.spawn(schedules::send_in_transactions(run.clone(), name, options.schedules.clone()));
            let name = format!("cashier {version:?}");
            tasks.spawn(kafka::process(run.clone(), name, version, bursts.delivery_timeout));
        }
        let pubsub = options.has_pubsub.then(|| PubSubWorkload::new(run.clone(), options.partitions));
        if let Some(pubsub) = &pubsub {
            pubsub.create(&administrator).await?;
            tasks.spawn(pubsub.clone().publish_with_tokens(0, PUBSUB_BURSTS));
            tasks.spawn(pubsub.clone().publish_on_streams(0, PUBSUB_BURSTS));
            tasks.spawn(pubsub.clone().watch_commits());
            for number in 0..3 {
                tasks.spawn(pubsub.clone().subscribe(format!("subscriber {number}")));
            }
        }
        let moves = options.moved_within.map(|timeout| Moves::start(&run, &options, timeout, &mut tasks));
        Ok(Self { run, tasks, moves, pubsub, counted_clients: Vec::new() })
    }

    /// From now on, the cluster counts as recovered only once the returned run has a new commit under this name.
    pub fn expect_progress(&mut self, name: &str) -> Run {
        self.run.expect_commits(name);
        self.counted_clients.push(name.to_owned());
        self.run.clone()
    }

    /// Repeats a blocking check until the load ends. It returns whether it was conclusive, which counts as progress. Its
    /// first error is a violation.
    pub fn repeat_check(
        &mut self,
        name: &str,
        check: impl Fn(&mut StdRng) -> Fallible<bool> + Send + 'static,
    ) {
        let run = self.expect_progress(name);
        let name = name.to_owned();
        self.tasks.spawn_blocking(move || {
            let mut random = run.random(&name);
            let mut has_failed = false;
            while !run.is_stopped() {
                std::thread::sleep(CHECK_INTERVAL);
                match check(&mut random) {
                    Ok(true) => run.note_commit(&name),
                    Err(error) if !has_failed => {
                        has_failed = true;
                        run.report(format!("{name}: {error}"));
                    }
                    Ok(false) | Err(_) => {}
                }
            }
        });
    }

    /// Prints each idempotent producer's acknowledged records, and the commits of the other clients.
    pub fn print_progress(&self) {
        for names in self.counted_clients.chunks(4) {
            let counts: Vec<_> =
                names.iter().map(|name| format!("{name} {}", self.run.commits(name))).collect();
            println!("completed: {}", counts.join(", "));
        }
    }

    /// Describes the partitions without an ack, and the clients without a commit, after `since`.
    pub fn stalled_since(&self, since: At) -> Vec<String> {
        self.run.stalled_since(since)
    }

    pub fn follower_reads(&self) -> u64 {
        self.run.follower_reads()
    }

    /// Stops all clients and waits for every outcome. Returns the topics that exist.
    pub async fn end(mut self) -> Vec<Topic> {
        self.run.stop();
        self.moves.iter().for_each(Moves::end);
        let all = async {
            while let Some(result) = self.tasks.join_next().await {
                if let Err(error) = result {
                    self.run.report(format!("a client of this program failed: {error}"));
                }
            }
        };
        if tokio::time::timeout(STOP_TIMEOUT, all).await.is_err() {
            self.run.report(format!("clients did not end within {STOP_TIMEOUT:?} on a healthy cluster"));
        }
        self.run.topics()
    }
}

async fn log_progress(run: Run) {
    let mut before = 0;
    while run.sleep(PROGRESS_INTERVAL).await {
        let total = run.acked();
        run.log(&format!(
            "{total} records acknowledged, {} in the last {PROGRESS_INTERVAL:?}",
            total - before
        ));
        before = total;
    }
}

/// The administrator that moves replicas. It is stopped before the other clients, since the cluster only
/// counts as recovered once nothing moves.
pub struct Moves {
    run: Run,
    task: AbortHandle,
    /// The replicas that moved partitions must end up with.
    pub expected_replicas: ExpectedReplicas,
}

impl Moves {
    fn start(run: &Run, load: &LoadOptions, completion_timeout: Duration, tasks: &mut JoinSet<()>) -> Self {
        let run = run.with_own_stop();
        let client = run.grpc_client_with(load.administrator.clone());
        let options = MoveOptions {
            pause_max: Duration::from_secs(8),
            replicas_min: 2,
            temporary_prefix: RECREATED_TOPIC,
            completion_timeout,
        };
        let expected = ExpectedReplicas::default();
        let task = tasks.spawn(moves::move_replicas(run.clone(), client, options, expected.clone()));
        Self { run, task, expected_replicas: expected }
    }

    /// Starts no more moves.
    pub fn end(&self) {
        self.run.stop();
    }

    /// Whether all moves have completed or timed out.
    pub fn is_over(&self) -> bool {
        self.task.is_finished()
    }
}

/// The final read. A partition that can't be read to its end within `timeout` is a violation, and so is a
/// share group or schedule that can't finish its records within as much again.
pub async fn read_everything(
    options: &LoadOptions,
    harness: &Arc<RunLog>,
    topics: &[Topic],
    timeout: Duration,
) {
    let run = new_run(options, harness.clone());
    let deadline = Instant::now() + timeout;
    grpc::read_to_end(&run, topics, Duration::from_secs(5), deadline).await;
    kafka::read_transactions_to_end(&run, topics, deadline).await;
    if options.drivers.is_empty() {
        queues::finish(&run, topics, &options.queues, Instant::now() + timeout).await;
        schedules::finish(&run, &options.schedules, Instant::now() + timeout).await;
    }
}
