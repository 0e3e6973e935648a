//! Proxies in front of all nodes, so that a node can be cut off from the network while it keeps running.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, TcpListener as StdListener};
use std::process::Child;
use std::sync::PoisonError;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::proxy::{self, Peer, Processes, Rules};

pub struct Wires {
    runtime: Runtime,
    faults: watch::Sender<Faults>,
    processes: Processes,
}

#[derive(Default)]
struct Faults {
    /// The nodes that are cut off from all other nodes and from clients.
    cut_off: BTreeSet<u32>,
    /// The pairs of nodes that cannot reach each other, in both orders.
    cut_links: BTreeSet<[Peer; 2]>,
    /// The listeners that only clients can reach.
    blocked_ports: BTreeSet<u16>,
    /// The delay of what a node sends to other nodes.
    delays: BTreeMap<Peer, Duration>,
    resets: BTreeMap<Peer, u32>,
}

impl Rules for Faults {
    /// A node can always reach itself.
    fn is_open(&self, from: Peer, to: Peer) -> bool {
        let is_cut_off = [from, to].into_iter().flatten().any(|end| self.cut_off.contains(&end));
        from == to || !(is_cut_off || self.cut_links.contains(&[from, to]))
    }

    fn is_port_open(&self, caller: Peer, port: u16) -> bool {
        caller.is_none() || !self.blocked_ports.contains(&port)
    }

    fn resets(&self, caller: Peer) -> u32 {
        self.resets.get(&caller).copied().unwrap_or(0)
    }

    fn delay(&self, from: Peer, to: Peer, _bytes: usize) -> Duration {
        self.delays.get(&from).copied().filter(|_| to.is_some() && to != from).unwrap_or_default()
    }
}

impl Wires {
    pub fn new() -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().expect("threads can be started");
        Self { runtime, faults: watch::Sender::new(Faults::default()), processes: Processes::default() }
    }

    /// Forwards connections from `advertised_port` to `bind_port`, where `node` listens. Panics if the port
    /// is taken.
    pub fn add_proxy(&self, node: u32, advertised_port: u16, bind_port: u16) {
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, advertised_port)).expect("the port is free");
        listener.set_nonblocking(true).expect("a listener need not block");
        let _entered = self.runtime.enter();
        let listener = TcpListener::from_std(listener).expect("the runtime takes a listener");
        let processes = self.processes.clone();
        let faults = self.faults.subscribe();
        self.runtime.spawn(proxy::accept_loop(listener, (node, bind_port), processes, faults));
    }

    /// Starts a node's process. Connections wait until its id is recorded, since the node may connect before
    /// that.
    pub fn start(&self, node: u32, start: impl FnOnce() -> Child) -> Child {
        let mut processes = self.processes.lock().unwrap_or_else(PoisonError::into_inner);
        let child = start();
        processes.insert(node, child.id());
        child
    }

    /// Holds back all traffic to and from a node.
    pub fn cut_off(&self, node: u32) {
        self.faults.send_if_modified(|faults| faults.cut_off.insert(node));
    }

    /// Holds back the traffic between two groups of nodes. Clients still reach all of them.
    pub fn separate(&self, some: &[u32], others: &[u32]) {
        let pairs = some.iter().flat_map(|a| others.iter().flat_map(move |b| [[*a, *b], [*b, *a]]));
        self.faults.send_modify(|faults| faults.cut_links.extend(pairs.map(|pair| pair.map(Some))));
    }

    /// Holds back the connections of nodes to the listener that is bound to `port`.
    pub fn block_port(&self, port: u16) {
        self.faults.send_if_modified(|faults| faults.blocked_ports.insert(port));
    }

    /// Delays what a node sends to other nodes.
    pub fn delay(&self, node: u32, delay: Duration) {
        self.faults.send_modify(|faults| _ = faults.delays.insert(Some(node), delay));
    }

    /// Closes the connections that a node has opened.
    pub fn reset_connections(&self, node: u32) {
        self.faults.send_modify(|faults| *faults.resets.entry(Some(node)).or_default() += 1);
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.faults.send_modify(|faults| {
            *faults = Faults { resets: std::mem::take(&mut faults.resets), ..Faults::default() };
        });
    }

    /// Reconnects a node, and delivers what was held back.
    pub fn reconnect(&self, node: u32) {
        self.faults.send_if_modified(|faults| faults.cut_off.remove(&node));
    }
}

impl Default for Wires {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[test]
    fn a_node_that_is_cut_off_reaches_itself_and_nobody_else() {
        let is_open = |from, to| Faults { cut_off: [2].into(), ..Faults::default() }.is_open(from, to);
        assert!(is_open(Some(1), Some(3)) && is_open(None, Some(1)) && is_open(Some(2), Some(2)));
        assert!(!is_open(Some(1), Some(2)) && !is_open(Some(2), Some(1)) && !is_open(None, Some(2)));
    }

    #[test]
    fn a_cut_holds_bytes_back_until_it_is_over() {
        let server = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let wires = Wires::new();
        let advertised_port = vltava_cluster::free_port();
        wires.add_proxy(1, advertised_port, server.local_addr().unwrap().port());
        // This process stands in for node 2.
        wires.processes.lock().unwrap().insert(2, std::process::id());
        wires.runtime.block_on(async {
            let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, advertised_port)).await.unwrap();
            client.write_all(b"a").await.unwrap();
            server.set_nonblocking(true).unwrap();
            let server = TcpListener::from_std(server).unwrap();
            let (mut served, _) = server.accept().await.unwrap();
            let mut byte = [0];
            served.read_exact(&mut byte).await.unwrap();
            wires.cut_off(2);
            client.write_all(b"b").await.unwrap();
            let held = tokio::time::timeout(Duration::from_millis(200), served.read_exact(&mut byte)).await;
            assert!(held.is_err(), "bytes of a node that is cut off arrived");
            wires.reconnect(2);
            served.read_exact(&mut byte).await.unwrap();
            assert_eq!(&byte, b"b");
        });
    }
}
