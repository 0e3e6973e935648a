//! Parses a record from a line that `kcat -J` has written.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::de::{Error, IgnoredAny, Visitor};
use serde::{Deserialize, Deserializer};
use vltava_model::batch::RecordHeader;

use super::record_parts::RecordParts;

const FIELDS: [&str; 9] =
    ["topic", "partition", "offset", "tstype", "ts", "broker", "headers", "key", "payload"];

#[derive(Deserialize)]
struct Line {
    partition: Option<u32>,
    ts: Option<i64>,
    /// Names alternate with values.
    #[serde(default)]
    headers: Vec<Option<ByteString>>,
    key: Option<ByteString>,
    payload: Option<ByteString>,
}

/// kcat writes binary data into strings without making it valid UTF-8.
struct ByteString(Bytes);

struct ByteStringVisitor;

impl<'de> Deserialize<'de> for ByteString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(ByteStringVisitor)
    }
}

impl Visitor<'_> for ByteStringVisitor {
    type Value = ByteString;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a string")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<ByteString, E> {
        Ok(ByteString(Bytes::copy_from_slice(bytes)))
    }
}

/// Returns `None` if the line is not in kcat's format. The error continues a sentence about the line.
pub fn parse(line: &[u8]) -> Option<Result<RecordParts, String>> {
    let members: BTreeMap<String, IgnoredAny> = serde_json::from_slice(line).ok()?;
    members.get("payload")?;
    Some(match members.keys().find(|name| !FIELDS.contains(&name.as_str())) {
        Some(name) if name.ends_with("_schema_id") => {
            Err("was decoded by kcat and has lost its bytes: export it without -s".into())
        }
        Some(name) => Err(format!("is not a record of `kcat -J`: unknown field `{}`", name.escape_debug())),
        None => record(line),
    })
}

fn record(line: &[u8]) -> Result<RecordParts, String> {
    let line: Line =
        serde_json::from_slice(line).map_err(|error| format!("is not a record of `kcat -J`: {error}"))?;
    let mut headers = Vec::new();
    let mut items = line.headers.into_iter();
    while let Some(name) = items.next() {
        let name = name
            .and_then(|name| String::from_utf8(name.0.to_vec()).ok())
            .ok_or("has a header whose name is not text")?;
        let value = items.next().ok_or("has a header without a value")?;
        headers.push(RecordHeader::new(name, value.map(|value| value.0)));
    }
    Ok(RecordParts {
        partition: line.partition,
        timestamp_ms: line.ts.filter(|ms| *ms >= 0),
        key: line.key.map(|key| key.0),
        value: line.payload.map(|payload| payload.0),
        headers,
    })
}
