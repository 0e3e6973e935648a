//! Records a run: its history, its log and its violations, all by one clock.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use vltava_history::event::{At, Begin, RunId};
use vltava_history::recorder::Recorder;

use crate::Fallible;

pub struct RunLog {
    pub recorder: Recorder,
    start: Instant,
    log: Mutex<File>,
    is_verbose: bool,
    violations: Mutex<Vec<String>>,
}

impl RunLog {
    /// Creates both files. With `is_verbose`, log lines also go to standard error.
    pub fn new(
        history: &Path,
        log: &Path,
        seed: u64,
        title: &str,
        version: &str,
        is_verbose: bool,
    ) -> Fallible<Self> {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let begin = Begin {
            // Differs between runs, even with the same seed.
            run: RunId::new(u64::try_from(unix.as_nanos() & u128::from(u64::MAX)).unwrap_or(0)),
            seed,
            title: title.to_owned(),
            version: version.to_owned(),
            started_unix_ms: u64::try_from(unix.as_millis()).unwrap_or(0),
        };
        Ok(Self {
            recorder: Recorder::create(history, begin)?,
            start: Instant::now(),
            log: Mutex::new(File::create(log)?),
            is_verbose,
            violations: Mutex::default(),
        })
    }

    /// Now, by the history's clock.
    pub fn now(&self) -> At {
        At::new(self.start.elapsed())
    }

    /// Logs a line with the time.
    pub fn log(&self, message: &str) {
        let line = format!("{:>8.2}s {message}\n", self.start.elapsed().as_secs_f64());
        let written = self.log.lock().unwrap_or_else(PoisonError::into_inner).write_all(line.as_bytes());
        if self.is_verbose || written.is_err() {
            eprint!("{line}");
        }
    }

    /// Logs a violation, which fails the run.
    pub fn violation(&self, message: &str) {
        self.log(&format!("VIOLATION: {message}"));
        self.violations.lock().unwrap_or_else(PoisonError::into_inner).push(message.to_owned());
    }

    pub fn violations(&self) -> Vec<String> {
        self.violations.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Ends the history.
    pub fn finish(&self) -> io::Result<()> {
        self.recorder.finish(self.now())
    }
}
