//! Reads the committed records of a partition from either cluster, one batch at a time.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;
use std::ops::Range;
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use vltava_client::{Admin, ClientError};
use vltava_kafka_client::{Error, FetchLimits, FetchPosition, FetchSession, OffsetKind, TopicPartition};
use vltava_migration::is_denial;
use vltava_migration::verify::Findings;
use vltava_mirror::{AbortedFilter, AbortedStart, split_batches};
use vltava_model::batch::{Batch, Record, Records};
use vltava_model::{ErrorCode, Offset};
use vltava_proto::status;
use vltava_proto::v1::{
    DescribeMirrorRequest, ErrorDetail, ExportBatchesRequest, MirrorDescription, MirrorRecord,
};
use vltava_schedule::Timing;

use crate::migration::source::{SourceCluster, retry};

const FETCH_BYTES: usize = 4 << 20;
const LIMITS: FetchLimits = FetchLimits {
    max_wait: Duration::from_millis(500),
    max_bytes: FETCH_BYTES,
    partition_max_bytes: FETCH_BYTES,
};

#[derive(Clone, Debug)]
pub struct ReadError {
    pub message: String,
    /// Retention has deleted the records at the read position.
    pub is_out_of_range: bool,
    pub is_denied: bool,
    pub is_retriable: bool,
}

impl ReadError {
    fn new(message: impl Display, code: Option<ErrorCode>, is_retriable: bool) -> Self {
        let is_out_of_range = code == Some(ErrorCode::OffsetOutOfRange);
        Self {
            message: message.to_string(),
            is_out_of_range,
            is_denied: code.is_some_and(is_denial),
            is_retriable: is_retriable && !is_out_of_range,
        }
    }

    pub fn fatal(message: impl Display) -> Self {
        Self::new(message, None, false)
    }

    pub fn findings(&self, subject: &str) -> Findings {
        Findings::unreadable(subject, &self.message, self.is_denied)
    }
}

impl From<Error> for ReadError {
    fn from(error: Error) -> Self {
        Self::new(&error, error.code(), error.is_retriable())
    }
}

impl From<ClientError> for ReadError {
    fn from(error: ClientError) -> Self {
        Self::new(&error, Some(error.code()), error.is_retriable())
    }
}

impl From<ErrorDetail> for ReadError {
    fn from(error: ErrorDetail) -> Self {
        Self::new(&error.message, Some(status::code_of(&error)), false)
    }
}

pub struct Clusters {
    pub source: SourceCluster,
    pub admin: Admin,
    /// Idle fetch sessions by broker. Partitions share them, because a connection costs two handshakes.
    pub sessions: RefCell<BTreeMap<String, Vec<FetchSession>>>,
    /// The topics that any mirror copies from this source, whether or not they are compared.
    pub mirrored_topics: BTreeSet<String>,
}

impl Clusters {
    pub async fn retry<T>(&self, attempt: impl AsyncFnMut() -> Result<T, ReadError>) -> Result<T, ReadError> {
        retry(self.source.retry_timeout, |error: &ReadError| error.is_retriable, attempt).await
    }

    /// Makes the mirror copy the state of groups and schedules now.
    pub async fn refresh(&self, mirror: &MirrorRecord) -> Result<MirrorDescription, ClientError> {
        let request =
            DescribeMirrorRequest { name: mirror.name.clone(), refresh_groups: true, refresh_ends: true };
        self.admin.describe_mirror(request).await
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    Source,
    Local,
}

/// One partition in both clusters.
pub struct Logs<'a> {
    pub clusters: &'a Clusters,
    pub partition: TopicPartition,
    pub local_topic_id: Bytes,
}

struct Response {
    batches: Bytes,
    aborted: AbortedFilter,
}

impl Logs<'_> {
    /// From the log start to the last stable offset.
    pub async fn range(&self, side: Side) -> Result<Range<Offset>, ReadError> {
        if side == Side::Source {
            return Ok(self.source_offset(OffsetKind::LogStart).await?
                ..self.source_offset(OffsetKind::LastStable).await?);
        }
        let bounds = self
            .clusters
            .retry(async || Ok(self.clusters.admin.export_batches(self.local_request(None)).await?))
            .await?;
        Ok(Offset::new(bounds.log_start_offset)..Offset::new(bounds.last_stable_offset))
    }

    pub async fn source_offset(&self, kind: OffsetKind) -> Result<Offset, ReadError> {
        let SourceCluster { cluster, metadata, .. } = &self.clusters.source;
        let partitions = slice::from_ref(&self.partition);
        if let Ok(offset) = cluster.list_offsets(metadata, partitions, kind).await[&self.partition] {
            return Ok(offset);
        }
        self.clusters
            .retry(async || {
                let metadata = cluster.metadata(Some(slice::from_ref(&self.partition.topic))).await?;
                Ok(cluster.list_offsets(&metadata, partitions, kind).await[&self.partition].clone()?)
            })
            .await
    }

    pub fn read(&self, side: Side, range: Range<Offset>) -> Reader<'_> {
        let leader =
            self.clusters.source.metadata.leader_address(&self.partition.topic, self.partition.partition);
        Reader {
            logs: self,
            side,
            source_leader: leader.ok().map(str::to_owned),
            fetch_offset: range.start,
            range,
            batches: VecDeque::new(),
            records: None,
            timings: BTreeMap::new(),
        }
    }

    fn local_request(&self, offset: Option<Offset>) -> ExportBatchesRequest {
        ExportBatchesRequest {
            topic_id: self.local_topic_id.clone(),
            partition: self.partition.partition.unsigned_abs(),
            offset: offset.map(Offset::get),
            max_bytes: FETCH_BYTES as u32,
        }
    }
}

