//! Locks in a directory, whose clock the tests can turn.

use std::path::Path;
use std::time::{Duration, SystemTime};

use vltava_model::store_url::StoreUrl;
use vltava_remote_log::Store;

use super::job;
use crate::lock::{EXPIRY, Lock, LockKind};
use crate::{BackupError, Job};

fn open(dir: &Path) -> Job {
    job(Store::open(&StoreUrl::Directory(dir.into())).unwrap())
}

fn expire(dir: &Path) {
    for lock in std::fs::read_dir(dir.join("backups/locks")).unwrap() {
        let file = std::fs::File::open(lock.unwrap().path()).unwrap();
        file.set_modified(SystemTime::now() - EXPIRY - Duration::from_secs(1)).unwrap();
    }
}

async fn take(dir: &Path, kind: LockKind) -> Result<(), BackupError> {
    Lock::hold(&open(dir), kind, async |_| Ok(())).await
}

#[tokio::test]
async fn prune_gives_way_until_a_lock_expires_and_its_holder_then_stops() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let held = Lock::hold(&open(dir), LockKind::Create, async |lock| {
        take(dir, LockKind::Create).await.unwrap();
        assert!(
            take(dir, LockKind::Prune)
                .await
                .unwrap_err()
                .to_string()
                .contains("`vltava backup create` is running")
        );
        expire(dir);
        lock.renew().await.unwrap();
        assert!(take(dir, LockKind::Prune).await.is_err(), "it was renewed in time");
        expire(dir);
        take(dir, LockKind::Prune).await.unwrap();
        lock.renew().await
    })
    .await;
    assert!(held.unwrap_err().to_string().contains("lock expired"));
    assert_eq!(open(dir).store.list("").await.unwrap(), []);
}

#[tokio::test]
async fn create_waits_for_prune() {
    let dir = tempfile::tempdir().unwrap();
    let (pruning, creating) = (open(dir.path()), open(dir.path()));
    let mut create = std::pin::pin!(Lock::hold(&creating, LockKind::Create, async |_| Ok(())));
    let waits = async {
        while creating.progress().waiting_for.is_none() {
            tokio::task::yield_now().await;
        }
    };
    let prune = Lock::hold(&pruning, LockKind::Prune, async |_| {
        tokio::select! {
            _ = &mut create => panic!("both have the lock"),
            () = waits => Ok(()),
        }
    });
    prune.await.unwrap();
    create.await.unwrap();
}

#[tokio::test]
async fn prune_removes_a_lock_that_its_holder_could_only_mark_as_released() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).store;
    store.put("backups/locks/create-07-1", "".into()).await.unwrap();
    store.put("backups/locks/create-08-released", "".into()).await.unwrap();
    assert!(take(dir.path(), LockKind::Prune).await.is_err());
    store.put("backups/locks/create-07-released", "".into()).await.unwrap();
    take(dir.path(), LockKind::Prune).await.unwrap();
    assert_eq!(store.list("").await.unwrap(), []);
}
