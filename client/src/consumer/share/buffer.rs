//! Records that were delivered, and that no poll has returned yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::batch::{Batch, BatchError};
use vltava_model::{Offset, TopicPartition};
use vltava_proto::v1::{AcquiredRange, DeliveredRecords};

use super::ShareRecord;
use super::session::SessionId;
use crate::consumer::chunk::{RecordChunk, RecordSource};
use crate::consumer::fetcher::corrupt_error;
use crate::error::ClientError;

/// No further record is added to a poll's after so many bytes: a few may have decompressed to many.
const POLL_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(super) struct RecordBuffer(VecDeque<BufferedRecords>);

/// Of one response.
struct BufferedRecords {
    session: SessionId,
    topic: Arc<str>,
    partition: TopicPartition,
    /// Also has records that are not the member's.
    chunk: RecordChunk,
    acquired: VecDeque<AcquiredRange>,
    lock_duration: Duration,
    received_at: Instant,
}

impl RecordBuffer {
    pub(super) fn push(
        &mut self,
        session: SessionId,
        (topic, partition): (Arc<str>, TopicPartition),
        delivered: DeliveredRecords,
    ) -> Result<(), ClientError> {
        let first = Offset::new(delivered.acquired.first().map_or(0, |range| range.first_offset));
        let source = RecordSource { topic: topic.clone(), partition: partition.partition };
        let chunk =
            Batch::split(delivered.batches, usize::MAX).and_then(|it| RecordChunk::new(source, it, first));
        self.0.push_back(BufferedRecords {
            session,
            chunk: chunk.map_err(|error| corrupt_error(&topic, partition.partition, &error))?,
            topic,
            partition,
            acquired: delivered.acquired.into(),
            lock_duration: Duration::from_millis(delivered.lock_duration_ms.into()),
            received_at: Instant::now(),
        });
        Ok(())
    }

    /// Drops the records of a session that has ended: other members get them.
    pub(super) fn remove(&mut self, session: SessionId) {
        self.0.retain(|buffered| buffered.session != session);
    }

    /// Leaves out those whose locks have expired meanwhile.
    pub(super) fn take(&mut self, count: usize) -> Result<Vec<ShareRecord>, ClientError> {
        self.0.retain(|buffered| buffered.received_at.elapsed() < buffered.lock_duration);
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some(first) = self.0.front_mut().filter(|_| records.len() < count && bytes < POLL_BYTES) {
            match first.next() {
                Ok(Some(held)) => {
                    bytes += held.record.value.as_ref().map_or(0, |value| value.len());
                    records.push(held);
                }
                Ok(None) => _ = self.0.pop_front(),
                // The next call gets the same error.
                Err(_) if !records.is_empty() => break,
                Err(error) => {
                    let error = corrupt_error(&first.topic, first.partition.partition, &error);
                    self.0.pop_front();
                    return Err(error);
                }
            }
        }
        Ok(records)
    }
}

impl BufferedRecords {
    fn next(&mut self) -> Result<Option<ShareRecord>, BatchError> {
        while !self.acquired.is_empty()
            && let Some(record) = self.chunk.next()?
        {
            let offset = record.offset.get();
            while self.acquired.pop_front_if(|range| range.last_offset < offset).is_some() {}
            if let Some(range) = self.acquired.front().filter(|range| range.first_offset <= offset) {
                let (delivery_count, lock_duration) = (range.delivery_count, self.lock_duration);
                let (topic_id, session) = (self.partition.topic, self.session);
                return Ok(Some(ShareRecord { record, delivery_count, lock_duration, topic_id, session }));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::batch::{BatchBuilder, Compression};
    use vltava_model::{LeaderEpoch, PartitionIndex, TopicId};

    use super::*;

    /// Has delivered offsets 1, 2 and 4 of a batch of six.
    fn buffer(lock_duration_ms: u32) -> RecordBuffer {
        let mut batch = BatchBuilder::new(Compression::Lz4);
        (0..6).for_each(|_| batch.append(1, None, Some(b"v"), &[]).unwrap());
        let batches =
            batch.build_batch().with_position(Offset::ZERO, LeaderEpoch::ZERO).bytes().to_vec().into();
        let range = |first_offset, last_offset, delivery_count| AcquiredRange {
            first_offset,
            last_offset,
            delivery_count,
        };
        let acquired = vec![range(1, 2, 1), range(4, 4, 3)];
        let delivered = DeliveredRecords { batches, acquired, lock_duration_ms, ..Default::default() };
        let mut buffer = RecordBuffer::default();
        buffer
            .push(7, ("t".into(), TopicPartition::new(TopicId::new(1), PartitionIndex::new(0))), delivered)
            .unwrap();
        buffer
    }

    fn take(buffer: &mut RecordBuffer, count: usize) -> Vec<(u64, u32)> {
        buffer.take(count).unwrap().iter().map(|it| (it.record.offset.get(), it.delivery_count)).collect()
    }

    #[test]
    fn only_records_that_the_member_still_holds_are_returned() {
        let mut held = buffer(60_000);
        assert_eq!(take(&mut held, 1), [(1, 1)]);
        assert_eq!(take(&mut held, 9), [(2, 1), (4, 3)]);
        assert_eq!(take(&mut buffer(0), 9), []);
        let mut ended = buffer(60_000);
        ended.remove(7);
        assert_eq!(take(&mut ended, 9), []);
    }
}
