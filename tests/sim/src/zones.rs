//! Availability zones: the rack of each machine, the delays between racks, and the topic configs that use them.
//!
//! A run without zones draws no random number here, so its seed keeps its meaning.

use std::sync::OnceLock;

use rand::RngExt;

use crate::clock::Millis;
use crate::machine::{Machine, Role};
use crate::net;
use crate::random::{self, Random};

pub const RACKS: [&str; 3] = ["a", "b", "c"];

static ZONES: OnceLock<Zones> = OnceLock::new();

#[derive(Clone, Copy, Debug)]
pub struct Zones {
    pub brokers: u32,
    /// With two, the third rack has only a controller.
    broker_racks: usize,
    /// The one-way delay between two racks, by the index of the remaining rack.
    delays: [Millis; 3],
}

impl Zones {
    /// In two racks, `min.insync.replicas=2` no longer implies that a record is in both, so topics set
    /// `min.insync.racks`.
    pub fn has_min_racks(&self) -> bool {
        self.broker_racks == 2
    }
}

/// Must be called before the world is created.
pub fn enable(seed: u64, has_moves: bool) -> Zones {
    let mut random = random::stream(seed, "zone layout");
    // The random targets of moves would violate `min.insync.racks`.
    let broker_racks = if !has_moves && random.random_bool(0.5) { 2 } else { 3 };
    let needs_spare_brokers = has_moves || crate::healing::is_enabled();
    let brokers_per_rack =
        if needs_spare_brokers || broker_racks == 2 { 2 } else { random.random_range(1..=2) };
    let delay_max = [2, 15, 50][random.random_range(0..3)];
    let delays = RACKS.map(|_| random.random_range(1..=delay_max));
    *ZONES.get_or_init(|| Zones { brokers: broker_racks as u32 * brokers_per_rack, broker_racks, delays })
}

pub fn is_enabled() -> bool {
    ZONES.get().is_some()
}

pub fn has_min_racks() -> bool {
    ZONES.get().is_some_and(Zones::has_min_racks)
}

pub fn node_rack(role: Role) -> Option<&'static str> {
    let zones = ZONES.get()?;
    match role {
        Role::Controller(node) => Some(RACKS[node as usize % RACKS.len()]),
        Role::Broker(node) => Some(RACKS[node as usize % zones.broker_racks]),
        Role::Client => None,
    }
}

/// Workers are numbered from 1.
pub fn worker_rack(number: u32) -> Option<&'static str> {
    is_enabled().then(|| RACKS[(number as usize - 1) % RACKS.len()])
}

/// Delays the links between machines in different racks.
pub fn delay_links(machines: &[Machine]) {
    let Some(zones) = ZONES.get() else { return };
    for from in machines {
        for to in machines {
            let (Some(one), Some(other)) = (from.rack, to.rack) else { continue };
            if one != other
                && let Some(remaining) = RACKS.iter().position(|rack| ![one, other].contains(rack))
            {
                net::change_link(from.id, to.id, |link| link.lengthen(zones.delays[remaining]));
            }
        }
    }
}

pub fn draw_configs(random: &mut Random) -> Vec<(&'static str, String)> {
    let Some(zones) = ZONES.get() else { return Vec::new() };
    let mut configs = Vec::new();
    if zones.has_min_racks() {
        configs.push(("min.insync.racks", "2".to_owned()));
    }
    if random.random_ratio(1, 3) {
        let rack = RACKS[random.random_range(0..zones.broker_racks)];
        configs.push(("leader.preferred.racks", rack.to_owned()));
    }
    configs
}
