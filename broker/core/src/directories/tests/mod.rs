//! Directories with damaged replicas or journals, through crashes at every point.

mod durable_ends;
mod full_disk;
mod resync;

use std::path::Path;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_commitlog::durability::{EntryBody, JournalEntry};
use vltava_commitlog::log::{Log, LogConfig, ScanMode};
use vltava_model::batch::{Batch, BatchBuilder, Compression};
use vltava_model::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use vltava_storage::{CrashMode, MemoryStorage};
use vltava_threads::{Notifier, queue};

use super::*;

const DIR: &str = "/data";

fn partition(index: u32) -> TopicPartition {
    TopicPartition::new(TopicId::new(7), PartitionIndex::new(index))
}

fn open(storage: &MemoryStorage) -> Directories {
    open_all(storage, &[DIR.into()])
}

fn open_all(storage: &MemoryStorage, paths: &[PathBuf]) -> Directories {
    try_open_all(storage, paths).unwrap()
}

fn try_open_all(storage: &MemoryStorage, paths: &[PathBuf]) -> Result<Directories, OpenError> {
    Directories::open(&open_input(storage, paths))
}

fn open_input<'a>(storage: &MemoryStorage, paths: &'a [PathBuf]) -> OpenInput<'a> {
    OpenInput {
        files: FilePool::new(Arc::new(storage.clone()), 100, std::thread::sleep),
        paths,
        unmounted: &[],
        node: NodeId::new(1),
        cluster: Some(ClusterId::new(5)),
        journal_file_bytes: 1 << 16,
        min_free_bytes: 0,
        tail_bytes: 64 << 20,
        index_cache_bytes: 1 << 20,
        evicts_pages: true,
    }
}

#[test]
fn a_disk_that_fails_when_the_broker_joins_its_cluster_goes_offline_alone() {
    use vltava_storage::{Fault, FaultPoint};

    let storage = MemoryStorage::new();
    let paths = [PathBuf::from(DIR), PathBuf::from("/two")];
    let directories =
        Directories::open(&OpenInput { cluster: None, ..open_input(&storage, &paths) }).unwrap();
    let error = std::io::ErrorKind::Other;
    storage.inject(Fault { at: FaultPoint::Name, path: "/two".into(), after: 0, times: u64::MAX, error });
    directories.bind(ClusterId::new(5)).unwrap();
    assert_eq!((directories.working().len(), directories.failed().len()), (1, 1));
    assert!(directories.bind(ClusterId::new(6)).unwrap_err().contains("belongs to cluster"));
}

#[test]
fn a_copy_of_a_directory_is_refused_beside_its_original() {
    let storage = MemoryStorage::new();
    let paths = [PathBuf::from(DIR), PathBuf::from("/copy")];
    open_all(&storage, &paths).close(None);
    let identity = vltava_storage::read_file(&storage, &paths[0].join("vltava.meta"), 1024).unwrap();
    vltava_storage::replace_file(&storage, &paths[1].join("vltava.meta"), &[&identity]).unwrap();
    assert!(matches!(try_open_all(&storage, &paths), Err(OpenError::Copied(..))));
}

fn open_log(directories: &Directories, index: u32) -> Result<Log, OpenLogError> {
    let id = directories.place(partition(index), None).unwrap();
    directories.open_log(id, partition(index), "t", (LogConfig::default(), ScanMode::Needed), 5)
}

fn wait_done(directories: &Directories, entry: JournalEntry) {
    let id = directories.of(entry.partition).unwrap();
    let (done, finished) = queue::bounded(&Notifier::new(), 1);
    let journal = directories.journal(id).unwrap();
    journal.submit(vec![entry], Box::new(move |result| drop(done.send(result)))).unwrap();
    finished.recv().unwrap().unwrap();
}

