//! The state that a shard leaves on disk at each moment, through power cuts. The tests drive the worker in
//! place of its thread.

mod follower_reads;
mod forgotten_producers;
mod full_disk;
mod inline;
mod log_changes;
mod mirror_guard;
mod produce;
mod relief;
mod retention;
mod swaps;
mod transactions;
mod truncations;
mod watermarks;

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_commitlog::durability::{Journal, RecoveredBody};
use vltava_commitlog::log::{Log, LogConfig, ScanMode};
use vltava_metadata::{LogTruncation, PartitionImage};
use vltava_model::batch::{Batch, BatchBuilder, Compression};
use vltava_model::configs::{ClusterConfig, TopicConfig};
use vltava_model::{BrokerEpoch, LeaderEpoch, Level, NodeId, PartitionEpoch, PartitionIndex, TopicId};
use vltava_partition::{ReplicaIdentity, StreamNumber};
use vltava_storage::{CrashMode, Fault, FaultPoint, MemoryStorage};

use super::*;
use crate::shard::command::{AppendOrigin, Produce, Subscribe, SubscribeOutcome};
use crate::shard::command::{LeaderResponse, LeaderStart};
use crate::shard::shared::{PartitionShared, ReplicaRole};
use crate::testing::{DIR, ME, open, state};
use crate::wake_set::WakeSet;

const LEADER: NodeId = NodeId::new(2);

/// Enables the seeded bug that `cargo xtask mutants` names, if any.
fn plant_bug() {
    vltava_model::seeded::plant(std::env::var(vltava_model::seeded::VARIABLE).ok().as_deref()).unwrap();
}

fn partition() -> TopicPartition {
    TopicPartition::new(TopicId::new(7), PartitionIndex::new(0))
}

/// A record, as a client sends it.
fn batch() -> Batch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(1_000, None, Some(b"v"), &[]).unwrap();
    Batch::parse(builder.build()).unwrap()
}

impl Worker {
    /// Waits for work and runs one turn.
    fn turn(&mut self) -> LoopControl {
        threads::Inbox::of(self).wait(self.pause());
        let control = self.begin_turn();
        self.end_turn();
        control
    }
}

/// A shard with one replica, which follows.
struct Follower {
    storage: MemoryStorage,
    worker: Worker,
    config: TopicConfig,
    level: Level,
    truncations: Vec<LogTruncation>,
    /// The directory that the metadata name.
    recorded: Option<DirectoryId>,
    epoch: u32,
    shared: Arc<PartitionShared>,
    // Kept alive, so that the worker does not see them closed.
    _proposed: tokio::sync::mpsc::UnboundedReceiver<crate::shard::proposal::Proposal>,
    runtime: tokio::runtime::Runtime,
}

impl Follower {
    /// The topic syncs after `flush_messages` records; 1 journals every append.
    fn new(flush_messages: u64) -> Self {
        Self::on(MemoryStorage::new(), state, flush_messages)
    }

