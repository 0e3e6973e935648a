//! Names and help texts of the metrics of controller, broker and logins.

use std::sync::Arc;

use vltava_access::{Access, AccessCounters};
use vltava_broker::BrokerHandle;
use vltava_controller::ControllerHandle;
use vltava_node::metrics::{MetricValue, Sample};

use crate::healing_metrics;

fn gauge(name: &'static str, help: &'static str, value: f64) -> Sample {
    Sample { name, help, value: MetricValue::Gauge(value) }
}

pub fn controller(controller: &ControllerHandle) -> Vec<Sample> {
    let metrics = controller.metrics();
    let count = |name, help, count: usize| gauge(name, help, count as f64);
    let index = |index: Option<u64>| index.map_or(-1.0, |index| index as f64);
    let mut samples = vec![
        gauge(
            "vltava_controller_active",
            "1 on the active controller, otherwise 0.",
            f64::from(u8::from(metrics.is_active)),
        ),
        gauge("vltava_controller_term", "Raft term of the quorum.", metrics.term as f64),
        gauge(
            "vltava_controller_last_log_index",
            "Index of the last Raft log entry, or -1.",
            index(metrics.last_log_index),
        ),
        gauge(
            "vltava_controller_last_applied_index",
            "Index of the last applied entry, or -1.",
            index(metrics.last_applied_index),
        ),
        gauge(
            "vltava_controller_metadata_offset",
            "Metadata records applied.",
            metrics.metadata_offset.get() as f64,
        ),
        count("vltava_controller_voters", "Voting controllers.", metrics.voters),
        count("vltava_controller_queue", "Requests queued at the controller.", metrics.queue_depth),
        count("vltava_controller_brokers", "Registered brokers.", metrics.brokers),
        count("vltava_controller_active_brokers", "Unfenced brokers.", metrics.active_brokers),
        count("vltava_controller_topics", "Topics.", metrics.topics),
        count("vltava_controller_partitions", "Partitions.", metrics.partitions),
        count(
            "vltava_controller_leaderless_partitions",
            "Offline partitions, which have no leader.",
            metrics.leaderless_partitions,
        ),
        count(
            "vltava_controller_under_replicated_partitions",
            "Partitions with fewer in-sync replicas than replicas.",
            metrics.under_replicated_partitions,
        ),
        count(
            "vltava_controller_under_spread_partitions",
            "Partitions that could be spread more evenly over the racks.",
            metrics.under_spread_partitions,
        ),
        count(
            "vltava_controller_reassigned_partitions",
            "Partitions that are being reassigned.",
            metrics.reassigning_partitions,
        ),
    ];
    samples.extend(healing_metrics::samples(controller.healing().as_ref()));
    samples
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
        counter(
            "vltava_logins_total",
            "Successful authentications, including each gRPC call with a password or token.",
            sum(|counters| counters.logins),
        ),
        counter(
            "vltava_refused_logins_total",
            "Failed authentications.",
            sum(|counters| counters.refused_logins),
        ),
        counter(
            "vltava_refused_requests_total",
            "Requests denied by authorization.",
            sum(|counters| counters.refused_requests),
        ),
    ]
}
