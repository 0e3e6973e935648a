//! A deterministic scheduler: real threads, of which exactly one runs at a time, so that a run follows from
//! its seed.
//!
//! A thread that blocks in `vltava_threads` hands over to a random runnable thread. When all are blocked, one
//! with a timeout times out; if there is none, the trial ends as a deadlock. Each thread not spawned through
//! the scheduler has a world of its own, so that trials can run in parallel.

use std::cell::RefCell;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::thread::Thread;
use std::time::Duration;

use vltava_threads::{Simulator, WakeReason};

use crate::random::Random;

/// This many timeouts in a row without progress count as a deadlock.
const IDLE_TIMEOUTS_MAX: u32 = 10_000;

/// The thread that created the world.
const MAIN: u64 = 0;

struct World {
    /// The number of the running thread.
    turn: AtomicU64,
    table: Mutex<ThreadTable>,
}

struct ThreadTable {
    random: Random,
    last: u64,
    threads: Vec<ThreadEntry>,
    /// Timeouts since the last progress.
    timeouts: u32,
    is_deadlocked: bool,
}

struct ThreadEntry {
    number: u64,
    thread: Thread,
    state: ThreadState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ThreadState {
    /// Its condition may have become true.
    Runnable,
    /// Its condition was false at the last check, and no thread has made progress since.
    Idle {
        has_timeout: bool,
    },
    TimedOut,
}

thread_local! {
    static CURRENT: RefCell<Option<(Arc<World>, u64)>> = const { RefCell::new(None) };
}

/// Seeds the scheduling of the caller's threads.
pub fn enter(seed: u64) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| vltava_threads::install(Box::new(Scheduler)));
    let (world, number) = me();
    assert_eq!(number, MAIN, "a trial must start on a thread that the scheduler did not spawn");
    let is_fresh = {
        let mut table = world.table();
        table.random = Random(seed);
        !table.is_deadlocked && table.threads.len() == 1
    };
    if !is_fresh {
        // The threads of a failed trial stay blocked in the old world for ever.
        CURRENT.with_borrow_mut(|me| *me = None);
        enter(seed);
    }
}

/// Yields to other threads of the caller's world with a probability of 1 in `one_of`.
pub fn preempt(one_of: u64) {
    let (world, number) = me();
    let is_due = world.table().random.below(one_of) == 0;
    if is_due {
        yield_to_others(&world, number);
    }
}

/// Replaces a sleep: yields to the other threads, because no time passes by itself.
pub fn pause(_: Duration) {
    let (world, number) = me();
    yield_to_others(&world, number);
}

/// The caller's world and its number in it.
fn me() -> (Arc<World>, u64) {
    CURRENT.with_borrow_mut(|me| me.get_or_insert_with(|| (World::new(), MAIN)).clone())
}

impl World {
    fn new() -> Arc<Self> {
        let main = ThreadEntry { number: MAIN, thread: std::thread::current(), state: ThreadState::Runnable };
        let table = ThreadTable {
            random: Random(0),
            last: MAIN,
            threads: vec![main],
            timeouts: 0,
            is_deadlocked: false,
        };
        Arc::new(Self { turn: AtomicU64::new(MAIN), table: Mutex::new(table) })
    }

    fn table(&self) -> MutexGuard<'_, ThreadTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hand_to(&self, number: u64, thread: &Thread) {
        self.turn.store(number, Ordering::Release);
        thread.unpark();
    }

    fn wait_for_turn(&self, number: u64) {
        while self.turn.load(Ordering::Acquire) != number {
            std::thread::park();
        }
    }
}

impl ThreadTable {
    /// Records progress: every thread becomes runnable.
    fn wake_all(&mut self) {
        self.timeouts = 0;
        self.threads.iter_mut().for_each(|entry| entry.state = ThreadState::Runnable);
    }

    fn set(&mut self, number: u64, state: ThreadState) {
        let entry = self.threads.iter_mut().find(|entry| entry.number == number);
        entry.expect("a thread is in the table until it ends").state = state;
    }

    fn state(&self, number: u64) -> ThreadState {
        self.threads
            .iter()
            .find(|entry| entry.number == number)
            .map_or(ThreadState::Runnable, |entry| entry.state)
    }