    fn on(
        storage: MemoryStorage,
        state: fn(&MemoryStorage) -> Arc<BrokerState>,
        flush_messages: u64,
    ) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let entered = runtime.enter();
        let state = state(&storage);
        drop(entered);
        let notifier = Notifier::new();
        let (sender, commands) = queue::bounded(&notifier, 64);
        let (proposals, proposed) = tokio::sync::mpsc::unbounded_channel();
        let shard = ShardHandle::new(sender);
        let worker = Worker::new(state, shard, proposals, (notifier, commands), Instant::now());
        Self {
            storage,
            worker,
            config: TopicConfig { flush_messages, ..TopicConfig::default() },
            level: Level::HIGHEST,
            truncations: Vec::new(),
            recorded: None,
            epoch: 0,
            shared: Arc::new(PartitionShared::new(partition(), "t".into(), Box::new(|_, _, _, _| ()))),
            _proposed: proposed,
            runtime,
        }
    }

    fn take(&mut self, command: Command) {
        let _entered = self.runtime.enter();
        assert!(matches!(self.worker.handle(command), LoopControl::Continue));
        self.worker.finish_log_changes();
    }

    /// Assigns it as a follower in `epoch`.
    fn assign(&mut self, epoch: u32) {
        self.assign_led_by(LEADER, vec![LEADER, ME], epoch);
    }

    fn assign_led_by(&mut self, leader: NodeId, isr: Vec<NodeId>, epoch: u32) {
        self.epoch = epoch;
        let assign = self.assignment(&self.shared, leader, isr);
        let (done, _) = tokio::sync::oneshot::channel();
        self.take(Command::Assign { partitions: vec![assign], done });
    }

    fn assignment(&self, shared: &Arc<PartitionShared>, leader: NodeId, isr: Vec<NodeId>) -> Assign {
        let epoch = self.epoch;
        let image = PartitionImage {
            replicas: vec![LEADER, ME],
            directories: vec![None, self.recorded],
            isr,
            leader: Some(leader),
            leader_epoch: LeaderEpoch::new(epoch),
            partition_epoch: PartitionEpoch::new(epoch),
            ..PartitionImage::default()
        };
        let directory = self.worker.state.directories.place(shared.partition(), self.recorded);
        Assign {
            is_internal: false,
            tier: None,
            truncations: self.truncations.clone(),
            partition: shared.partition(),
            topic_name: "t".into(),
            image: Arc::new(image),
            eligible: Vec::new(),
            racks: Default::default(),
            leaving: Vec::new(),
            config: Arc::new(self.config.clone()),
            cluster: ClusterConfig::default(),
            level: self.level,
            shared: shared.clone(),
            directory,
        }
    }

    fn respond(&mut self, response: LeaderResponse) {
        let epoch = LeaderEpoch::new(self.epoch);
        self.take(Command::LeaderResponse { partition: partition(), epoch, response });
    }

    fn agree(&mut self) {
        self.respond(LeaderResponse::Watermark { high_watermark: Offset::ZERO, log_start: Offset::ZERO });
    }

    /// The leader's log matches only up to `end`, where `epoch` ends in it.
    fn diverge(&mut self, epoch: u32, end: u64) {
        self.respond(LeaderResponse::Diverging { epoch: LeaderEpoch::new(epoch), end: Offset::new(end) });
        assert_eq!(self.shared.log_end(), Offset::new(end));
        self.agree();
    }

    /// Receives records of an epoch from the leader.
    fn get(&mut self, offsets: std::ops::Range<u64>, epoch: u32) {
        for offset in offsets.clone() {
            self.get_batch(batch().with_position(Offset::new(offset), LeaderEpoch::new(epoch)));
        }
        assert_eq!(self.shared.log_end(), Offset::new(offsets.end));
    }

    /// Receives a batch from the leader, which has committed nothing yet.
    fn get_batch(&mut self, batch: Batch) {
        let start = Offset::ZERO;
        let current = LeaderEpoch::new(self.epoch);
        let _entered = self.runtime.enter();
        self.worker.with_replica(partition(), |replica, turn| {
            replica.leader_data(turn, current, vec![batch], None, start, start);
        });
    }

    fn wait_until_durable(&mut self, end: u64) {
        let _entered = self.runtime.enter();
        let deadline = Instant::now() + Duration::from_secs(20);
        while self.shared.durable_end() < Offset::new(end) {
            assert!(Instant::now() < deadline, "durable up to {} only", self.shared.durable_end());
            assert!(matches!(self.worker.turn(), LoopControl::Continue));
        }
    }

    fn maintain(&mut self) {
        self.take(Command::Maintain { retention: false });
    }

    fn survivor(&self, mode: CrashMode) -> MemoryStorage {
        self.storage.survivor(&mut StdRng::seed_from_u64(1), mode)
    }

    /// The log as it is after a power cut at this moment.
    fn after_power_cut(&self) -> Log {
        self.after(CrashMode::LoseUnsynced)
    }

    fn after(&self, mode: CrashMode) -> Log {
        let directories = open(&self.survivor(mode));
        let id = directories.place(partition(), None).unwrap();
        directories.open_log(id, partition(), "t", (LogConfig::default(), ScanMode::Needed), 5).unwrap()
    }
}

fn start_at(offset: u64) -> LeaderResponse {
    LeaderResponse::StartAt(LeaderStart { offset: Offset::new(offset), producers: bytes::Bytes::new() })
}

#[test]
fn appends_after_a_truncation_are_journaled_in_its_epoch() {
    let mut follower = Follower::new(1);
    follower.assign(1);
    follower.agree();
    follower.get(0..5, 1);
    follower.wait_until_durable(5);
    follower.assign(3);
    follower.diverge(1, 3);
    follower.get(3..6, 2);
    follower.wait_until_durable(6);
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(6));
    let disk = follower.survivor(CrashMode::LoseUnsynced);
    let mut journal = Journal::recover(&disk, &std::path::Path::new(DIR).join("journal")).unwrap();
    let frames = journal.take(partition()).unwrap();
    let appends = frames.iter().filter(|frame| matches!(frame.body, RecoveredBody::Append { .. }));
    // If the last three had epoch 2, the record of the truncation would void them once its frame is gone.
    let epochs: Vec<u32> = appends.map(|frame| frame.leader_epoch.get()).collect();
    assert_eq!(epochs, [1, 1, 1, 3, 3, 3]);
}

