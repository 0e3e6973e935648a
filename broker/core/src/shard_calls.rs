//! Detects shards that wait for a hanging disk. Nobody can write to their partitions then, so other brokers
//! have to lead: the session with the controller ends until the shard continues.
//!
//! A sync that hangs stops only the journal, and its leaders step down by themselves; this is for calls that
//! a shard waits for. [`hang_detection`](vltava_storage::hang_detection) defines when a call hangs. Knows neither partitions
//! nor controllers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use vltava_storage::hang_detection::CallTimer;
use vltava_threads::lock;

/// The disk calls in progress on the shards' threads.
#[derive(Debug, Default)]
pub struct ShardCalls {
    watches: Mutex<Vec<Arc<CallTimer>>>,
}

impl ShardCalls {
    /// Registers the calling thread as a shard's, and returns its timer.
    pub fn attend(&self) -> Arc<CallTimer> {
        let watch = Arc::new(CallTimer::default());
        watch.track_current_thread();
        lock(&self.watches).push(watch.clone());
        watch
    }

    /// The duration of the oldest call in progress.
    pub fn longest(&self) -> Option<Duration> {
        lock(&self.watches).iter().filter_map(|watch| watch.current_call_duration()).max()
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
            of_thread.attend();
            vltava_storage::hang_detection::tracked(|| {
                entered.send(()).unwrap();
                let _ = hangs.recv();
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
