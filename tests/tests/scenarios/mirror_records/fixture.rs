//! A cluster that mirrors a model source.

use std::sync::Arc;

use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use vltava_client::Admin;
use vltava_load::model_source::{CopiedLog, ModelSource, read_copy};
use vltava_load::{Endpoints, RealTimeHarness, Run};
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::support::RECOVERY;

pub struct Fixture {
    pub cluster: Cluster,
    pub source: Arc<ModelSource>,
    runtime: Runtime,
    _sources: TempDir,
}

impl Fixture {
    pub fn start(nodes: usize, is_legacy: bool, config: &str) -> Self {
        let runtime = Runtime::new().expect("a runtime can be built");
        let source = runtime.block_on(ModelSource::on_loopback(is_legacy)).expect("a port is free");
        let sources = tempfile::tempdir().expect("there is a place for temporary files");
        std::fs::write(
            sources.path().join("old.properties"),
            format!("bootstrap.servers={}\n", source.address()),
        )
        .expect("the directory is writable");
        let extra =
            format!("offsets.topic.num.partitions = 1\nmirror.sources.dir = {:?}\n{config}", sources.path());
        let cluster = Cluster::with(ClusterOptions {
            nodes: vec![Role::Both; nodes],
            extra,
            ..ClusterOptions::default()
        });
        Self { cluster, source, runtime, _sources: sources }
    }

    /// Creates source topics, each with the offsets 0 to 9 in two batches.
    pub fn create_topics(&self, names: &[&str]) {
        let mut state = self.source.state();
        for name in names {
            state.create(name, 1, &[]);
            state.log(name, 0).produce(5);
            state.log(name, 0).produce(5);
        }
    }

    pub fn run(&self, command: &str) -> String {
        self.cluster.cli_with(&Vec::from_iter(command.split(' ')), b"new\n").ok()
    }

    pub fn assert_refused(&self, command: &str, error: &str) {
        let output = self.cluster.cli_with(&Vec::from_iter(command.split(' ')), b"new\n");
        assert!(output.code != Some(0) && output.err.contains(error), "{command}: {}", output.err);
    }

    pub fn read(&self, topic: &str, partition: u32) -> CopiedLog {
        let endpoints = Endpoints { grpc: self.cluster.servers(), ..Endpoints::default() };
        let run = Run::new(RealTimeHarness::new(topic), endpoints, 0);
        self.cluster.eventually("the copy is readable", || {
            self.runtime.block_on(async {
                let admin = Admin::with_timeout(run.grpc_client(), RECOVERY);
                let read = tokio::time::timeout(RECOVERY, read_copy(&admin, topic, partition)).await;
                read.expect("a consumer reaches the log end").map_err(|error| error.to_string())
            })
        })
    }

    pub fn wait_until_equal(&self, topic: &str) {
        let partitions = self.source.state().topics[topic].partitions.len();
        let is_compacted = self.source.state().topics[topic].configs["cleanup.policy"] == "compact";
        for partition in 0..partitions {
            self.cluster.eventually(&format!("{topic}-{partition} equals its source"), || {
                let copy = self.read(topic, partition as u32);
                self.source.state().log(topic, partition).check_complete(&copy, is_compacted)
            });
        }
    }

    pub fn wait_for_status(&self, what: &str, is_reached: impl Fn(&Value) -> bool) {
        self.cluster.eventually(what, || {
            let output = self.cluster.cli(&["--output", "json", "mirror", "status", "old"]);
            let status = serde_json::from_str(&output.out).map_err(|_| output.err)?;
            if is_reached(&status) { Ok(()) } else { Err(output.out) }
        });
    }

    pub fn wait_for_state(&self, topic: &str, state: &str, reason: &str) {
        self.wait_for_status(&format!("{topic} is {state}: {reason}"), |status| {
            status["topics"].as_array().into_iter().flatten().any(|found| {
                found["name"] == topic
                    && found["state"] == state
                    && found["reason"].to_string().contains(reason)
            })
        });
    }

    pub fn wait_for_problem(&self, text: &str) {
        self.wait_for_status(text, |status| status.to_string().contains(text));
    }

    /// Waits for a value of one of the mirror's metrics on the first node; `None` for its absence.
    pub fn wait_for_metric(&self, name: &str, expected: Option<u32>) {
        let series = format!("vltava_mirror_{name}{{mirror=\"old\"}} ");
        self.cluster.eventually(&series, || {
            let page = self.cluster.page(1, "/metrics")?;
            let value = page.lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok());
            if value == expected.map(f64::from) { Ok(()) } else { Err(format!("it is {value:?}")) }
        });
    }
}
