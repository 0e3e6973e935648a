//! One machine of the cluster: its disk, which persists, and its process, which is killed and restarted.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use vltava_broker_core::state::BrokerState;
use vltava_controller::{ControllerHandle, PublishedMetadata};
use vltava_model::DirectoryId;
use vltava_storage::{CrashMode, MemoryStorage};

use crate::clock::{self, Millis};
use crate::disk::{HangingCalls, SimDisk};
use crate::host::{self, HostId, Process};
use crate::net::{self, Disconnect};
use crate::programs;
use crate::random::Random;
use crate::trace;

/// What runs on a machine. Daemons have their node id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Controller(u32),
    Broker(u32),
    Client,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Termination {
    /// SIGKILL: the operating system survives.
    Kill,
    /// The mode says what happens to unsynced data.
    PowerCut(CrashMode),
    /// A power cut after which its old connections never get a reset, as if a firewall had dropped their
    /// state.
    Vanish(CrashMode),
}

/// A reason for which a process may exit by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExitCause {
    Sigterm,
    /// Its disk fails writes or syncs. The machine is rebooted, too: unsynced data is lost.
    DiskErrors,
    /// Its disk fails writes or syncs, and only the process is restarted: the page cache marks what a failed
    /// sync did not write as clean, and still serves it.
    CachedErrors,
    DiskFull,
    DiskHangs,
    /// Its disk fails reads.
    Unreadable,
    /// Its disk is corrupt, or unreadable data was discarded.
    Damage,
    /// It is a clone of another machine.
    Duplicate,
}

#[derive(Clone, Copy, Debug)]
struct AllowedExit {
    cause: ExitCause,
    /// The last process that it applies to, as counted by `starts`; `None` while the fault lasts.
    last_start: Option<u32>,
}

/// What invariants and faults can inspect of a process; empty while none runs.
#[derive(Default)]
pub struct ProcessHandles {
    pub broker: Option<Arc<BrokerState>>,
    /// Until its shutdown begins.
    pub controller: Option<ControllerHandle>,
    /// What it has applied, during its shutdown: it keeps running for a moment, and updates brokers.
    pub stopping_controller: Option<PublishedMetadata>,
}

pub struct Machine {
    pub id: HostId,
    pub role: Role,
    pub rack: Option<&'static str>,
    pub disk: SimDisk,
    handles: Arc<Mutex<ProcessHandles>>,
    state: MachineState,
    wall_offset_ms: i64,
    allowed: Vec<AllowedExit>,
    stop: Arc<Notify>,
    /// How often a process was started on it.
    pub starts: u32,
}

enum MachineState {
    Up(Process),
    /// Not stepped until then.
    Paused(Process, Millis),
    /// Restarted at that time, if any.
    Down(Option<Millis>, Disconnect),
    /// Lost for good.
    Gone,
}

impl Machine {
    /// A machine that is off.
    pub fn new(id: HostId, name: &str, role: Role, rack: Option<&'static str>, disk: SimDisk) -> Self {
        host::set_name(id, name);
        Self {
            id,
            role,
            rack,
            disk,
            handles: Arc::default(),
            state: MachineState::Down(None, Disconnect::Reset),
            wall_offset_ms: 0,
            allowed: Vec::new(),
            stop: Arc::default(),
            starts: 0,
        }
    }

    pub fn handles(&self) -> MutexGuard<'_, ProcessHandles> {
        self.handles.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_broker(&self) -> bool {
        matches!(self.role, Role::Broker(_))
    }

    /// Whether its broker's process also runs a controller.
    pub fn is_combined(&self) -> bool {
        matches!(self.role, Role::Broker(node) if programs::controller_nodes().contains(&node))
    }

    pub fn is_controller(&self) -> bool {
        matches!(self.role, Role::Controller(_)) || self.is_combined()
    }

    /// Whether its process runs and is not paused.
    pub fn is_up(&self) -> bool {
        matches!(self.state, MachineState::Up(_))
    }

    /// The directory id that its controller votes with, if one has finished starting.
    pub fn directory(&self) -> Option<DirectoryId> {
        self.handles().controller.as_ref().map(ControllerHandle::directory_id)
    }

    /// Starts its daemon.
    pub fn start(&mut self) {
        self.starts += 1;
        self.stop = Arc::default();
        let program = programs::daemon(self, self.handles.clone(), self.stop.clone());
        self.state = MachineState::Up(Process::start(self.id, self.wall_offset_ms, program));
    }

    /// Starts a client program.
    pub fn run(&mut self, program: host::Program) {
        self.starts += 1;
        self.state = MachineState::Up(Process::start(self.id, self.wall_offset_ms, program));
    }

