//! Splits a snapshot of the schema registry into the messages of a stream.

use crate::v1::SchemaRecord;

const PART_BYTES: usize = 1 << 20;

/// Each part has at most 1 MiB of keys and values, or a single record.
pub fn split(records: Vec<SchemaRecord>) -> Vec<Vec<SchemaRecord>> {
    let mut parts: Vec<Vec<SchemaRecord>> = Vec::new();
    let mut part_bytes = 0;
    for record in records {
        let bytes = record.key.len() + record.value.len();
        part_bytes += bytes;
        match parts.last_mut() {
            Some(part) if part_bytes <= PART_BYTES => part.push(record),
            _ => {
                parts.push(vec![record]);
                part_bytes = bytes;
            }
        }
    }
    parts
}
