//! Keeps `prune` from deleting what a running `create` has uploaded or is about to reuse. Backups may be created at once.
//!
//! Each command writes an object, then lists those of the others: of two that begin together, at least one sees the other.
//! A lock that is not renewed is deleted by whoever finds it in the way, who then lists again. Its holder renews it under a
//! new name, and then checks that the old one is still there: so at least one of these two sees the other, too. Ages are
//! those of the store's clock.

use std::time::{Duration, SystemTime};

use vltava_remote_log::ObjectInfo;
use vltava_remote_log::layout::BACKUP_LOCKS;

use crate::{BackupError, Job};

const RENEW_INTERVAL: Duration = Duration::from_secs(30);
/// Well above a renewal whose requests time out.
pub(crate) const EXPIRY: Duration = Duration::from_secs(300);
const WAIT_INTERVAL: Duration = Duration::from_secs(2);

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
    began_at: SystemTime,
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
        let renewed = Renewal { number: 0, began_at: SystemTime::UNIX_EPOCH, written_ms: 0 }.into();
        let lock =
            Self { job, kind, prefix: format!("{}-{:016x}-", kind.name(), rand::random::<u64>()), renewed };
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
            let age = |it: &ObjectInfo| {
                Duration::from_millis(now_ms.saturating_sub(it.written_ms).max(0).cast_unsigned())
            };
            let Some(newest) = others.iter().min_by_key(|it| age(it)) else {
                self.job.progress().waiting_for = None;
                return Ok(());
            };
            let Some(left) = EXPIRY.checked_sub(age(newest)) else {
                let names: Vec<_> = others.iter().map(|it| path(&it.name)).collect();
                self.job.retry(async || self.job.store.delete(&names).await).await?;
                continue;
            };
            let other = if newest.name.starts_with(LockKind::Create.name()) {
                LockKind::Create
            } else {
                LockKind::Prune
            };
            let why = format!(
                "`vltava backup {}` is at work in {}; if it was killed, its lock expires in {} s",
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
        let began_at = SystemTime::now();
        job.retry(async || job.store.put(&path(&new), "A backup command is at work.\n".into()).await).await?;
        let locks = job.retry(async || job.store.list(BACKUP_LOCKS).await).await?;
        let find = |name: &str| locks.iter().find(|it| it.name == name);
        let own = find(&new).filter(|_| renewed.number == 0 || find(&old).is_some());
        let lost = || {
            BackupError::Locked(
                "the command has stood still for minutes, and lost its lock: run it again".to_owned(),
            )
        };
        *renewed =
            Renewal { number: renewed.number + 1, began_at, written_ms: own.ok_or_else(lost)?.written_ms };
        if renewed.number > 1 {
            job.retry(async || job.store.delete(&[path(&old)]).await).await?;
        }
        Ok((renewed.written_ms, locks))
    }

    /// To be called before each step that needs the lock. Returns about the store's time.
    pub async fn confirm(&self) -> Result<i64, BackupError> {
        let renewed = *self.renewed.lock().await;
        match renewed.began_at.elapsed().is_ok_and(|age| age < 2 * RENEW_INTERVAL) {
            true => Ok(renewed.written_ms),
            false => Ok(self.renew().await?.0),
        }
    }

    async fn release(&self) -> Result<(), BackupError> {
        let locks = self.job.store.list(BACKUP_LOCKS).await?;
        let own = locks.iter().filter(|it| it.name.starts_with(&self.prefix));
        Ok(self.job.store.delete(&own.map(|it| path(&it.name)).collect::<Vec<_>>()).await?)
    }
}
