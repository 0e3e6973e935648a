//! Logs on standard error, for people or as JSON.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::time::SystemTime;

/// The environment variable with the log filter, as in `info,vltava_broker=debug`.
pub const FILTER_VARIABLE: &str = "VLTAVA_LOG";

/// Libraries with more log lines than anybody reads. The controller itself reports once that a peer is down,
/// or that Raft has stopped, while openraft logs the former as an error at each election and each read.
const QUIET: &str = "h2=warn,hyper=warn,tonic=warn,tower=warn,sled=warn,\
    openraft=error,openraft::replication=off,openraft::core::raft_core=off";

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
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_timer(SystemTime)
        .with_ansi(std::io::stderr().is_terminal());
    let result = match format {
        LogFormat::Human => builder.try_init(),
        LogFormat::Json => builder.json().flatten_event(true).with_span_list(false).try_init(),
    };
    result.map_err(|_| TelemetryError::AlreadyInitialized)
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
    fn filters_are_checked() {
        let quiet = filter(None, "info").unwrap().to_string();
        assert!(quiet.contains("sled=warn") && quiet.contains("info"), "{quiet}");
        let set = filter(Some("debug,openraft=trace"), "info").unwrap().to_string();
        assert!(set.contains("openraft=trace") && !set.contains("openraft=error"), "{set}");
        let wrong = filter(Some("vltava=loud"), "info").unwrap_err().to_string();
        assert!(wrong.starts_with("VLTAVA_LOG=vltava=loud: "), "{wrong}");
    }
}
