//! What each kind of coordinator supplies to the shared life cycle and write loop.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::{ErrorCode, Refusal};

use super::job::{ExecutedJob, Job, PendingReplies, StateMachine};
use super::log::{AppendOutcome, StateLog};

/// The delay before a failed read or append is retried.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// Runs a coordinator's state machine.
pub trait Host: Sized + Send + 'static {
    /// It is cloned before every turn to allow a rollback, so cloning must be cheap.
    type StateMachine: StateMachine + Clone;
    /// The response to a request that stays pending beyond its turn.
    type Reply;
    type Record: Send;
    /// The results of a turn that must wait until its records are durable.
    type Effects: Send;

    /// What it coordinates, for log lines: for example `groups`.
    const WHAT: &'static str;

    fn log(&self) -> &StateLog;

    /// Builds the state machine from the log.
    fn load(&self) -> impl Future<Output = Result<Self::StateMachine, Refusal>> + Send;

    /// Called before the first turn of a newly loaded state machine.
    fn on_loaded(&mut self, _machine: &mut Self::StateMachine) {}

    /// Called after the last turn of a state machine.
    fn on_unloaded(&mut self) {}

    fn pending_replies(&mut self) -> &mut PendingReplies<Self::Reply>;

    /// How often a turn deletes expired state.
    fn expiry_interval(&self) -> Duration;

    fn next_tick(&self, _machine: &Self::StateMachine) -> Option<Instant> {
        None
    }

    /// Completes when something other than a request or a timer needs a turn. It must be cancellation safe.
    fn wait_for_input(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Runs the queued requests in order, and then the timers. Requests left in `jobs` run in the next turn.
    fn turn(
        &mut self,
        machine: &mut Self::StateMachine,
        jobs: &mut VecDeque<Job<Self::StateMachine>>,
        is_expiry_due: bool,
    ) -> TurnResult<Self>;

    fn append(&self, records: Vec<Self::Record>) -> impl Future<Output = AppendOutcome> + Send;

    /// Called once the turn's records are durable.
    fn apply_effects(
        &mut self,
        _machine: &mut Self::StateMachine,
        _effects: Self::Effects,
    ) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Called instead if the append failed. Returns whether the turn had input that the next one must process
    /// again.
    fn discard_effects(&mut self, _effects: Self::Effects, _code: ErrorCode) -> bool {
        false
    }
}

pub struct TurnResult<H: Host> {
    pub records: Vec<H::Record>,
    pub executed: Vec<ExecutedJob>,
    pub effects: H::Effects,
}
