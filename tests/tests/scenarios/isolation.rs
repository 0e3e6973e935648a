//! A running leader is cut off from the network: nothing arrives, nothing is refused, connections stay open.
//! Another replica takes over, clients find it, and the old leader acknowledges nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use vltava_tests::load::{Load, LoadOptions, ManualProducer};
use vltava_tests::{Cluster, ClusterOptions, Network, Role, machine};

use crate::api::{Api, append};
use crate::support::{assert_replicas_agree, conclude, create, progress, wait_in_sync};

const TOPIC: &str = "isolation";
const SOME: u64 = 200;

/// The session timeout of three seconds, plus the failover, the clients' metadata refresh, and a margin for a
/// busy machine.
const FAILOVER_MAX: Duration = Duration::from_secs(7);

/// The same if the leader may be the active controller too: its successor first grants every broker a new
/// session.
const FAILOVER_WITH_ELECTION_MAX: Duration = Duration::from_secs(11);

/// A producer that bypasses the proxies and appends to one broker, one record at a time.
struct DirectProducer {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Vec<bool>>,
}

impl DirectProducer {
    fn start(port: u16, mut producer: ManualProducer) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            let api = Api::new(port);
            let mut attempts = Vec::new();
            while !stopped.load(Ordering::SeqCst) {
                attempts.push(producer.produce(|value| {
                    let mut request = append(TOPIC, 0, value);
                    request.timeout_ms = 500;
                    api.append(request)
                        .map(|response| response.base_offset)
                        .map_err(|error| error.to_string())
                }));
            }
            attempts
        });
        Self { stop, thread }
    }

    fn finish(self) -> Vec<bool> {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.join().expect("it does not panic")
    }
}

/// Cuts the leader off twice, and checks how soon writes resume and that it acknowledges nothing meanwhile.
fn isolate(nodes: Vec<Role>, scenario: &str, within: Duration) {
    let extra = "leader.imbalance.check.interval.seconds = 600".to_owned();
    let options = ClusterOptions { nodes, extra, network: Network::Wires, ..ClusterOptions::default() };
    let mut cluster = Cluster::with(options);
    create(&cluster, TOPIC, 1, 3, &["min.insync.replicas=2"]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 1));
    for round in 0..2 {
        progress(&cluster, &load, SOME);
        let leader = cluster.leader(TOPIC, 0);
        load.longest_gap();
        cluster.wires().cut_off(leader);
        let bystander = DirectProducer::start(
            cluster.node(leader).grpc_listens,
            load.manual_producer(&format!("bystander {round}")),
        );
        progress(&cluster, &load, SOME);
        let gap = load.longest_gap();
        let attempts = bystander.finish();
        let acked = attempts.iter().filter(|is_acked| **is_acked).count();
        eprintln!(
            "{scenario}: leader {leader} was cut off: no acks for {gap:?}; it acknowledged {acked} of {} meanwhile",
            attempts.len()
        );
        assert!(!attempts.is_empty(), "nobody asked the one that was cut off");
        assert_eq!(acked, 0, "one that is cut off acknowledges\n{}", cluster.logs());
        assert!(gap < machine::allow_for_load(within), "{gap:?} without an ack\n{}", cluster.logs());
        cluster.wires().reconnect(leader);
        cluster.wait_ready();
        wait_in_sync(&cluster, TOPIC, 1, 3);
    }
    progress(&cluster, &load, SOME);
    conclude(&mut cluster, load, scenario, TOPIC, 1);
    assert_replicas_agree(&mut cluster, scenario, TOPIC, 1);
}

#[test]
fn an_isolated_leader_is_replaced_within_a_session_and_acknowledges_nothing() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    isolate(nodes, "isolated leader", FAILOVER_MAX);
}

#[test]
fn an_isolated_leader_that_is_a_controller_too_is_replaced_and_acknowledges_nothing() {
    isolate(vec![Role::Both; 3], "isolated node", FAILOVER_WITH_ELECTION_MAX);
}
