//! The conditions of a search that brokers cannot decide: a text that may also be in a header, and everything about the
//! keys and values of `__consumer_offsets`, which only the console decodes.

use std::mem::take;

use vltava_filter::{Counts, Filter, FilterError, RecordParts};
use vltava_proto::v1::SearchFilter;
use vltava_search::DecodedRecord;

pub struct LocalFilter {
    texts: Filter,
    keys_and_fields: Filter,
    includes_headers: bool,
}

impl LocalFilter {
    /// Takes those conditions out of `filter`. `None` if the brokers decide all of them.
    pub fn split_off(
        filter: &mut SearchFilter,
        includes_headers: bool,
        has_internal_topic: bool,
    ) -> Result<Option<Self>, FilterError> {
        let mut keys_and_fields = SearchFilter::default();
        if has_internal_topic {
            keys_and_fields.keys = take(&mut filter.keys);
            keys_and_fields.fields = take(&mut filter.fields);
        } else if !includes_headers || filter.texts.is_empty() {
            return Ok(None);
        }
        let texts = Filter::new(&SearchFilter { texts: take(&mut filter.texts), ..SearchFilter::default() })?;
        Ok(Some(Self { texts, keys_and_fields: Filter::new(&keys_and_fields)?, includes_headers }))
    }

    pub fn matches(&self, decoded: &DecodedRecord, counts: &mut Counts) -> bool {
        let record = &decoded.record;
        let content = parts(record.key.as_deref(), record.value.as_deref());
        let types = decoded.value.as_ref().map(|decoding| decoding.types.clone()).unwrap_or_default();
        let mut headers = record.headers.iter().map(|it| parts(Some(it.key.as_bytes()), it.value.as_deref()));
        let has_text = self.texts.matches(&content, counts)
            || (self.includes_headers && headers.any(|header| self.texts.matches(&header, counts)));
        has_text && self.keys_and_fields.matches_typed(&content, &types, counts)
    }
}

fn parts<'a>(
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
) -> RecordParts<'a, impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone> {
    RecordParts { timestamp_ms: 0, key, value, headers: std::iter::empty() }
}
