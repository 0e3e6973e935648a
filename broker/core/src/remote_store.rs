//! The store of tiered topics, as all partitions of this broker share it: its caches, and the limits on background work.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;
use vltava_model::locking::MutexExt;
use vltava_model::tier::TierProgress;
use vltava_model::{ClusterId, StoreId, TopicPartition};
use vltava_node::config::TieringConfig;
use vltava_remote_log::{DiskCacheOptions, RemoteReader, Store, StoreError, layout};

use crate::directories::Directories;
use crate::options::{BrokerOptions, TieringOptions};
use crate::rate_limiter::RateLimiter;

/// In the first log directory.
const CACHE_FOLDER: &str = "remote-cache";
/// The cache leaves so much to the logs, beyond `log.dir.free.bytes.min`.
const CACHE_HEADROOM_BYTES: u64 = 256 << 20;
const UPLOADS_AT_ONCE: usize = 4;
const MANIFESTS_AT_ONCE: usize = 16;
/// For so long a failed job keeps its place: a store that fails gets a few requests a second, however many partitions wait.
const FAILURE_PAUSE: Duration = Duration::from_secs(4);

pub struct RemoteStore {
    pub store: Store,
    pub reader: RemoteReader,
    pub config: TieringConfig,
    pub uploads: JobLimit,
    pub manifests: JobLimit,
    pub upload_rate: RateLimiter,
    /// `None` until the store's identity was checked once.
    pub identity: watch::Sender<Option<IdentityVerdict>>,
    /// Asks for a check of the identity before the next one is due.
    pub recheck_identity: Notify,
    /// The last partition in which this broker found changes from another copy of the cluster.
    pub diverged: watch::Sender<Option<DivergedPartition>>,
    /// Counts the partitions that were found to mismatch. Each makes all leaders check their manifests.
    pub mismatches: AtomicU64,
    /// One comparison for an operator runs at a time, since each lists every segment.
    pub surveys: Semaphore,
    has_room: Arc<dyn Fn() -> bool + Send + Sync>,
    has_conditions: AtomicBool,
    catalog: Mutex<CatalogStatus>,
}

/// What the cluster's metadata say about the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExpectedStore {
    /// No broker has recorded a store yet.
    Unclaimed,
    Recorded(StoreId),
}

/// The result of the last check of the store's identity.
#[derive(Clone, Debug)]
pub struct IdentityVerdict {
    /// The verdict is void once the metadata expect something else.
    pub expected: ExpectedStore,
    /// Why the store is not accepted, with the remedy.
    pub error: Option<String>,
    /// Since when the store has been accepted, or not accepted.
    pub since: Instant,
}

/// Evidence that another copy of the cluster uses the store. It holds until the metadata below change.
#[derive(Clone, Copy, Debug)]
pub struct DivergedPartition {
    pub partition: TopicPartition,
    pub store: StoreId,
    pub recorded: TierProgress,
}

/// Empty unless this broker is the one that keeps the cluster's catalog.
#[derive(Clone, Default)]
pub struct CatalogStatus {
    /// When the store last had the cluster's state, or since when this broker has tried.
    pub current_at: Option<Instant>,
    /// Why the last attempt has failed.
    pub error: Option<String>,
}

/// How many jobs of one kind use the store at once.
pub struct JobLimit(Arc<Semaphore>);

impl JobLimit {
    pub async fn run<T, E>(&self, job: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let permit = self.0.clone().acquire_owned().await;
        let result = job.await;
        if result.is_err() {
            tokio::spawn(async move {
                tokio::time::sleep(FAILURE_PAUSE).await;
                drop(permit);
            });
        }
        result
    }
}

impl RemoteStore {
    pub fn new(
        TieringOptions { store, config }: TieringOptions,
        options: &BrokerOptions,
        directories: Arc<Directories>,
    ) -> Self {
        let (dir, needed) =
            (options.log_dirs[0].clone(), options.min_free_bytes.saturating_add(CACHE_HEADROOM_BYTES));
        let cache_dir = dir.join(CACHE_FOLDER);
        let has_room = Arc::new(move || {
            directories.usage().iter().any(|(_, it)| it.path == dir && !it.has_failed && it.free >= needed)
        });
        let cache = DiskCacheOptions {
            storage: options.files.storage(),
            dir: cache_dir,
            bytes_max: config.cache_bytes,
            has_room: has_room.clone(),
        };
        Self {
            reader: RemoteReader::new(store.clone(), config.memory_bytes, Some(cache)),
            store,
            uploads: JobLimit(Arc::new(Semaphore::new(UPLOADS_AT_ONCE))),
            manifests: JobLimit(Arc::new(Semaphore::new(MANIFESTS_AT_ONCE))),
            upload_rate: RateLimiter::default(),
            identity: watch::Sender::default(),
            recheck_identity: Notify::new(),
            diverged: watch::Sender::default(),
            mismatches: AtomicU64::new(0),
            surveys: Semaphore::new(1),
            has_room,
            has_conditions: AtomicBool::new(false),
            catalog: Mutex::default(),
            config,
        }
    }

    pub fn catalog_status(&self) -> MutexGuard<'_, CatalogStatus> {
        self.catalog.locked()
    }

    /// Has to pass before anything is uploaded or deleted. It asks the store until it has passed once.
    pub async fn check_conditions(&self, cluster: ClusterId) -> Result<(), StoreError> {
        if !self.has_conditions.load(Ordering::Relaxed) {
            self.store.check_conditions(&layout::conditions_check(cluster)).await?;
            self.has_conditions.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Empties the cache if the logs are about to need its space.
    pub async fn yield_disk_space(&self) {
        let has_room = self.has_room.clone();
        if self.reader.cached_bytes() > 0
            && vltava_threads::offload(move || has_room()).await.is_ok_and(|has| !has)
        {
            self.reader.clear_disk().await;
        }
    }
}
