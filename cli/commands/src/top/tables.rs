//! The text of `vltava top`. Pure.

use console::truncate_str;
use vltava_health::overview::{Overview, Traffic};
use vltava_health::{Health, duration_text};

use super::{Report, View};
use crate::disk_usage::size_text;
use crate::output::{Rows, grouped, numbers};
use crate::text::{one_line, user_name};

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// The characters of a sparkline.
const SPARKLINE_WIDTH: usize = 20;

/// Problems and warnings above the tables.
const PROBLEMS_MAX: usize = 3;

pub struct Layout {
    pub view: View,
    /// Lines and columns of the terminal; `None` where nothing has to be cut.
    pub height: Option<usize>,
    pub width: Option<usize>,
}

/// A table before it is cut to fit.
struct Table {
    headings: &'static [&'static str],
    rows: Vec<Vec<String>>,
    /// How many rows there would be without any limit.
    count: usize,
    when_empty: &'static str,
}

pub fn render(report: &Report, layout: &Layout) -> String {
    let overview = &report.overview;
    let mut text = head(report.health.as_ref(), overview);
    // A quarter of the line for a name leaves room for the figures.
    let name = |text: &str| {
        let text = if text.is_empty() { "-".to_owned() } else { one_line(text) };
        layout.width.map_or_else(|| text.clone(), |width| truncate_str(&text, (width / 4).max(8), "…").into())
    };
    let sees_cluster = overview.total.is_some();
    let tables = [
        (View::Brokers, sees_cluster.then(|| brokers(overview))),
        (View::Topics, Some(topics(overview, name))),
        (View::Clients, sees_cluster.then(|| clients(overview, name))),
        (View::Groups, Some(groups(overview, name))),
    ];
    let tables = tables.into_iter().filter(|(view, _)| layout.view == View::All || layout.view == *view);
    let tables: Vec<Table> = tables.filter_map(|(_, table)| table).collect();
    // Each table takes an empty line and its headings.
    let room = layout.height.map(|height| height.saturating_sub(text.lines().count() + 2 * tables.len()));
    let lengths: Vec<usize> = tables.iter().map(|table| table.rows.len()).collect();
    for (table, rows) in tables.iter().zip(share(room.unwrap_or(usize::MAX), &lengths)) {
        text.push('\n');
        text.push_str(&table.render(rows));
    }
    text
}

/// Divides lines evenly among tables; what a short one does not need goes to the others.
fn share(mut room: usize, lengths: &[usize]) -> Vec<usize> {
    let mut shortest_first: Vec<usize> = (0..lengths.len()).collect();
    shortest_first.sort_by_key(|table| lengths[*table]);
    let mut shares = vec![0; lengths.len()];
    for (done, table) in shortest_first.into_iter().enumerate() {
        shares[table] = lengths[table].min((room / (lengths.len() - done)).max(1));
        room = room.saturating_sub(shares[table]);
    }
    shares
}

impl Table {
    fn render(&self, rows: usize) -> String {
        if self.rows.is_empty() {
            return format!("{}\n", self.when_empty);
        }
        let first = match rows < self.count {
            true => format!("{} ({rows} of {})", self.headings[0], self.count),
            false => self.headings[0].to_owned(),
        };
        let mut table = Rows::new(&[&[first.as_str()], &self.headings[1..]].concat());
        self.rows.iter().take(rows).for_each(|row| table.add(row));
        table.render()
    }
}

fn head(health: Option<&Health>, overview: &Overview) -> String {
    let mut lines = Vec::new();
    match health {
        Some(health) => {
            lines.push(format!("{}; {}", health.clients, health.redundancy));
            let problems = health.problems.iter().map(|problem| format!("Problem: {}", problem.what));
            let warnings = health.warnings.iter().map(|warning| format!("Warning: {}", warning.what));
            lines.extend(problems.chain(warnings).take(PROBLEMS_MAX));
            if let more @ 1.. = (health.problems.len() + health.warnings.len()).saturating_sub(PROBLEMS_MAX) {
                lines.push(format!("and {more} more: `vltava cluster health`"));
            }
        }
        None => {
            lines.push("Health, brokers and clients need the permission Describe on the cluster.".to_owned())
        }
    }
    if let Some(total) = &overview.total {
        lines.push(format!(
            "Written {}/s, {} records/s; read {}/s, {} records/s",
            size_text(Some(total.written_bytes)),
            records(total.written_records),
            size_text(Some(total.read_bytes)),
            records(total.read_records),
        ));
    }
    if !overview.missing_brokers.is_empty() {
        lines.push(format!(
            "Without the figures of brokers that do not answer: {}",
            numbers(&overview.missing_brokers)
        ));
    }
    if overview.is_partial {
        lines.push("More topics, clients or groups are active than brokers keep figures for.".to_owned());
    }
    lines.iter().map(|line| one_line(line) + "\n").collect()
}

fn brokers(overview: &Overview) -> Table {
    let rows = overview.brokers.iter().map(|row| {
        let disk = overview.disks.iter().flatten().find(|disk| disk.broker == row.broker);
        let disk = disk.map_or("-".to_owned(), |disk| match disk.full_in_seconds {
            _ if disk.has_failed => "failed".to_owned(),
            Some(seconds) => format!("{}% used, full in {}", disk.used_percent(), duration_text(seconds)),
            None => format!("{}% used", disk.used_percent()),
        });
        let [written, read, history] = traffic_cells(&row.traffic);
        vec![row.broker.to_string(), written, read, history, disk]
    });
    Table {
        headings: &["broker", "written/s", "read/s", "ten minutes", "disk"],
        rows: rows.collect(),
        count: overview.brokers.len(),
        when_empty: "No broker answers.",
    }
}

