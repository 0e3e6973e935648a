//! Readers of the topic and of its dead letters. All of them use `read_committed`.

use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use vltava_client::{
    Admin, Client, ClientError, ConsumedRecord, Consumer, ConsumerOptions, Isolation, OffsetReset, StartAt,
};
use vltava_history::combined::{DeadLetter, DeadLetterReason, Feature, JobId, LogRecord, Position, Scan};
use vltava_model::{ErrorCode, Offset};
use vltava_proto::v1::{PartitionDescription, TopicDescription};

use super::produce::value_of;
use super::{CombinedTopic, JOB_HEADER, POLL_INTERVAL};
use crate::workload::now_ms;

/// The pause before the first scan. It grows, because each scan takes longer than the last.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// A poll that only passes markers or gaps returns no earlier than this.
const SCAN_POLL_TIMEOUT: Duration = Duration::from_millis(50);

/// The error for a condition that should become true later.
pub(crate) fn not_yet(message: String) -> ClientError {
    ClientError::new(ErrorCode::RequestTimedOut, message)
}

pub(crate) async fn describe(admin: &Admin, topic: &str) -> Result<TopicDescription, ClientError> {
    let described = admin.describe_topics(vec![topic.to_owned()]).await?.pop();
    let mut described = described.ok_or_else(|| not_yet(format!("{topic} is not described")))?;
    match described.error.take() {
        Some(error) => Err(error.into()),
        None => Ok(described),
    }
}

pub(crate) fn offset_range(partition: &PartitionDescription) -> Result<Range<u64>, ClientError> {
    match (partition.log_start_offset, partition.high_watermark) {
        (Some(start), Some(end)) => Ok(start..end),
        _ => Err(not_yet(format!("the leader does not report its offsets: {partition:?}"))),
    }
}

/// Waits for open transactions in the range to end. Fails if retention overtakes it.
pub(crate) async fn read_range(
    client: &Client,
    topic: &str,
    partition: u32,
    range: Range<u64>,
) -> Result<Vec<ConsumedRecord>, ClientError> {
    let mut consumer =
        Consumer::new(client.clone(), ConsumerOptions::default()).with_isolation(Isolation::ReadCommitted);
    consumer.assign(topic, partition, StartAt::Offset(Offset::new(range.start))).await?;
    let mut records = Vec::new();
    while consumer.position(topic, partition) < Some(Offset::new(range.end)) {
        records.extend(consumer.poll(SCAN_POLL_TIMEOUT).await?);
    }
    Ok(records)
}

fn header<T: FromStr>(record: &ConsumedRecord, name: &str) -> Option<T> {
    let found = record.headers.iter().rfind(|header| header.key == name)?;
    std::str::from_utf8(found.value.as_deref()?).ok()?.parse().ok()
}

impl CombinedTopic {
    /// The job of a record or of a copy, if its key and value are intact.
    fn job_of(&self, record: &ConsumedRecord) -> Option<JobId> {
        let id: JobId = header(record, JOB_HEADER)?;
        let history = self.history();
        let job = history.jobs.get(id)?;
        let value = (!job.is_tombstone).then(|| value_of(id).into_bytes());
        (record.key.as_deref() == Some(job.key.as_bytes()) && record.value.as_deref() == value.as_deref())
            .then_some(id)
    }

    /// Adds a record of the topic to the history. Reports one that nobody sent, and returns `None` for it.
    pub(super) fn observe(&self, record: &ConsumedRecord, is_committed: bool) -> Option<Position> {
        let Some(job) = self.job_of(record) else {
            self.run.report(format!("{} has a record that no producer sent: {record:?}", self.name));
            return None;
        };
        let position = Position { partition: record.partition.get(), offset: record.offset.get() };
        let is_redriven = header::<String>(record, "redriven-for").is_some();
        self.history()
            .observe(position, LogRecord { job, is_redriven, is_committed, first_seen_ms: now_ms() });
        Some(position)
    }

    /// Tails the topic until the run is stopped, to observe records before compaction or retention removes them.
    pub(super) async fn follow(&self) {
        let client = self.run.grpc_client();
        while let Some(result) = self.run.until_stopped(self.tail(&client)).await {
            self.note_error("tail", result);
            self.run.sleep(POLL_INTERVAL).await;
        }
    }

    async fn tail(&self, client: &Client) -> Result<(), ClientError> {
        let options = ConsumerOptions { offset_reset: OffsetReset::Earliest, ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(client.clone(), options).with_isolation(Isolation::ReadCommitted);
        consumer.assign_topic(&self.name, StartAt::Earliest).await?;
        loop {
            for record in consumer.poll(POLL_INTERVAL).await? {
                self.observe(&record, true);
            }
        }
    }

    /// Rereads the topic until the run is stopped, to check what compaction, retention and tiering left of it.
    pub(super) async fn scan_periodically(&self) {
        let admin = self.admin();
        let mut interval = SCAN_INTERVAL;
        let mut pause = interval;
        while self.run.sleep(pause).await {
            let scan = async {
                let scans = self.scan(&admin).await?;
                self.history().scans.extend(scans);
                self.read_dead_letters(&admin).await
            };
            if let Some(result) = self.run.until_stopped(scan).await {
                // Retention often overtakes a scan on a busy machine, so rare attempts might all fail.
                if result.as_ref().is_err_and(|error| error.code() == ErrorCode::OffsetOutOfRange) {
                    pause = POLL_INTERVAL;
                } else {
                    interval = interval.mul_f64(1.2);
                    pause = interval;
                }
                self.note_error("scan", result);
            }
        }
    }

    /// Reads all partitions.
    pub(super) async fn scan(&self, admin: &Admin) -> Result<Vec<Scan>, ClientError> {
        let mut scans = Vec::new();
        for (partition, described) in (0..).zip(describe(admin, &self.name).await?.partitions) {
            let range = offset_range(&described)?;
            let records = read_range(admin.client(), &self.name, partition, range.clone()).await?;
            let offsets =
                records.iter().filter_map(|it| self.observe(it, true)).map(|it| it.offset).collect();
            let is_remote = described.remote_log.is_some_and(|it| range.start < it.local_log_start_offset);
            scans.push(Scan { partition, range, offsets, is_remote });
        }
        Ok(scans)
    }

    /// Adds the new dead letters to the history.
    pub(super) async fn read_dead_letters(&self, admin: &Admin) -> Result<(), ClientError> {
        if !self.setup.has(Feature::ShareGroup) {
            return Ok(());
        }
        let topic = self.dead_letter_topic();
        let start = self.history().dead_letters.last_key_value().map_or(0, |(offset, _)| offset + 1);
        let end = offset_range(&describe(admin, &topic).await?.partitions[0])?.end;
        for record in read_range(admin.client(), &topic, 0, start..end).await? {
            match self.parse_dead_letter(&record) {
                Some(letter) => _ = self.history().dead_letters.insert(record.offset.get(), letter),
                None => self.run.report(format!("{topic} has an invalid dead letter: {record:?}")),
            }
        }
        Ok(())
    }

    fn parse_dead_letter(&self, record: &ConsumedRecord) -> Option<DeadLetter> {
        let source = Position {
            partition: header(record, "__dlq.errors.partition")?,
            offset: header(record, "__dlq.errors.offset")?,
        };
        let reason = match header::<String>(record, "__dlq.errors.message")?.as_str() {
            "delivery limit reached" => DeadLetterReason::DeliveryLimit,
            "expired" => DeadLetterReason::Expired,
            _ => DeadLetterReason::Rejected,
        };
        Some(DeadLetter { source, reason, copy: self.job_of(record) })
    }
}
