//! The operator's requests. Java's admin client sends them, so that Kafka and Vltava get the same ones.
//!
//! | command | result |
//! |---|---|
//! | `create-topic TOPIC REPLICAS...`, `delete-topic TOPIC`, `add-partition TOPIC COUNT REPLICAS` | |
//! | `configure TYPE NAME CONFIG[=VALUE]...`, where the name `*` is the cluster's default | |
//! | `reassign TOPIC:PARTITION:REPLICAS...`, `delete-records TOPIC:PARTITION:OFFSET...`, `elect` | |
//! | `write TOPIC:PARTITION:KEY:VALUE...`, with a new idempotent producer | |
//! | `brokers` | `row ID` |
//! | `partitions` | `row TOPIC PARTITION LEADER REPLICAS ISR` |
//! | `log-starts TOPIC`, `log-ends TOPIC`, `group-offsets GROUP` | `row PARTITION OFFSET` |
//! | `producers TOPIC` | `row PARTITION PRODUCER_ID` |
//! | `scan TOPIC`, with a new `read_committed` consumer | `record PARTITION OFFSET VALUE` |
//! | `certificate HOST PORT` | `row CERTIFICATE` |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::Offset;

use super::ledger::StoredRecord;
use super::report::Report;
use crate::Fallible;
use crate::clients::{CallError, DriverEvent, Session};

const RETRY_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_BACKOFF: Duration = Duration::from_millis(300);

/// An offset for each partition of a topic.
pub type Offsets = BTreeMap<usize, Offset>;

pub struct PartitionState {
    pub topic: String,
    pub index: usize,
    pub leader: Option<u32>,
    pub replicas: Vec<u32>,
    pub isr: Vec<u32>,
}

impl PartitionState {
    fn parse(row: &[String]) -> Option<Self> {
        let nodes = |ids: &str| ids.split(',').filter_map(|id| id.parse().ok()).collect();
        let [topic, index, leader, replicas, isr] = row else { return None };
        Some(Self {
            topic: topic.clone(),
            index: index.parse().ok()?,
            leader: leader.parse().ok(),
            replicas: nodes(replicas),
            isr: nodes(isr),
        })
    }

    pub fn is_in_sync(&self) -> bool {
        self.leader.is_some() && self.isr.len() == self.replicas.len()
    }

    pub fn has_preferred_leader(&self) -> bool {
        self.leader == self.replicas.first().copied()
    }
}

pub fn format_replicas(replicas: &[u32]) -> String {
    replicas.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}

pub struct Admin {
    session: Session,
    report: Arc<Report>,
}

impl Admin {
    pub async fn connect(java_port: u16, properties: &str, report: Arc<Report>) -> Fallible<Self> {
        let mut admin = Self { session: Session::connect(java_port).await?, report };
        admin.call(&format!("administer - {properties}")).await?;
        Ok(admin)
    }

    /// Repeats the request after a retriable error, as an operator would. The admin client is not under test.
    pub async fn call(&mut self, command: &str) -> Fallible<Vec<DriverEvent>> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let mut events = Vec::new();
            match self.session.call(command, &mut events).await {
                Ok(()) => return Ok(events),
                Err(CallError::Retriable(reason)) if Instant::now() < deadline => {
                    self.report.note(&format!("the operator retries {reason}"));
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Err(error) => return Err(format!("the operator's request failed: {error}").into()),
            }
        }
    }

    pub async fn rows(&mut self, command: &str) -> Fallible<Vec<Vec<String>>> {
        let events = self.call(command).await?.into_iter();
        Ok(events
            .filter_map(|event| if let DriverEvent::Row(row) = event { Some(row) } else { None })
            .collect())
    }

    pub async fn partitions(&mut self) -> Fallible<Vec<PartitionState>> {
        let rows = self.rows("partitions").await?;
        let parse = |row: &Vec<String>| PartitionState::parse(row).ok_or(format!("not a partition: {row:?}"));
        let mut partitions = rows.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        // Seeded choices must not depend on the order of the response.
        partitions.sort_by(|a, b| a.topic.cmp(&b.topic).then(a.index.cmp(&b.index)));
        Ok(partitions)
    }

    pub async fn offsets(&mut self, command: &str) -> Fallible<Offsets> {
        let rows = self.rows(command).await?;
        rows.iter().map(|row| Ok((row[0].parse()?, Offset::new(row[1].parse()?)))).collect()
    }

    pub async fn scan(&mut self, topic: &str) -> Fallible<Vec<StoredRecord>> {
        Ok(self.call(&format!("scan {topic}")).await?.iter().filter_map(StoredRecord::from_event).collect())
    }
}
