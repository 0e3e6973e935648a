//! What the workloads of one run share: the cluster's addresses, the topics, the history and the progress.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;
use vltava_client::{Client, ClientError, ClientOptions};
use vltava_history::Recorder;
use vltava_history::event::{
    Action, Admin, Assign, At, ClientRef, Event, Outcome, PartitionRef, Poll, Produce, Reading, Retention,
};
use vltava_model::{Offset, PartitionIndex, TopicId, TopicPartition};

use crate::cluster::Cluster;
use crate::workload::pubsub::Stubs;
use crate::{Security, Topic, lock};

/// How often [`Run::sleep`] checks the stop flag. It is polled because a simulation sets it from outside of
/// the runtimes that its hosts run on.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The program that runs the cluster. It owns the history and its clock.
pub trait Harness: Send + Sync {
    fn recorder(&self) -> &Recorder;
    /// The time by the history's clock.
    fn now(&self) -> At;
    /// Reports a violation that the history can't show.
    fn report(&self, violation: String);
    /// Logs an error that is expected during faults.
    fn log(&self, _line: &str) {}
    /// A response has shown that all records below `end` are committed.
    fn observe_committed(&self, _partition: TopicPartition, _end: Offset) {}
}

/// How clients reach the cluster. Addresses are `HOST:PORT` of some brokers, comma-separated.
#[derive(Clone, Debug, Default)]
pub struct Endpoints {
    pub grpc: String,
    pub grpc_security: vltava_client::Security,
    pub kafka: String,
    pub kafka_security: Security,
}

/// A handle to a run. Clones share everything.
#[derive(Clone)]
pub struct Run {
    state: Arc<RunState>,
    is_stopped: Arc<AtomicBool>,
    /// `client.rack` of the consumers that are created through this handle.
    rack: Option<&'static str>,
}

struct RunState {
    harness: Arc<dyn Harness>,
    endpoints: Endpoints,
    seed: u64,
    /// In the order of their creation, deleted ones included.
    topics: Mutex<Vec<(Topic, TopicUse)>>,
    progress: Mutex<Progress>,
}

/// Which workloads may use a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TopicUse {
    /// Any: those that pick a random topic may pick it.
    Shared,
    /// Only those that are given its name.
    Reserved,
    /// None: its deletion was requested, with whatever outcome.
    Deleted,
}

#[derive(Default)]
struct Progress {
    acked: u64,
    acked_by_kafka: u64,
    follower_reads: u64,
    last_ack: At,
    longest_gap: Duration,
    /// When each partition last acknowledged a record; at first, when it was added.
    partition_acks: BTreeMap<PartitionRef, At>,
    /// When each group and transactional id last committed, and how often it has.
    commits: BTreeMap<String, (At, u64)>,
}

/// The random numbers of one purpose. Drawing more from one stream does not change the others.
pub fn random_stream(seed: u64, purpose: &str) -> StdRng {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    for (index, byte) in purpose.bytes().enumerate() {
        bytes[8 + index % 24] ^= byte.rotate_left(index as u32 / 24);
    }
    StdRng::from_seed(bytes)
}

impl Run {
    pub fn new(harness: Arc<dyn Harness>, endpoints: Endpoints, seed: u64) -> Self {
        let state =
            RunState { harness, endpoints, seed, topics: Mutex::default(), progress: Mutex::default() };
        Self { state: Arc::new(state), is_stopped: Arc::default(), rack: None }
    }

    /// The same run with a stop flag of its own, for workloads that end earlier than the others.
    #[must_use]
    pub fn with_own_stop(&self) -> Self {
        Self { is_stopped: Arc::default(), ..self.clone() }
    }

    /// The same run for workloads whose consumers set `client.rack`.
    #[must_use]
    pub fn in_rack(&self, rack: Option<&'static str>) -> Self {
        Self { rack, ..self.clone() }
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }

    /// Sleeps, at most until the run is stopped. Returns whether it is still running.
    pub async fn sleep(&self, duration: Duration) -> bool {
        let deadline = Instant::now() + duration;
        while !self.is_stopped() && Instant::now() < deadline {
            tokio::time::sleep_until(deadline.min(Instant::now() + STOP_CHECK_INTERVAL)).await;
        }
        !self.is_stopped()
    }

