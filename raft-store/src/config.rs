//! openraft's configuration for a controller quorum. openraft's own defaults assume logs in memory.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// A controller's Raft settings. The defaults suit disks that sync within about 20 ms, and a round trip of
/// about 10 ms.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// Names the cluster in openraft's traces.
    pub cluster_name: String,
    /// The heartbeat interval, which is also how long the leader waits for each response.
    pub heartbeat: Duration,
    /// The minimum election timeout; ten durable appends must fit into it.
    pub election_min: Duration,
    /// The maximum election timeout; each voter draws a random one in between.
    pub election_max: Duration,
    /// How long a follower may take for a chunk of a snapshot, which for the last one includes installing it.
    pub install_snapshot: Duration,
    /// The number of entries between snapshots.
    pub snapshot_every: u64,
    /// The number of entries kept before the newest snapshot, for followers that lag a little.
    pub keep_entries: u64,
    /// The most entries in one message to a follower; [`crate::LogStoreOptions::replication_bytes`] bounds
    /// its bytes.
    pub max_payload_entries: u64,
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self {
            cluster_name: "vltava".into(),
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(1000),
            install_snapshot: Duration::from_secs(30),
            snapshot_every: 10_000,
            keep_entries: 5_000,
            max_payload_entries: 512,
        }
    }
}

/// The options contradict each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid Raft options: {0}")]
pub struct RaftOptionsError(String);

/// The configuration for [`openraft::Raft::new`].
pub fn raft_config(options: &RaftOptions) -> Result<Config, RaftOptionsError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: options.cluster_name.clone(),
        heartbeat_interval: millis(options.heartbeat),
        election_timeout_min: millis(options.election_min),
        election_timeout_max: millis(options.election_max),
        install_snapshot_timeout: millis(options.install_snapshot),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every),
        max_in_snapshot_log_to_keep: options.keep_entries,
        max_payload_entries: options.max_payload_entries,
        // A purge is a durable write; it must not happen for every entry.
        purge_batch_size: 1_000,
        ..Config::default()
    }
    .validate()
    .map_err(|e| RaftOptionsError(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid_and_contradictory_options_are_not() {
        raft_config(&RaftOptions::default()).unwrap();
        assert!(
            raft_config(&RaftOptions { election_min: Duration::from_secs(2), ..Default::default() }).is_err()
        );
        assert!(raft_config(&RaftOptions { max_payload_entries: 0, ..Default::default() }).is_err());
    }
}
