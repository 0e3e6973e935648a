//! Where records come from.

use std::ops::Range;

use bytes::Bytes;
use vltava_filter::JsonPath;
use vltava_filter::json::Lookup;
use vltava_model::batch::RecordHeader;
use vltava_model::value_types::{ValueType, ValueTypes};
use vltava_proto::v1::SearchFilter;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Dropping it ends the search.
pub type Chunks = Box<dyn Iterator<Item = Result<Vec<Row>, BoxError>> + Send>;

#[derive(Clone, Debug, Default)]
pub struct Row {
    pub partition: u32,
    pub offset: u64,
    pub timestamp_ms: Option<i64>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<RecordHeader>,
    /// `None` unless the key was decoded.
    pub key_types: Option<Box<ValueTypes>>,
    /// `None` unless the value was decoded.
    pub value_types: Option<Box<ValueTypes>>,
}

/// A part of a record that can hold JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub fn bytes(self, row: &Row) -> Option<&[u8]> {
        match self {
            Self::Key => row.key.as_deref(),
            Self::Value => row.value.as_deref(),
        }
    }

    pub fn types(self, row: &Row) -> Option<&ValueTypes> {
        match self {
            Self::Key => row.key_types.as_deref(),
            Self::Value => row.value_types.as_deref(),
        }
    }

    /// `json` must be a slice of this part of the row.
    pub fn type_of(self, row: &Row, json: &str) -> Option<ValueType> {
        self.types(row)?.of(self.bytes(row)?, json.as_bytes())
    }
}

/// A JSON path into the key or the value.
#[derive(Clone, PartialEq)]
pub struct RecordPath {
    pub part: Part,
    pub within: JsonPath,
}

impl RecordPath {
    pub const fn new(part: Part, names: Vec<String>) -> Self {
        Self { part, within: JsonPath { names } }
    }

    pub fn json<'a>(&self, row: &'a Row) -> Option<&'a str> {
        let Lookup::Found(found) = self.within.lookup(self.part.bytes(row)?) else { return None };
        Some(found)
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct Selection {
    /// Of each partition.
    pub offsets: Vec<Range<u64>>,
    /// If it returns nothing of the records, the search yields a blank row for each.
    pub filter: SearchFilter,
    pub order: RowOrder,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowOrder {
    ByPartition,
    /// Across all partitions.
    LowestOffsetFirst,
    HighestOffsetFirst,
    /// Only so many of the newest records, to learn their fields. They are no part of a result.
    Sample(u64),
}

/// Its methods block.
pub trait Topics: Send + Sync {
    fn names(&self) -> Result<Vec<String>, BoxError>;

    /// What each partition has now. A statement asks once for each topic.
    fn offsets(&self, topic: &str) -> Result<Vec<Range<u64>>, BoxError>;

    fn search(&self, topic: &str, selection: Selection) -> Result<Chunks, BoxError>;
}
