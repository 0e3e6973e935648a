//! The parts of `vltava --output json` that deployments read.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;

#[derive(Deserialize)]
pub struct HealthReport {
    pub problems: Vec<Problem>,
}

#[derive(Deserialize, Default)]
pub struct StopReport {
    pub obstacles: Vec<Problem>,
    pub pauses: Vec<Problem>,
}

#[derive(Deserialize)]
pub struct Problem {
    pub what: String,
    pub remedy: String,
    /// Whether waiting can remove an obstacle.
    pub passes: Option<bool>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} -> {}", self.what, self.remedy)
    }
}

#[derive(Deserialize)]
pub struct BrokerList {
    pub brokers: Vec<Broker>,
}

impl BrokerList {
    pub fn find(&self, id: u32) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }
}

#[derive(Deserialize)]
pub struct Broker {
    pub id: u32,
    pub state: String,
    pub endpoints: Vec<String>,
    pub replicas: Option<u64>,
    pub in_sync: Option<u64>,
    pub log_dirs: Option<Vec<LogDirectory>>,
}

impl Broker {
    pub fn is_active(&self) -> bool {
        self.state == "active"
    }

    /// Only the broker itself can describe its directories.
    pub fn is_reachable(&self) -> bool {
        self.log_dirs.is_some()
    }

    pub fn failed_directories(&self) -> Vec<&str> {
        self.log_dirs.iter().flatten().filter(|dir| dir.failed).map(|dir| dir.path.as_str()).collect()
    }
}

#[derive(Deserialize)]
pub struct LogDirectory {
    pub path: String,
    pub failed: bool,
}

#[derive(Deserialize)]
pub struct BrokerDescription {
    pub log_dirs: Option<Vec<LogDirectory>>,
    pub partitions: Vec<HostedReplica>,
}

#[derive(Deserialize)]
pub struct HostedReplica {
    pub directory: Option<String>,
}

#[derive(Deserialize)]
pub struct ClusterReport {
    features: BTreeMap<String, u32>,
}

impl ClusterReport {
    pub fn feature_level(&self) -> Option<u32> {
        self.features.get("metadata.version").copied()
    }
}

#[derive(Deserialize)]
pub struct QuorumReport {
    pub voters: Vec<Controller>,
    pub observers: Vec<Controller>,
}

#[derive(Deserialize, Default)]
pub struct Controller {
    pub id: u32,
    pub directory_id: String,
    /// Why it does not answer.
    pub silence: Option<String>,
    /// The directory of another controller that answers at its address.
    pub answering_directory_id: Option<String>,
}
