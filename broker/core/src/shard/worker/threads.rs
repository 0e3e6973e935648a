//! The two threads of a shard, which share its [`Worker`] under a lock.
//!
//! The primary thread normally runs every turn. When the journal is idle, it unlocks the worker and commits the
//! turn's group itself. Only a message or a timer during that commit wakes the relief thread, so a slow or
//! hung fsync does not block the shard.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use vltava_storage::hang_detection::CallTimer;
use vltava_threads::queue::Receiver;
use vltava_threads::{Notifier, lock};

use super::{LoopControl, Pause, Worker};
use crate::shard::command::Command;
use crate::shard::group::Completion;
use crate::shard::handle::InlineRunner;
use crate::shard::relief::Relief;

/// Lets a thread watch the worker's queues without holding its lock.
pub(super) struct Inbox {
    notifier: Notifier,
    commands: Arc<Receiver<Command>>,
    completions: Arc<Receiver<Completion>>,
}

impl Inbox {
    pub(super) fn of(worker: &Worker) -> Self {
        Self {
            notifier: worker.notifier.clone(),
            commands: worker.commands.clone(),
            completions: worker.resources.completions.clone(),
        }
    }

    fn is_ready(&self, pause: Pause) -> bool {
        self.completions.is_ready() || (pause.is_accepting_commands && self.commands.is_ready())
    }

    pub(super) fn wait(&self, pause: Pause) {
        let limit = pause.until.saturating_duration_since(Instant::now());
        self.notifier.wait(|| self.is_ready(pause), Some(limit));
    }
}

struct SharedWorker {
    /// `None` once the shard is closed.
    worker: Mutex<Option<Worker>>,
    inbox: Inbox,
    relief: Arc<Relief>,
}

/// Ends the relief thread, also if the primary thread panics.
struct ReliefGuard<'a>(&'a Relief);

impl Drop for ReliefGuard<'_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl Worker {
    /// Runs until [`Command::Close`], with the caller as the primary thread.
    pub fn run(self) {
        let state = self.state.clone();
        let timer = state.shard_calls.attend();
        let inbox = Inbox::of(&self);
        let shard = self.shard.clone();
        let relief = shard.relief().clone();
        let shared = Arc::new(SharedWorker { worker: Mutex::new(Some(self)), inbox, relief });
        shard.set_runner(Arc::<SharedWorker>::downgrade(&shared));
        let for_relief = shared.clone();
        let spawned = vltava_threads::spawn("shard-relief", move || {
            state.shard_calls.attend();
            for_relief.run_relief();
        });
        if let Err(error) = &spawned {
            tracing::warn!(
                %error,
                "cannot start a shard's relief thread: produce latency will be slightly higher. Check the \
                 limit on threads (TasksMax or `ulimit -u`)"
            );
        }
        shared.run_primary(&timer, spawned.is_ok());
        if spawned.is_ok_and(|thread| thread.join().is_err()) {
            tracing::error!("a shard's relief thread panicked: report a bug with the log");
        }
    }
}

impl SharedWorker {
    fn run_primary(&self, timer: &Arc<CallTimer>, has_relief: bool) {
        let _guard = ReliefGuard(&self.relief);
        let unwatched_timer = Arc::new(CallTimer::default());
        loop {
            let mut slot = lock(&self.worker);
            let Some(worker) = begin_turn(&mut slot) else { return };
            let claim = if has_relief {
                worker.end_turn_with_claim()
            } else {
                worker.end_turn();
                None
            };
            let pause = worker.pause();
            drop(slot);
            let Some(claim) = claim else {
                self.inbox.wait(pause);
                continue;
            };
            self.relief.activate(pause.until);
            if self.inbox.is_ready(pause) {
                self.relief.wake();
            }
            // A hung commit does not stop the shard, so it must not end the broker's session.
            unwatched_timer.track_current_thread();
            // The completion is queued before this thread locks again: the relief thread may wait for it in a turn.
            claim.commit(|| self.relief.deactivate());
            timer.track_current_thread();
        }
    }

    fn run_relief(&self) {
        while self.relief.wait() {
            while self.relief.is_active() {
                let mut slot = lock(&self.worker);
                // Checked under the lock, so that a turn of the primary thread follows each one here. Otherwise
                // that thread could sleep past a new timer, or share the notifier with a wait in this turn.
                if !self.relief.is_active() {
                    break;
                }
                let Some(worker) = begin_turn(&mut slot) else { return };
                vltava_model::mark_branch!(ReliefTurn);
                worker.end_turn();
                let pause = worker.pause();
                drop(slot);
                if !self.inbox.is_ready(pause) {
                    self.relief.wake_by(pause.until);
                    break;
                }
            }
        }
    }
}

impl InlineRunner for SharedWorker {
    fn try_run(&self, command: Command) -> Option<Command> {
        let Ok(mut slot) = self.worker.try_lock() else { return Some(command) };
        match slot.as_mut() {
            Some(worker) => worker.run_inline(command),
            None => Some(command),
        }
    }
}

/// Returns `None` if the shard is closed, before or by this turn.
fn begin_turn(slot: &mut Option<Worker>) -> Option<&mut Worker> {
    let control = slot.as_mut()?.begin_turn();
    if let LoopControl::Exit = control {
        *slot = None;
    }
    slot.as_mut()
}
