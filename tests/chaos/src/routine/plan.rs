//! The operations of a round, and their order, which depends only on the seed.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

/// How often the quiet clients sleep through the next operations too.
const JOIN_PROBABILITY: f64 = 0.4;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub enum Operation {
    Upgrade,
    Restart,
    Election,
    Move,
    Replace,
    Retention,
    DeleteRecords,
    Compaction,
    Expiry,
    AddPartitions,
    Recreate,
    Certificates,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// The operations between two periods of activity of the quiet clients.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Step(pub Vec<Operation>);

impl Step {
    /// Formats steps as the command line takes them.
    pub fn join(steps: &[Self]) -> String {
        steps.iter().map(Self::to_string).collect::<Vec<_>>().join(",")
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.split('+').map(|name| Operation::from_str(name, false)).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("the start");
        }
        f.write_str(&self.0.iter().map(Operation::to_string).collect::<Vec<_>>().join("+"))
    }
}

/// Draws an order of all operations. The upgrade is first, because the others would test the old release.
pub fn draw(seed: u64) -> Vec<Step> {
    use Operation::*;
    let mut random = StdRng::seed_from_u64(seed);
    // A log that has lost records is a danger once a new replica is copied from it, before the next write.
    let mut removals = [Retention, DeleteRecords, Compaction];
    removals.shuffle(&mut random);
    let mut groups = vec![vec![removals[0], Move], vec![removals[1], Replace], vec![removals[2]]];
    groups.extend([Restart, Election, Expiry, AddPartitions, Recreate, Certificates].map(|it| vec![it]));
    groups.shuffle(&mut random);
    let mut steps: Vec<Step> = Vec::new();
    for group in groups {
        match steps.last_mut() {
            Some(step) if random.random_bool(JOIN_PROBABILITY) => step.0.extend(group),
            _ => steps.push(Step(group)),
        }
    }
    steps.insert(0, Step(vec![Upgrade]));
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_has_each_operation_once_and_can_be_passed_back_as_text() {
        for seed in 0..50 {
            let steps = draw(seed);
            let mut operations: Vec<Operation> = steps.iter().flat_map(|step| step.0.clone()).collect();
            operations.sort();
            assert_eq!(operations, Operation::value_variants());
            let parsed: Result<Vec<Step>, String> = Step::join(&steps).split(',').map(str::parse).collect();
            assert_eq!(parsed, Ok(draw(seed)));
        }
        assert_ne!(draw(1), draw(2));
    }
}
