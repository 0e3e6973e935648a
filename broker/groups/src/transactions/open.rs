//! Locally coordinated open transactions: their number and age for monitoring, and a warning about any that
//! is stuck.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_coordinator::TransactionalId;
use vltava_coordinator::transactions::{Producer, TransactionState, Transactions};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::OverdueTransaction;

use super::{TransactionCoordinators, requests};
use crate::limits::Usage;

/// The shortest time between two scans.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a scan, as a multiple of its duration: scanning takes at most a tenth of the time.
const IDLE_FACTOR: u32 = 9;
/// How long a transaction may be ending before it is logged.
const STUCK_AFTER_MS: i64 = 30_000;
/// Limit on the logged transactions of each coordinator, and on the logged partitions of each transaction.
const MAX_LOGGED: usize = 10;
/// How long after its timeout a transaction may still be open: timeouts are checked periodically, and markers
/// take a while.
const GRACE_MS: i64 = 15_000;
/// How many overdue transactions are reported.
const MAX_OVERDUE: usize = 100;

/// The result of the last scan.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OpenTransactionStats {
    count: usize,
    /// When the oldest one began, in milliseconds since 1970.
    oldest_ms: Option<i64>,
    /// Some of those that are open for longer than their timeout.
    overdue: Vec<OverdueEntry>,
    /// The transactional ids of the fullest coordinator.
    pub ids: Usage,
}

/// A transaction that ought to have been aborted by now.
#[derive(Clone, Debug, PartialEq, Eq)]
struct OverdueEntry {
    id: TransactionalId,
    started_ms: i64,
    timeout: Duration,
}

/// A transaction that was decided long ago, and has not ended everywhere.
#[derive(Debug, PartialEq, Eq)]
struct StuckTransaction {
    id: TransactionalId,
    producer: Producer,
    since_ms: i64,
    state: TransactionState,
    /// Some of the partitions that may lack their marker.
    missing: Vec<String>,
}

fn scan(transactions: &Transactions, now_ms: i64) -> (OpenTransactionStats, Vec<StuckTransaction>) {
    let ids = Usage { used: transactions.id_count(), max: transactions.ids_max() };
    let mut open = OpenTransactionStats { ids, ..OpenTransactionStats::default() };
    let mut stuck = Vec::new();
    for (id, record) in transactions.list_open() {
        let is_ending = record.state.is_ending();
        open.count += 1;
        open.oldest_ms = open.oldest_ms.into_iter().chain(record.started_ms).min();
        let timeout_ms = i64::try_from(record.timeout.as_millis()).unwrap_or(i64::MAX);
        let is_overdue =
            |started_at: &i64| now_ms.saturating_sub(*started_at).saturating_sub(GRACE_MS) > timeout_ms;
        if let Some(started_ms) =
            record.started_ms.filter(is_overdue).filter(|_| open.overdue.len() < MAX_OVERDUE)
        {
            open.overdue.push(OverdueEntry { id: id.clone(), started_ms, timeout: record.timeout });
        }
        if is_ending && now_ms.saturating_sub(record.updated_ms) >= STUCK_AFTER_MS && stuck.len() < MAX_LOGGED
        {
            let missing = transactions.missing(id).take(MAX_LOGGED);
            stuck.push(StuckTransaction {
                id: id.clone(),
                producer: record.producer,
                since_ms: record.updated_ms,
                state: record.state,
                missing: missing.map(|key| format!("{}-{}", key.topic, key.partition)).collect(),
            });
        }
    }
    (open, stuck)
}

/// Scans periodically, for as long as the broker runs.
pub async fn run(coordinators: Arc<TransactionCoordinators>) {
    let mut warned: BTreeSet<(TransactionalId, i64)> = BTreeSet::new();
    loop {
        let started_at = Instant::now();
        let now_ms = coordinators.state.clock.now_ms();
        let mut all = OpenTransactionStats::default();
        let mut still_stuck = BTreeSet::new();
        let found = requests::ask_each(&coordinators, move |transactions| scan(transactions, now_ms));
        // Coordinators that are still loading appear in the next round.
        for (open, stuck) in found.await.into_iter().filter_map(|(_, found)| found.ok()) {
            all.count += open.count;
            if open.ids.used >= all.ids.used {
                all.ids = open.ids;
            }
            all.oldest_ms = all.oldest_ms.into_iter().chain(open.oldest_ms).min();
            all.overdue.extend(open.overdue);
            for StuckTransaction { id, producer, since_ms, state, missing } in stuck {
                let key = (id, since_ms);
                if !warned.contains(&key) {
                    tracing::warn!(
                        transactional_id = %key.0,
                        producer_id = producer.id.get(),
                        producer_epoch = producer.epoch.get(),
                        %state,
                        seconds = now_ms.saturating_sub(since_ms) / 1000,
                        partitions = %missing.join(", "),
                        "a transaction does not end, and holds up readers of committed records: its transaction markers cannot be written to all partitions"
                    );
                }
                still_stuck.insert(key);
            }
        }
        warned = still_stuck;
        coordinators.open.store(Arc::new(all));
        tokio::time::sleep(MIN_INTERVAL.max(started_at.elapsed() * IDLE_FACTOR)).await;
    }
}

