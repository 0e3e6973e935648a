//! Writes records to standard output.

use std::io::{self, BufWriter, Write};

use vltava_client::ConsumedRecord;
use vltava_schemas::FailureKind;
use vltava_search::{DecodedRecord, DecodedRecords};

use super::record_format::{RecordFormat, RecordView};
use crate::decoding::wait_for;
use crate::exit::CliResult;
use crate::output::check_write;
use crate::text::one_line;

const BUFFER: usize = 256 * 1024;

pub struct Printer {
    out: BufWriter<io::Stdout>,
    format: RecordFormat,
    printed: u64,
    not_decoded: u64,
    uncertain: u64,
}

impl Printer {
    pub fn new(format: RecordFormat) -> Self {
        Self {
            out: BufWriter::with_capacity(BUFFER, io::stdout()),
            format,
            printed: 0,
            not_decoded: 0,
            uncertain: 0,
        }
    }

    /// The number of printed records.
    pub const fn printed(&self) -> u64 {
        self.printed
    }

    /// The records may stay in the buffer until [`Self::flush`].
    pub fn print<'a>(&mut self, records: impl IntoIterator<Item = &'a ConsumedRecord>) -> CliResult {
        let Some(decoder) = self.format.decoder.clone() else {
            return records.into_iter().try_for_each(|record| self.write(record));
        };
        let mut records = DecodedRecords::new(Some(&*decoder), records.into_iter().cloned().collect());
        // A signal must not come between the poll of a record and its printing, or a group would commit it unprinted.
        wait_for(async {
            while let Some(decoded) = records.next().await {
                self.report_failure(&decoded);
                self.report_warning(&decoded);
                self.write(&decoded.record)?;
            }
            Ok(())
        })
    }

    fn write(&mut self, record: &ConsumedRecord) -> CliResult {
        check_write(self.format.print(&mut self.out, &RecordView::from(record)))?;
        self.printed += 1;
        Ok(())
    }

    fn report_failure(&mut self, decoded: &DecodedRecord) {
        let Some(failure) = decoded.failures().next() else { return };
        if self.not_decoded == 0 {
            let ConsumedRecord { topic, partition, offset, .. } = &decoded.record;
            let place = if failure.kind == FailureKind::Field { "a field at offset" } else { "offset" };
            eprintln!(
                "vltava: {place} {offset} of {topic}-{partition} is not decoded: {}",
                one_line(&failure.reason)
            );
        }
        self.not_decoded += 1;
    }

    fn report_warning(&mut self, decoded: &DecodedRecord) {
        let Some(warning) = decoded.warning() else { return };
        if self.uncertain == 0 {
            let ConsumedRecord { topic, partition, offset, .. } = &decoded.record;
            eprintln!(
                "vltava: offset {offset} of {topic}-{partition} may be decoded wrongly: {}",
                one_line(warning)
            );
        }
        self.uncertain += 1;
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
        if self.uncertain > 0 {
            eprintln!("vltava: records that may be decoded wrongly: {}", self.uncertain);
        }
        eprintln!("Processed a total of {} messages", self.printed);
        Ok(())
    }
}
