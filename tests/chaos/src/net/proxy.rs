//! Puts each node's listeners behind proxies on loopback, for machines that do not allow namespaces.
//!
//! Every connection passes through this program, which can block, throttle or delay each direction.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, TcpListener as StdListener};
use std::path::Path;
use std::process::Command;
use std::sync::PoisonError;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use vltava_cluster::free_port;
use vltava_tests::proxy::{self, LateDelivery, Peer, Processes, Rules};

use super::{Addresses, Endpoint, LateData, NetworkBackend, Throttle, Traffic};
use crate::Fallible;
use crate::zones::rack_of;

/// The cuts and throttles that are in effect.
#[derive(Default)]
struct LinkRules {
    cut: BTreeSet<(Endpoint, Endpoint)>,
    throttles: BTreeMap<Endpoint, Throttle>,
    uplink_delay: Duration,
    /// By the port that a listener binds.
    traffic: BTreeMap<u16, Traffic>,
    late_data: BTreeMap<Traffic, LateData>,
}

fn endpoint(end: Peer) -> Endpoint {
    end.map_or(Endpoint::Clients, Endpoint::Node)
}

impl Rules for LinkRules {
    fn is_open(&self, from: Peer, to: Peer) -> bool {
        !self.cut.contains(&(endpoint(from), endpoint(to)))
    }

    fn late_delivery(&self, caller: Peer, port: u16, idle: Duration) -> Option<LateDelivery> {
        // Clients share the gRPC listener with the other brokers.
        let traffic = self
            .traffic
            .get(&port)
            .filter(|traffic| caller.is_some() || **traffic == Traffic::KafkaClients)?;
        let late = self.late_data.get(traffic)?;
        // Going by time rather than by chunks, busy connections break no more often than quiet ones.
        let is_broken = rand::random::<f64>() < idle.div_duration_f64(late.mean_interval);
        is_broken
            .then(|| LateDelivery { silence: late.silence, delay: late.delay_max.mul_f64(rand::random()) })
    }

    fn delay(&self, from: Peer, to: Peer, bytes: usize) -> Duration {
        let uplinks = match (from.map(rack_of), to.map(rack_of)) {
            (one, other) if one == other => 0,
            (Some(_), Some(_)) => 2,
            _ => 1,
        };
        let zone_delay = self.uplink_delay * uplinks;
        let Some(throttle) =
            self.throttles.get(&endpoint(from)).or_else(|| self.throttles.get(&endpoint(to)))
        else {
            return zone_delay;
        };
        let transfer_time =
            Duration::from_secs_f64(bytes as f64 / f64::from(throttle.bytes_per_second.max(1)));
        zone_delay + transfer_time + Duration::from_millis(u64::from(throttle.delay_ms))
    }
}

pub struct Proxies {
    addresses: BTreeMap<u32, Addresses>,
    rules: watch::Sender<LinkRules>,
    processes: Processes,
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

impl Proxies {
    /// The proxies run on `runtime`.
    pub fn new(nodes: Vec<u32>, runtime: Handle) -> Fallible<Self> {
        let rules = watch::Sender::new(LinkRules::default());
        let processes = Processes::default();
        let mut addresses = BTreeMap::new();
        for node in nodes {
            let pair = |traffic| -> Fallible<(String, String)> {
                let listener = StdListener::bind((Ipv4Addr::LOCALHOST, 0))?;
                listener.set_nonblocking(true)?;
                let advertised = listener.local_addr()?.port();
                let bound = free_port();
                rules.send_modify(|rules| rules.traffic.extend([(bound, traffic)]));
                let _guard = runtime.enter();
                let listener = TcpListener::from_std(listener)?;
                runtime.spawn(proxy::accept_loop(
                    listener,
                    (node, bound),
                    processes.clone(),
                    rules.subscribe(),
                ));
                Ok((local(bound), local(advertised)))
            };
            let addresses_of = Addresses {
                grpc: pair(Traffic::BetweenBrokers)?,
                kafka: pair(Traffic::KafkaClients)?,
                controller: pair(Traffic::ToControllers)?,
                http: local(free_port()),
                registry: local(free_port()),
            };
            addresses.insert(node, addresses_of);
        }
        Ok(Self { addresses, rules, processes })
    }
}

impl NetworkBackend for Proxies {
    fn describe(&self) -> String {
        format!(
            "{} nodes on loopback behind proxies (cuts in single directions that hold bytes back, delays, throttled links; packets are never lost)",
            self.addresses.len()
        )
    }