impl OpenTransactionStats {
    /// The transactions that are open for longer than their timeout: the oldest first, at most 100.
    pub fn overdue(&self, now_ms: i64) -> Vec<OverdueTransaction> {
        let shown = |entry: &OverdueEntry| OverdueTransaction {
            transactional_id: entry.id.to_string(),
            open_ms: u64::try_from(now_ms.saturating_sub(entry.started_ms)).unwrap_or(0),
            timeout_ms: to_millis(entry.timeout),
        };
        let mut overdue: Vec<_> = self.overdue.iter().map(shown).collect();
        overdue.sort_by_key(|entry| std::cmp::Reverse(entry.open_ms));
        overdue.truncate(MAX_OVERDUE);
        overdue
    }

    /// The samples for `/metrics`.
    pub fn samples(&self, now_ms: i64) -> [Sample; 2] {
        let age_ms = self.oldest_ms.map_or(0, |oldest| now_ms.saturating_sub(oldest).max(0));
        [
            Sample {
                name: "vltava_transactions_open",
                help: "Open transactions that are coordinated here.",
                value: MetricValue::Gauge(self.count as f64),
            },
            Sample {
                name: "vltava_transactions_oldest_seconds",
                help: "Age of the oldest open transaction, in seconds.",
                value: MetricValue::Gauge(age_ms as f64 / 1000.0),
            },
        ]
    }
}

fn to_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use vltava_coordinator::OffsetKey;
    use vltava_coordinator::transactions::{TransactionRecord, Version};
    use vltava_model::{PartitionIndex, ProducerEpoch, ProducerId, Time};

    use super::*;

    #[test]
    fn stuck_transactions_are_reported_with_their_missing_markers() {
        let producer = Producer { id: ProducerId::new(7), epoch: ProducerEpoch::new(1) };
        let record = |state, started_ms, updated_ms| TransactionRecord {
            retries: Default::default(),
            producer,
            previous_id: None,
            next_id: None,
            version: Version::V2,
            timeout: Duration::from_secs(60),
            state,
            partitions: [OffsetKey { topic: "t".into(), partition: PartitionIndex::new(3) }]
                .into_iter()
                .collect(),
            updated_ms,
            started_ms: Some(started_ms),
        };
        let mut transactions = Transactions::new(Arc::default());
        for (id, state, started_ms, updated_ms) in [
            ("done", TransactionState::CompleteCommit, 0, 0),
            ("writes", TransactionState::Ongoing, 20_000, 20_000),
            ("ends", TransactionState::PrepareAbort, 30_000, 80_000),
            ("waits", TransactionState::PrepareCommit, 40_000, 50_000),
        ] {
            transactions.replay(id.into(), Some(record(state, started_ms, updated_ms)));
        }
        transactions.begin(Time::default(), 100_000);
        let (open, stuck) = scan(&transactions, 100_000);
        // Open for 80 s, more than the timeout of 60 s plus the grace period.
        let overdue =
            vec![OverdueEntry { id: "writes".into(), started_ms: 20_000, timeout: Duration::from_secs(60) }];
        let ids = Usage { used: 4, max: 10_000_000 };
        assert_eq!(open, OpenTransactionStats { count: 3, oldest_ms: Some(20_000), overdue, ids });
        let shown =
            OverdueTransaction { transactional_id: "writes".into(), open_ms: 80_000, timeout_ms: 60_000 };
        assert_eq!(open.overdue(100_000), [shown]);
        let expected = StuckTransaction {
            id: "waits".into(),
            producer,
            since_ms: 50_000,
            state: TransactionState::PrepareCommit,
            missing: vec!["t-3".to_owned()],
        };
        assert_eq!(stuck, [expected]);
        assert_eq!(
            open.samples(100_000).map(|sample| sample.value),
            [MetricValue::Gauge(3.0), MetricValue::Gauge(80.0)]
        );
    }
}