/// Appends batches that are durable only in the journal.
fn append(directories: &Directories, log: &mut Log, index: u32, batches: u64) {
    for _ in 0..batches {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(1_000, None, Some(&[b'v'; 300]), &[]).unwrap();
        let batch = Batch::parse(builder.build()).unwrap();
        let appended = log.append(&batch.with_position(log.log_end(), LeaderEpoch::new(1)), 5).unwrap();
        let body = EntryBody::Append {
            base_offset: appended.base,
            end_offset: appended.end,
            bytes: appended.bytes,
            segment: appended.segment,
        };
        let leader_epoch = LeaderEpoch::new(1);
        wait_done(directories, JournalEntry { partition: partition(index), leader_epoch, body });
    }
}

/// Appends a batch that is left to the page cache.
fn append_unjournaled(log: &mut Log) {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(1_000, None, Some(b"v"), &[]).unwrap();
    let batch = Batch::parse(builder.build()).unwrap();
    log.append(&batch.with_position(log.log_end(), LeaderEpoch::new(1)), 5).unwrap();
}

fn survivor(storage: &MemoryStorage, seed: u64, mode: CrashMode) -> MemoryStorage {
    storage.survivor(&mut StdRng::seed_from_u64(seed), mode)
}

impl Directories {
    /// The unused part of the tail cache's budget.
    pub(crate) fn tail_bytes_left(&self) -> usize {
        self.tails.left()
    }
}

#[test]
fn a_replica_that_returns_to_another_directory_survives_a_crash() {
    let paths = [DIR.into(), "/other".into()];
    let storage = MemoryStorage::new();
    let directories = open_all(&storage, &paths);
    directories.replay_done();
    for id in directories.all.keys() {
        directories.free(directories.delete(&[partition(0)]));
        assert_eq!(directories.place(partition(0), Some(*id)), Some(*id));
        append(&directories, &mut open_log(&directories, 0).unwrap(), 0, 3);
    }
    for paths in [paths.clone(), [paths[1].clone(), paths[0].clone()]] {
        let again = open_all(&survivor(&storage, 1, CrashMode::LoseUnsynced), &paths);
        assert_eq!(open_log(&again, 0).unwrap().log_end(), Offset::new(3), "{paths:?}");
    }
}

#[test]
fn a_replica_that_returns_keeps_appends_that_bypass_the_journal() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    drop(open_log(&directories, 0).unwrap());
    directories.free(directories.delete(&[partition(0)]));
    let mut log = open_log(&directories, 0).unwrap();
    append_unjournaled(&mut log);
    // Once this entry is durable, all earlier ones are.
    append(&directories, &mut open_log(&directories, 1).unwrap(), 1, 1);
    let again = open(&survivor(&storage, 1, CrashMode::Kill));
    assert_eq!(open_log(&again, 0).unwrap().log_end(), Offset::new(1));
}

#[test]
fn a_crash_at_any_point_of_recreation_leaves_nothing_of_the_old_log() {
    let storage = MemoryStorage::recording();
    let directories = open(&storage);
    directories.replay_done();
    let mut logs = [open_log(&directories, 0).unwrap(), open_log(&directories, 1).unwrap()];
    for (index, log) in (0..).zip(&mut logs) {
        append(&directories, log, index, 6);
        let point = log.sync_point().unwrap();
        point.files.iter().for_each(|file| file.sync_data().unwrap());
        log.synced(&point).unwrap();
        let id = directories.of(partition(index)).unwrap();
        directories.save_recovery_points(&[(id, partition(index), log.recovery_point())]);
        append(&directories, log, index, 3);
    }
    drop(logs);
    let id = directories.of(partition(0)).unwrap();
    directories.mark_damaged(id, partition(0), "a bit").unwrap();
    let before = storage.operations();
    directories.recreate_replica(id, partition(0)).unwrap();
    let after = storage.operations();
    for operations in before..=after {
        for mode in CrashMode::ALL {
            for seed in 0..3 {
                let disk = survivor(&storage.at(operations), seed, mode);
                let again = open(&disk);
                // The other replica is unchanged.
                assert_eq!(open_log(&again, 1).unwrap().log_end(), Offset::new(9));
                let id = again.place(partition(0), None).unwrap();
                if operations < after {
                    // The metadata keep saying that it must be recreated.
                    again.recreate_replica(id, partition(0)).unwrap();
                }
                let log = open_log(&again, 0).unwrap();
                assert_eq!(
                    (log.log_start(), log.log_end()),
                    (Offset::ZERO, Offset::ZERO),
                    "{operations} {mode:?}"
                );
            }
        }
    }
}

