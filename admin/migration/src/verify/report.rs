//! The result of a comparison, and which findings fail it. It never quotes a key or a value.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::counted;

#[derive(Serialize, Default, Debug)]
pub struct Findings {
    /// How many records, offsets or other items match.
    pub identical: u64,
    pub differences: Vec<String>,
    pub not_compared: Vec<String>,
    /// These fail only a strict comparison.
    pub warnings: Vec<String>,
}

impl Findings {
    /// A missing permission is only a warning, so that a user with just the mirror's permissions can verify it.
    pub fn unreadable(subject: &str, reason: &str, is_denied: bool) -> Self {
        let findings = Self { not_compared: vec![format!("{subject}: {reason}")], ..Self::default() };
        if is_denied { findings.into_warnings() } else { findings }
    }

    #[must_use]
    pub fn into_warnings(mut self) -> Self {
        self.warnings.append(&mut self.differences);
        self.warnings.extend(self.not_compared.drain(..).map(|text| format!("could not compare {text}")));
        self
    }

    pub fn merge(&mut self, other: Self) {
        self.identical += other.identical;
        self.differences.extend(other.differences);
        self.not_compared.extend(other.not_compared);
        self.warnings.extend(other.warnings);
    }

    pub fn has_failed(&self) -> bool {
        !(self.differences.is_empty() && self.not_compared.is_empty())
    }

    pub fn result(&self) -> &'static str {
        if !self.differences.is_empty() {
            "different"
        } else if !self.not_compared.is_empty() {
            "incomplete"
        } else if !self.warnings.is_empty() {
            "warning"
        } else {
            "equal"
        }
    }
}

/// Findings by the name of their topic or group. `*` stands for all.
#[derive(Serialize, Default, Debug)]
pub struct Section(pub BTreeMap<String, Findings>);

impl Section {
    pub fn entry(&mut self, name: &str) -> &mut Findings {
        self.0.entry(name.to_owned()).or_default()
    }

    /// Adds no entry if there was nothing to compare.
    pub fn add(&mut self, name: &str, findings: Findings) {
        if findings.identical > 0 || findings.has_failed() || !findings.warnings.is_empty() {
            self.entry(name).merge(findings);
        }
    }

    pub fn merge(&mut self, other: Self) {
        for (name, findings) in other.0 {
            self.add(&name, findings);
        }
    }
}

#[derive(Serialize, Default, Debug)]
pub struct Report {
    pub topics: Section,
    pub groups: Section,
    pub queues: Section,
    pub schedules: Section,
    pub group_configs: Section,
    /// Has the entries `acls`, `passwords` and `schemas`.
    pub cluster: Section,
    pub notes: Vec<String>,
}

#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub enum Mismatch {
    #[error(
        "found {}: see `vltava mirror status` for the cause. To copy a following topic again, delete it here and run \
         `vltava mirror resync --topic`",
        counted(*.0, "difference")
    )]
    Topics(u64),
    #[error("found {}: see `vltava mirror status` for the cause", counted(*.0, "difference"))]
    States(u64),
    #[error(
        "the comparison is incomplete: fix the causes listed above and repeat it; --wait allows more time for records \
         and progress that are not copied yet"
    )]
    Incomplete,
    #[error("found {}, and --strict allows none", counted(*.0, "warning"))]
    Warnings(u64),
}

impl Report {
    pub fn findings(&self) -> impl Iterator<Item = &Findings> {
        let Self { topics, groups, queues, schedules, group_configs, cluster, notes: _ } = self;
        [topics, groups, queues, schedules, group_configs, cluster].into_iter().flat_map(|it| it.0.values())
    }

    pub fn result(&self, is_strict: bool) -> Result<(), Mismatch> {
        let differences = self.findings().map(|findings| findings.differences.len() as u64).sum();
        let warnings = self.findings().map(|findings| findings.warnings.len() as u64).sum();
        if self.topics.0.values().any(|findings| !findings.differences.is_empty()) {
            Err(Mismatch::Topics(differences))
        } else if differences > 0 {
            Err(Mismatch::States(differences))
        } else if self.findings().any(Findings::has_failed) {
            Err(Mismatch::Incomplete)
        } else if is_strict && warnings > 0 {
            Err(Mismatch::Warnings(warnings))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_permission_fails_only_a_strict_comparison() {
        let mut report = Report::default();
        assert_eq!(report.result(true), Ok(()));
        report.queues.add("a", Findings::unreadable("a", "denied", true));
        assert_eq!([report.result(false), report.result(true)], [Ok(()), Err(Mismatch::Warnings(1))]);
        report.queues.add("b", Findings::unreadable("b", "timeout", false));
        assert_eq!(report.result(false), Err(Mismatch::Incomplete));
        report.schedules.entry("c").differences.push(String::new());
        assert_eq!(report.result(false), Err(Mismatch::States(1)));
        report.topics.entry("d").differences.push(String::new());
        assert_eq!(report.result(false), Err(Mismatch::Topics(2)));
    }
}
