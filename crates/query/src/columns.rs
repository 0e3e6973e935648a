//! The columns of a topic: those of every record, and then the fields of its newest values.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rusqlite::types::{Value, ValueRef};
use rusqlite::vtab::escape_double_quote;
use vltava_filter::json::{self, Scalar};

use crate::source::Row;
use crate::statement::Run;
use crate::times;

pub const OWN_COLUMNS: [&str; 6] = ["partition", "offset", "timestamp", "key", "value", "headers"];
/// SQLite allows 2,000 columns.
const FIELDS_MAX: usize = 1_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Column {
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    Headers,
    Field(String),
}

pub enum Cell<'a> {
    Borrowed(ValueRef<'a>),
    Owned(Value),
}

impl Cell<'_> {
    pub fn get(&self) -> ValueRef<'_> {
        match self {
            Self::Borrowed(value) => *value,
            Self::Owned(value) => value.into(),
        }
    }
}

pub fn all(fields: &[String]) -> Vec<Column> {
    let own =
        [Column::Partition, Column::Offset, Column::Timestamp, Column::Key, Column::Value, Column::Headers];
    own.into_iter().chain(fields.iter().cloned().map(Column::Field)).collect()
}

/// With any other type than `blob`, SQLite would compare the texts in fields as numbers, and brokers do not.
pub fn declaration(fields: &[String]) -> String {
    let fields: String =
        fields.iter().map(|name| format!(", \"{}\" blob hidden", escape_double_quote(name))).collect();
    let time = times::COLLATION;
    format!(
        "create table x(partition integer, offset integer, timestamp text collate {time}, key text, value text, headers text{fields})"
    )
}

/// SQL ignores the case of names, so of `id` and `ID` the one in newer records counts.
pub fn fields(newest_first: &[Row]) -> Vec<String> {
    let mut fields = BTreeMap::new();
    for name in newest_first.iter().filter_map(|row| row.value.as_deref()).flat_map(json::names) {
        let folded = name.to_ascii_lowercase();
        if fields.len() < FIELDS_MAX
            && !name.is_empty()
            && !name.contains('\0')
            && !OWN_COLUMNS.contains(&folded.as_str())
        {
            fields.entry(folded).or_insert(name);
        }
    }
    fields.into_values().collect()
}

fn text_or_bytes(bytes: Option<&[u8]>) -> Cell<'_> {
    Cell::Borrowed(match bytes {
        None => ValueRef::Null,
        Some(text) if std::str::from_utf8(text).is_ok() => ValueRef::Text(text),
        Some(bytes) => ValueRef::Blob(bytes),
    })
}

impl Column {
    pub fn of<'a>(&self, row: &'a Row, run: &Run) -> Cell<'a> {
        match self {
            Self::Partition => Cell::Owned(row.partition.into()),
            Self::Offset => Cell::Owned(row.offset.cast_signed().into()),
            Self::Timestamp => Cell::Owned(row.timestamp_ms.map(times::text).into()),
            Self::Key => text_or_bytes(row.key.as_deref()),
            Self::Value => text_or_bytes(row.value.as_deref()),
            Self::Headers => {
                let headers = row
                    .headers
                    .iter()
                    .map(|it| (it.key.clone(), it.value.as_deref().map(String::from_utf8_lossy).into()));
                Cell::Owned(serde_json::Value::Object(headers.collect()).to_string().into())
            }
            Self::Field(name) => {
                let field =
                    row.value.as_deref().and_then(|value| run.field(value, std::slice::from_ref(name)));
                match field.map_or(Scalar::Null, Scalar::of_json) {
                    Scalar::Null => Cell::Owned(Value::Null),
                    Scalar::Integer(number) => Cell::Owned(number.into()),
                    Scalar::Real(number) => Cell::Owned(number.into()),
                    Scalar::Text(Cow::Borrowed(text)) => Cell::Borrowed(text.into()),
                    Scalar::Text(Cow::Owned(text)) => Cell::Owned(text.into()),
                }
            }
        }
    }
}