/// Appends to the first partition's log, syncs it and saves its recovery point. Returns its directory.
fn synced(directories: &Directories, batches: u64) -> DirectoryId {
    let mut log = open_log(directories, 0).unwrap();
    append(directories, &mut log, 0, batches);
    let point = log.sync_point().unwrap();
    point.files.iter().for_each(|file| file.sync_data().unwrap());
    log.synced(&point).unwrap();
    let id = directories.of(partition(0)).unwrap();
    directories.save_recovery_points(&[(id, partition(0), log.recovery_point())]);
    id
}

/// The journal still shows the deletion, and the checkpoint the old log's recovery point. Neither may affect
/// later appends, even those that bypass the journal.
#[test]
fn a_recreated_log_keeps_its_records_through_further_crashes() {
    for is_journaled in [true, false] {
        let storage = MemoryStorage::recording();
        let directories = open(&storage);
        directories.replay_done();
        let id = synced(&directories, 6);
        let before = storage.operations();
        directories.recreate_replica(id, partition(0)).unwrap();
        for operations in before..=storage.operations() {
            let disk = survivor(&storage.at(operations), 1, CrashMode::Kill);
            let again = open(&disk);
            let mut log = open_log(&again, 0).unwrap();
            if log.log_end() > Offset::ZERO {
                continue;
            }
            if is_journaled {
                append(&again, &mut log, 0, 1);
            } else {
                append_unjournaled(&mut log);
            }
            // Once this entry is durable, all earlier ones are.
            again.place(partition(1), None).unwrap();
            let body = EntryBody::StartOffset { to: Offset::ZERO };
            let leader_epoch = LeaderEpoch::ZERO;
            wait_done(&again, JournalEntry { partition: partition(1), leader_epoch, body });
            let disk = survivor(&disk, 2, CrashMode::Kill);
            let log = open_log(&open(&disk), 0).unwrap();
            assert_eq!(log.log_end(), Offset::new(1), "{operations}, journaled: {is_journaled}");
        }
    }
}

#[test]
fn a_damaged_journal_marks_its_replicas_damaged_and_startup_succeeds() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    for index in [0, 1] {
        let mut log = open_log(&directories, index).unwrap();
        append(&directories, &mut log, index, 4);
    }
    let disk = survivor(&storage, 1, CrashMode::Kill);
    drop(directories);
    let journal = disk.list(&Path::new(DIR).join("journal")).unwrap();
    let file = journal.iter().find(|name| name.ends_with(".journal")).unwrap();
    // Within the first group.
    disk.flip_bit(&Path::new(DIR).join("journal").join(file), 4096 + 100, 3);
    for _ in 0..2 {
        let again = open(&disk);
        for index in [0, 1] {
            match open_log(&again, index) {
                Err(OpenLogError::Damaged(what)) => assert!(what.contains("only the journal held"), "{what}"),
                other => panic!("{:?}", other.map(|log| log.log_end())),
            }
        }
        again.replay_done();
        again.close(Some(BrokerEpoch::new(3)));
    }
    assert!(disk.exists(&Path::new(DIR).join("journal.damaged")).unwrap());
    let again = open(&disk);
    again.recreate_replica(again.of(partition(0)).unwrap(), partition(0)).unwrap();
    assert_eq!(open_log(&again, 0).unwrap().log_end(), Offset::ZERO);
    assert!(open_log(&again, 1).is_err());
}

