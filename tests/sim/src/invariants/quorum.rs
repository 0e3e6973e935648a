//! A term has one leader. An index has one entry once it was applied anywhere, and every later leader has it.
//! No controller applies an entry that it does not have, or goes back.

use std::collections::BTreeMap;

use vltava_controller::{Position, QuorumView};
use vltava_model::DirectoryId;

use super::{CheckResult, ProcessId};
use crate::host::HostId;

#[derive(Default)]
pub struct Quorum {
    /// The machine and directory of each term's leader.
    leaders: BTreeMap<u64, (HostId, DirectoryId)>,
    /// The term of an entry that was applied, by its index.
    applied: BTreeMap<u64, u64>,
    /// The last index that was applied of each term.
    ends: BTreeMap<u64, u64>,
    last: BTreeMap<ProcessId, QuorumView>,
    term: u64,
}

impl Quorum {
    /// The highest term of any controller.
    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn check(&mut self, process: ProcessId, directory: DirectoryId, view: QuorumView) -> CheckResult {
        let before = self.last.insert(process, view);
        if before == Some(view) {
            return Ok(());
        }
        let host = process.host;
        self.term = self.term.max(view.term);
        if let Some(before) = before {
            if view.term < before.term {
                return Err(format!("Raft: {host} went back from term {} to {}", before.term, view.term));
            }
            let index = |view: QuorumView| view.applied.map(|position| position.index);
            if index(view) < index(before) {
                return Err(format!("Raft: {host} had applied {:?}, now {:?}", before.applied, view.applied));
            }
        }
        if let Some(position) = view.applied {
            self.check_applied(host, position, view.last_index)?;
        }
        if view.is_leader { self.check_leader(host, directory, view) } else { Ok(()) }
    }

    fn check_applied(
        &mut self,
        host: HostId,
        Position { term, index }: Position,
        last: Option<u64>,
    ) -> CheckResult {
        if last.is_none_or(|last| last < index) {
            return Err(format!("Raft: {host} applied entry {index}, its log ends at {last:?}"));
        }
        let known = *self.applied.entry(index).or_insert(term);
        if known != term {
            return Err(format!("Raft: {host} applied entry {index} of term {term}, it was of term {known}"));
        }
        let end = self.ends.entry(term).or_insert(index);
        *end = index.max(*end);
        Ok(())
    }

    fn check_leader(&mut self, host: HostId, directory: DirectoryId, view: QuorumView) -> CheckResult {
        let term = view.term;
        let known = *self.leaders.entry(term).or_insert((host, directory));
        if known != (host, directory) {
            return Err(format!("Raft: {host} leads in term {term}, in which {} led", known.0));
        }
        let must_have = self.ends.range(..=term).map(|(_, end)| *end).max();
        if view.last_index < must_have {
            return Err(format!(
                "Raft: {host} leads in term {term} with entries up to {:?}, {must_have:?} was applied",
                view.last_index
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(
        quorum: &mut Quorum,
        host: u64,
        start: u32,
        term: u64,
        leads: bool,
        last: u64,
        applied: (u64, u64),
    ) -> CheckResult {
        let applied = Some(Position { term: applied.0, index: applied.1 });
        let view = QuorumView { term, is_leader: leads, last_index: Some(last), applied };
        quorum.check(ProcessId { host: HostId(host), start }, DirectoryId::new(host.into()), view)
    }

    #[test]
    fn each_rule_is_reported_when_it_is_broken() {
        let mut quorum = Quorum::default();
        check(&mut quorum, 1, 1, 1, true, 5, (1, 4)).unwrap();
        check(&mut quorum, 2, 1, 1, false, 5, (1, 3)).unwrap();
        let assert_violation = |result: CheckResult, words: &str| {
            let violation = result.unwrap_err();
            assert!(violation.contains(words), "{violation}");
        };
        assert_violation(check(&mut quorum, 2, 2, 1, true, 5, (1, 4)), "in which");
        assert_violation(check(&mut quorum, 2, 3, 2, true, 3, (1, 3)), "was applied");
        assert_violation(check(&mut quorum, 2, 4, 2, false, 5, (2, 4)), "it was of term 1");
        assert_violation(check(&mut quorum, 2, 5, 2, false, 3, (1, 4)), "its log ends");
        check(&mut quorum, 3, 1, 3, false, 5, (1, 4)).unwrap();
        assert_violation(check(&mut quorum, 3, 1, 2, false, 5, (1, 4)), "went back from term");
        assert_violation(check(&mut quorum, 3, 1, 3, false, 5, (1, 3)), "had applied");
        check(&mut quorum, 3, 2, 3, true, 5, (1, 3)).unwrap();
    }
}
