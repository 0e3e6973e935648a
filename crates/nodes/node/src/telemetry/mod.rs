//! Logs on standard error, for people or as JSON. The last lines also stay in memory, for support bundles.

mod loggers;

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, OnceLock};

use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::time::SystemTime;
use vltava_model::locking::MutexExt;

pub use self::loggers::{LevelChange, LoggerError, Loggers, ROOT_LOGGER};

/// The environment variable with the log filter, as in `info,vltava_broker=debug`.
pub const FILTER_VARIABLE: &str = "VLTAVA_LOG";

/// Libraries with more log lines than anybody reads. The controller itself reports once that a peer is down,
/// or that Raft has stopped, while openraft logs the former as an error at each election and each read.
const QUIET: &str = "h2=warn,hyper=warn,tonic=warn,tower=warn,sled=warn,\
    openraft=error,openraft::replication=off,openraft::core::raft_core=off,openraft::raft=off,\
    openraft::raft_state=error";

/// How much of the log stays in memory: some thousand lines.
const RECENT_BYTES: usize = 1 << 20;
/// A longer line is cut there, so that it does not displace many others.
const LINE_BYTES_MAX: usize = 8 << 10;

/// One for the process, like the log itself.
static RECENT: Mutex<RecentLines> = Mutex::new(RecentLines::new());
static LOGGERS: OnceLock<Loggers> = OnceLock::new();

/// The format of log lines.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum LogFormat {
    /// Readable lines, with colours on a terminal.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    #[error(
        "{FILTER_VARIABLE}={value}: {problem}; write a level, as in info, or levels by part, as in info,vltava_broker=debug"
    )]
    Filter { value: String, problem: String },
    /// Logging was initialized before.
    #[error("logs are set up already")]
    AlreadyInitialized,
}

/// Starts logging. `default_level` applies if `VLTAVA_LOG` is not set.
pub fn init(format: LogFormat, default_level: &str) -> Result<(), TelemetryError> {
    let set = std::env::var(FILTER_VARIABLE).ok().filter(|value| !value.trim().is_empty());
    let filter = filter(set.as_deref(), default_level)?;
    let directives = filter.to_string();
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(Output { is_journal: is_journal() })
        .with_timer(SystemTime)
        .with_ansi(std::io::stderr().is_terminal());
    let (loggers, result) = match format {
        LogFormat::Human => {
            let builder = builder.with_filter_reloading();
            (Loggers::new(directives, builder.reload_handle()), builder.try_init())
        }
        LogFormat::Json => {
            let builder = builder.json().flatten_event(true).with_span_list(false).with_filter_reloading();
            (Loggers::new(directives, builder.reload_handle()), builder.try_init())
        }
    };
    result.map_err(|_| TelemetryError::AlreadyInitialized)?;
    LOGGERS.set(loggers).map_err(|_| TelemetryError::AlreadyInitialized)
}

/// This process's loggers, once [`init`] has started logging.
pub fn loggers() -> Option<&'static Loggers> {
    LOGGERS.get()
}

/// The last lines of this process's log, the oldest first, without colours.
pub fn recent_log() -> String {
    let text: String = recent().lines.iter().map(|line| &**line).collect();
    without_colours(&text)
}

fn recent() -> MutexGuard<'static, RecentLines> {
    RECENT.locked()
}

struct RecentLines {
    lines: VecDeque<Box<str>>,
    bytes: usize,
}

impl RecentLines {
    const fn new() -> Self {
        Self { lines: VecDeque::new(), bytes: 0 }
    }

    fn push(&mut self, line: &[u8]) {
        let line: Box<str> = match line.len() > LINE_BYTES_MAX {
            true => format!("{}…\n", String::from_utf8_lossy(&line[..LINE_BYTES_MAX])).into(),
            false => String::from_utf8_lossy(line).into(),
        };
        self.bytes += line.len();
        self.lines.push_back(line);
        while self.bytes > RECENT_BYTES
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

/// Standard error, and [`RECENT`].
struct Output {
    is_journal: bool,
}

/// Whether standard error goes to journald. The variable is also inherited by processes whose output is redirected.
fn is_journal() -> bool {
    let stream = rustix::fs::fstat(io::stderr()).map(|it| format!("{}:{}", it.st_dev, it.st_ino));
    stream.is_ok_and(|stream| std::env::var("JOURNAL_STREAM") == Ok(stream))
}

/// journald takes a line's syslog priority from this prefix, and removes it.
fn priority_prefix(level: Level) -> &'static [u8] {
    match level {
        Level::ERROR => b"<3>",
        Level::WARN => b"<4>",
        Level::INFO => b"<6>",
        _ => b"<7>",
    }
}

/// Gets one whole line with each write.
struct LineWriter {
    is_kept: bool,
    prefix: Option<&'static [u8]>,
}

impl MakeWriter<'_> for Output {
    type Writer = LineWriter;

