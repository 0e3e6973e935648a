//! The text of `vltava top`. Pure.

use vltava_health::overview::{Overview, Traffic};
use vltava_health::{Health, duration_text};

use super::controls::{Controls, RowId};
use super::layout::{Row, Table, share, wrap};
use super::{Report, View};
use crate::disk_usage::size_text;
use crate::output::{grouped, numbers};
use crate::text::{one_line, user_name};

/// Problems and warnings above the tables.
const PROBLEMS_MAX: usize = 3;
const SENTENCE_LINES_MAX: usize = 2;

/// Lines and columns of the terminal; `None` where nothing has to be cut.
#[derive(Default)]
pub struct Size {
    pub height: Option<usize>,
    pub width: Option<usize>,
}

#[derive(Default)]
pub struct Frame {
    pub lines: Vec<String>,
    /// The rows that are shown, from the top.
    pub rows: Vec<RowId>,
    pub selected_line: Option<usize>,
}

pub fn render(report: &Report, controls: &Controls, size: &Size) -> Frame {
    let overview = &report.overview;
    let lines = head(report.health.as_ref(), overview, size.width.unwrap_or(usize::MAX));
    let mut frame = Frame { lines, ..Frame::default() };
    let sees_cluster = overview.total.is_some();
    let tables = [
        (View::Brokers, sees_cluster.then(|| brokers(overview))),
        (View::Topics, Some(topics(overview))),
        (View::Clients, sees_cluster.then(|| clients(overview))),
        (View::Groups, Some(groups(overview))),
    ];
    let tables = tables.into_iter().filter(|(view, _)| controls.view == View::All || controls.view == *view);
    let tables: Vec<Table> = tables.filter_map(|(_, table)| table).collect();
    // Each table takes an empty line and its headings.
    let room = size.height.map(|height| height.saturating_sub(frame.lines.len() + 2 * tables.len()));
    let lengths: Vec<usize> = tables.iter().map(|table| table.rows.len()).collect();
    for (table, row_count) in tables.iter().zip(share(room.unwrap_or(usize::MAX), &lengths)) {
        frame.lines.push(String::new());
        let rows = &table.rows[..row_count];
        if let Some(index) = rows.iter().position(|row| Some(&row.id) == controls.selection.as_ref()) {
            frame.selected_line = Some(frame.lines.len() + 1 + index);
        }
        frame.rows.extend(rows.iter().map(|row| row.id.clone()));
        let text = match row_count {
            0 if controls.filter.is_empty() => table.when_empty.to_owned(),
            0 => format!("No active {} matches the filter.", table.headings[0]),
            _ => table.render(row_count, size.width),
        };
        frame.lines.extend(text.lines().map(str::to_owned));
    }
    frame
}

fn head(health: Option<&Health>, overview: &Overview, width: usize) -> Vec<String> {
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
    lines.iter().flat_map(|line| wrap(&one_line(line), width, SENTENCE_LINES_MAX)).collect()
}

fn brokers(overview: &Overview) -> Table {
    let rows = overview.brokers.iter().map(|row| {
        let disk = overview.disks.iter().flatten().find(|disk| disk.broker == row.broker);
        let disk = disk.map_or("-".to_owned(), |disk| match disk.full_in_seconds {
            _ if disk.has_failed => "failed".to_owned(),
            Some(seconds) => format!("{}% used, full in {}", disk.used_percent(), duration_text(seconds)),
            None => format!("{}% used", disk.used_percent()),
        });
        let [written, read] = traffic_cells(&row.traffic);
        let cells = vec![row.broker.to_string(), written, read, disk];
        Row { id: RowId::Broker(row.broker), cells, history: history(&row.traffic) }
    });
    Table {
        headings: &["broker", "written/s", "read/s", "disk"],
        rows: rows.collect(),
        count: overview.brokers.len(),
        when_empty: "No broker answers.",
    }
}

fn topics(overview: &Overview) -> Table {
    let rows = overview.topics.iter().map(|row| {
        let [written, read] = traffic_cells(&row.traffic);
        let cells = vec![name(&row.topic), written, read, records(row.traffic.written_records)];
        Row { id: RowId::Topic(row.topic.clone()), cells, history: history(&row.traffic) }
    });
    Table {
        headings: &["topic", "written/s", "read/s", "records/s"],
        rows: rows.collect(),
        count: overview.active_topics,
        when_empty: "No topic was written or read within the last ten seconds.",
    }
}

