//! Prints the rows of a statement as they come: as a table, as JSON or as CSV. No text leaves its cell.

use std::io::IsTerminal;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use unicode_width::UnicodeWidthStr;
use vltava_query::{BoxError, Output, ResultValue, Value};

use crate::csv;
use crate::exit::CliResult;
use crate::output::OutputFlag;
use crate::text::{printable, printable_json};

const BUFFER_BYTES: usize = 64 << 10;
/// A wider cell shifts the rest of its own row.
const ALIGNED_MAX: usize = 80;

type Sink = Box<dyn FnMut(&[u8]) -> CliResult>;

pub struct Printer {
    format: OutputFlag,
    sink: Sink,
    is_terminal: bool,
    /// `None` until a statement has columns.
    names: Option<Vec<String>>,
    rows: u64,
    text: String,
    /// Rows of a table that wait for the widths of its columns, which only grow.
    cells: Vec<Vec<String>>,
    cell_bytes: usize,
    widths: Vec<usize>,
}

fn text_of(value: &Value<'_>) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Integer(number) => number.to_string(),
        Value::Real(number) => format!("{number:?}"),
        Value::Text(bytes) | Value::Blob(bytes) => printable(bytes),
    }
}

fn json_of(value: &Value<'_>) -> serde_json::Value {
    match *value {
        Value::Null => serde_json::Value::Null,
        Value::Integer(number) => number.into(),
        Value::Real(number) => number.into(),
        Value::Text(text) => String::from_utf8_lossy(text).into(),
        Value::Blob(bytes) => serde_json::json!({ "base64": BASE64_STANDARD.encode(bytes) }),
    }
}

/// Null is empty, and an empty text is `""`.
fn csv_of(value: &Value<'_>, is_terminal: bool) -> String {
    let text = match value {
        Value::Null => return String::new(),
        Value::Integer(_) | Value::Real(_) => return text_of(value),
        Value::Text(text) if !is_terminal => String::from_utf8_lossy(text).into_owned(),
        Value::Text(_) | Value::Blob(_) => text_of(value),
    };
    csv::cell(text)
}

fn plain<'a>(value: &'a ResultValue<'_>) -> Value<'a> {
    match value {
        ResultValue::Sql(value) => *value,
        ResultValue::Text(text) | ResultValue::Literal(text) => text.as_str().into(),
    }
}

impl Printer {
    pub fn new(format: OutputFlag, sink: Sink) -> Self {
        let is_terminal = std::io::stdout().is_terminal() && !cfg!(test);
        Self {
            format,
            sink,
            is_terminal,
            names: None,
            rows: 0,
            text: String::new(),
            cells: Vec::new(),
            cell_bytes: 0,
            widths: Vec::new(),
        }
    }

    fn add_line(&mut self, values: &[ResultValue<'_>]) {
        match self.format {
            OutputFlag::Table => {
                let cells: Vec<String> = values.iter().map(|value| text_of(&plain(value))).collect();
                self.cell_bytes += cells.iter().map(|cell| cell.len() + 1).sum::<usize>();
                self.cells.push(cells);
            }
            OutputFlag::Csv => {
                self.text += &values
                    .iter()
                    .map(|value| csv_of(&plain(value), self.is_terminal))
                    .collect::<Vec<_>>()
                    .join(",");
                self.text.push('\n');
            }
            OutputFlag::Json => {
                let members = self.names.iter().flatten().zip(values).map(|(name, value)| match value {
                    ResultValue::Literal(token) => format!("{name}:{token}"),
                    _ => format!("{name}:{}", json_of(&plain(value))),
                });
                let object = printable_json(members.collect::<Vec<_>>().join(","));
                self.text += &format!("{}{{{object}}}", if self.rows == 0 { "\n" } else { ",\n" });
            }
        }
    }

    fn flush(&mut self) -> CliResult {
        for (column, cell) in self
            .cells
            .iter()
            .flat_map(|cells| cells.iter().enumerate())
            .filter(|(_, cell)| cell.width() <= ALIGNED_MAX)
        {
            self.widths[column] = self.widths[column].max(cell.width());
        }
        for cells in self.cells.drain(..) {
            let mut gap = 0;
            for (cell, width) in cells.iter().zip(&self.widths) {
                self.text.extend(std::iter::repeat_n(" ", gap).chain([cell.as_str()]));
                gap = width.saturating_sub(cell.width()) + 2;
            }
            self.text.push('\n');
        }
        self.cell_bytes = 0;
        (self.sink)(std::mem::take(&mut self.text).as_bytes())
    }

    /// The number of rows; `None` if there was no statement.
    pub fn finish(mut self) -> CliResult<Option<u64>> {
        if self.names.is_some() && self.format == OutputFlag::Json {
            self.text += "\n]\n";
        }
        self.flush()?;
        Ok(self.names.map(|_| self.rows))
    }
}

impl Output for Printer {
    fn columns(&mut self, names: &[&str]) {
        // Of two members with one name, a parser would keep one.
        let member = |(place, name): (usize, &&str)| match names[..place]
            .iter()
            .filter(|other| *other == name)
            .count()
        {
            0 => serde_json::Value::from(*name).to_string(),
            earlier => serde_json::Value::from(format!("{name}:{}", earlier + 1)).to_string(),
        };
        (self.names, self.widths) =
            (Some(names.iter().enumerate().map(member).collect()), vec![0; names.len()]);
        match self.format {
            OutputFlag::Json => self.text.push('['),
            OutputFlag::Table | OutputFlag::Csv => self
                .add_line(&names.iter().map(|name| ResultValue::Sql(Value::from(*name))).collect::<Vec<_>>()),
        }
    }

    fn row(&mut self, values: &[ResultValue<'_>]) -> Result<(), BoxError> {
        self.add_line(values);
        self.rows += 1;
        if self.text.len() + self.cell_bytes >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(format: OutputFlag, rows: &[[Value<'_>; 2]]) -> String {
        let (sender, written) = std::sync::mpsc::channel();
        let mut printer = Printer::new(
            format,
            Box::new(move |bytes| sender.send(bytes.to_vec()).map_err(crate::exit::CliError::failed)),
        );
        printer.columns(&["a", "a"]);
        rows.iter().for_each(|row| printer.row(&row.map(ResultValue::Sql)).unwrap());
        assert_eq!(printer.finish().unwrap(), Some(rows.len() as u64));
        String::from_utf8(written.iter().flatten().collect()).unwrap()
    }

    #[test]
    fn no_text_leaves_its_cell() {
        let rows = [
            ["x\n\"y\",".into(), Value::Null],
            ["\u{9b}2J\u{202e}".into(), Value::Blob(b"\xff")],
            [" =1+1".into(), Value::Integer(-5)],
            ["".into(), Value::Real(2.0)],
        ];
        assert_eq!(
            printed(OutputFlag::Table, &rows),
            "a                 a\nx\\n\"y\",           null\n\\u{9b}2J\\u{202e}  \\xff\n =1+1             -5\n                  2.0\n"
        );
        assert_eq!(
            printed(OutputFlag::Csv, &rows),
            "a,a\n\"x\n\"\"y\"\",\",\n\u{9b}2J\u{202e},\\xff\n\"' =1+1\",-5\n\"\",2.0\n"
        );
        let json = printed(OutputFlag::Json, &rows);
        let parsed: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert!(json.is_ascii());
        assert_eq!(parsed[1], serde_json::json!({ "a": "\u{9b}2J\u{202e}", "a:2": { "base64": "/w==" } }));
        assert_eq!(printed(OutputFlag::Json, &[]), "[\n]\n");
    }
}
