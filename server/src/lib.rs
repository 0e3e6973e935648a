//! Assembles a node from its config: controller, broker, listeners, security, metrics and the console.

mod certificates;
mod console_access;
mod diagnostics;
mod disk_metrics;
mod file_access;
mod healing_metrics;
mod health_report;
mod issuers;
mod listeners;
mod metrics;
mod mounts;
mod node;
mod open_listeners;
mod options;
mod reserved_port;
mod schema_registry;
mod security;

pub use file_access::check_creatable;
pub use node::{NodeHandle, StartError, run_node};
pub use security::{Security, SecurityError};
