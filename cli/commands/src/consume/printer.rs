//! Writes records to standard output.

use std::io::{self, BufWriter, Write};

use tokio::runtime::Handle;
use vltava_client::ConsumedRecord;

use super::record_format::{RecordFormat, RecordView};
use crate::exit::CliResult;
use crate::output::check_write;
use crate::text::one_line;

const BUFFER: usize = 256 * 1024;

pub struct Printer {
    out: BufWriter<io::Stdout>,
    format: RecordFormat,
    printed: u64,
    not_decoded: u64,
}

impl Printer {
    pub fn new(format: RecordFormat) -> Self {
        Self { out: BufWriter::with_capacity(BUFFER, io::stdout()), format, printed: 0, not_decoded: 0 }
    }

    /// The number of printed records.
    pub const fn printed(&self) -> u64 {
        self.printed
    }

    /// The record may stay in the buffer until [`Self::flush`].
    pub fn print(&mut self, record: &ConsumedRecord) -> CliResult {
        let decoded = self.decode(record);
        check_write(self.format.print(&mut self.out, &RecordView::from(decoded.as_ref().unwrap_or(record))))?;
        self.printed += 1;
        Ok(())
    }

    /// Blocks as a write does: a signal must not come between the poll of a record and its printing, or a group would commit
    /// it unprinted.
    fn decode(&mut self, record: &ConsumedRecord) -> Option<ConsumedRecord> {
        let (decoder, mut record) = (self.format.decoder.as_ref()?, record.clone());
        let decoding = decoder.decode(&mut record.key, &mut record.value, &record.headers);
        if let Some(why) = tokio::task::block_in_place(|| Handle::current().block_on(decoding)) {
            if self.not_decoded == 0 {
                eprintln!(
                    "vltava: offset {} of {}-{} is not decoded: {}",
                    record.offset,
                    record.topic,
                    record.partition,
                    one_line(&why)
                );
            }
            self.not_decoded += 1;
        }
        Some(record)
    }

    pub fn flush(&mut self) -> CliResult {
        check_write(self.out.flush())
    }

    /// Flushes the buffer, and prints the number of records on standard error.
    pub fn finish(mut self) -> CliResult {
        self.flush()?;
        if self.not_decoded > 0 {
            eprintln!("vltava: records that are not decoded: {}", self.not_decoded);
        }
        eprintln!("Processed a total of {} messages", self.printed);
        Ok(())
    }
}
