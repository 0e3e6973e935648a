//! Brokers do not decode, so they return every record that might match. This module decodes those and applies the filter.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::ConsumedRecord;
use vltava_filter::{Counts, Filter, RecordParts};
use vltava_model::batch::NO_TIMESTAMP;
use vltava_model::value_types::ValueTypes;
use vltava_proto::v1::SearchFilter;
use vltava_schemas::{Decoder, FailureKind, Format};

use crate::decoded_records::{DecodedRecord, DecodedRecords};
use crate::merge::{Found, Hit, Order};
use crate::search::{SearchError, Totals};

/// Slow decoding is split into steps, so that hits and progress keep coming.
const STEP_TIME: Duration = Duration::from_millis(500);
/// A hit that has grown by more than this factor may wait in its stored form.
const DEFERRED_EXPANSION: usize = 32;

/// The records of one response that have not been decided yet.
pub struct Candidates {
    pub records: DecodedRecords<'static>,
    /// What the broker has not searched.
    pub unsearched: Range<u64>,
    pub reached_ms: Option<i64>,
}

/// Removes the conditions that cannot be decided on the stored bytes.
pub fn relax_for_brokers(filter: &mut SearchFilter, decoder: &Decoder) {
    let formats = decoder.formats();
    filter.passes_encoded = decoder.has_registry()
        && (matches!(formats.key, Format::Auto) || matches!(formats.value, Format::Auto));
    match &formats.key {
        // Each text stands for exactly one stored key in these formats.
        format @ (Format::Int | Format::Long | Format::Hex) => {
            let stored =
                filter.keys.iter().map(|key| format.encode(std::str::from_utf8(key).ok()?).map(Into::into));
            let stored: Option<Vec<_>> = stored.collect();
            filter.keys = stored.unwrap_or_default();
        }
        format if format.is_conversion() => filter.keys.clear(),
        _ => {}
    }
    if formats.key.is_conversion() || formats.value.is_conversion() {
        filter.texts.clear();
    }
    if formats.value.is_conversion() {
        filter.fields.clear();
    }
}

impl Candidates {
    /// Decides records until the hits fill `bytes_max` or the step has taken long enough.
    pub async fn step(
        &mut self,
        filter: &Filter,
        order: Order,
        bytes_max: usize,
        totals: &mut Totals,
    ) -> Result<Found, SearchError> {
        let start = Instant::now();
        let no_types = ValueTypes::default();
        let mut counts = Counts::default();
        let mut found =
            Found { hits: Vec::new(), unsearched: self.unsearched.clone(), reached_ms: self.reached_ms };
        let mut bytes = 0;
        while let Some(decoded) = self.records.next().await {
            count_failures(&decoded, totals)?;
            let types = decoded.value.as_ref().map_or(&no_types, |value| &value.types);
            let is_hit = filter.matches_typed(&parts(&decoded.record), types, &mut counts);
            if is_hit {
                bytes += size(&decoded.record);
                found.hits.push(if bytes > bytes_max {
                    shrink(decoded)
                } else {
                    Hit { decoded, is_deferred: false }
                });
            }
            if self.records.is_between_batches() && (bytes > bytes_max || start.elapsed() > STEP_TIME) {
                break;
            }
        }
        if let Some(next) = self.records.peek() {
            found.reached_ms = next.timestamp_ms;
            match order.is_backwards() {
                true => found.unsearched.end = next.offset.get() + 1,
                false => found.unsearched.start = next.offset.get(),
            }
        }
        totals.values_not_json += counts.values_not_json;
        totals.values_without_field += counts.values_without_field;
        Ok(found)
    }
}

/// An outage fails the search, because any of the affected records might have matched.
pub fn count_failures(decoded: &DecodedRecord, totals: &mut Totals) -> Result<(), SearchError> {
    if let Some(outage) = decoded.failures().find(|failure| failure.kind.is_outage()) {
        let reason = format!("records of {} cannot be decoded: {}", decoded.record.topic, outage.reason);
        return Err(match outage.kind {
            FailureKind::Forbidden => SearchError::SchemaForbidden(reason),
            _ => SearchError::Registry(reason),
        });
    }
    if let Some(warning) = decoded.warning() {
        totals.uncertain += 1;
        totals.why_uncertain.get_or_insert_with(|| warning.to_owned());
    }
    if let Some(failure) = decoded.failures().find(|failure| failure.kind == FailureKind::Payload) {
        totals.not_decoded += 1;
        totals.why_not_decoded.get_or_insert_with(|| failure.reason.clone());
    } else if decoded.failures().next().is_some() {
        totals.partly_decoded += 1;
    }
    Ok(())
}

/// A merge holds a hit of every partition, which is too much memory if each has expanded to megabytes.
fn shrink(decoded: DecodedRecord) -> Hit {
    let stored = decoded.clone().into_stored();
    let is_deferred = size(&decoded.record) > DEFERRED_EXPANSION * size(&stored)
        && decoded.failures().all(|failure| failure.kind == FailureKind::Field);
    Hit { decoded: if is_deferred { stored.into() } else { decoded }, is_deferred }
}

fn size(record: &ConsumedRecord) -> usize {
    record.key.iter().chain(&record.value).map(|bytes| bytes.len()).sum()
}

fn parts(record: &ConsumedRecord) -> RecordParts<'_, impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone> {
    RecordParts {
        timestamp_ms: record.timestamp_ms.unwrap_or(NO_TIMESTAMP),
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: record.headers.iter().map(|header| (header.key.as_bytes(), header.value.as_deref())),
    }
}
