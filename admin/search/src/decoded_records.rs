//! Decodes records in batches as they are taken, so that only one batch is in memory in its expanded form.

use std::borrow::Cow;
use std::collections::VecDeque;

use tokio::time::Instant;
use vltava_client::ConsumedRecord;
use vltava_schemas::{DecodedParts, Decoder, Decoding, EncodedRecord, Failure};

const BATCH_RECORDS: usize = 2048;

/// A record whose key and value have been replaced by text. A part without a [`Decoding`] is as it was stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DecodedRecord {
    pub record: ConsumedRecord,
    pub key: Option<Box<Decoding>>,
    pub value: Option<Box<Decoding>>,
}

pub struct DecodedRecords<'a> {
    decoder: Option<Cow<'a, Decoder>>,
    records: VecDeque<ConsumedRecord>,
    /// Belongs to the first of `records`.
    batch: VecDeque<DecodedParts>,
    deadline: Option<Instant>,
}

impl From<ConsumedRecord> for DecodedRecord {
    fn from(record: ConsumedRecord) -> Self {
        Self { record, key: None, value: None }
    }
}

impl DecodedRecord {
    pub fn failures(&self) -> impl Iterator<Item = &Failure> {
        self.value.iter().chain(&self.key).filter_map(|decoding| decoding.failure.as_ref())
    }

    /// Why the value or the key may be decoded wrongly.
    pub fn warning(&self) -> Option<&str> {
        self.value.iter().chain(&self.key).find_map(|decoding| decoding.warning.as_deref())
    }

    /// Undoes the decoding.
    pub(crate) fn into_stored(self) -> ConsumedRecord {
        let Self { record, key, value } = self;
        ConsumedRecord {
            key: key.map(|key| key.raw).or(record.key),
            value: value.map(|value| value.raw).or(record.value),
            ..record
        }
    }
}

impl<'a> DecodedRecords<'a> {
    pub fn new(decoder: Option<&'a Decoder>, records: Vec<ConsumedRecord>) -> Self {
        let decoder = decoder.filter(|decoder| !decoder.is_passthrough()).map(Cow::Borrowed);
        Self { decoder, records: records.into(), batch: VecDeque::new(), deadline: None }
    }

    pub(crate) fn owning(decoder: Decoder, records: Vec<ConsumedRecord>) -> Self {
        Self { decoder: Some(Cow::Owned(decoder)), ..Self::new(None, records) }
    }

    /// After the deadline, the remaining records are marked as not decoded without waiting.
    pub fn with_deadline(self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Cancelling it loses no record.
    pub async fn next(&mut self) -> Option<DecodedRecord> {
        if let Some(decoder) = &self.decoder
            && self.batch.is_empty()
        {
            let records: Vec<_> = self.records.iter().take(BATCH_RECORDS).map(encoded).collect();
            self.batch = Box::pin(decoder.decode_batch(&records, self.deadline)).await.into();
        }
        let mut decoded = DecodedRecord::from(self.records.pop_front()?);
        let parts = self.batch.pop_front().unwrap_or_default();
        if let Some(key) = parts.key {
            decoded.record.key = Some(key.text);
            decoded.key = Some(key.decoding);
        }
        if let Some(value) = parts.value {
            decoded.record.value = Some(value.text);
            decoded.value = Some(value.decoding);
        }
        Some(decoded)
    }

    /// The next record in its stored form.
    pub(crate) fn peek(&self) -> Option<&ConsumedRecord> {
        self.records.front()
    }

    pub(crate) fn is_between_batches(&self) -> bool {
        self.batch.is_empty()
    }
}

fn encoded(record: &ConsumedRecord) -> EncodedRecord<'_> {
    EncodedRecord {
        topic: &record.topic,
        key: record.key.as_ref(),
        value: record.value.as_ref(),
        headers: &record.headers,
    }
}
