//! Combines the fetches of all partitions that one source broker leads into one fetch session.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};
use vltava_kafka_client::{
    Error, FetchLimits, FetchPosition, FetchSession, Fetched, FetchedRecords, LogEnds, TopicPartition,
};
use vltava_threads::lock;

use super::budget::Budget;
use super::throttle::{Pause, Throttle};

/// How long the source may hold a fetch. A partition that joins meanwhile has to wait.
const IDLE_WAIT: Duration = Duration::from_millis(500);
/// The wait during [`SETTLING_TIME`] after partitions have joined or left, when more are likely to join.
const UNSETTLED_WAIT: Duration = Duration::from_millis(50);
const SETTLING_TIME: Duration = Duration::from_secs(1);
/// How long the next fetch waits for the partitions that are converting the last response.
const CONVERSION_WAIT: Duration = Duration::from_millis(100);
/// The least time between fetches of less than [`SMALL_FETCH_BYTES`], so that a trickle of records is appended in
/// groups. It grows with the session, because each fetch visits every partition on both sides.
const LINGER: Duration = Duration::from_millis(5);
const LINGER_PER_PARTITION: Duration = Duration::from_micros(4);
const SMALL_FETCH_BYTES: usize = 256 << 10;
/// At a low rate, one large batch pauses fetching for minutes. Reading the log ends meanwhile keeps the lag known.
const PAUSED_POLL_INTERVAL: Duration = Duration::from_secs(2);
const QUEUE_LENGTH: usize = 1024;

/// When a fetch from a source broker last succeeded. A session confirms idle partitions by omitting them.
pub(super) type LastSuccess = Arc<Mutex<Option<Instant>>>;

pub(super) struct PartitionResponse {
    pub records: FetchedRecords,
    /// The memory of the whole response.
    pub memory: Arc<OwnedSemaphorePermit>,
}

pub(super) enum FetchOutcome {
    Response(PartitionResponse),
    /// Nothing was fetched yet, and the request has to be repeated.
    Throttled(LogEnds),
}

type Reply = oneshot::Sender<Result<FetchOutcome, Error>>;

struct Request {
    position: FetchPosition,
    is_first: bool,
    reply: Reply,
}

/// The session ends when this is dropped.
pub(super) struct Fetcher {
    requests: mpsc::Sender<Request>,
    pub last_success: LastSuccess,
}

impl Fetcher {
    pub fn start(session: FetchSession, budget: Arc<Budget>, throttle: Arc<Throttle>) -> Self {
        let (requests, receiver) = mpsc::channel(QUEUE_LENGTH);
        let last_success = LastSuccess::default();
        let task = FetcherTask {
            session,
            budget,
            throttle,
            last_success: last_success.clone(),
            members: BTreeMap::new(),
            positions: Vec::new(),
            converting: 0,
            single_fetches: 0,
            pause: None,
            changed_at: Instant::now(),
        };
        tokio::spawn(task.run(receiver));
        Self { requests, last_success }
    }

    /// Waits until the source has records or other offsets for the partition. With `is_first` it reports the offsets
    /// even if they have not changed.
    pub async fn fetch(&self, position: FetchPosition, is_first: bool) -> Result<FetchOutcome, Error> {
        let (reply, replied) = oneshot::channel();
        // A request that cannot be sent drops its reply.
        let _ = self.requests.send(Request { position, is_first, reply }).await;
        replied.await.unwrap_or_else(|_| Err(cancelled()))
    }
}

/// The result of a request that a newer task of its partition, or a shutdown, has displaced.
pub(super) fn cancelled() -> Error {
    Error::Properties("the request to the source was cancelled".to_owned())
}

struct Member {
    /// The index into [`FetcherTask::positions`].
    index: usize,
    /// `None` between a response and the partition's next request.
    reply: Option<Reply>,
}

struct FetcherTask {
    session: FetchSession,
    budget: Arc<Budget>,
    throttle: Arc<Throttle>,
    last_success: LastSuccess,
    members: BTreeMap<TopicPartition, Member>,
    /// Sorted during a fetch. They are updated in place, since most partitions of a large session are idle.
    positions: Vec<FetchPosition>,
    /// How many members are expected to send their next request soon.
    converting: usize,
    /// How many partitions are still to be fetched alone, to find the one whose batch made a response too large.
    single_fetches: usize,
    pause: Option<Pause>,
    changed_at: Instant,
}

