//! Finds the records of a request that no leader would accept, before anything is stored. Each then fails alone, and
//! no later record with its key overtakes it.

use std::collections::BTreeSet;

use bytes::Bytes;
use vltava_model::batch::{
    BatchBuilder, BatchError, Compression, RecordHeader, TimestampType, record_len_bound,
};
use vltava_model::configs::TopicConfig;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::Record;

/// In the order in which they are reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rejection {
    TooLarge,
    KeyMissing,
    Timestamp,
    AfterRejectedRecord,
}

pub struct RecordScreen<'a> {
    config: &'a TopicConfig,
    batch_bytes_max: usize,
    /// `None` leaves the timestamps to the leader.
    now_ms: Option<i64>,
    empty_batch_bytes: usize,
    rejected_keys: BTreeSet<Bytes>,
}

impl<'a> RecordScreen<'a> {
    /// `confirmed_ms` is the cluster's time, if this broker knows it.
    pub fn new(config: &'a TopicConfig, batch_bytes_max: usize, confirmed_ms: Option<i64>) -> Self {
        let is_stamped = config.timestamp_type == TimestampType::LogAppendTime || config.delivery.is_some();
        Self {
            config,
            batch_bytes_max,
            now_ms: confirmed_ms.filter(|_| !is_stamped),
            empty_batch_bytes: BatchBuilder::new(Compression::None).encoded_len_estimate(),
            rejected_keys: BTreeSet::new(),
        }
    }

    /// Checks the request's next record, whose headers are given separately.
    pub fn check(
        &mut self,
        record: &Record,
        headers: &[RecordHeader],
    ) -> Result<Option<Rejection>, BatchError> {
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        if key.is_none() && self.config.cleanup.compact && self.config.delivery.is_none() {
            return Ok(Some(Rejection::KeyMissing));
        }
        if record
            .timestamp_ms
            .zip(self.now_ms)
            .is_some_and(|(at, now)| !self.config.accepts_timestamp(at, now))
        {
            self.rejected_keys.extend(record.key.clone());
            return Ok(Some(Rejection::Timestamp));
        }
        // The bound is a little above the size, so the rare record that exceeds it is measured.
        if self.empty_batch_bytes + record_len_bound(key, value, headers) > self.batch_bytes_max {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.append(0, key, value, headers)?;
            if batch.encoded_len_estimate() > self.batch_bytes_max {
                self.rejected_keys.extend(record.key.clone());
                return Ok(Some(Rejection::TooLarge));
            }
        }
        Ok(key.filter(|key| self.rejected_keys.contains(*key)).map(|_| Rejection::AfterRejectedRecord))
    }

    /// The error for the record at this position in the request.
    pub fn refusal(&self, rejection: Rejection, index: u32) -> Refusal {
        let (code, reason) = match rejection {
            Rejection::TooLarge => (
                ErrorCode::MessageTooLarge,
                format!("it is larger than the {} bytes that max.message.bytes allows", self.batch_bytes_max),
            ),
            Rejection::KeyMissing => {
                (ErrorCode::InvalidRecord, "it has no key, which a topic with cleanup.policy=compact needs".to_owned())
            }
            Rejection::Timestamp => (
                ErrorCode::InvalidTimestamp,
                "its timestamp is outside of what message.timestamp.before.max.ms and .after.max.ms allow".to_owned(),
            ),
            Rejection::AfterRejectedRecord => (
                ErrorCode::OperationNotAttempted,
                "an earlier record with its key was rejected: correct or drop that one, and send this one again".to_owned(),
            ),
        };
        Refusal::new(code, format!("record {index} of the request can't be stored: {reason}"))
    }
}
