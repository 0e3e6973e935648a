//! Tiered storage in a run: the store that all brokers share, and the configs of the topics that use it.

use std::num::NonZeroU64;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use rand::RngExt;
use vltava_broker_core::options::TieringOptions;
use vltava_model::store_url::StoreUrl;
use vltava_node::config::TieringConfig;
use vltava_remote_log::faulty_store::{StoreView, switchable_store};
use vltava_remote_log::{RequestKind, Store};

use crate::clock::Millis;
use crate::random::{self, Random};
use crate::store_swaps::StoreSwaps;

/// Unset in a run without tiered storage.
static STORE: OnceLock<Store> = OnceLock::new();
static SWAPS: OnceLock<Mutex<StoreSwaps>> = OnceLock::new();

/// Before any broker starts.
pub fn enable(seed: u64) {
    let swaps = StoreSwaps::new(seed);
    STORE.get_or_init(|| {
        switchable_store(swaps.objects.clone(), random::stream(seed, "store").random(), swaps.switch.clone())
    });
    SWAPS.get_or_init(|| Mutex::new(swaps));
}

fn swaps() -> Option<MutexGuard<'static, StoreSwaps>> {
    Some(SWAPS.get()?.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Begins or ends a swap of the store when one is due.
pub fn tick() {
    if let Some((store, mut swaps)) = STORE.get().zip(swaps()) {
        swaps.tick(store.counts(RequestKind::Put).bytes);
    }
}

/// Brings the real store back. Its requests keep failing now and then.
pub fn end_swaps() {
    if let Some(swaps) = swaps() {
        swaps.switch.set(StoreView::Current);
    }
}

pub fn broker_options() -> Option<TieringOptions> {
    let config = TieringConfig {
        url: StoreUrl::Directory("/simulated".into()),
        task_interval: Duration::from_millis(500),
        check_interval: Duration::from_secs(5),
        copy_bytes_per_second: NonZeroU64::MAX,
        fetch_wait: Duration::from_millis(500),
        cache_bytes: 0,
        // So little that readers keep asking the store.
        memory_bytes: 256 << 10,
        catalog_interval: Duration::from_secs(5),
        catalog_has_passwords: false,
    };
    Some(TieringOptions { store: STORE.get()?.clone(), config })
}

/// None in a run without tiered storage, which then draws nothing.
pub fn draw_configs(random: &mut Random) -> Vec<(&'static str, String)> {
    if STORE.get().is_none() {
        return Vec::new();
    }
    let (name, value) =
        [("local.retention.ms", 500), ("local.retention.ms", 3_000), ("local.retention.bytes", 20_000)]
            [random.random_range(0..3)];
    vec![("remote.storage.enable", "true".to_owned()), (name, value.to_string())]
}

/// About how long it takes to read all that was uploaded. The store never heals, so that most remote reads meet its faults:
/// reading takes as many requests as writing did, and each some 200 ms with its stalls and retries. In a run with
/// few requests, a single stall of up to 20 s exceeds that.
pub fn read_time() -> Millis {
    STORE.get().map_or(0, |store| 20_000 + store.counts(RequestKind::Put).requests * 200)
}

pub fn summary() -> Option<String> {
    let [got, put] =
        [RequestKind::Get, RequestKind::Put].map(|kind| STORE.get().map(|store| store.counts(kind)));
    let (got, put) = got.zip(put)?;
    Some(format!(
        "{} bytes went to the store and {} came from it, in {} requests, of which {} failed; it was swapped {} times",
        put.bytes,
        got.bytes,
        put.requests + got.requests,
        put.errors + got.errors,
        swaps()?.count
    ))
}
