//! Tells the operator what has happened, and what a command waits for.

use std::time::{Duration, Instant};

use crate::{DeployError, DeployResult};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Shorter waits are routine, and are not reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
pub struct Progress {
    /// Receives the lines for standard output.
    pub on_result: fn(&str),
    /// Receives warnings and the reasons for waiting.
    pub on_note: fn(&str),
    /// The limit of each wait.
    pub timeout: Duration,
}

impl Progress {
    pub(crate) fn report(&self, line: impl AsRef<str>) {
        (self.on_result)(line.as_ref());
    }

    pub(crate) fn note(&self, line: impl AsRef<str>) {
        (self.on_note)(line.as_ref());
    }

    /// Repeats `attempt` until it succeeds. After the timeout, the error has its last failure.
    pub(crate) fn wait_until<T>(
        &self,
        goal: &str,
        mut attempt: impl FnMut() -> DeployResult<T>,
    ) -> DeployResult<T> {
        let start = Instant::now();
        let mut last_report = start;
        loop {
            let reason = match attempt() {
                Ok(value) => return Ok(value),
                Err(reason) => reason,
            };
            if start.elapsed() >= self.timeout {
                return Err(DeployError::Failed(format!("timed out waiting until {goal}: {reason}")));
            }
            if last_report.elapsed() >= REPORT_INTERVAL {
                self.note(format!("waiting until {goal}: {reason}"));
                last_report = Instant::now();
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
