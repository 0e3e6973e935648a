//! Keeps `prune` from deleting what a running `create` has uploaded or is about to reuse. Backups may be created at once.
//!
//! Each command writes an object, then lists those of the others: of two that begin together, at least one sees the other.
//! A lock that is not renewed is deleted by whoever finds it in the way, who then lists again. Its holder renews it under a
//! new name, and then checks that the old one is still there: so at least one of these two sees the other, too. Ages are
//! those of the store's clock. A holder that may not delete objects releases its lock by writing a marker instead.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_remote_log::ObjectInfo;
use vltava_remote_log::layout::BACKUP_LOCKS;

use crate::{BackupError, Job};

const RENEW_INTERVAL: Duration = Duration::from_secs(30);
/// Well above a renewal whose requests time out.
pub(crate) const EXPIRY: Duration = Duration::from_secs(300);
const WAIT_INTERVAL: Duration = Duration::from_secs(2);
/// Follows the prefix of a lock that is no longer held.
const RELEASED: &str = "released";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LockKind {
    Create,
    Prune,
}

pub(crate) struct Lock<'a> {
    job: &'a Job,
    kind: LockKind,
    /// Of all its names.
    prefix: String,
    renewed: tokio::sync::Mutex<Renewal>,
}

#[derive(Clone, Copy)]
struct Renewal {
    number: u64,
    /// By the wall clock, which goes on while the machine is suspended.
    began_ms: i64,
    /// By the store's clock.
    written_ms: i64,
}

impl LockKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Prune => "prune",
        }
    }
}

fn path(name: &str) -> String {
    format!("{BACKUP_LOCKS}/{name}")
}

impl<'a> Lock<'a> {
    /// Runs `work` with the lock. `create` waits for a `prune`; that one gives way to all others.
    pub async fn hold<T>(
        job: &'a Job,
        kind: LockKind,
        work: impl AsyncFnOnce(&Self) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let renewed = Renewal { number: 0, began_ms: 0, written_ms: 0 }.into();
        let lock = Self { job, kind, prefix: format!("{}-{:016x}-", kind.name(), job.random()), renewed };
        let keep = async {
            loop {
                tokio::time::sleep(RENEW_INTERVAL).await;
                if let Err(error) = lock.renew().await {
                    break error;
                }
            }
        };
        let locked = async {
            lock.acquire().await?;
            work(&lock).await
        };
        let result = tokio::select! {
            biased;
            result = locked => result,
            error = keep => Err(error),
            () = job.stopped() => Err(BackupError::Interrupted),
        };
        // A lock that stays only delays others, and an error would make finished work look failed.
        let _ = lock.release().await;
        result
    }

    async fn acquire(&self) -> Result<(), BackupError> {
        loop {
            let (now_ms, mut others) = self.renew().await?;
            others.retain(|it| !it.name.starts_with(&self.prefix));
            others.retain(|it| self.kind == LockKind::Prune || !it.name.starts_with(LockKind::Create.name()));
            let released = take_released(&mut others);
            if self.kind == LockKind::Prune {
                self.job.retry(async || self.job.store.delete(&released).await).await?;
            }
            let age = |it: &ObjectInfo| {
                Duration::from_millis(now_ms.saturating_sub(it.written_ms).max(0).cast_unsigned())
            };
            let Some(newest) = others.iter().min_by_key(|it| age(it)) else {
                self.job.progress().waiting_for = None;
                return Ok(());
            };
            let Some(left) = EXPIRY.checked_sub(age(newest)) else {
                let names: Vec<_> = others.iter().map(|it| path(&it.name)).collect();
                self.job.retry(async || self.job.store.delete(&names).await).await.map_err(|error| {
                    error.within("an expired lock cannot be deleted (`vltava backup prune` removes it)")
                })?;
                continue;
            };
            let other = if newest.name.starts_with(LockKind::Create.name()) {
                LockKind::Create
            } else {
                LockKind::Prune
            };
            let why = format!(
                "`vltava backup {}` is running in {}; if it was killed, its lock expires in {} s",
                other.name(),
                self.job.store.url(),
                left.as_secs()
            );
            if self.kind == LockKind::Prune {
                return Err(BackupError::Locked(why));
            }
            self.job.progress().waiting_for = Some(why);
            tokio::time::sleep(WAIT_INTERVAL).await;
        }
    }

    /// Returns the store's time, and all locks. Fails if another command has taken this one for expired.
    pub async fn renew(&self) -> Result<(i64, Vec<ObjectInfo>), BackupError> {
        let (job, mut renewed) = (self.job, self.renewed.lock().await);
        let [old, new] =
            [renewed.number, renewed.number + 1].map(|number| format!("{}{number}", self.prefix));
        let began_ms = job.now_ms();
        job.retry(async || job.store.put(&path(&new), "A backup command is at work.\n".into()).await).await?;
        let locks = job.retry(async || job.store.list(BACKUP_LOCKS).await).await?;
        let find = |name: &str| locks.iter().find(|it| it.name == name);
        let own = find(&new).filter(|_| renewed.number == 0 || find(&old).is_some());
        let lost = || {
            BackupError::Locked(
                "the backup lock expired while the command was paused: run it again".to_owned(),
            )
        };
        *renewed =
            Renewal { number: renewed.number + 1, began_ms, written_ms: own.ok_or_else(lost)?.written_ms };
        if renewed.number > 1 {
            // Creating backups needs no permission to delete. `release` deals with the names that remain.
            let _ = job.store.delete(&[path(&old)]).await;
        }
        Ok((renewed.written_ms, locks))
    }

    /// To be called before each step that needs the lock. Returns about the store's time.
    pub async fn confirm(&self) -> Result<i64, BackupError> {
        let renewed = *self.renewed.lock().await;
        let age = u64::try_from(self.job.now_ms() - renewed.began_ms).map(Duration::from_millis);
        match age.is_ok_and(|age| age < 2 * RENEW_INTERVAL) {
            true => Ok(renewed.written_ms),
            false => Ok(self.renew().await?.0),
        }
    }

    async fn release(&self) -> Result<(), BackupError> {
        let locks = self.job.store.list(BACKUP_LOCKS).await?;
        let own = locks.iter().filter(|it| it.name.starts_with(&self.prefix));
        if self.job.store.delete(&Vec::from_iter(own.map(|it| path(&it.name)))).await.is_err() {
            let marker = path(&format!("{}{RELEASED}", self.prefix));
            self.job.store.put(&marker, "The command has ended.\n".into()).await?;
        }
        Ok(())
    }
}

/// Removes the objects of released locks from the list, and returns their paths.
fn take_released(locks: &mut Vec<ObjectInfo>) -> Vec<String> {
    let prefixes: BTreeSet<_> =
        locks.iter().filter_map(|it| it.name.strip_suffix(RELEASED).map(str::to_owned)).collect();
    locks
        .extract_if(.., |it| prefixes.contains(it.name.trim_end_matches(|letter| letter != '-')))
        .map(|it| path(&it.name))
        .collect()
}
