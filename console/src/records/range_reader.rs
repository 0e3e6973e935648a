//! Reads a range of offsets in each of several partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use vltava_client::{ClientError, ConsumedRecord, Consumer, ConsumerOptions, OffsetReset};
use vltava_model::{ErrorCode, Offset};

use super::OffsetRange;
use crate::sessions::BrowserSession;

/// Read-ahead of all partitions together, and the least for one.
const READ_AHEAD_BYTES: u64 = 16 << 20;
const PARTITION_READ_AHEAD_BYTES_MIN: u64 = 64 << 10;

/// How long one poll waits. Offsets at the end of a range may belong to end markers of transactions: then no
/// record comes, and only the position shows that the end is reached.
const POLL_TIMEOUT: Duration = Duration::from_millis(20);

/// How long to wait for a partition without a leader.
const GIVE_UP: Duration = Duration::from_secs(3);

/// A partition that can't be read now.
#[derive(Serialize, PartialEq, Eq, Debug)]
pub struct UnreadPartition {
    pub partition: u32,
    pub why: String,
}

pub trait RecordSink {
    fn take(&mut self, records: Vec<ConsumedRecord>) -> impl Future<Output = ()> + Send;
}

/// Passes the records to `sink`, in order within a partition. Returns the partitions that could not be read
/// to the end of their range.
///
/// # Errors
/// When the topic can't be read at all.
pub async fn read(
    session: &BrowserSession,
    topic: &str,
    mut windows: BTreeMap<u32, OffsetRange>,
    sink: &mut impl RecordSink,
) -> Result<Vec<UnreadPartition>, ClientError> {
    let ahead = (READ_AHEAD_BYTES / windows.len().max(1) as u64).max(PARTITION_READ_AHEAD_BYTES_MIN);
    let options = ConsumerOptions {
        // Skip records that retention deletes meanwhile.
        offset_reset: OffsetReset::Earliest,
        max_partition_fetch_bytes: u32::try_from(ahead / 4).unwrap_or(u32::MAX),
        read_ahead_bytes: ahead,
        give_up_after: GIVE_UP,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(session.client.clone(), options);
    for (partition, window) in &windows {
        consumer.seek(topic, *partition, Offset::new(window.start));
    }
    let mut unread = Vec::new();
    while !windows.is_empty() {
        match consumer.poll(POLL_TIMEOUT).await {
            Ok(mut records) => {
                records.retain(|record| {
                    windows
                        .get(&record.partition.get())
                        .is_some_and(|window| record.offset.get() < window.end)
                });
                sink.take(records).await;
                // A consumer with records read ahead never waits, so timeouts and other pages would get no turn.
                tokio::task::yield_now().await;
            }
            Err(error) if error.is_retriable() || error.code() == ErrorCode::CorruptMessage => {
                // The consumer has unassigned the partition.
                let why = error.message();
                let lost = |partition: &u32| consumer.position(topic, *partition).is_none();
                let lost: Vec<u32> = windows.keys().copied().filter(lost).collect();
                windows.retain(|partition, _| !lost.contains(partition));
                unread.extend(
                    lost.into_iter().map(|partition| UnreadPartition { partition, why: why.to_owned() }),
                );
            }
            Err(error) => return Err(error),
        }
        windows.retain(|partition, window| {
            let position = consumer.position(topic, *partition);
            let is_open = position.is_none_or(|position| position.get() < window.end);
            if !is_open {
                consumer.unassign(topic, *partition);
            }
            is_open
        });
    }
    Ok(unread)
}