#[test]
fn the_frames_of_a_damaged_replica_are_kept_until_it_is_restored() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    let mut log = open_log(&directories, 0).unwrap();
    append(&directories, &mut log, 0, 5);
    let id = directories.of(partition(0)).unwrap();
    directories.mark_damaged(id, partition(0), "a bit").unwrap();
    // Unsynced segment data is lost.
    let disk = survivor(&storage, 2, CrashMode::ALL[CrashMode::ALL.len() - 1]);
    for _ in 0..2 {
        let again = open(&disk);
        assert!(matches!(open_log(&again, 0), Err(OpenLogError::Damaged(_))));
        again.replay_done();
        again.close(Some(BrokerEpoch::new(3)));
    }
    disk.remove(&Path::new(DIR).join(partition(0).to_string()).join("damaged")).unwrap();
    let again = open(&disk);
    let log = again.open_log(id, partition(0), "t", (LogConfig::default(), ScanMode::All), 5).unwrap();
    assert_eq!(log.log_end(), Offset::new(5));
}

#[test]
fn a_newer_format_affects_only_its_replica_whose_frames_are_kept() {
    use vltava_storage::Storage;
    use vltava_storage::checkpoint::{CheckpointKind, read_checkpoint, write_checkpoint};

    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    for index in 0..2 {
        let mut log = open_log(&directories, index).unwrap();
        append(&directories, &mut log, index, 5);
    }
    let id = directories.of(partition(0)).unwrap();
    let disk = survivor(&storage, 2, CrashMode::LoseUnsynced);
    let state = Path::new(DIR).join(partition(0).to_string()).join("log-state");
    let kind = CheckpointKind(*b"LOGS");
    let before =
        if disk.exists(&state).unwrap() { read_checkpoint(&disk, &state, kind).unwrap() } else { None };
    write_checkpoint(&disk, &state, kind, 3, b"").unwrap();
    for _ in 0..2 {
        let again = open(&disk);
        match open_log(&again, 0) {
            Err(OpenLogError::Newer(what)) => assert!(what.contains("version 3"), "{what}"),
            other => panic!("{:?}", other.map(|_| ())),
        }
        assert_eq!(open_log(&again, 1).unwrap().log_end(), Offset::new(5));
        assert!(again.failed().is_empty());
        again.replay_done();
        again.close(Some(BrokerEpoch::new(3)));
    }
    match before {
        Some(before) => write_checkpoint(&disk, &state, kind, before.version, &before.payload).unwrap(),
        None => disk.remove(&state).unwrap(),
    }
    let again = open(&disk);
    let log = again.open_log(id, partition(0), "t", (LogConfig::default(), ScanMode::Needed), 5).unwrap();
    assert_eq!(log.log_end(), Offset::new(5));
}

fn finish_background_tasks(directories: &Directories, id: DirectoryId) {
    let (done, finished) = std::sync::mpsc::channel();
    directories.journal(id).unwrap().run_in_background(Box::new(move || done.send(()).unwrap())).unwrap();
    finished.recv().unwrap();
}

/// A log that is missing from the file counts as never synced, so an incomplete file must not be written.
#[test]
fn lost_recovery_points_are_written_again_only_when_all_are_known() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    let id = directories.place(partition(0), None).unwrap();
    let of = |directories: &Directories, index| directories.get(id).points.lock().of(partition(index));
    for index in 0..2 {
        let mut log = open_log(&directories, index).unwrap();
        append(&directories, &mut log, index, 3);
        directories.save_recovery_points(&[(id, partition(index), log.log_end())]);
    }
    drop(directories);
    let file = storage.open(&Path::new(DIR).join(recovery_points::FILE)).unwrap();
    file.write_at(20, &[0xff; 4]).unwrap();

    let directories = open(&storage);
    directories.save_recovery_points(&[(id, partition(0), Offset::new(3))]);
    directories.save_recovery_points_later(&[(id, partition(0), Offset::new(3))]);
    finish_background_tasks(&directories, id);
    drop(directories);
    let directories = open(&storage);
    assert_eq!((of(&directories, 0), of(&directories, 1)), (None, None));
    for index in 0..2 {
        directories.save_recovery_points(&[(id, partition(index), Offset::new(3))]);
    }
    drop(directories);
    let directories = open(&storage);
    assert_eq!(of(&directories, 0), Some(Offset::new(3)));
    assert_eq!(of(&directories, 1), Some(Offset::new(3)));
}

