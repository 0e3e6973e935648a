//! Which nodes are in which rack.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::NodeId;
use vltava_model::racks::BrokerRacks;
use vltava_proto::v1::BrokerMetadata;

use crate::ClusterSnapshot;

#[derive(Default, Debug)]
pub struct Topology {
    pub racks: BTreeMap<String, BTreeSet<u32>>,
    /// Nodes without `broker.rack`, which may be anywhere.
    pub unplaced: BTreeSet<u32>,
}

#[derive(Debug, thiserror::Error)]
pub enum UnknownRack {
    #[error("there is no rack '{0}': broker.rack is not set on any broker")]
    NoRacks(String),
    #[error("there is no rack '{name}'; the racks are {}", known.join(", "))]
    NotAmong { name: String, known: Vec<String> },
}

impl Topology {
    /// The registered brokers, and the controllers that responded.
    pub fn of(snapshot: &ClusterSnapshot) -> Self {
        let mut nodes = BTreeMap::new();
        let controllers =
            snapshot.quorum.iter().flat_map(|quorum| quorum.voters.iter().chain(&quorum.observers));
        for controller in controllers.filter(|controller| controller.silence.is_none()) {
            nodes.insert(controller.id, controller.condition.as_ref().and_then(|it| it.rack.as_deref()));
        }
        let brokers = snapshot.cluster.iter().flat_map(|cluster| &cluster.brokers);
        nodes.extend(brokers.map(|broker| (broker.node_id, broker.rack.as_deref())));
        nodes.into_iter().collect()
    }

    /// # Errors
    /// When no node is in that rack.
    pub fn nodes_in(&self, rack: &str) -> Result<&BTreeSet<u32>, UnknownRack> {
        self.racks.get(rack).ok_or_else(|| match self.racks.is_empty() {
            true => UnknownRack::NoRacks(rack.to_owned()),
            false => {
                UnknownRack::NotAmong { name: rack.to_owned(), known: self.racks.keys().cloned().collect() }
            }
        })
    }
}

impl<'a> FromIterator<(u32, Option<&'a str>)> for Topology {
    fn from_iter<I: IntoIterator<Item = (u32, Option<&'a str>)>>(nodes: I) -> Self {
        let mut topology = Self::default();
        for (node, rack) in nodes {
            match rack {
                Some(rack) => topology.racks.entry(rack.to_owned()).or_default().insert(node),
                None => topology.unplaced.insert(node),
            };
        }
        topology
    }
}

pub fn broker_racks(brokers: &[BrokerMetadata]) -> BrokerRacks {
    brokers.iter().filter_map(|broker| Some((NodeId::new(broker.node_id), broker.rack.clone()?))).collect()
}
