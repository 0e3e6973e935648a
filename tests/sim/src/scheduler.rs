//! The scheduler of all simulated processes' threads. They are coroutines on the main thread, because switching
//! between threads of the operating system is slower.
//!
//! A thread runs until it blocks in `vltava_threads` or ends. A parked thread leaves a closure that tells whether
//! it can continue, so none is resumed in vain. The order of runnable threads, and whether one is delayed, is
//! random. All threads share their thread-local variables, except for the timer of disk calls.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use rand::RngExt;
use vltava_storage::hang_detection::{CallTimer, swap_timer};
use vltava_threads::{Simulator, WakeReason};

use crate::clock::{self, Millis};
use crate::host::{self, HostId};
use crate::random::{self, Random};
use crate::trace;

/// The number of the main thread, which runs all runtimes.
const MAIN: u64 = 0;

/// How often threads are resumed for a blocked main thread before that counts as a deadlock.
const FORCED_RESUMES_MAX: u32 = 100_000;

/// The same as for a thread of the standard library.
const STACK_BYTES: usize = 2 << 20;

/// The probability that a runnable thread is delayed.
const DELAY_PERMILLE: u32 = 5;
const DELAY_MAX: Millis = 20;

thread_local! {
    /// Never dropped: that would unwind all threads when the process exits.
    static TABLE: RefCell<Option<ManuallyDrop<ThreadTable>>> = const { RefCell::new(None) };
    /// `None` while the main thread runs.
    static RUNNING: Cell<Option<RunningThread>> = const { Cell::new(None) };
}

/// The panic payload that unwinds a thread whose process was killed.
struct Killed;

struct ThreadTable {
    random: Random,
    last_number: u64,
    /// By host id.
    hosts: Vec<HostThreads>,
    /// The stacks of threads that have ended.
    stacks: Vec<DefaultStack>,
}

#[derive(Default)]
struct HostThreads {
    /// In the order in which they were spawned.
    threads: Vec<SimThread>,
    resume_count: u64,
}

struct SimThread {
    number: u64,
    name: String,
    /// `None` while it runs.
    context: Option<ThreadContext>,
    /// `None` before it has started.
    wait: Option<Wait>,
    is_dead: bool,
    /// It is not resumed before this time, even if it is runnable.
    delayed_until: Option<Millis>,
}

struct ThreadContext {
    coroutine: Coroutine<WakeReason, Wait, ()>,
    timer: Option<Arc<CallTimer>>,
}

#[derive(Clone, Copy)]
struct RunningThread {
    number: u64,
    yielder: *const Yielder<WakeReason, Wait>,
    is_dead: bool,
}

/// What a parked thread waits for.
struct Wait {
    /// Lives on that thread's stack until the thread is resumed.
    condition: *const dyn Fn() -> bool,
    until: Option<Millis>,
}

impl SimThread {
    fn wake_reason(&self, now: Millis) -> Option<WakeReason> {
        let Some(wait) = &self.wait else { return Some(WakeReason::Ready) };
        // SAFETY: the thread that lent the closure stays in `park` until `resume` has removed this wait.
        if unsafe { (*wait.condition)() } {
            return Some(WakeReason::Ready);
        }
        wait.until.is_some_and(|until| until <= now).then_some(WakeReason::TimedOut)
    }

    fn deadline(&self) -> Option<Millis> {
        self.delayed_until.or_else(|| self.wait.as_ref()?.until)
    }
}

/// From now on, threads spawned through `vltava_threads` are simulated. The caller is the main thread.
pub fn install(seed: u64) {
    let random = random::stream(seed, "threads");
    let table = ThreadTable { random, last_number: MAIN, hosts: Vec::new(), stacks: Vec::new() };
    TABLE.set(Some(ManuallyDrop::new(table)));
    vltava_threads::install(Box::new(Scheduler));
}

fn with_table<R>(act: impl FnOnce(&mut ThreadTable) -> R) -> R {
    TABLE.with_borrow_mut(|table| act(table.as_mut().expect("only the main thread runs simulated code")))
}

fn with_host<R>(host: HostId, act: impl FnOnce(&mut HostThreads, &mut Random) -> R) -> R {
    with_table(|table| {
        let index = host.0 as usize;
        if table.hosts.len() <= index {
            table.hosts.resize_with(index + 1, HostThreads::default);
        }
        act(&mut table.hosts[index], &mut table.random)
    })
}

struct Scheduler;