/// An empty log has nothing to sync, and must not block the other logs' points forever.
#[test]
fn an_empty_log_does_not_keep_lost_recovery_points_lost() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    let id = directories.place(partition(0), None).unwrap();
    let mut log = open_log(&directories, 0).unwrap();
    append(&directories, &mut log, 0, 3);
    directories.save_recovery_points(&[(id, partition(0), log.log_end())]);
    open_log(&directories, 1).unwrap();
    drop((log, directories));
    let file = storage.open(&Path::new(DIR).join(recovery_points::FILE)).unwrap();
    file.write_at(20, &[0xff; 4]).unwrap();

    let directories = open(&storage);
    let logs = [open_log(&directories, 0).unwrap(), open_log(&directories, 1).unwrap()];
    directories.save_recovery_points(&[(id, partition(0), logs[0].log_end())]);
    drop((logs, directories));
    let points = open(&storage);
    let of = |index| points.get(id).points.lock().of(partition(index));
    assert_eq!((of(0), of(1)), (Some(Offset::new(3)), Some(Offset::ZERO)));
}

#[test]
fn a_point_that_is_saved_later_keeps_nobody_waiting_and_undoes_no_later_change() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    let id = directories.place(partition(0), None).unwrap();
    let later =
        |index, point| directories.save_recovery_points_later(&[(id, partition(index), Offset::new(point))]);
    let paused = storage.pause_syncs(recovery_points::FILE);
    later(0, 5);
    paused.wait_until_blocked();
    later(0, 6);
    later(1, 9);
    drop(paused);
    // A truncation.
    directories.save_recovery_points(&[(id, partition(1), Offset::new(2))]);
    later(2, 7);
    finish_background_tasks(&directories, id);
    let saved = recovery_points::RecoveryPoints::read(&storage, Path::new(DIR));
    assert_eq!([0, 1, 2].map(|index| saved.of(partition(index)).unwrap().get()), [6, 2, 7]);
}

/// A shard holds a directory's lock for as long as the disk takes. Registration runs on the runtime, which
/// must not block.
#[tokio::test]
async fn a_registration_does_not_block_the_runtime_while_a_shard_uses_the_directory() {
    let directories = Arc::new(open(&MemoryStorage::new()));
    let id = directories.working()[0];
    let (locked, is_locked) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel();
    let shard = directories.clone();
    let shard = std::thread::spawn(move || {
        let _handle = lock(&shard.get(id).handle);
        locked.send(()).unwrap();
        released.recv_timeout(Duration::from_secs(10))
    });
    is_locked.await.unwrap();
    let registering = directories.clone();
    let registering = tokio::spawn(async move { registering.bind_async(ClusterId::new(5)).await });
    tokio::task::yield_now().await;
    release.send(()).unwrap();
    assert_eq!(registering.await.unwrap(), Ok(()));
    assert_eq!(shard.join().unwrap(), Ok(()), "the runtime waited for the directory");
}

fn ensure_durable(
    directories: &Directories,
    log: &mut Log,
    index: u32,
    journaling: Journaling,
) -> Option<Offset> {
    let id = directories.of(partition(index)).unwrap();
    directories.ensure_durable(id, partition(index), log, journaling).unwrap()
}

