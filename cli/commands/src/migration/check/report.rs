//! Prints the findings of `mirror check`.

use vltava_migration::check::{Finding, Report, Severity};

use crate::disk_usage::size_text;
use crate::output::{Rows, counted};
use crate::text::one_line;

const DETAILS_SHOWN: usize = 10;

pub fn render(report: &Report) -> String {
    let mut sections = Vec::new();
    if let Some(id) = &report.cluster_id {
        sections.push(format!(
            "Source cluster {} has {}.\n",
            one_line(id),
            counted(report.brokers.len() as u64, "broker")
        ));
    }
    if !report.topics.is_empty() {
        let mut rows = Rows::new(&["topic", "partitions", "replicas", "size"]);
        for (name, topic) in &report.topics {
            rows.add([
                name.clone(),
                topic.partitions.to_string(),
                topic.replication_factor.to_string(),
                size_text(topic.size_bytes),
            ]);
        }
        sections.push(rows.render());
    }
    if let Some(groups) = &report.groups {
        sections
            .push(format!("Found {} with offsets in these topics.\n", counted(groups.len() as u64, "group")));
    }
    sections.extend(report.findings.iter().map(render_finding));
    if report.blockers() == 0 {
        sections.push("No blockers were found.\n".to_owned());
    }
    sections.join("\n")
}

fn render_finding(finding: &Finding) -> String {
    let severity = match finding.severity {
        Severity::Blocker => "BLOCKER",
        Severity::Warning => "WARNING",
        Severity::Note => "NOTE",
    };
    let mut text = format!("{severity}: {}\n", finding.check.replace('_', " "));
    for detail in finding.details.iter().take(DETAILS_SHOWN) {
        text += &format!("  - {}\n", one_line(detail));
    }
    if finding.details.len() > DETAILS_SHOWN {
        text +=
            &format!("  - and {} more, which --output json lists\n", finding.details.len() - DETAILS_SHOWN);
    }
    text + &format!("  {}\n", finding.remedy)
}
