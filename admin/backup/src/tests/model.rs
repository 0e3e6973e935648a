//! A partition that goes on living while it is copied, and one that is being restored.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use vltava_client::ClientError;
use vltava_model::batch::{
    Batch, BatchBuilder, Compression, EndMarker, FilterOptions, ProducerStamp, TransactionResult,
};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use vltava_proto::v1::{AbortedRecords, ExportBatchesResponse};

use crate::create::partition::LogSource;
use crate::restore::records::LogSink;

/// Keys and values by their offsets.
pub type Records = BTreeMap<u64, (Bytes, Option<Bytes>)>;

pub struct Partition {
    pub rng: StdRng,
    pub is_compacted: bool,
    batches: Vec<Batch>,
    aborted: Vec<AbortedRecords>,
    pub start: u64,
    pub end: u64,
    epoch: u32,
    /// All that were committed, whether or not the log still has them.
    pub committed: Records,
    /// Whether it changes between two requests.
    pub is_busy: bool,
}

/// The value of each key, as a reader of the records knows it.
pub fn state<'a>(
    records: impl Iterator<Item = (&'a u64, &'a (Bytes, Option<Bytes>))>,
) -> BTreeMap<Bytes, Bytes> {
    let last: BTreeMap<_, _> = records.map(|(_, (key, value))| (key.clone(), value.clone())).collect();
    last.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

impl Partition {
    pub fn new(rng: StdRng, is_compacted: bool, start: u64) -> Self {
        let (batches, aborted, committed) = Default::default();
        Self { rng, is_compacted, batches, aborted, start, end: start, epoch: 0, committed, is_busy: false }
    }

    fn push(&mut self, batch: Batch) {
        let batch = batch.with_position(Offset::new(self.end), LeaderEpoch::new(self.epoch));
        self.end = batch.header().end_offset().get();
        self.batches.push(batch);
    }

    /// One batch, or a transaction with its marker.
    pub fn append(&mut self) {
        let (first, producer, epoch) =
            (self.end, ProducerId::new(self.rng.random_range(0..3)), ProducerEpoch::ZERO);
        let result = [None, None, Some(TransactionResult::Commit), Some(TransactionResult::Abort)]
            [self.rng.random_range(0..4)];
        let mut batch =
            BatchBuilder::new(if self.rng.random() { Compression::None } else { Compression::Lz4 });
        if result.is_some() {
            batch = batch.transactional(ProducerStamp { id: producer, epoch, base_sequence: Sequence::ZERO });
        }
        for offset in first..first + self.rng.random_range(1..4) {
            let key = Bytes::from(vec![self.rng.random_range(0..12)]);
            let value =
                self.rng.random_ratio(3, 4).then(|| Bytes::from(self.rng.random::<u64>().to_string()));
            batch.append(offset as i64, Some(&key), value.as_deref(), &[]).unwrap();
            if result != Some(TransactionResult::Abort) {
                self.committed.insert(offset, (key, value));
            }
        }
        self.push(batch.build_batch());
        if let Some(result) = result {
            let aborted =
                AbortedRecords { producer_id: producer.get(), first_offset: first, marker_offset: self.end };
            self.aborted.extend((result == TransactionResult::Abort).then_some(aborted));
            self.push(
                EndMarker { producer, epoch, result, coordinator_epoch: LeaderEpoch::ZERO }
                    .to_batch(self.end as i64),
            );
        }
    }

    /// Retention, or else compaction of all but the newest records.
    pub fn clean(&mut self, drops_tombstones: bool) {
        if !self.is_compacted {
            self.start = (self.start + self.rng.random_range(0..8)).min(self.end);
            return;
        }
        let below = self.end.saturating_sub(self.rng.random_range(0..4));
        let below = self
            .batches
            .iter()
            .map(|it| it.header().end_offset().get())
            .take_while(|end| *end <= below)
            .last()
            .unwrap_or(0);
        let newest: BTreeMap<_, _> =
            self.committed.range(..below).map(|(offset, (key, _))| (key.clone(), *offset)).collect();
        let is_kept = |offset: u64| {
            self.committed
                .get(&offset)
                .is_some_and(|(key, value)| newest[key] == offset && (value.is_some() || !drops_tombstones))
        };
        for batch in self
            .batches
            .iter_mut()
            .filter(|it| it.header().end_offset().get() <= below && !it.header().is_control)
        {
            let options = FilterOptions {
                base: batch.header().base_offset,
                keeps_producer: false,
                delete_horizon_ms: None,
            };
            let left = batch.filter_records(options, |record| is_kept(record.offset.get())).unwrap();
            *batch = left.unwrap_or_else(|| batch.without_records());
        }
    }

    /// The newest records are lost, and others get their offsets: in a new epoch after an unclean election, or in the same
    /// one after a rollback.
    pub fn diverge(&mut self, has_new_epoch: bool) {
        let left = self
            .batches
            .iter()
            .rposition(|it| it.header().is_control && it.header().end_offset().get() + 10 < self.end);
        let Some(left) = left.filter(|left| {
            !self.is_compacted && self.batches[*left].header().base_offset.get() >= self.start
        }) else {
            return;
        };
        self.batches.truncate(left + 1);
        let end = self.batches[left].header().end_offset().get();
        self.committed.split_off(&end);
        self.aborted.retain(|it| it.marker_offset < end);
        (self.end, self.epoch) = (end, self.epoch + u32::from(has_new_epoch));
    }
}

impl LogSource for &RefCell<Partition> {
    async fn export(
        &self,
        offset: Option<u64>,
        max_bytes: u32,
    ) -> Result<ExportBatchesResponse, ClientError> {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        let log = &mut *self.borrow_mut();
        match log.rng.random_range(0..12) {
            _ if !log.is_busy => {}
            0..4 => log.append(),
            4 | 5 => log.clean(false),
            6 => return Err(ClientError::new(ErrorCode::NotLeaderOrFollower, "the leader is changing")),
            7 if offset.is_some() => return Ok(ExportBatchesResponse::default()),
            _ => {}
        }
        let Some(offset) = offset else {
            return Ok(ExportBatchesResponse {
                log_start_offset: log.start,
                last_stable_offset: log.end,
                ..Default::default()
            });
        };
        if !(log.start..=log.end).contains(&offset) {
            return Err(ClientError::new(ErrorCode::OffsetOutOfRange, "it is not there"));
        }
        let mut batches = Vec::new();
        for batch in log.batches.iter().filter(|it| it.header().end_offset().get() > offset) {
            if !batches.is_empty() && batches.len() + batch.bytes().len() > max_bytes as usize {
                break;
            }
            batches.extend_from_slice(batch.bytes());
        }
        Ok(ExportBatchesResponse {
            batches: batches.into(),
            aborted: log.aborted.clone(),
            ..Default::default()
        })
    }
}

#[derive(Default)]
pub struct Restored {
    pub records: Records,
    pub start: u64,
    pub end: u64,
    requests: u64,
}

/// Every third response is lost.
impl LogSink for RefCell<Restored> {
    async fn import(&self, batches: Bytes, log_start: Offset) -> Result<Offset, ClientError> {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        let log = &mut *self.borrow_mut();
        for batch in Batch::split(batches, usize::MAX).unwrap() {
            let header = batch.header();
            assert!(header.producer_id().is_none() && !header.is_transactional && !header.is_control);
            if header.end_offset().get() > log.end {
                assert_eq!(header.base_offset.get(), log.end);
                log.records.extend(
                    batch
                        .records()
                        .unwrap()
                        .map(Result::unwrap)
                        .map(|it| (it.offset.get(), (it.key.unwrap(), it.value))),
                );
                log.end = header.end_offset().get();
            }
        }
        assert!(log_start.get() <= log.end);
        (log.start, log.requests) = (log.start.max(log_start.get()), log.requests + 1);
        if log.requests.is_multiple_of(3) {
            Err(ClientError::new(ErrorCode::RequestTimedOut, "it is lost"))
        } else {
            Ok(Offset::new(log.end))
        }
    }
}
