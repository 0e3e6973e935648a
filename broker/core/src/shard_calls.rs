//! Detects shards that wait for a hanging disk. Nobody can write to their partitions then, so other brokers
//! have to lead: the session with the controller ends until the shard continues.
//!
//! A sync that hangs stops only the journal, and its leaders step down by themselves; this is for calls that
//! a shard waits for. [`hang_detection`](vltava_storage::hang_detection) defines when a call hangs. Knows neither partitions
//! nor controllers.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use vltava_storage::hang_detection::{CallTimer, swap_timer};
use vltava_threads::lock;

/// The disk calls in progress on the shards' threads.
#[derive(Debug, Default)]
pub struct ShardCalls {
    watches: Mutex<Vec<Weak<CallTimer>>>,
}

impl ShardCalls {
    /// Registers the calling thread as a shard's, and returns its timer.
    pub fn attend(&self) -> Arc<CallTimer> {
        let timer = self.register();
        timer.track_current_thread();
        timer
    }

    /// Runs work that a shard waits for, on any thread. Each of its disk calls counts as one of the shard's.
    pub fn watch<R>(&self, work: impl FnOnce() -> R) -> R {
        let mut timer = Some(self.register());
        swap_timer(&mut timer);
        let result = work();
        swap_timer(&mut timer);
        result
    }

    fn register(&self) -> Arc<CallTimer> {
        let timer = Arc::new(CallTimer::default());
        let mut timers = lock(&self.watches);
        timers.retain(|timer| timer.strong_count() > 0);
        timers.push(Arc::downgrade(&timer));
        timer
    }

    /// The duration of the oldest call in progress.
    pub fn longest(&self) -> Option<Duration> {
        lock(&self.watches).iter().filter_map(|timer| timer.upgrade()?.current_call_duration()).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_wait_of_any_shard_counts() {
        let calls = Arc::new(ShardCalls::default());
        assert_eq!(calls.longest(), None);
        let (release, hangs) = std::sync::mpsc::channel::<()>();
        let (entered, has_entered) = std::sync::mpsc::channel();
        let of_thread = calls.clone();
        let shard = std::thread::spawn(move || {
            of_thread.watch(|| {
                vltava_storage::hang_detection::tracked(|| {
                    entered.send(()).unwrap();
                    let _ = hangs.recv();
                });
            });
        });
        has_entered.recv().unwrap();
        // Another shard, which is not blocked.
        calls.attend();
        assert!(calls.longest().is_some());
        drop(release);
        shard.join().unwrap();
        assert_eq!(calls.longest(), None);
    }
}
