//! The task that copies one partition for one leader epoch.
//!
//! A broker may run many thousands, so the futures of rare steps are boxed.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::supervisor::partitions::LedPartition;
use vltava_kafka_client::{Error, FetchPosition, FetchedRecords, LogEnds, TopicPartition};
use vltava_metadata::{MirroredTopic, MissedRange};
use vltava_mirror::tombstones::CopyAges;
use vltava_mirror::{
    AbortedStart, BATCH_OFFSETS_MAX, ConfigGate, Copier, CopyError, CopyStep, LocalTail, SourceOffsets,
    SourceResponse,
};
use vltava_model::batch::Batch;
use vltava_model::{Backoff, ErrorCode, Offset, Refusal};
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{MirrorState, MirrorTransition, MirrorTransitions, MissedOffsetsReport};
use vltava_threads::lock;

use super::changes::change;
use super::config_checker::is_cleaned;
use super::fetcher::{FetchOutcome, PartitionResponse};
use super::interruption::{Interruption, Severity};
use super::link::Link;
use super::local_log::LocalLog;
use super::mirrors::Mirrors;
use super::progress::PartitionStatus;
use super::router::Route;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// How long a [`Severity::Suspicious`] error must persist.
const CONFIRMATION_TIME: Duration = Duration::from_secs(5);

pub(super) struct PartitionTask {
    state: Arc<BrokerState>,
    link: Arc<Link>,
    topic: Arc<MirroredTopic>,
    source: TopicPartition,
    log: LocalLog,
    status: Arc<Mutex<PartitionStatus>>,
    /// When the copy of an empty log began. It cannot need tombstones that were removed before.
    empty_at: Option<Instant>,
    suspicious_since: Option<Instant>,
}

impl PartitionTask {
    pub fn new(mirrors: &Mirrors, link: Arc<Link>, topic: Arc<MirroredTopic>, led: &LedPartition) -> Self {
        let shared = led.handle.shared();
        let partition = shared.partition();
        Self {
            state: mirrors.state.clone(),
            topic,
            source: TopicPartition {
                topic: shared.topic_name().to_string(),
                partition: partition.partition.get().cast_signed(),
            },
            log: LocalLog::new(mirrors.state.clone(), link.clone(), led.handle.clone(), led.epoch),
            link,
            status: mirrors.status(partition),
            empty_at: (shared.log_start() == shared.log_end()).then(Instant::now),
            suspicious_since: None,
        }
    }

