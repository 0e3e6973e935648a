//! A cache of one response of the cluster: however many browsers are open, the cluster is asked once.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::Instant;
use vltava_model::locking::MutexExt;

/// The shortest time that a response stays valid.
const MIN_LIFETIME: Duration = Duration::from_secs(1);

/// A response stays valid for this many times as long as the request took: so a large cluster spends at most
/// a fifth of the time on them.
const LIFETIME_FACTOR: u32 = 4;

/// The newest response, and the one before while it is renewed.
#[derive(Debug)]
pub struct Cache<T> {
    state: Mutex<State<T>>,
    /// `None` lets it depend on how long the request took.
    lifetime: Option<Duration>,
}

#[derive(Debug)]
struct State<T> {
    current: Arc<OnceCell<Entry<T>>>,
    /// Used by [`Cache::latest`] until `current` has a response.
    previous: Option<Arc<T>>,
}

#[derive(Debug)]
struct Entry<T> {
    value: Arc<T>,
    expires_at: Instant,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self { state: Mutex::new(State { current: Arc::default(), previous: None }), lifetime: None }
    }
}

impl<T> Cache<T> {
    /// For a response that costs the cluster little, however long it takes.
    pub fn with_lifetime(lifetime: Duration) -> Self {
        Self { lifetime: Some(lifetime), ..Self::default() }
    }

    /// Returns the cached response, or runs `ask` if there is none that is still valid. Concurrent callers
    /// share one run. An error is not cached.
    pub async fn get<E>(&self, ask: impl Future<Output = Result<T, E>>) -> Result<Arc<T>, E> {
        let current = {
            let mut state = self.state();
            if let Some(old) = state.current.get().filter(|entry| entry.expires_at <= Instant::now()) {
                state.previous = Some(old.value.clone());
                state.current = Arc::default();
            }
            state.current.clone()
        };
        let request = || async {
            let begun_at = Instant::now();
            let value = Arc::new(ask.await?);
            let lifetime = self.lifetime.unwrap_or(MIN_LIFETIME.max(LIFETIME_FACTOR * begun_at.elapsed()));
            let expires_at = Instant::now() + lifetime;
            Ok::<_, E>(Entry { value, expires_at })
        };
        Ok(current.get_or_try_init(request).await?.value.clone())
    }

    /// The newest response, even if it has expired, without waiting.
    pub fn latest(&self) -> Option<Arc<T>> {
        let state = self.state();
        state.current.get().map(|entry| entry.value.clone()).or_else(|| state.previous.clone())
    }

    /// Makes the next caller ask anew, also while an earlier request still runs.
    pub fn expire(&self) {
        let mut state = self.state();
        if let Some(entry) = std::mem::take(&mut state.current).get() {
            state.previous = Some(entry.value.clone());
        }
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.locked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_response_is_shared_until_it_expires() {
        let cache = Cache::default();
        let ask = async |answer: u32, takes: u64| {
            let asking = cache.get(async {
                tokio::time::sleep(Duration::from_millis(takes)).await;
                Ok::<_, ()>(answer)
            });
            *asking.await.unwrap()
        };
        assert_eq!(cache.latest(), None);
        assert_eq!(tokio::join!(ask(1, 500), ask(2, 500)), (1, 1));
        tokio::time::sleep(Duration::from_millis(1900)).await;
        assert_eq!(ask(3, 0).await, 1, "it took half a second, so it holds for two");
        tokio::time::sleep(Duration::from_millis(200)).await;
        let (newer, meanwhile) = tokio::join!(ask(4, 500), async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            cache.latest()
        });
        assert_eq!((newer, meanwhile.as_deref()), (4, Some(&1)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_expired_response_is_asked_for_again() {
        let cache = Cache::default();
        assert_eq!(cache.get(async { Ok::<_, ()>(1) }).await.as_deref(), Ok(&1));
        cache.expire();
        assert_eq!(cache.latest().as_deref(), Some(&1));
        assert_eq!(cache.get(async { Ok::<_, ()>(2) }).await.as_deref(), Ok(&2));
    }

    #[tokio::test]
    async fn errors_are_not_cached() {
        let cache = Cache::default();
        assert_eq!(cache.get(async { Err::<u32, _>("no") }).await, Err("no"));
        assert_eq!(cache.get(async { Ok::<_, &str>(7) }).await.as_deref(), Ok(&7));
    }
}
