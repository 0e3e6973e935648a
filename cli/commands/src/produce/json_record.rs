//! Parses a record from a line of JSON, as `vltava consume --output json` writes it.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::de::{Error, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use vltava_model::batch::RecordHeader;

use super::kcat_record;
use super::record_parts::RecordParts;

/// Unknown fields are refused, since a mistyped name would lose its value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    partition: Option<u32>,
    timestamp_ms: Option<i64>,
    #[serde(borrow, default)]
    key: Field<'a>,
    #[serde(borrow, default)]
    key_base64: Field<'a>,
    #[serde(borrow, default)]
    value: Field<'a>,
    #[serde(borrow, default)]
    value_base64: Field<'a>,
    #[serde(borrow, default)]
    headers: Vec<Header<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header<'a> {
    #[serde(borrow)]
    key: Cow<'a, str>,
    #[serde(borrow, default)]
    value: Field<'a>,
    #[serde(borrow, default)]
    value_base64: Field<'a>,
}

/// Tells a missing field from null.
#[derive(Default)]
enum Field<'a> {
    #[default]
    Missing,
    Null,
    Text(Cow<'a, str>),
}

impl<'de: 'a, 'a> Deserialize<'de> for Field<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Text<'a>(#[serde(borrow)] Cow<'a, str>);
        let json = <&'de RawValue>::deserialize(deserializer)?.get();
        // A document is sent as it is written. A number is refused, because it could mean digits or binary.
        if json.starts_with(['{', '[']) {
            return Ok(Self::Text(json.into()));
        }
        let text = serde_json::from_str::<Option<Text<'a>>>(json).map_err(|error| {
            // The position is relative to the field, and the outer parser adds the right one.
            D::Error::custom(error.to_string().split(" at line ").next().unwrap_or_default())
        })?;
        Ok(text.map_or(Self::Null, |Text(text)| Self::Text(text)))
    }
}

/// The error continues a sentence about the line.
pub fn parse(line: &[u8]) -> Result<RecordParts, String> {
    parse_native(line).or_else(|error| kcat_record::parse(line).unwrap_or(Err(error)))
}

fn parse_native(line: &[u8]) -> Result<RecordParts, String> {
    let line: Line<'_> = serde_json::from_slice(line).map_err(|error| {
        // The parser sees one line only.
        let error = error.to_string().replace(" at line 1 column ", " at column ");
        format!("is not a JSON record, as in {{\"key\":\"k\",\"value\":\"v\"}}: {error}")
    })?;
    if matches!((&line.value, &line.value_base64), (Field::Missing, Field::Missing)) {
        return Err("has no `value`; a tombstone says \"value\":null".into());
    }
    let headers = line.headers.into_iter().map(|header| {
        let value = bytes("value", header.value, header.value_base64)?;
        Ok(RecordHeader::new(header.key.into_owned(), value))
    });
    Ok(RecordParts {
        partition: line.partition,
        timestamp_ms: line.timestamp_ms,
        key: bytes("key", line.key, line.key_base64)?,
        value: bytes("value", line.value, line.value_base64)?,
        headers: headers.collect::<Result<_, String>>()?,
    })
}

/// The bytes of a field that is given as text or in base64.
fn bytes(name: &str, text: Field<'_>, base64: Field<'_>) -> Result<Option<Bytes>, String> {
    match (text, base64) {
        (Field::Text(_), Field::Text(_)) => Err(format!("has both `{name}` and `{name}_base64`")),
        (Field::Text(text), _) => Ok(Some(text.into_owned().into())),
        (_, Field::Text(text)) => match BASE64_STANDARD.decode(text.as_bytes()) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(format!("has a `{name}_base64` that is not valid base64: {error}")),
        },
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read() {
        let line = r#"{"topic":"a","partition":2,"offset":7,"timestamp_ms":99,"key":null,"key_base64":"/w==",
            "value":"a\"\u00e1","headers":[{"key":"h","value":"1"},{"key":"n","value":null},{"key":"b","value":null,"value_base64":"/g=="}]}"#;
        let headers = vec![
            RecordHeader::new("h", Some("1".into())),
            RecordHeader::new("n", None),
            RecordHeader::new("b", Some(Bytes::from_static(b"\xfe"))),
        ];
        let expected = RecordParts {
            partition: Some(2),
            timestamp_ms: Some(99),
            key: Some(Bytes::from_static(b"\xff")),
            value: Some("a\"á".into()),
            headers,
        };
        assert_eq!(parse(line.as_bytes()), Ok(expected));
        assert_eq!(parse(br#"{"value":"v"}"#).unwrap().value, Some("v".into()));
        assert_eq!(parse(br#"{"key":"k","value":null}"#).unwrap().value, None);
    }

    #[test]
    fn a_document_as_value_is_sent_as_written() {
        assert_eq!(
            parse(br#"{"value":{"b":1.10, "a":[]}}"#).unwrap().value,
            Some(r#"{"b":1.10, "a":[]}"#.into())
        );
    }

    #[test]
    fn kcat_lines_keep_their_bytes_and_headers() {
        let line = [
            &br#"{"topic":"t","partition":2,"offset":7,"tstype":"create","ts":99,"broker":1,"#[..],
            br#""headers":["h","1","h",null],"key":null,"payload":"\u0000"#,
            b"\xff\"}",
        ]
        .concat();
        let expected = RecordParts {
            partition: Some(2),
            timestamp_ms: Some(99),
            key: None,
            value: Some(Bytes::from_static(b"\0\xff")),
            headers: vec![RecordHeader::new("h", Some("1".into())), RecordHeader::new("h", None)],
        };
        assert_eq!(parse(&line), Ok(expected));
        assert_eq!(parse(br#"{"ts":-1,"payload":null}"#), Ok(RecordParts::default()));
    }

    #[test]
    fn what_is_no_record_is_named() {
        for (line, word) in [
            (r#"{"key":"k"}"#, "has no `value`"),
            (r#"{"value":"v","kye":"k"}"#, "unknown field `kye`"),
            (r#"{"payload":"v","headers":["h"]}"#, "without a value"),
            (r#"{"payload":"v","kye":"k"}"#, "unknown field `kye`"),
            (r#"{"payload":{},"value_schema_id":1}"#, "without -s"),
            (r#"{"value":5}"#, "invalid type: integer `5`"),
            (r#"{"value":"v""#, "column"),
            (r#"{"value":"a","value_base64":"YQ=="}"#, "both"),
            (r#"{"value_base64":"%"}"#, "`value_base64`"),
            ("text", "is not a JSON record"),
        ] {
            let error = parse(line.as_bytes()).unwrap_err();
            assert!(error.contains(word), "{line}: {error}");
        }
    }
}
