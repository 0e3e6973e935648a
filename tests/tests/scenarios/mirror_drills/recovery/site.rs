//! One cluster of the drill, with its tiered store and the topics in which commands have saved records.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;
use tempfile::TempDir;
use vltava_tests::cli::CommandOutput;
use vltava_tests::fixtures::{schema_tools, share_groups, tiered_storage};
use vltava_tests::{Cluster, ClusterOptions};

use super::application::TOPICS;
use crate::mirror_drills::ledger::Ledger;

/// A restored topic, a surplus topic, or a replaced topic that was undeleted.
pub struct SideCopy {
    pub name: String,
    pub original: &'static str,
    /// The copy must have the entries of the original topic.
    pub ledger: Ledger,
}

/// Decoded records by topic, in the format of `consume`.
pub type Records = BTreeMap<String, Vec<Value>>;

pub struct Site {
    pub name: &'static str,
    pub cluster: Cluster,
    pub store: TempDir,
    pub side_copies: Vec<SideCopy>,
    copies_named: u32,
}

impl Site {
    /// Other sites with the same `sources` can mirror it by its name.
    pub fn start(name: &'static str, sources: &Path) -> Self {
        let (store, tiers) = tiered_storage::directory();
        let extra = format!(
            "{}{tiers}\ngroup.initial.rebalance.delay.ms = 0\nmirror.sources.dir = {sources:?}",
            share_groups::CONFIG
        );
        let cluster = Cluster::with(ClusterOptions { extra, ..schema_tools::single_options() });
        let source = format!("bootstrap.servers=127.0.0.1:{}\n", cluster.node(1).kafka[0]);
        std::fs::write(sources.join(format!("{name}.properties")), source).expect("the file is written");
        Self { name, cluster, store, side_copies: Vec::new(), copies_named: 0 }
    }

    /// Prints the command and its output, so that a failure shows what the operator was told.
    pub fn run(&self, line: &str) -> CommandOutput {
        let output = self.run_quietly(line);
        let text = Vec::from_iter(output.out.split_whitespace().chain(output.err.split_whitespace()));
        eprintln!("  {}: {line}\n    {}", self.name, text.join(" "));
        output
    }

    pub fn run_quietly(&self, line: &str) -> CommandOutput {
        self.cluster.cli(&Vec::from_iter(line.split_whitespace()))
    }

    #[track_caller]
    pub fn report(&self, line: &str) -> Value {
        self.run(&format!("{line} --output json")).json()
    }

    pub fn start_again(&mut self) {
        self.cluster.spawn(1);
        self.cluster.wait_ready();
    }

    pub fn name_copy(&mut self, topic: &str) -> String {
        self.copies_named += 1;
        format!("{topic}-copy-{}", self.copies_named)
    }

    /// Reads the application's topics and the side copies, and decodes them with this cluster's registry.
    pub fn read(&self) -> Records {
        let topics =
            Vec::from_iter(TOPICS.into_iter().chain(self.side_copies.iter().map(|copy| &*copy.name)));
        let flags =
            "--from-beginning --to-end --isolation read_committed --value-format registry --output json";
        let output = self.run_quietly(&format!("consume {} {flags}", topics.join(" ")));
        let mut records = Records::from_iter(topics.iter().map(|topic| (topic.to_string(), Vec::new())));
        for line in output.ok().lines() {
            let record: Value = line.parse().expect("it is JSON");
            let topic = record["topic"].as_str().expect("it has a topic");
            records.get_mut(topic).expect("it was requested").push(record);
        }
        records
    }
}

#[track_caller]
pub fn items(list: &Value) -> &[Value] {
    list.as_array().expect("it is a list")
}
