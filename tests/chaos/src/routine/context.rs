//! What the applications and the operator share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use super::admin::Offsets;
use super::certificates::Certificates;
use super::ledger::{Ledger, StoredRecord};
use super::report::Report;
use super::topics::Topic;
use crate::clients::Library;
use crate::cluster::Servers;

pub struct Context {
    pub seed: u64,
    pub report: Arc<Report>,
    pub certificates: Certificates,
    servers: Servers,
    /// The number of the current checkpoint. Raising it wakes the quiet applications.
    pub checkpoint: watch::Sender<u64>,
    /// For each group, the offsets that the operator has seen committed.
    pub committed: watch::Sender<BTreeMap<String, Offsets>>,
    ledgers: BTreeMap<Topic, Mutex<Ledger>>,
}

impl Context {
    pub fn new(seed: u64, report: Arc<Report>, certificates: Certificates, servers: Servers) -> Self {
        Self {
            seed,
            report,
            certificates,
            servers,
            checkpoint: watch::Sender::default(),
            committed: watch::Sender::default(),
            ledgers: Topic::ALL.into_iter().map(|topic| (topic, Mutex::default())).collect(),
        }
    }

    pub fn ledger(&self, topic: Topic) -> MutexGuard<'_, Ledger> {
        self.ledgers[&topic].lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn receive(&self, topic: Topic, reader: &str, record: &StoredRecord) {
        if let Err(violation) = self.ledger(topic).receive(reader, record) {
            self.report.violation(&format!("{}: {violation}", topic.name()));
        }
    }

    /// The properties with which a library reaches the cluster.
    pub fn connection(&self, library: Library) -> String {
        let servers = if library.is_grpc() { &self.servers.grpc } else { &self.servers.kafka };
        format!("bootstrap.servers={servers} {}", self.certificates.properties(library.is_java()))
    }
}
