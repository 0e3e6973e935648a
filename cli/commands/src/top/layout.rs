//! Fits tables and sentences into a terminal. Pure.

use unicode_width::UnicodeWidthStr;

use super::controls::RowId;
use crate::table::{GAP, INDENT, Rows, shortened};

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const SPARKLINE_WIDTH_MAX: usize = 20;
const HISTORY_HEADING: &str = "ten minutes";
/// Cells up to this width, which include all figures, are never shortened.
const CELL_WIDTH_MIN: usize = 13;

pub struct Table {
    /// Without that of the history, which is the last column.
    pub headings: &'static [&'static str],
    pub rows: Vec<Row>,
    /// How many rows there would be without any limit.
    pub count: usize,
    pub when_empty: &'static str,
}

pub struct Row {
    pub id: RowId,
    pub cells: Vec<String>,
    pub history: Vec<u64>,
}

impl Table {
    /// The history is compressed or left out, but never cut: its last bars are the ones that matter.
    pub fn render(&self, row_count: usize, width: Option<usize>) -> String {
        let rows = &self.rows[..row_count];
        let first = format!("{} ({row_count} of {})", self.headings[0], self.count);
        let mut headings = self.headings.to_vec();
        if row_count < self.count {
            headings[0] = &first;
        }
        let room = width.unwrap_or(usize::MAX).saturating_sub(INDENT + GAP * headings.len());
        let widths = column_widths(&headings, rows, room.saturating_sub(HISTORY_HEADING.len()));
        let bars = room.saturating_sub(widths.iter().sum()).min(SPARKLINE_WIDTH_MAX);
        if bars > 0 {
            headings.push(if bars >= HISTORY_HEADING.len() { HISTORY_HEADING } else { "" });
        }
        let mut table = Rows::new(&headings);
        for row in rows {
            let cells = row.cells.iter().zip(&widths).map(|(cell, width)| shortened(cell, *width));
            table.add(cells.chain((bars > 0).then(|| sparkline(&row.history, bars))));
        }
        table.render()
    }
}

/// The widest columns give way until all fit into `room`, or none can.
fn column_widths(headings: &[&str], rows: &[Row], room: usize) -> Vec<usize> {
    let columns = 0..headings.len();
    let widest =
        |at: usize| rows.iter().map(|row| row.cells[at].width()).fold(headings[at].len(), usize::max);
    let mut widths: Vec<usize> = columns.clone().map(widest).collect();
    for _ in room..widths.iter().sum::<usize>() {
        let flexible = columns.clone().filter(|at| widths[*at] > headings[*at].len().max(CELL_WIDTH_MIN));
        let Some(column) = flexible.max_by_key(|at| widths[*at]) else { break };
        widths[column] -= 1;
    }
    widths
}

/// Each bar is the largest of its values; the lowest bar is for nothing at all.
fn sparkline(values: &[u64], width: usize) -> String {
    let top = values.iter().copied().max().unwrap_or(0).max(1);
    let peaks = values.chunks(values.len().div_ceil(width).max(1)).filter_map(|part| part.iter().max());
    peaks.map(|peak| BARS[(u128::from(*peak) * 7).div_ceil(top.into()) as usize]).collect()
}

/// Divides lines evenly among tables; what a short one does not need goes to the others.
pub fn share(mut room: usize, lengths: &[usize]) -> Vec<usize> {
    let mut shortest_first: Vec<usize> = (0..lengths.len()).collect();
    shortest_first.sort_by_key(|table| lengths[*table]);
    let mut shares = vec![0; lengths.len()];
    for (done, table) in shortest_first.into_iter().enumerate() {
        shares[table] = lengths[table].min((room / (lengths.len() - done)).max(1));
        room = room.saturating_sub(shares[table]);
    }
    shares
}

/// Breaks a line between words. An ellipsis stands for what exceeds `lines_max`.
pub fn wrap(line: &str, width: usize, lines_max: usize) -> Vec<String> {
    // The screen does not use its last column.
    if line.width() < width {
        return vec![line.to_owned()];
    }
    let mut lines = Vec::new();
    let mut current = String::new();
    for word in line.split_inclusive(' ') {
        if current.width() + word.width() + 1 >= width && !current.trim().is_empty() {
            if lines.len() + 1 >= lines_max {
                current.push('…');
                break;
            }
            lines.push(std::mem::replace(&mut current, " ".repeat(INDENT)));
        }
        current.push_str(word);
    }
    lines.push(current);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparkline_shows_peaks_and_tells_little_from_nothing() {
        assert_eq!(sparkline(&[0, 1, 500, 1000], 20), "▁▂▅█");
        let mut values = [0; 120];
        values[61] = u64::MAX;
        assert_eq!(sparkline(&values, 20), "▁▁▁▁▁▁▁▁▁▁█▁▁▁▁▁▁▁▁▁");
        assert_eq!(sparkline(&[], 20), "");
    }

    #[test]
    fn lines_break_between_words() {
        assert_eq!(wrap("clients can work; no redundancy", 20, 2), ["clients can work; ", "  no redundancy"]);
        assert_eq!(wrap("clients can work; no redundancy", 20, 1), ["clients can work; …"]);
    }
}
