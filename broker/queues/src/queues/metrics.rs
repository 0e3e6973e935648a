//! What the open queues hold and have done, for `/metrics`. The lag of share groups comes from their coordinators,
//! also while they have no members: see [`lag`](vltava_broker_groups::groups::lag).

use vltava_broker_groups::groups::lag::MAX_SERIES;
use vltava_coordinator::share_partition::Summary;
use vltava_node::metrics::{MetricValue, Sample};

use super::registry::Queues;

const STATE_LABELS: &[&str] = &["group", "topic", "partition", "state"];
const EVENT_LABELS: &[&str] = &["group", "topic", "partition", "event"];

fn states(summary: &Summary) -> [(&'static str, u64); 4] {
    [
        ("waiting", summary.waiting - summary.delayed),
        ("delayed", summary.delayed),
        ("in-progress", summary.in_progress),
        ("given-up", summary.dead_letters),
    ]
}

fn events(Summary { counters, .. }: &Summary) -> [(&'static str, u64); 7] {
    [
        ("delivered", counters.deliveries),
        ("accepted", counters.accepted),
        ("released", counters.released),
        ("rejected", counters.rejected),
        ("lock-expired", counters.expired_locks),
        ("delivery-limit", counters.exhausted),
        ("expired", counters.expired),
    ]
}

pub fn samples(queues: &Queues) -> Vec<Sample> {
    let (mut by_state, mut by_event) = (Vec::new(), Vec::new());
    // A queue has up to seven series in one metric, which must stay within the limit.
    for queue in queues.first(MAX_SERIES / 7) {
        let shared = queue.handle.shared();
        let Some(summary) = queue.summary() else { continue };
        let labels = [
            queue.group.to_string(),
            shared.topic_name().to_string(),
            shared.partition().partition.to_string(),
        ];
        let series = |(name, value): (&str, u64)| ([&labels[..], &[name.to_owned()]].concat(), value as f64);
        by_state.extend(states(&summary).map(series));
        by_event.extend(events(&summary).map(series));
    }
    vec![
        Sample {
            name: "vltava_share_group_records",
            help: "Records that a share group has not finished, while its members fetch from the partition.",
            value: MetricValue::Gauges { labels: STATE_LABELS, values: by_state },
        },
        Sample {
            name: "vltava_share_group_records_total",
            help: "Records of a share group on this leader, by event.",
            value: MetricValue::Counters { labels: EVENT_LABELS, values: by_event },
        },
    ]
}
