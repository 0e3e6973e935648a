//! Verifies one partition while producers, retention and compaction continue on both sides.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_kafka_client::OffsetKind;
use vltava_model::Offset;

use super::comparison::{Cleanup, Comparison, Outcome};
use super::reader::{Logs, ReadError, Side};
use super::report::Findings;
use crate::output::counted;

/// How often the comparison restarts after retention has overtaken it.
const RESTARTS_MAX: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct PartitionCheck<'a> {
    pub logs: Logs<'a>,
    pub cleanup: Cleanup,
    /// Where the topic was promoted. The logs are independent from there on.
    pub promoted_at: Option<Offset>,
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
        let name = &self.logs.partition;
        let source_end = self.logs.source_offset(OffsetKind::LastStable).await?;
        let local = self.wait_for(source_end).await?;
        // These are read after the local offsets, which can therefore not be ahead of them.
        let source_start = self.logs.source_offset(OffsetKind::LogStart).await?;
        let high_watermark = self.logs.source_offset(OffsetKind::HighWatermark).await?;
        let copied_end = self.promoted_at.unwrap_or(local.end);
        let end = source_end.min(copied_end).min(local.end);
        let local_start = source_start.max(local.start);
        // After the promotion, local retention may be ahead of the source's.
        let start = if self.promoted_at.is_some() { local_start } else { source_start };
        let outcome = self.compare(start..end, local_start).await?;

        let mut findings = Findings { records: outcome.records, ..Findings::default() };
        if let Some((offset, description)) = outcome.first {
            let count = counted(outcome.differences, "difference");
            findings
                .differences
                .push(format!("{name}: {count}, the first at offset {offset}: {description}"));
        }
        if copied_end > high_watermark {
            findings.differences.push(format!("{name}: the mirror has copied up to offset {copied_end}, but the source ends at {high_watermark}"));
        }
        if let Some(record) = self.logs.read(Side::Source, end.max(source_start)..source_end).next().await? {
            let offsets = format!("offsets {} to {}", record.offset, source_end.get() - 1);
            match self.promoted_at {
                Some(_) => findings
                    .differences
                    .push(format!("{name}: the source's {offsets} were not copied before the promotion")),
                None => findings.not_compared.push(format!("{name}: {offsets} are not copied yet")),
            }
        }
        Ok(findings)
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

    async fn compare(&self, range: Range<Offset>, local_start: Offset) -> Result<Outcome, ReadError> {
        let mut comparison = Comparison::new(self.cleanup);
        loop {
            self.read_both(range.clone(), local_start, &mut comparison).await?;
            for side in [Side::Source, Side::Local] {
                if comparison.has_unequal_keys() {
                    let log = self.logs.range(side).await?;
                    let mut later = self.logs.read(side, range.end.max(log.start)..log.end);
                    while let Some(record) = later.next().await? {
                        comparison.supersede(&record);
                    }
                }
            }
            if comparison.finish_pass() {
                return Ok(comparison.outcome);
            }
        }
    }

    async fn read_both(
        &self,
        range: Range<Offset>,
        local_start: Offset,
        comparison: &mut Comparison,
    ) -> Result<(), ReadError> {
        let mut local = self.logs.read(Side::Local, local_start..range.end);
        let mut source = self.logs.read(Side::Source, range);
        let mut next_source = source.next().await?;
        let mut next_local = local.next().await?;
        while let Some(offset) = next_source.iter().chain(&next_local).map(|record| record.offset).min() {
            let source_record = next_source.take_if(|record| record.offset == offset);
            let local_record = next_local.take_if(|record| record.offset == offset);
            comparison.add(source_record.as_ref(), local_record.as_ref());
            self.records_read.set(self.records_read.get() + 1);
            if source_record.is_some() {
                next_source = source.next().await?;
            }
            if local_record.is_some() {
                next_local = local.next().await?;
            }
        }
        Ok(())
    }
}
