//! What a topic's configs demand of elections, and of the ISR with which a reassignment ends.

use vltava_model::NodeId;
use vltava_model::racks::{BrokerRacks, MinInsync, PreferredRacks};

/// Whether a replica that lacks committed records may lead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UncleanElection {
    Forbidden,
    /// When no clean candidate can lead.
    Allowed,
    /// Requested by an administrator: even a new replica that never was in sync may lead.
    Forced,
}

/// The topic configs that affect elections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ElectionRules<'a> {
    /// `min.insync.replicas`.
    pub min_insync_replicas: u32,
    /// `min.insync.racks`.
    pub min_insync_racks: u32,
    /// `leader.preferred.racks`.
    pub preferred_racks: PreferredRacks<'a>,
    /// `unclean.leader.election.enable`.
    pub unclean: UncleanElection,
}

impl ElectionRules<'_> {
    /// Rules that ignore racks and forbid unclean elections.
    #[cfg(test)]
    pub const fn clean(min_insync_replicas: u32) -> Self {
        Self {
            min_insync_replicas,
            min_insync_racks: 1,
            preferred_racks: PreferredRacks::NONE,
            unclean: UncleanElection::Forbidden,
        }
    }

    /// Whether this ISR can commit records of a partition with so many replicas.
    pub fn is_enough(self, isr: &[NodeId], replicas: usize, racks: &BrokerRacks) -> bool {
        MinInsync::new(self.min_insync_replicas, self.min_insync_racks, replicas)
            .is_met_by(isr.iter().copied(), racks)
    }

    pub fn depends_on_racks(self) -> bool {
        self.min_insync_racks > 1 || !self.preferred_racks.is_empty()
    }
}