fn clients(overview: &Overview) -> Table {
    let rows = overview.clients.iter().map(|row| {
        let [written, read] = traffic_cells(&row.traffic);
        let client = &row.client;
        let cells = vec![
            name(&client.client_id),
            name(user_name(&client.principal)),
            name(&client.host),
            written,
            read,
        ];
        Row { id: RowId::Client(client.clone()), cells, history: history(&row.traffic) }
    });
    Table {
        headings: &["client", "user", "host", "written/s", "read/s"],
        rows: rows.collect(),
        count: overview.active_clients,
        when_empty: "No client has written or read within the last ten seconds.",
    }
}

fn groups(overview: &Overview) -> Table {
    let rows = overview.groups.iter().map(|row| {
        let progress = &row.progress;
        let words = [progress.reason.unwrap_or_default(), &progress.trend_text];
        let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
        let cells = vec![
            name(&row.group),
            grouped(progress.lag),
            match progress.is_lag_time_unknown {
                true => "unknown".to_owned(),
                false => duration_text(progress.lag_ms / 1000),
            },
            records(progress.committed_records),
            name(&words.join(", ")),
        ];
        Row { id: RowId::Group(row.group.clone()), cells, history: progress.lag_history.clone() }
    });
    Table {
        headings: &["group", "lag", "behind", "records/s", "state"],
        rows: rows.collect(),
        count: overview.active_groups,
        when_empty: "No group has lag or commits.",
    }
}

fn name(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { one_line(text) }
}

fn traffic_cells(traffic: &Traffic) -> [String; 2] {
    [size_text(Some(traffic.written_bytes)), size_text(Some(traffic.read_bytes))]
}

fn history(traffic: &Traffic) -> Vec<u64> {
    let both = traffic.written_history.iter().zip(&traffic.read_history);
    both.map(|(written, read)| written.saturating_add(*read)).collect()
}

fn records(per_second: f32) -> String {
    match per_second {
        0.0 => "0".to_owned(),
        ..10.0 => format!("{per_second:.1}"),
        _ => grouped(per_second.round() as u64),
    }
}

#[cfg(test)]
mod tests {
    use vltava_health::overview::{Client, ClientRow, GroupRow, Order, Rates};
    use vltava_proto::v1::GroupRates;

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
        Report { health: None, details: None, overview: Overview::of(rates, 100, Order::Busiest) }
    }

    #[test]
    fn tables_fit_a_terminal_and_say_what_is_left_out() {
        let text = on_terminal(&report(500));
        assert_eq!(text.lines().count(), 23, "{text}");
        assert!(text.lines().all(|line| line.chars().count() < 80), "{text}");
        assert!(text.contains("TOPIC (9 OF 500)") && text.contains("do not answer: 4"), "{text}");
        assert!(text.contains("\n3 ") && text.contains("No group has lag"), "{text}");
    }

    #[test]
    fn in_a_pipe_names_are_whole_and_do_not_control_a_terminal() {
        let controls = Controls { view: View::Topics, ..Controls::default() };
        let text = render(&report(1), &controls, &Size::default()).lines.join("\n");
        assert!(text.contains(&format!("{}\\u{{1b}}[2J0  2.00KiB", "long".repeat(20))), "{text}");
        assert!(!text.contains('\x1b') && !text.contains("BROKER"), "{text}");
    }

    fn on_terminal(report: &Report) -> String {
        render(report, &Controls::default(), &Size { height: Some(23), width: Some(80) }).lines.join("\n")
    }

    #[test]
    fn long_names_leave_room_for_the_newest_bar() {
        let mut report = report(0);
        let long = "x".repeat(60);
        let mut traffic =
            Traffic { written_history: vec![0; 120], read_history: vec![0; 120], ..Traffic::default() };
        traffic.written_history[119] = 1000;
        let client = Client { principal: long.clone(), client_id: long.clone(), host: long };
        report.overview.clients.push(ClientRow { client, traffic });
        let text = on_terminal(&report);
        assert!(text.lines().all(|line| line.chars().count() < 80) && text.contains("▁█\n"), "{text}");
    }

    #[test]
    fn an_unknown_lag_time_is_not_shown_as_zero() {
        let mut report = report(0);
        let rates = GroupRates { lag: 7, is_lag_time_unknown: true, ..GroupRates::default() };
        report.overview.groups.push(GroupRow { group: "billing".into(), progress: (&rates).into() });
        let text = on_terminal(&report);
        assert!(text.contains("billing  7    unknown"), "{text}");
    }
}
