//! Formats a record: as its value with selected fields before it, as JSON, or by a template.

use std::io::{self, Write};
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use vltava_schemas::Decoder;

use super::record_view::FieldStyle;
pub use super::record_view::RecordView;
use super::template::Template;
use crate::text::{Separator, printable_json};

/// The flags of the output.
#[derive(Clone, Debug)]
pub struct RecordFormat {
    /// `CreateTime:…`.
    pub timestamp: bool,
    /// `Partition:…`.
    pub partition: bool,
    /// `Offset:…`.
    pub offset: bool,
    /// `key:value,…` or `NO_HEADERS`.
    pub headers: bool,
    pub key: bool,
    /// Between all fields.
    pub separator: Separator,
    /// The text for null.
    pub null: Vec<u8>,
    /// Replaces all fields above.
    pub template: Option<Template>,
    /// One object per line, with all fields.
    pub json: bool,
    pub is_terminal: bool,
    /// Applied by the printer.
    pub decoder: Option<Arc<Decoder>>,
}

impl RecordFormat {
    /// Writes a record and a line break.
    pub fn print(&self, out: &mut impl Write, record: &RecordView<'_>) -> io::Result<()> {
        if self.json && self.is_terminal {
            return writeln!(out, "{}", printable_json(serde_json::to_string(&Json::from(record))?));
        }
        if self.json {
            serde_json::to_writer(&mut *out, &Json::from(record)).map_err(io::Error::other)?;
            return out.write_all(b"\n");
        }
        let style = FieldStyle { null: &self.null, is_terminal: self.is_terminal };
        if let Some(template) = &self.template {
            return template.print(out, record, style);
        }
        let separator = &self.separator.0;
        if self.timestamp {
            match record.timestamp_ms {
                Some(ms) => write!(out, "CreateTime:{ms}")?,
                None => out.write_all(b"NO_TIMESTAMP")?,
            }
            out.write_all(separator)?;
        }
        if self.partition {
            write!(out, "Partition:{}", record.partition)?;
            out.write_all(separator)?;
        }
        if self.offset {
            write!(out, "Offset:{}", record.offset)?;
            out.write_all(separator)?;
        }
        if self.headers {
            match record.headers {
                [] => out.write_all(b"NO_HEADERS")?,
                headers => style.print_headers(out, headers, b":")?,
            }
            out.write_all(separator)?;
        }
        if self.key {
            style.print(out, record.key)?;
            out.write_all(separator)?;
        }
        style.print(out, record.value)?;
        out.write_all(b"\n")
    }
}

/// Bytes that are not UTF-8 are in the `_base64` fields.
#[derive(Serialize)]
pub struct Json<'a> {
    topic: &'a str,
    partition: u32,
    offset: u64,
    timestamp_ms: Option<i64>,
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    headers: Vec<JsonHeader<'a>>,
}

#[derive(Serialize)]
struct JsonHeader<'a> {
    key: &'a str,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

impl<'a> From<&RecordView<'a>> for Json<'a> {
    fn from(record: &RecordView<'a>) -> Self {
        let (key, key_base64) = text_or_base64(record.key);
        let (value, value_base64) = text_or_base64(record.value);
        let headers = record.headers.iter().map(|header| {
            let (value, value_base64) = text_or_base64(header.value.as_deref());
            JsonHeader { key: &header.key, value, value_base64 }
        });
        Self {
            topic: record.topic,
            partition: record.partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key,
            key_base64,
            value,
            value_base64,
            headers: headers.collect(),
        }
    }
}

fn text_or_base64(bytes: Option<&[u8]>) -> (Option<&str>, Option<String>) {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => (None, None),
        Some((_, Ok(text))) => (Some(text), None),
        Some((bytes, Err(_))) => (None, Some(BASE64_STANDARD.encode(bytes))),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use vltava_model::batch::RecordHeader;

    use super::*;

    fn plain() -> RecordFormat {
        RecordFormat {
            timestamp: false,
            partition: false,
            offset: false,
            headers: false,
            key: false,
            separator: Separator(b"\t".to_vec()),
            null: b"null".to_vec(),
            template: None,
            json: false,
            is_terminal: false,
            decoder: None,
        }
    }

    fn printed(style: &RecordFormat, record: &RecordView<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        style.print(&mut out, record).unwrap();
        out
    }

    #[test]
    fn values_alone_are_exact_bytes() {
        let headers = [RecordHeader::new("h", Some(Bytes::from_static(b"1"))), RecordHeader::new("n", None)];
        let record = RecordView {
            topic: "t",
            partition: 2,
            offset: 7,
            timestamp_ms: Some(99),
            key: Some(b"k"),
            value: Some(b"\xff\0v"),
            headers: &headers,
        };
        assert_eq!(printed(&plain(), &record), b"\xff\0v\n");
        let all = RecordFormat {
            timestamp: true,
            partition: true,
            offset: true,
            headers: true,
            key: true,
            ..plain()
        };
        assert_eq!(printed(&all, &record), b"CreateTime:99\tPartition:2\tOffset:7\th:1,n:null\tk\t\xff\0v\n");
        let empty = RecordView { key: None, value: None, headers: &[], ..record };
        assert_eq!(printed(&all, &empty), b"CreateTime:99\tPartition:2\tOffset:7\tNO_HEADERS\tnull\tnull\n");
    }

    #[test]
    fn json_is_an_object_a_line() {
        let json = RecordFormat { json: true, ..plain() };
        let record = RecordView {
            topic: "t",
            partition: 0,
            offset: 1,
            timestamp_ms: Some(5),
            key: None,
            value: Some(b"a\"b"),
            headers: &[RecordHeader::new("h", Some(Bytes::from_static(b"\xff")))],
        };
        let line = String::from_utf8(printed(&json, &record)).unwrap();
        assert_eq!(
            line,
            "{\"topic\":\"t\",\"partition\":0,\"offset\":1,\"timestamp_ms\":5,\"key\":null,\"value\":\"a\\\"b\",\
             \"headers\":[{\"key\":\"h\",\"value\":null,\"value_base64\":\"/w==\"}]}\n"
        );
        let binary = RecordView { value: Some(b"\xfe"), ..record };
        assert!(
            String::from_utf8(printed(&json, &binary))
                .unwrap()
                .contains(r#""value":null,"value_base64":"/g==""#)
        );
    }
}
