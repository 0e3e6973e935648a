//! A history in memory, for harnesses that check it in the process that recorded it.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use vltava_history::Recorder;
use vltava_history::check::{self, Judgement, Verdict};
use vltava_history::event::{At, Begin, Event, RunId};
use vltava_history::format::Reader;
use vltava_history::recorder::InMemoryHistory;

use crate::{Harness, lock};

/// How many of the checker's violations are described.
const DESCRIBED_MAX: usize = 20;

pub struct MemoryHistory {
    pub recorder: Recorder,
    memory: InMemoryHistory,
    /// Violations that the history can't show.
    reported: Mutex<Vec<String>>,
}

impl MemoryHistory {
    pub fn new(title: &str, seed: u64) -> Self {
        let (recorder, memory) = Recorder::in_memory(Begin {
            run: RunId::new(seed ^ 0x5EED),
            seed,
            title: title.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started_unix_ms: 0,
        });
        Self { recorder, memory, reported: Mutex::default() }
    }

    pub fn report(&self, violation: String) {
        lock(&self.reported).push(violation);
    }

    pub fn reported(&self) -> Vec<String> {
        lock(&self.reported).clone()
    }

    /// Ends the history and checks it. Also returns all problems as text, reported ones first.
    pub fn check(&self, now: At) -> (Verdict, Vec<String>) {
        self.recorder.finish(now).expect("writing to memory does not fail");
        let bytes = self.memory.bytes();
        let events = Reader::new(&bytes[..]).and_then(Iterator::collect::<Result<Vec<Event>, _>>);
        let events = events.expect("the recorder writes a readable history");
        let verdict = check::check_events(&events, check::Options::default());
        let mut problems = self.reported();
        for violation in verdict.violations.detailed().iter().take(DESCRIBED_MAX) {
            let check::Violation { kind, place, text, operations, .. } = violation;
            problems.push(format!("{kind:?} at {place}: {text}; {operations:?}"));
        }
        if verdict.judgement() == Judgement::Inconclusive {
            problems.push(format!(
                "the final read did not reach {} acknowledged records and {} of committed transactions",
                verdict.counts.unread, verdict.counts.undelivered
            ));
        }
        (verdict, problems)
    }
}

/// A harness with a history in memory, on the real clock.
pub struct RealTimeHarness {
    pub history: MemoryHistory,
    started: Instant,
}

impl RealTimeHarness {
    pub fn new(title: &str) -> Arc<Self> {
        Arc::new(Self { history: MemoryHistory::new(title, rand::random()), started: Instant::now() })
    }
}

impl Harness for RealTimeHarness {
    fn recorder(&self) -> &Recorder {
        &self.history.recorder
    }

    fn now(&self) -> At {
        At::new(self.started.elapsed())
    }

    fn report(&self, violation: String) {
        self.history.report(violation);
    }
}