/// After a kill the journal has everything that the segments may lack: startup waits for no sync, and the
/// journal syncs later.
#[test]
fn startup_defers_the_sync_of_journaled_records() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    let mut log = open_log(&directories, 0).unwrap();
    append(&directories, &mut log, 0, 6);
    let disk = survivor(&storage, 1, CrashMode::Kill);

    let again = open(&disk);
    let mut log = open_log(&again, 0).unwrap();
    let paused = disk.pause_syncs(".log");
    assert_eq!(ensure_durable(&again, &mut log, 0, Journaling::Each), None);
    assert_eq!((log.recovery_point(), log.log_end()), (Offset::ZERO, Offset::new(6)));
    append(&again, &mut log, 0, 3);
    for mode in CrashMode::ALL {
        let disk = survivor(&disk, 1, mode);
        assert_eq!(open_log(&open(&disk), 0).unwrap().log_end(), Offset::new(9), "{mode:?}");
    }
    let synced = || again.take_synced(again.of(partition(0)).unwrap(), partition(0), |_| true);
    assert_eq!(synced(), None);
    drop(paused);
    again.replay_done();
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        match synced() {
            None => assert!(Instant::now() < deadline, "the journal synced nothing"),
            Some(end) => break assert_eq!(end, Offset::new(9)),
        }
        std::thread::yield_now();
    }
    log.advance_recovery_point(Offset::new(6)).unwrap();
    assert_eq!(log.recovery_point(), Offset::new(6));
}

/// Data that is only in the page cache, repaired data, and logs whose later appends bypass the journal are
/// synced at once.
#[test]
fn startup_syncs_records_that_the_journal_lacks() {
    let started = |has_unjournaled: bool, mode| {
        let storage = MemoryStorage::new();
        let directories = open(&storage);
        directories.replay_done();
        let mut log = open_log(&directories, 0).unwrap();
        append(&directories, &mut log, 0, 6);
        if has_unjournaled {
            append_unjournaled(&mut log);
        }
        survivor(&storage, 1, mode)
    };
    let cases = [
        (started(true, CrashMode::Kill), Journaling::Each, 7),
        (started(false, CrashMode::LoseUnsynced), Journaling::Each, 6),
        (started(false, CrashMode::Kill), Journaling::None, 6),
    ];
    for (disk, journaling, end) in cases {
        let again = open(&disk);
        let mut log = open_log(&again, 0).unwrap();
        assert_eq!(ensure_durable(&again, &mut log, 0, journaling), Some(Offset::new(end)));
        let disk = survivor(&disk, 1, CrashMode::LoseUnsynced);
        assert!(disk.open(&log_path(&again)).unwrap().len().unwrap() > 0);
        assert_eq!(log.log_end(), Offset::new(end));
    }
}

fn log_path(directories: &Directories) -> PathBuf {
    let id = directories.of(partition(0)).unwrap();
    let dir = lock(&directories.get(id).handle).partition_path(partition(0));
    dir.join("00000000000000000000.log")
}

/// A replica is deleted or moved away, and comes back: its old recovery point must not apply to the new log.
#[test]
fn a_replica_that_returns_after_its_deletion_opens_empty() {
    let storage = MemoryStorage::recording();
    let directories = open(&storage);
    directories.replay_done();
    synced(&directories, 3);
    let delete = |directories: &Directories| directories.free(directories.delete(&[partition(0)]));
    let before = storage.operations();
    delete(&directories);
    for operations in before..=storage.operations() {
        for mode in CrashMode::ALL {
            let disk = survivor(&storage.at(operations), 3, mode);
            if operations < storage.operations() {
                // Startup finds it, and deletes it as a stray.
                delete(&open(&disk));
            }
            for mode in CrashMode::ALL {
                let again = open(&survivor(&disk, 4, mode));
                let log = open_log(&again, 0).unwrap();
                assert_eq!(log.log_end(), Offset::ZERO, "after {operations} operations, {mode:?}");
            }
        }
    }
}

/// A crash cannot damage the clean-shutdown marker. So if the marker is damaged, an apparent torn tail is
/// damage too, even if the recovery point says that it was never synced.
#[test]
fn with_a_damaged_shutdown_marker_a_torn_tail_counts_as_damage() {
    for is_mark_damaged in [false, true] {
        let storage = MemoryStorage::new();
        let directories = open(&storage);
        directories.replay_done();
        let mut log = open_log(&directories, 0).unwrap();
        append(&directories, &mut log, 0, 3);
        let path = log_path(&directories);
        let id = directories.of(partition(0)).unwrap();
        log.close_clean().unwrap();
        directories.close(Some(BrokerEpoch::new(7)));
        let mark = directories.get(id).path.join("clean-shutdown");
        drop(directories);
        match is_mark_damaged {
            true => storage.flip_bit(&mark, 17, 3),
            false => storage.remove(&mark).unwrap(),
        }
        storage.flip_bit(&path, 500, 1);
        let directories = open(&storage);
        assert_eq!(directories.clean_shutdown_epoch(), None);
        let opened = open_log(&directories, 0);
        let is_damaged = matches!(opened, Err(OpenLogError::Damaged(_)));
        assert_eq!(is_damaged, is_mark_damaged, "{:?}", opened.map(|log| log.log_end()));
    }
}

