//! Takes jobs from a broker, runs them beside each other, extends their locks, and says what has become of them. When that
//! broker is lost it goes on at another one.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{Id, JoinSet};
use tokio::time::Instant;
use vltava_client::{Client, ClientError, ErrorCode, WorkStream};
use vltava_proto::v1::work_request::Action;
use vltava_proto::v1::work_response::Event;
use vltava_proto::v1::{CloseQueue, Job, JobResult, JoinQueue, RejectJob, ReleaseJob};

use super::program::{Outcome, Program};
use super::running_job::RunningJob;
use super::terminal::{self, report};
use crate::exit::{CliError, CliResult};
use crate::signals::Signals;
use crate::text::one_line;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// A broker may itself wait half a minute for a coordinator.
const JOIN_TIMEOUT: Duration = Duration::from_secs(40);
/// How long the last results are waited for.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);

type Joining<'a> = Pin<Box<dyn Future<Output = Result<WorkStream, ClientError>> + 'a>>;

#[derive(Default)]
struct Pool {
    parallel: u32,
    stream: Option<WorkStream>,
    streams: u64,
    tasks: JoinSet<Outcome>,
    running: Vec<RunningJob>,
    /// The ids of this stream whose lost locks need no further message.
    superseded: BTreeSet<u64>,
    /// Set when no further job is begun, with the command's result.
    end: Option<CliResult>,
    done: u64,
    rejected: u64,
    failed: u64,
}

pub async fn run(client: Client, join: JoinQueue, program: Program, signals: &Signals) -> CliResult {
    let program = Arc::new(program);
    let mut pool = Pool { parallel: join.grant, ..Pool::default() };
    let mut joining: Option<Joining<'_>> = Some(Box::pin(open(&client, &join)));
    let mut killed_by = None;
    let mut hangups = terminal::listen(libc::SIGHUP)?;
    let mut suspensions = terminal::listen(libc::SIGTSTP)?;
    while pool.end.is_none() || !pool.running.is_empty() {
        let tick_at = pool.running.iter().filter_map(RunningJob::next_tick).min();
        tokio::select! {
            biased;
            signal = signals.second() => {
                // Their jobs go back with the stream's end, as if they had not been begun.
                pool.tasks.shutdown().await;
                killed_by = Some(signal);
                break;
            }
            _ = signals.first(), if pool.end.is_none() => pool.drain(),
            Some(()) = async { hangups.as_mut()?.recv().await }, if pool.end.is_none() => pool.drain(),
            Some(()) = async { suspensions.as_mut()?.recv().await } => pool.suspend(),
            () = tokio::time::sleep_until(tick_at.unwrap_or_else(Instant::now)), if tick_at.is_some() => pool.tick(),
            Some(ended) = pool.tasks.join_next_with_id() => match ended {
                Ok((task, outcome)) => pool.finish(task, Some(outcome)),
                Err(error) if error.is_cancelled() => pool.finish(error.id(), None),
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            },
            Some(joined) = async { Some(joining.as_mut()?.await) }, if pool.end.is_none() => {
                joining = None;
                match joined {
                    Ok(stream) => pool.begin_stream(stream, &join),
                    Err(error) => pool.stop(Err(error.into())),
                }
            }
            Some(event) = async { Some(pool.stream.as_mut()?.next().await) } => match event {
                Ok(Some(Event::Job(job))) => pool.begin(job, &program),
                Ok(Some(Event::Result(result))) => pool.note_result(result),
                Ok(None) | Err(_) => {
                    pool.lose_stream(event.err());
                    joining = Some(Box::pin(async {
                        tokio::time::sleep(RETRY_BACKOFF).await;
                        open(&client, &join).await
                    }));
                }
            },
        }
    }
    pool.close().await;
    if pool.streams > 0 {
        report(&format!("{} done, {} rejected, {} failed", pool.done, pool.rejected, pool.failed));
    }
    match killed_by {
        Some(signal) => signal.exit(),
        None => pool.end.unwrap_or(Ok(())),
    }
}

