//! Expires the offsets of idle groups. By default, one that is not below its log's start is kept much longer, because
//! its group can still resume without a gap.
//!
//! A turn cannot wait for the partitions' leaders, so each sweep asks for the log starts that the next one needs. An old
//! response only keeps more offsets, because log starts advance.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_broker_core::requests::backlog::{self, Query};
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::{Coordinator, GroupId, OffsetAndMetadata, OffsetKey, Output};
use vltava_metadata::Image;
use vltava_model::{Offset, TopicPartition};

use super::topic;

/// Lacks the partitions whose leaders did not respond.
type LogStarts = BTreeMap<TopicPartition, Offset>;

pub(super) struct OffsetExpiry {
    state: Arc<BrokerState>,
    /// `offsets.retention.minutes`.
    retention: Duration,
    /// When the coordinator started, by the cluster's time, which may have been corrected since.
    started_ms: i64,
    /// The lookup of log start offsets, if one is running.
    lookup: JoinSet<LogStarts>,
}

impl OffsetExpiry {
    pub(super) fn new(state: Arc<BrokerState>, retention: Duration) -> Self {
        Self { started_ms: state.clock.now_ms(), state, retention, lookup: JoinSet::new() }
    }

    /// Deletes the expired offsets, except those for which `is_kept` is true.
    pub(super) fn sweep(
        &mut self,
        groups: &mut Coordinator,
        image: &Image,
        is_kept: impl Fn(&GroupId, &OffsetKey) -> bool,
        output: &mut Output,
    ) {
        let Some(now_ms) = self.state.clock.expiry_ms(self.started_ms, self.retention) else { return };
        let expiry_ms = image.expiry_time_ms(now_ms, self.retention);
        let Some(readable_retention) = self.state.options.groups.readable_offsets_retention else {
            groups.expire(expiry_ms, is_kept, output);
            return;
        };
        let readable_expiry_ms = image.expiry_time_ms(now_ms, readable_retention);
        groups.expire_after(readable_retention, readable_expiry_ms, &is_kept, output);
        let log_starts = self.take_log_starts();
        let needed = RefCell::new(BTreeSet::new());
        let before = groups.clone();
        let may_be_readable = |group: &GroupId, key: &OffsetKey| {
            let Some(committed) = before.committed(group, key) else { return false };
            let Some(partition) = partition_of(image, key, committed) else { return false };
            needed.borrow_mut().insert(partition);
            log_starts.get(&partition).is_none_or(|start| committed.offset >= *start)
        };
        groups.expire(expiry_ms, |group, key| is_kept(group, key) || may_be_readable(group, key), output);
        let needed = needed.into_inner();
        if self.lookup.is_empty() && !needed.is_empty() {
            self.lookup.spawn(look_up(self.state.clone(), needed));
        }
    }

    fn take_log_starts(&mut self) -> LogStarts {
        match self.lookup.try_join_next() {
            Some(Ok(log_starts)) => log_starts,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The lookup is still running, was not needed, or was cancelled because the runtime is shutting down.
            Some(Err(_)) | None => LogStarts::new(),
        }
    }
}

/// `None` if the offset's topic or partition no longer exists.
fn partition_of(image: &Image, key: &OffsetKey, committed: &OffsetAndMetadata) -> Option<TopicPartition> {
    let current = image.topic_named(&key.topic)?;
    (!topic::is_gone(image, key, committed)).then(|| current.topic_partition(key.partition))
}

async fn look_up(state: Arc<BrokerState>, partitions: BTreeSet<TopicPartition>) -> LogStarts {
    let mut queries = Vec::with_capacity(partitions.len());
    for partition in partitions {
        queries.push(Query { partition, from: None, client_id: None });
    }
    let backlogs = backlog::measure(&state, &queries).await;
    let found = queries.iter().zip(backlogs);
    found.filter_map(|(query, backlog)| Some((query.partition, backlog?.log_start))).collect()
}