#[test]
fn a_reset_to_a_new_start_offset_survives_a_power_cut_once_it_counts() {
    let mut follower = Follower::new(1);
    follower.assign(1);
    follower.agree();
    follower.get(0..5, 1);
    follower.wait_until_durable(5);
    follower.assign(3);
    follower.respond(start_at(90));
    assert_eq!(follower.shared.durable_end(), Offset::new(90));
    let log = follower.after_power_cut();
    assert_eq!((log.log_start(), log.log_end()), (Offset::new(90), Offset::new(90)));
}

#[test]
fn a_truncation_of_a_relaxed_log_is_remembered_until_its_recovery_point_is_saved() {
    let mut follower = Follower::new(2);
    follower.assign(1);
    follower.agree();
    follower.get(0..10, 1);
    follower.wait_until_durable(2);
    follower.maintain();
    follower.wait_until_durable(10);
    follower.maintain();
    follower.assign(3);
    follower.diverge(1, 4);
    for end in [6, 8] {
        follower.get(end - 2..end, 2);
        follower.wait_until_durable(end);
    }
    assert_eq!(follower.after(CrashMode::Kill).log_end(), Offset::new(8));
}

#[test]
fn a_shard_does_not_wait_for_leader_epochs_to_be_saved() {
    let mut follower = Follower::new(2);
    let paused = follower.storage.pause_syncs("leader-epoch");
    let (saving_started, is_saving) = std::sync::mpsc::channel();
    let (resume, resumed) = std::sync::mpsc::channel();
    let saving = std::thread::spawn(move || {
        paused.wait_until_blocked();
        let _ = saving_started.send(());
        let was_resumed = resumed.recv_timeout(Duration::from_secs(10)).is_ok();
        drop(paused);
        was_resumed
    });
    follower.assign(1);
    follower.agree();
    follower.get(0..2, 1);
    while is_saving.try_recv().is_err() {
        // Keeps the turn from sleeping.
        assert!(follower.worker.shard.send(Command::Maintain { retention: false }).is_ok());
        let _entered = follower.runtime.enter();
        assert!(matches!(follower.worker.turn(), LoopControl::Continue));
    }
    let _ = resume.send(());
    assert!(saving.join().unwrap(), "the shard was blocked meanwhile");
    follower.wait_until_durable(2);
}

#[test]
fn a_relaxed_log_is_synced_when_flush_ms_is_over() {
    let mut follower = Follower::new(1_000);
    follower.config.flush_ms = 100;
    follower.assign(1);
    follower.agree();
    let began = Instant::now();
    follower.get(0..5, 1);
    // This shard gets no maintenance, so only the timer can sync it.
    follower.wait_until_durable(5);
    assert!(began.elapsed() >= Duration::from_millis(100));
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(5));
    // Later records get their own timer, with the changed config.
    follower.config.flush_ms = 0;
    follower.assign(1);
    follower.get(5..6, 1);
    follower.wait_until_durable(6);
    assert!(follower.worker.resources.flush_timers.is_empty());
}

#[test]
fn switching_to_the_journal_keeps_earlier_records() {
    let mut follower = Follower::new(1_000);
    follower.assign(1);
    follower.agree();
    follower.get(0..5, 1);
    follower.config.flush_messages = 1;
    follower.assign(1);
    follower.get(5..6, 1);
    follower.wait_until_durable(6);
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(6));
}

#[test]
fn a_shard_without_timers_ticks_rarely_until_it_gets_a_command() {
    let mut follower = Follower::new(1);
    follower.assign(1);
    assert!(follower.worker.tick() < TICK_IDLE, "a subscription is tried again when it is not answered");
    follower.agree();
    assert_eq!(follower.worker.tick(), TICK_IDLE);
    let later = Instant::now() + TICK_IDLE;
    follower.worker.next_tick = later;
    assert!(follower.worker.shard.send(Command::Maintain { retention: false }).is_ok());
    assert!(matches!(follower.worker.turn(), LoopControl::Continue));
    assert!(follower.worker.next_tick < later);
}

#[test]
fn an_idle_log_keeps_no_batches_in_memory() {
    let mut alone = Follower::new(1);
    let left = |alone: &Follower| alone.worker.state.directories.tail_bytes_left();
    let all = left(&alone);
    alone.assign_led_by(ME, vec![ME], 1);
    alone.maintain();
    let (reply, _) = tokio::sync::oneshot::channel();
    let deadline = Instant::now() + Duration::from_secs(20);
    let partition = partition();
    let batch = batch();
    let acks = vltava_partition::Acks::Leader;
    alone.take(Command::Produce(Box::new(Produce {
        partition,
        batch,
        acks,
        deadline,
        expected_epoch: None,
        origin: AppendOrigin::plain(),
        timer: crate::slow_writes::WriteTimer::unreported(),
        reply,
    })));
    alone.wait_until_durable(1);
    assert!(left(&alone) < all);
    alone.maintain();
    assert!(left(&alone) < all, "it may get more soon");
    alone.maintain();
    assert_eq!(left(&alone), all);
}

