//! The options of a scenario's cluster: roles, directories, limits, proxies, clocks.

use super::Role;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Network {
    /// Without proxies.
    Direct,
    /// Through proxies, so that a node can be cut off.
    Wires,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Clocks {
    True,
    /// Offset by [`super::Cluster::shift_clock`].
    Shifted,
}

#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The nodes' roles; node ids count from 1.
    pub nodes: Vec<Role>,
    /// Lines for every node's config file.
    pub extra: String,
    /// Variables for every node, besides those of the tests.
    pub environment: Vec<(&'static str, String)>,
    /// How many log directories each node has.
    pub log_dirs: usize,
    /// Each node's limit of open files; `None` inherits that of the tests.
    pub open_files: Option<u32>,
    /// Each node's limit of address space, in KiB; `None` for no limit.
    pub address_space: Option<u32>,
    pub network: Network,
    pub clocks: Clocks,
    /// The names of the Kafka listeners.
    pub kafka: &'static [&'static str],
    /// Whether all listeners use TLS and authenticate clients, as `vltava security init` configures them.
    pub closed: bool,
    /// Whether every broker has a schema registry listener.
    pub has_registry: bool,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            nodes: vec![Role::Both; 3],
            extra: String::new(),
            environment: Vec::new(),
            log_dirs: 1,
            open_files: None,
            address_space: None,
            network: Network::Direct,
            clocks: Clocks::True,
            kafka: &["KAFKA"],
            closed: false,
            has_registry: false,
        }
    }
}
