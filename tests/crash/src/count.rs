//! Counts the outcomes of trials, describes the first failures, and shows progress.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

/// The number of failures that are described.
const SAMPLES: usize = 5;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Default)]
pub struct Counts {
    pub tried: u64,
    pub exact: u64,
    pub ahead: u64,
    pub refused: u64,
    pub lost: u64,
    /// Descriptions of the first few losses and refusals after crashes.
    pub samples: Vec<String>,
    last_progress: Option<Instant>,
}

/// The result of reopening one log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It holds exactly what was acknowledged.
    Exact,
    /// It also holds changes that were in flight at the crash.
    Ahead,
    /// It refused to start or to serve, with a reason.
    Refused(String),
    /// It silently holds something else.
    Lost(String),
}

impl Counts {
    pub const HEAD: &'static str =
        "                                  tried      exact      ahead    refused  silently lost  seconds";

    /// Counts one trial. Losses are always sampled, refusals only with `sample_refusals`.
    pub fn add(&mut self, outcome: Outcome, sample_refusals: bool, case: impl FnOnce() -> String) {
        self.tried += 1;
        self.show_progress();
        let (what, text) = match outcome {
            Outcome::Exact => return self.exact += 1,
            Outcome::Ahead => return self.ahead += 1,
            Outcome::Refused(text) => {
                self.refused += 1;
                if !sample_refusals {
                    return;
                }
                ("refused", text)
            }
            Outcome::Lost(text) => {
                self.lost += 1;
                ("LOST", text)
            }
        };
        // The samples may also hold the traces of earlier trials, which must not displace the first loss.
        if self.samples.len() < SAMPLES || self.lost + self.refused == 1 {
            self.samples.push(format!("{what}: {}: {text}", case()));
        }
    }

    /// Prints progress if stderr is a terminal.
    fn show_progress(&mut self) {
        if !self.tried.is_multiple_of(64) {
            return;
        }
        let now = Instant::now();
        let last = *self.last_progress.get_or_insert(now);
        let mut stderr = std::io::stderr();
        if now.duration_since(last) >= PROGRESS_INTERVAL && stderr.is_terminal() {
            self.last_progress = Some(now);
            // Progress output is best effort.
            let _ = write!(stderr, "\r{} tried, {} refused, {} lost ", self.tried, self.refused, self.lost);
            let _ = stderr.flush();
        }
    }

    pub fn row(&self, name: &str) -> String {
        let Self { tried, exact, ahead, refused, lost, .. } = self;
        format!("{name:<28} {tried:>10} {exact:>10} {ahead:>10} {refused:>10} {lost:>14}")
    }
}
