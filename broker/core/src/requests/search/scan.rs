//! The work of one search, on its thread. A log is read forwards, so a search from the end goes window by window.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use vltava_commitlog::log::AbortedBatches;
use vltava_filter::{BatchSearch, Counts};
use vltava_model::batch::{BatchHeader, RecordView};
use vltava_model::{ErrorCode, Offset, Refusal};
use vltava_proto::v1::{SearchResponse, SearchStop};

use super::Search;
use super::hits::{Hits, size_of};
use crate::requests::read::{self, Position, ReadRole, Slice};
use crate::requests::remote;
use crate::state::BrokerState;

const TIME_MAX: Duration = Duration::from_secs(1);
/// It is verified and searched while it is in the processor's cache.
const READ_BYTES: usize = 256 << 10;
const FIRST_WINDOW: u64 = 256;
/// Windows grow while they have less than a quarter of this, and one with more is given up for a smaller one.
const WINDOW_BYTES_MAX: usize = 8 << 20;

pub struct Scan {
    state: Arc<BrokerState>,
    search: Search,
    /// What is left.
    offsets: Range<Offset>,
    hits: Hits,
    counts: Counts,
    read_bytes: usize,
    deleted_offsets: u64,
    stop: SearchStop,
    reached_ms: Option<i64>,
}

/// When a pass over some offsets has to end.
struct Budget<'a> {
    read_bytes: usize,
    deadline: Instant,
    is_cancelled: &'a dyn Fn() -> bool,
}

/// How far a pass has got.
struct Pass {
    next: Offset,
    counts: Counts,
    deleted_offsets: u64,
    /// The largest timestamps of its first and its last batch.
    first_ms: Option<i64>,
    last_ms: Option<i64>,
    /// If its budget has ended it.
    stop: Option<SearchStop>,
}

impl Budget<'_> {
    fn stop(&self, read_bytes: usize) -> Option<SearchStop> {
        let is_late = || Instant::now() >= self.deadline || (self.is_cancelled)();
        (read_bytes >= self.read_bytes)
            .then_some(SearchStop::BytesRead)
            .or_else(|| is_late().then_some(SearchStop::Time))
    }
}

impl Scan {
    pub fn new(
        state: Arc<BrokerState>,
        search: Search,
        (offsets, deleted_offsets): (Range<Offset>, u64),
        response_bytes: usize,
    ) -> Self {
        let (hits, counts) = (Hits::new(search.hits_max, response_bytes), Counts::default());
        Self {
            state,
            search,
            offsets,
            hits,
            counts,
            read_bytes: 0,
            deleted_offsets,
            stop: SearchStop::Hits,
            reached_ms: None,
        }
    }

    pub fn run(
        mut self,
        runtime: &Handle,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<SearchResponse, Refusal> {
        let budget = Budget {
            read_bytes: self.search.read_bytes_max,
            deadline: Instant::now() + TIME_MAX,
            is_cancelled,
        };
        match self.search.is_newest_first {
            true => self.backwards(runtime, &budget)?,
            false => self.forwards(runtime, &budget)?,
        }
        Ok(self.into_response())
    }

    pub fn into_response(self) -> SearchResponse {
        let mut records: Vec<_> = self.hits.records.into_iter().map(|(record, ..)| record).collect();
        if self.search.is_newest_first {
            records.reverse();
        }
        let stop = if self.offsets.is_empty() { SearchStop::End } else { self.stop };
        SearchResponse {
            filter_version: vltava_filter::FILTER_VERSION,
            records,
            start_offset: self.offsets.start.get(),
            end_offset: self.offsets.end.get(),
            stop: stop.into(),
            reached_timestamp_ms: self
                .reached_ms
                .filter(|_| matches!(stop, SearchStop::BytesRead | SearchStop::Time)),
            searched_records: self.counts.records,
            read_bytes: self.read_bytes as u64,
            deleted_offsets: self.deleted_offsets,
            values_not_json: self.counts.values_not_json,
            values_without_field: self.counts.values_without_field,
        }
    }

    fn forwards(&mut self, runtime: &Handle, budget: &Budget<'_>) -> Result<(), Refusal> {
        let (mut hits, mut refusal) = (self.hits.rest(), None);
        let is_full = std::cell::Cell::new(false);
        let take = |record: RecordView<'_>, timestamp_ms, before| {
            let size = size_of(&record);
            refusal = hits.refusal(size);
            if refusal.is_none() {
                hits.push((&record, size), timestamp_ms, before);
                is_full.set(hits.is_full());
            }
            refusal.is_none()
        };
        let budget = Budget { is_cancelled: &|| is_full.get() || (budget.is_cancelled)(), ..*budget };
        let pass = self.pass(runtime, self.offsets.clone(), &budget, take)?;
        self.stop = refusal.or(pass.stop.filter(|_| !hits.is_full())).unwrap_or(SearchStop::Hits);
        (self.offsets.start, self.hits, self.counts, self.reached_ms) =
            (pass.next, hits, pass.counts, pass.last_ms);
        self.deleted_offsets += pass.deleted_offsets;
        Ok(())
    }