impl FetcherTask {
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        loop {
            if let Some(pause) = self.pause.take() {
                self.pause = pause.wait(PAUSED_POLL_INTERVAL).await;
            }
            let before = self.members.len();
            if before == 0 {
                let Some(request) = requests.recv().await else { return };
                self.session.reset();
                self.add(request);
            }
            let deadline = Instant::now() + CONVERSION_WAIT;
            while self.converting > 0
                && let Ok(Some(request)) = timeout_at(deadline, requests.recv()).await
            {
                self.add(request);
            }
            while let Ok(request) = requests.try_recv() {
                self.add(request);
            }
            self.converting = 0;
            self.members.retain(|_, member| member.reply.as_ref().is_some_and(|reply| !reply.is_closed()));
            if self.positions.len() != before || self.members.len() != before {
                self.rebuild_positions();
            }
            if self.members.is_empty() {
                continue;
            }
            if self.pause.is_some() {
                self.report_log_ends().await;
            } else {
                self.fetch().await;
            }
        }
    }

    fn add(&mut self, Request { position, is_first, reply }: Request) {
        let Some(member) = self.members.get_mut(&position.partition) else {
            self.members.insert(
                position.partition.clone(),
                Member { index: self.positions.len(), reply: Some(reply) },
            );
            return self.positions.push(position);
        };
        self.positions[member.index] = position;
        if member.reply.replace(reply).is_none() {
            self.converting = self.converting.saturating_sub(1);
        }
        if is_first {
            // The source would omit a partition that it has reported before.
            self.session.reset();
        }
    }

    fn rebuild_positions(&mut self) {
        let before = std::mem::take(&mut self.positions);
        for (index, member) in self.members.values_mut().enumerate() {
            self.positions.push(before[member.index].clone());
            member.index = index;
        }
        self.changed_at = Instant::now();
    }

    async fn report_log_ends(&mut self) {
        let results = self.session.log_ends(&self.positions).await;
        for (index, result) in results.into_iter().enumerate() {
            // The partition would take this error for an oversized batch. Without a reply its lag becomes unknown.
            if !matches!(result, Err(Error::TooLarge { .. })) {
                self.respond(index, result.map(FetchOutcome::Throttled));
            }
        }
    }

    async fn fetch(&mut self) {
        let started_at = Instant::now();
        let mut range = 0..self.positions.len();
        let mut max_wait = if self.changed_at.elapsed() < SETTLING_TIME { UNSETTLED_WAIT } else { IDLE_WAIT };
        if self.single_fetches > 0 {
            self.single_fetches = self.single_fetches.min(range.end) - 1;
            range = self.single_fetches..self.single_fetches + 1;
            max_wait = Duration::ZERO;
        }
        let max_bytes = self.throttle.fetch_bytes();
        let limits = FetchLimits { max_wait, max_bytes, partition_max_bytes: max_bytes };
        let memory = &self.budget.response_bytes;
        let result = self
            .session
            .fetch_reserving(&self.positions[range.clone()], limits, |bytes| memory.acquire(bytes))
            .await;
        match result {
            Ok((fetched, memory)) => {
                *lock(&self.last_success) = Some(Instant::now());
                let bytes = self.distribute(range.start, fetched, memory);
                self.pause = self.throttle.pause(bytes, self.session.throttled_until());
                if bytes < SMALL_FETCH_BYTES {
                    sleep_until(started_at + LINGER + LINGER_PER_PARTITION * range.len() as u32).await;
                }
            }
            Err(Error::TooLarge { .. }) if range.len() > 1 => self.single_fetches = range.len(),
            Err(error) => range.for_each(|index| self.respond(index, Err(error.clone()))),
        }
    }

    /// Returns the size of the records.
    fn distribute(
        &mut self,
        first_index: usize,
        fetched: Vec<Fetched>,
        memory: OwnedSemaphorePermit,
    ) -> usize {
        let memory = Arc::new(memory);
        let mut bytes = 0;
        for Fetched { position, result } in fetched {
            bytes += result.as_ref().map_or(0, |fetched| fetched.records.len());
            self.respond(
                first_index + position,
                result.map(|records| {
                    FetchOutcome::Response(PartitionResponse { records, memory: memory.clone() })
                }),
            );
        }
        bytes
    }

    fn respond(&mut self, index: usize, result: Result<FetchOutcome, Error>) {
        let is_ok = result.is_ok();
        let reply =
            self.members.get_mut(&self.positions[index].partition).and_then(|member| member.reply.take());
        if reply.is_some_and(|reply| reply.send(result).is_ok()) && is_ok {
            self.converting += 1;
        }
    }
}
