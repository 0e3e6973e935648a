//! Proxies between the nodes, and before them, so that a node can be cut off from everybody and live.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener as StdListener};
use std::process::Child;
use std::sync::PoisonError;

use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::proxy::{self, End, Processes, Rules};

/// See the module.
pub struct Wires {
    runtime: Runtime,
    cut_off: watch::Sender<CutOff>,
    processes: Processes,
}

/// The nodes that are cut off.
#[derive(Default)]
struct CutOff(BTreeSet<u32>);

impl Rules for CutOff {
    /// A node reaches itself.
    fn carries(&self, from: End, to: End) -> bool {
        from == to || ![from, to].into_iter().flatten().any(|end| self.0.contains(&end))
    }
}

impl Wires {
    /// Proxies for nobody yet.
    ///
    /// # Panics
    /// When no thread can be started.
    pub fn new() -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().expect("threads can be started");
        Self { runtime, cut_off: watch::Sender::new(CutOff::default()), processes: Processes::default() }
    }

    /// Takes connections at port `found` to where `node` listens.
    ///
    /// # Panics
    /// When the port is taken.
    pub fn stand_before(&self, node: u32, found: u16, listens: u16) {
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, found)).expect("the port is free");
        listener.set_nonblocking(true).expect("a listener need not block");
        let _inside = self.runtime.enter();
        let listener = TcpListener::from_std(listener).expect("the runtime takes a listener");
        let (processes, cut_off) = (self.processes.clone(), self.cut_off.subscribe());
        self.runtime.spawn(proxy::stand(listener, (node, listens), processes, cut_off));
    }

    /// Starts a node's process. Until it is known which one that is, no connection is passed on: the node may make some before.
    pub fn start(&self, node: u32, start: impl FnOnce() -> Child) -> Child {
        let mut processes = self.processes.lock().unwrap_or_else(PoisonError::into_inner);
        let child = start();
        processes.insert(node, child.id());
        child
    }

    /// Nobody hears of a node any more, and it hears of nobody.
    pub fn cut_off(&self, node: u32) {
        self.cut_off.send_if_modified(|cut_off| cut_off.0.insert(node));
    }

    /// Everybody hears of it again, also what was said meanwhile.
    pub fn mend(&self, node: u32) {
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
        let carries = |from, to| CutOff(BTreeSet::from([2])).carries(from, to);
        assert!(carries(Some(1), Some(3)) && carries(None, Some(1)) && carries(Some(2), Some(2)));
        assert!(!carries(Some(1), Some(2)) && !carries(Some(2), Some(1)) && !carries(None, Some(2)));
    }

    #[test]
    fn a_cut_holds_bytes_back_until_it_is_over() {
        let (server, wires) = (StdListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap(), Wires::new());
        let found = vltava_cluster::free_port();
        wires.stand_before(1, found, server.local_addr().unwrap().port());
        // This process stands in for node 2.
        wires.processes.lock().unwrap().insert(2, std::process::id());
        wires.runtime.block_on(async {
            let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, found)).await.unwrap();
            client.write_all(b"a").await.unwrap();
            server.set_nonblocking(true).unwrap();
            let server = TcpListener::from_std(server).unwrap();
            let (mut served, _) = server.accept().await.unwrap();
            let mut byte = [0];
            served.read_exact(&mut byte).await.unwrap();
            wires.cut_off(2);
            client.write_all(b"b").await.unwrap();
            let held = tokio::time::timeout(Duration::from_millis(200), served.read_exact(&mut byte)).await;
            assert!(held.is_err(), "what the one that is cut off says arrives");
            wires.mend(2);
            served.read_exact(&mut byte).await.unwrap();
            assert_eq!(&byte, b"b");
        });
    }
}
