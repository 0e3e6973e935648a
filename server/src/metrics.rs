//! Names and help texts of the metrics of controller, broker and logins.

use std::sync::Arc;

use vltava_access::{Access, AccessCounters};
use vltava_broker::BrokerHandle;
use vltava_controller::ControllerHandle;
use vltava_node::metrics::{MetricValue, Sample};

fn gauge(name: &'static str, help: &'static str, value: f64) -> Sample {
    Sample { name, help, value: MetricValue::Gauge(value) }
}

pub fn controller(controller: &ControllerHandle) -> Vec<Sample> {
    let metrics = controller.metrics();
    let count = |name, help, count: usize| gauge(name, help, count as f64);
    let index = |index: Option<u64>| index.map_or(-1.0, |index| index as f64);
    vec![
        gauge(
            "vltava_controller_active",
            "1 where this controller is the active one.",
            f64::from(u8::from(metrics.is_active)),
        ),
        gauge("vltava_controller_term", "The term of the quorum.", metrics.term as f64),
        gauge(
            "vltava_controller_last_log_index",
            "The last entry of the Raft log; -1 without one.",
            index(metrics.last_log_index),
        ),
        gauge(
            "vltava_controller_last_applied_index",
            "The last entry that was applied; -1 without one.",
            index(metrics.last_applied_index),
        ),
        gauge(
            "vltava_controller_metadata_offset",
            "Metadata records applied.",
            metrics.metadata_offset.get() as f64,
        ),
        count("vltava_controller_voters", "Controllers that vote.", metrics.voters),
        count("vltava_controller_queue", "Requests that wait to be decided.", metrics.queue_depth),
        count("vltava_controller_brokers", "Brokers that are registered.", metrics.brokers),
        count("vltava_controller_active_brokers", "Brokers that may lead.", metrics.active_brokers),
        count("vltava_controller_topics", "Topics.", metrics.topics),
        count("vltava_controller_partitions", "Partitions.", metrics.partitions),
        count(
            "vltava_controller_leaderless_partitions",
            "Partitions without a leader.",
            metrics.leaderless_partitions,
        ),
        count(
            "vltava_controller_under_replicated_partitions",
            "Partitions with fewer in-sync replicas than replicas.",
            metrics.under_replicated_partitions,
        ),
        count(
            "vltava_controller_reassigned_partitions",
            "Partitions that are on the way to other replicas.",
            metrics.reassigning_partitions,
        ),
    ]
}

pub fn broker(broker: &BrokerHandle) -> Vec<Sample> {
    broker.samples()
}

/// Logins and authorisation, as the sum of controller and broker.
pub fn access(rules: &[Arc<Access>]) -> Vec<Sample> {
    let sum =
        |figure: fn(AccessCounters) -> u64| rules.iter().map(|access| figure(access.counters())).sum::<u64>();
    let counter = |name, help, count: u64| Sample { name, help, value: MetricValue::Counter(count as f64) };
    vec![
        counter("vltava_logins_total", "Logins that succeeded.", sum(|counters| counters.logins)),
        counter(
            "vltava_refused_logins_total",
            "Logins that were refused.",
            sum(|counters| counters.refused_logins),
        ),
        counter(
            "vltava_refused_requests_total",
            "Requests that were refused because the client may not make them.",
            sum(|counters| counters.refused_requests),
        ),
    ]
}
