//! The network between nodes and clients, whose links can be cut and throttled.
//!
//! Faults overlap: a link that two of them cut is restored when both have ended.

mod delay_line;
mod netns;
mod proxy;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::Fallible;
pub use netns::Namespaces;
pub use proxy::Proxies;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Endpoint {
    /// A node, by its id.
    Node(u32),
    /// All clients, including this program's own queries.
    Clients,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "{id}"),
            Self::Clients => write!(f, "clients"),
        }
    }
}

/// The limits on a node's link, in both directions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Throttle {
    pub bytes_per_second: u32,
    /// Added to each chunk by proxies. With namespaces, the only delay is queueing at the limited rate.
    pub delay_ms: u32,
}

/// A class of connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Traffic {
    BetweenBrokers,
    ToControllers,
    KafkaClients,
}

/// How connections break and deliver their last data late.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LateData {
    /// How long a connection lasts on average.
    pub mean_interval: Duration,
    /// How long the sender waits in vain before its connection is closed.
    pub silence: Duration,
    pub delay_max: Duration,
}

/// Each pair is the address that a listener binds and the one that it advertises.
#[derive(Clone, Debug)]
pub struct Addresses {
    pub grpc: (String, String),
    pub kafka: (String, String),
    pub controller: (String, String),
    /// Used only by this program.
    pub http: String,
    /// Has no proxy, so only namespaces can cut it off from clients.
    pub registry: String,
}

pub trait NetworkBackend: Send {
    /// What this backend is and can do, for the report.
    fn describe(&self) -> String;
    fn addresses(&self, node: u32) -> Addresses;
    /// Where nodes reach a server that runs beside the clients.
    fn clients_host(&self) -> String {
        "127.0.0.1".to_owned()
    }
    /// A command that runs `program` at a node's endpoint.
    fn command(&self, node: u32, program: &Path) -> Command;
    /// Called with the process id whenever a node is started.
    fn started(&mut self, _node: u32, _pid: u32) {}
    /// Opens or cuts the link in one direction.
    fn set_link(&mut self, from: Endpoint, to: Endpoint, is_open: bool) -> Fallible<()>;
    /// Delays the uplink of every zone in both directions. Clients are outside the zones, so their packets cross
    /// one uplink, and those between zones cross two. Helper processes keep their files in `dir`.
    fn delay_zones(&mut self, delay_ms: u32, dir: &Path) -> Fallible<()>;
    /// `None` removes the limits.
    fn throttle(&mut self, node: u32, throttle: Option<Throttle>) -> Fallible<()>;
    /// Returns whether anything has changed. Only proxies can hold the data of a closed connection.
    fn set_late_data(&mut self, _traffic: Traffic, _late: Option<LateData>) -> bool {
        false
    }
}

pub struct Net {
    backend: Box<dyn NetworkBackend>,
    cuts: BTreeMap<(Endpoint, Endpoint), u32>,
}

impl Net {
    pub fn new(backend: Box<dyn NetworkBackend>) -> Self {
        Self { backend, cuts: BTreeMap::new() }
    }

    pub fn backend(&mut self) -> &mut dyn NetworkBackend {
        &mut *self.backend
    }

    pub fn addresses(&self, node: u32) -> Addresses {
        self.backend.addresses(node)
    }

    pub fn cut(&mut self, from: Endpoint, to: Endpoint) -> Fallible<()> {
        let cuts = self.cuts.entry((from, to)).or_default();
        *cuts += 1;
        if *cuts == 1 { self.backend.set_link(from, to, false) } else { Ok(()) }
    }

    /// Undoes one cut of this direction.
    pub fn restore(&mut self, from: Endpoint, to: Endpoint) -> Fallible<()> {
        let Some(cuts) = self.cuts.get_mut(&(from, to)) else { return Ok(()) };
        *cuts -= 1;
        if *cuts > 0 {
            return Ok(());
        }
        self.cuts.remove(&(from, to));
        self.backend.set_link(from, to, true)
    }

    /// The links that are cut.
    pub fn cuts(&self) -> impl Iterator<Item = (Endpoint, Endpoint)> {
        self.cuts.keys().copied()
    }

    pub fn restore_all(&mut self) -> Fallible<()> {
        for ((from, to), _) in std::mem::take(&mut self.cuts) {
            self.backend.set_link(from, to, true)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    struct RecordingBackend(Arc<Mutex<Vec<(Endpoint, Endpoint, bool)>>>);

    impl NetworkBackend for RecordingBackend {
        fn describe(&self) -> String {
            String::new()
        }
        fn addresses(&self, _: u32) -> Addresses {
            let none = || (String::new(), String::new());
            Addresses {
                grpc: none(),
                kafka: none(),
                controller: none(),
                http: String::new(),
                registry: String::new(),
            }
        }
        fn command(&self, _: u32, program: &Path) -> Command {
            Command::new(program)
        }
        fn set_link(&mut self, from: Endpoint, to: Endpoint, is_open: bool) -> Fallible<()> {
            self.0.lock().expect("the lock is not poisoned").push((from, to, is_open));
            Ok(())
        }
        fn delay_zones(&mut self, _: u32, _: &Path) -> Fallible<()> {
            Ok(())
        }
        fn throttle(&mut self, _: u32, _: Option<Throttle>) -> Fallible<()> {
            Ok(())
        }
    }

    #[test]
    fn a_link_is_restored_when_its_last_cut_ends() {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let mut net = Net::new(Box::new(RecordingBackend(calls.clone())));
        let a = Endpoint::Node(1);
        let b = Endpoint::Node(2);
        net.cut(a, b).unwrap();
        net.cut(a, b).unwrap();
        net.cut(b, a).unwrap();
        net.restore(a, b).unwrap();
        assert_eq!(*calls.lock().unwrap(), [(a, b, false), (b, a, false)]);
        net.restore(a, b).unwrap();
        net.restore(a, b).unwrap();
        net.restore_all().unwrap();
        assert_eq!(calls.lock().unwrap()[2..], [(a, b, true), (b, a, true)]);
    }
}
