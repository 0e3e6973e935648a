//! What a cluster says of itself, by the command line and by HTTP.

use std::path::Path;

use serde_json::Value;

use super::{Cluster, Node, READY, Role};
use crate::cli::{self, Ran};
use crate::wait;

impl Cluster {
    /// All brokers' addresses, comma-separated; running ones first.
    pub fn servers(&self) -> String {
        let mut brokers: Vec<&Node> =
            self.nodes.iter().filter(|node| node.role != Role::Controller).collect();
        brokers.sort_by_key(|node| !self.runs(node.id));
        brokers.iter().map(|node| format!("127.0.0.1:{}", node.grpc)).collect::<Vec<_>>().join(",")
    }

    /// Runs the command line against this cluster.
    pub fn cli(&self, args: &[&str]) -> Ran {
        self.cli_with(args, b"")
    }

    /// Runs the command line with something on standard input.
    pub fn cli_with(&self, args: &[&str], input: &[u8]) -> Ran {
        self.cli_as(self.command_config.as_deref(), args, input)
    }

    /// The same with the file of somebody else for `--command-config`, or with none.
    pub fn cli_as(&self, command_config: Option<&Path>, args: &[&str], input: &[u8]) -> Ran {
        let file = command_config.map(|file| file.display().to_string());
        let login = file.iter().flat_map(|file| ["--command-config", file]);
        cli::run(&self.servers(), &login.chain(args.iter().copied()).collect::<Vec<_>>(), input)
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

    /// Waits until a partition is as `look` wants it.
    ///
    /// # Panics
    /// When that takes too long.
    pub fn wait_partition<T>(
        &self,
        topic: &str,
        partition: usize,
        what: &str,
        mut look: impl FnMut(&Value) -> Option<T>,
    ) -> T {
        let found = wait::until(what, READY, || {
            let described = self.describe(topic)?;
            let partition = &described["partitions"][partition];
            look(partition).ok_or_else(|| partition.to_string())
        });
        found.unwrap_or_else(|error| panic!("{error}\n{}", self.logs()))
    }

    /// Waits until a partition has a leader that runs.
    pub fn leader(&self, topic: &str, partition: usize) -> u32 {
        self.wait_partition(topic, partition, "a leader that runs", |partition| {
            let leader = u32::try_from(partition["leader"].as_u64()?).ok()?;
            self.runs(leader).then_some(leader)
        })
    }

    /// Waits until the ISR has so many members.
    pub fn wait_isr(&self, topic: &str, partition: usize, size: usize) {
        self.wait_partition(topic, partition, &format!("an ISR of {size}"), |partition| {
            (partition["isr"].as_array()?.len() == size).then_some(())
        });
    }

    /// The active controller, as soon as there is one that runs.
    ///
    /// # Panics
    /// When none appears.
    pub fn controller(&self) -> u32 {
        let found = wait::until("an active controller", READY, || {
            let ran = self.cli(&["quorum", "describe", "--output", "json"]);
            let all: Value =
                serde_json::from_str(&ran.out).map_err(|error| format!("{error}: {}", ran.err))?;
            let id = all["leader_id"].as_u64().ok_or("no leader")?;
            u32::try_from(id).ok().filter(|id| self.runs(*id)).ok_or_else(|| "it does not run".to_owned())
        });
        found.unwrap_or_else(|error| panic!("{error}\n{}", self.logs()))
    }
}
