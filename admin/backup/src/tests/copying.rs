//! Backups are created, interrupted, pruned, damaged and restored.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::memory::InMemory;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use vltava_proto::v1::{Catalog, CatalogPartition, CatalogTopic};
use vltava_remote_log::catalog::CatalogSummary;
use vltava_remote_log::faulty_store::faulty_store;
use vltava_remote_log::layout::{BACKUP_LOCKS, BACKUP_TOPICS};
use vltava_remote_log::{RemoteReader, Store};

use super::model::{Partition, Records, Restored, state};
use super::{job, memory_job, summary};
use crate::backup::{Backup, BackupId, list, partition_of};
use crate::create::partition::PartitionCopy;
use crate::create::save;
use crate::lock::{Lock, LockKind};
use crate::prune::{PruneOptions, PruneRule, prune};
use crate::restore::records::StoredLog;
use crate::verify::verify;
use crate::{BackupError, Job};

pub fn filled(seed: u64, is_compacted: bool, start: u64) -> RefCell<Partition> {
    let mut log = Partition::new(StdRng::seed_from_u64(seed), is_compacted, start);
    (0..30).for_each(|_| log.append());
    log.into()
}

/// Returns the backup, and how many bytes it has read.
pub async fn create(
    job: &Job,
    log: &RefCell<Partition>,
    is_full: bool,
) -> Result<(BackupId, u64), BackupError> {
    let (is_cleaned, before) = (log.borrow().is_compacted, job.progress().bytes_done);
    let mut topic = CatalogTopic {
        name: "t".to_owned(),
        topic_id: vec![7; 16].into(),
        is_cleaned,
        ..CatalogTopic::default()
    };
    let number = Lock::hold(job, LockKind::Create, async |lock| {
        let summary = CatalogSummary { created_ms: job.now_ms(), ..summary(1, &[]) };
        let copy = PartitionCopy { job, source: log, topic: &topic, partition: partition_of(&topic, 0) };
        let copied = copy.run(copy.bounds().await?.end, is_full).await?;
        topic.partitions.push(CatalogPartition { manifest: copied.manifest, ..CatalogPartition::default() });
        save(job, lock, &summary, &Catalog { topics: vec![topic.clone()], ..Catalog::default() }).await
    });
    Ok((BackupId::Number(number.await?), job.progress().bytes_done - before))
}

async fn restore(
    job: &Job,
    id: BackupId,
    until_ms: Option<i64>,
    into: &RefCell<Restored>,
) -> Result<(), BackupError> {
    let (backup, reader) =
        (Backup::open(job, id).await?, RemoteReader::new(job.store.clone(), 1 << 20, None));
    let log = StoredLog::open((job, &reader), backup.log(job, &backup.catalog.topics[0], 0).await?, until_ms)
        .await?;
    log.import((job, &reader), into).await
}

async fn restored(job: &Job, id: BackupId) -> Result<Restored, BackupError> {
    let into = RefCell::default();
    restore(job, id, None, &into).await.map(|()| into.into_inner())
}

pub async fn objects(store: &Store, folder: &str) -> Vec<String> {
    let mut names: Vec<_> =
        store.list(folder).await.unwrap().iter().map(|it| format!("{folder}/{}", it.name)).collect();
    names.sort();
    names
}

pub async fn segments(store: &Store) -> Vec<String> {
    objects(store, BACKUP_TOPICS).await.into_iter().filter(|name| name.ends_with(".segment")).collect()
}

pub fn keep(count: usize) -> PruneRule {
    PruneRule::KeepNewest(NonZeroUsize::new(count).unwrap())
}

/// What a backup has to give back.
struct Expected {
    committed: Records,
    /// The log's end when it began, and its start when it was done.
    least_end: u64,
    greatest_start: u64,
}

