//! The properties that every node's config file needs.

use std::fmt::{self, Display};
use std::path::PathBuf;

/// A node's `process.roles`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Controller,
    Broker,
    Both,
}

/// Addresses are `HOST:PORT`.
pub struct Listener {
    pub name: &'static str,
    pub address: String,
    /// Where others connect, such as a proxy.
    pub advertised: Option<String>,
}

impl Listener {
    /// A listener on the loopback interface.
    pub fn local(name: &'static str, port: u16, advertised_port: Option<u16>) -> Self {
        let advertised = advertised_port.map(|port| format!("127.0.0.1:{port}"));
        Self { name, address: format!("127.0.0.1:{port}"), advertised }
    }
}

/// Displays as lines of TOML, to which the caller may add more.
pub struct NodeConfig {
    pub id: u32,
    pub role: Role,
    pub log_dirs: Vec<PathBuf>,
    /// An empty path leaves the property at its default.
    pub metadata_dir: PathBuf,
    /// Node ids with the advertised addresses of their controller listeners.
    pub voters: Vec<(u32, String)>,
    pub listeners: Vec<Listener>,
}

impl Display for NodeConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles: &[&str] = match self.role {
            Role::Controller => &["controller"],
            Role::Broker => &["broker"],
            Role::Both => &["controller", "broker"],
        };
        let voters = self.voters.iter().map(|(id, address)| format!("{id}@{address}"));
        let listeners =
            self.listeners.iter().map(|listener| format!("{}://{}", listener.name, listener.address));
        let advertised = self.listeners.iter().filter_map(|listener| {
            listener.advertised.as_ref().map(|address| format!("{}://{address}", listener.name))
        });
        writeln!(f, "node.id = {}", self.id)?;
        if !self.metadata_dir.as_os_str().is_empty() {
            writeln!(f, "metadata.log.dir = \"{}\"", self.metadata_dir.display())?;
        }
        write_list(f, "process.roles", roles.iter())?;
        write_list(f, "log.dirs", self.log_dirs.iter().map(|dir| dir.display()))?;
        write_list(f, "controller.quorum.voters", voters)?;
        write_list(f, "listeners", listeners)?;
        write_list(f, "advertised.listeners", advertised)
    }
}

/// Writes nothing for an empty list, which leaves the property at its default.
fn write_list(f: &mut fmt::Formatter<'_>, name: &str, values: impl Iterator<Item: Display>) -> fmt::Result {
    let values: Vec<String> = values.map(|value| format!("\"{value}\"")).collect();
    if values.is_empty() { Ok(()) } else { writeln!(f, "{name} = [{}]", values.join(", ")) }
}