    /// Runs until it is aborted, which a change of the topic's state or leader causes.
    pub async fn run(mut self) {
        let mut backoff = BACKOFF;
        loop {
            let started_at = Instant::now();
            let Err(interruption) = self.copy().await;
            let reason = interruption.to_string();
            lock(&self.status).interrupt(Some(reason.clone()));
            if self.is_final(interruption.severity()) {
                return Box::pin(self.fail_topic(&reason)).await;
            }
            if started_at.elapsed() > CONFIRMATION_TIME {
                backoff.reset();
            }
            // Every leader change at the source causes one error.
            if backoff.has_failed() {
                self.link.warn(&self.source.to_string(), &reason);
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    fn is_final(&mut self, severity: Severity) -> bool {
        self.suspicious_since =
            (severity == Severity::Suspicious).then(|| self.suspicious_since.unwrap_or_else(Instant::now));
        severity == Severity::Fatal
            || self.suspicious_since.is_some_and(|since| since.elapsed() >= CONFIRMATION_TIME)
    }

    async fn copy(&mut self) -> Result<Infallible, Interruption> {
        let route = self.lookup(false).await?;
        let mut copier = Copier::new(self.read_tail().await?, self.is_compacted());
        let mut gate = ConfigGate::default();
        let mut is_first = true;
        loop {
            self.log.check_disk_space().await?;
            let fetched = self.fetch(&route, copier.fetch_offset(), is_first).await?;
            is_first = fetched.is_none();
            let Some(PartitionResponse { records, memory }) = fetched else {
                Box::pin(self.resolve_out_of_range(&mut copier)).await?;
                continue;
            };
            let response = source_response(records);
            let offsets = response.offsets;
            let bytes = response.records.len();
            let convert = move || (copier.accept(response), copier);
            let conversion = Box::pin(
                self.link.budget.convert(bytes, convert, |(step, _)| step.as_ref().map_or(0, appended_bytes)),
            );
            let ((step, advanced), growth) = conversion.await;
            copier = advanced;
            match step? {
                CopyStep::Append(batches) => {
                    let mut memory = vec![memory, Arc::new(growth)];
                    if !batches.is_empty() && gate.needs_check(copier.end(), self.is_compacted()) {
                        // The response's permit is shared with other partitions, whose fetches must not wait.
                        let bytes = batches.iter().map(|batch| batch.bytes().len()).sum();
                        memory = vec![Arc::new(self.link.budget.unchecked_bytes.acquire(bytes).await)];
                        Box::pin(self.check_configs(offsets)).await?;
                        gate.record_check(offsets.high_watermark);
                    }
                    self.record_progress(&copier, offsets, &batches);
                    if lock(&self.status).may_lack_tombstones {
                        Box::pin(self.report_missed_tombstones()).await?;
                    }
                    Box::pin(self.log.append(batches, memory)).await;
                    if !copier.is_comparing() {
                        self.suspicious_since = None;
                        self.log.follow_log_start(offsets.log_start.min(copier.end()));
                    }
                }
                CopyStep::CompareAgain => {
                    drop(memory);
                    gate = ConfigGate::default();
                    self.lookup(false).await?;
                    copier.compare_again(self.read_tail().await?, self.is_compacted());
                    is_first = true;
                }
                CopyStep::SourceBehind => lock(&self.status).interrupt(Some(format!(
                    "the source's high watermark is {}, below the end of the copy at {}",
                    offsets.high_watermark,
                    copier.end()
                ))),
            }
        }
    }

    /// Finds the source's leader, and checks that the topic is still the same one.
    async fn lookup(&self, needs_bounds: bool) -> Result<Route, Interruption> {
        let route = self.link.client()?.router.lookup(self.source.clone(), needs_bounds).await;
        let route = route.map_err(Interruption::of_lookup)?;
        if self.topic.source_topic_id.zip(route.topic_id).is_some_and(|(recorded, found)| recorded != found) {
            return Err(Interruption::Recreated);
        }
        Ok(route)
    }

    async fn read_tail(&mut self) -> Result<LocalTail, Refusal> {
        let tail = Box::pin(self.log.tail()).await?;
        lock(&self.status).timestamp_ms = tail.last_record.map(|record| record.timestamp_ms);
        Ok(tail)
    }

    fn is_compacted(&self) -> bool {
        is_cleaned(&self.state, self.topic.id)
    }

    async fn check_configs(&self, source: SourceOffsets) -> Result<(), Interruption> {
        // The records that wait count as lag.
        let ends = LogEnds { high_watermark: source.high_watermark, last_stable: source.last_stable };
        lock(&self.status).observe_ends(ends, self.log.handle.shared().high_watermark());
        let checker = &self.link.client()?.configs;
        let result = checker.check(self.source.topic.clone(), self.topic.clone()).await;
        result.map_err(|refusal| Interruption::Configs(refusal.message))
    }

    /// Returns `None` if the offset is out of range.
    async fn fetch(
        &mut self,
        route: &Route,
        offset: Offset,
        is_first: bool,
    ) -> Result<Option<PartitionResponse>, Interruption> {
        loop {
            let position = FetchPosition {
                partition: self.source.clone(),
                topic_id: route.topic_id,
                offset,
                leader_epoch: route.leader_epoch,
            };
            lock(&self.status).enter_session(&route.fetcher.last_success);
            let result = tokio::select! {
                biased;
                refusal = self.log.failure() => return Err(refusal.into()),
                result = route.fetcher.fetch(position, is_first) => result,
            };
            lock(&self.status).leave_session();
            match result {
                Ok(FetchOutcome::Response(response)) => return Ok(Some(response)),
                Ok(FetchOutcome::Throttled(ends)) => {
                    lock(&self.status).observe_ends(ends, self.log.handle.shared().high_watermark())
                }
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => return Ok(None),
                Err(Error::TooLarge { .. }) => return Err(CopyError::BatchTooLarge { offset }.into()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn record_progress(&self, copier: &Copier, offsets: SourceOffsets, batches: &[Batch]) {
        let high_watermark = self.log.handle.shared().high_watermark();
        let mut status = lock(&self.status);
        // A lag of 0 promises equal logs.
        if copier.is_comparing() && offsets.high_watermark == copier.end() {
            return;
        }
        status.observe(offsets, high_watermark);
        status.position = copier.fetch_offset().max(copier.end());
        status.is_uncompared = copier.is_uncompared();
        if copier.has_cleaned_offsets() && !status.may_lack_tombstones {
            let config = self.state.topic_config(self.topic.id);
            let now_ms = self.state.clock.now_ms();
            let age = |since_ms: i64| now_ms.abs_diff(since_ms);
            let ages = CopyAges {
                lag: status.progress(high_watermark, now_ms).lag_ms.unwrap_or(0),
                copy: self
                    .empty_at
                    .map(|at| at.elapsed().as_millis() as u64)
                    .or(self.topic.created_ms.map(age)),
            };
            if config.cleanup.compact && ages.may_lack_tombstones(config.delete_retention_ms) {
                status.may_lack_tombstones = true;
                tracing::warn!(mirror = %self.link.name, partition = %self.source,
                    "the lag exceeds delete.retention.ms, so tombstones may be missing: run `vltava mirror verify`");
            }
        }
        let last = batches.iter().map(Batch::header).rfind(|header| header.record_count > 0);
        status.timestamp_ms = last.map(|header| header.max_timestamp).or(status.timestamp_ms);
    }

    /// Continues at the source's log start if that has passed the fetch offset.
    async fn resolve_out_of_range(&mut self, copier: &mut Copier) -> Result<(), Interruption> {
        let offset = copier.fetch_offset();
        let end = copier.end();
        let log_start = match self.lookup(true).await?.bounds {
            Some(bounds) if offset < bounds.start && bounds.start <= bounds.end => bounds.start,
            Some(bounds) if bounds.end < end => {
                return Err(Interruption::Truncated { source_end: bounds.end, end });
            }
            _ => {
                let code = ErrorCode::OffsetOutOfRange.number();
                return Err(Error::Refused { code, subject: format!("offset {offset}") }.into());
            }
        };
        let skipped = copier.skip_to(log_start)?;
        let missed = MissedRange {
            partition: self.log.handle.partition().partition,
            start: offset.max(end),
            end: log_start,
        };
        if missed.start < missed.end && !self.is_initial_skip(end) {
            // First, because afterwards the log no longer shows that anything is missing.
            self.report_missed(missed).await?;
        }
        Ok(self.log.skip(skipped).await?)
    }

    /// Whether a new topic is on its way to the source's log start. Records that were deleted before the mirror existed
    /// are not missed.
    fn is_initial_skip(&self, end: Offset) -> bool {
        let has_only_fillers = end.get().is_multiple_of(BATCH_OFFSETS_MAX);
        let has_changed_state = self.topic.time_ms.is_some();
        has_only_fillers && !has_changed_state && lock(&self.status).source.is_none()
    }

    async fn report_missed(&self, missed: MissedRange) -> Result<(), Refusal> {
        let report = MissedOffsetsReport {
            topic_id: self.topic.id.to_wire(),
            offsets: Some(missed.to_proto()),
            leader_epoch: self.log.epoch.get(),
        };
        self.send(Change::Missed(report)).await?;
        self.link.missed_offsets.fetch_add(missed.end.since(missed.start), Ordering::Relaxed);
        tracing::warn!(mirror = %self.link.name, partition = %self.source, start = %missed.start, end = %missed.end,
            "the source deleted records before they were mirrored");
        Ok(())
    }

    /// Precedes the append, because afterwards a new leader could not tell that anything may be missing.
    async fn report_missed_tombstones(&self) -> Result<(), Refusal> {
        let image = self.state.image();
        let is_stored = image.mirrors().topic(self.topic.id).is_some_and(|topic| topic.may_lack_tombstones);
        if is_stored {
            return Ok(());
        }
        self.send(Change::MissedTombstones(self.topic.id.to_wire())).await
    }

    /// The copy must not resume while the controller is unavailable, because the source may lose the evidence.
    async fn fail_topic(&self, reason: &str) {
        tracing::error!(mirror = %self.link.name, partition = %self.source, reason, "a mirrored topic has failed");
        let transition = MirrorTransition {
            topic_id: self.topic.id.to_wire(),
            state: MirrorState::Failed.into(),
            expected_version: Some(self.topic.version),
            reason: format!("partition {}: {reason}", self.source.partition),
            time_ms: Some(self.state.clock.now_ms()),
            ..MirrorTransition::default()
        };
        let failure = Change::Transitions(MirrorTransitions { topics: vec![transition] });
        let mut backoff = BACKOFF;
        while let Err(refusal) = self.send(failure.clone()).await {
            tokio::time::sleep(backoff.next_delay()).await;
            self.link.warn(&self.source.to_string(), &refusal.message);
        }
    }

    async fn send(&self, request: Change) -> Result<(), Refusal> {
        let _permit = self.link.budget.controller_requests.acquire(1).await;
        change(&self.state, &self.link.name, request).await.map(drop)
    }
}

impl Drop for PartitionTask {
    fn drop(&mut self) {
        lock(&self.status).interrupt(None);
    }
}

fn appended_bytes(step: &CopyStep) -> usize {
    match step {
        CopyStep::Append(batches) => batches.iter().map(|batch| batch.bytes().len()).sum(),
        CopyStep::CompareAgain | CopyStep::SourceBehind => 0,
    }
}

fn source_response(fetched: FetchedRecords) -> SourceResponse {
    let FetchedRecords { high_watermark, last_stable, log_start, aborted, records } = fetched;
    let aborted = aborted
        .iter()
        .map(|start| AbortedStart { producer_id: start.producer_id, first_offset: start.first_offset });
    SourceResponse {
        offsets: SourceOffsets { log_start, last_stable, high_watermark },
        aborted: aborted.collect(),
        records,
    }
}