/// Returns a fingerprint of the run: its duration, and the objects that it left.
async fn simulate(seed: u64) -> (i64, Vec<String>) {
    let (memory, mut rng) = (Arc::new(InMemory::new()), StdRng::seed_from_u64(seed));
    let (sound, faulty) = (Store::in_memory(memory.clone()), job(faulty_store(memory, seed)).simulated(seed));
    let log = filled(seed, seed.is_multiple_of(2), [0, 17, 5 << 31][seed as usize % 3]);
    log.borrow_mut().is_busy = true;
    let mut backups = BTreeMap::new();
    for _ in 0..12 {
        {
            let log = &mut *log.borrow_mut();
            if rng.random_ratio(1, 4) {
                log.diverge(rng.random());
            }
            (0..rng.random_range(0..15)).for_each(|_| log.append());
            if rng.random_ratio(1, 3) {
                log.clean(true);
            }
        }
        // As if those of killed commands had expired.
        sound.delete_folder(BACKUP_LOCKS).await.unwrap();
        let killed_after = if rng.random_ratio(1, 3) {
            Duration::from_millis(rng.random_range(0..600))
        } else {
            Duration::from_secs(1_000)
        };
        let least_end = log.borrow().end;
        if rng.random_ratio(1, 4) {
            let pruned =
                tokio::time::timeout(killed_after, prune(&faulty, &keep(2), PruneOptions::default())).await;
            // A request for a lock may arrive late.
            assert!(
                !matches!(&pruned, Ok(Err(error)) if !matches!(error.root(), BackupError::Locked(_) | BackupError::NotFound(_)) && !error.to_string().contains("but no catalog") && !error.root().may_pass()),
                "{pruned:?}"
            );
        } else if let Ok(created) =
            tokio::time::timeout(killed_after, create(&faulty, &log, rng.random_ratio(1, 8))).await
        {
            let log = log.borrow();
            backups.insert(
                created.unwrap().0,
                Expected { committed: log.committed.clone(), least_end, greatest_start: log.start },
            );
        }
    }
    // A deletion by a prune that was killed or failed may still be in flight, and would remove a listed backup.
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    let sound = job(sound);
    let listed: Vec<_> = list(&sound).await.unwrap().iter().map(|it| it.id).collect();
    assert!(backups.keys().next_back().is_none_or(|newest| listed.contains(newest)));
    for (id, expected) in backups.iter().filter(|(id, _)| listed.contains(id)) {
        let into = RefCell::default();
        while !matches!(
            tokio::time::timeout(
                Duration::from_millis(rng.random_range(0..2_000)),
                restore(&faulty, *id, None, &into)
            )
            .await,
            Ok(Ok(()))
        ) {
            assert_eq!(verify(&sound, vec![*id]).await.unwrap()[0].problems, [""; 0]);
        }
        let Restored { records, start, end, .. } = into.into_inner();
        assert!(
            start <= expected.greatest_start && end >= expected.least_end,
            "backup {id} has {start}..{end}"
        );
        if log.borrow().is_compacted {
            assert_eq!(state(records.iter()), state(expected.committed.range(..end)), "backup {id}");
        } else {
            assert!(records.iter().eq(expected.committed.range(start..end)), "backup {id}");
        }
    }
    (faulty.now_ms(), objects(&sound.store, "backups").await)
}

fn run_simulation(seed: u64) -> (i64, Vec<String>) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.block_on(simulate(seed))))
        .unwrap_or_else(|_| panic!("replay with VLTAVA_SEED={seed} and --ignored"))
}

#[test]
fn a_seed_determines_the_whole_simulation() {
    for seed in 0..10 {
        assert_eq!(run_simulation(seed), run_simulation(seed), "seed {seed}");
    }
}

