//! The batches of one partition that wait to be sent.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;
use vltava_model::batch::{BatchBuilder, Compression};
use vltava_model::locking::MutexExt;
use vltava_model::{Offset, PartitionIndex};

use super::options::ProducerOptions;
use super::{Callback, Record, Written};
use crate::error::ClientError;

/// Where a record's result goes.
pub(super) enum Completion {
    Delivery(oneshot::Sender<Result<Written, ClientError>>),
    Callback(Callback),
}

impl Completion {
    fn complete(self, outcome: Result<Written, ClientError>) {
        match self {
            Self::Delivery(sender) => {
                // The caller may have dropped the `Delivery`.
                let _ = sender.send(outcome);
            }
            Self::Callback(callback) => callback(outcome),
        }
    }
}

/// A batch's records, with their completions and their share of `buffer.memory`.
pub(super) struct BufferedBatch {
    pub(super) builder: BatchBuilder,
    pub(super) created: Instant,
    completions: Vec<Completion>,
    _permits: Vec<OwnedSemaphorePermit>,
}

impl BufferedBatch {
    /// Splits off the completions of the first `count` records. The last part keeps all memory permits.
    pub(super) fn take_front(&mut self, count: usize) -> Self {
        let others = self.completions.split_off(count.min(self.completions.len()));
        let memory_permit = if others.is_empty() { std::mem::take(&mut self._permits) } else { Vec::new() };
        Self {
            builder: BatchBuilder::new(Compression::None),
            created: self.created,
            completions: std::mem::replace(&mut self.completions, others),
            _permits: memory_permit,
        }
    }

    /// Takes over the records of the next batch, or returns it if they don't fit.
    fn merge(&mut self, mut next: Self, max_bytes: usize) -> Option<Self> {
        if self.builder.append_all(&next.builder, max_bytes).is_err() {
            return Some(next);
        }
        self.completions.append(&mut next.completions);
        self._permits.append(&mut next._permits);
        None
    }

    /// Completes all records, with offsets from `base` on if that is known.
    pub(super) fn succeed(self, partition: PartitionIndex, base: Option<Offset>) {
        for (i, completion) in (0..).zip(self.completions) {
            let offset = base.and_then(|base| base.checked_add(i));
            completion.complete(Ok(Written { partition, offset }));
        }
    }

    pub(super) fn fail(self, error: &ClientError) {
        for completion in self.completions {
            completion.complete(Err(error.clone()));
        }
    }
}

#[derive(Default)]
struct AccumulatorState {
    open: Option<BufferedBatch>,
    /// The last batch's uncompressed size: the initial capacity of the next one.
    last_bytes: usize,
    ready: VecDeque<BufferedBatch>,
    /// Batches that the sender has taken and not completed.
    incomplete: usize,
    is_open_due: bool,
    is_flushing: bool,
    is_closed: bool,
}

pub(super) struct Accumulator {
    options: Arc<ProducerOptions>,
    /// `batch.size`, or the topic's limit if that is lower.
    batch_size: AtomicUsize,
    batches: Mutex<AccumulatorState>,
    wakeup: Notify,
    drained: Notify,
}

pub(super) enum AppendError {
    /// The accumulator is closed. Returns the arguments, for another accumulator.
    Closed(Completion, OwnedSemaphorePermit),
    /// The record can't be encoded.
    Refused(ClientError),
}

/// What the sender should do next.
pub(super) enum NextBatch {
    Batch(Box<BufferedBatch>),
    /// No batch is ready: try again at this time, or when notified.
    Wait(Option<Instant>),
    /// Closed and empty.
    Closed,
}

impl Accumulator {
    pub(super) fn new(options: Arc<ProducerOptions>) -> Self {
        let batch_size = AtomicUsize::new(options.batch_size);
        Self { options, batch_size, batches: Mutex::default(), wakeup: Notify::new(), drained: Notify::new() }
    }