    /// Picks the next thread to run.
    fn next(&mut self) -> (u64, Thread) {
        let with = |wanted: fn(ThreadState) -> bool| -> Vec<usize> {
            let found = self.threads.iter().enumerate().filter(|(_, entry)| wanted(entry.state));
            found.map(|(at, _)| at).collect()
        };
        let mut found = with(|state| !matches!(state, ThreadState::Idle { .. }));
        if found.is_empty() && self.timeouts < IDLE_TIMEOUTS_MAX {
            self.timeouts += 1;
            found = with(|state| state == ThreadState::Idle { has_timeout: true });
        }
        let at = match found.len() as u64 {
            0 => {
                self.is_deadlocked = true;
                0
            }
            many => found[self.random.below(many) as usize],
        };
        let chosen = &mut self.threads[at];
        if matches!(chosen.state, ThreadState::Idle { has_timeout: true }) {
            chosen.state = ThreadState::TimedOut;
        }
        (chosen.number, chosen.thread.clone())
    }
}

struct Scheduler;

impl Simulator for Scheduler {
    fn spawn(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<u64> {
        let (world, _) = me();
        let number = {
            let mut table = world.table();
            table.last += 1;
            table.last
        };
        let own = world.clone();
        let handle = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            CURRENT.with_borrow_mut(|me| *me = Some((own.clone(), number)));
            own.wait_for_turn(number);
            // Its work before the first wait is progress too: others may have checked their conditions since
            // the spawn.
            own.table().wake_all();
            // The hook has reported a panic; threads that wait for this one end in a deadlock.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(body));
            let next = {
                let mut table = own.table();
                table.threads.retain(|entry| entry.number != number);
                table.wake_all();
                table.next()
            };
            own.hand_to(next.0, &next.1);
        })?;
        let entry = ThreadEntry { number, thread: handle.thread().clone(), state: ThreadState::Runnable };
        world.table().threads.push(entry);
        Ok(number)
    }

    fn current_thread(&self) -> u64 {
        me().1
    }

    fn park(&self, ready: &(dyn Fn() -> bool + Sync), limit: Option<Duration>) -> WakeReason {
        let (world, me) = me();
        loop {
            if ready() {
                world.table().wake_all();
                return WakeReason::Ready;
            }
            if limit == Some(Duration::ZERO) {
                yield_to_others(&world, me);
                return WakeReason::TimedOut;
            }
            let next = {
                let mut table = world.table();
                if table.is_deadlocked {
                    drop(table);
                    return deadlock();
                }
                table.set(me, ThreadState::Idle { has_timeout: limit.is_some() });
                table.next()
            };
            if next.0 != me {
                world.hand_to(next.0, &next.1);
                world.wait_for_turn(me);
            }
            let mut table = world.table();
            if table.state(me) == ThreadState::TimedOut {
                let timeouts = table.timeouts;
                table.wake_all();
                table.timeouts = timeouts;
                return WakeReason::TimedOut;
            }
        }
    }
}

/// Lets a random thread run, possibly the caller, which stays runnable.
fn yield_to_others(world: &World, me: u64) {
    let next = {
        let mut table = world.table();
        table.wake_all();
        table.next()
    };
    if next.0 != me {
        world.hand_to(next.0, &next.1);
        world.wait_for_turn(me);
        world.table().wake_all();
    }
}

/// Ends the trial with a panic, unless the thread is already unwinding.
fn deadlock() -> WakeReason {
    if std::thread::panicking() {
        return WakeReason::Dead;
    }
    panic!("deadlock: every thread is blocked");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_decides_the_schedule_and_a_deadlock_is_detected() {
        let order = |seed| {
            enter(seed);
            let trace = Arc::new(Mutex::new(Vec::new()));
            let threads: Vec<_> = (0..4)
                .map(|number| {
                    let trace = trace.clone();
                    let spawned = vltava_threads::spawn("test", move || {
                        for _ in 0..3 {
                            trace.lock().unwrap().push(number);
                            // Another thread may run here.
                            Scheduler.park(&|| false, Some(Duration::ZERO));
                        }
                    });
                    spawned.unwrap()
                })
                .collect();
            threads.into_iter().for_each(|thread| thread.join().unwrap());
            Arc::into_inner(trace).unwrap().into_inner().unwrap()
        };
        assert_eq!(order(1), order(1));
        assert!((2..9).any(|seed| order(seed) != order(1)));
        assert_eq!(Scheduler.park(&|| false, Some(Duration::from_secs(9))), WakeReason::TimedOut);
        assert!(std::panic::catch_unwind(|| Scheduler.park(&|| false, None)).is_err());
    }
}
