//! Moves and rebuilds in another log directory, through crashes and disk failures.

use std::io::ErrorKind;
use std::path::Path;

use vltava_commitlog::log::{LogCopy, LogCopyError, ReadError};
use vltava_metadata::{Image, record};
use vltava_storage::Storage;

use super::*;
use crate::directories::Directories;
use crate::shard::command::SwapOutcome;
use crate::testing::{open_in, registered, state_in};

const PATHS: [&str; 2] = ["/one", "/two"];

/// A follower with five records in the first of two directories.
fn start(flush_messages: u64) -> (Follower, [DirectoryId; 2]) {
    let mut follower =
        Follower::on(MemoryStorage::new(), |storage| state_in(storage, &PATHS), flush_messages);
    let ids = PATHS.map(|path| follower.directories().with_path(Path::new(path)).unwrap());
    follower.config.segment_bytes = 300;
    follower.decide(ids[0]);
    follower.grow(5);
    (follower, ids)
}

impl Follower {
    fn directories(&self) -> &Directories {
        &self.worker.state.directories
    }

    fn grow(&mut self, end: u64) {
        self.get(self.shared.log_end().get()..end, 1);
        self.maintain();
        self.wait_until_durable(end);
    }

    fn copy_to(&self, target: DirectoryId) -> Result<LogCopy, LogCopyError> {
        let mut copy = self.directories().begin_copy(target, self.shared.reader().unwrap(), "t")?;
        copy.step(200)?;
        while !copy.is_pass_complete() {
            copy.step(200)?;
        }
        Ok(copy)
    }

    fn prepare(&mut self, target: DirectoryId, copy: LogCopy) -> SwapOutcome {
        let _entered = self.runtime.enter();
        self.worker.prepare_swap(partition(), target, Box::new(copy)).unwrap()
    }

    fn pause_for(&mut self, target: DirectoryId) {
        let copy = self.copy_to(target).unwrap();
        assert!(matches!(self.prepare(target, copy), SwapOutcome::Paused(_)));
    }

    /// The metadata name this directory in the next leader epoch.
    fn decide(&mut self, directory: DirectoryId) {
        self.recorded = Some(directory);
        self.assign(self.epoch + 1);
        self.agree();
    }
}

fn image(recorded: DirectoryId, leader: Option<NodeId>, emptied: &[NodeId]) -> Image {
    let state = PartitionImage {
        replicas: vec![LEADER, ME],
        directories: vec![None, Some(recorded)],
        isr: leader.into_iter().collect(),
        leader,
        emptied: emptied.to_vec(),
        ..PartitionImage::default()
    };
    let records =
        [record::partition(partition(), &state), record::topic_of_kind(partition().topic, "t", false)];
    let image = registered(None);
    image.replayed(image.offset(), &records).unwrap()
}

/// Which of the directories have a folder of the partition with this suffix.
fn folders(storage: &MemoryStorage, suffix: &str) -> [bool; 2] {
    PATHS.map(|path| storage.exists(&Path::new(path).join(format!("{}{suffix}", partition()))).unwrap())
}

/// Starts as the reconciler does, checks that only the recorded copy remains, and returns its verified end.
fn restart(storage: &MemoryStorage, recorded: DirectoryId, emptied: &[NodeId]) -> u64 {
    let image = image(recorded, Some(LEADER), emptied);
    let directories = open_in(storage, &PATHS);
    directories.choose_copies(&image, ME);
    assert_eq!(directories.place(partition(), Some(recorded)), Some(recorded));
    let log =
        directories.open_log(recorded, partition(), "t", (LogConfig::default(), ScanMode::All), 5).unwrap();
    directories.remove_stale_copies(&image, ME);
    assert_eq!(folders(storage, ""), PATHS.map(|path| Path::new(path) == directories.path(recorded)));
    assert_eq!((folders(storage, ".future"), log.log_start()), ([false; 2], Offset::ZERO));
    assert_eq!(
        folders(storage, ".damaged"),
        [!emptied.is_empty(), false],
        "only a rebuild keeps the old copy"
    );
    log.log_end().get()
}