    fn backwards(&mut self, runtime: &Handle, budget: &Budget<'_>) -> Result<(), Refusal> {
        let (first_end, mut size) = (self.offsets.end, FIRST_WINDOW);
        while !self.offsets.is_empty() && !self.hits.is_full() {
            // Every request gets further.
            if let Some(stop) = budget.stop(self.read_bytes).filter(|_| self.offsets.end < first_end) {
                self.stop = stop;
                break;
            }
            let (end, read_before) = (self.offsets.end, self.read_bytes);
            let window = Offset::new(end.get().saturating_sub(size)).max(self.offsets.start)..end;
            // The newest hits of the window stay, and where the others end is searched again next time.
            let (mut hits, mut dropped) = (self.hits.rest(), None);
            let take = |record: RecordView<'_>, timestamp_ms, before| {
                let size = size_of(&record);
                while let Some(stop) = hits.refusal(size) {
                    dropped = Some(stop);
                    if !hits.drop_oldest() {
                        // It has to be the first of the next response, so nothing before it is returned now.
                        return true;
                    }
                }
                hits.push((&record, size), timestamp_ms, before);
                true
            };
            let own = Budget {
                read_bytes: read_before + WINDOW_BYTES_MAX,
                deadline: Instant::now() + TIME_MAX,
                ..*budget
            };
            let pass = self.pass(runtime, window.clone(), &own, take)?;
            if pass.next < window.end {
                size = (size / 16).max(1);
                continue;
            }
            if let Some(stop) = dropped {
                if let Some((oldest, _, before)) = hits.records.front() {
                    self.offsets.end = Offset::new(oldest.offset);
                    self.counts += pass.counts - *before;
                }
                self.hits.prepend(hits);
                self.stop = stop;
                break;
            }
            self.hits.prepend(hits);
            self.counts += pass.counts;
            self.deleted_offsets += pass.deleted_offsets;
            (self.offsets.end, self.reached_ms) = (window.start, pass.first_ms.or(self.reached_ms));
            if self.read_bytes - read_before < WINDOW_BYTES_MAX / 4 {
                size = size.saturating_mul(2);
            }
        }
        Ok(())
    }

    /// Gets past one offset at least, unless `take` refuses the first.
    fn pass(
        &mut self,
        runtime: &Handle,
        offsets: Range<Offset>,
        budget: &Budget<'_>,
        mut take: impl FnMut(RecordView<'_>, i64, Counts) -> bool,
    ) -> Result<Pass, Refusal> {
        let Search { handle, isolation, filter, .. } = &self.search;
        let mut pass = Pass {
            next: offsets.start,
            counts: Counts::default(),
            deleted_offsets: 0,
            first_ms: None,
            last_ms: None,
            stop: None,
        };
        while pass.next < offsets.end && pass.stop.is_none() {
            let log_start = handle.shared().log_start().min(offsets.end);
            pass.deleted_offsets += log_start.since(pass.next);
            let wanted = self.skip(pass.next.max(log_start)..offsets.end);
            if wanted > pass.next {
                (pass.next, pass.stop) = (wanted, budget.stop(self.read_bytes));
                continue;
            }
            let position = Position {
                handle: handle.clone(),
                offset: pass.next,
                max_bytes: READ_BYTES,
                epoch: None,
                isolation: *isolation,
                role: ReadRole::Leader,
            };
            let slice = match self.read(runtime, position) {
                Err(_) if handle.shared().log_start() > pass.next => continue,
                Ok(slice) if slice.bytes.is_empty() => {
                    return Err(Refusal::new(
                        ErrorCode::OffsetNotAvailable,
                        format!("offset {} can't be read yet", pass.next),
                    ));
                }
                slice => slice?,
            };
            let (aborted, mut at) = (AbortedBatches::new(&slice.aborted), 0);
            while let Some(header) = BatchHeader::peek(&slice.bytes[at..])?
                .filter(|_| pass.next < offsets.end && pass.stop.is_none())
            {
                self.read_bytes += header.length;
                (pass.first_ms, pass.last_ms) =
                    (pass.first_ms.or(Some(header.max_timestamp)), Some(header.max_timestamp));
                let batch =
                    BatchSearch { header: &header, bytes: &slice.bytes, at, offsets: pass.next..offsets.end };
                if !aborted.contains(&header)
                    && let Some(refused) = filter.search_batch(batch, &mut pass.counts, &mut take)?
                {
                    return Ok(Pass { next: refused, ..pass });
                }
                at += header.length;
                (pass.next, pass.stop) = (header.end_offset().min(offsets.end), budget.stop(self.read_bytes));
            }
        }
        Ok(pass)
    }

    /// This thread must not poll a read: the runtime's blocking pool would start threads from it, which inherit its idle
    /// priority and then serve everybody.
    fn read(&self, runtime: &Handle, position: Position) -> Result<Slice, Refusal> {
        if let Some(slice) = read::read_local_blocking(&position) {
            return Ok(slice);
        }
        let state = self.state.clone();
        let task = runtime.spawn(async move { read::read_uncounted(&state, &position).await });
        match runtime.block_on(task) {
            Ok(read) => read,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(Refusal::new(ErrorCode::BrokerNotAvailable, "the broker is shutting down")),
        }
    }

    /// The first of `offsets` that the timestamps of the batches on the disk do not rule out.
    fn skip(&self, offsets: Range<Offset>) -> Offset {
        let (shared, start) = (self.search.handle.shared(), offsets.start);
        let timestamps = self
            .search
            .filter
            .batch_timestamps()
            .filter(|_| !offsets.is_empty() && !remote::is_remote(shared, start));
        let skipped = timestamps
            .zip(shared.check_leader(None).ok())
            .map(|(timestamps, (.., reader))| reader.skip_to(&timestamps, offsets));
        // The read that follows reports what is wrong.
        skipped.and_then(Result::ok).unwrap_or(start)
    }
}
