//! The replicas that moved partitions must end up with, given that responses may be late or lost.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// The replicas that partitions must have once all moves have completed. Clones share it.
#[derive(Clone, Default)]
pub struct ExpectedReplicas(Arc<Mutex<BTreeMap<(String, u32), Expectation>>>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Expectation {
    goal: Goal,
    /// Every set of replicas that it may have had when its ongoing move, if any, started.
    origins: Vec<Vec<u32>>,
    /// Whether some request may still be executed, or may not have been.
    pub is_uncertain: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Goal {
    /// These replicas, in this order.
    Replicas(Vec<u32>),
    /// The move was cancelled: those that it had before, in any order.
    Origin,
}

/// The outcome of a request for one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestOutcome {
    Accepted,
    /// It was refused, or there was no response.
    Unknown,
}

impl ExpectedReplicas {
    /// Describes what is wrong with the replicas of a partition, after all moves have completed.
    pub fn find_mismatch(&self, topic: &str, partition: u32, replicas: &[u32]) -> Option<String> {
        let expected = self.lock();
        let expectation = expected.get(&(topic.to_owned(), partition))?;
        let is_expected = match &expectation.goal {
            Goal::Replicas(target) => target == replicas,
            Goal::Origin => expectation.origins.iter().any(|origin| is_same_set(origin, replicas)),
        };
        (!is_expected)
            .then(|| format!("{topic}-{partition} has the replicas {replicas:?}, expected {expectation:?}"))
    }

    /// Self-healing may have moved replicas off this broker, so their partitions' targets are requested again.
    pub fn note_full_disk(&self, broker: u32) {
        for expectation in self.lock().values_mut() {
            expectation.is_uncertain |= expectation.target().contains(&broker)
                || expectation.origins.iter().any(|origin| origin.contains(&broker))
                // The cancelled move may have been an automatic one, away from a target that is not recorded.
                || expectation.goal == Goal::Origin;
        }
    }

    /// How many partitions were moved.
    pub fn count(&self) -> usize {
        self.lock().len()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, u32), Expectation>> {
        crate::lock(&self.0)
    }
}

fn is_same_set(one: &[u32], other: &[u32]) -> bool {
    one.len() == other.len() && one.iter().all(|node| other.contains(node))
}

impl Expectation {
    /// For a partition that was never moved.
    pub fn new(replicas: Vec<u32>) -> Self {
        Self { goal: Goal::Replicas(replicas.clone()), origins: vec![replicas], is_uncertain: false }
    }

    /// Notes a request for other replicas, or with `None` a cancellation.
    pub fn update(&mut self, target: Option<Vec<u32>>, outcome: RequestOutcome) {
        self.is_uncertain |= outcome == RequestOutcome::Unknown;
        if outcome == RequestOutcome::Unknown {
            return;
        }
        // The previous move may or may not have completed; one that can be cancelled has not.
        if let (Goal::Replicas(before), Some(target)) = (&self.goal, &target)
            && before != target
            && !self.origins.contains(before)
        {
            self.origins.push(before.clone());
        }
        self.goal = target.map_or(Goal::Origin, Goal::Replicas);
    }

    /// The replicas to request when the outcome of earlier requests is uncertain.
    pub fn target(&self) -> Vec<u32> {
        match &self.goal {
            Goal::Replicas(target) => target.clone(),
            Goal::Origin => self.origins.first().cloned().unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expected(expectation: &Expectation) -> ExpectedReplicas {
        ExpectedReplicas(Arc::new(Mutex::new([(("t".to_owned(), 0), expectation.clone())].into())))
    }

    #[test]
    fn a_partition_must_have_the_replicas_requested_last() {
        let mut expectation = Expectation::new(vec![1, 2, 3]);
        expectation.update(Some(vec![4, 2, 3]), RequestOutcome::Accepted);
        expectation.update(Some(vec![4, 5]), RequestOutcome::Accepted);
        assert_eq!(expected(&expectation).find_mismatch("t", 0, &[4, 5]), None);
        assert!(
            expected(&expectation).find_mismatch("t", 0, &[5, 4]).is_some(),
            "the first one is the preferred leader"
        );
        assert!(expected(&expectation).find_mismatch("t", 0, &[4, 2, 3]).is_some());
        assert_eq!(expected(&expectation).find_mismatch("t", 1, &[9]), None, "it was never moved");
    }

    #[test]
    fn a_cancelled_move_ends_where_it_began_or_where_the_previous_one_completed() {
        let mut expectation = Expectation::new(vec![1, 2, 3]);
        expectation.update(Some(vec![4, 2, 3]), RequestOutcome::Accepted);
        expectation.update(Some(vec![5, 2, 3]), RequestOutcome::Accepted);
        expectation.update(None, RequestOutcome::Accepted);
        let expected = expected(&expectation);
        assert_eq!(expected.find_mismatch("t", 0, &[3, 2, 1]), None);
        assert_eq!(expected.find_mismatch("t", 0, &[4, 2, 3]), None);
        assert!(expected.find_mismatch("t", 0, &[5, 2, 3]).is_some(), "it was cancelled");
    }

    #[test]
    fn after_a_lost_response_the_last_certain_target_is_requested_again() {
        let mut expectation = Expectation::new(vec![1, 2, 3]);
        expectation.update(Some(vec![4, 5, 6]), RequestOutcome::Unknown);
        assert!(expectation.is_uncertain);
        assert_eq!(expectation.target(), [1, 2, 3]);
    }
}
