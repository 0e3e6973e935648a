//! What `vltava groups describe` says of a share group's unfinished records.

use serde::Serialize;
use vltava_proto::v1::GroupPartition;

use crate::output::{Rows, or_dash};
use crate::text::one_line;

#[derive(Serialize)]
pub struct QueueView {
    /// `None` if the lag is not known.
    waiting: Option<u64>,
    delayed: u64,
    in_progress: u64,
    given_up: u64,
    attempts: u64,
    rejections: u64,
    expiries: u64,
    is_full: bool,
    blocking_offset: Option<u64>,
    blocking_key: Option<String>,
}

impl QueueView {
    pub fn of(partition: &GroupPartition) -> Option<Self> {
        let status = partition.queue.as_ref()?;
        Some(Self {
            waiting: partition.lag.map(|lag| lag.saturating_sub(status.in_progress + status.given_up)),
            delayed: status.delayed,
            in_progress: status.in_progress,
            given_up: status.given_up,
            attempts: status.attempts,
            rejections: status.rejections,
            expiries: status.expiries,
            is_full: status.is_full,
            blocking_offset: status.blocking_offset,
            blocking_key: status.blocking_key.as_ref().map(|key| String::from_utf8_lossy(key).into_owned()),
        })
    }
}

/// Takes topics, partitions and their queues.
pub fn text(queues: &[(&str, u32, &QueueView)]) -> String {
    if queues.is_empty() {
        return String::new();
    }
    let mut rows = Rows::new(&[
        "topic",
        "partition",
        "waiting",
        "delayed",
        "in progress",
        "given up",
        "attempts",
        "rejections",
        "expiries",
    ]);
    let mut notes = String::new();
    for (topic, partition, it) in queues {
        let [delayed, in_progress, given_up, attempts, rejections, expiries] =
            [it.delayed, it.in_progress, it.given_up, it.attempts, it.rejections, it.expiries]
                .map(|count| count.to_string());
        rows.add([
            (*topic).to_owned(),
            partition.to_string(),
            or_dash(it.waiting),
            delayed,
            in_progress,
            given_up,
            attempts,
            rejections,
            expiries,
        ]);
        if let Some(offset) = it.blocking_offset {
            let key = it
                .blocking_key
                .as_deref()
                .map_or_else(String::new, |key| format!(", with the key '{}'", one_line(key)));
            notes += &format!(
                "{topic}-{partition}: share.partition.max.record.locks is reached, and most wait for offset {offset}{key}\n"
            );
        } else if it.is_full {
            notes += &format!(
                "{topic}-{partition}: share.partition.max.record.locks is reached, so later records wait: {} in retry backoff, \
                 {} in progress, {} waiting to be dead-lettered\n",
                it.delayed, it.in_progress, it.given_up
            );
        }
    }
    rows.render() + &notes
}
