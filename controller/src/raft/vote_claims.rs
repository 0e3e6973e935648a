//! The requests of controllers to join the quorum, from their arrival until `succession` reads them.

use std::collections::{BTreeMap, BTreeSet};

use vltava_raft_store::VoterId;

use super::addresses;

/// The most claims that are tracked at once.
pub(super) const CLAIMS_MAX: usize = 32;

/// The request of a controller to follow the quorum.
#[derive(Clone, Debug)]
pub(crate) struct VoteClaim {
    pub address: String,
    /// Whether it has logged in, and an authorizer has allowed it to act as a node.
    pub is_authenticated: bool,
}

/// What requests have revealed since the last round.
#[derive(Debug, Default)]
pub(super) struct SuccessionInbox {
    pub claims: BTreeMap<VoterId, VoteClaim>,
    /// Members that have called. An old directory may be live although its address leads to the new one.
    pub callers: BTreeSet<VoterId>,
}

impl SuccessionInbox {
    pub fn add_claim(&mut self, claimant: VoterId, claim: VoteClaim) {
        if self.claims.len() < CLAIMS_MAX && claim.address.len() <= addresses::LENGTH_MAX {
            self.claims.insert(claimant, claim);
        }
    }
}
