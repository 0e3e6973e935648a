//! Addresses of the other controllers.
//!
//! Raft's membership has an address for each member, but only a quorum can change it. A cluster whose
//! addresses changed while it was down has no quorum. So each member is probed at all its known addresses:
//! from this node's `controller.quorum.voters`, from the membership, and from other controllers' reports. An
//! address counts only after the member itself has responded there, with its node id and directory id: see
//! `raft/discovery.rs`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;
use vltava_model::IncarnationId;
use vltava_model::locking::MutexExt;
use vltava_raft_store::VoterId;

use crate::options::ConfiguredVoter;

/// How many reported addresses are kept for each member.
const REPORTED_MAX: usize = 4;
/// The longest address that is accepted from others: a host name has 253 bytes at most.
pub(super) const LENGTH_MAX: usize = 300;

/// Known addresses of the quorum's members.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    configured: BTreeMap<u32, String>,
    members: Mutex<BTreeMap<VoterId, MemberAddresses>>,
    /// Notified when a member is reported at another address than the one in use.
    reported: Notify,
}

#[derive(Debug, Default)]
struct MemberAddresses {
    /// Where it last responded.
    confirmed: Option<String>,
    /// Where it may be, according to itself or to other controllers.
    reported: Vec<String>,
    /// The process that last responded at its address.
    process: Option<IncarnationId>,
}

impl Addresses {
    pub(crate) fn new(voters: &[ConfiguredVoter]) -> Self {
        let configured = voters.iter().map(|voter| (voter.node.get(), voter.address.clone())).collect();
        Self { configured, ..Self::default() }
    }

    /// The address to use for a member that the membership has at `member_address`.
    pub(crate) fn of(&self, member: VoterId, member_address: &str) -> String {
        let confirmed = self.confirmed(member);
        let configured = || self.configured.get(&member.node).cloned();
        confirmed.or_else(configured).unwrap_or_else(|| member_address.to_owned())
    }

    /// The address of a member's node in this node's config file.
    pub(crate) fn configured(&self, member: VoterId) -> Option<&String> {
        self.configured.get(&member.node)
    }

    /// Where a member last responded.
    pub(crate) fn confirmed(&self, member: VoterId) -> Option<String> {
        self.members().get(&member).and_then(|known| known.confirmed.clone())
    }

    /// Every address at which a member may be, without duplicates. The first one at which it responds is the
    /// one to use.
    pub(crate) fn candidates(&self, member: VoterId, member_address: &str) -> Vec<String> {
        let members = self.members();
        let known = members.get(&member);
        let configured = self.configured.get(&member.node).map(String::as_str);
        let confirmed = known.and_then(|known| known.confirmed.as_deref());
        let reported = known.into_iter().flat_map(|known| known.reported.iter().map(String::as_str));
        let all = configured.into_iter().chain([member_address]).chain(confirmed).chain(reported);
        let mut candidates: Vec<String> = Vec::new();
        for address in all.filter(|address| !address.is_empty()) {
            if !candidates.iter().any(|candidate| candidate == address) {
                candidates.push(address.to_owned());
            }
        }
        candidates
    }

    /// Records an address that was reported for a member. The caller has checked that it is a member.
    pub(crate) fn report(&self, member: VoterId, member_address: &str, address: &str) {
        if address.is_empty() || address.len() > LENGTH_MAX {
            return;
        }
        if self.of(member, member_address) == address {
            return;
        }
        if !self.candidates(member, member_address).iter().any(|candidate| candidate == address) {
            let mut members = self.members();
            let reported = &mut members.entry(member).or_default().reported;
            if reported.len() == REPORTED_MAX {
                reported.remove(0);
            }
            reported.push(address.to_owned());
        }
        self.reported.notify_one();
    }

    /// The member responded at `address`: other reports are outdated.
    pub(crate) fn confirm(&self, member: VoterId, address: &str) {
        let confirmed = MemberAddresses { confirmed: Some(address.to_owned()), ..MemberAddresses::default() };
        let before = self.members().insert(member, confirmed);
        if before.and_then(|before| before.confirmed).is_none_or(|before| before != address) {
            tracing::info!(controller = member.node, address, "found a controller");
        }
    }

    pub(crate) fn process(&self, member: VoterId) -> Option<IncarnationId> {
        self.members().get(&member)?.process
    }

    /// Records the process that has responded at a member's address.
    pub(crate) fn set_process(&self, member: VoterId, incarnation_id: &[u8]) {
        self.members().entry(member).or_default().process = IncarnationId::from_slice(incarnation_id);
    }

    /// Waits until a member is reported at another address than the one in use.
    pub(crate) async fn wait_for_report(&self) {
        self.reported.notified().await;
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<VoterId, MemberAddresses>> {
        self.members.locked()
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::NodeId;

    use super::*;

    const TWO: VoterId = VoterId::new(2, 22);

    fn addresses() -> Addresses {
        Addresses::new(&[ConfiguredVoter { node: NodeId::new(2), address: "config:1".into() }])
    }

    #[test]
    fn the_config_file_comes_first_until_the_member_responds_elsewhere() {
        let known = addresses();
        assert_eq!(known.of(TWO, "member:1"), "config:1");
        known.report(TWO, "member:1", "reported:1");
        assert_eq!(known.candidates(TWO, "member:1"), ["config:1", "member:1", "reported:1"]);
        assert_eq!(known.of(TWO, "member:1"), "config:1", "a report alone changes nothing");
        known.confirm(TWO, "reported:1");
        assert_eq!(known.of(TWO, "member:1"), "reported:1");
        assert_eq!(known.of(VoterId::new(3, 33), "member:3"), "member:3", "no config file names it");
    }

    #[test]
    fn another_disk_of_the_same_node_is_another_member() {
        let known = addresses();
        known.confirm(TWO, "new:1");
        assert_eq!(known.confirmed(VoterId::new(2, 23)), None);
    }

    #[test]
    fn reports_are_bounded() {
        let known = addresses();
        for port in 0..100 {
            known.report(TWO, "member:1", &format!("reported:{port}"));
        }
        known.report(TWO, "member:1", &"x".repeat(LENGTH_MAX + 1));
        known.report(TWO, "member:1", "");
        let candidates = known.candidates(TWO, "member:1");
        assert_eq!(candidates.len(), 2 + REPORTED_MAX);
        assert_eq!(candidates.last().map(String::as_str), Some("reported:99"));
    }
}
