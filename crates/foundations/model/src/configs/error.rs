//! Errors for invalid configs, with remedies.

use super::{ConfigKind, ConfigScope};

/// Why a config is rejected. The first and the last two messages begin like Kafka's, because scripts search
/// for those.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// There is no config of that name.
    #[error("Unknown {scope} config name: {}{}", shortened(.name), advice(*.remedy))]
    Unknown {
        /// Where it was to be set.
        scope: ConfigScope,
        /// The unknown name.
        name: String,
        /// What to do instead, where that is known.
        remedy: Option<Remedy>,
    },
    /// It can only be set for the whole cluster.
    #[error("config {name} can't differ from broker to broker: set it for the cluster")]
    ClusterOnly {
        /// The config's name.
        name: &'static str,
    },
    /// It can only be set on single brokers.
    #[error("config {name} is set on single brokers, not for the cluster")]
    BrokerOnly {
        /// The config's name.
        name: &'static str,
    },
    /// The value is of the wrong type or out of range.
    #[error("Invalid value {} for configuration {name}: it takes {expected}", shortened(.value))]
    InvalidValue {
        /// The config's name.
        name: &'static str,
        /// The value that was given.
        value: String,
        /// The values that it accepts.
        expected: ConfigKind,
    },
    /// The value requests an unsupported feature.
    #[error("Invalid value {} for configuration {name}: {instead}", shortened(.value))]
    Unavailable {
        /// The config's name.
        name: &'static str,
        /// The value that was given.
        value: String,
        /// Why, and what to do instead.
        instead: &'static str,
    },
}

/// A suggestion for an unknown config name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// The most similar known name.
    Nearest(&'static str),
    /// The equivalent config in milliseconds.
    InMillis(&'static str),
    /// It has no equivalent and can be omitted, for this reason.
    LeaveOut(&'static str),
}

fn advice(remedy: Option<Remedy>) -> String {
    match remedy {
        None => String::new(),
        Some(Remedy::Nearest(name)) => format!("; did you mean \"{name}\"?"),
        Some(Remedy::InMillis(name)) => format!("; write \"{name}\" instead, in milliseconds"),
        Some(Remedy::LeaveOut(reason)) => format!("; leave it out: {reason}"),
    }
}

/// Names and values are untrusted and may be very long.
fn shortened(text: &str) -> String {
    const MAX_CHARS: usize = 80;
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", text[..end].escape_debug()),
        None => text.escape_debug().to_string(),
    }
}
