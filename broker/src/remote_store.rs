//! The store of tiered topics, as all partitions of this broker share it: its caches, and the limits on background work.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;
use vltava_model::ClusterId;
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
    has_room: Arc<dyn Fn() -> bool + Send + Sync>,
    has_conditions: AtomicBool,
    catalog: Mutex<CatalogStatus>,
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
            upload_rate: RateLimiter::new(config.copy_bytes_per_second),
            has_room,
            has_conditions: AtomicBool::new(false),
            catalog: Mutex::default(),
            config,
        }
    }

    pub fn catalog_status(&self) -> MutexGuard<'_, CatalogStatus> {
        self.catalog.lock().unwrap_or_else(PoisonError::into_inner)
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