#[test]
fn a_follower_that_subscribes_on_another_stream_is_told_that_the_subscription_before_ended() {
    let mut alone = Follower::new(1);
    alone.assign_led_by(ME, vec![ME], 1);
    let wakes: Vec<_> = (0..3).map(|_| Arc::new(WakeSet::default())).collect();
    let ended = || wakes.iter().map(|wake| wake.take_ended().len()).collect::<Vec<_>>();
    let broker_epoch = BrokerEpoch::new(9);
    let directory = DirectoryId::new(9);
    // The first stream, the third, and then the second, late.
    for (stream, accepted, expected_ends) in
        [(0, true, [0, 0, 0]), (2, true, [1, 0, 0]), (1, false, [0, 0, 0])]
    {
        let (reply, mut answered) = tokio::sync::oneshot::channel();
        alone.take(Command::Subscribe(Box::new(Subscribe {
            partition: partition(),
            follower: ReplicaIdentity { node: LEADER, broker_epoch, directory },
            stream: StreamNumber::new(stream),
            epoch: LeaderEpoch::new(1),
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            durable_end: Offset::ZERO,
            last_epoch: None,
            recent_epochs: Default::default(),
            defended_end: Offset::ZERO,
            slot: 7,
            wake: wakes[stream as usize].clone(),
            reply,
        })));
        let is_accepted = matches!(answered.try_recv(), Ok(SubscribeOutcome::Accepted { .. }));
        assert_eq!((is_accepted, ended()), (accepted, expected_ends.to_vec()), "stream {stream}");
    }
}

/// The directory entry may be lost in a power cut, so nothing written below it could be acknowledged.
#[test]
fn a_partition_whose_name_is_not_durable_is_not_served() {
    let mut follower = Follower::new(1);
    let error = std::io::ErrorKind::Other;
    follower.storage.inject(Fault { at: FaultPoint::SyncDir, path: DIR.into(), after: 0, times: 1, error });
    follower.assign(1);
    assert_eq!(follower.worker.state.directories.failed().len(), 1);
    assert!(follower.worker.replicas.is_empty());
    assert!(matches!(*follower.shared.role(), ReplicaRole::Offline));
}

#[test]
fn a_refused_batch_stops_only_its_replica() {
    let mut follower = Follower::new(1);
    follower.assign(1);
    follower.agree();
    follower.get(0..1, 1);
    let epoch = LeaderEpoch::new(1);
    let at = |offset| batch().with_position(Offset::new(offset), epoch);
    let mut bytes = at(2).into_bytes().to_vec();
    // The leader epoch, which the checksum does not cover.
    bytes[12..16].copy_from_slice(&(-1_i32).to_be_bytes());
    let batches = vec![at(1), Batch::parse(bytes.into()).unwrap()];
    let _entered = follower.runtime.enter();
    follower.worker.with_replica(partition(), |replica, turn| {
        replica.leader_data(turn, epoch, batches, None, Offset::ZERO, Offset::ZERO);
    });
    assert!(matches!(*follower.shared.role(), ReplicaRole::Offline));
    assert!(follower.worker.state.failed_directories().is_empty());
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(2));
}

#[test]
fn a_leader_without_its_manifest_does_not_take_expired_records_for_the_log_start() {
    let leader = produce::alone();
    leader.shared.tier().set_enabled(true);
    assert_eq!(leader.shared.known_log_start(), Some(Offset::ZERO));
    leader.shared.tier().set_recorded_start(Offset::new(7));
    // The task of the replica's former role ends after the assignment.
    leader.shared.tier().forget();
    assert_eq!(leader.shared.known_log_start(), None);
}

#[test]
fn an_assignment_is_applied_with_the_latencies_that_were_reported_before_it() {
    use vltava_proto::v1::{BrokerDisks, DiskLatency};
    let mut follower = Follower::new(1);
    follower.assign(1);
    // However long this test takes, time alone does not refresh them.
    follower.worker.resources.latencies_expire_at = Time::new(Duration::from_hours(1));
    let directory = DirectoryId::new(2);
    let disks = vec![DiskLatency { directory_id: directory.to_wire(), shortest_ms: 0, longest_ms: 3_000 }];
    let report = BrokerDisks { broker_id: LEADER.get(), disks };
    follower.worker.state.peer_disks.update(&[report], Instant::now(), |_| true);
    follower.assign(2);
    assert!(follower.worker.resources.latencies.disks.contains_key(&directory));
}
