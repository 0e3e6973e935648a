//! The process on a simulated machine: a runtime of its own, whose clock advances only when it is idle. The
//! world steps it, and kills it by dropping it.
//!
//! Knows neither what the process does nor where its data is.

use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::clock::{self, Millis};
use crate::net;
use crate::scheduler;
use crate::trace;

/// A machine's number, from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct HostId(pub u64);

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match table().names.get(self.0 as usize) {
            Some(name) => f.write_str(name),
            None => write!(f, "host {}", self.0),
        }
    }
}

/// The machine whose process runs now; zero between steps.
static CURRENT: AtomicU64 = AtomicU64::new(0);

/// How many processes are dying: a fast path, since mostly none is.
static DYING: AtomicU64 = AtomicU64::new(0);

static TABLE: Mutex<HostTable> = Mutex::new(HostTable { names: Vec::new(), dying: Vec::new() });

struct HostTable {
    names: Vec<String>,
    /// Machines whose process must not continue, and why.
    dying: Vec<(HostId, String)>,
}

fn table() -> MutexGuard<'static, HostTable> {
    TABLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The machine whose process runs now.
pub fn current() -> HostId {
    HostId(CURRENT.load(Ordering::Relaxed))
}

pub fn set_name(id: HostId, name: &str) {
    let mut table = table();
    let index = id.0 as usize;
    if table.names.len() <= index {
        table.names.resize(index + 1, "nobody".to_owned());
    }
    table.names[index] = name.to_owned();
}

pub fn find(name: &str) -> Option<HostId> {
    table().names.iter().position(|known| known == name).map(|index| HostId(index as u64))
}

/// The process on a machine exits: nothing that it does from now on has any effect.
pub fn die(id: HostId, reason: String) {
    let mut table = table();
    if !table.dying.iter().any(|(dying, _)| *dying == id) {
        table.dying.push((id, reason));
        DYING.fetch_add(1, Ordering::Relaxed);
    }
}

/// Whether the process on a machine has exited, or is being killed.
pub fn is_dying(id: HostId) -> bool {
    DYING.load(Ordering::Relaxed) > 0 && table().dying.iter().any(|(dying, _)| *dying == id)
}

/// Why the process on a machine exited, if it did.
pub fn exit_reason(id: HostId) -> Option<String> {
    if !is_dying(id) {
        return None;
    }
    table().dying.iter().find(|(dying, _)| *dying == id).map(|(_, reason)| reason.clone())
}

/// The main future of a process.
pub type Program = Pin<Box<dyn Future<Output = ()> + Send>>;

pub struct Process {
    host: HostId,
    runtime: Runtime,
    alarm: Arc<Alarm>,
    wall_offset_ms: i64,
    /// The simulated time that its runtime's clock has reached.
    ran_until: Millis,
}

/// Wakes the step loop at the next delivery or thread deadline.
#[derive(Default)]
struct Alarm {
    deadline: AtomicU64,
    /// Taken when the alarm rings.
    waker: Mutex<Option<Waker>>,
}

impl Process {
    /// Starts a process at the current simulated time.
    pub fn start(host: HostId, wall_offset_ms: i64, program: Program) -> Self {
        let alarm = Arc::new(Alarm::default());
        let park_alarm = alarm.clone();
        let started_at = clock::now();
        let _context = HostContext::enter(host, wall_offset_ms);
        let origin = std::time::Instant::now();
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .on_thread_park(move || {
                scheduler::run_threads(host);
                park_alarm.ring_if_earlier(host);
            })
            .on_thread_unpark(move || {
                let passed = tokio::time::Instant::now().into_std().duration_since(origin);
                clock::set(started_at + passed.as_millis() as Millis);
            })
            .build()
            .expect("a runtime without I/O needs nothing of the system");
        trace::note("start", &[host.0], format_args!("{host}"));
        runtime.spawn(program);
        Self { host, runtime, alarm, wall_offset_ms, ran_until: started_at }
    }

    /// Sets how far the wall clock is ahead.
    pub fn set_wall_offset(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
    }

    /// Runs until `until`, or until the process exits.
    pub fn step(&mut self, until: Millis) {
        let _context = HostContext::enter(self.host, self.wall_offset_ms);
        let host = self.host;
        let alarm = &*self.alarm;
        self.runtime.block_on(async move {
            loop {
                let now = clock::now();
                if now >= until || is_dying(host) {
                    return;
                }
                net::deliver(host, now);
                // Runs the threads that are due. Those that tasks wake run when the runtime is idle.
                scheduler::run_threads(host);
                alarm.wait(next_event(host).unwrap_or(until).min(until)).await;
            }
        });
        self.ran_until = clock::now();
    }

    /// Skips time in which the process did not run: all its timers fire late.
    pub fn skip_to(&mut self, time: Millis) {
        let _context = HostContext::enter(self.host, self.wall_offset_ms);
        let late = time.saturating_sub(std::mem::replace(&mut self.ran_until, time));
        self.runtime.block_on(async move { tokio::time::advance(Duration::from_millis(late)).await });
    }

    /// Ends the process like SIGKILL. Its disk must have crashed and its connections must be closed by now.
    /// `release` drops the handles that others have to it.
    pub fn kill(self, release: impl FnOnce()) {
        let _context = HostContext::enter(self.host, self.wall_offset_ms);
        die(self.host, "killed".into());
        scheduler::mark_dead(self.host);
        let guard = self.runtime.enter();
        release();
        drop(guard);
        drop(self.runtime);
        scheduler::kill(self.host);
        table().dying.retain(|(dying, _)| *dying != self.host);
        DYING.fetch_sub(1, Ordering::Relaxed);
    }
}

fn next_event(host: HostId) -> Option<Millis> {
    let delivery = net::next_delivery(host);
    delivery.into_iter().chain(scheduler::next_deadline(host)).min()
}

impl Alarm {
    /// Waits until `time`, or until an earlier event is scheduled.
    async fn wait(&self, time: Millis) {
        self.deadline.store(time, Ordering::Relaxed);
        let left = time.saturating_sub(clock::now());
        let mut sleep = pin!(tokio::time::sleep(Duration::from_millis(left)));
        let mut is_set = false;
        poll_fn(|context| {
            if sleep.as_mut().poll(context).is_ready() {
                return Poll::Ready(());
            }
            let mut waker = self.waker.lock().unwrap_or_else(PoisonError::into_inner);
            if is_set && waker.is_none() {
                return Poll::Ready(());
            }
            is_set = true;
            *waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    fn ring_if_earlier(&self, host: HostId) {
        let earlier = next_event(host).is_some_and(|next| next < self.deadline.load(Ordering::Relaxed));
        if earlier || is_dying(host) {
            let waker = self.waker.lock().unwrap_or_else(PoisonError::into_inner).take();
            waker.into_iter().for_each(Waker::wake);
        }
    }
}

/// Sets the current host and its wall clock, and restores host and clocks when it is dropped.
struct HostContext {
    before: (u64, Millis),
}

impl HostContext {
    fn enter(host: HostId, wall_offset_ms: i64) -> Self {
        let before = (CURRENT.swap(host.0, Ordering::Relaxed), clock::now());
        clock::set_wall_offset(wall_offset_ms);
        Self { before }
    }
}

impl Drop for HostContext {
    fn drop(&mut self) {
        CURRENT.store(self.before.0, Ordering::Relaxed);
        clock::set(self.before.1);
        clock::set_wall_offset(0);
    }
}