#[test]
fn a_few_seeds_pass() {
    for seed in 0..10 {
        run_simulation(seed);
    }
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn every_backup_that_is_listed_gives_back_one_state_of_the_log() {
    let seeds =
        std::env::var("VLTAVA_SEED").map_or(0..120, |seed| seed.parse().map(|seed| seed..seed + 1).unwrap());
    for seed in seeds {
        run_simulation(seed);
    }
}

#[tokio::test(start_paused = true)]
async fn only_what_is_new_is_copied_and_only_what_nobody_needs_is_pruned() {
    let (job, log) = (memory_job(), filled(1, false, 0));
    let (first, all) = create(&job, &log, false).await.unwrap();
    assert_eq!(create(&job, &log, false).await.unwrap().1, 0);
    log.borrow_mut().append();
    let (third, added) = create(&job, &log, false).await.unwrap();
    assert!(0 < added && added < all / 10);
    let shared = segments(&job.store).await;

    log.borrow_mut().start = 50;
    let (newest, copied) = create(&job, &log, false).await.unwrap();
    assert_eq!((copied, restored(&job, first).await.unwrap().start), (0, 0));
    let planned =
        prune(&job, &keep(1), PruneOptions { is_dry_run: true, deletes_orphans: false }).await.unwrap();
    assert_eq!((planned.deleted.len(), &segments(&job.store).await), (3, &shared));
    let pruned = prune(&job, &keep(1), PruneOptions::default()).await.unwrap();
    assert_eq!((pruned.freed_bytes, &pruned.kept[..]), (planned.freed_bytes, &[newest][..]));
    let left = segments(&job.store).await;
    assert!(left.len() < shared.len() && shared.ends_with(&left));
    assert!(matches!(restored(&job, third).await, Err(BackupError::NotFound(_))));
    assert!(restored(&job, newest).await.unwrap().records.iter().eq(log.borrow().committed.range(50..)));

    prune(&job, &PruneRule::Delete([4].into()), PruneOptions::default()).await.unwrap();
    assert_eq!(objects(&job.store, "backups").await, ["backups/catalogs/pruned-1-4"]);
    assert_eq!(create(&job, &log, false).await.unwrap().0, BackupId::Number(5), "numbers are not reused");
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_was_killed_is_continued_even_after_a_prune() {
    let (job, log) = (memory_job(), filled(2, false, 0));
    let all = create(&memory_job(), &log, false).await.unwrap().1;
    let two_segments = async {
        while segments(&job.store).await.len() < 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        _ = create(&job, &log, false) => panic!("it has ended"),
        () = two_segments => job.store.delete_folder(BACKUP_LOCKS).await.unwrap(),
    }
    assert!(matches!(prune(&job, &keep(1), PruneOptions::default()).await, Err(BackupError::Incomplete(_))));
    assert!(create(&job, &log, false).await.unwrap().1 <= all - 2_000);
}

#[tokio::test(start_paused = true)]
async fn backups_of_a_compacted_log_do_not_grow_without_end() {
    let (job, log) = (memory_job(), filled(3, true, 0));
    let mut sizes = Vec::new();
    for _ in 0..60 {
        // The cleaner is always behind the last backup, so each could continue it.
        log.borrow_mut().clean(true);
        (0..3).for_each(|_| log.borrow_mut().append());
        let (id, _) = create(&job, &log, false).await.unwrap();
        sizes.push(verify(&job, vec![id]).await.unwrap()[0].bytes);
    }
    assert!(!sizes.is_sorted(), "{sizes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_restore_ends_before_the_first_later_record() {
    let (job, log) = (memory_job(), filled(4, false, 0));
    let (id, _) = create(&job, &log, false).await.unwrap();
    let committed = log.borrow().committed.clone();
    // The timestamp of a record is its offset.
    for until in -1..80 {
        let into = RefCell::default();
        restore(&job, id, Some(until), &into).await.unwrap();
        assert!(into.borrow().records.iter().eq(committed.range(..(until + 1) as u64)), "{until}");
    }
}

#[tokio::test(start_paused = true)]
async fn damage_is_named_and_never_restored() {
    let (job, log) = (memory_job(), filled(5, false, 0));
    let (id, _) = create(&job, &log, false).await.unwrap();
    prune(&job, &keep(1), PruneOptions::default()).await.unwrap();
    let mut rng = StdRng::seed_from_u64(5);
    for name in objects(&job.store, "backups").await {
        let whole = job.store.get(&name, u64::MAX).await.unwrap();
        for round in 0..40 {
            let (mut damaged, at) = (whole.to_vec(), rng.random_range(0..whole.len()));
            match round {
                0..5 => damaged.truncate(at),
                _ => damaged[at] ^= 1 << rng.random_range(0..8),
            }
            job.store.put(&name, damaged.into()).await.unwrap();
            let problems = verify(&job, Vec::new()).await.unwrap().remove(0).problems;
            assert!(
                problems.len() == 1 && problems[0].contains(&name),
                "{name}, round {round}: {problems:?}"
            );
            assert!(
                restored(&job, id).await.is_err_and(|error| error.to_string().contains(&name)),
                "{name}, round {round}"
            );
        }
        job.store.put(&name, whole).await.unwrap();
    }

    // The next backup does not build on what is missing or cut off.
    let first = segments(&job.store).await.remove(0);
    job.store.put(&first, Bytes::new()).await.unwrap();
    let (next, _) = create(&job, &log, false).await.unwrap();
    assert_eq!(restored(&job, next).await.unwrap().records, log.borrow().committed);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_pruned_while_a_kept_backup_is_unreadable() {
    let (job, log) = (memory_job(), filled(6, false, 0));
    for _ in 0..3 {
        create(&job, &log, true).await.unwrap();
    }
    job.store.put(&objects(&job.store, "backups/catalogs").await[1], "damaged".into()).await.unwrap();
    let before = objects(&job.store, "backups").await;
    assert!(
        prune(&job, &keep(1), PruneOptions::default()).await.unwrap_err().to_string().contains("--backup 2")
    );
    assert_eq!(objects(&job.store, "backups").await, before);
    prune(&job, &PruneRule::Delete([2].into()), PruneOptions::default()).await.unwrap();
    assert!(verify(&job, Vec::new()).await.unwrap().iter().map(|it| it.problems.len()).eq([0, 0]));
}

#[tokio::test(start_paused = true)]
async fn an_unclean_election_during_a_copy_does_not_mix_histories() {
    let job = memory_job();
    let log = filled(7, false, 0);
    let election = async {
        while job.progress().bytes_done < 2_000 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let mut log = log.borrow_mut();
        (0..10).for_each(|_| log.diverge(true));
        (0..40).for_each(|_| log.append());
    };
    let (created, ()) = tokio::join!(create(&job, &log, false), election);
    let copy = restored(&job, created.unwrap().0).await.unwrap();
    assert!(copy.records.iter().eq(log.borrow().committed.range(..copy.end)));
}