    /// Runs a future, and cancels it when the run is stopped.
    pub(crate) async fn until_stopped<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = async { while self.sleep(STOP_CHECK_INTERVAL).await {} } => None,
            output = future => Some(output),
        }
    }

    /// The random numbers of the client with this name.
    pub fn random(&self, client: &str) -> StdRng {
        random_stream(self.state.seed, client)
    }

    pub fn recorder(&self) -> &Recorder {
        self.state.harness.recorder()
    }

    pub fn now(&self) -> At {
        self.state.harness.now()
    }

    pub fn report(&self, violation: String) {
        self.state.harness.report(violation);
    }

    pub fn log(&self, line: &str) {
        self.state.harness.log(line);
    }

    /// A new gRPC client. Must be called within a runtime.
    pub fn grpc_client(&self) -> Client {
        self.grpc_client_with(self.state.endpoints.grpc_security.clone())
    }

    /// The same with other credentials.
    pub fn grpc_client_with(&self, security: vltava_client::Security) -> Client {
        self.grpc_client_of(&self.state.endpoints.grpc, security)
    }

    /// Clients that each begin with another server.
    pub(crate) fn grpc_client_of_each_server(&self) -> Vec<Client> {
        let Endpoints { grpc, grpc_security, .. } = &self.state.endpoints;
        grpc.split(',').map(|server| self.grpc_client_of(server, grpc_security.clone())).collect()
    }

    fn grpc_client_of(&self, servers: &str, security: vltava_client::Security) -> Client {
        let servers = servers.split(',').map(str::to_owned).collect();
        let options = ClientOptions { servers, request_timeout: Duration::from_secs(30) };
        let client = Client::secured(options, security).expect("the harness gives valid addresses");
        match self.rack {
            Some(rack) => client.with_rack(rack),
            None => client,
        }
    }

    pub(crate) fn pubsub_stubs(&self) -> Stubs {
        Stubs::new(&self.state.endpoints.grpc)
    }

    pub(crate) fn kafka_cluster(&self, client_id: &str) -> Cluster {
        let Endpoints { kafka, kafka_security, .. } = &self.state.endpoints;
        Cluster::new(client_id, kafka).secured(kafka_security.clone()).in_rack(self.rack)
    }
}

/// Topics.
impl Run {
    /// Declares a topic in the history and offers it to workloads. For a known id it only adds partitions.
    pub fn add_topic(
        &self,
        name: &str,
        id: TopicId,
        partitions: u32,
        retention: Retention,
        usage: TopicUse,
    ) -> Topic {
        let declare = |index| self.recorder().partition(id, name, PartitionIndex::new(index), retention);
        let topic = Topic { name: name.to_owned(), id, partitions: (0..partitions).map(declare).collect() };
        for partition in &topic.partitions {
            lock(&self.state.progress).partition_acks.entry(*partition).or_insert(self.now());
        }
        let mut topics = lock(&self.state.topics);
        match topics.iter_mut().find(|(known, _)| known.id == id) {
            Some((known, _)) => known.clone_from(&topic),
            None => topics.push((topic.clone(), usage)),
        }
        topic
    }

    pub(crate) fn set_usage(&self, id: TopicId, new: TopicUse) {
        for (_, usage) in lock(&self.state.topics).iter_mut().filter(|(topic, _)| topic.id == id) {
            *usage = new;
        }
    }

    pub(crate) fn topic_by_id(&self, id: TopicId) -> Option<(Topic, TopicUse)> {
        lock(&self.state.topics).iter().find(|(topic, _)| topic.id == id).cloned()
    }

    /// All topics but the deleted ones.
    pub fn topics(&self) -> Vec<Topic> {
        let topics = lock(&self.state.topics);
        topics
            .iter()
            .filter(|(_, usage)| *usage != TopicUse::Deleted)
            .map(|(topic, _)| topic.clone())
            .collect()
    }

    pub fn topic(&self, name: &str) -> Option<Topic> {
        let topics = lock(&self.state.topics);
        let found = topics.iter().find(|(topic, usage)| topic.name == name && *usage != TopicUse::Deleted);
        found.map(|(topic, _)| topic.clone())
    }

    /// One of the shared topics.
    pub(crate) fn pick_topic(&self, random: &mut StdRng) -> Option<Topic> {
        let topics = lock(&self.state.topics);
        let shared: Vec<_> = topics.iter().filter(|(_, usage)| *usage == TopicUse::Shared).collect();
        (!shared.is_empty()).then(|| shared[random.random_range(0..shared.len())].0.clone())
    }
}

/// Progress.
impl Run {
    /// The number of acknowledged records.
    pub fn acked(&self) -> u64 {
        lock(&self.state.progress).acked
    }

    /// How many of them were sent by the Kafka protocol.
    pub fn acked_by_kafka(&self) -> u64 {
        lock(&self.state.progress).acked_by_kafka
    }

    /// The number of records that followers have served by the Kafka protocol.
    pub fn follower_reads(&self) -> u64 {
        lock(&self.state.progress).follower_reads
    }

    pub(crate) fn note_follower_reads(&self, records: usize) {
        lock(&self.state.progress).follower_reads += records as u64;
    }

    /// The number of commits of a group or transactional id.
    pub fn commits(&self, id: &str) -> u64 {
        lock(&self.state.progress).commits.get(id).map_or(0, |(_, count)| *count)
    }

    /// The longest time without an ack since the last call.
    pub fn take_longest_gap(&self) -> Duration {
        let mut progress = lock(&self.state.progress);
        std::mem::take(&mut progress.longest_gap).max(self.now().since(progress.last_ack))
    }

