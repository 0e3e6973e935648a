//! The process on a simulated machine: a runtime of its own, whose clock advances only when it is idle. The
//! world steps it, and kills it by dropping it.
//!
//! Knows neither what the process does nor where its data is.

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::runtime::{Builder, Runtime, RuntimeMetrics};

use crate::clock::{self, Millis};
use crate::idle;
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
    metrics: RuntimeMetrics,
    wall_offset_ms: i64,
    /// No timer of a task or thread is due before this time.
    next_timer: Millis,
}

impl Process {
    /// Starts a process at the current simulated time.
    pub fn start(host: HostId, wall_offset_ms: i64, program: Program) -> Self {
        let _context = HostContext::enter(host, wall_offset_ms);
        let runtime = Builder::new_current_thread().enable_all().build().expect("file descriptors are left");
        trace::note("start", &[host.0], format_args!("{host}"));
        runtime.spawn(program);
        Self { host, metrics: runtime.metrics(), runtime, wall_offset_ms, next_timer: 0 }
    }

    /// Sets how far the wall clock is ahead.
    pub fn set_wall_offset(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
    }

    /// Makes the next step check the conditions of its threads.
    pub fn wake(&mut self) {
        self.next_timer = 0;
    }

    /// Whether nothing happens in it before `until`. The global queue has the tasks that were woken from outside.
    pub fn is_idle(&self, until: Millis) -> bool {
        next_event(self.host, self.next_timer) >= until && self.metrics.global_queue_depth() == 0
    }

    /// Jumps from event to event until `until`, or until the process exits.
    pub fn step(&mut self, until: Millis) {
        let _context = HostContext::enter(self.host, self.wall_offset_ms);
        if self.metrics.global_queue_depth() > 0 {
            self.wake();
        }
        let host = self.host;
        let next_timer = &mut self.next_timer;
        self.runtime.block_on(async {
            loop {
                let now = next_event(host, *next_timer).max(clock::now());
                if now >= until || is_dying(host) {
                    return;
                }
                clock::set(now);
                net::deliver(host, now);
                *next_timer = run_until_idle(host).await;
            }
        });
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

fn next_event(host: HostId, next_timer: Millis) -> Millis {
    net::next_delivery(host).map_or(next_timer, |delivery| delivery.min(next_timer))
}

/// Runs tasks and threads in turns until all of them wait. Returns the time of their next timer.
async fn run_until_idle(host: HostId) -> Millis {
    if scheduler::next_deadline(host).is_some_and(|deadline| deadline <= clock::now()) {
        scheduler::run_threads(host);
    }
    loop {
        let next_timer = idle::until_idle().await;
        if is_dying(host) || !scheduler::run_threads(host) {
            return scheduler::next_deadline(host).map_or(next_timer, |deadline| deadline.min(next_timer));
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
