//! Passes the records of a request to the merger, and decides which of them have the requested key.

use vltava_client::ConsumedRecord;

use super::merge::RecordMerger;
use super::presentation::Presentation;
use super::range_reader::RecordSink;

pub struct Collector<'a> {
    pub merger: RecordMerger,
    pub presentation: &'a Presentation,
    /// As it is shown, which for a decoded key differs from the stored bytes.
    pub key: Option<&'a str>,
    pub looked_at: u64,
    /// Set if keys could not be compared, so that an empty result would be wrong.
    pub outage: Option<String>,
}

impl RecordSink for Collector<'_> {
    async fn take(&mut self, records: Vec<ConsumedRecord>) {
        self.looked_at += records.len() as u64;
        let presentation = self.presentation;
        let encoded_key = self.key.and_then(|key| presentation.formats.key.encode(key));
        let (Some(key), None) = (self.key, &encoded_key) else {
            for record in records {
                let is_match = encoded_key.is_none() || record.key.as_deref() == encoded_key.as_deref();
                self.merger.offer(record, is_match);
            }
            return;
        };
        let keys = records.iter().map(|record| ConsumedRecord { value: None, ..record.clone() }).collect();
        let mut keys = presentation.decode(keys);
        for record in records {
            let Some(decoded) = keys.next().await else { break };
            let decoded = presentation.decode_internal(decoded);
            if let Some(failure) = decoded.key.and_then(|decoding| decoding.failure)
                && failure.kind.is_outage()
            {
                self.outage = Some(failure.reason);
            }
            self.merger.offer(record, decoded.record.key.as_deref() == Some(key.as_bytes()));
        }
    }
}
