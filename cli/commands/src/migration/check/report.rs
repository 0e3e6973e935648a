//! The findings of `mirror check`. Those with the same remedy are listed together.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::Serialize;
use vltava_kafka_client::Error;
use vltava_model::ErrorCode;

use crate::disk_usage::size_text;
use crate::output::{Rows, counted};
use crate::text::one_line;

const DETAILS_SHOWN: usize = 10;

#[derive(Serialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Blocker,
    Warning,
    Note,
}

#[derive(Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// A stable name for scripts.
    check: &'static str,
    details: Vec<String>,
    remedy: &'static str,
}

#[derive(Serialize)]
pub struct TopicSummary {
    pub partitions: usize,
    pub replication_factor: usize,
    /// Of one replica, without the source's remote tier.
    pub size_bytes: Option<u64>,
    /// The configs with which the target validates the topic's creation.
    #[serde(skip)]
    pub configs: BTreeMap<String, String>,
}

#[derive(Serialize, Default)]
pub struct Report {
    pub cluster_id: Option<String>,
    pub brokers: BTreeMap<i32, String>,
    pub topics: BTreeMap<String, TopicSummary>,
    pub groups: Option<Vec<String>>,
    pub findings: Vec<Finding>,
}

impl Report {
    pub fn add(
        &mut self,
        severity: Severity,
        check: &'static str,
        detail: impl Display,
        remedy: &'static str,
    ) {
        let detail = detail.to_string();
        match self
            .findings
            .iter_mut()
            .find(|it| it.severity == severity && it.check == check && it.remedy == remedy)
        {
            Some(finding) => finding.details.push(detail),
            None => self.findings.push(Finding { severity, check, details: vec![detail], remedy }),
        }
    }

    /// A request that a mirror depends on has failed.
    pub fn add_error(&mut self, error: &Error) {
        let is_denied = matches!(
            error.code(),
            Some(
                ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::ClusterAuthorizationFailed
            )
        );
        let (check, remedy) = match error {
            _ if is_denied => (
                "permissions",
                "Grant Read and DescribeConfigs on the topics, Describe on the groups and the cluster, and DescribeConfigs on share groups.",
            ),
            Error::Authentication { .. } | Error::Properties(_) => {
                ("authentication", "Correct the security properties in the file.")
            }
            Error::Unsupported { .. } => {
                ("version", "Upgrade the source to Kafka 2.0 or later, or use MirrorMaker.")
            }
            Error::Refused { .. } => {
                ("availability", "Run the check again when every partition has a leader.")
            }
            _ => (
                "connection",
                "Check bootstrap.servers and the security properties. Every Vltava broker must reach every advertised address.",
            ),
        };
        self.add(Severity::Blocker, check, error, remedy);
    }

    /// The value, or `None` after recording the error as a blocker.
    pub fn require<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        result.inspect_err(|error| self.add_error(error)).ok()
    }

    pub fn sort(&mut self) {
        self.findings.sort_by_key(|finding| finding.severity);
        for finding in &mut self.findings {
            finding.details.sort();
            finding.details.dedup();
        }
    }

    pub fn blockers(&self) -> usize {
        self.findings.iter().filter(|finding| finding.severity == Severity::Blocker).count()
    }

    pub fn render(&self) -> String {
        let mut sections = Vec::new();
        if let Some(id) = &self.cluster_id {
            sections.push(format!(
                "Source cluster {} has {}.\n",
                one_line(id),
                counted(self.brokers.len() as u64, "broker")
            ));
        }
        if !self.topics.is_empty() {
            let mut rows = Rows::new(&["topic", "partitions", "replicas", "size"]);
            for (name, topic) in &self.topics {
                rows.add([
                    name.clone(),
                    topic.partitions.to_string(),
                    topic.replication_factor.to_string(),
                    size_text(topic.size_bytes),
                ]);
            }
            sections.push(rows.render());
        }
        if let Some(groups) = &self.groups {
            sections.push(format!(
                "Found {} with offsets in these topics.\n",
                counted(groups.len() as u64, "group")
            ));
        }
        sections.extend(self.findings.iter().map(Finding::render));
        if self.blockers() == 0 {
            sections.push("No blockers were found.\n".to_owned());
        }
        sections.join("\n")
    }
}

impl Finding {
    fn render(&self) -> String {
        let severity = match self.severity {
            Severity::Blocker => "BLOCKER",
            Severity::Warning => "WARNING",
            Severity::Note => "NOTE",
        };
        let mut text = format!("{severity}: {}\n", self.check.replace('_', " "));
        for detail in self.details.iter().take(DETAILS_SHOWN) {
            text += &format!("  - {}\n", one_line(detail));
        }
        if self.details.len() > DETAILS_SHOWN {
            text +=
                &format!("  - and {} more, which --output json lists\n", self.details.len() - DETAILS_SHOWN);
        }
        text + &format!("  {}\n", self.remedy)
    }
}
