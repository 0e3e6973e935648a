//! The scheduler of all simulated processes' threads: they are real threads, of which exactly one runs at a
//! time.
//!
//! The main thread resumes a runnable thread. When that one blocks in `vltava_threads` or ends, it hands off
//! to the next runnable thread of its machine, and the last one hands back to the main thread. A parked
//! thread leaves a closure that tells whether it can continue, so none is resumed in vain. The order of
//! runnable threads, and whether one is delayed, is random.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::Thread;
use std::time::Duration;

use vltava_threads::{Simulator, WakeReason};

use crate::clock::{self, Millis};
use crate::host::{self, HostId};
use crate::random::SharedRandom;
use crate::trace;

/// The main thread, which runs all runtimes.
const MAIN: u64 = 0;

/// How often threads are resumed for a blocked main thread before that counts as a deadlock.
const FORCED_RESUMES_MAX: u32 = 100_000;

/// The thread that runs: [`MAIN`], or another one's number.
static RUNNING: AtomicU64 = AtomicU64::new(MAIN);

/// The machine whose threads hand off to each other; zero while each must hand back to the main thread.
static HANDOFF_HOST: AtomicU64 = AtomicU64::new(0);

static THREADS: OnceLock<Threads> = OnceLock::new();

/// The panic payload that unwinds a thread whose process was killed.
pub struct Killed;

#[derive(Clone, Copy, Debug)]
pub struct SchedulerOptions {
    /// The probability that a runnable thread is delayed.
    pub delay_permille: u64,
    pub delay_max: Millis,
}

struct Threads {
    main: Thread,
    options: SchedulerOptions,
    random: SharedRandom,
    table: Mutex<ThreadTable>,
}

#[derive(Default)]
struct ThreadTable {
    last_number: u64,
    /// By machine, in the order in which they were spawned.
    threads: Vec<Vec<SimThread>>,
    /// By machine, how often one of its threads was resumed.
    resume_counts: Vec<u64>,
}

struct SimThread {
    number: u64,
    host: HostId,
    name: String,
    thread: Option<Thread>,
    state: ThreadState,
    woken: WakeReason,
    /// It is not resumed before this time, even if it is runnable.
    delayed_until: Option<Millis>,
}

enum ThreadState {
    New,
    Parked(WakeCondition, Option<Millis>),
    Running,
}

/// The closure that a parked thread left. It lives on that thread's stack until the thread is resumed.
struct WakeCondition(*const (dyn Fn() -> bool + Sync));

// SAFETY: the closure is `Sync`, so it may be called through a reference from any thread.
unsafe impl Send for WakeCondition {}

impl WakeCondition {
    fn new(ready: &(dyn Fn() -> bool + Sync)) -> Self {
        let short: *const (dyn Fn() -> bool + Sync + '_) = ready;
        // SAFETY: only the lifetime is changed; `is_met` says why that is sound.
        Self(unsafe {
            std::mem::transmute::<*const (dyn Fn() -> bool + Sync + '_), *const (dyn Fn() -> bool + Sync)>(
                short,
            )
        })
    }

    fn is_met(&self) -> bool {
        // SAFETY: a condition is called only while it is in the table, and the thread that borrowed the
        // closure does not return from `park` before the condition is removed.
        unsafe { (*self.0)() }
    }
}

thread_local! {
    static CURRENT_THREAD: std::cell::Cell<u64> = const { std::cell::Cell::new(MAIN) };
}

/// From now on, threads spawned through `vltava_threads` are simulated. The caller is the main thread.
pub fn install(seed: u64, options: SchedulerOptions) {
    let threads = Threads {
        main: std::thread::current(),
        options,
        random: SharedRandom::new(seed, "threads"),
        table: Mutex::default(),
    };
    assert!(THREADS.set(threads).is_ok(), "installed once");
    vltava_threads::install(Box::new(Scheduler));
}

impl ThreadTable {
    fn threads_of(&mut self, host: HostId) -> &mut Vec<SimThread> {
        let index = host.0 as usize;
        if self.threads.len() <= index {
            self.threads.resize_with(index + 1, Vec::new);
            self.resume_counts.resize(index + 1, 0);
        }
        &mut self.threads[index]
    }

    fn find(&mut self, number: u64) -> Option<&mut SimThread> {
        self.threads.iter_mut().flatten().find(|entry| entry.number == number)
    }
}

fn threads() -> &'static Threads {
    THREADS.get().expect("installed before any thread is spawned")
}

fn table() -> MutexGuard<'static, ThreadTable> {
    threads().table.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Scheduler;

