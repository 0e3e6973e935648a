//! Processes that end after failed writes and syncs, also during a start, and restart on the same page cache.

use rand::RngExt;

use super::*;

/// Opens the log, retrying on I/O errors.
fn open_with_retries(storage: &MemoryStorage) -> WalLog {
    loop {
        match try_open(storage) {
            Ok(log) => return log,
            Err(OpenError::Io { .. }) => {}
            Err(other) => panic!("{other}"),
        }
    }
}

/// Makes random changes until one fails; returns the acknowledged state, and the state with the failed
/// change.
fn run_until_failure(log: &mut WalLog, mut model: MemoryLog, rng: &mut StdRng) -> [MemoryLog; 2] {
    loop {
        let mut tried = model.clone();
        let next = model.bounds().last.map_or(0, |last| last.index + 1);
        let done = match rng.random_range(0..8) {
            0 => {
                let vote = vote(rng.random_range(1..9));
                tried.save_vote(vote).unwrap();
                log.save_vote(vote)
            }
            1 if next > 30 => {
                tried.purge_up_to(position(1, next - 20)).unwrap();
                log.purge_up_to(position(1, next - 20))
            }
            2 if next > 3 && model.bounds().purged.is_none_or(|purged| purged.index + 3 < next) => {
                tried.truncate_from(next - 2).unwrap();
                log.truncate_from(next - 2)
            }
            _ => {
                let length = [10, 600, 3000][rng.random_range(0..3)];
                let entry = [stored(1, next, length)];
                tried.append(&entry).unwrap();
                log.append(&entry)
            }
        };
        match done {
            Ok(()) => model = tried,
            Err(_) => return [model, tried],
        }
    }
}

#[test]
fn the_recovered_state_survives_a_power_cut_after_any_failures_and_restarts() {
    for seed in 0..trials("VLTAVA_RAFT_RESYNC_TRIALS", 200) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut storage = memory();
        let mut log = open_in(&storage);
        let mut model = MemoryLog::default();
        for life in 0..8 {
            for at in [FaultPoint::Write, FaultPoint::SyncData] {
                let after = rng.random_range(0..16);
                let times = rng.random_range(0..4);
                let error = std::io::ErrorKind::Other;
                storage.inject(Fault { at, path: "wal/".into(), after, times, error });
            }
            let after = rng.random_range(0..30);
            let last = Fault {
                at: FaultPoint::SyncData,
                path: "wal/".into(),
                after,
                times: 1,
                error: std::io::ErrorKind::Other,
            };
            storage.inject(last);
            let legal = run_until_failure(&mut log, model, &mut rng);
            drop(log);
            if rng.random_bool(0.2) {
                // A start that may fail too, then a power cut.
                let _ = try_open(&storage);
                let mode = CrashMode::ALL[rng.random_range(1..4)];
                storage = storage.survivor(&mut rng, mode);
            }
            log = open_with_retries(&storage);
            let found = contents(&log);
            let Some(known) = legal.into_iter().find(|legal| contents(legal) == found) else {
                panic!("seed {seed}, life {life}: {:?}", found.0)
            };
            model = known;
            let survivor = storage.survivor(&mut StdRng::seed_from_u64(seed), CrashMode::LoseUnsynced);
            assert_eq!(contents(&open_in(&survivor)), found, "seed {seed}, life {life}");
            if rng.random_bool(0.3) {
                drop(log);
                storage = survivor;
                log = open_in(&storage);
            }
        }
    }
}
