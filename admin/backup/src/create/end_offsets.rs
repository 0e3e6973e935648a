//! Chooses where the copy of each partition ends.
//!
//! An application commits its progress after its results, so the results of all saved progress lie below the high
//! watermarks that are read afterwards. Only records below the last stable offset can be copied, so the backup waits until
//! that offset has passed the high watermark. Transactions that begin later do not delay it.

use std::time::Duration;

use tokio::time::Instant;
use vltava_model::Offset;
use vltava_proto::v1::{NamedPartition, OpenTransaction, PartitionTransactions};

use super::partition::LogSource;
use super::topics::{Leader, TopicCopies};
use crate::BackupError;
use crate::error::some_of;
use crate::job::{REQUESTS_AT_ONCE, try_each};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct EndOffsets<'a> {
    pub ends: Vec<PartitionEnd<'a>>,
    /// Names the transactions that did not end in time, if a partial backup is allowed.
    pub gap: Option<String>,
}

#[derive(Clone, Copy)]
pub(super) struct PartitionEnd<'a> {
    pub leader: &'a Leader<'a>,
    pub last_stable: Offset,
    /// The high watermark when the cut began.
    required: Offset,
}

impl PartitionEnd<'_> {
    fn is_blocked(&self) -> bool {
        self.last_stable < self.required
    }
}

impl<'a> EndOffsets<'a> {
    pub async fn take(copies: &TopicCopies<'_>, leaders: &'a [Leader<'a>]) -> Result<Self, BackupError> {
        let job = copies.job;
        let unknown = leaders.iter().map(|leader| PartitionEnd {
            leader,
            last_stable: Offset::ZERO,
            required: Offset::MAX,
        });
        let ends = refresh(copies, unknown.collect()).await?;
        let mut blocked: Vec<_> = ends.iter().copied().filter(PartitionEnd::is_blocked).collect();
        if blocked.is_empty() {
            return Ok(Self { ends, gap: None });
        }
        let began_at = Instant::now();
        while !blocked.is_empty() && began_at.elapsed() < job.retry_timeout {
            job.progress().waiting_for =
                Some(format!("transactions are open in {}", some_of(blocked.iter().map(|it| it.leader))));
            tokio::time::sleep(POLL_INTERVAL).await;
            blocked = refresh(copies, blocked).await?;
            blocked.retain(PartitionEnd::is_blocked);
        }
        job.progress().waiting_for = None;
        // The awaited transactions may have written to other partitions since.
        let ends = refresh(copies, ends).await?;
        let blocked = ends.iter().filter(|end| end.is_blocked());
        let open = try_each(blocked, REQUESTS_AT_ONCE, async |end| Ok(describe_blockers(end).await)).await?;
        if !open.is_empty() && !copies.options.allows_partial {
            return Err(BackupError::Incomplete(format!(
                "no backup was created, because transactions are still open after {:?}: {}. Wait longer with --timeout, \
                 end them with `vltava transactions abort`, or use --allow-partial",
                job.retry_timeout,
                some_of(open)
            )));
        }
        let gap = (!open.is_empty())
            .then(|| format!("the records after open transactions are missing: {}", some_of(open)));
        Ok(Self { ends, gap })
    }
}

/// Drops the partitions of topics that are left out of the backup.
async fn refresh<'a>(
    copies: &TopicCopies<'_>,
    ends: Vec<PartitionEnd<'a>>,
) -> Result<Vec<PartitionEnd<'a>>, BackupError> {
    let refreshed = try_each(ends, REQUESTS_AT_ONCE, async |end| {
        let read = async || {
            let bounds = end.leader.export(None, 0).await?;
            let high_watermark = bounds.high_watermark.ok_or_else(|| {
                BackupError::Incomplete(format!("the leader of {} reports no high watermark", end.leader))
            })?;
            Ok::<_, BackupError>(PartitionEnd {
                leader: end.leader,
                last_stable: Offset::new(bounds.last_stable_offset),
                // An unclean election can lower it.
                required: end.required.min(Offset::new(high_watermark)),
            })
        };
        copies.attempt(end.leader, copies.job.retry(read)).await
    });
    Ok(refreshed.await?.into_iter().flatten().collect())
}

async fn open_transactions(leader: &Leader<'_>) -> Result<PartitionTransactions, BackupError> {
    let partition = NamedPartition { topic: leader.topic.name.clone(), partition: leader.index as u32 };
    let mut found =
        leader.admin.list_open_transactions(vec![partition], None).await?.pop().unwrap_or_default();
    BackupError::check(found.error.take())?;
    Ok(found)
}

async fn describe_blockers(end: &PartitionEnd<'_>) -> String {
    let owners = match open_transactions(end.leader).await {
        Ok(found) => {
            some_of(found.transactions.iter().filter(|it| it.first_offset < end.required.get()).map(owner))
        }
        Err(error) => format!("the producer is unknown: {error}"),
    };
    format!("{} at offset {} ({owners})", end.leader, end.last_stable)
}

fn owner(transaction: &OpenTransaction) -> String {
    match &transaction.owner {
        Some(owner) => format!("transactional id '{}'", owner.transactional_id),
        None => format!("producer id {}", transaction.producer_id),
    }
}
