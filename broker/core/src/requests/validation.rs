//! Validates a client's batch against the rules of its topic, and recompresses it where the topic or other
//! clients need that.

use vltava_model::batch::{Batch, Record, RecordView, RecordsSummary, TimestampType};
use vltava_model::configs::TopicConfig;
use vltava_model::timestamps::is_plausible_time;
use vltava_model::{Cause, ErrorCode, Refusal};
use vltava_schedule::{Timing, implausible_header_warning};

/// Limit on the record errors of a rejected batch. Above it none is listed, and the error applies to the
/// whole batch.
const RECORD_ERRORS_MAX: usize = 10_000;

/// A batch as it is to be stored.
#[derive(Debug, PartialEq, Eq)]
pub struct ValidatedBatch {
    pub batch: Batch,
    /// Set with `LogAppendTime`.
    pub append_time_ms: Option<i64>,
    /// Describes the first record that is valid but probably not what its producer meant.
    pub warning: Option<String>,
}

/// Why a batch is rejected.
#[derive(Debug)]
pub struct InvalidBatch {
    pub refusal: Refusal,
    /// The offending records, unless the batch as a whole is at fault.
    pub records: Vec<RecordError>,
}

/// Why one record can't be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in its batch, from 0.
    pub index: u32,
    pub message: String,
}

impl<E: Into<Refusal>> From<E> for InvalidBatch {
    fn from(error: E) -> Self {
        Self { refusal: error.into(), records: Vec::new() }
    }
}

/// Validates a batch of at most `max` bytes.
pub fn validate(
    batch: Batch,
    config: &TopicConfig,
    now_ms: i64,
    max: usize,
) -> Result<ValidatedBatch, InvalidBatch> {
    validate_and_visit(batch, config, now_ms, max, |_| {})
}

