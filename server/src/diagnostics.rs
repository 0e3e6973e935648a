//! What a node tells of itself for support bundles: status, metrics, configs and the last lines of its log.

use std::sync::Arc;
use std::time::Instant;

use chrono::{SecondsFormat, Utc};
use serde::Serialize;
use vltava_model::text::one_line;
use vltava_node::config::{Config, EffectiveProperty, Origin};
use vltava_node::health::{Health, HealthReport};
use vltava_node::metrics::Metrics;
use vltava_node::telemetry;
use vltava_proto::diagnostics::DiagnosticsHook;
use vltava_proto::v1::DiagnosticsPart;

#[derive(Serialize)]
struct Status {
    node_id: u32,
    version: &'static str,
    /// By the node's clock.
    time: String,
    uptime_seconds: u64,
    architecture: &'static str,
    processors: Option<usize>,
    memory_bytes: Option<u64>,
    #[serde(flatten)]
    health: HealthReport,
}

pub fn hook(config: &Config, version: &'static str, health: Health, metrics: Metrics) -> DiagnosticsHook {
    let node_id = config.node_id.get();
    let configs = configs(&config.effective_properties());
    let started_at = Instant::now();
    // Once, since both read files.
    let processors = std::thread::available_parallelism().ok().map(usize::from);
    let memory_bytes = vltava_node::memory::limit();
    Arc::new(move |part| match part {
        DiagnosticsPart::Status => {
            let status = Status {
                node_id,
                version,
                time: Utc::now().to_rfc3339_opts(SecondsFormat::Millis, true),
                uptime_seconds: started_at.elapsed().as_secs(),
                architecture: std::env::consts::ARCH,
                processors,
                memory_bytes,
                health: health.report(),
            };
            serde_json::to_string_pretty(&status).unwrap_or_else(|error| error.to_string()) + "\n"
        }
        DiagnosticsPart::Metrics => metrics.render(),
        DiagnosticsPart::Configs => configs.clone(),
        DiagnosticsPart::Log => telemetry::recent_log(),
    })
}

/// A line for each property; those that were set come first.
fn configs(properties: &[EffectiveProperty]) -> String {
    let sections = [
        (Origin::Override, "the command line"),
        (Origin::File, "the config file"),
        (Origin::Environment, "the environment"),
        (Origin::Default, "defaults"),
    ];
    let mut text = String::new();
    for (origin, source) in sections {
        text.push_str(&format!("# From {source}\n"));
        for effective in properties.iter().filter(|effective| effective.origin == origin) {
            let value = effective.value.as_deref().map_or_else(|| "(secret)".to_owned(), one_line);
            text.push_str(&format!("{}={value}\n", effective.property.name));
        }
    }
    text
}
