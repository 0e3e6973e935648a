//! Turns successive views of a cluster's health into events: a problem or warning begins, changes or ends.
//! Pure: the time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use vltava_health::{Health, Problem};

/// The kind of the problem that no node answers.
const UNREACHABLE: &str = "unreachable";

#[derive(Serialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    Problem,
    Warning,
}

#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    Begins,
    /// There are more or fewer of the kind, or requests are now refused because of it, or no longer.
    Changes,
    Ends,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Event {
    pub change: Change,
    pub severity: Severity,
    pub kind: &'static str,
    /// All of the kind; when it ends, as they were last reported.
    pub problems: Vec<Problem>,
}

/// The texts of problems have figures that change all the time, so they are told apart by their kind.
type Key = (Severity, &'static str);

/// What one round of requests has found.
pub struct Observation {
    found: BTreeMap<Key, Vec<Problem>>,
    /// Otherwise a problem that was not found may still be there.
    is_complete: bool,
}

impl Observation {
    pub fn of(health: &Health) -> Self {
        let problems = health.problems.iter().map(|problem| (Severity::Problem, problem));
        let warnings = health.warnings.iter().map(|warning| (Severity::Warning, warning));
        let is_complete =
            health.active_controller.is_some() && !health.problems.iter().any(Problem::is_unknown);
        Self::new(problems.chain(warnings), is_complete)
    }

    pub fn unreachable(cause: &str) -> Self {
        let problem = Problem {
            kind: UNREACHABLE,
            what: format!("no node of the cluster answers: {cause}"),
            remedy: "see whether the nodes run, and whether they are reached from this machine".to_owned(),
            refuses_requests: true,
        };
        Self::new([(Severity::Problem, &problem)], false)
    }

    fn new<'a>(problems: impl IntoIterator<Item = (Severity, &'a Problem)>, is_complete: bool) -> Self {
        let mut found: BTreeMap<Key, Vec<Problem>> = BTreeMap::new();
        for (severity, problem) in problems {
            found.entry((severity, problem.kind)).or_default().push(problem.clone());
        }
        Self { found, is_complete }
    }
}

pub struct Tracker {
    /// How long a difference has to last before it is reported.
    delay: Duration,
    kinds: BTreeMap<Key, KindState>,
}

#[derive(Default)]
struct KindState {
    reported: Vec<Problem>,
    /// Since when the cluster differs from `reported`, and whether there are any problems of the kind.
    differs: Option<(Duration, bool)>,
}

impl Tracker {
    pub const fn new(delay: Duration) -> Self {
        Self { delay, kinds: BTreeMap::new() }
    }

    /// `now` counts from any fixed time.
    pub fn observe(&mut self, mut observation: Observation, now: Duration) -> Vec<Event> {
        for key in observation.found.keys() {
            self.kinds.entry(*key).or_default();
        }
        let mut events = Vec::new();
        for (key @ (severity, kind), state) in &mut self.kinds {
            let found = observation.found.remove(key).unwrap_or_default();
            let may_be_hidden =
                !observation.is_complete && *kind != UNREACHABLE && found.len() < state.reported.len();
            if may_be_hidden || outline(&found) == outline(&state.reported) {
                state.differs = None;
                continue;
            }
            let is_present = !found.is_empty();
            let known = state.differs.filter(|(_, was_present)| *was_present == is_present);
            let (since, _) = *state.differs.insert(known.unwrap_or((now, is_present)));
            if now.saturating_sub(since) >= self.delay {
                let before =
                    std::mem::replace(state, KindState { reported: found.clone(), differs: None }).reported;
                let (change, problems) = match (before.is_empty(), is_present) {
                    (true, _) => (Change::Begins, found),
                    (false, true) => (Change::Changes, found),
                    (false, false) => (Change::Ends, before),
                };
                events.push(Event { change, severity: *severity, kind, problems });
            }
        }
        self.kinds.retain(|_, state| !state.reported.is_empty() || state.differs.is_some());
        events
    }
}

fn outline(problems: &[Problem]) -> (usize, bool) {
    (problems.len(), problems.iter().any(|problem| problem.refuses_requests))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(kinds: &[&'static str]) -> Observation {
        let warning =
            |kind| Problem { kind, what: String::new(), remedy: String::new(), refuses_requests: false };
        let all: Vec<Problem> = kinds.iter().copied().map(warning).collect();
        Observation::new(all.iter().map(|warning| (Severity::Warning, warning)), true)
    }

    /// Observes every ten seconds; the events with their times.
    fn run(observations: impl IntoIterator<Item = Observation>) -> Vec<(u64, Change, &'static str)> {
        let mut tracker = Tracker::new(Duration::from_secs(10));
        let mut events = Vec::new();
        for (now, observation) in (0..).step_by(10).zip(observations) {
            let new = tracker.observe(observation, Duration::from_secs(now));
            events.extend(new.into_iter().map(|event| (now, event.change, event.kind)));
        }
        events
    }

    #[test]
    fn what_lasts_is_reported_once_when_it_begins_changes_and_ends() {
        let one: &[_] = &["disk"];
        let two: &[_] = &["disk", "disk"];
        let events = run([one, one, one, two, two, two, &[], &[], &[]].map(warnings));
        assert_eq!(
            events,
            [(10, Change::Begins, "disk"), (40, Change::Changes, "disk"), (70, Change::Ends, "disk")]
        );
    }

    #[test]
    fn what_comes_or_goes_for_a_moment_is_not_reported() {
        let on: &[_] = &["clock"];
        assert_eq!(run([on, &[], on, &[]].map(warnings)), []);
        assert_eq!(run([on, on, &[], on, &[], on].map(warnings)), [(10, Change::Begins, "clock")]);
    }

    #[test]
    fn nothing_ends_because_the_cluster_does_not_answer() {
        let disk = || warnings(&["disk"]);
        let away = || Observation::unreachable("refused");
        let events = run([disk(), disk(), away(), away(), away(), disk(), disk()]);
        let expected = [
            (10, Change::Begins, "disk"),
            (30, Change::Begins, UNREACHABLE),
            (60, Change::Ends, UNREACHABLE),
        ];
        assert_eq!(events, expected);
    }
}
