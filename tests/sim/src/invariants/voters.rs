//! What self-healing never does to the quorum, judged by the memberships that leaders propose.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::{DirectoryId, NodeId};

use super::{CheckResult, first_broken};
use crate::clock::Millis;

type VoterSet = BTreeSet<(NodeId, DirectoryId)>;

/// How old a leader's knowledge may be when it proposes a change: a session timeout, and a slow disk or network.
const KNOWLEDGE_AGE_MAX: Millis = 6_000;

#[derive(Default)]
pub struct VoterRules {
    /// The nodes that an administrator has asked to remove, and whether it has asked to add them again.
    requests: BTreeMap<NodeId, bool>,
    /// When each directory's process last ran.
    seen_at: BTreeMap<DirectoryId, Millis>,
    healing_on_at: Option<Millis>,
    changes: BTreeSet<[VoterSet; 2]>,
}

impl VoterRules {
    pub fn allow_removal(&mut self, node: NodeId) {
        self.requests.insert(node, false);
    }

    pub fn allow_addition(&mut self, node: NodeId) {
        self.requests.insert(node, true);
    }

    pub fn change_count(&self) -> usize {
        self.changes.len()
    }

    /// A controller has run, with this mode in its image.
    pub fn observe(&mut self, directory: DirectoryId, is_healing_on: bool, now: Millis) {
        self.seen_at.insert(directory, now);
        if is_healing_on {
            self.healing_on_at = Some(now);
        }
    }

    /// Checks a controller's membership. Every change passes through a joint one.
    pub fn check(&mut self, sets: &[VoterSet], now: Millis) -> CheckResult {
        let [old, new] = sets else { return Ok(()) };
        if !self.changes.insert([old.clone(), new.clone()]) {
            return Ok(());
        }
        self.check_change(old, new, now)
            .map_err(|rule| format!("self-healing {rule} at {now} ms: {old:?} becomes {new:?}"))
    }

    fn check_change(&self, old: &VoterSet, new: &VoterSet, now: Millis) -> Result<(), &'static str> {
        let is_recent = |at: Option<&Millis>| at.is_some_and(|at| now <= at + KNOWLEDGE_AGE_MAX);
        let removed: Vec<_> = old.difference(new).copied().collect();
        let added: Vec<_> = new.difference(old).copied().collect();
        match (&removed[..], &added[..]) {
            ([], []) => Ok(()),
            ([(node, _)], []) if self.requests.contains_key(node) => Ok(()),
            ([], [(node, _)]) if self.requests.contains_key(node) => {
                first_broken([("adds a voter that an administrator removed", !self.requests[node])])
            }
            ([(node, former)], [successor]) if *node == successor.0 => {
                let live = old.intersection(new).filter(|(_, id)| is_recent(self.seen_at.get(id))).count();
                first_broken([
                    ("acts although it is not on", !is_recent(self.healing_on_at.as_ref())),
                    (
                        "returns a vote to a former disk",
                        self.changes.iter().any(|[old, _]| old.contains(successor)),
                    ),
                    ("replaces a voter without a live majority", 2 * live <= old.len()),
                    (
                        "replaces a voter that runs",
                        self.seen_at.get(former) >= self.seen_at.get(&successor.1),
                    ),
                ])
            }
            _ => Err("changes the number of voters"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Directory 31 belongs to node 3.
    fn change(rules: &mut VoterRules, old: &[u32], new: &[u32]) -> CheckResult {
        let voter = |id: &u32| (NodeId::new(id / 10), DirectoryId::new((*id).into()));
        rules.check(&[old, new].map(|ids| ids.iter().map(voter).collect()), 0)
    }

    fn running(directories: &[u128], is_healing_on: bool) -> VoterRules {
        let mut rules = VoterRules::default();
        directories.iter().for_each(|id| rules.observe(DirectoryId::new(*id), is_healing_on, 0));
        rules
    }

    #[test]
    fn each_forbidden_swap_is_reported() {
        let swap = |rules: &mut VoterRules| change(rules, &[10, 20, 30], &[10, 20, 31]);
        let rules = &mut running(&[10, 20, 31], true);
        swap(rules).unwrap();
        assert!(change(rules, &[10, 20, 31], &[10, 20, 30]).unwrap_err().contains("former disk"));
        assert!(swap(&mut running(&[10, 20, 31], false)).unwrap_err().contains("not on"));
        assert!(swap(&mut running(&[10, 31], true)).unwrap_err().contains("live majority"));
        assert!(swap(&mut running(&[10, 20, 30, 31], true)).unwrap_err().contains("that runs"));
    }

    #[test]
    fn only_an_administrator_removes_and_adds_voters() {
        let rules = &mut VoterRules::default();
        assert!(change(rules, &[10, 20, 30], &[10, 30]).unwrap_err().contains("number of voters"));
        assert!(change(rules, &[10, 20, 30], &[10, 20, 30, 40]).unwrap_err().contains("number of voters"));
        rules.allow_removal(NodeId::new(3));
        change(rules, &[10, 20, 30], &[10, 20]).unwrap();
        assert!(change(rules, &[10, 20], &[10, 20, 31]).unwrap_err().contains("administrator removed"));
        rules.allow_addition(NodeId::new(3));
        change(rules, &[10, 20], &[10, 20, 30]).unwrap();
    }
}
