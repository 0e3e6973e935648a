//! Verifies one partition while producers, retention and compaction continue on both sides.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_kafka_client::OffsetKind;
use vltava_migration::verify::Findings;
use vltava_migration::verify::partition::LogBounds;
use vltava_migration::verify::records::{Cleanup, Comparison, Outcome};
use vltava_migration::verify::schedules::{Deliveries, MissingRecords};
use vltava_model::Offset;

use super::reader::{Logs, ReadError, Side};
use super::schedules;

/// How often the comparison restarts after retention has overtaken it.
const RESTARTS_MAX: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct PartitionCheck<'a> {
    pub logs: Logs<'a>,
    pub cleanup: Cleanup,
    /// Where the topic was promoted. The logs are independent from there on.
    pub promoted_at: Option<Offset>,
    /// What the source had delivered before the comparison, if the topic is scheduled and not promoted.
    pub delivered: Option<&'a Deliveries>,
    pub is_following: bool,
    /// How long to wait for the mirror. All partitions share it, so a mirror that is far behind costs it once.
    pub wait: &'a Cell<Duration>,
    pub records_read: &'a Cell<u64>,
}

impl PartitionCheck<'_> {
    pub async fn run(&self) -> Findings {
        let mut restarts = 0;
        loop {
            match self.attempt().await {
                Ok(findings) => return findings,
                Err(error) if error.is_out_of_range && restarts < RESTARTS_MAX => restarts += 1,
                Err(error) => {
                    let reason = format!("{}: {}", self.logs.partition, error.message);
                    return Findings { not_compared: vec![reason], ..Findings::default() };
                }
            }
        }
    }

    async fn attempt(&self) -> Result<Findings, ReadError> {
        let source_stable = self.logs.source_offset(OffsetKind::LastStable).await?;
        let bounds = LogBounds {
            promoted_at: self.promoted_at,
            source_stable,
            local: self.wait_for(source_stable).await?,
            source_start: self.logs.source_offset(OffsetKind::LogStart).await?,
            source_high_watermark: self.logs.source_offset(OffsetKind::HighWatermark).await?,
        };
        let outcome = self.compare(&bounds).await?;
        let uncopied = self.logs.read(Side::Source, bounds.uncopied_range()).next().await?;
        Ok(bounds.findings(&self.logs.partition, &outcome, uncopied.map(|record| record.offset)))
    }

    /// The local range, once it reaches `end` or the wait is over.
    async fn wait_for(&self, end: Offset) -> Result<Range<Offset>, ReadError> {
        let start = Instant::now();
        loop {
            let local = self.logs.range(Side::Local).await?;
            if local.end >= end || !self.is_following {
                return Ok(local);
            }
            if start.elapsed() >= self.wait.get() {
                self.wait.set(self.wait.get().min(POLL_INTERVAL));
                return Ok(local);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn compare(&self, bounds: &LogBounds) -> Result<Outcome, ReadError> {
        let mut comparison = Comparison::new(self.cleanup);
        let mut missing = MissingRecords::default();
        loop {
            self.read_both(bounds, &mut comparison, &mut missing).await?;
            for side in [Side::Source, Side::Local] {
                if comparison.has_unequal_keys() || !missing.is_empty() {
                    let log = self.logs.range(side).await?;
                    let mut later = self.logs.read(side, bounds.local_range().end.max(log.start)..log.end);
                    while let Some(record) = later.next().await? {
                        comparison.supersede(&record);
                        if let Some(timing) = later.timing(&record) {
                            missing.supersede(&record, timing);
                        }
                    }
                }
            }
            if comparison.finish_pass() {
                break;
            }
        }
        if !missing.is_empty() {
            let partition = &self.logs.partition;
            let all = schedules::read(self.logs.clusters, Side::Source, &partition.topic).await?;
            let delivered = all.into_iter().nth(partition.partition as usize).unwrap_or_default();
            missing.report(&delivered, &mut comparison.outcome);
        }
        if missing.has_overflowed && comparison.outcome.differences == 0 {
            return Err(ReadError::fatal(
                "the mirror has dropped too many records that the source still has: repeat the command later",
            ));
        }
        Ok(comparison.outcome)
    }

    async fn read_both(
        &self,
        bounds: &LogBounds,
        comparison: &mut Comparison,
        missing: &mut MissingRecords,
    ) -> Result<(), ReadError> {
        let mut local = self.logs.read(Side::Local, bounds.local_range());
        let mut source = self.logs.read(Side::Source, bounds.source_range());
        let mut next_source = source.next().await?;
        let mut next_local = local.next().await?;
        while let Some(offset) = next_source.iter().chain(&next_local).map(|record| record.offset).min() {
            let source_record = next_source.take_if(|record| record.offset == offset);
            let local_record = next_local.take_if(|record| record.offset == offset);
            comparison.add(source_record.as_ref(), local_record.as_ref());
            self.records_read.set(self.records_read.get() + 1);
            if let Some(record) = &source_record {
                if let Some((delivered, timing)) = self.delivered.zip(source.timing(record)) {
                    missing.supersede(record, timing);
                    if local_record.is_none() {
                        missing.add(record, timing, delivered);
                    }
                }
                next_source = source.next().await?;
            }
            if local_record.is_some() {
                next_local = local.next().await?;
            }
        }
        Ok(())
    }
}