/// What must hold after any crash from a disk operation on.
struct Promise {
    from_operation: usize,
    /// The directories that the metadata may name.
    recorded: Vec<DirectoryId>,
    end: u64,
}

/// The first move is refused, the second succeeds, and the third returns to a journal with old frames.
fn crash_during_moves(flush_messages: u64, modes: &[CrashMode]) {
    let (mut follower, [one, two]) = start(flush_messages);
    let storage = follower.storage.clone();
    storage.record();
    let mut promises = Vec::new();
    let mut promise = |recorded: &[DirectoryId], end| {
        promises.push(Promise { from_operation: storage.operations(), recorded: recorded.to_vec(), end });
    };
    promise(&[one], 5);
    for (source, target, decided, end) in [(one, two, one, 6), (one, two, two, 8), (two, one, one, 10)] {
        let copy = follower.copy_to(target).unwrap();
        follower.grow(end);
        promise(&[source], end);
        assert!(matches!(follower.prepare(target, copy), SwapOutcome::Paused(_)));
        promise(&[source, target], end);
        promise(&[decided], end);
        follower.decide(decided);
        follower.grow(end + 1);
        promise(&[decided], end + 1);
    }
    promise(&[], 0);
    for pair in promises.windows(2) {
        for operation in pair[0].from_operation..=pair[1].from_operation {
            let past = storage.at(operation);
            for (recorded, mode) in
                pair[0].recorded.iter().flat_map(|id| modes.iter().map(move |mode| (*id, *mode)))
            {
                let end = restart(
                    &past.survivor(&mut StdRng::seed_from_u64(operation as u64), mode),
                    recorded,
                    &[],
                );
                assert!(end >= pair[0].end, "{mode:?} after operation {operation} leaves {end} records");
            }
        }
    }
}

#[test]
fn a_crash_after_any_disk_operation_of_a_move_leaves_one_complete_replica() {
    crash_during_moves(1, &CrashMode::ALL);
}

#[test]
fn an_unjournaled_replica_survives_a_power_cut_during_a_move() {
    crash_during_moves(1_000, &[CrashMode::LoseUnsynced]);
}

#[test]
fn a_replica_stays_paused_until_the_leader_epoch_rises() {
    let (mut follower, [one, two]) = start(1);
    follower.pause_for(two);
    follower.assign(1);
    follower.agree();
    follower.get_batch(batch().with_position(Offset::new(5), LeaderEpoch::new(1)));
    assert_eq!(follower.shared.log_end(), Offset::new(5));
    assert_eq!(follower.shared.check_leader(None).err(), Some(ErrorCode::NotLeaderOrFollower));
    follower.worker.close();
    follower.directories().close(Some(BrokerEpoch::ZERO));
    for recorded in [one, two] {
        assert_eq!(restart(&follower.survivor(CrashMode::LoseUnsynced), recorded, &[]), 5);
    }
}

#[test]
fn removing_a_paused_replica_deletes_both_copies() {
    let (mut follower, [_, two]) = start(1);
    follower.pause_for(two);
    assert_eq!(folders(&follower.storage, ""), [true; 2]);
    follower.worker.remove(&[partition()]);
    assert_eq!(folders(&follower.survivor(CrashMode::LoseUnsynced), ""), [false; 2]);
}

#[test]
fn a_copy_that_is_far_behind_does_not_pause_the_replica() {
    let (mut follower, [_, two]) = start(1);
    let copy = follower.copy_to(two).unwrap();
    follower.grow(60);
    assert!(matches!(follower.prepare(two, copy), SwapOutcome::Behind(_)));
    follower.grow(61);
}

