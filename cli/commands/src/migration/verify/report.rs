//! The result of `mirror verify`. It never quotes a key or a value.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::exit::{CliError, CliResult};
use crate::output::{Rows, counted, grouped};
use crate::text::one_line;

#[derive(Serialize, Default)]
pub struct Findings {
    /// The identical records; for a group, its identical committed offsets.
    #[serde(rename = "identical")]
    pub records: u64,
    pub differences: Vec<String>,
    pub not_compared: Vec<String>,
}

impl Findings {
    pub fn merge(&mut self, other: Self) {
        self.records += other.records;
        self.differences.extend(other.differences);
        self.not_compared.extend(other.not_compared);
    }

    fn result(&self) -> &'static str {
        match (self.differences.is_empty(), self.not_compared.is_empty()) {
            (false, _) => "different",
            (true, false) => "incomplete",
            (true, true) => "equal",
        }
    }
}

#[derive(Serialize, Default)]
pub struct Report {
    pub topics: BTreeMap<String, Findings>,
    pub groups: BTreeMap<String, Findings>,
    pub notes: Vec<String>,
}

impl Report {
    pub fn topic(&mut self, name: &str) -> &mut Findings {
        self.topics.entry(name.to_owned()).or_default()
    }

    fn findings(&self) -> impl Iterator<Item = &Findings> {
        self.topics.values().chain(self.groups.values())
    }

    pub fn result(&self) -> CliResult {
        let differences: usize = self.findings().map(|findings| findings.differences.len()).sum();
        if differences > 0 {
            let count = counted(differences as u64, "difference");
            return Err(CliError::failed(format!(
                "found {count}: see `vltava mirror status` for the cause. To copy a following topic again, \
                 delete it here and run `vltava mirror resync --topic`"
            )));
        }
        if self.findings().any(|findings| !findings.not_compared.is_empty()) {
            return Err(CliError::failed(
                "the comparison is incomplete: fix the causes listed above and repeat it; --wait allows more time for records that are not copied yet",
            ));
        }
        Ok(())
    }

    pub fn render(&self) -> String {
        let mut sections = Vec::new();
        for (headings, items) in [
            (["topic", "identical records", "result"], &self.topics),
            (["group", "identical offsets", "result"], &self.groups),
        ] {
            let mut rows = Rows::new(&headings);
            for (name, findings) in items {
                rows.add([name.clone(), grouped(findings.records), findings.result().to_owned()]);
            }
            if !items.is_empty() {
                sections.push(rows.render());
            }
        }
        let mut details = String::new();
        for findings in self.findings() {
            details
                .extend(findings.differences.iter().map(|text| format!("Different: {}\n", one_line(text))));
            details.extend(
                findings.not_compared.iter().map(|text| format!("Not compared: {}\n", one_line(text))),
            );
        }
        details.extend(self.notes.iter().map(|text| format!("Note: {}\n", one_line(text))));
        if self.result().is_ok() {
            details += "The mirror matches the source.\n";
        }
        sections.push(details);
        sections.join("\n")
    }
}