impl Simulator for Scheduler {
    fn spawn(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<u64> {
        let host = host::current();
        let number = with_table(|table| {
            table.last_number += 1;
            table.last_number
        });
        let stack =
            with_table(|table| table.stacks.pop()).map_or_else(|| DefaultStack::new(STACK_BYTES), Ok)?;
        let coroutine = Coroutine::with_stack(stack, move |yielder: &Yielder<_, _>, woken| {
            let is_dead = woken == WakeReason::Dead;
            RUNNING.set(Some(RunningThread { number, yielder, is_dead }));
            // The panic hook has reported a real panic; here it only must not propagate.
            let _ = catch_unwind(AssertUnwindSafe(|| if is_dead { drop(body) } else { body() }));
        });
        let context = Some(ThreadContext { coroutine, timer: None });
        let thread = SimThread {
            number,
            name: name.to_owned(),
            context,
            wait: None,
            is_dead: false,
            delayed_until: None,
        };
        with_host(host, |own, _| own.threads.push(thread));
        trace::note("spawn", &[number, host.0], format_args!("{host} {name}"));
        Ok(number)
    }

    fn current_thread(&self) -> u64 {
        RUNNING.get().map_or(MAIN, |running| running.number)
    }

    fn park(&self, ready: &(dyn Fn() -> bool + Sync), limit: Option<Duration>) -> WakeReason {
        if ready() {
            return WakeReason::Ready;
        }
        let Some(running) = RUNNING.get() else { return wait_on_main(ready) };
        if running.is_dead {
            return die();
        }
        let until = limit.map(|limit| clock::now() + limit.as_millis().max(1) as Millis);
        // SAFETY: only the lifetime is changed; `wake_reason` says why that is sound.
        let condition =
            unsafe { std::mem::transmute::<*const (dyn Fn() -> bool + '_), *const dyn Fn() -> bool>(ready) };
        // SAFETY: this is the running coroutine's own yielder, which lives until that coroutine returns.
        let woken = unsafe { &*running.yielder }.suspend(Wait { condition, until });
        let is_dead = woken == WakeReason::Dead;
        RUNNING.set(Some(RunningThread { is_dead, ..running }));
        if is_dead { die() } else { woken }
    }
}

/// A dead thread is never suspended again, so no other thread sees its panic.
fn die() -> WakeReason {
    if std::thread::panicking() {
        return WakeReason::Dead;
    }
    resume_unwind(Box::new(Killed))
}

/// Runs a thread until it parks again.
fn resume(host: HostId, number: u64, mut woken: WakeReason) {
    // The index stays valid, because a running thread can only append to the list.
    let (index, mut context) = with_host(host, |own, _| {
        own.resume_count += 1;
        let index = own.threads.iter().position(|thread| thread.number == number).expect("it has not ended");
        let thread = &mut own.threads[index];
        thread.wait = None;
        thread.delayed_until = None;
        if thread.is_dead {
            woken = WakeReason::Dead;
        }
        trace::note("run", &[number, woken as u64], format_args!("{host} {} {woken:?}", thread.name));
        (index, thread.context.take().expect("only the main thread resumes others"))
    });
    swap_timer(&mut context.timer);
    let result = context.coroutine.resume(woken);
    swap_timer(&mut context.timer);
    RUNNING.set(None);
    match result {
        CoroutineResult::Yield(wait) => with_host(host, |own, _| {
            own.threads[index].wait = Some(wait);
            own.threads[index].context = Some(context);
        }),
        CoroutineResult::Return(()) => {
            with_host(host, |own, _| own.threads.remove(index));
            with_table(|table| table.stacks.push(context.coroutine.into_stack()));
        }
    }
}

/// The runnable threads of a host and why they wake, without those that are randomly delayed.
fn runnable(host: HostId) -> Vec<(u64, WakeReason)> {
    let now = clock::now();
    with_host(host, |own, random| {
        let mut found = Vec::new();
        for thread in &mut own.threads {
            if thread.delayed_until.is_some_and(|until| until > now) {
                continue;
            }
            match thread.wake_reason(now) {
                // Another thread may have taken a lock that was free when the delay began.
                None => thread.delayed_until = None,
                Some(_) if thread.delayed_until.is_none() && random.random_ratio(DELAY_PERMILLE, 1000) => {
                    thread.delayed_until = Some(now + random.random_range(1..=DELAY_MAX));
                }
                Some(woken) => found.push((thread.number, woken)),
            }
        }
        found
    })
}

/// Runs the threads of a host until none can continue without time passing. Returns whether any has run.
pub fn run_threads(host: HostId) -> bool {
    let mut has_run = false;
    loop {
        let found = runnable(host);
        let (number, woken) = match found.len() {
            0 => return has_run,
            1 => found[0],
            many => found[with_table(|table| table.random.random_range(0..many))],
        };
        resume(host, number, woken);
        has_run = true;
    }
}

/// The next time at which a thread of the host becomes runnable by itself.
pub fn next_deadline(host: HostId) -> Option<Millis> {
    with_host(host, |own, _| own.threads.iter().filter_map(SimThread::deadline).min())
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
        resume(host, number, woken);
    }
    WakeReason::Ready
}

/// Ties go to the first.
fn fewest_turns(turns: &BTreeMap<u64, u32>, found: Vec<(u64, WakeReason)>) -> Option<(u64, WakeReason)> {
    found.into_iter().min_by_key(|(number, _)| turns.get(number).copied().unwrap_or(0))
}

/// The threads that wait for a deadline, the earliest first.
fn waiting_for_time(host: HostId) -> Vec<u64> {
    let mut waiting: Vec<_> = with_host(host, |own, _| {
        own.threads.iter().filter_map(|thread| Some((thread.deadline()?, thread.number))).collect()
    });
    waiting.sort_unstable();
    waiting.into_iter().map(|(_, number)| number).collect()
}

/// Unwinds every thread of a host.
pub fn kill(host: HostId) {
    while let Some(number) = with_host(host, |own, _| own.threads.first().map(|thread| thread.number)) {
        resume(host, number, WakeReason::Dead);
    }
}

/// Marks the threads of a host as dead, before anything of its process is dropped.
pub fn mark_dead(host: HostId) {
    with_host(host, |own, _| own.threads.iter_mut().for_each(|thread| thread.is_dead = true));
}

/// How often the threads of a host were resumed. While that is constant, they have changed nothing.
pub fn resume_count(host: HostId) -> u64 {
    with_host(host, |own, _| own.resume_count)
}

/// Whether the caller can wait for simulated time, which the main thread can't.
pub fn is_simulated_thread() -> bool {
    RUNNING.get().is_some()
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
