//! Progress on standard error: on a terminal one line that is updated, elsewhere new lines at growing
//! intervals.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::output::shows_progress;

/// When the first line is printed without a terminal, and the shortest time between two lines.
const FIRST_LINE: Duration = Duration::from_millis(1500);
const MIN_INTERVAL: Duration = Duration::from_secs(10);

pub struct ProgressLine {
    bar: Option<ProgressBar>,
    /// The time since the beginning when the next line is due without a terminal.
    due: Duration,
}

impl ProgressLine {
    pub fn new() -> Self {
        let bar = || {
            let style = ProgressStyle::with_template("{wide_msg}");
            ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        };
        Self { bar: shows_progress().then(bar), due: FIRST_LINE }
    }

    /// `elapsed` is the time since the beginning.
    pub fn show(&mut self, elapsed: Duration, text: &str) {
        match &self.bar {
            Some(bar) => {
                bar.set_message(text.to_owned());
                bar.tick();
            }
            None if elapsed >= self.due => {
                eprintln!("vltava: {text}");
                self.due = next_line(elapsed);
            }
            None => {}
        }
    }

    /// Takes the line off the terminal while `print` writes to it.
    pub fn aside<T>(&self, print: impl FnOnce() -> T) -> T {
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// The interval grows with the elapsed time, so that work of many hours does not fill a log file.
fn next_line(elapsed: Duration) -> Duration {
    elapsed + MIN_INTERVAL.max(elapsed / 5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_takes_few_lines() {
        let day = Duration::from_secs(24 * 60 * 60);
        let lines =
            std::iter::successors(Some(FIRST_LINE), |at| Some(next_line(*at)).filter(|at| *at < day)).count();
        assert!((20..60).contains(&lines), "{lines}");
    }
}