#[test]
fn a_reader_of_the_deleted_copy_reports_no_corruption() {
    let (mut follower, [_, two]) = start(1);
    let old = follower.shared.reader().unwrap();
    follower.pause_for(two);
    follower.decide(two);
    let state = &follower.worker.state;
    for (reader, reports) in [(old, 0), (follower.shared.reader().unwrap(), 1)] {
        let missing = ReadError::Io(ErrorKind::NotFound.into());
        crate::scrubber::handle_read_error(state, &follower.shared, &reader, &missing);
        assert_eq!(state.metrics.unrepairable_damage.get(), reports);
    }
}

#[test]
fn corruption_is_not_copied() {
    let (follower, [_, two]) = start(1);
    follower.storage.flip_bit(Path::new(&format!("/one/{}/{:020}.log", partition(), 0)), 65, 1);
    assert!(matches!(follower.copy_to(two), Err(LogCopyError::Source(ReadError::Corrupt(_)))));
}

#[test]
fn any_failure_of_the_target_leaves_the_replica_in_service() {
    for at in [FaultPoint::Write, FaultPoint::SyncData, FaultPoint::SyncDir, FaultPoint::Name] {
        for after in 0.. {
            let (mut follower, [one, two]) = start(1);
            follower.storage.inject(Fault {
                at,
                path: "/two".into(),
                after,
                times: u64::MAX,
                error: ErrorKind::Other,
            });
            if let Ok(SwapOutcome::Paused(_)) = follower.copy_to(two).map(|copy| follower.prepare(two, copy))
            {
                assert!(after > 0);
                break;
            }
            follower.grow(6);
            assert_eq!(restart(&follower.survivor(CrashMode::LoseUnsynced), one, &[]), 6);
        }
    }
}

#[test]
fn the_other_copy_is_kept_if_the_recorded_directory_fails_during_the_pause() {
    let (mut follower, [_, two]) = start(1);
    follower.pause_for(two);
    follower.directories().fail(two, "a test");
    follower.decide(two);
    assert!(matches!(*follower.shared.role(), ReplicaRole::Offline));
    follower.directories().expire_quarantined(ME, || Arc::new(image(two, Some(ME), &[])));
    assert_eq!(folders(&follower.storage, ".damaged"), [true, false]);
}

/// Fails the first directory with an append in flight.
fn fail_first_directory(follower: &mut Follower) {
    let fault = Fault {
        at: FaultPoint::SyncData,
        path: "/one".into(),
        after: 0,
        times: u64::MAX,
        error: ErrorKind::Other,
    };
    follower.storage.inject(fault);
    follower.get(5..6, 1);
    let _entered = follower.runtime.enter();
    while follower.shared.reader().is_some() {
        follower.worker.turn();
    }
}

#[test]
fn a_replica_of_a_failed_directory_is_rebuilt_and_its_old_copy_never_counts() {
    for was_reassigned in [false, true] {
        let (mut follower, [_, two]) = start(1);
        fail_first_directory(&mut follower);
        assert_eq!(restart(&follower.survivor(CrashMode::Kill), two, &[ME]), 0);
        if was_reassigned {
            follower.worker.remove(&[partition()]);
        }
        follower.directories().place_for_rebuild(partition(), two);
        follower.decide(two);
        assert_eq!(follower.shared.log_end(), Offset::ZERO);
        follower.grow(3);
        assert_eq!(restart(&follower.survivor(CrashMode::LoseUnsynced), two, &[]), 3);
    }
}

#[test]
fn another_copy_neither_counts_nor_is_lost_while_the_recorded_directory_is_broken() {
    let (mut follower, [_, two]) = start(1);
    follower.pause_for(two);
    let storage = follower.survivor(CrashMode::LoseUnsynced);
    storage.inject(Fault {
        at: FaultPoint::Name,
        path: "/two".into(),
        after: 0,
        times: u64::MAX,
        error: ErrorKind::Other,
    });
    let directories = open_in(&storage, &PATHS);
    let image = image(two, None, &[]);
    directories.choose_copies(&image, ME);
    assert_eq!(directories.place(partition(), Some(two)), None);
    directories.remove_stale_copies(&image, ME);
    assert_eq!(folders(&storage, ".damaged"), [true, false]);
}
