//! Counts the seeds of a search that reach each marked branch.

use std::collections::BTreeMap;

use vltava_model::branches::Branch;

/// Begins the line of a run's output that lists its branches.
const LABEL: &str = "branches reached: ";

/// The line for this process's run.
pub fn report() -> String {
    let reached = Branch::ALL.iter().filter(|branch| branch.is_reached());
    format!("{LABEL}{}", reached.map(|branch| format!("{branch:?}")).collect::<Vec<_>>().join(" "))
}

#[derive(Default)]
pub struct BranchCoverage(BTreeMap<Branch, u64>);

impl BranchCoverage {
    pub fn add_run(&mut self, output: &str) {
        let line = output.lines().find_map(|line| line.strip_prefix(LABEL)).unwrap_or_default();
        for branch in Branch::ALL {
            let name = format!("{branch:?}");
            if line.split(' ').any(|reached| reached == name) {
                *self.0.entry(*branch).or_default() += 1;
            }
        }
    }

    pub fn unreached(&self) -> Vec<Branch> {
        Branch::ALL.iter().copied().filter(|branch| !self.0.contains_key(branch)).collect()
    }

    pub fn describe(&self) -> String {
        format!("seeds that reached each branch: {:?}; never reached: {:?}", self.0, self.unreached())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_branch_is_unreached_until_a_run_reports_it() {
        let mut coverage = BranchCoverage::default();
        coverage.add_run("PANIC in ReliefTurn");
        assert_eq!(coverage.unreached(), Branch::ALL);
        Branch::ReliefTurn.mark();
        coverage.add_run(&format!("seed 1\n{}\ntrace 00", report()));
        assert!(!coverage.unreached().contains(&Branch::ReliefTurn));
        assert!(coverage.unreached().contains(&Branch::ElectionFromElr));
    }
}
