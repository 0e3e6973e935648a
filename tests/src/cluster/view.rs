//! Queries a cluster through the command line.

use std::path::Path;

use serde_json::Value;

use super::{Cluster, Node, READY, Role, propagation};
use crate::cli::{self, CommandOutput};
use crate::wait;

impl Cluster {
    /// All brokers' addresses, comma-separated; those that respond first.
    pub fn servers(&self) -> String {
        let mut brokers: Vec<&Node> =
            self.nodes.iter().filter(|node| node.role != Role::Controller).collect();
        brokers.sort_by_key(|node| !self.responds(node.id));
        brokers.iter().map(|node| format!("127.0.0.1:{}", node.grpc)).collect::<Vec<_>>().join(",")
    }

    /// Runs the command line against this cluster. After a metadata change, it also waits for the other brokers.
    pub fn cli(&self, args: &[&str]) -> CommandOutput {
        self.cli_with(args, b"")
    }

    /// Runs the command line with `input` on standard input.
    pub fn cli_with(&self, args: &[&str], input: &[u8]) -> CommandOutput {
        self.cli_as(self.command_config.as_deref(), args, input)
    }

    /// Like [`Self::cli_with`], with another `--command-config` file or none.
    pub fn cli_as(&self, command_config: Option<&Path>, args: &[&str], input: &[u8]) -> CommandOutput {
        let file = command_config.map(|file| file.display().to_string());
        let login = file.iter().flat_map(|file| ["--command-config", file]);
        let output = cli::run(&self.servers(), &login.chain(args.iter().copied()).collect::<Vec<_>>(), input);
        if output.code == Some(0) && propagation::changes_metadata(args) {
            self.wait_for_propagation();
        }
        output
    }

    /// Polls until `check` succeeds. Use it to read any effect that a request does not wait for.
    #[track_caller]
    pub fn eventually<T>(&self, what: &str, check: impl FnMut() -> Result<T, String>) -> T {
        match wait::until(what, READY, check) {
            Ok(found) => found,
            Err(error) => panic!("{error}\n{}", self.logs()),
        }
    }

    /// A topic as `topics describe` shows it.
    pub fn describe(&self, topic: &str) -> Result<Value, String> {
        let ran = self.cli(&["topics", "describe", topic, "--output", "json"]);
        if ran.code != Some(0) {
            return Err(ran.err);
        }
        let all: Value = serde_json::from_str(&ran.out).map_err(|error| error.to_string())?;
        Ok(all["topics"][0].clone())
    }

    /// Waits until `probe` returns a value for the partition's description.
    pub fn wait_partition<T>(
        &self,
        topic: &str,
        partition: usize,
        what: &str,
        mut probe: impl FnMut(&Value) -> Option<T>,
    ) -> T {
        self.eventually(what, || {
            let described = self.describe(topic)?;
            let partition = &described["partitions"][partition];
            probe(partition).ok_or_else(|| partition.to_string())
        })
    }

    /// Waits until a partition's leader is a node that responds.
    pub fn leader(&self, topic: &str, partition: usize) -> u32 {
        self.wait_partition(topic, partition, "a running leader", |partition| {
            let leader = u32::try_from(partition["leader"].as_u64()?).ok()?;
            self.responds(leader).then_some(leader)
        })
    }

    /// Waits until the ISR has `size` members.
    pub fn wait_isr(&self, topic: &str, partition: usize, size: usize) {
        self.wait_partition(topic, partition, &format!("an ISR of {size}"), |partition| {
            (partition["isr"].as_array()?.len() == size).then_some(())
        });
    }

    /// Waits until the active controller is a node that responds.
    pub fn controller(&self) -> u32 {
        self.eventually("an active controller", || {
            let ran = self.cli(&["quorum", "describe", "--output", "json"]);
            let all: Value =
                serde_json::from_str(&ran.out).map_err(|error| format!("{error}: {}", ran.err))?;
            let id = all["leader_id"].as_u64().ok_or("no leader")?;
            u32::try_from(id)
                .ok()
                .filter(|id| self.responds(*id))
                .ok_or_else(|| "it is not running".to_owned())
        })
    }
}
