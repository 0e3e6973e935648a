//! The findings of `mirror check`. Those with the same remedy are listed together.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::Serialize;
use vltava_kafka_client::Error;

#[derive(Serialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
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
    pub check: &'static str,
    pub details: Vec<String>,
    pub remedy: &'static str,
}

#[derive(Serialize, Default)]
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
        let (check, remedy) = match error {
            _ if error.code().is_some_and(crate::is_denial) => (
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
}
