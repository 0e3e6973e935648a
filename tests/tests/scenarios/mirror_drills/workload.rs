//! Idempotent, transactional, compacted, queue and scheduled workloads, which leave work unfinished at every step.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use vltava_client::AcknowledgeType::{Accept, Reject, Release};
use vltava_model::batch::RecordHeader;
use vltava_tests::Cluster;
use vltava_tests::fixtures::dead_letters::{COPY, FAILED, TOPIC_NAME, create_dead_letter_topic};
use vltava_tests::fixtures::mirror_cutover::run;
use vltava_tests::fixtures::scheduled_delivery::{LATER, ORDERS, TO_ORDERS, alter};
use vltava_tests::fixtures::share_consumers::{Worker, value};
use vltava_tests::fixtures::share_groups::{JOBS, WORKERS, configure};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, wait_for_markers};

use super::ledger::{Entry, Ledger, stored_values};
use super::writers::{IdempotentWriter, send};

const EVENTS: &str = "events";
const PAYMENTS: &str = "payments";
const ACCOUNTS: &str = "accounts";
pub const TOPICS: [&str; 7] = [EVENTS, PAYMENTS, ACCOUNTS, JOBS, FAILED, LATER, ORDERS];
/// Each group with its topic.
pub const GROUPS: [(&str, &str); 2] = [("billing", EVENTS), (WORKERS, JOBS)];
const PARTITIONS: i32 = 2;

pub struct Workload {
    pub ledger: Ledger,
    random: StdRng,
    records_written: u32,
    restarted_writer: IdempotentWriter,
    forgotten_writer: IdempotentWriter,
    transactional: Option<Producer>,
    /// The records of the open transaction.
    uncommitted: Vec<Entry>,
    is_compacted: bool,
    /// The events that were consumed and the jobs that succeeded. These effects outlast a cluster.
    processed: BTreeSet<String>,
}

impl Workload {
    pub fn create(cluster: &Cluster, random: StdRng) -> Self {
        let create = |topic, configs| create(cluster, topic, PARTITIONS as u32, 1, configs);
        for topic in [EVENTS, PAYMENTS, JOBS, ORDERS] {
            create(topic, &["retention.ms=-1"]);
        }
        create(
            ACCOUNTS,
            &["cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0", "retention.ms=-1"],
        );
        create(LATER, &[TO_ORDERS]);
        create_dead_letter_topic(cluster);
        configure(cluster, WORKERS, &[TOPIC_NAME, COPY]);
        Self {
            ledger: Ledger::default(),
            random,
            records_written: 0,
            restarted_writer: IdempotentWriter::default(),
            forgotten_writer: IdempotentWriter::default(),
            transactional: None,
            uncommitted: Vec::new(),
            is_compacted: true,
            processed: BTreeSet::new(),
        }
    }

    fn next_entry(&mut self, topic: &'static str) -> Entry {
        self.records_written += 1;
        let key = if topic == ACCOUNTS { self.random.random_range(0..3) } else { self.records_written };
        Entry {
            topic,
            partition: self.random.random_range(0..PARTITIONS),
            offset: 0,
            key: key.to_string(),
            value: format!("{topic} {}", self.records_written),
            is_superseded: false,
        }
    }

    /// Tries to write to each topic, and leaves a transaction open.
    pub fn produce(&mut self, cluster: &Cluster) {
        for topic in [EVENTS, EVENTS, ACCOUNTS, ACCOUNTS, JOBS, LATER] {
            let entry = self.next_entry(topic);
            let delay = format!("{}ms", self.random.random_range(1..8000));
            let header = RecordHeader { key: "deliver-after".into(), value: Some(delay.into()) };
            let writer =
                if self.random.random() { &mut self.forgotten_writer } else { &mut self.restarted_writer };
            self.ledger.extend(writer.write(cluster, entry, (topic == LATER).then_some(header).as_slice()));
        }
        self.allow_compaction();
        self.end_transaction(cluster);
        for partition in 0..PARTITIONS {
            let entry = Entry { partition, ..self.next_entry(PAYMENTS) };
            let producer = self
                .transactional
                .get_or_insert_with(|| Producer::begin(cluster, Protocol::V2, PAYMENTS, PAYMENTS));
            self.uncommitted.extend(send(cluster, &producer.request(partition, 0, &entry.value), entry));
        }
    }