    /// Describes the partitions without an ack, and the groups and transactional ids without a commit, after
    /// `since`.
    pub fn stalled_since(&self, since: At) -> Vec<String> {
        self.stalled_among(since, |_| true)
    }

    /// The same for the topics, groups and transactional ids whose names `is_wanted` accepts.
    pub fn stalled_among(&self, since: At, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let topics = self.topics();
        let progress = lock(&self.state.progress);
        let mut stalled = Vec::new();
        for topic in topics.iter().filter(|topic| is_wanted(&topic.name)) {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let last = progress.partition_acks[partition];
                if last <= since {
                    stalled.push(format!("{}-{index} has acknowledged nothing since {last}", topic.name));
                }
            }
        }
        let commits = progress.commits.iter().filter(|(id, (last, _))| *last <= since && is_wanted(id));
        stalled.extend(commits.map(|(id, (last, _))| format!("{id} has committed nothing since {last}")));
        stalled
    }

    /// Whether a group or a transactional id has committed nothing for so long.
    pub(crate) fn lacks_commits_for(&self, time: Duration) -> bool {
        lock(&self.state.progress).commits.values().any(|(last, _)| self.now().since(*last) > time)
    }

    /// From now on [`Self::stalled_since`] expects commits of this group or transactional id.
    pub fn expect_commits(&self, id: &str) {
        lock(&self.state.progress).commits.entry(id.to_owned()).or_default();
    }

    pub fn note_commit(&self, id: &str) {
        if let Some((last, count)) = lock(&self.state.progress).commits.get_mut(id) {
            *last = self.now();
            *count += 1;
        }
    }
}

/// Recording.
impl Run {
    pub(crate) fn record_produce(&self, produce: Produce) {
        if let Outcome::Ok(offset) = produce.outcome {
            let count = u64::from(produce.count);
            self.observe_committed(produce.partition, offset.and_then(|offset| offset.checked_add(count)));
            let mut progress = lock(&self.state.progress);
            let now = self.now();
            progress.acked += count;
            progress.longest_gap = progress.longest_gap.max(now.since(progress.last_ack));
            progress.last_ack = now;
            progress.partition_acks.insert(produce.partition, now);
        }
        self.recorder().record(Event::Produce(produce));
    }

    pub fn record_kafka_produce(&self, produce: Produce) {
        if let Outcome::Ok(_) = produce.outcome {
            lock(&self.state.progress).acked_by_kafka += u64::from(produce.count);
        }
        self.record_produce(produce);
    }

    /// Awaits an admin request and records it. After an error its outcome is unknown.
    pub(crate) async fn record_admin<T>(
        &self,
        client: ClientRef,
        action: Action,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let invoked = self.now();
        let result = request.await;
        let outcome =
            result.as_ref().map_or_else(|error| Outcome::Unknown(error.to_string()), |_| Outcome::Ok(()));
        self.recorder().record(Event::Admin(Admin {
            client,
            action,
            invoked,
            completed: self.now(),
            outcome,
        }));
        result
    }

    pub(crate) fn record_assign(&self, consumer: ClientRef, partition: PartitionRef, from: Offset) {
        self.recorder().record(Event::Assign(Assign {
            consumer,
            partition,
            from: Some(from),
            at: self.now(),
        }));
    }

    /// A poll that completes now, without records or offsets.
    pub fn empty_poll(&self, consumer: ClientRef, partition: PartitionRef, reading: Reading) -> Poll {
        Poll {
            consumer,
            partition,
            reading,
            invoked: self.now(),
            completed: self.now(),
            high_watermark: None,
            log_start: None,
            seen: Vec::new(),
        }
    }

    /// Records a poll with its records, each given as offset, key and value.
    pub fn record_poll<'a>(
        &self,
        mut poll: Poll,
        records: impl Iterator<Item = (Offset, Option<&'a [u8]>, Option<&'a [u8]>)>,
    ) {
        let place = self.recorder().partition_identity(poll.partition);
        // Only records prove a commit: a new leader reports the start of its epoch before that is committed.
        let mut end = None;
        for (offset, key, value) in records {
            poll.add_record(place, offset, key, value);
            end = end.max(Some(offset.next()));
        }
        self.observe_committed(poll.partition, end);
        self.recorder().record(Event::Poll(poll));
    }

    /// Records that a final read has covered `start..end`, offsets without records included.
    pub(crate) fn record_final_range(
        &self,
        consumer: ClientRef,
        partition: PartitionRef,
        start: Offset,
        end: Offset,
    ) {
        let poll = self.empty_poll(consumer, partition, Reading::Final);
        self.recorder().record(Event::Poll(Poll {
            log_start: Some(start),
            high_watermark: Some(end),
            ..poll
        }));
    }

    fn observe_committed(&self, partition: PartitionRef, end: Option<Offset>) {
        if let Some(end) = end {
            let place = self.recorder().partition_identity(partition);
            self.state.harness.observe_committed(TopicPartition::new(place.topic, place.index), end);
        }
    }
}