pub struct Reader<'a> {
    logs: &'a Logs<'a>,
    side: Side,
    /// `None` after an error.
    source_leader: Option<String>,
    /// The offsets that are still to be returned.
    range: Range<Offset>,
    fetch_offset: Offset,
    batches: VecDeque<Batch>,
    records: Option<Records>,
    /// Of the current batch, if it is scheduled.
    timings: BTreeMap<Offset, Timing>,
}

impl Reader<'_> {
    /// When the record that was returned last is due.
    pub fn timing(&self, record: &Record) -> Option<Timing> {
        self.timings.get(&record.offset).copied()
    }

    pub async fn next(&mut self) -> Result<Option<Record>, ReadError> {
        loop {
            if let Some(record) = self.records.as_mut().and_then(Iterator::next) {
                let record = record.map_err(ReadError::fatal)?;
                if self.range.contains(&record.offset) {
                    self.range.start = record.offset.next();
                    return Ok(Some(record));
                }
            } else if let Some(batch) = self.batches.pop_front() {
                self.timings.clear();
                if batch.header().is_scheduled && self.side == Side::Source {
                    let visited = batch.visit(|record| {
                        self.timings.extend(
                            Timing::of(batch.header(), &record).map(|timing| (record.offset, timing)),
                        );
                    });
                    visited.map_err(ReadError::fatal)?;
                }
                self.records = Some(batch.records().map_err(ReadError::fatal)?);
            } else if self.fetch_offset < self.range.end {
                let logs = self.logs;
                // Boxed, so that the future of each record stays small.
                Box::pin(logs.clusters.retry(async || self.fetch().await)).await?;
            } else {
                return Ok(None);
            }
        }
    }

    async fn fetch(&mut self) -> Result<(), ReadError> {
        let offset = self.fetch_offset;
        let Response { batches, mut aborted } = match self.side {
            Side::Source => self.fetch_source().await?,
            Side::Local => self.fetch_local().await?,
        };
        for batch in split_batches(batches).map_err(ReadError::fatal)? {
            let header = batch.header();
            self.fetch_offset = self.fetch_offset.max(header.end_offset());
            if !aborted.is_aborted(&batch)
                && !header.is_control
                && header.record_count > 0
                && header.end_offset() > offset
            {
                self.batches.push_back(batch);
            }
        }
        if self.fetch_offset == offset { Err(self.no_progress()) } else { Ok(()) }
    }

    fn no_progress(&self) -> ReadError {
        let side = if self.side == Side::Source { "source" } else { "mirror" };
        ReadError::new(
            format!(
                "the {side} returned no records at offset {}, before its log end: check its fetch quota and its remote store",
                self.fetch_offset
            ),
            None,
            true,
        )
    }

    async fn fetch_local(&self) -> Result<Response, ReadError> {
        let response =
            self.logs.clusters.admin.export_batches(self.logs.local_request(Some(self.fetch_offset))).await?;
        let aborted = response.aborted.iter().map(|it| AbortedStart {
            producer_id: it.producer_id.cast_signed(),
            first_offset: it.first_offset.cast_signed(),
        });
        Ok(Response { aborted: AbortedFilter::new(aborted), batches: response.batches })
    }

    async fn fetch_source(&mut self) -> Result<Response, ReadError> {
        let Logs { clusters, partition, .. } = self.logs;
        let cluster = &clusters.source.cluster;
        let leader = match self.source_leader.take() {
            Some(leader) => leader,
            None => {
                let metadata = cluster.metadata(Some(slice::from_ref(&partition.topic))).await?;
                metadata.leader_address(&partition.topic, partition.partition)?.to_owned()
            }
        };
        let idle = clusters.sessions.borrow_mut().get_mut(&leader).and_then(Vec::pop);
        let mut session = idle.unwrap_or_else(|| FetchSession::new(cluster.clone(), leader.clone()));
        let position = FetchPosition {
            partition: partition.clone(),
            topic_id: None,
            offset: self.fetch_offset,
            leader_epoch: None,
        };
        let fetched = session.fetch(&[position], LIMITS).await;
        clusters.sessions.borrow_mut().entry(leader.clone()).or_default().push(session);
        let data = fetched?.pop().ok_or_else(|| self.no_progress())?.result?;
        self.source_leader = Some(leader);
        let aborted = data
            .aborted
            .iter()
            .map(|it| AbortedStart { producer_id: it.producer_id, first_offset: it.first_offset });
        Ok(Response { aborted: AbortedFilter::new(aborted), batches: data.records })
    }
}