impl Simulator for Scheduler {
    fn spawn(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<u64> {
        let host = host::current();
        let number = {
            let mut table = table();
            table.last_number += 1;
            table.last_number
        };
        let handle =
            std::thread::Builder::new().name(name.to_owned()).spawn(move || run(number, host, body))?;
        let entry = SimThread {
            number,
            host,
            name: name.to_owned(),
            thread: Some(handle.thread().clone()),
            state: ThreadState::New,
            woken: WakeReason::Ready,
            delayed_until: None,
        };
        table().threads_of(host).push(entry);
        trace::note("spawn", &[number, host.0], format_args!("{host} {name}"));
        Ok(number)
    }

    fn current_thread(&self) -> u64 {
        CURRENT_THREAD.get()
    }

    fn park(&self, ready: &(dyn Fn() -> bool + Sync), limit: Option<Duration>) -> WakeReason {
        if ready() {
            return WakeReason::Ready;
        }
        let until = limit.map(|limit| clock::now() + limit.as_millis().max(1) as Millis);
        let current = CURRENT_THREAD.get();
        if current == MAIN {
            return wait_on_main(ready);
        }
        {
            let mut table = table();
            let entry = table.find(current).expect("a thread is in the table until it ends");
            if entry.woken == WakeReason::Dead {
                drop(table);
                return die();
            }
            entry.state = ThreadState::Parked(WakeCondition::new(ready), until);
        }
        hand_off(current);
        wait_for_turn(current);
        let woken = table().find(current).map_or(WakeReason::Dead, |entry| entry.woken);
        if woken == WakeReason::Dead { die() } else { woken }
    }
}

fn die() -> WakeReason {
    if std::thread::panicking() {
        return WakeReason::Dead;
    }
    resume_unwind(Box::new(Killed))
}

/// The body of every thread.
fn run(number: u64, host: HostId, body: Box<dyn FnOnce() + Send>) {
    CURRENT_THREAD.set(number);
    wait_for_turn(number);
    let is_dead = table().find(number).is_none_or(|entry| entry.woken == WakeReason::Dead);
    // The panic hook has reported a real panic; here it only must not propagate.
    let _ = catch_unwind(AssertUnwindSafe(|| if is_dead { drop(body) } else { body() }));
    table().threads_of(host).retain(|entry| entry.number != number);
    hand_off(number);
}

fn wait_for_turn(number: u64) {
    while RUNNING.load(Ordering::Acquire) != number {
        std::thread::park();
    }
}

/// Hands off to another runnable thread of the machine, or else to the main thread. This is the choice that
/// the main thread would make, without the cost of waking it.
fn hand_off(current: u64) {
    let handoff_host = HANDOFF_HOST.load(Ordering::Relaxed);
    let next = if handoff_host == 0 { None } else { choose(HostId(handoff_host)) };
    let Some((number, thread)) =
        next.and_then(|(number, woken)| Some((number, mark_running(number, woken)?)))
    else {
        RUNNING.store(MAIN, Ordering::Release);
        threads().main.unpark();
        return;
    };
    RUNNING.store(number, Ordering::Release);
    if number != current {
        thread.unpark();
    }
}

/// Runs a thread until it parks again.
fn resume(number: u64, woken: WakeReason) {
    let Some(thread) = mark_running(number, woken) else { return };
    RUNNING.store(number, Ordering::Release);
    thread.unpark();
    wait_for_turn(MAIN);
}

/// Marks a thread as running, and traces why it woke.
fn mark_running(number: u64, woken: WakeReason) -> Option<Thread> {
    let mut table = table();
    let host = table.find(number)?.host;
    table.resume_counts[host.0 as usize] += 1;
    let entry = table.find(number)?;
    entry.state = ThreadState::Running;
    entry.delayed_until = None;
    if entry.woken != WakeReason::Dead {
        entry.woken = woken;
    }
    trace::note("run", &[number, woken as u64], format_args!("{} {} {woken:?}", entry.host, entry.name));
    entry.thread.clone()
}

/// The runnable threads of a host and why they wake, without those that are randomly delayed.
fn runnable(host: HostId) -> Vec<(u64, WakeReason)> {
    let now = clock::now();
    let threads = threads();
    let mut table = table();
    let mut found = Vec::new();
    for entry in table.threads_of(host) {
        let woken = match &entry.state {
            ThreadState::Running => continue,
            ThreadState::New => WakeReason::Ready,
            ThreadState::Parked(condition, _) if condition.is_met() => WakeReason::Ready,
            ThreadState::Parked(_, Some(until)) if *until <= now => WakeReason::TimedOut,
            ThreadState::Parked(..) => continue,
        };
        match entry.delayed_until {
            Some(until) if until > now => continue,
            None if threads.random.permille(threads.options.delay_permille) => {
                entry.delayed_until = Some(now + 1 + threads.random.below(threads.options.delay_max.max(1)));
                continue;
            }
            _ => found.push((entry.number, woken)),
        }
    }
    found
}

fn choose(host: HostId) -> Option<(u64, WakeReason)> {
    let found = runnable(host);
    match found.len() {
        0 => None,
        1 => Some(found[0]),
        many => Some(found[threads().random.below(many as u64) as usize]),
    }
}

/// Runs the threads of a host until none can continue without time passing.
pub fn run_threads(host: HostId) {
    let Some((number, woken)) = choose(host) else { return };
    HANDOFF_HOST.store(host.0, Ordering::Relaxed);
    resume(number, woken);
    HANDOFF_HOST.store(0, Ordering::Relaxed);
}

/// The next time at which a thread of the host becomes runnable by itself.
pub fn next_deadline(host: HostId) -> Option<Millis> {
    let mut table = table();
    table
        .threads_of(host)
        .iter()
        .filter_map(|entry| match (&entry.state, entry.delayed_until) {
            (ThreadState::Running, _) => None,
            (_, Some(until)) => Some(until),
            (ThreadState::Parked(_, until), None) => *until,
            (ThreadState::New, None) => Some(clock::now()),
        })
        .min()
}

/// The main thread blocks within a task or an inline read. Time can't pass then, so threads are resumed
/// early. They take turns: otherwise one that polls every millisecond would starve another that is in a slow
/// sync.
fn wait_on_main(ready: &(dyn Fn() -> bool + Sync)) -> WakeReason {
    let host = host::current();
    let mut turns = BTreeMap::new();
    for resumes in 0.. {
        if ready() {
            break;
        }
        assert!(
            resumes < FORCED_RESUMES_MAX,
            "the runtime of {host} is still blocked after many forced resumes"
        );
        let next = fewest_turns(&turns, runnable(host)).or_else(|| {
            let late = waiting_for_time(host).into_iter().map(|number| (number, WakeReason::TimedOut));
            fewest_turns(&turns, late.collect())
        });
        let Some((number, woken)) = next else {
            if host::is_dying(host) {
                return WakeReason::Dead;
            }
            panic!("the runtime of {host} is blocked, and no thread can unblock it");
        };
        *turns.entry(number).or_default() += 1;
        resume(number, woken);
    }
    WakeReason::Ready
}

/// Ties go to the first.
fn fewest_turns(turns: &BTreeMap<u64, u32>, found: Vec<(u64, WakeReason)>) -> Option<(u64, WakeReason)> {
    found.into_iter().min_by_key(|(number, _)| turns.get(number).copied().unwrap_or(0))
}

/// The threads that wait for a deadline, the earliest first.
fn waiting_for_time(host: HostId) -> Vec<u64> {
    let mut table = table();
    let deadline = |entry: &SimThread| match (&entry.state, entry.delayed_until) {
        (ThreadState::Running, _) => None,
        (_, Some(until)) => Some(until),
        (ThreadState::Parked(_, until), None) => *until,
        (ThreadState::New, None) => None,
    };
    let waiting = table.threads_of(host).iter().filter_map(|entry| Some((deadline(entry)?, entry.number)));
    let mut waiting: Vec<_> = waiting.collect();
    waiting.sort_unstable();
    waiting.into_iter().map(|(_, number)| number).collect()
}

/// Unwinds every thread of a host.
pub fn kill(host: HostId) {
    loop {
        let next = {
            let mut table = table();
            table.threads_of(host).first_mut().map(|entry| {
                entry.woken = WakeReason::Dead;
                entry.number
            })
        };
        let Some(number) = next else { return };
        resume(number, WakeReason::Dead);
    }
}

/// Marks the threads of a host as dead, before anything of its process is dropped.
pub fn mark_dead(host: HostId) {
    let mut table = table();
    for entry in table.threads_of(host) {
        entry.woken = WakeReason::Dead;
    }
}

/// How often the threads of a host were resumed. While that is constant, they have changed nothing.
pub fn resume_count(host: HostId) -> u64 {
    table().resume_counts.get(host.0 as usize).copied().unwrap_or(0)
}

/// Whether the caller can wait for simulated time, which the main thread can't.
pub fn is_simulated_thread() -> bool {
    CURRENT_THREAD.get() != MAIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forced_resumes_take_turns() {
        let mut turns = BTreeMap::new();
        let mut resumed = Vec::new();
        for _ in 0..4 {
            // The first would always have the earliest deadline again.
            let (number, _) =
                fewest_turns(&turns, vec![(7, WakeReason::TimedOut), (3, WakeReason::TimedOut)]).unwrap();
            *turns.entry(number).or_default() += 1;
            resumed.push(number);
        }
        assert_eq!(resumed, [7, 3, 7, 3]);
        assert_eq!(fewest_turns(&turns, Vec::new()), None);
    }
}
