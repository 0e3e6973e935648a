//! A cluster's topics for the thread that runs SQLite. A search runs ahead of it by a few chunks of rows.

use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use vltava_client::Admin;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::SearchOutput;
use vltava_query::{BoxError, Chunks, QueryError, Row, RowOrder, Selection, Topics};
use vltava_search::{DecodedRecord, Order, PartitionRange, Ranges, Search, SearchOptions, Searcher, Totals};

use crate::command_timeout::{WaitMode, run_with_timeout};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::write_out;
use crate::progress_line::ProgressLine;
use crate::searching::searched;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_AFTER: Duration = Duration::from_millis(300);
const CHUNK_ROWS: usize = 4096;

#[derive(Clone)]
pub struct ClusterTopics {
    searcher: Searcher,
    context: Context,
    runtime: Handle,
    pub is_interrupted: Arc<AtomicBool>,
    statement: Arc<Mutex<Statement>>,
}

#[derive(Default)]
struct Statement {
    progress: Option<(Instant, ProgressLine)>,
    /// Of each of its searches.
    totals: Vec<Totals>,
}

/// With what the search has done so far, and its share of the offsets.
type Chunk = CliResult<(Vec<Row>, Totals, f64)>;

impl Statement {
    fn totals(&self) -> Totals {
        let mut sum = Totals::default();
        self.totals.iter().for_each(|totals| sum += totals.clone());
        sum
    }
}

fn row(DecodedRecord { record, key, value }: DecodedRecord) -> Row {
    // Plain JSON has no types that a query would have to look for. A JSON Schema can have had some in an older version.
    let [key_types, value_types] = [key, value].map(|part| {
        part.filter(|it| !matches!(it.format, "string" | "json") || !it.types.is_empty())
            .map(|it| Box::new(it.types))
    });
    Row {
        partition: record.partition.get(),
        offset: record.offset.get(),
        timestamp_ms: record.timestamp_ms,
        key: record.key,
        value: record.value,
        headers: record.headers,
        key_types,
        value_types,
    }
}

/// Ends when nobody takes the chunks. If the brokers only count the records, each becomes a blank row.
async fn feed(mut search: Search, is_counting: bool, chunks: mpsc::Sender<Chunk>) {
    let mut row_count = 0;
    loop {
        let mut rows: Vec<Row> =
            std::iter::from_fn(|| search.next_decoded_hit()).take(CHUNK_ROWS).map(row).collect();
        if is_counting {
            let missing = search.totals().searched_records - row_count;
            rows.resize_with(missing.min(CHUNK_ROWS as u64) as usize, Row::default);
        }
        row_count += rows.len() as u64;
        let has_more_hits = rows.len() == CHUNK_ROWS;
        if chunks.send(Ok((rows, search.totals().clone(), search.share_done()))).await.is_err()
            || (search.is_done() && !has_more_hits)
        {
            return;
        }
        if has_more_hits {
            continue;
        }
        let advanced = tokio::select! {
            () = chunks.closed() => return,
            advanced = search.advance() => advanced,
        };
        if let Err(error) = advanced {
            // The statement may have ended.
            let _ = chunks.send(Err(error.into())).await;
            return;
        }
    }
}

impl ClusterTopics {
    pub fn new(searcher: Searcher, context: Context) -> Self {
        Self {
            searcher,
            context,
            runtime: Handle::current(),
            is_interrupted: Arc::default(),
            statement: Arc::default(),
        }
    }

    fn statement(&self) -> MutexGuard<'_, Statement> {
        self.statement.locked()
    }

    pub fn begin(&self) {
        *self.statement() =
            Statement { progress: Some((Instant::now(), ProgressLine::new())), totals: Vec::new() };
    }

    pub fn end(&self) -> Totals {
        std::mem::take(&mut *self.statement()).totals()
    }

    pub fn write_out(&self, bytes: &[u8]) -> CliResult {
        match &self.statement().progress {
            Some((_, line)) => line.aside(|| write_out(bytes)),
            None => write_out(bytes),
        }
    }

    fn wait<T, E: Into<CliError>>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, BoxError> {
        let work = async { work.await.map_err(Into::into) };
        // The main thread says why it waits.
        let mut work = std::pin::pin!(run_with_timeout(&self.context, WaitMode::Stream, work, |_| {}));
        while !self.is_interrupted.load(Relaxed) {
            if let Ok(result) =
                self.runtime.block_on(async { tokio::time::timeout(CHECK_INTERVAL, &mut work).await })
            {
                return Ok(result?);
            }
        }
        Err(QueryError::Interrupted.into())
    }

    fn note(&self, topic: &str, place: usize, totals: Totals, share: f64) {
        let mut statement = self.statement();
        statement.totals[place] = totals;
        let text = format!("{topic} {} %: {}", (share * 100.0).floor(), searched(&statement.totals[place]));
        if let Some((began, line)) =
            statement.progress.as_mut().filter(|(began, _)| began.elapsed() > PROGRESS_AFTER)
        {
            line.show(began.elapsed(), &text);
        }
    }
}

impl Topics for ClusterTopics {
    fn names(&self) -> Result<Vec<String>, BoxError> {
        Ok(self
            .wait(Admin::new(self.searcher.client.clone()).list_topics())?
            .into_iter()
            .map(|topic| topic.name)
            .collect())
    }

    fn offsets(&self, topic: &str) -> Result<Vec<Range<u64>>, BoxError> {
        Ok(self
            .wait(self.searcher.ranges(&[topic.to_owned()], &[]))?
            .0
            .into_iter()
            .map(|range| range.offsets)
            .collect())
    }

    fn search(
        &self,
        topic: &str,
        Selection { offsets, filter, order }: Selection,
    ) -> Result<Chunks, BoxError> {
        let topic = Arc::<str>::from(topic);
        let ranges = (0..).zip(offsets).map(|(partition, offsets)| PartitionRange {
            topic: topic.clone(),
            partition,
            offsets,
        });
        let (order, sample) = match order {
            RowOrder::ByPartition => (Order::ByPartition, None),
            RowOrder::LowestOffsetFirst => (Order::LowestOffsetFirst, None),
            RowOrder::HighestOffsetFirst => (Order::HighestOffsetFirst, None),
            RowOrder::Sample(count) => (Order::NewestFirst, Some(count)),
        };
        let is_counting = filter.output() == SearchOutput::Nothing;
        let options = SearchOptions { filter, order, hits_max: sample.unwrap_or(u64::MAX) };
        let search = self.wait(self.searcher.search(Ranges(ranges.collect()), options))?;
        let ((sender, mut chunks), topics) = (mpsc::channel(8), self.clone());
        let mut feeder = Some(self.runtime.spawn(feed(search, is_counting, sender)));
        let place = sample.is_none().then(|| {
            let mut statement = self.statement();
            statement.totals.push(Totals::default());
            statement.totals.len() - 1
        });
        Ok(Box::new(std::iter::from_fn(move || {
            let next = async {
                let chunk = chunks.recv().await;
                // A search that has panicked must not look like one that has ended.
                if let Some(feeder) = feeder.take_if(|_| chunk.is_none()) {
                    feeder.await.map_err(CliError::failed)?;
                }
                chunk.transpose()
            };
            Some(topics.wait(next).transpose()?.map(|(rows, totals, share)| {
                place.inspect(|place| topics.note(&topic, *place, totals, share));
                rows
            }))
        })))
    }
}
