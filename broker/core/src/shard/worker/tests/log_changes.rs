//! A shard waits for the disk once for many partitions, and not at all for an empty leader epoch.

use vltava_commitlog::durability::JournalMetricsSnapshot;

use super::*;
use crate::testing::options;

const PARTITIONS: u32 = 12;

/// A shard that follows many partitions, each with five durable records of epoch 1.
struct WideFollower {
    shard: Follower,
    replicas: Vec<Arc<PartitionShared>>,
}

impl WideFollower {
    fn new() -> Self {
        let mut wide = Self::open(MemoryStorage::new());
        wide.assign(1);
        let start = Offset::ZERO;
        wide.respond(|| LeaderResponse::Watermark { high_watermark: start, log_start: start });
        let epoch = LeaderEpoch::new(1);
        let entered = wide.shard.runtime.enter();
        for replica in &wide.replicas {
            let batches = (0..5).map(|offset| batch().with_position(Offset::new(offset), epoch)).collect();
            wide.shard.worker.with_replica(replica.partition(), |replica, turn| {
                replica.leader_data(turn, epoch, batches, None, start, start);
            });
        }
        while wide.replicas.iter().any(|replica| replica.durable_end() < Offset::new(5)) {
            wide.shard.worker.turn();
        }
        drop(entered);
        wide
    }

    fn open(storage: MemoryStorage) -> Self {
        let replica = |index| {
            let partition = TopicPartition::new(TopicId::new(7), PartitionIndex::new(index));
            Arc::new(PartitionShared::new(partition, "t".into(), Box::new(|_, _, _, _| ())))
        };
        // Unlike `state`, this keeps the journal's frames for the logs that are opened later.
        let replaying = |storage: &MemoryStorage| {
            Arc::new(BrokerState::new(options(storage), open(storage).into()).unwrap())
        };
        Self { shard: Follower::on(storage, replaying, 1), replicas: (0..PARTITIONS).map(replica).collect() }
    }

    fn assign(&mut self, epoch: u32) {
        self.shard.epoch = epoch;
        let assignment = |replica| self.shard.assignment(replica, LEADER, vec![LEADER, ME]);
        let partitions = self.replicas.iter().map(assignment).collect();
        self.shard.take(Command::Assign { partitions, done: tokio::sync::oneshot::channel().0 });
    }

    /// All responses arrive within one turn.
    fn respond(&mut self, response: impl Fn() -> LeaderResponse) {
        let epoch = LeaderEpoch::new(self.shard.epoch);
        for replica in &self.replicas {
            let command =
                Command::LeaderResponse { partition: replica.partition(), epoch, response: response() };
            assert!(self.shard.worker.shard.send(command).is_ok());
        }
        let _entered = self.shard.runtime.enter();
        self.shard.worker.turn();
    }

    fn journal(&self) -> JournalMetricsSnapshot {
        self.shard.worker.state.directories.journal_metrics()[0].1
    }

    fn after_power_cut(&self) -> Self {
        Self::open(self.shard.survivor(CrashMode::LoseUnsynced))
    }

    fn assert_offsets(&self, start: u64, end: u64) {
        for replica in &self.replicas {
            assert_eq!([replica.local_log_start().get(), replica.log_end().get()], [start, end]);
        }
    }

    /// Runs `work` with the partitions' fsyncs held back until two of them are in flight at once.
    fn expect_overlapping_syncs(&mut self, work: impl FnOnce(&mut Self)) {
        let paused = self.shard.storage.pause_syncs(&partition().topic.to_string());
        let releasing = std::thread::spawn(move || {
            let deadline = Instant::now() + Duration::from_secs(20);
            while paused.blocked_calls() < 2 && Instant::now() < deadline {
                std::thread::yield_now();
            }
            paused.blocked_calls()
        });
        work(self);
        assert!(releasing.join().unwrap() >= 2, "the partitions waited for the disk one after another");
    }
}

