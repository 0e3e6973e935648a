//! Reads a mirrored partition, and compares it with the model.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use vltava_client::{Admin, ClientError, Consumer, ConsumerOptions, Isolation, StartAt};
use vltava_model::batch::{NO_TIMESTAMP, Record};
use vltava_model::{ErrorCode, Offset};

use super::log::{ModelLog, Records};

const POLL_TIMEOUT: Duration = Duration::from_millis(50);

pub struct CopiedLog {
    pub offsets: Range<u64>,
    /// The epoch of the leader that has reported the offsets.
    pub(crate) leader_epoch: u32,
    pub(crate) records: Records,
}

/// Reads with `read_uncommitted`: a copy must not have aborted records at all.
pub async fn read_copy(admin: &Admin, topic: &str, partition: u32) -> Result<CopiedLog, ClientError> {
    read_log(admin, topic, partition, Isolation::ReadUncommitted).await
}

pub async fn read_log(
    admin: &Admin,
    topic: &str,
    partition: u32,
    isolation: Isolation,
) -> Result<CopiedLog, ClientError> {
    let described = admin.describe_topics(vec![topic.to_owned()]).await?;
    let offsets =
        described.first().and_then(|topic| topic.partitions.get(partition as usize)).and_then(|found| {
            Some((found.log_start_offset?..found.high_watermark?, found.metadata.as_ref()?.leader_epoch))
        });
    let (offsets, leader_epoch) = offsets.ok_or_else(|| {
        ClientError::new(ErrorCode::LeaderNotAvailable, format!("{topic} reports no offsets"))
    })?;
    let mut consumer =
        Consumer::new(admin.client().clone(), ConsumerOptions::default()).with_isolation(isolation);
    consumer.assign(topic, partition, StartAt::Offset(Offset::new(offsets.start))).await?;
    let mut records = Records::new();
    while consumer.position(topic, partition) < Some(Offset::new(offsets.end)) {
        for read in consumer.poll(POLL_TIMEOUT).await? {
            let record = Record {
                offset: read.offset,
                timestamp_ms: read.timestamp_ms.unwrap_or(NO_TIMESTAMP),
                key: read.key,
                value: read.value,
                headers: read.headers,
            };
            records.insert(record.offset.get(), record);
        }
    }
    records.retain(|offset, _| offsets.contains(offset));
    Ok(CopiedLog { offsets, leader_epoch, records })
}

impl ModelLog {
    /// Checks that a copy has the committed records of its offsets, all from one history of this log.
    pub fn check_copy(&self, copy: &CopiedLog, is_compacted: bool) -> Result<(), String> {
        if copy.offsets.start > self.start {
            return Err(format!("the copy starts at {}, the source at {}", copy.offsets.start, self.start));
        }
        let compare = |history| self.compare(history, copy, is_compacted);
        if self.earlier_histories.iter().any(|history| compare(history).is_ok()) {
            Ok(())
        } else {
            compare(&self.committed)
        }
    }

    /// Checks that a copy has caught up with the current history.
    pub fn check_complete(&self, copy: &CopiedLog, is_compacted: bool) -> Result<(), String> {
        let offsets = self.start..self.last_stable();
        if copy.offsets != offsets {
            return Err(format!("the copy has offsets {:?}, the source {offsets:?}", copy.offsets));
        }
        self.compare(&self.committed, copy, is_compacted)
    }

    fn compare(&self, history: &Records, copy: &CopiedLog, is_compacted: bool) -> Result<(), String> {
        if let Some((offset, _)) =
            copy.records.iter().find(|(offset, record)| history.get(offset) != Some(record))
        {
            return Err(format!("the copy's record at offset {offset} is not the source's"));
        }
        let latest: BTreeMap<_, _> =
            history.iter().map(|(offset, record)| (record.key.as_deref(), *offset)).collect();
        for (offset, record) in
            history.range(self.start..).filter(|(offset, _)| copy.offsets.contains(offset))
        {
            let is_replaced = is_compacted && latest[&record.key.as_deref()] > *offset;
            if !is_replaced && !copy.records.contains_key(offset) {
                return Err(format!("the copy lacks offset {offset}"));
            }
        }
        Ok(())
    }
}
