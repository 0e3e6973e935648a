//! A call that a third broker passes on, because the link between its ends is broken.
//!
//! The sender puts a prefix before the call's path, as in `/vltava.v1.Detour/own/3/vltava.v1.Log/Fetch`.

use rand::seq::IndexedRandom;
use tonic::transport::Uri;
use vltava_metadata::Image;
use vltava_model::NodeId;

use crate::links::Links;

pub const SERVICE: &str = "vltava.v1.Detour";

/// Calls for clients have their own connections on both legs, so that they cannot use up the streams or the window
/// of the broker's own calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lane {
    Own,
    Relayed,
}

impl Lane {
    const fn name(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::Relayed => "relayed",
        }
    }
}

#[derive(PartialEq, Eq, Debug)]
pub struct Detour {
    pub destination: NodeId,
    pub lane: Lane,
    /// The call's path at the destination.
    pub method: Uri,
}

impl Detour {
    /// Returns `None` for a malformed path, and for a detour within a detour, which could loop.
    pub fn parse(path: &str) -> Option<Self> {
        let (lane, rest) = strip_service(path)?.split_once('/')?;
        let (destination, method) = rest.split_at(rest.find('/')?);
        if strip_service(method).is_some() {
            return None;
        }
        Some(Self {
            destination: NodeId::new(destination.parse().ok()?),
            lane: [Lane::Own, Lane::Relayed].into_iter().find(|it| it.name() == lane)?,
            method: method.parse().ok()?,
        })
    }
}

fn strip_service(path: &str) -> Option<&str> {
    path.strip_prefix('/')?.strip_prefix(SERVICE)?.strip_prefix('/')
}

/// The prefix that asks a broker to pass a call on.
pub(super) fn origin(destination: NodeId, lane: Lane) -> Uri {
    format!("/{SERVICE}/{}/{}", lane.name(), destination.get()).parse().expect("it is a valid path")
}

/// The third broker for a call from the first of `ends` to the second, or `None` for a direct call. The choice is
/// random, so that retries find one that reaches both.
pub(super) fn choose(image: &Image, links: &Links, ends: [NodeId; 2]) -> Option<NodeId> {
    let [_, destination] = ends;
    // Nobody is expected to reach a fenced broker.
    if !links.is_suspect(destination) || image.live_brokers().all(|broker| broker.node_id != destination) {
        return None;
    }
    let brokers = image.active_brokers().map(|broker| broker.node_id);
    let candidates: Vec<_> =
        brokers.filter(|node| !ends.contains(node) && !links.is_suspect(*node)).collect();
    // A broken link between two zones usually affects all their brokers.
    let racks = ends.map(|node| image.rack_of(node));
    let weight = |node: &NodeId| if racks.contains(&image.rack_of(*node)) { 1_u32 } else { 20 };
    candidates.choose_weighted(&mut rand::rng(), weight).ok().copied()
}
