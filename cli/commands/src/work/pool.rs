//! Takes jobs from a broker, runs them beside each other, extends their locks, and says what has become of them. When that
//! broker is lost it goes on at another one.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_client::{Client, ClientError, ErrorCode, WorkStream};
use vltava_proto::v1::work_request::Action;
use vltava_proto::v1::work_response::Event;
use vltava_proto::v1::{CloseQueue, Job, JobResult, JoinQueue, RejectJob, ReleaseJob};

use super::program::{Outcome, Program};
use crate::exit::{CliError, CliResult};
use crate::signals::Signals;
use crate::text::one_line;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// A broker may itself wait half a minute for a coordinator.
const JOIN_TIMEOUT: Duration = Duration::from_secs(40);
/// How long the last results are waited for.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The lock of a job is extended so many times within its duration.
const EXTENSIONS_PER_LOCK: u32 = 3;

/// Counts the streams, and the jobs of one.
type JobId = (u64, u64);

type Joining<'a> = Pin<Box<dyn Future<Output = Result<WorkStream, ClientError>> + 'a>>;

struct RunningJob {
    name: String,
    extension_interval: Duration,
    /// `None` once its lock is lost.
    extend_at: Option<Instant>,
}

#[derive(Default)]
struct Pool {
    parallel: u32,
    stream: Option<WorkStream>,
    streams: u64,
    tasks: JoinSet<(JobId, Outcome)>,
    running: BTreeMap<JobId, RunningJob>,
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
    while pool.end.is_none() || !pool.running.is_empty() {
        let extend_at = pool.running.values().filter_map(|job| job.extend_at).min();
        tokio::select! {
            biased;
            signal = signals.second() => {
                // Their jobs go back with the stream's end, as if they had not been begun.
                pool.tasks.shutdown().await;
                killed_by = Some(signal);
                break;
            }
            _ = signals.first(), if pool.end.is_none() => {
                pool.stop(Ok(()));
                if !pool.running.is_empty() {
                    eprintln!("vltava: waiting for the jobs that run ({}); Ctrl-C again kills them", pool.running.len());
                }
            }
            () = tokio::time::sleep_until(extend_at.unwrap_or_else(Instant::now)), if extend_at.is_some() => pool.extend(),
            Some(ended) = pool.tasks.join_next() => {
                let (id, outcome) = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                pool.finish(id, outcome);
            }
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
        eprintln!("vltava: {} done, {} rejected, {} failed", pool.done, pool.rejected, pool.failed);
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
    fn send(&self, (stream, _): JobId, action: Action) {
        if let Some(open) = self.stream.as_ref().filter(|_| stream == self.streams) {
            open.send(action);
        }
    }

    /// Jobs of a lost stream take up places, too.
    fn update_grant(&self) {
        let of_earlier = self.running.range(..(self.streams, 0)).count() as u32;
        let grant = if self.end.is_some() { 0 } else { self.parallel.saturating_sub(of_earlier) };
        self.send((self.streams, 0), Action::Grant(grant));
    }

    fn stop(&mut self, result: CliResult) {
        self.end.get_or_insert(result);
        self.update_grant();
    }

    fn begin_stream(&mut self, stream: WorkStream, join: &JoinQueue) {
        if self.streams == 0 {
            eprintln!("vltava: working on {} in group {}", join.topics.join(", "), one_line(&join.group_id));
        }
        (self.stream, self.streams) = (Some(stream), self.streams + 1);
        self.update_grant();
    }

    fn lose_stream(&mut self, error: Option<ClientError>) {
        self.stream = None;
        self.running.values_mut().for_each(|job| job.extend_at = None);
        match error {
            Some(error) if !error.is_retriable() => self.stop(Err(error.into())),
            _ if self.running.is_empty() => {}
            _ => eprintln!(
                "vltava: the broker was lost: the jobs that run ({}) will come again",
                self.running.len()
            ),
        }
    }

    fn begin(&mut self, job: Job, program: &Arc<Program>) {
        let id = (self.streams, job.id);
        // It was sent before the broker had the last grant.
        if self.end.is_some() || self.running.len() >= self.parallel as usize {
            return self.send(id, Action::GiveBack(job.id));
        }
        let offset = job.record.as_ref().map_or(0, |record| record.offset);
        let name = format!("{}-{} offset {offset}, attempt {}", job.topic, job.partition, job.attempt);
        let extension_interval = Duration::from_millis(job.lock_duration_ms.into()) / EXTENSIONS_PER_LOCK;
        self.running.insert(
            id,
            RunningJob { name, extension_interval, extend_at: Some(Instant::now() + extension_interval) },
        );
        let program = program.clone();
        self.tasks.spawn(async move { (id, program.run(&job).await) });
    }

    fn extend(&mut self) {
        let now = Instant::now();
        let due = self.running.iter_mut().filter(|(_, job)| job.extend_at.is_some_and(|at| at <= now));
        for ((_, id), job) in due {
            job.extend_at = Some(now + job.extension_interval);
            self.stream.iter().for_each(|stream| stream.send(Action::Extend(*id)));
        }
    }

    fn finish(&mut self, job_id: JobId, outcome: Outcome) {
        let Some(RunningJob { name, .. }) = self.running.remove(&job_id) else { return };
        let (stream, id) = job_id;
        match outcome {
            Outcome::Done => {
                self.done += 1;
                self.send(job_id, Action::Accept(id));
            }
            Outcome::Rejected(reason) => {
                self.rejected += 1;
                eprintln!("vltava: {name}: rejected: {}", one_line(&reason));
                self.send(job_id, Action::Reject(RejectJob { id, reason }));
            }
            Outcome::Failed(reason) => {
                self.failed += 1;
                eprintln!("vltava: {name}: failed: {}", one_line(&reason));
                self.send(job_id, Action::Release(ReleaseJob { id, delay_ms: None, reason }));
            }
            Outcome::NotStarted(why) => {
                let message =
                    format!("the program can't be started, and its record goes back: {}", one_line(&why));
                self.stop(Err(CliError::failed(message)));
                self.send(job_id, Action::GiveBack(id));
            }
        }
        if stream < self.streams {
            self.update_grant();
        }
    }

    fn note_result(&mut self, JobResult { id, error }: JobResult) {
        let Some(error) = error else { return };
        match self.running.get_mut(&(self.streams, id)) {
            Some(job) if job.extend_at.is_some() => {
                job.extend_at = None;
                eprintln!(
                    "vltava: {}: its lock can't be extended, so it may come again: {}",
                    job.name, error.message
                );
            }
            Some(_) => {}
            None => eprintln!("vltava: a job that has ended may come again: {}", error.message),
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
            eprintln!("vltava: the broker has not confirmed the last jobs: they may come again");
        }
    }
}
