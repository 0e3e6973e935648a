//! How a cluster of processes is made: roles, directories, limits, proxies, clocks.

use super::Role;

/// How nodes and clients reach nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Network {
    /// Where they listen.
    Direct,
    /// Through proxies, so that a node can be cut off.
    Wires,
}

/// What nodes' wall clocks show.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Clocks {
    /// The machine's time.
    True,
    /// What [`Cluster::shift_clock`] makes of it.
    Shifted,
}

/// How a cluster is made.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The nodes' roles; node ids count from 1.
    pub nodes: Vec<Role>,
    /// Lines for every node's config file.
    pub extra: String,
    /// How many log directories each node has.
    pub log_dirs: usize,
    /// How many files each node may have open; `None` for as many as the tests themselves.
    pub open_files: Option<u32>,
    /// How much address space each node may have, in KiB; `None` for as much as it likes.
    pub address_space: Option<u32>,
    /// How nodes and clients reach nodes.
    pub network: Network,
    /// What nodes' wall clocks show.
    pub clocks: Clocks,
    /// The names of the listeners for Kafka's clients.
    pub kafka: &'static [&'static str],
    /// Whether all listeners have TLS and ask clients who they are, as `vltava security init` has it.
    pub closed: bool,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            nodes: vec![Role::Both; 3],
            extra: String::new(),
            log_dirs: 1,
            open_files: None,
            address_space: None,
            network: Network::Direct,
            clocks: Clocks::True,
            kafka: &["KAFKA"],
            closed: false,
        }
    }
}
