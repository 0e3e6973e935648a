//! Merges the brokers' reports about mirrors into problems with remedies.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::text::one_line;
use vltava_proto::v1::{MirrorProblem, MirrorProblemKind as Kind};

use crate::shell::CommandLine;
use crate::{Problem, some_of};

pub(crate) const STOPPED: &str = "mirror-stopped";

#[derive(Default)]
pub struct MirrorFindings {
    pub problems: Vec<Problem>,
    pub warnings: Vec<Problem>,
}

impl MirrorFindings {
    pub fn of<'a>(reports: impl IntoIterator<Item = &'a MirrorProblem>) -> Self {
        let mut merged: BTreeMap<_, Vec<&MirrorProblem>> = BTreeMap::new();
        for report in reports {
            // One outage has many wordings, since they name addresses and partitions.
            let cause = if report.kind() == Kind::Stalled { "" } else { &report.cause };
            merged.entry((&report.mirror, report.kind, cause)).or_default().push(report);
        }
        let mut findings = Self::default();
        for reports in merged.values() {
            let first = reports[0];
            let subjects =
                Vec::from_iter(reports.iter().filter_map(|it| subject(it)).collect::<BTreeSet<_>>());
            let subjects =
                if subjects.is_empty() { String::new() } else { format!(", {}", some_of(&subjects)) };
            let problem =
                with_remedy(first, one_line(&format!("mirror {}{subjects}: {}", first.mirror, first.cause)));
            match first.kind() {
                Kind::Warning => findings.warnings.push(problem),
                _ => findings.problems.push(problem),
            }
        }
        findings
    }
}

fn subject(report: &MirrorProblem) -> Option<String> {
    match (report.topic.as_str(), report.group_id.as_str()) {
        ("", "") => None,
        ("", group) => Some(format!("group {group}")),
        (topic, _) => Some(format!("topic {topic}")),
    }
}

fn with_remedy(report: &MirrorProblem, what: String) -> Problem {
    let [status, resume, resync, alter, delete] =
        ["mirror status", "mirror resume", "mirror resync", "mirror alter", "mirror delete"]
            .map(|command| CommandLine::new(command).operand(&report.mirror));
    let (kind, remedy) = match report.kind() {
        Kind::Stalled => (
            "mirror-stalled",
            "check the source, and its properties file on each broker; the mirror retries".to_owned(),
        ),
        // The cause comes first: a copy of lost records can't be resumed, and must be saved before it is replaced.
        Kind::Failed => {
            let resync = CommandLine::new("mirror resync").operand(&report.mirror).option("--topic", &report.topic);
            let remedy = format!("take the steps that the cause names. If it names none, repair the source and run `{resume}`, or copy again with `{resync}`");
            ("mirror-failed", remedy)
        }
        Kind::NotCopied => (
            "mirror-not-copied",
            format!("fix the cause, or exclude it with `{alter} --exclude`, repeating any earlier exclusions"),
        ),
        Kind::MissedOffsets => (
            "mirror-missed-offsets",
            format!("raise the source's retention, and acknowledge the gap with `{resume}`"),
        ),
        Kind::LateWrites => (
            "mirror-late-writes",
            format!(
                "if the source is still the primary after a failover, run `{resync} --undo-failover` here; otherwise stop \
                 the source's producers and save these records, and then resync the source or run `{delete}`"
            ),
        ),
        Kind::Stopped => {
            (STOPPED, "wait for the cutover, or repeat its command if it was interrupted; `reverse --abort` undoes a reversal".to_owned())
        }
        Kind::Warning | Kind::Unspecified => ("mirror", format!("see `{status}`")),
    };
    Problem { refuses_requests: kind == STOPPED, ..Problem::new(kind, what, remedy) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(kind: Kind, topic: &str, cause: &str) -> MirrorProblem {
        let mirror = "east".to_owned();
        MirrorProblem {
            mirror,
            kind: kind.into(),
            topic: topic.into(),
            group_id: String::new(),
            cause: cause.into(),
        }
    }

    #[test]
    fn the_reports_of_all_brokers_are_merged() {
        let findings = MirrorFindings::of(&[
            report(Kind::Stalled, "a", "k1 is down"),
            report(Kind::Stalled, "b", "k2 is down"),
            report(Kind::Failed, "c", "truncated"),
            report(Kind::Failed, "c", "truncated"),
            report(Kind::Warning, "d", "\u{1b}[2J"),
        ]);
        let texts: Vec<_> = findings.problems.iter().map(|problem| problem.what.as_str()).collect();
        assert_eq!(texts, ["mirror east, topic a, topic b: k1 is down", "mirror east, topic c: truncated"]);
        assert!(!findings.warnings[0].what.contains('\u{1b}'));
    }
}
