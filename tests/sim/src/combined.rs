//! The topics of a run that combines features, and the report of the pairs that they exercised.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_history::combined::{Feature, Pair};
use vltava_load::Run;
use vltava_load::workload::combined::{CombinedTopic, draw_setup};

use crate::load::TEMPORARY_PREFIX;

const TOPICS: usize = 3;

/// Begins the line of a run's output that lists its pairs.
const PAIRS_LABEL: &str = "pairs exercised: ";
const SEPARATOR: &str = ", ";

pub fn draw_topics(run: &Run, has_store: bool) -> Vec<Arc<CombinedTopic>> {
    let mut random = run.random("features");
    let draw = |number| {
        let setup = draw_setup(&mut random, has_store);
        // A deletion cancels reassignments, so the final replicas of such a topic cannot be checked.
        let prefix = if setup.has(Feature::Undelete) { TEMPORARY_PREFIX } else { "lasting" };
        Arc::new(CombinedTopic::new(run.clone(), format!("{prefix}-{number}"), setup))
    };
    (0..TOPICS).map(draw).collect()
}

/// A line for each topic, and one with the pairs of features that both had an effect on one checked topic.
pub fn report(topics: &[Arc<CombinedTopic>]) -> String {
    let checked = topics.iter().filter(|topic| topic.is_fully_checked());
    let pairs = checked.flat_map(|topic| Pair::among(&topic.exercised())).collect();
    let mut lines: Vec<_> = topics.iter().map(|topic| topic.summary()).collect();
    lines.push(format!("{PAIRS_LABEL}{}", list(&pairs)));
    lines.join("\n")
}

fn list(pairs: &BTreeSet<Pair>) -> String {
    pairs.iter().map(Pair::to_string).collect::<Vec<_>>().join(SEPARATOR)
}

/// The pairs in a run's output.
pub fn parse_pairs(output: &str) -> BTreeSet<Pair> {
    let line = output.lines().find_map(|line| line.strip_prefix(PAIRS_LABEL)).unwrap_or_default();
    let names: BTreeSet<_> = line.split(SEPARATOR).collect();
    Pair::all().into_iter().filter(|pair| names.contains(pair.to_string().as_str())).collect()
}

/// The coverage of many runs.
pub fn describe_coverage(exercised: &BTreeSet<Pair>) -> String {
    let all = Pair::all();
    let missing = list(&(&all - exercised));
    format!(
        "{} of {} pairs of features exercised; refused or not reached: {missing}",
        exercised.len(),
        all.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_pairs_are_parsed_back() {
        let pairs = Pair::among(&[Feature::Tiering, Feature::KeyOrder, Feature::Undelete].into());
        assert_eq!(parse_pairs(&format!("seed 1\n{PAIRS_LABEL}{}\ntrace 00", list(&pairs))), pairs);
        assert!(parse_pairs("PANIC on b11").is_empty());
    }
}