    fn batches(&self) -> MutexGuard<'_, AccumulatorState> {
        self.batches.locked()
    }

    /// Lowers the batch size to the topic's limit. A single record may still exceed it.
    pub(super) fn limit(&self, bytes: usize) {
        self.batch_size.store(self.options.batch_size.min(bytes), Ordering::Relaxed);
    }

    /// Counts the `more` additional batches from a split.
    pub(super) fn add_split_batches(&self, more: usize) {
        self.batches().incomplete += more;
    }

    /// Adds a record to the open batch.
    pub(super) fn append(
        &self,
        record: &Record,
        completion: Completion,
        memory_permit: OwnedSemaphorePermit,
    ) -> Result<(), AppendError> {
        let timestamp = record.timestamp_ms.unwrap_or_else(now_ms);
        let batch_size = self.batch_size.load(Ordering::Relaxed);
        let size = memory_permit.num_permits();
        let mut batches = self.batches();
        if batches.is_closed {
            return Err(AppendError::Closed(completion, memory_permit));
        }
        let is_full = batches
            .open
            .as_ref()
            .is_some_and(|open| open.builder.encoded_len_estimate() + size > batch_size.max(size));
        if is_full {
            batches.close_open();
        }
        let is_new = batches.open.is_none();
        // Some slack, since record sizes vary.
        let expected = batches.last_bytes + batches.last_bytes / 16;
        let open = batches.open.get_or_insert_with(|| BufferedBatch {
            builder: BatchBuilder::with_capacity(self.options.compression, expected),
            created: Instant::now(),
            completions: Vec::new(),
            _permits: Vec::new(),
        });
        open.builder
            .append(timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers)
            .map_err(|error| AppendError::Refused(ClientError::new(error.code(), error.to_string())))?;
        open.completions.push(completion);
        match open._permits.last_mut() {
            Some(held) => held.merge(memory_permit),
            None => open._permits.push(memory_permit),
        }
        let is_now_full = open.builder.encoded_len_estimate() >= batch_size;
        drop(batches);
        if is_new || is_full || is_now_full {
            self.wakeup.notify_one();
        }
        Ok(())
    }

    pub(super) fn next(&self) -> NextBatch {
        let mut batches = self.batches();
        if batches.ready.is_empty() {
            let due = batches.open.as_ref().map(|open| {
                let is_full = open.builder.encoded_len_estimate() >= self.batch_size.load(Ordering::Relaxed);
                if is_full || batches.is_open_due || batches.is_flushing || batches.is_closed {
                    Instant::now()
                } else {
                    // Lingering must leave time for delivery.
                    open.created + self.options.linger.min(self.options.delivery_timeout / 2)
                }
            });
            match due {
                Some(due) if due <= Instant::now() => batches.close_open(),
                Some(due) => return NextBatch::Wait(Some(due)),
                None if batches.is_closed => return NextBatch::Closed,
                None => return NextBatch::Wait(None),
            }
        }
        match batches.ready.pop_front() {
            Some(batch) => {
                batches.incomplete += 1;
                NextBatch::Batch(Box::new(batch))
            }
            None => NextBatch::Wait(None),
        }
    }

    /// Merges the full batches that wait behind `batch`, which must be the last one taken, into it.
    pub(super) fn merge_backlog(&self, batch: &mut BufferedBatch, max_bytes: usize) {
        let room = max_bytes.saturating_sub(batch.builder.encoded_len_estimate());
        let mut bytes = 0;
        let mut backlog = VecDeque::new();
        let mut batches = self.batches();
        while let Some(next) =
            batches.ready.pop_front_if(|next| bytes + next.builder.encoded_len_estimate() <= room)
        {
            bytes += next.builder.encoded_len_estimate();
            backlog.push_back(next);
        }
        // The application keeps appending while the records are copied.
        drop(batches);
        // Some slack, since the records' offset and timestamp deltas get longer.
        batch.builder.reserve(bytes + bytes / 16);
        while let Some(next) = backlog.pop_front() {
            if let Some(next) = batch.merge(next, max_bytes) {
                let mut batches = self.batches();
                backlog.into_iter().rev().chain([next]).for_each(|rest| batches.ready.push_front(rest));
                return;
            }
        }
    }

    /// When the oldest batch that the sender has not taken was created.
    pub(super) fn oldest_created_at(&self) -> Option<Instant> {
        let batches = self.batches();
        Some(batches.ready.front().or(batches.open.as_ref())?.created)
    }

    /// Takes the oldest batch if it has expired, even if it is still open.
    pub(super) fn expired(&self, now: Instant) -> Option<Box<BufferedBatch>> {
        let is_expired = |batch: &BufferedBatch| self.options.expiry(batch.created) <= now;
        let mut batches = self.batches();
        if batches.ready.is_empty() && batches.open.as_ref().is_some_and(is_expired) {
            batches.close_open();
        }
        let batch = batches.ready.pop_front_if(|batch| is_expired(batch))?;
        batches.incomplete += 1;
        Some(Box::new(batch))
    }

    /// Called when a batch that the sender took has succeeded or failed.
    pub(super) fn complete_batch(&self) {
        let mut batches = self.batches();
        batches.incomplete -= 1;
        if batches.is_empty() {
            batches.is_flushing = false;
            self.drained.notify_waiters();
        }
    }

    /// Waits for a notification, at most until `until`.
    pub(super) async fn wait(&self, until: Option<Instant>) {
        let wakeup = self.wakeup.notified();
        match until {
            Some(until) => drop(tokio::time::timeout_at(until, wakeup).await),
            None => wakeup.await,
        }
    }

    /// Closes the open batch at once.
    pub(super) fn flush(&self) {
        let mut batches = self.batches();
        if !batches.is_empty() {
            batches.is_flushing = true;
        }
        drop(batches);
        self.wakeup.notify_one();
    }

    /// Unlike [`Self::flush`], it lets later batches linger again. The open batch takes records until it is sent.
    pub(super) fn end_linger(&self) {
        let mut batches = self.batches();
        if batches.open.is_some() && !std::mem::replace(&mut batches.is_open_due, true) {
            self.wakeup.notify_one();
        }
    }

    /// Rejects further records. Buffered ones are still sent.
    pub(super) fn close(&self) {
        self.batches().is_closed = true;
        self.wakeup.notify_one();
    }

    /// Whether all records have completed.
    pub(super) fn is_drained(&self) -> bool {
        self.batches().is_empty()
    }

    /// Waits until all records have completed.
    pub(super) async fn drained(&self) {
        loop {
            let drained = self.drained.notified();
            if self.batches().is_empty() {
                return;
            }
            drained.await;
        }
    }
}

impl AccumulatorState {
    fn close_open(&mut self) {
        self.is_open_due = false;
        if let Some(open) = self.open.take() {
            self.last_bytes = open.builder.encoded_len_estimate();
            self.ready.push_back(open);
        }
    }

    fn is_empty(&self) -> bool {
        self.open.is_none() && self.ready.is_empty() && self.incomplete == 0
    }
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn a_batch_whose_linger_has_ended_fills_until_it_is_taken_and_the_next_one_lingers() {
        let options = ProducerOptions { linger: Duration::from_secs(3_600), ..ProducerOptions::default() };
        let (accumulator, memory) = (Accumulator::new(options.into()), Arc::new(Semaphore::new(100)));
        let append = || {
            let permit = memory.clone().try_acquire_owned().unwrap();
            let done = Completion::Callback(Box::new(|_| ()));
            assert!(accumulator.append(&Record::new("t"), done, permit).is_ok());
        };
        append();
        accumulator.end_linger();
        append();
        assert!(matches!(accumulator.next(), NextBatch::Batch(batch) if batch.completions.len() == 2));
        append();
        assert!(matches!(accumulator.next(), NextBatch::Wait(Some(_))));
    }
}
