//! Tables with aligned columns. Lines are never wrapped, so that `grep` and `awk` get whole rows, and names are
//! shortened only on a terminal.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::text::one_line;

/// A wider cell does not widen its column: it shifts the rest of its own row.
const ALIGNED_MAX: usize = 80;

/// The headings of columns that are shortened on a terminal.
const NAME_COLUMNS: [&str; 7] =
    ["NAME", "TOPIC", "GROUP", "MEMBER", "INSTANCE", "CLIENT", "TRANSACTIONAL ID"];

/// Names keep so much, however narrow the terminal is. Kafka's names of configs are nearly all shorter.
const NAME_WIDTH_MIN: usize = 48;

pub const GAP: usize = 2;

/// Some commands indent their tables.
pub const INDENT: usize = 2;

#[derive(Debug)]
pub struct Rows {
    /// The headings first.
    rows: Vec<Vec<String>>,
}

impl Rows {
    pub fn new(headings: &[&str]) -> Self {
        Self { rows: vec![headings.iter().map(|heading| heading.to_uppercase()).collect()] }
    }

    pub fn add<T: ToString>(&mut self, cells: impl IntoIterator<Item = T>) {
        self.rows.push(cells.into_iter().map(|cell| one_line(&cell.to_string())).collect());
    }

    /// For standard output. Without trailing blanks.
    pub fn render(&self) -> String {
        let terminal = console::Term::stdout();
        let size = terminal.size_checked().filter(|_| terminal.is_term() && !cfg!(test));
        self.render_within(size.map(|(_, columns)| usize::from(columns)))
    }

    fn render_within(&self, terminal_width: Option<usize>) -> String {
        let limits = self.limits(terminal_width);
        let shorten_row = |row: &Vec<String>| -> Vec<String> {
            row.iter().zip(&limits).map(|(cell, limit)| shortened(cell, *limit)).collect()
        };
        let rows: Vec<Vec<String>> = self.rows.iter().map(shorten_row).collect();
        let widths: Vec<usize> = (0..limits.len()).map(|column| widest(&rows, column, ALIGNED_MAX)).collect();
        let mut text = String::new();
        for row in &rows {
            let mut line = String::new();
            for (cell, width) in row.iter().zip(&widths) {
                line.push_str(cell);
                line.extend(std::iter::repeat_n(' ', width.saturating_sub(cell.width()) + GAP));
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }

    /// The widest that the cells of each column may be. Names give way until the table fits the terminal.
    fn limits(&self, terminal_width: Option<usize>) -> Vec<usize> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let mut limits = vec![usize::MAX; columns];
        let Some(terminal_width) = terminal_width else { return limits };
        let widths: Vec<usize> = (0..columns).map(|column| widest(&self.rows, column, usize::MAX)).collect();
        let needed = INDENT + widths.iter().sum::<usize>() + GAP * columns.saturating_sub(1);
        let mut excess = needed.saturating_sub(terminal_width);
        for (column, heading) in self.rows[0].iter().enumerate() {
            if NAME_COLUMNS.contains(&heading.as_str()) {
                limits[column] = widths[column].saturating_sub(excess).clamp(NAME_WIDTH_MIN, ALIGNED_MAX);
                excess = excess.saturating_sub(widths[column].saturating_sub(limits[column]));
            }
        }
        limits
    }
}

/// The widest cell of a column that is not wider than `max`.
fn widest(rows: &[Vec<String>], column: usize, max: usize) -> usize {
    let widths = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.width());
    widths.filter(|width| *width <= max).max().unwrap_or(0)
}

/// Leaves out the middle: names that begin alike mostly differ at their ends.
pub fn shortened(name: &str, width: usize) -> String {
    if name.width() <= width {
        return name.to_owned();
    }
    let end_width = (width - 1) / 2;
    let start: String = fitting(name.chars(), width - 1 - end_width).collect();
    let end_bytes: usize = fitting(name.chars().rev(), end_width).map(char::len_utf8).sum();
    format!("{start}…{}", &name[name.len() - end_bytes..])
}

fn fitting(chars: impl Iterator<Item = char>, width: usize) -> impl Iterator<Item = char> {
    chars.scan(width, |left, c| {
        *left = left.checked_sub(c.width().unwrap_or(0))?;
        Some(c)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(long_name: &str) -> Rows {
        let mut rows = Rows::new(&["name", "partitions"]);
        rows.add([long_name, "1"]);
        rows.add(["b", "12"]);
        rows
    }

    #[test]
    fn tables_are_lines_of_aligned_columns() {
        let expected = "NAME               PARTITIONS\na-long-topic-name  1\nb                  12\n";
        assert_eq!(topics("a-long-topic-name").render(), expected);
        assert_eq!(topics("a-long-topic-name").render_within(Some(10)), expected);
        assert_eq!(topics("注文票\n").render(), "NAME      PARTITIONS\n注文票\\n  1\nb         12\n");
    }

    #[test]
    fn in_a_pipe_a_long_name_is_whole_and_shifts_only_its_own_row() {
        let name = "x".repeat(249);
        assert_eq!(topics(&name).render_within(None), format!("NAME  PARTITIONS\n{name}  1\nb     12\n"));
    }

    #[test]
    fn on_a_terminal_a_long_name_loses_its_middle() {
        for filler in ["x", "注"] {
            let name = format!("start{}end", filler.repeat(240));
            for (terminal, expected) in [(80, 78), (200, ALIGNED_MAX + 12), (20, NAME_WIDTH_MIN + 12)] {
                let text = topics(&name).render_within(Some(terminal));
                let width = text.lines().map(UnicodeWidthStr::width).max().unwrap();
                assert!((expected - 2..=expected).contains(&width), "{terminal}:\n{text}");
                assert!(
                    text.contains("\nstart") && text.contains('…') && text.contains("end  1\n"),
                    "{text}"
                );
            }
        }
        let mut values = Rows::new(&["name", "value"]);
        values.add(["listeners", &"x".repeat(200)]);
        assert!(!values.render_within(Some(80)).contains('…'));
    }
}
