//! Where records come from.

use std::ops::Range;

use bytes::Bytes;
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
    /// The type of the whole key, if it was decoded.
    pub key_type: Option<ValueType>,
    /// `None` unless the value was decoded.
    pub value_types: Option<Box<ValueTypes>>,
}

impl Row {
    /// `json` must be a part of the value.
    pub(crate) fn type_of(&self, json: &str) -> Option<ValueType> {
        self.value_types.as_ref()?.of(self.value.as_deref()?, json.as_bytes())
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct Selection {
    /// Of each partition.
    pub offsets: Vec<Range<u64>>,
    pub filter: SearchFilter,
    /// Only so many of the newest records, to learn their fields. They are no part of a result.
    pub sample: Option<u64>,
}

/// Its methods block.
pub trait Topics: Send + Sync {
    fn names(&self) -> Result<Vec<String>, BoxError>;

    /// What each partition has now. A statement asks once for each topic.
    fn offsets(&self, topic: &str) -> Result<Vec<Range<u64>>, BoxError>;

    fn search(&self, topic: &str, selection: Selection) -> Result<Chunks, BoxError>;
}