/// A shutdown may not have time to close all logs.
#[test]
fn logs_left_to_the_journal_lose_nothing_and_the_shutdown_stays_clean() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    let mut log = open_log(&directories, 0).unwrap();
    append(&directories, &mut log, 0, 3);
    directories.leave_to_journal(directories.of(partition(0)).unwrap());
    drop(log);
    directories.close(Some(BrokerEpoch::new(7)));
    drop(directories);
    let again = open(&survivor(&storage, 1, CrashMode::LoseUnsynced));
    assert_eq!(again.clean_shutdown_epoch(), Some(BrokerEpoch::new(7)));
    assert_eq!(open_log(&again, 0).unwrap().log_end(), Offset::new(3));
}

#[test]
fn a_shutdown_is_not_clean_if_logs_were_not_opened_since_a_crash() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    let id = synced(&directories, 5);
    let mut log = open_log(&directories, 0).unwrap();
    log.truncate_to(Offset::new(2), LeaderEpoch::new(2), 5).unwrap();
    drop(log);
    // The checkpoint does not have the new end yet.
    let disk = survivor(&storage, 1, CrashMode::LoseUnsynced);
    let stopped_at_once = open(&disk);
    stopped_at_once.close(Some(BrokerEpoch::new(7)));
    drop(stopped_at_once);
    let again = open(&disk);
    assert_eq!(again.clean_shutdown_epoch(), None);
    let mut log = open_log(&again, 0).unwrap();
    assert_eq!(log.log_end(), Offset::new(2));
    again.ensure_durable(id, partition(0), &mut log, Journaling::Each).unwrap();
    again.replay_done();
    again.save_recovery_points(&[(id, partition(0), log.close_clean().unwrap())]);
    again.close(Some(BrokerEpoch::new(8)));
    drop(again);
    // The log is unchanged, so a shutdown is clean even without opening it.
    open(&disk).close(Some(BrokerEpoch::new(9)));
    assert_eq!(open(&disk).clean_shutdown_epoch(), Some(BrokerEpoch::new(9)));
}

#[test]
fn a_replica_found_damaged_at_startup_does_not_prevent_a_clean_shutdown() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    let id = synced(&directories, 3);
    drop(directories);
    let again = open(&storage);
    again.mark_damaged(id, partition(0), "a bit").unwrap();
    again.replay_done();
    again.close(Some(BrokerEpoch::new(4)));
    drop(again);
    assert_eq!(open(&storage).clean_shutdown_epoch(), Some(BrokerEpoch::new(4)));
}

#[tokio::test]
async fn accepting_metadata_from_before_an_upgrade_sets_newer_replicas_aside() {
    use vltava_metadata::{Image, record};
    use vltava_model::{Level, MetadataOffset};

    let storage = MemoryStorage::new();
    let directories = open(&storage);
    drop(open_log(&directories, 0).unwrap());
    directories.store_evidence(BrokerEpoch::new(9), Default::default());
    directories.close(None);
    drop(directories);
    storage.remove(&Path::new(DIR).join("metadata-position-checkpoint")).unwrap();

    let directories = Arc::new(open(&storage));
    let records = [record::cluster(ClusterId::new(5)), record::level(Level::LOWEST)];
    let image = Image::empty().replayed(MetadataOffset::ZERO, &records).unwrap();
    directories.remove_strays(&image, NodeId::new(1)).await;
    assert_eq!(directories.unknown().len(), 1);
}
