//! Pruning a store that is only partly there, or whose requests arrive late.

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use prost::Message;
use vltava_proto::v1::Catalog;
use vltava_remote_log::Store;
use vltava_remote_log::catalog::Catalogs;
use vltava_remote_log::faulty_store::faulty_store;

use super::copying::{create, filled, keep, objects, segments};
use super::{job, memory_job, summary};
use crate::Job;
use crate::prune::{PruneOptions, PruneRule, prune};
use crate::verify::verify;

async fn three_full_backups() -> Job {
    let job = memory_job();
    let log = filled(8, false, 0);
    for _ in 0..3 {
        create(&job, &log, true).await.unwrap();
    }
    job
}

#[tokio::test(start_paused = true)]
async fn no_backup_is_harmed_whichever_object_has_not_been_copied_yet() {
    for name in objects(&three_full_backups().await.store, "backups").await {
        let job = three_full_backups().await;
        let content = job.store.get(&name, u64::MAX).await.unwrap();
        job.store.delete(std::slice::from_ref(&name)).await.unwrap();
        let before = objects(&job.store, "backups").await;
        if let Err(error) = prune(&job, &keep(3), PruneOptions::default()).await {
            assert!(error.to_string().contains("copying the store"), "{name}: {error}");
            assert_eq!(objects(&job.store, "backups").await, before, "{name}");
        }
        job.store.put(&name, content).await.unwrap();
        let verified = verify(&job, Vec::new()).await.unwrap();
        assert!(verified.iter().map(|it| it.problems.len()).eq([0, 0, 0]), "{name}: {verified:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_backup_does_not_displace_complete_ones() {
    let job = three_full_backups().await;
    let older = segments(&job.store).await;
    create(&job, &filled(8, false, 0), true).await.unwrap();
    let newest = segments(&job.store).await.into_iter().find(|name| !older.contains(name));
    job.store.delete(newest.as_slice()).await.unwrap();
    let refused = prune(&job, &keep(1), PruneOptions::default()).await.unwrap_err();
    assert!(refused.to_string().contains("are incomplete (4)"), "{refused}");
    prune(&job, &PruneRule::Delete([4].into()), PruneOptions::default()).await.unwrap();
    assert_eq!(segments(&job.store).await, older);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_was_pruned_without_markers_is_accepted() {
    let job = three_full_backups().await;
    prune(&job, &keep(2), PruneOptions::default()).await.unwrap();
    job.store.delete(&["backups/catalogs/pruned-1-1".to_owned()]).await.unwrap();
    assert_eq!(prune(&job, &keep(1), PruneOptions::default()).await.unwrap().deleted.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_that_arrives_after_prune_was_killed_hits_only_a_pruned_backup() {
    let mut late_deletions = 0;
    for seed in 0..100 {
        let memory = Arc::new(InMemory::new());
        let catalogs = Catalogs::of_backups(Store::in_memory(memory.clone()));
        for _ in 0..20 {
            catalogs.add(&summary(1, &[]), Default::default()).await.unwrap();
        }
        let faulty = job(faulty_store(memory, seed)).simulated(seed);
        let rule = keep(2);
        let first_failure = async {
            while faulty.progress().waiting_for.is_none() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            biased;
            _ = prune(&faulty, &rule, PruneOptions::default()) => {}
            () = first_failure => {}
        }
        let listed = catalogs.numbers().await.unwrap();
        tokio::time::sleep(Duration::from_secs(3_600)).await;
        let settled = catalogs.numbers().await.unwrap();
        assert!(settled.ends_with(&[19, 20]), "seed {seed}: {settled:?}");
        late_deletions += usize::from(settled != listed);
    }
    assert!(late_deletions > 0);
}

#[tokio::test(start_paused = true)]
async fn a_backup_without_schemas_or_passwords_displaces_only_its_like() {
    let full = Catalog {
        schemas: vec![Default::default()],
        users: vec!["admin".to_owned()],
        credentials: vec![Default::default()],
        ..Catalog::default()
    };
    for lesser in
        [Catalog { schemas: vec![], ..full.clone() }, Catalog { credentials: vec![], ..full.clone() }]
    {
        let job = memory_job();
        let catalogs = Catalogs::of_backups(job.store.clone());
        for catalog in [&lesser, &full, &full, &lesser, &lesser] {
            catalogs.add(&summary(1, &[]), catalog.encode_to_vec().into()).await.unwrap();
        }
        prune(&job, &keep(1), PruneOptions::default()).await.unwrap();
        assert_eq!(catalogs.numbers().await.unwrap(), [3, 5]);
    }
}
