//! A record as JSON. Binary data is sent in base64, and long values are truncated.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::de::IgnoredAny;
use vltava_client::RecordHeader;
use vltava_filter::JsonPath;
use vltava_filter::json::Lookup;
use vltava_schemas::{Decoding, Part, schema_id};
use vltava_search::DecodedRecord;

use super::time_notes::time_notes;

/// Bytes of all records in a response.
const BYTES_MAX: usize = 2 << 20;

/// Bytes that are sent of a binary value: the page's hex dump takes four characters for each.
const BINARY_MAX: usize = 16 << 10;

/// Headers that are sent of a record.
const HEADERS_MAX: usize = 100;

/// Bytes of a field in a column.
const CELL_BYTES_MAX: usize = 256;

/// How much of a record is sent.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    bytes: usize,
    binary_bytes: usize,
    headers: usize,
    cell_bytes: usize,
    has_stored_bytes: bool,
}

impl Room {
    /// For a single record that is copied, downloaded or sent again.
    pub const WHOLE: Self = Self {
        bytes: 16 << 20,
        binary_bytes: usize::MAX,
        headers: 10_000,
        cell_bytes: 1 << 20,
        has_stored_bytes: true,
    };

    /// For each of this many records in a response.
    pub fn share_of(records: usize) -> Self {
        let bytes = BYTES_MAX / records.max(1);
        Self {
            bytes,
            binary_bytes: BINARY_MAX,
            headers: HEADERS_MAX,
            cell_bytes: CELL_BYTES_MAX,
            has_stored_bytes: false,
        }
    }

    fn take(&mut self, bytes: &[u8]) -> FieldView {
        let field = FieldView::new(bytes, self.bytes, self.binary_bytes);
        self.bytes = self.bytes.saturating_sub(bytes.len());
        field
    }
}

#[derive(Serialize, PartialEq, Eq, Debug)]
pub struct RecordView {
    partition: u32,
    offset: u64,
    timestamp_ms: Option<i64>,
    key: Option<PartView>,
    value: Option<PartView>,
    headers: Vec<Header>,
    omitted_headers: usize,
    /// The JSON of each column's field; `None` where the value lacks it.
    fields: Vec<Option<FieldView>>,
}

/// A key or a value, and how it was decoded.
#[derive(Serialize, PartialEq, Eq, Debug)]
struct PartView {
    #[serde(flatten)]
    content: FieldView,
    format: &'static str,
    schema_id: Option<String>,
    /// Why it, or one of its fields, was not decoded.
    error: Option<String>,
    /// Why it may be decoded wrongly.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
    times: BTreeMap<usize, String>,
    stored_bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    stored_base64: Option<String>,
}

#[derive(Serialize, PartialEq, Eq, Debug)]
struct Header {
    key: String,
    value: Option<FieldView>,
}

/// Bytes, either as `text` or as `base64`.
#[derive(Serialize, PartialEq, Eq, Debug)]
struct FieldView {
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    /// The whole length.
    bytes: usize,
    /// Whether it was truncated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    cut: bool,
}

impl RecordView {
    pub fn new(decoded: &DecodedRecord, columns: &[JsonPath], mut room: Room) -> Self {
        let record = &decoded.record;
        let key = record
            .key
            .as_deref()
            .map(|bytes| PartView::new(Part::Key, bytes, decoded.key.as_deref(), &record.headers, &mut room));
        let headers = record.headers.iter().take(room.headers).map(|header| Header {
            key: header.key.clone(),
            value: header.value.as_deref().map(|bytes| room.take(bytes)),
        });
        let headers = headers.collect();
        let value = record.value.as_deref().map(|bytes| {
            PartView::new(Part::Value, bytes, decoded.value.as_deref(), &record.headers, &mut room)
        });
        let fields = columns.iter().map(|path| match path.lookup(record.value.as_deref()?) {
            Lookup::Found(json) => Some(FieldView::new(json.as_bytes(), room.cell_bytes, room.cell_bytes)),
            Lookup::Missing | Lookup::NotJson => None,
        });
        Self {
            partition: record.partition.get(),
            offset: record.offset.get(),
            timestamp_ms: record.timestamp_ms,
            key,
            value,
            headers,
            omitted_headers: record.headers.len().saturating_sub(room.headers),
            fields: fields.collect(),
        }
    }
}