    fn make_writer(&self) -> LineWriter {
        LineWriter { is_kept: false, prefix: None }
    }

    fn make_writer_for(&self, line: &Metadata<'_>) -> LineWriter {
        LineWriter {
            is_kept: is_kept(*line.level(), line.target()),
            prefix: self.is_journal.then(|| priority_prefix(*line.level())),
        }
    }
}

/// What libraries log for debugging may quote headers with passwords, and stays on the machine.
fn is_kept(level: Level, target: &str) -> bool {
    level <= Level::INFO || target.starts_with("vltava")
}

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.is_kept {
            recent().push(line);
        }
        let prefixed = self.prefix.map(|prefix| {
            Vec::from_iter(line.split_inclusive(|byte| *byte == b'\n').flat_map(|part| [prefix, part]))
                .concat()
        });
        io::stderr().write_all(prefixed.as_deref().unwrap_or(line)).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Removes the sequences `ESC [ … m`, which lines have when standard error is a terminal.
fn without_colours(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let first = parts.next().unwrap_or_default();
    let others = parts.map(|part| {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';');
        rest.strip_prefix('m').unwrap_or(rest)
    });
    std::iter::once(first).chain(others).collect()
}

fn filter(set: Option<&str>, default_level: &str) -> Result<EnvFilter, TelemetryError> {
    // The user's directives come last, so that they have precedence.
    let directives = format!("{QUIET},{}", set.unwrap_or(default_level));
    EnvFilter::try_new(directives).map_err(|error| TelemetryError::Filter {
        value: set.unwrap_or(default_level).to_owned(),
        problem: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_of_the_manual_selects_all_crates_of_the_broker() {
        loggers::tests::with_loggers("info,vltava_broker=debug", |_| {
            assert!(tracing::enabled!(target: "vltava_broker_core::shard::replica", Level::DEBUG));
            assert!(tracing::enabled!(target: "vltava_broker_kafka::fetch", Level::DEBUG));
            assert!(!tracing::enabled!(target: "vltava_controller::writer", Level::DEBUG));
        });
    }

    #[test]
    fn the_oldest_lines_make_room_and_long_ones_are_cut() {
        let mut recent = RecentLines::new();
        for number in 0..50_000 {
            recent.push(format!("{number:>99}\n").as_bytes());
        }
        assert_eq!(recent.lines.len(), RECENT_BYTES / 100);
        assert!(recent.lines.back().unwrap().ends_with(" 49999\n"));
        recent.push("é".repeat(RECENT_BYTES).as_bytes());
        assert_eq!(recent.lines.back().unwrap().len(), LINE_BYTES_MAX + "…\n".len());
        assert_eq!(recent.bytes, recent.lines.iter().map(|line| line.len()).sum::<usize>());
        assert!(recent.bytes <= RECENT_BYTES && recent.lines.len() > 10_000);
    }

    #[test]
    fn debugging_lines_of_libraries_and_colours_are_not_handed_out() {
        assert!(is_kept(Level::WARN, "h2::codec") && is_kept(Level::TRACE, "vltava_broker::shard"));
        assert!(!is_kept(Level::DEBUG, "h2::codec") && !is_kept(Level::TRACE, "hyper"));
        assert_eq!(without_colours("\x1b[2m10:00\x1b[0m \x1b[1;32mINFO\x1b[0m more\n"), "10:00 INFO more\n");
    }

    #[test]
    fn filters_are_checked() {
        let quiet = filter(None, "info").unwrap().to_string();
        assert!(quiet.contains("sled=warn") && quiet.contains("info"), "{quiet}");
        let set = filter(Some("debug,openraft=trace"), "info").unwrap().to_string();
        assert!(set.contains("openraft=trace") && !set.contains("openraft=error"), "{set}");
        let wrong = filter(Some("vltava=loud"), "info").unwrap_err().to_string();
        assert!(wrong.starts_with("VLTAVA_LOG=vltava=loud: "), "{wrong}");
    }
}
