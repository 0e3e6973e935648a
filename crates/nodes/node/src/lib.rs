//! The foundation of a daemon. Knows no topics, partitions or protocols.
//!
//! | module | contents |
//! |---|---|
//! | [`config`] | the config file: one table of properties, from which parsing, checking and the reference come |
//! | [`telemetry`] | logs, for people or as JSON |
//! | [`metrics`] | the registry behind `/metrics`, and the metrics of the process |
//! | [`health`] | which part of the node is ready, and why not |
//! | [`limits`] | how many files the process may have open |
//! | [`memory`] | how much memory the process may take |
//! | [`http`] | `/health/live`, `/health/ready`, `/metrics` |
//! | [`bind`] | listeners, with an error that says what to do about a port in use |
//! | [`shutdown`] | SIGTERM and SIGINT, and graceful shutdown |
//! | [`fatal`] | fatal failures and their exit codes |
//! | [`notify`] | notifications to systemd |
//! | [`probe`] | the node's state for commands on the same machine |
//! | [`memory_pools`] | the table of a broker's memory pools |
//! | [`orphans`] | the duty of a container's first process |
//! | [`outage`] | rate-limited logging of a lasting failure |
//! | [`watchdog`] | detection of blocked runtime workers |
//!
//! A daemon's `main` reads a [`config::Config`], starts [`telemetry`], binds, starts its parts with a
//! [`health::Component`], a [`metrics::Metrics`] and a [`fatal::FatalHandler`] each, and runs
//! [`shutdown::Stages`] when [`shutdown::Shutdown`] is triggered.

pub mod bind;
pub mod config;
pub mod fatal;
pub mod health;
pub mod http;
pub mod limits;
pub mod memory;
pub mod memory_pools;
pub mod metrics;
pub mod notify;
pub mod orphans;
pub mod outage;
pub mod probe;
pub mod shutdown;
pub mod telemetry;
pub mod watchdog;

pub use config::Config;