#[test]
fn an_empty_epoch_is_dropped_without_any_disk_access() {
    let mut replica = Follower::new(1);
    replica.assign(1);
    replica.agree();
    replica.get(0..5, 1);
    replica.wait_until_durable(5);
    replica.assign_led_by(ME, vec![LEADER, ME], 3);
    // The file of leader epochs now has the empty one.
    replica.worker.replicas.get_mut(&partition()).unwrap().log().epochs_to_save().save().unwrap();
    replica.assign(4);
    let error = std::io::ErrorKind::Other;
    for at in [FaultPoint::Write, FaultPoint::SyncData, FaultPoint::SyncDir] {
        replica.storage.inject(Fault { at, path: partition().to_string(), after: 0, times: 1, error });
    }
    replica.diverge(1, 5);
    assert!(replica.worker.groups.is_empty() && replica.worker.state.directories.failed().is_empty());
    replica.storage.heal();
    // The leader has records of an epoch that is older than the dropped one.
    replica.get(5..7, 2);
    replica.wait_until_durable(7);
    let log = replica.after_power_cut();
    let epochs = [(1, 0), (2, 5)].map(|(epoch, start)| (LeaderEpoch::new(epoch), Offset::new(start)));
    assert_eq!(log.log_end(), Offset::new(7));
    assert_eq!(log.epochs().entries(), epochs);
}

#[test]
fn truncations_resets_and_new_log_starts_share_their_waits() {
    struct Case {
        response: fn() -> LeaderResponse,
        start: u64,
        end: u64,
    }
    let truncation = || LeaderResponse::Diverging { epoch: LeaderEpoch::new(1), end: Offset::new(3) };
    let deletion = || LeaderResponse::Watermark { high_watermark: Offset::new(5), log_start: Offset::new(2) };
    for Case { response, start, end } in [
        Case { response: truncation, start: 0, end: 3 },
        Case { response: || start_at(90), start: 90, end: 90 },
        Case { response: deletion, start: 2, end: 5 },
    ] {
        let mut wide = WideFollower::new();
        wide.assign(3);
        let groups = wide.journal().groups;
        wide.expect_overlapping_syncs(|wide| wide.respond(response));
        wide.assert_offsets(start, end);
        assert!(wide.journal().groups <= groups + 2, "{:?}", wide.journal());
        let mut restarted = wide.after_power_cut();
        restarted.assign(3);
        restarted.assert_offsets(start, end);
    }
}

#[test]
fn logs_are_recovered_and_closed_concurrently() {
    let mut wide = WideFollower::new();
    let mut restarted = wide.after_power_cut();
    restarted.expect_overlapping_syncs(|wide| wide.assign(3));
    restarted.assert_offsets(0, 5);
    wide.expect_overlapping_syncs(|wide| wide.shard.worker.close());
}

#[test]
fn a_command_for_a_partition_waits_for_its_pending_change() {
    let mut replica = Follower::new(1);
    replica.assign(1);
    replica.agree();
    replica.get(0..5, 1);
    replica.assign(3);
    let epoch = LeaderEpoch::new(3);
    let response = LeaderResponse::Diverging { epoch: LeaderEpoch::new(1), end: Offset::new(3) };
    replica.worker.handle(Command::LeaderResponse { partition: partition(), epoch, response });
    assert_eq!(replica.shared.log_end(), Offset::new(5), "the truncation is only queued");
    replica.agree();
    replica.get(3..4, 2);
    replica.wait_until_durable(4);
    assert_eq!(replica.after_power_cut().log_end(), Offset::new(4));
}

#[test]
fn a_completion_that_arrives_before_a_queued_truncation_is_not_lost_to_it() {
    for is_failure in [false, true] {
        let (finished, has_finished) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let mut replica = Follower::new(1);
            replica.assign(1);
            replica.agree();
            replica.get(0..5, 1);
            let error = std::io::ErrorKind::Other;
            let times = is_failure.into();
            replica.storage.inject(Fault {
                at: FaultPoint::SyncData,
                path: ".journal".into(),
                after: 0,
                times,
                error,
            });
            // This submits the appends.
            replica.assign(3);
            let epoch = LeaderEpoch::new(3);
            let response = LeaderResponse::Diverging { epoch: LeaderEpoch::new(1), end: Offset::new(3) };
            let _entered = replica.runtime.enter();
            replica.worker.handle(Command::LeaderResponse { partition: partition(), epoch, response });
            let completion = replica.worker.resources.completions.recv().unwrap();
            replica.worker.complete(completion);
            finished.send(replica.shared.log_end()).unwrap();
        });
        assert_eq!(has_finished.recv_timeout(Duration::from_secs(60)), Ok(Offset::new(3)));
    }
}