    fn addresses(&self, node: u32) -> Addresses {
        self.addresses[&node].clone()
    }

    fn command(&self, _: u32, program: &Path) -> Command {
        Command::new(program)
    }

    fn started(&mut self, node: u32, pid: u32) {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner).insert(node, pid);
    }

    fn set_link(&mut self, from: Endpoint, to: Endpoint, is_open: bool) -> Fallible<()> {
        self.rules.send_modify(|rules| {
            if is_open {
                rules.cut.remove(&(from, to));
            } else {
                rules.cut.insert((from, to));
            }
        });
        Ok(())
    }

    fn delay_zones(&mut self, delay_ms: u32, _: &Path) -> Fallible<()> {
        self.rules.send_modify(|rules| rules.uplink_delay = Duration::from_millis(delay_ms.into()));
        Ok(())
    }

    fn set_late_data(&mut self, traffic: Traffic, late: Option<LateData>) -> bool {
        self.rules.send_if_modified(|rules| match late {
            Some(late) => rules.late_data.insert(traffic, late) != Some(late),
            None => rules.late_data.remove(&traffic).is_some(),
        })
    }

    fn throttle(&mut self, node: u32, throttle: Option<Throttle>) -> Fallible<()> {
        self.rules.send_modify(|rules| {
            match throttle {
                Some(throttle) => rules.throttles.insert(Endpoint::Node(node), throttle),
                None => rules.throttles.remove(&Endpoint::Node(node)),
            };
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_connection_is_identified_by_its_process_and_a_cut_link_blocks_bytes() {
        let mut proxies = Proxies::new(vec![1, 2], Handle::current()).unwrap();
        let (bound, advertised) = proxies.addresses(2).grpc;
        let server = TcpListener::bind(&bound).await.unwrap();
        // This process stands in for node 1.
        proxies.started(1, std::process::id());
        let one = Endpoint::Node(1);
        let two = Endpoint::Node(2);
        let mut client = TcpStream::connect(&advertised).await.unwrap();
        let (mut served, _) = server.accept().await.unwrap();
        let mut byte = [0];
        client.write_all(b"a").await.unwrap();
        served.read_exact(&mut byte).await.unwrap();
        proxies.set_link(one, two, false).unwrap();
        client.write_all(b"b").await.unwrap();
        let held = tokio::time::timeout(Duration::from_millis(200), served.read_exact(&mut byte)).await;
        assert!(held.is_err(), "a cut link delivered bytes");
        served.write_all(b"c").await.unwrap();
        client.read_exact(&mut byte).await.unwrap();
        assert_eq!(&byte, b"c", "the other direction is still open");
        proxies.set_link(one, two, true).unwrap();
        served.read_exact(&mut byte).await.unwrap();
        assert_eq!(&byte, b"b");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn late_data_arrives_although_its_sender_saw_the_connection_close() {
        let mut proxies = Proxies::new(vec![1], Handle::current()).unwrap();
        let (bound, advertised) = proxies.addresses(1).kafka;
        let server = TcpListener::bind(&bound).await.unwrap();
        let late =
            LateData { mean_interval: Duration::ZERO, silence: Duration::ZERO, delay_max: Duration::ZERO };
        assert!(proxies.set_late_data(Traffic::KafkaClients, Some(late)));
        let mut client = TcpStream::connect(&advertised).await.unwrap();
        client.write_all(b"a").await.unwrap();
        let (mut served, _) = server.accept().await.unwrap();
        assert_eq!(served.read_u8().await.unwrap(), b'a');
        served.write_all(b"b").await.unwrap();
        assert!(client.read_u8().await.is_err(), "the sender got a response");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_connection_of_no_node_counts_as_a_client() {
        let mut proxies = Proxies::new(vec![1, 2], Handle::current()).unwrap();
        let (bound, advertised) = proxies.addresses(2).grpc;
        let server = TcpListener::bind(&bound).await.unwrap();
        proxies.set_link(Endpoint::Clients, Endpoint::Node(2), false).unwrap();
        let mut client = TcpStream::connect(&advertised).await.unwrap();
        client.write_all(b"a").await.unwrap();
        let made = tokio::time::timeout(Duration::from_millis(200), server.accept()).await;
        assert!(made.is_err(), "a client connected over a cut link");
        proxies.set_link(Endpoint::Clients, Endpoint::Node(2), true).unwrap();
        let (mut served, _) = server.accept().await.unwrap();
        let mut byte = [0];
        served.read_exact(&mut byte).await.unwrap();
    }
}
