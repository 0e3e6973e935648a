//! Wakes a shard's relief thread, which runs the shard while its primary thread waits for an fsync.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use vltava_threads::queue::{SendError, Sender};
use vltava_threads::{Notifier, lock};

#[derive(Default)]
pub struct Relief {
    /// Set while the primary thread commits a journal group.
    is_active: AtomicBool,
    is_woken: AtomicBool,
    is_stopped: AtomicBool,
    /// When the thread wakes by itself. It outlasts a commit, so that most commits need not set it.
    alarm: Mutex<Option<Instant>>,
    notifier: Notifier,
}

impl Relief {
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::SeqCst)
    }

    /// Messages that were queued before this call wake nobody, so the caller must check the queues afterwards.
    pub fn activate(&self, next_timer: Instant) {
        self.is_active.store(true, Ordering::SeqCst);
        self.wake_by(next_timer);
    }

    pub fn deactivate(&self) {
        self.is_active.store(false, Ordering::SeqCst);
    }

    pub fn wake(&self) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.notifier.notify();
    }

    /// Ensures that the thread wakes no later than `deadline`.
    pub fn wake_by(&self, deadline: Instant) {
        let mut alarm = lock(&self.alarm);
        if alarm.is_none_or(|at| deadline < at) {
            *alarm = Some(deadline);
            drop(alarm);
            self.wake();
        }
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.wake();
    }

    #[cfg(test)]
    pub fn take_wake(&self) -> bool {
        self.is_woken.swap(false, Ordering::SeqCst)
    }

    /// Sleeps until there may be work. Returns `false` if the thread must end.
    pub fn wait(&self) -> bool {
        let limit = lock(&self.alarm).map(|at| at.saturating_duration_since(Instant::now()));
        self.notifier.wait(|| self.is_woken.load(Ordering::SeqCst), limit);
        self.is_woken.store(false, Ordering::SeqCst);
        let mut alarm = lock(&self.alarm);
        *alarm = alarm.filter(|at| *at > Instant::now());
        !self.is_stopped.load(Ordering::SeqCst)
    }
}

/// Sends to one of a shard's queues, and wakes whichever of its threads is responsible.
pub struct ShardSender<T> {
    queue: Sender<T>,
    relief: Arc<Relief>,
}

impl<T> ShardSender<T> {
    pub fn new(queue: Sender<T>, relief: Arc<Relief>) -> Self {
        Self { queue, relief }
    }

    pub fn send(&self, message: T) -> Result<(), SendError<T>> {
        self.send_without_wake(message)?;
        self.wake();
        Ok(())
    }

    /// A call of [`Self::wake`] must follow.
    pub fn send_without_wake(&self, message: T) -> Result<(), SendError<T>> {
        self.queue.send_without_wake(message)
    }

    pub fn wake(&self) {
        self.queue.wake();
        if self.relief.is_active() {
            self.relief.wake();
        }
    }

    pub fn depth(&self) -> usize {
        self.queue.len()
    }

    pub fn relief(&self) -> &Arc<Relief> {
        &self.relief
    }
}

impl<T> Clone for ShardSender<T> {
    fn clone(&self) -> Self {
        Self::new(self.queue.clone(), self.relief.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vltava_threads::queue;

    use super::*;

    /// Without this wake-up, a message would wait for the next timer or the end of the fsync.
    #[test]
    fn a_message_wakes_the_relief_only_during_a_commit() {
        let (queue, _messages) = queue::unbounded(&Notifier::new());
        let sender = ShardSender::new(queue, Arc::default());
        let relief = sender.relief();
        let is_woken_by_message = || {
            relief.is_woken.store(false, Ordering::SeqCst);
            sender.send(()).unwrap();
            relief.is_woken.load(Ordering::SeqCst)
        };
        relief.activate(Instant::now() + Duration::from_secs(60));
        assert!(is_woken_by_message());
        relief.deactivate();
        assert!(!is_woken_by_message());
    }
}
