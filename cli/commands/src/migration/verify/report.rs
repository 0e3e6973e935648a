//! Prints the result of `mirror verify`.

use vltava_migration::verify::{Mismatch, Report};

use crate::output::{Rows, grouped};
use crate::text::one_line;

const WARNINGS_SHOWN: usize = 10;

pub fn render(report: &Report, is_strict: bool) -> String {
    let mut sections = Vec::new();
    for (subject, unit, section) in [
        ("topic", "identical records", &report.topics),
        ("group", "identical offsets", &report.groups),
        ("queue", "identical partitions", &report.queues),
        ("schedule", "identical partitions", &report.schedules),
        ("configs of group", "identical configs", &report.group_configs),
        ("cluster", "identical entries", &report.cluster),
    ] {
        let mut rows = Rows::new(&[subject, unit, "result"]);
        for (name, findings) in &section.0 {
            rows.add([name.clone(), grouped(findings.identical), findings.result().to_owned()]);
        }
        if !section.0.is_empty() {
            sections.push(rows.render());
        }
    }
    let mut details = String::new();
    for findings in report.findings() {
        details.extend(lines("Different", &findings.differences));
        details.extend(lines("Not compared", &findings.not_compared));
        details.extend(lines("Warning", &findings.warnings).take(WARNINGS_SHOWN));
        if findings.warnings.len() > WARNINGS_SHOWN {
            let more = findings.warnings.len() - WARNINGS_SHOWN;
            details += &format!("Warning: and {more} more, which --output json lists\n");
        }
    }
    if report.findings().any(|findings| !findings.not_compared.is_empty()) {
        details += "What was not compared may still be identical. Fix the cause, and repeat the command.\n";
    }
    details.extend(lines("Note", &report.notes));
    details += match report.result(true) {
        Ok(()) => "The mirror matches the source.\n",
        Err(Mismatch::Warnings(_)) if !is_strict => {
            "The mirror matches the source, except for the warnings. With --strict, they fail the command.\n"
        }
        Err(_) => "",
    };
    sections.push(details);
    sections.join("\n")
}

fn lines(label: &str, texts: &[String]) -> impl Iterator<Item = String> {
    texts.iter().map(move |text| format!("{label}: {}\n", one_line(text)))
}