    /// Ends its process, and restarts it after `downtime`, if given. Does nothing to a machine that is gone.
    pub fn terminate(&mut self, random: &mut Random, termination: Termination, downtime: Option<Millis>) {
        let (disconnect, mode) = match termination {
            Termination::Kill => (Disconnect::Reset, CrashMode::Kill),
            Termination::PowerCut(mode) => (Disconnect::Silent, mode),
            Termination::Vanish(mode) => (Disconnect::Blackhole, mode),
        };
        if self.is_gone() {
            return;
        }
        let resume_at = downtime.map(|downtime| clock::now() + downtime);
        let before = std::mem::replace(&mut self.state, MachineState::Down(resume_at, disconnect));
        let (MachineState::Up(process) | MachineState::Paused(process, _)) = before else { return };
        trace::note(
            "end",
            &[self.id.0, resume_at.unwrap_or(0)],
            format_args!("{} {termination:?}, back at {resume_at:?}", self.id),
        );
        self.disk = self.disk.crash(random, mode);
        net::disconnect(self.id, disconnect);
        process.kill(|| drop(std::mem::take(&mut *self.handles())));
    }

    /// Kills its process for good.
    pub fn lose_for_good(&mut self, random: &mut Random) {
        self.terminate(random, Termination::Kill, None);
        self.state = MachineState::Gone;
    }

    pub fn is_gone(&self) -> bool {
        matches!(self.state, MachineState::Gone)
    }

    /// SIGTERM: its process shuts down cleanly, in its own time.
    pub fn request_shutdown(&mut self) {
        trace::note("stop", &[self.id.0], format_args!("{} gets SIGTERM", self.id));
        self.stop.notify_one();
    }

    /// From now on its processes may exit for this reason.
    pub fn allow_exit(&mut self, cause: ExitCause) {
        self.allowed.push(AllowedExit { cause, last_start: None });
    }

    /// From now on only the current process may still exit for this reason.
    pub fn disallow_exit(&mut self, cause: ExitCause) {
        let starts = self.starts;
        let is_ongoing = |allowed: &&mut AllowedExit| allowed.cause == cause && allowed.last_start.is_none();
        self.allowed.iter_mut().filter(is_ongoing).for_each(|allowed| allowed.last_start = Some(starts));
    }

    /// The reasons for which its current process may exit.
    pub fn allowed_exits(&self) -> Vec<ExitCause> {
        let applies =
            |allowed: &&AllowedExit| allowed.last_start.is_none_or(|last_start| self.starts <= last_start);
        self.allowed.iter().filter(applies).map(|allowed| allowed.cause).collect()
    }

    /// Its process must have ended.
    pub fn replace_disk(&mut self, random: &mut Random, contents: MemoryStorage) {
        self.disk = self.disk.replaced(random, contents);
    }

    /// Stops stepping its process for a while.
    pub fn pause(&mut self, downtime: Millis) {
        let before = std::mem::replace(&mut self.state, MachineState::Down(None, Disconnect::Reset));
        self.state = match before {
            MachineState::Up(process) => {
                trace::note("pause", &[self.id.0, downtime], format_args!("{} for {downtime}", self.id));
                MachineState::Paused(process, clock::now() + downtime)
            }
            other => other,
        };
    }

    /// Resumes or restarts its process with the next step.
    pub fn resume(&mut self) {
        match &mut self.state {
            MachineState::Up(_) => {}
            MachineState::Paused(_, resume_at) => *resume_at = clock::now(),
            MachineState::Down(resume_at, _) if self.role != Role::Client => *resume_at = Some(clock::now()),
            MachineState::Down(..) | MachineState::Gone => {}
        }
    }

    /// Sets how far its wall clock is ahead.
    pub fn set_wall_offset(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
        if let MachineState::Up(process) | MachineState::Paused(process, _) = &mut self.state {
            process.set_wall_offset(offset_ms);
        }
    }

    /// Also wakes its process, whose threads may be waiting for the disk.
    pub fn set_hanging(&mut self, hanging: HangingCalls) {
        self.disk.set_hanging(hanging);
        if let MachineState::Up(process) | MachineState::Paused(process, _) = &mut self.state {
            process.wake();
        }
    }

    /// Whether a step until `until` would change nothing.
    pub fn is_idle(&self, until: Millis) -> bool {
        match &self.state {
            MachineState::Up(process) => process.is_idle(until),
            MachineState::Paused(_, resume_at) => *resume_at > clock::now(),
            MachineState::Down(..) | MachineState::Gone => false,
        }
    }

    /// Runs it until `until`. Returns why its process exited, if it did.
    pub fn step(&mut self, until: Millis) -> Option<String> {
        let now = clock::now();
        match &mut self.state {
            MachineState::Up(process) => process.step(until),
            MachineState::Paused(_, resume_at) if *resume_at > now => return None,
            MachineState::Paused(..) => {
                let before = std::mem::replace(&mut self.state, MachineState::Down(None, Disconnect::Reset));
                if let MachineState::Paused(mut process, _) = before {
                    process.step(until);
                    self.state = MachineState::Up(process);
                }
            }
            MachineState::Gone => {
                net::deliver(self.id, now);
                return None;
            }
            MachineState::Down(resume_at, disconnect) => {
                match disconnect {
                    Disconnect::Reset => net::deliver(self.id, now),
                    Disconnect::Silent | Disconnect::Blackhole => net::discard(self.id, now),
                }
                if resume_at.is_some_and(|resume_at| resume_at <= now) {
                    self.start();
                }
                return None;
            }
        }
        host::exit_reason(self.id)
    }
}