fn topics(overview: &Overview, name: impl Fn(&str) -> String) -> Table {
    let rows = overview.topics.iter().map(|row| {
        let [written, read, history] = traffic_cells(&row.traffic);
        vec![name(&row.topic), written, read, records(row.traffic.written_records), history]
    });
    Table {
        headings: &["topic", "written/s", "read/s", "records/s", "ten minutes"],
        rows: rows.collect(),
        count: overview.active_topics,
        when_empty: "No topic was written or read within the last ten seconds.",
    }
}

fn clients(overview: &Overview, name: impl Fn(&str) -> String) -> Table {
    let rows = overview.clients.iter().map(|row| {
        let [written, read, history] = traffic_cells(&row.traffic);
        let client = &row.client;
        vec![
            name(&client.client_id),
            name(user_name(&client.principal)),
            name(&client.host),
            written,
            read,
            history,
        ]
    });
    Table {
        headings: &["client", "user", "host", "written/s", "read/s", "ten minutes"],
        rows: rows.collect(),
        count: overview.active_clients,
        when_empty: "No client has written or read within the last ten seconds.",
    }
}

fn groups(overview: &Overview, name: impl Fn(&str) -> String) -> Table {
    let rows = overview.groups.iter().map(|row| {
        let progress = &row.progress;
        let words = [progress.reason.unwrap_or_default(), &progress.trend_text];
        let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
        vec![
            name(&row.group),
            grouped(progress.lag),
            match progress.is_lag_time_unknown {
                true => "unknown".to_owned(),
                false => duration_text(progress.lag_ms / 1000),
            },
            records(progress.committed_records),
            name_or_dash(words.join(", ")),
            sparkline(&progress.lag_history),
        ]
    });
    Table {
        headings: &["group", "lag", "behind", "records/s", "state", "ten minutes"],
        rows: rows.collect(),
        count: overview.active_groups,
        when_empty: "No group has lag or commits.",
    }
}

fn name_or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}

fn traffic_cells(traffic: &Traffic) -> [String; 3] {
    let both = traffic.written_history.iter().zip(&traffic.read_history);
    let both: Vec<u64> = both.map(|(written, read)| written.saturating_add(*read)).collect();
    [size_text(Some(traffic.written_bytes)), size_text(Some(traffic.read_bytes)), sparkline(&both)]
}

fn records(per_second: f32) -> String {
    match per_second {
        0.0 => "0".to_owned(),
        ..10.0 => format!("{per_second:.1}"),
        _ => grouped(per_second.round() as u64),
    }
}

/// Each bar is the largest of its values; the lowest bar is for nothing at all.
fn sparkline(values: &[u64]) -> String {
    let top = values.iter().copied().max().unwrap_or(0).max(1);
    let peaks =
        values.chunks(values.len().div_ceil(SPARKLINE_WIDTH).max(1)).filter_map(|part| part.iter().max());
    peaks.map(|peak| BARS[(u128::from(*peak) * 7).div_ceil(top.into()) as usize]).collect()
}

#[cfg(test)]
mod tests {
    use vltava_health::overview::{Order, Rates};

    use super::*;

    fn report(topics: usize) -> Report {
        let topic = |number: usize| {
            let traffic = Traffic { written_bytes: 2048 + number as u64, ..Traffic::default() };
            (format!("{}\x1b[2J{number}", "long".repeat(20)), traffic)
        };
        let rates = Rates {
            total: Some(Traffic::default()),
            brokers: (1..=3).map(|id| (id, Traffic::default())).collect(),
            topics: (0..topics).map(topic).collect(),
            missing_brokers: vec![4],
            ..Rates::default()
        };
        Report { health: None, overview: Overview::of(rates, 100, Order::Busiest) }
    }

    #[test]
    fn tables_fit_a_terminal_and_say_what_is_left_out() {
        let text = render(&report(500), &Layout { view: View::All, height: Some(23), width: Some(80) });
        assert_eq!(text.lines().count(), 23, "{text}");
        assert!(text.lines().all(|line| line.chars().count() < 80), "{text}");
        assert!(text.contains("TOPIC (9 OF 500)") && text.contains("do not answer: 4"), "{text}");
        assert!(text.contains("\n3 ") && text.contains("No group has lag"), "{text}");
    }

    #[test]
    fn in_a_pipe_names_are_whole_and_do_not_control_a_terminal() {
        let text = render(&report(1), &Layout { view: View::Topics, height: None, width: None });
        assert!(text.contains(&format!("{}\\u{{1b}}[2J0  2.00KiB", "long".repeat(20))), "{text}");
        assert!(!text.contains('\x1b') && !text.contains("BROKER"), "{text}");
    }

    #[test]
    fn a_sparkline_shows_peaks_and_tells_little_from_nothing() {
        assert_eq!(sparkline(&[0, 1, 500, 1000]), "▁▂▅█");
        let mut values = [0; 120];
        values[61] = u64::MAX;
        assert_eq!(sparkline(&values), "▁▁▁▁▁▁▁▁▁▁█▁▁▁▁▁▁▁▁▁");
        assert_eq!(sparkline(&[]), "");
    }
}
