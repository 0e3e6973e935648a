//! What all parts of one command share: the store, retries, the rate limit, progress, interruption, time and
//! randomness.

use std::num::NonZeroU64;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_model::Backoff;
use vltava_model::locking::MutexExt;
use vltava_remote_log::Store;

use crate::BackupError;

/// Each has up to 24 MiB in memory.
pub(crate) const PARTITIONS_AT_ONCE: usize = 8;
pub(crate) const REQUESTS_AT_ONCE: usize = 32;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// How long an interrupted command may take to save its progress.
const INTERRUPT_GRACE: Duration = Duration::from_secs(20);

pub struct Job {
    pub(crate) store: Store,
    /// For so long a step is tried again.
    pub(crate) retry_timeout: Duration,
    bytes_per_second: Option<NonZeroU64>,
    /// When the bytes so far are paid for at that rate.
    busy_until: Mutex<Instant>,
    progress: Mutex<Progress>,
    is_interrupted: watch::Sender<bool>,
    /// Each receiver stands for a step that an interruption waits for.
    deferrals: watch::Sender<()>,
    /// In milliseconds since 1970.
    clock: Box<dyn Fn() -> i64 + Send + Sync>,
    rng: Mutex<StdRng>,
}

#[derive(Clone, Default, Debug)]
pub struct Progress {
    pub partitions_done: u64,
    pub partitions: u64,
    /// Of records.
    pub bytes_done: u64,
    /// Of the segments that `create` has completed. A retried upload counts once.
    pub bytes_saved: u64,
    /// If it is known.
    pub bytes: Option<u64>,
    /// Why the last step that had to wait did so, until a step succeeds.
    pub waiting_for: Option<String>,
}

impl Job {
    pub fn new(store: Store, retry_timeout: Duration, bytes_per_second: Option<NonZeroU64>) -> Self {
        Self {
            store,
            retry_timeout,
            bytes_per_second,
            busy_until: Mutex::new(Instant::now()),
            progress: Mutex::default(),
            is_interrupted: watch::Sender::new(false),
            deferrals: watch::Sender::new(()),
            clock: Box::new(now_ms),
            rng: Mutex::new(StdRng::from_seed(rand::random())),
        }
    }

    /// Takes its time from the runtime's clock and its randomness from the seed.
    #[cfg(test)]
    pub(crate) fn simulated(self, seed: u64) -> Self {
        let began_at = Instant::now();
        let clock = Box::new(move || began_at.elapsed().as_millis() as i64);
        Self { clock, rng: Mutex::new(StdRng::seed_from_u64(seed)), ..self }
    }

    pub(crate) fn now_ms(&self) -> i64 {
        (self.clock)()
    }

    pub(crate) fn random(&self) -> u64 {
        self.rng().random()
    }

    fn rng(&self) -> MutexGuard<'_, StdRng> {
        self.rng.locked()
    }

    /// Makes a command that holds a lock save its progress, release the lock and fail with
    /// [`BackupError::Interrupted`].
    pub fn interrupt(&self) {
        self.is_interrupted.send_replace(true);
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        *self.is_interrupted.borrow()
    }

    async fn interrupted(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.is_interrupted.subscribe().wait_for(|is_set| *is_set).await;
    }

    /// Delays an interruption until the guard is dropped. Never returns once the command is interrupted.
    pub(crate) async fn defer_interrupt(&self) -> watch::Receiver<()> {
        if self.is_interrupted() {
            std::future::pending::<()>().await;
        }
        self.deferrals.subscribe()
    }

    /// Returns when the command is interrupted and its work can be dropped.
    pub(crate) async fn stopped(&self) {
        self.interrupted().await;
        // The next run repeats a step that does not finish in time.
        let _ = tokio::time::timeout(INTERRUPT_GRACE, self.deferrals.closed()).await;
    }

    pub fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.locked()
    }

    /// The bytes of segments that the store has confirmed.
    pub fn uploaded_bytes(&self) -> u64 {
        self.store.uploaded_bytes()
    }

    /// Counts bytes of records, and waits as long as the rate limit says.
    pub(crate) async fn transferred(&self, bytes: usize) {
        self.progress().bytes_done += bytes as u64;
        let Some(rate) = self.bytes_per_second else { return };
        let resume_at = {
            let mut busy_until = self.busy_until.locked();
            *busy_until =
                (*busy_until).max(Instant::now()) + Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
            *busy_until
        };
        tokio::select! {
            () = tokio::time::sleep_until(resume_at) => {}
            () = self.interrupted() => {}
        }
    }

    /// Repeats a step while its error may pass.
    pub(crate) async fn retry<T, E: Into<BackupError>>(
        &self,
        mut step: impl AsyncFnMut() -> Result<T, E>,
    ) -> Result<T, BackupError> {
        let mut first_failure = None;
        let mut backoff = BACKOFF;
        loop {
            let error = match step().await.map_err(Into::into) {
                Err(error) if error.may_pass() => error,
                result => {
                    if first_failure.is_some() {
                        self.progress().waiting_for = None;
                    }
                    return result;
                }
            };
            let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
            if waited >= self.retry_timeout {
                return Err(BackupError::GaveUp { seconds: waited.as_secs(), last: error.into() });
            }
            self.progress().waiting_for = Some(error.to_string());
            let pause = backoff.next_delay_with_jitter(self.rng().random());
            tokio::time::sleep(pause.min(self.retry_timeout - waited)).await;
        }
    }
}

/// Works on some items at once, and stops at the first error. The results are in the order of the items.
pub(crate) async fn try_each<I, T>(
    items: impl IntoIterator<Item = I>,
    at_once: usize,
    work: impl AsyncFn(I) -> Result<T, BackupError>,
) -> Result<Vec<T>, BackupError> {
    let work = &work;
    let numbered = items
        .into_iter()
        .enumerate()
        .map(async |(place, item)| Ok::<_, BackupError>((place, work(item).await?)));
    // Unordered, so that one large partition holds up no others.
    let mut results: Vec<_> =
        futures_util::stream::iter(numbered).buffer_unordered(at_once).try_collect().await?;
    results.sort_unstable_by_key(|(place, _)| *place);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}

pub(crate) fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64)
}
