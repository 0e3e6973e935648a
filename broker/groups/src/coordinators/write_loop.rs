//! The write loop of every coordinator: run requests, append their records, and then respond.
//!
//! Requests that arrive during an append run together in the next turn, and share one append. So at most one
//! append is in flight, and if the log rejects it, the state machine is rolled back.

use std::collections::VecDeque;

use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_model::ErrorCode;

use super::host::{Host, RETRY_BACKOFF, TurnResult};
use super::job::Job;
use super::log::AppendOutcome;

const MAX_JOBS_PER_TURN: usize = 256;

/// Serves requests until the log's content is uncertain or the queue is closed. Then it fails all pending
/// requests.
pub async fn serve<H: Host>(
    host: &mut H,
    mut machine: H::StateMachine,
    queue: &mut mpsc::Receiver<Job<H::StateMachine>>,
) {
    host.on_loaded(&mut machine);
    let mut jobs = VecDeque::new();
    let mut expire_at = Instant::now() + host.expiry_interval();
    let code = loop {
        if jobs.is_empty() {
            let wake_at = host.next_tick(&machine).map_or(expire_at, |due| due.min(expire_at));
            tokio::select! {
                biased;
                job = queue.recv() => match job {
                    Some(job) => jobs.push_back(job),
                    None => break ErrorCode::NotCoordinator,
                },
                () = host.wait_for_input() => {}
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
        while jobs.len() < MAX_JOBS_PER_TURN
            && let Ok(job) = queue.try_recv()
        {
            jobs.push_back(job);
        }
        let is_expiry_due = expire_at <= Instant::now();
        if is_expiry_due {
            expire_at = Instant::now() + host.expiry_interval();
        }
        if let Err(code) = write_turn(host, &mut machine, &mut jobs, is_expiry_due).await {
            break code;
        }
    };
    host.pending_replies().refuse_from(0, code);
    host.on_unloaded();
}

/// Fails if the state machine may now differ from the log.
async fn write_turn<H: Host>(
    host: &mut H,
    machine: &mut H::StateMachine,
    jobs: &mut VecDeque<Job<H::StateMachine>>,
    is_expiry_due: bool,
) -> Result<(), ErrorCode> {
    let before = machine.clone();
    let first_token = host.pending_replies().next_token();
    let TurnResult { records, executed, effects } = host.turn(machine, jobs, is_expiry_due);
    let outcome = host.append(records).await;
    let (AppendOutcome::Rejected(code) | AppendOutcome::Unknown(code)) = outcome else {
        executed.into_iter().for_each(|job| job.complete(Ok(())));
        host.apply_effects(machine, effects).await;
        return Ok(());
    };
    executed.into_iter().for_each(|job| job.complete(Err(code)));
    let has_input = host.discard_effects(effects, code);
    if matches!(outcome, AppendOutcome::Unknown(_)) {
        return Err(code);
    }
    *machine = before;
    // The rollback does not affect requests that were already pending before this turn.
    host.pending_replies().refuse_from(first_token, code);
    if has_input || host.next_tick(machine).is_some_and(|due| due <= Instant::now()) {
        // The next turn would start immediately, and the log would reject the same records again.
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vltava_model::Refusal;

    use super::*;
    use crate::coordinators::job::{self, PendingReplies, StateMachine};
    use crate::coordinators::log::StateLog;

    const CODE: ErrorCode = ErrorCode::CoordinatorNotAvailable;

    #[derive(Clone)]
    struct Counter(u32);

    struct Turn<'a> {
        count: &'a mut u32,
        waiting: &'a mut PendingReplies<()>,
    }

    impl StateMachine for Counter {
        type Turn<'a> = Turn<'a>;
    }

    /// Each turn's only record is the outcome of its append.
    struct ScriptedHost {
        outcomes: VecDeque<AppendOutcome>,
        waiting: PendingReplies<()>,
    }

    impl Host for ScriptedHost {
        type StateMachine = Counter;
        type Reply = ();
        type Record = AppendOutcome;
        type Effects = ();

        const WHAT: &'static str = "counters";

        fn log(&self) -> &StateLog {
            unreachable!("the write loop reaches the log only through `append`")
        }

        async fn load(&self) -> Result<Counter, Refusal> {
            Ok(Counter(0))
        }

        fn pending_replies(&mut self) -> &mut PendingReplies<()> {
            &mut self.waiting
        }

        fn expiry_interval(&self) -> Duration {
            Duration::from_secs(3600)
        }

        fn turn(
            &mut self,
            counter: &mut Counter,
            jobs: &mut VecDeque<Job<Counter>>,
            _: bool,
        ) -> TurnResult<Self> {
            let executed =
                job::run_all(jobs, &mut Turn { count: &mut counter.0, waiting: &mut self.waiting });
            TurnResult { records: Vec::from_iter(self.outcomes.pop_front()), executed, effects: () }
        }

        async fn append(&self, records: Vec<AppendOutcome>) -> AppendOutcome {
            records[0]
        }
    }

    fn start(outcomes: &[AppendOutcome]) -> mpsc::Sender<Job<Counter>> {
        let mut host =
            ScriptedHost { outcomes: outcomes.to_vec().into(), waiting: PendingReplies::default() };
        let (jobs, mut queue) = mpsc::channel(8);
        tokio::spawn(async move { serve(&mut host, Counter(0), &mut queue).await });
        jobs
    }

    async fn increment(jobs: &mpsc::Sender<Job<Counter>>) -> Result<u32, ErrorCode> {
        let (job, response) = Job::<Counter>::new(|turn| {
            *turn.count += 1;
            *turn.count
        });
        jobs.try_send(job).expect("the queue has room");
        response.await.expect("every job gets a response")
    }

    fn defer(jobs: &mpsc::Sender<Job<Counter>>) -> tokio::sync::oneshot::Receiver<Result<(), ErrorCode>> {
        let (job, response) = Job::<Counter>::deferred(|turn, reply| _ = turn.waiting.add(reply));
        jobs.try_send(job).expect("the queue has room");
        response
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejected_append_rolls_back_only_its_own_turn() {
        let jobs = start(&[AppendOutcome::Durable, AppendOutcome::Rejected(CODE), AppendOutcome::Durable]);
        let earlier = defer(&jobs);
        assert_eq!(increment(&jobs).await, Ok(1));
        let rejected = defer(&jobs);
        assert_eq!(increment(&jobs).await, Err(CODE));
        assert_eq!(rejected.await, Ok(Err(CODE)));
        assert_eq!(increment(&jobs).await, Ok(2));
        drop(jobs);
        assert_eq!(earlier.await, Ok(Err(ErrorCode::NotCoordinator)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_append_with_unknown_outcome_fails_all_requests_and_ends_the_loop() {
        let jobs = start(&[AppendOutcome::Durable, AppendOutcome::Unknown(CODE)]);
        let earlier = defer(&jobs);
        assert_eq!(increment(&jobs).await, Ok(1));
        assert_eq!(increment(&jobs).await, Err(CODE));
        assert_eq!(earlier.await, Ok(Err(CODE)));
        assert!(jobs.is_closed());
    }
}
