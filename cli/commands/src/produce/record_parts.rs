//! What one line of input says about its record.

use bytes::Bytes;
use vltava_model::batch::RecordHeader;

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct RecordParts {
    pub partition: Option<u32>,
    /// Milliseconds since 1970.
    pub timestamp_ms: Option<i64>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<RecordHeader>,
}
