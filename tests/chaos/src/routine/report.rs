//! The log of a round, its violations, and the known errors that occurred.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use super::application::Application;
use super::known_errors::{self, KnownError, Target};
use super::plan::Step;

pub struct Report(Mutex<State>);

struct State {
    log: File,
    target: Target,
    step: Step,
    /// The applications whose current client was opened before their topic was recreated.
    older_than_topic: BTreeSet<String>,
    /// Each text with its number of occurrences.
    violations: BTreeMap<String, usize>,
    tolerated: BTreeMap<String, usize>,
}

impl Report {
    pub fn create(log: &Path, target: Target) -> io::Result<Self> {
        Ok(Self(Mutex::new(State {
            log: File::create(log)?,
            target,
            step: Step::default(),
            older_than_topic: BTreeSet::new(),
            violations: BTreeMap::new(),
            tolerated: BTreeMap::new(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a line only to the file.
    pub fn note(&self, message: &str) {
        let line = format!("{} {message}", time_of_day());
        if let Err(error) = writeln!(self.state().log, "{line}") {
            eprintln!("{line} (the log can't be written: {error})");
        }
    }

    pub fn log(&self, message: &str) {
        eprintln!("{} {message}", time_of_day());
        self.note(message);
    }

    pub fn begin(&self, step: &Step) {
        self.state().step = step.clone();
    }

    pub fn record_new_topic(&self, application: &Application) {
        self.state().older_than_topic.insert(application.name());
    }

    pub fn record_new_client(&self, application: &Application) {
        self.state().older_than_topic.remove(&application.name());
    }

    pub fn violation(&self, message: &str) {
        if count(&mut self.state().violations, message.to_owned()) == 1 {
            self.log(&format!("VIOLATION: {message}"));
        }
    }

    /// The entry that excuses this error in the current step.
    pub fn find_known(&self, application: &Application, error: &str) -> Option<&'static KnownError> {
        let state = self.state();
        let is_older_than_topic = state.older_than_topic.contains(&application.name());
        known_errors::find(application, &state.step, is_older_than_topic, error, state.target)
    }

    /// Records an error that reached an application. It is a violation unless it is a known one.
    pub fn error(&self, application: &Application, error: &str) {
        let step = self.state().step.clone();
        let message = format!("{} in {step}: {error}", application.name());
        match self.find_known(application, error) {
            Some(known) => {
                self.note(&format!("known: {message}"));
                count(
                    &mut self.state().tolerated,
                    format!("{}: {}", application.library.name(), known.reason),
                );
            }
            None => self.violation(&message),
        }
    }

    pub fn has_passed(&self) -> bool {
        self.state().violations.is_empty()
    }

    pub fn summary(&self) -> String {
        let state = self.state();
        let mut text = String::new();
        for (title, messages) in [("known errors", &state.tolerated), ("violations", &state.violations)] {
            let _ = writeln!(text, "{title}: {}", messages.values().sum::<usize>());
            for (message, times) in messages {
                let _ = writeln!(text, "{times:>6} x {message}");
            }
        }
        text
    }
}

fn count(counts: &mut BTreeMap<String, usize>, message: String) -> usize {
    *counts.entry(message).and_modify(|times| *times += 1).or_insert(1)
}

/// In UTC, like the logs of the nodes.
fn time_of_day() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = now.as_secs();
    format!(
        "{:02}:{:02}:{:02}.{:03}",
        seconds / 3600 % 24,
        seconds / 60 % 60,
        seconds % 60,
        now.subsec_millis()
    )
}