    pub fn end_transaction(&mut self, cluster: &Cluster) {
        let entries = std::mem::take(&mut self.uncommitted);
        let commits = entries.len() == PARTITIONS as usize && self.random.random_bool(0.7);
        let Some(producer) = &mut self.transactional else { return };
        if producer.try_end(cluster, commits) != 0 {
            self.transactional = None;
        } else if commits {
            self.ledger.extend(entries);
        }
    }

    /// Whether the cluster accepts a record for each of the topics that have idempotent producers.
    pub fn writable_topics(&mut self, cluster: &Cluster) -> [bool; 3] {
        [EVENTS, ACCOUNTS, JOBS].map(|topic| {
            let acknowledged = IdempotentWriter::default().write(cluster, self.next_entry(topic), &[]);
            self.ledger.extend(acknowledged.clone());
            self.allow_compaction();
            acknowledged.is_some()
        })
    }

    /// Processes about `limit` events and jobs.
    pub fn consume(&mut self, cluster: &Cluster, limit: usize) {
        let line = format!(
            "consume {EVENTS} --group billing --from-beginning --max-messages {limit} --timeout-ms 2000"
        );
        self.processed.extend(run(cluster, &line).ok().lines().map(str::to_owned));
        let mut worker = Worker::join(cluster, WORKERS, JOBS);
        let mut deliveries = 0;
        while deliveries < limit {
            let jobs =
                worker.runtime.block_on(worker.consumer.poll(Duration::from_secs(2))).expect("it may read");
            if jobs.is_empty() {
                break;
            }
            deliveries += jobs.len();
            for job in jobs {
                let outcome = match value(&job).chars().last() {
                    Some('1' | '2') if job.delivery_count == 1 => Release,
                    Some('3' | '4') => Reject,
                    _ => {
                        self.processed.insert(value(&job));
                        Accept
                    }
                };
                worker.consumer.acknowledge(&job, outcome);
            }
        }
        worker.close();
    }

    pub fn toggle_compaction(&mut self, cluster: &Cluster) {
        self.is_compacted = !self.is_compacted;
        self.copy_policy_to(cluster);
        self.allow_compaction();
    }

    pub fn copy_policy_to(&self, cluster: &Cluster) {
        let policy = if self.is_compacted { "compact" } else { "delete" };
        alter(cluster, ACCOUNTS, &format!("cleanup.policy={policy}")).ok();
    }

    fn allow_compaction(&mut self) {
        if self.is_compacted {
            self.ledger.allow_compaction(ACCOUNTS);
        }
    }

    /// Restarts only some producers after a cutover.
    pub fn switch_clusters(&mut self) {
        self.restarted_writer = IdempotentWriter::default();
        self.uncommitted.clear();
        self.transactional.take_if(|_| self.random.random());
    }

    /// Aborts the transaction that was open when the cluster was killed.
    pub fn abort_orphan(cluster: &Cluster) {
        Producer::begin(cluster, Protocol::V2, PAYMENTS, PAYMENTS);
        wait_for_markers(cluster, PAYMENTS);
    }

    #[track_caller]
    pub fn assert_stored(&self, cluster: &Cluster) {
        wait_for_markers(cluster, PAYMENTS);
        for topic in [EVENTS, PAYMENTS, ACCOUNTS, JOBS] {
            self.ledger.assert_stored(cluster, topic);
        }
    }

    /// Works until every event is consumed, every job has succeeded or is dead-lettered, and every scheduled record is
    /// delivered.
    pub fn assert_nothing_is_skipped(&mut self, cluster: &Cluster) {
        cluster.eventually("all work", || {
            self.consume(cluster, 100_000);
            let mut done = stored_values(cluster, ORDERS);
            done.extend(stored_values(cluster, FAILED));
            done.extend(self.processed.iter().cloned());
            let expected = [EVENTS, JOBS, LATER].into_iter().flat_map(|topic| self.ledger.values(topic));
            let skipped = Vec::from_iter(expected.filter(|value| !done.contains(*value)));
            if skipped.is_empty() { Ok(()) } else { Err(format!("skipped: {skipped:?}")) }
        });
        for topic in [EVENTS, PAYMENTS, ACCOUNTS, JOBS, LATER] {
            let count = self.ledger.values(topic).count();
            eprintln!("{topic}: {count} records checked");
            assert!(count > 0, "nothing was written to {topic}");
        }
    }
}
