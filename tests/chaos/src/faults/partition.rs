//! Network partitions: some links drop everything, in one direction or both.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::{Fallible, Fault, Injection, Testbed};
use crate::cluster::Role;
use crate::net::Endpoint;
use crate::zones::{RACKS, rack_of};

#[derive(Clone, Copy, Debug)]
pub enum PartitionKind {
    /// The nodes form two groups; clients reach one of them or both.
    Split,
    /// A leader is cut off from all other nodes or those of one role, and possibly from the clients.
    Leader,
    /// Packets from one node to some others are lost, but not those in the opposite direction; or the
    /// reverse.
    OneWay,
    /// Two groups, and one node that still reaches both.
    Bridge,
    /// A zone is cut off from both others, but not from the clients.
    Zone,
    /// A zone is cut off from both others and from the clients.
    SilentZone,
    /// Two zones are cut off from each other, and both reach the third.
    ZonePair,
    /// A broker is cut off from all other nodes or all other brokers, but not from the clients.
    Broker,
}

pub struct Partition {
    kind: PartitionKind,
    cuts: Vec<(Endpoint, Endpoint)>,
}

impl Partition {
    pub fn new(kind: PartitionKind) -> Self {
        Self { kind, cuts: Vec::new() }
    }
}

fn links_between(left: &[Endpoint], right: &[Endpoint]) -> Vec<(Endpoint, Endpoint)> {
    left.iter().flat_map(|a| right.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).collect()
}

fn names(endpoints: &[Endpoint]) -> String {
    endpoints.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn node_ids(endpoints: &[Endpoint]) -> Vec<u32> {
    let nodes = endpoints.iter().filter_map(|endpoint| match endpoint {
        Endpoint::Node(id) => Some(*id),
        Endpoint::Clients => None,
    });
    nodes.collect()
}

fn split(all: &[Endpoint], rng: &mut StdRng) -> (Vec<(Endpoint, Endpoint)>, Injection) {
    let small = rng.random_range(1..=all.len() / 2);
    let (left, right) = all.split_at(small);
    let mut right = right.to_vec();
    let detail = format!("{} from {}", names(left), names(&right));
    if rng.random_bool(0.5) {
        right.push(Endpoint::Clients);
    }
    (links_between(left, &right), Injection::new(node_ids(left), detail))
}

fn one_way(all: &[Endpoint], rng: &mut StdRng) -> (Vec<(Endpoint, Endpoint)>, Injection) {
    let one = all[0];
    let others = &all[1..];
    let some = rng.random_range(1..=others.len());
    let others = &others[..some];
    if rng.random_bool(0.5) {
        let cuts = others.iter().map(|other| (one, *other)).collect();
        (cuts, Injection::new(node_ids(&[one]), format!("{one} to {}", names(others))))
    } else {
        let cuts = others.iter().map(|other| (*other, one)).collect();
        (cuts, Injection::new(node_ids(&[one]), format!("{} to {one}", names(others))))
    }
}

fn bridge(all: &[Endpoint]) -> (Vec<(Endpoint, Endpoint)>, Injection) {
    let middle = all[0];
    let rest = &all[1..];
    let (left, right) = rest.split_at(rest.len() / 2);
    let detail = format!("{} from {}, {middle} reaches both", names(left), names(right));
    (links_between(left, right), Injection::new(node_ids(left), detail))
}

fn separate(inside: &[Endpoint], outside: &[Endpoint]) -> (Vec<(Endpoint, Endpoint)>, Injection) {
    (links_between(inside, outside), Injection::new(node_ids(inside), format!("from {}", names(outside))))
}

/// The nodes of each zone, with the zones in random order.
fn shuffled_zones(all: &[Endpoint], rng: &mut StdRng) -> [Vec<Endpoint>; 3] {
    let mut racks = RACKS;
    racks.shuffle(rng);
    racks
        .map(|rack| node_ids(all).into_iter().filter(|id| rack_of(*id) == rack).map(Endpoint::Node).collect())
}

fn isolate_broker(testbed: &Testbed, rng: &mut StdRng) -> Option<(Vec<(Endpoint, Endpoint)>, Injection)> {
    let mut nodes = testbed.cluster.ids(Role::Broker);
    let broker = *nodes.choose(rng)?;
    if rng.random_bool(0.5) {
        nodes.extend(testbed.cluster.ids(Role::Controller));
    }
    let others: Vec<Endpoint> = nodes.into_iter().filter(|id| *id != broker).map(Endpoint::Node).collect();
    Some(separate(&[Endpoint::Node(broker)], &others))
}

impl Partition {
    fn isolate_leader(
        testbed: &Testbed,
        all: &[Endpoint],
        rng: &mut StdRng,
    ) -> Option<(Vec<(Endpoint, Endpoint)>, Injection)> {
        let (leader, leads) = testbed.random_leader(rng)?;
        let one = Endpoint::Node(leader);
        let mut others: Vec<Endpoint> = all.iter().copied().filter(|endpoint| *endpoint != one).collect();
        let from = *["all", "all nodes", "the controllers", "the brokers"].choose(rng)?;
        let role = match from {
            "the controllers" => Some(Role::Controller),
            "the brokers" => Some(Role::Broker),
            _ => None,
        };
        if let Some(role) = role {
            let of_role = testbed.cluster.ids(role);
            others.retain(|endpoint| node_ids(&[*endpoint]).iter().any(|id| of_role.contains(id)));
        }
        if from == "all" {
            others.push(Endpoint::Clients);
        }
        let detail = format!("from {from}; it leads {} partitions", leads.len());
        Some((links_between(&[one], &others), Injection::new(vec![leader], detail)))
    }
}

impl Fault for Partition {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let mut all: Vec<Endpoint> =
            testbed.cluster.nodes().iter().map(|node| Endpoint::Node(node.id)).collect();
        all.shuffle(rng);
        let chosen = match self.kind {
            PartitionKind::Split => Some(split(&all, rng)),
            PartitionKind::OneWay => Some(one_way(&all, rng)),
            PartitionKind::Bridge => Some(bridge(&all)),
            PartitionKind::Leader => Self::isolate_leader(testbed, &all, rng),
            PartitionKind::Broker => isolate_broker(testbed, rng),
            PartitionKind::Zone => {
                let [zone, second, third] = shuffled_zones(&all, rng);
                Some(separate(&zone, &[second, third].concat()))
            }
            PartitionKind::SilentZone => {
                let [zone, second, third] = shuffled_zones(&all, rng);
                Some(separate(&zone, &[second, third, vec![Endpoint::Clients]].concat()))
            }
            PartitionKind::ZonePair => {
                let [zone, second, _] = shuffled_zones(&all, rng);
                Some(separate(&zone, &second))
            }
        };
        let Some((cuts, injection)) = chosen else { return Ok(None) };
        for (from, to) in &cuts {
            testbed.cluster.net.cut(*from, *to)?;
        }
        self.cuts = cuts;
        Ok(Some(injection))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        for (from, to) in std::mem::take(&mut self.cuts) {
            testbed.cluster.net.restore(from, to)?;
        }
        Ok(())
    }
}
