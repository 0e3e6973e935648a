//! The limit on client connections: the advice when it is exceeded, and its metrics.

use vltava_node::metrics::{MetricValue, Sample};
use vltava_transport::ConnectionLimits;

/// The advice that is logged when the limit is reached.
const ADVICE: &str = "raise the limit of open files, of which a quarter is for connections (`ulimit -n`, with systemd LimitNOFILE), or \
                      have `max.connections.per.ip` keep one address from taking all of them";

/// The connection slots of one listener, by its name in the config file.
pub fn listener_limits(all: &ConnectionLimits, listener: &str) -> ConnectionLimits {
    all.for_listener(listener, ADVICE)
}

pub fn samples(connection_limits: &ConnectionLimits) -> Vec<Sample> {
    const LABELS: &[&str] = &["listener"];
    let mut open = Vec::new();
    let mut max = Vec::new();
    let mut refused = Vec::new();
    for usage in connection_limits.usage() {
        let label = || vec![usage.listener.clone()];
        open.push((label(), usage.open as f64));
        max.push((label(), usage.max as f64));
        refused.push((label(), usage.refused as f64));
    }
    vec![
        Sample {
            name: "vltava_connections_open",
            help: "Connections of clients and other brokers that are open.",
            value: MetricValue::Gauges { labels: LABELS, values: open },
        },
        Sample {
            name: "vltava_connections_max",
            help: "Maximum number of open connections.",
            value: MetricValue::Gauges { labels: LABELS, values: max },
        },
        Sample {
            name: "vltava_connections_refused_total",
            help: "Connections rejected at the connection limit.",
            value: MetricValue::Counters { labels: LABELS, values: refused },
        },
    ]
}