/// Fails only with an error that retries don't help with.
async fn open(client: &Client, join: &JoinQueue) -> Result<WorkStream, ClientError> {
    let wait = client.wait_for(format!("joining share group '{}'", join.group_id));
    loop {
        match tokio::time::timeout(JOIN_TIMEOUT, WorkStream::open(client, join.clone())).await {
            // A group would wait for such a topic, but its name may be mistyped.
            Ok(Err(error)) if error.is_retriable() && error.code() != ErrorCode::UnknownTopicOrPartition => {
                wait.because(&error);
            }
            Ok(opened) => return opened,
            Err(_) => wait.because("the broker does not respond"),
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

impl Pool {
    fn send(&self, stream: u64, action: Action) {
        if let Some(open) = self.stream.as_ref().filter(|_| stream == self.streams) {
            open.send(action);
        }
    }

    /// Jobs of a lost stream take up places, too.
    fn update_grant(&self) {
        let of_earlier = self.running.iter().filter(|it| it.stream < self.streams).count() as u32;
        let grant = if self.end.is_some() { 0 } else { self.parallel.saturating_sub(of_earlier) };
        self.send(self.streams, Action::Grant(grant));
    }

    fn stop(&mut self, result: CliResult) {
        self.end.get_or_insert(result);
        self.update_grant();
    }

    fn drain(&mut self) {
        self.stop(Ok(()));
        if !self.running.is_empty() {
            report(&format!(
                "waiting for the jobs that run ({}); Ctrl-C again kills them",
                self.running.len()
            ));
        }
    }

    /// A suspended worker can neither renew a lock nor kill the program that has lost it.
    fn suspend(&self) {
        if self.running.iter().any(|running| running.job.is_ordered) {
            report(
                "not suspended, because a key-ordered job would outlive its lock: Ctrl-C stops the worker",
            );
        } else {
            terminal::suspend();
        }
    }

    /// Returns whether it is closed.
    fn stop_if_output_closed(&mut self) -> bool {
        let is_closed = terminal::is_output_closed();
        if is_closed {
            self.stop(Err(CliError::failed(
                "standard output is closed: the remaining jobs stay in the queue",
            )));
        }
        is_closed
    }

    fn begin_stream(&mut self, stream: WorkStream, join: &JoinQueue) {
        if self.streams == 0 {
            report(&format!("working on {} in group {}", join.topics.join(", "), one_line(&join.group_id)));
            if stream.has_dead_letter_topic() == Some(false) {
                report(
                    "warning: the group has no dead-letter topic, so rejected jobs and those that fail their last attempt \
                     are dropped: set errors.deadletterqueue.topic.name with `vltava configs alter --group`",
                );
            }
        }
        (self.stream, self.streams) = (Some(stream), self.streams + 1);
        self.update_grant();
    }

    fn lose_stream(&mut self, error: Option<ClientError>) {
        self.stream = None;
        self.superseded.clear();
        self.running.iter_mut().for_each(|job| job.lose_lock("the broker was lost"));
        if let Some(error) = error.filter(|error| !error.is_retriable()) {
            self.stop(Err(error.into()));
        }
    }

    fn begin(&mut self, job: Job, program: &Arc<Program>) {
        self.stop_if_output_closed();
        let has_room = self.end.is_none() && self.running.len() < self.parallel as usize;
        let task = match self.running.iter().position(|it| it.has_record_of(&job)) {
            // The run that lost its lock continues under the new one.
            Some(index) if !self.running[index].is_killed => {
                let earlier = self.running.swap_remove(index);
                self.supersede(&earlier);
                self.update_grant();
                earlier.task
            }
            None if has_room => {
                let program = program.clone();
                let job = job.clone();
                self.tasks.spawn(async move { program.run(&job).await })
            }
            // It was sent before the broker had the last grant, or its killed run has not ended yet.
            Some(_) | None => return self.send(self.streams, Action::GiveBack(job.id)),
        };
        if job.is_ordered {
            self.send(self.streams, Action::Watch(job.id));
        }
        self.running.push(RunningJob::new(job, self.streams, task, Instant::now()));
    }

    /// A delivery whose lock is lost counts towards the grant until it is given back.
    fn supersede(&mut self, running: &RunningJob) {
        if running.stream == self.streams
            && let Some(stream) = &self.stream
        {
            self.superseded.insert(running.job.id);
            stream.send(Action::GiveBack(running.job.id));
        }
    }

    fn tick(&mut self) {
        let now = Instant::now();
        for running in &mut self.running {
            if running.tick(now)
                && let Some(stream) = &self.stream
            {
                stream.send(Action::Extend(running.job.id));
            }
        }
    }

    /// There is no outcome if the program was killed because its lock was lost.
    fn finish(&mut self, task: Id, outcome: Option<Outcome>) {
        let Some(index) = self.running.iter().position(|it| it.task.id() == task) else { return };
        let running = self.running.swap_remove(index);
        match outcome {
            Some(outcome) => {
                let action = self.settle(&running, outcome);
                self.send(running.stream, action);
            }
            None => {
                self.failed += u64::from(running.has_timed_out);
                self.supersede(&running);
            }
        }
        if running.stream < self.streams {
            self.update_grant();
        }
    }

    /// Counts and reports an outcome, and returns its acknowledgement.
    fn settle(&mut self, running: &RunningJob, outcome: Outcome) -> Action {
        let id = running.job.id;
        let name = running.name();
        match outcome {
            Outcome::Done => {
                self.done += 1;
                Action::Accept(id)
            }
            Outcome::Rejected(reason) => {
                self.rejected += 1;
                report(&format!("{name}: rejected: {}", one_line(&reason)));
                Action::Reject(RejectJob { id, reason })
            }
            Outcome::Failed(_) if self.stop_if_output_closed() => Action::GiveBack(id),
            Outcome::Failed(reason) => {
                self.failed += 1;
                report(&format!("{name}: failed: {}", one_line(&reason)));
                Action::Release(ReleaseJob { id, delay_ms: None, reason })
            }
            // The attempt counts, or one record could stop every worker for ever.
            Outcome::CommandMissing(reason) => {
                self.failed += 1;
                let message =
                    format!("{name}: a command of the program can't be started: {}", one_line(&reason));
                self.stop(Err(CliError::failed(message)));
                Action::Release(ReleaseJob { id, delay_ms: None, reason })
            }
            Outcome::NotStarted(why) => {
                let message =
                    format!("the program can't be started, and its record is released: {}", one_line(&why));
                self.stop(Err(CliError::failed(message)));
                Action::GiveBack(id)
            }
        }
    }

    fn note_result(&mut self, JobResult { id, error }: JobResult) {
        let is_superseded = self.superseded.remove(&id);
        match (self.running.iter_mut().find(|it| it.stream == self.streams && it.job.id == id), error) {
            (Some(running), None) => running.confirm_extension(),
            (Some(running), Some(error)) => running.lose_lock(&error.message),
            (None, Some(error)) if !is_superseded => {
                report(&format!("a job that has ended may come again: {}", error.message));
            }
            (None, _) => {}
        }
    }

    async fn close(&mut self) {
        let Some(mut stream) = self.stream.take() else { return };
        stream.send(Action::Close(CloseQueue {}));
        let results = async {
            while let Some(event) = stream.next().await? {
                if let Event::Result(result) = event {
                    self.note_result(result);
                }
            }
            Ok::<_, ClientError>(())
        };
        if !matches!(tokio::time::timeout(CLOSE_TIMEOUT, results).await, Ok(Ok(()))) {
            report("the broker has not confirmed the last jobs: they may be delivered again");
        }
    }
}
