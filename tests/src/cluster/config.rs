//! The nodes' config files.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use vltava_cluster::{Listener, NodeConfig};

use super::{Cluster, Network, Node, Role};

impl Cluster {
    /// Writes a node's config file; `not_voters` are left out of the configured quorum.
    pub(super) fn write_config(&self, id: u32, not_voters: &[u32]) {
        let node = self.node(id);
        let voters =
            self.nodes.iter().filter(|node| node.role != Role::Broker && !not_voters.contains(&node.id));
        let mut listeners = vec![Listener::local("HTTP", node.http, None)];
        if node.role != Role::Broker {
            listeners.push(Listener::local("CONTROLLER", node.controller_bind_port, Some(node.controller)));
        }
        if node.role != Role::Controller {
            listeners.push(Listener::local("GRPC", node.grpc_listens, Some(node.grpc)));
            listeners.extend(
                self.options.has_registry.then(|| Listener::local("SCHEMA_REGISTRY", node.registry, None)),
            );
            let kafka = self.options.kafka.iter().zip(&node.kafka);
            listeners.extend(kafka.map(|(name, port)| Listener::local(name, *port, None)));
        }
        let config = NodeConfig {
            id,
            role: node.role,
            log_dirs: self.log_dirs(id),
            metadata_dir: self.data(id).join("metadata"),
            voters: voters.map(|node| (node.id, format!("127.0.0.1:{}", node.controller))).collect(),
            listeners,
        };
        let mut text = config.to_string();
        // The name `KAFKA` needs no entry.
        let is_mapped = node.lines.contains("listener.security.protocol.map");
        let named = self.options.kafka.iter().filter(|name| **name != "KAFKA" && !is_mapped);
        let protocols: Vec<_> = named.map(|name| format!("\"{name}:PLAINTEXT\"")).collect();
        if !protocols.is_empty() {
            let _ = writeln!(text, "listener.security.protocol.map = [{}]", protocols.join(", "));
        }
        let _ = writeln!(text, "{}\n{}", self.options.extra, node.lines);
        fs::write(self.config(id), text).expect("the config file can be written");
    }

    /// Replaces the config lines that only this node has. They take effect at its next start.
    pub fn configure(&mut self, id: u32, lines: &str) {
        self.node_mut(id).lines = lines.to_owned();
        self.write_config(id, &[]);
    }

    /// Gives a stopped node new ports, and rewrites all config files.
    pub fn move_node(&mut self, id: u32) {
        assert!(!self.runs(id), "node {id} is running");
        let role = self.node(id).role;
        let kafka = self.options.kafka;
        let lines = std::mem::take(&mut self.node_mut(id).lines);
        *self.node_mut(id) = Node { lines, ..Node::new(id, role, Network::Direct, kafka) };
        for id in self.ids() {
            self.write_config(id, &[]);
        }
    }

    pub fn config(&self, id: u32) -> PathBuf {
        self.processes.config_file(id)
    }
}
