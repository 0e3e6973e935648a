//! Proxies in front of all nodes, so that a node can be cut off from the network while it keeps running.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener as StdListener};
use std::process::Child;
use std::sync::PoisonError;

use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::proxy::{self, Peer, Processes, Rules};

pub struct Wires {
    runtime: Runtime,
    cut_off: watch::Sender<IsolatedNodes>,
    processes: Processes,
}

/// The nodes that are cut off.
#[derive(Default)]
struct IsolatedNodes(BTreeSet<u32>);

impl Rules for IsolatedNodes {
    /// A node can always reach itself.
    fn is_open(&self, from: Peer, to: Peer) -> bool {
        from == to || ![from, to].into_iter().flatten().any(|end| self.0.contains(&end))
    }
}

impl Wires {
    pub fn new() -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().expect("threads can be started");
        Self {
            runtime,
            cut_off: watch::Sender::new(IsolatedNodes::default()),
            processes: Processes::default(),
        }
    }

    /// Forwards connections from `advertised_port` to `bind_port`, where `node` listens. Panics if the port
    /// is taken.
    pub fn add_proxy(&self, node: u32, advertised_port: u16, bind_port: u16) {
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, advertised_port)).expect("the port is free");
        listener.set_nonblocking(true).expect("a listener need not block");
        let _entered = self.runtime.enter();
        let listener = TcpListener::from_std(listener).expect("the runtime takes a listener");
        let processes = self.processes.clone();
        let cut_off = self.cut_off.subscribe();
        self.runtime.spawn(proxy::accept_loop(listener, (node, bind_port), processes, cut_off));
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
        self.cut_off.send_if_modified(|cut_off| cut_off.0.insert(node));
    }

    /// Reconnects a node, and delivers what was held back.
    pub fn reconnect(&self, node: u32) {
        self.cut_off.send_if_modified(|cut_off| cut_off.0.remove(&node));
    }
}

impl Default for Wires {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[test]
    fn a_node_that_is_cut_off_reaches_itself_and_nobody_else() {
        let is_open = |from, to| IsolatedNodes(BTreeSet::from([2])).is_open(from, to);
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
