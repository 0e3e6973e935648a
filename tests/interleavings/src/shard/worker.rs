//! A worker without partitions, which the product's `threads.rs` runs. It has one command for each way in which a
//! real turn depends on other threads, and the names that `threads.rs` expects.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use vltava_model::Offset;
use vltava_storage::hang_detection::CallTimer;

use super::relief::{Relief, ShardSender};
use crate::durability::{CommitClaim, EntryBody, Journal};
use crate::sync::mpsc::Sender;
use crate::vltava_threads::Notifier;
use crate::vltava_threads::queue::{self, Receiver};
use crate::{clock, journal};

include!(concat!(env!("OUT_DIR"), "/threads.rs"));

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Responds at once, and can run on the sender's thread.
    Ping,
    /// Responds when its journal entry is durable.
    Append,
    /// Responds when a timer fires.
    SetTimer,
    /// Waits within its turn until nothing is in flight.
    Truncate,
    Close,
}

#[derive(Debug)]
pub struct Command {
    pub action: Action,
    pub response: Sender<()>,
}

pub type Completion = Sender<()>;

pub trait InlineRunner: Send + Sync {
    fn try_run(&self, command: Command) -> Option<Command>;
}

#[derive(Clone)]
pub struct ShardHandle {
    pub queue: ShardSender<Command>,
    pub runner: Arc<OnceLock<Weak<dyn InlineRunner>>>,
}

impl ShardHandle {
    fn relief(&self) -> &Arc<Relief> {
        self.queue.relief()
    }

    fn set_runner(&self, runner: Weak<dyn InlineRunner>) {
        self.runner.set(runner).unwrap();
    }
}

struct ShardCalls;

impl ShardCalls {
    fn attend(&self) -> Arc<CallTimer> {
        Arc::default()
    }
}

struct BrokerState {
    shard_calls: ShardCalls,
    journal: Arc<Journal>,
}

struct TurnResources {
    done: ShardSender<Completion>,
    completions: Arc<Receiver<Completion>>,
}

#[derive(Clone, Copy)]
struct Pause {
    until: Instant,
    is_accepting_commands: bool,
}

enum LoopControl {
    Continue,
    Exit,
}

struct Timer {
    due: Instant,
    response: Sender<()>,
}

pub struct Worker {
    pub shard: ShardHandle,
    state: Arc<BrokerState>,
    notifier: Notifier,
    commands: Arc<Receiver<Command>>,
    resources: TurnResources,
    unsubmitted: Vec<Completion>,
    in_flight: usize,
    /// Whether the primary thread left its last turn to commit, and so runs another before it sleeps.
    is_primary_returning: bool,
    timers: Vec<Timer>,
}

impl Worker {
    pub fn new(journal: Arc<Journal>) -> Self {
        let notifier = Notifier::new();
        let (sender, commands) = queue::unbounded(&notifier);
        let (done, completions) = queue::unbounded(&notifier);
        let shard = ShardHandle { queue: ShardSender::new(sender, Arc::default()), runner: Arc::default() };
        let done = ShardSender::new(done, shard.relief().clone());
        Self {
            shard,
            state: Arc::new(BrokerState { shard_calls: ShardCalls, journal }),
            notifier,
            commands: Arc::new(commands),
            resources: TurnResources { done, completions: Arc::new(completions) },
            unsubmitted: Vec::new(),
            in_flight: 0,
            is_primary_returning: false,
            timers: Vec::new(),
        }
    }

    fn pause(&self) -> Pause {
        let until = self.timers.first().map_or(clock::now() + clock::NEVER, |timer| timer.due);
        Pause { until, is_accepting_commands: true }
    }

    fn begin_turn(&mut self) -> LoopControl {
        while let Some(completion) = self.resources.completions.try_recv().unwrap() {
            self.complete(&completion);
        }
        while let Some(Command { action, response }) = self.commands.try_recv().unwrap() {
            match action {
                Action::Ping => response.send(()).unwrap(),
                Action::Append => self.unsubmitted.push(response),
                Action::SetTimer => self.timers.push(Timer { due: clock::now() + clock::SOON, response }),
                Action::Truncate => {
                    self.submit();
                    while self.in_flight > 0 {
                        self.complete(&self.resources.completions.recv().unwrap());
                    }
                    response.send(()).unwrap();
                }
                Action::Close => return LoopControl::Exit,
            }
        }
        LoopControl::Continue
    }

    fn end_turn(&mut self) {
        assert!(self.is_primary_returning, "the primary thread may sleep past a timer of this turn");
        self.submit_and_fire_timers();
    }

    fn submit_and_fire_timers(&mut self) {
        self.submit();
        for timer in self.timers.extract_if(.., |timer| timer.due <= clock::now()) {
            timer.response.send(()).unwrap();
        }
    }

    fn end_turn_with_claim(&mut self) -> Option<CommitClaim> {
        let claim = if self.unsubmitted.is_empty() { None } else { self.state.journal.claim() };
        self.is_primary_returning = claim.is_some();
        self.submit_and_fire_timers();
        claim
    }

    fn run_inline(&mut self, command: Command) -> Option<Command> {
        if self.commands.is_ready() {
            return Some(command);
        }
        command.response.send(()).unwrap();
        None
    }

    fn submit(&mut self) {
        for completion in self.unsubmitted.drain(..) {
            let done = self.resources.done.clone();
            let entry = journal::entry(0, EntryBody::Sync { end_offset: Offset::ZERO, segments: Vec::new() });
            // The shard may have exited.
            self.state.journal.submit(vec![entry], Box::new(move |_| drop(done.send(completion)))).unwrap();
            self.in_flight += 1;
        }
    }

    fn complete(&mut self, completion: &Completion) {
        self.in_flight -= 1;
        completion.send(()).unwrap();
    }
}