impl PartView {
    fn new(
        part: Part,
        bytes: &[u8],
        decoding: Option<&Decoding>,
        headers: &[RecordHeader],
        room: &mut Room,
    ) -> Self {
        let content = room.take(bytes);
        let stored = decoding.map_or(bytes, |decoding| &decoding.raw[..]);
        let is_stored_sent = room.has_stored_bytes && decoding.is_some() && stored.len() <= Room::WHOLE.bytes;
        let id = decoding.map_or_else(|| schema_id(part, bytes, headers), |decoding| decoding.schema_id);
        Self {
            format: decoding.map_or_else(|| content.apparent_format(), |decoding| decoding.format),
            times: decoding
                .zip(content.text.as_deref())
                .map(|(decoding, json)| time_notes(json, &decoding.types))
                .unwrap_or_default(),
            content,
            schema_id: id.map(|id| id.to_string()),
            error: decoding.and_then(|decoding| Some(decoding.failure.as_ref()?.reason.clone())),
            warning: decoding.and_then(|decoding| decoding.warning.as_deref()).map(str::to_owned),
            stored_bytes: stored.len(),
            stored_base64: is_stored_sent.then(|| STANDARD.encode(stored)),
        }
    }
}

impl FieldView {
    /// Only the part that is sent is examined, which bounds the work.
    fn apparent_format(&self) -> &'static str {
        let Some(text) = &self.text else { return "binary" };
        let is_json = text.trim_start().starts_with(['{', '['])
            && serde_json::from_str::<IgnoredAny>(text).err().is_none_or(|error| self.cut && error.is_eof());
        if is_json { "json" } else { "string" }
    }

    fn new(bytes: &[u8], room: usize, binary_room: usize) -> Self {
        let shown = &bytes[..bytes.len().min(room)];
        let text = match std::str::from_utf8(shown) {
            Ok(text) => Some(text),
            // It was truncated within a character.
            Err(error) if error.error_len().is_none() && shown.len() < bytes.len() => {
                std::str::from_utf8(&shown[..error.valid_up_to()]).ok()
            }
            Err(_) => None,
        };
        let text = text.filter(|text| !text.chars().any(is_binary)).map(str::to_owned);
        let binary = text.is_none().then(|| &shown[..shown.len().min(binary_room)]);
        let length = binary.map_or(shown.len(), <[u8]>::len);
        Self {
            text,
            base64: binary.map(|binary| STANDARD.encode(binary)),
            bytes: bytes.len(),
            cut: length < bytes.len(),
        }
    }
}

/// Whether a character shows that the value is binary: numbers in binary form may be valid UTF-8.
fn is_binary(c: char) -> bool {
    c.is_control() && !matches!(c, '\t' | '\n' | '\r' | '\u{1b}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(bytes: &[u8], room: usize) -> serde_json::Value {
        serde_json::to_value(FieldView::new(bytes, room, BINARY_MAX)).unwrap()
    }

    #[test]
    fn text_is_sent_as_text_and_other_bytes_in_base64() {
        assert_eq!(json("řeka\n".as_bytes(), 99), serde_json::json!({"text": "řeka\n", "bytes": 6}));
        assert_eq!(json(&[0, 0, 0, 7], 99), serde_json::json!({"base64": "AAAABw==", "bytes": 4}));
        assert_eq!(json(&[0xff], 99), serde_json::json!({"base64": "/w==", "bytes": 1}));
    }

    #[test]
    fn long_values_are_truncated_between_characters() {
        assert_eq!(json("aěb".as_bytes(), 2), serde_json::json!({"text": "a", "bytes": 4, "cut": true}));
        let long = FieldView::new(&[0; 5 * BINARY_MAX], usize::MAX, BINARY_MAX);
        assert!(long.cut && long.bytes == 5 * BINARY_MAX && long.base64.unwrap().len() < 2 * BINARY_MAX);
    }
}