/// As [`validate`], and calls `visit` for every record, so that the batch is decompressed only once.
pub fn validate_and_visit(
    batch: Batch,
    config: &TopicConfig,
    now_ms: i64,
    max: usize,
    visit: impl FnMut(RecordView<'_>),
) -> Result<ValidatedBatch, InvalidBatch> {
    if let Some(delivery) = &config.delivery {
        let due_ms = now_ms.saturating_add_unsigned(delivery.delay_ms);
        let (summary, warning) = validate_scheduled(&batch, now_ms, due_ms, visit)?;
        let batch = compress(batch.with_due_time(now_ms, due_ms), &summary, config, max)?;
        return Ok(ValidatedBatch { batch, append_time_ms: Some(now_ms), warning });
    }
    let summary = batch.validate_and_visit(visit)?;
    // Overrides whatever the client wrote into the header.
    let batch = batch.with_create_time(summary.newest_timestamp);
    let is_stamped = config.timestamp_type == TimestampType::LogAppendTime;
    let are_in_time = is_stamped
        || [summary.oldest_timestamp, summary.newest_timestamp]
            .into_iter()
            .all(|timestamp_ms| config.accepts_timestamp(timestamp_ms, now_ms));
    if !are_in_time || (summary.has_null_key && config.cleanup.compact) {
        return Err(invalid_records(&batch, config, now_ms));
    }
    let batch = if is_stamped { batch.with_append_time(now_ms) } else { batch };
    let batch = compress(batch, &summary, config, max)?;
    Ok(ValidatedBatch { batch, append_time_ms: is_stamped.then_some(now_ms), warning: None })
}

/// Also checks the headers that say when each record is due, and returns the first warning about them.
fn validate_scheduled(
    batch: &Batch,
    now_ms: i64,
    due_ms: i64,
    mut visit: impl FnMut(RecordView<'_>),
) -> Result<(RecordsSummary, Option<String>), InvalidBatch> {
    let mut errors = RecordErrors::default();
    let mut warning: Option<String> = None;
    let summary = batch.validate_and_visit(|record: RecordView<'_>| {
        visit(record);
        match Timing::parse(&record, now_ms, due_ms) {
            Ok(timing) if warning.is_none() && !is_plausible_time(timing.due_ms) => {
                warning = record.headers().find_map(|(name, value)| implausible_header_warning(name, value?));
            }
            Ok(_) => {}
            Err(error) => {
                errors.add(record.offset.since(batch.header().base_offset) as u32, error.to_string())
            }
        }
    })?;
    errors.into_result().map(|()| (summary, warning))
}

#[derive(Default)]
pub(super) struct RecordErrors {
    count: usize,
    first: Vec<RecordError>,
    /// Of the first record.
    cause: Option<Cause>,
}

impl RecordErrors {
    pub(super) fn add(&mut self, index: u32, message: String) {
        self.count += 1;
        if self.count <= RECORD_ERRORS_MAX {
            self.first.push(RecordError { index, message });
        }
    }

    pub(super) fn add_with_cause(&mut self, index: u32, message: String, cause: Option<Cause>) {
        if self.count == 0 {
            self.cause = cause;
        }
        self.add(index, message);
    }

    pub(super) fn into_result(self) -> Result<(), InvalidBatch> {
        if self.count == 0 { Ok(()) } else { Err(self.into_invalid_batch(ErrorCode::InvalidRecord)) }
    }

    fn into_invalid_batch(self, code: ErrorCode) -> InvalidBatch {
        let Self { count, first: mut records, cause } = self;
        let record_index = records.first().map(|record| record.index);
        let message = records.first().map_or_else(String::new, |RecordError { index, message }| {
            let others = if count > 1 { format!(" (and {} more)", count - 1) } else { String::new() };
            format!("{} can't be stored{others}: {message}", record_name(*index))
        });
        if count > RECORD_ERRORS_MAX {
            records.clear();
        }
        InvalidBatch { refusal: Refusal { cause, record_index, ..Refusal::new(code, message) }, records }
    }
}

/// How a refusal's message names the record at [`Refusal::record_index`].
pub fn record_name(index: u32) -> String {
    format!("record {index} of the batch")
}

/// Lists the records that the topic rejects.
fn invalid_records(batch: &Batch, config: &TopicConfig, now_ms: i64) -> InvalidBatch {
    let mut code = ErrorCode::InvalidRecord;
    let mut errors = RecordErrors::default();
    let records = match batch.records() {
        Ok(records) => records,
        Err(error) => return error.into(),
    };
    for (index, record) in (0..).zip(records) {
        let error = match record {
            Ok(record) => record_error(&record, config, now_ms),
            Err(error) => return error.into(),
        };
        let Some((record_code, message)) = error else { continue };
        if record_code == ErrorCode::InvalidTimestamp {
            code = record_code;
        }
        errors.add(index, message);
    }
    errors.into_invalid_batch(code)
}

fn record_error(record: &Record, config: &TopicConfig, now_ms: i64) -> Option<(ErrorCode, String)> {
    if record.key.is_none() && config.cleanup.compact {
        let message = "it has no key, which a topic with cleanup.policy=compact needs";
        return Some((ErrorCode::InvalidRecord, message.to_owned()));
    }
    let timestamp_ms = record.timestamp_ms;
    if config.timestamp_type == TimestampType::LogAppendTime || config.accepts_timestamp(timestamp_ms, now_ms)
    {
        return None;
    }
    let message = format!(
        "timestamp {timestamp_ms} is outside of what message.timestamp.before.max.ms and .after.max.ms allow"
    );
    Some((ErrorCode::InvalidTimestamp, message))
}

/// Recompresses a batch with the topic's codec, or when not every client could read it. Done here to keep the
/// work off the shard.
fn compress(
    batch: Batch,
    summary: &RecordsSummary,
    config: &TopicConfig,
    max: usize,
) -> Result<Batch, Refusal> {
    let before = batch.bytes().len();
    let sent = batch.header().compression;
    let (batch, reason) = match config.compression.filter(|codec| *codec != sent) {
        Some(codec) => {
            let reason = format!("as compression.type of the topic says ({codec})");
            (batch.with_compression(codec)?, reason)
        }
        None if summary.is_portable => return Ok(batch),
        None => {
            let reason = format!("again, since not every client could read the {sent} data that were sent");
            (batch.recompressed()?, reason)
        }
    };
    let bytes = batch.bytes().len();
    if bytes > max {
        let message =
            format!("the batch has {bytes} bytes, not {before}, compressed {reason}; the limit is {max}");
        return Err(Refusal::new(ErrorCode::MessageTooLarge, message));
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use vltava_model::batch::{BatchBuilder, Compression, NO_TIMESTAMP};
    use vltava_model::configs::CleanupPolicy;

    use super::*;

    const MAX: usize = 1 << 20;

    fn batch(timestamps: &[i64]) -> Batch {
        let mut builder = BatchBuilder::new(Compression::None);
        timestamps.iter().for_each(|at| builder.append(*at, None, None, &[]).unwrap());
        builder.build_batch()
    }

    /// The error code, and the index of each rejected record.
    fn refused(batch: Batch, config: &TopicConfig) -> Option<(ErrorCode, Vec<u32>)> {
        let invalid = validate(batch, config, 100, MAX).err()?;
        Some((invalid.refusal.code, invalid.records.iter().map(|record| record.index).collect()))
    }

    #[test]
    fn a_record_without_a_timestamp_does_not_exempt_the_others() {
        let config = TopicConfig { timestamp_before_max_ms: 10, ..TopicConfig::default() };
        assert_eq!(refused(batch(&[NO_TIMESTAMP, 95, NO_TIMESTAMP]), &config), None);
        let expected = Some((ErrorCode::InvalidTimestamp, vec![2, 3]));
        assert_eq!(refused(batch(&[NO_TIMESTAMP, 95, 80, 70]), &config), expected);
        // The records' own timestamps count, whatever the header says.
        assert_eq!(refused(batch(&[NO_TIMESTAMP, 95, 80, 70]).with_append_time(95), &config), expected);
        let stamps = TopicConfig { timestamp_type: TimestampType::LogAppendTime, ..config };
        assert_eq!(refused(batch(&[80]), &stamps), None, "the broker's own time is always right");
    }

    #[test]
    fn a_compacted_topic_names_the_records_without_a_key() {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        for key in [Some(&b"key"[..]), None, Some(b""), None] {
            builder.append(100, key, None, &[]).unwrap();
        }
        let batch = builder.build_batch();
        for (cleanup, is_compacted) in [
            (CleanupPolicy::DELETE, false),
            (CleanupPolicy { delete: false, compact: true }, true),
            (CleanupPolicy { delete: true, compact: true }, true),
        ] {
            let config = TopicConfig { cleanup, ..TopicConfig::default() };
            let expected = is_compacted.then(|| (ErrorCode::InvalidRecord, vec![1, 3]));
            assert_eq!(refused(batch.clone(), &config), expected, "an empty key is a key");
        }
        let config =
            TopicConfig { cleanup: CleanupPolicy { delete: false, compact: true }, ..TopicConfig::default() };
        let message = validate(batch, &config, 100, MAX).unwrap_err().refusal.message;
        assert!(message.contains("record 1 ") && message.contains("(and 1 more)"), "{message}");
    }

    #[test]
    fn too_many_record_errors_are_not_listed() {
        let config = TopicConfig { timestamp_before_max_ms: 10, ..TopicConfig::default() };
        let all = refused(batch(&vec![1; RECORD_ERRORS_MAX]), &config).unwrap();
        assert_eq!(all.1.len(), RECORD_ERRORS_MAX);
        let more = refused(batch(&vec![1; RECORD_ERRORS_MAX + 1]), &config);
        assert_eq!(more, Some((ErrorCode::InvalidTimestamp, vec![])));
    }

    #[test]
    fn the_broker_sets_the_timestamp_type_and_max_timestamp() {
        let good = batch(&[95, 97]);
        let validated = |batch, config: &TopicConfig| {
            let validated = validate(batch, config, 100, MAX).unwrap();
            (validated.batch, validated.append_time_ms)
        };
        let config = TopicConfig::default();
        for claimed in [good.clone(), good.clone().with_create_time(0), good.clone().with_append_time(1)] {
            assert_eq!(validated(claimed, &config), (good.clone(), None));
        }
        let config = TopicConfig { timestamp_type: TimestampType::LogAppendTime, ..config };
        assert_eq!(validated(good.clone(), &config), (good.with_append_time(100), Some(100)));
    }

    #[test]
    fn the_topics_compression_applies_to_every_batch() {
        let mut builder = BatchBuilder::new(Compression::Gzip);
        builder.append(1, None, Some(&[7; 10_000]), &[]).unwrap();
        let sent = builder.build_batch();
        let stored = |compression, max| {
            let config = TopicConfig { compression, ..TopicConfig::default() };
            validate(sent.clone(), &config, 1, max).map(|validated| validated.batch)
        };
        assert_eq!(stored(None, 1_000).unwrap(), sent);
        assert_eq!(stored(Some(Compression::Gzip), 1_000).unwrap(), sent);
        let zstd = stored(Some(Compression::Zstd), 1_000).unwrap();
        assert_eq!(zstd.header().compression, Compression::Zstd);
        let refusal = stored(Some(Compression::None), 1_000).unwrap_err().refusal;
        assert_eq!(refusal.code, ErrorCode::MessageTooLarge);
        assert!(refusal.message.contains("the limit is 1000"), "{}", refusal.message);
    }

    #[test]
    fn non_portable_batches_are_recompressed() {
        let linked =
            include_bytes!("../../../../crates/foundations/model/src/batch/fixtures/linked-lz4.batch");
        let sent = Batch::parse(bytes::Bytes::from_static(linked)).unwrap();
        let stored = validate(sent.clone(), &TopicConfig::default(), 1, MAX).unwrap().batch;
        assert_eq!(stored, sent.clone().recompressed().unwrap());
        assert!(stored.validate_records().unwrap().is_portable);
        let refusal = validate(sent, &TopicConfig::default(), 1, 490).unwrap_err().refusal;
        assert_eq!(refusal.code, ErrorCode::MessageTooLarge);
        assert!(refusal.message.contains("not every client could read the lz4 data"), "{}", refusal.message);
    }
}
