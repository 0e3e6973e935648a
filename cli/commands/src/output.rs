//! Prints tables for people and JSON for scripts. A closed pipe is no error.

use std::cell::RefCell;
use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use serde::Serialize;

use crate::exit::{CliError, CliResult};
pub use crate::table::Rows;
use crate::text::one_line;

/// The values of `--output`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, ValueEnum)]
pub enum OutputFlag {
    /// Human-readable tables.
    #[default]
    Table,
    /// One JSON value, for scripts.
    Json,
    /// CSV; only for `vltava query` and `vltava find`.
    Csv,
}

/// What every command can print.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Format {
    #[default]
    Table,
    Json,
}

impl OutputFlag {
    pub const fn format(self) -> Format {
        match self {
            Self::Json => Format::Json,
            Self::Table | Self::Csv => Format::Table,
        }
    }
}

tokio::task_local! {
    /// Replaces standard output within [`capture`].
    static CAPTURED: RefCell<Vec<u8>>;
}

/// Prints `value` as JSON, or the text that `table` returns.
pub fn print<T: Serialize>(format: Format, value: &T, table: impl FnOnce(&T) -> String) -> CliResult {
    let text = match format {
        Format::Table => table(value),
        Format::Json => json(value)?,
    };
    write_out(text.as_bytes())
}

#[derive(Serialize)]
struct DeleteReport {
    deleted: Vec<String>,
}

/// Prints the names of deleted resources of a kind, such as `topic`.
pub fn print_deleted(format: Format, kind: &str, deleted: Vec<String>) -> CliResult {
    print(format, &DeleteReport { deleted }, |view| {
        view.deleted.iter().map(|name| format!("Deleted {kind} {}.\n", one_line(name))).collect()
    })
}

/// Indented, with a final line break.
pub fn json<T: Serialize>(value: &T) -> CliResult<String> {
    let text = serde_json::to_string_pretty(value);
    text.map(|text| text + "\n")
        .map_err(|error| CliError::failed(format!("cannot be shown as JSON: {error}")))
}

/// Writes to standard output.
pub fn write_out(bytes: &[u8]) -> CliResult {
    if CAPTURED.try_with(|captured| captured.borrow_mut().extend_from_slice(bytes)).is_ok() {
        return Ok(());
    }
    let mut out = io::stdout().lock();
    check_write(out.write_all(bytes).and_then(|()| out.flush()))
}

/// Runs a command, and returns what it would have written by [`write_out`].
pub async fn capture(command: impl Future<Output = CliResult>) -> (Vec<u8>, CliResult) {
    let run = async {
        let result = command.await;
        (CAPTURED.with(RefCell::take), result)
    };
    CAPTURED.scope(RefCell::default(), run).await
}

/// Handles the result of a write to standard output. A closed pipe ends the process without an error, as
/// `head` expects.
pub fn check_write(result: io::Result<()>) -> CliResult {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => other.map_err(|error| CliError::failed(format!("standard output: {error}"))),
    }
}

pub fn shows_progress() -> bool {
    io::stderr().is_terminal()
}

/// A number with commas between thousands.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// As in `1 hit` and `2,000 hits`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(count), if count == 1 { "" } else { "s" })
}

/// `1,2,3` as in Kafka's tools, and `-` for an empty list.
pub fn numbers(items: &[u32]) -> String {
    match items {
        [] => "-".into(),
        items => items.iter().map(u32::to_string).collect::<Vec<_>>().join(","),
    }
}

pub fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

pub fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_readable() {
        assert_eq!(grouped(0), "0");
        assert_eq!(grouped(1_234_567), "1,234,567");
        assert_eq!(numbers(&[1, 2]), "1,2");
        assert_eq!(numbers(&[]), "-");
        assert_eq!(or_dash::<u32>(None), "-");
    }
}
