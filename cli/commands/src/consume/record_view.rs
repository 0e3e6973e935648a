//! The fields of a record, and how they are written.

use std::io::{self, Write};

use vltava_client::ConsumedRecord;
use vltava_model::batch::RecordHeader;

use crate::text::printable;

#[derive(Clone, Copy, Debug)]
pub struct RecordView<'a> {
    pub topic: &'a str,
    pub partition: u32,
    pub offset: u64,
    pub timestamp_ms: Option<i64>,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [RecordHeader],
}

impl<'a> From<&'a ConsumedRecord> for RecordView<'a> {
    fn from(record: &'a ConsumedRecord) -> Self {
        Self {
            topic: &record.topic,
            partition: record.partition.get(),
            offset: record.offset.get(),
            timestamp_ms: record.timestamp_ms,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &record.headers,
        }
    }
}

#[derive(Clone, Copy)]
pub struct FieldStyle<'a> {
    /// The text for null.
    pub null: &'a [u8],
    /// A producer must not be able to control the terminal. Pipes and files get the exact bytes.
    pub is_terminal: bool,
}

impl FieldStyle<'_> {
    pub fn print(self, out: &mut impl Write, field: Option<&[u8]>) -> io::Result<()> {
        let Some(bytes) = field.filter(|_| self.is_terminal) else {
            return out.write_all(field.unwrap_or(self.null));
        };
        // Line feeds and tabs are kept, so that indented documents stay readable.
        let is_layout = |byte: &u8| matches!(byte, b'\n' | b'\t');
        for run in bytes.chunk_by(|left, right| is_layout(left) == is_layout(right)) {
            if is_layout(&run[0]) {
                out.write_all(run)?;
            } else {
                out.write_all(printable(run).as_bytes())?;
            }
        }
        Ok(())
    }

    /// Writes headers separated by commas, with `sign` between name and value.
    pub fn print_headers(
        self,
        out: &mut impl Write,
        headers: &[RecordHeader],
        sign: &[u8],
    ) -> io::Result<()> {
        for (index, header) in headers.iter().enumerate() {
            if index > 0 {
                out.write_all(b",")?;
            }
            self.print(out, Some(header.key.as_bytes()))?;
            out.write_all(sign)?;
            self.print(out, header.value.as_deref())?;
        }
        Ok(())
    }
}
