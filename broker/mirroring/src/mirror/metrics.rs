//! The metrics of each mirror, over the partitions that this broker leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use vltava_broker_core::supervisor::partitions::led_partitions;
use vltava_model::MirrorState;
use vltava_node::metrics::{MetricValue, Sample};

use super::link::Link;
use super::mirrors::Mirrors;
use super::progress::PartitionProgress;

const LABELS: &[&str] = &["mirror"];

struct MirrorSummary {
    link: Arc<Link>,
    partitions: BTreeMap<MirrorState, usize>,
    following: Vec<PartitionProgress>,
}

impl MirrorSummary {
    fn new(mirrors: &Mirrors, link: Arc<Link>) -> Self {
        let mut partitions = BTreeMap::from(MirrorState::ALL.map(|state| (state, 0)));
        let mut following = Vec::new();
        for topic in mirrors.state.image().mirrors().topics_of(&link.name) {
            let led = led_partitions(&mirrors.state, [topic.id]);
            *partitions.entry(topic.state).or_default() += led.len();
            if topic.state == MirrorState::Following {
                following
                    .extend(led.keys().map(|partition| mirrors.progress(*partition).unwrap_or_default()));
            }
        }
        Self { link, partitions, following }
    }

    /// Unknown if it is unknown for any following partition, or if there is none.
    fn combine(
        &self,
        value: fn(&PartitionProgress) -> Option<f64>,
        merge: fn(f64, f64) -> f64,
    ) -> Option<f64> {
        self.following.iter().map(value).collect::<Option<Vec<_>>>()?.into_iter().reduce(merge)
    }
}

pub fn samples(mirrors: &Mirrors) -> Vec<Sample> {
    let summaries: Vec<_> =
        mirrors.links().into_iter().map(|link| MirrorSummary::new(mirrors, link)).collect();
    let gauge = |name, help, value: fn(&MirrorSummary) -> Option<f64>| {
        let values = summaries
            .iter()
            .filter_map(|summary| Some((vec![summary.link.name.to_string()], value(summary)?)));
        Sample { name, help, value: MetricValue::Gauges { labels: LABELS, values: values.collect() } }
    };
    let counter = |name, help, value: fn(&Link) -> &AtomicU64| {
        let values = summaries.iter().map(|MirrorSummary { link, .. }| {
            (vec![link.name.to_string()], value(link).load(Ordering::Relaxed) as f64)
        });
        Sample { name, help, value: MetricValue::Counters { labels: LABELS, values: values.collect() } }
    };
    let by_state = summaries.iter().flat_map(|summary| {
        summary
            .partitions
            .iter()
            .map(|(state, count)| (vec![summary.link.name.to_string(), state.to_string()], *count as f64))
    });
    vec![
        Sample {
            name: "vltava_mirror_partitions",
            help: "Mirrored partitions led by this broker.",
            value: MetricValue::Gauges { labels: &["mirror", "state"], values: by_state.collect() },
        },
        gauge("vltava_mirror_stalled_partitions", "Following partitions whose lag is unknown.", |summary| {
            Some(summary.following.iter().filter(|progress| progress.lag.is_none()).count() as f64)
        }),
        gauge(
            "vltava_mirror_lag_offsets",
            "Offsets that are not copied yet; absent while unknown.",
            |summary| summary.combine(|progress| Some(progress.lag? as f64), |sum, lag| sum + lag),
        ),
        gauge(
            "vltava_mirror_lag_seconds",
            "Age of the oldest offset that is not copied yet; absent while unknown.",
            |summary| summary.combine(|progress| Some(progress.lag_ms? as f64 / 1000.0), f64::max),
        ),
        gauge(
            "vltava_mirror_last_contact_seconds",
            "Longest time since the source confirmed a partition's offsets.",
            |summary| summary.combine(|progress| Some(progress.last_contact?.as_secs_f64()), f64::max),
        ),
        counter("vltava_mirror_copied_bytes_total", "Bytes copied and replicated.", |link| {
            &link.copied_bytes
        }),
        counter("vltava_mirror_copied_records_total", "Records copied and replicated.", |link| {
            &link.copied_records
        }),
        counter(
            "vltava_mirror_missed_offsets_total",
            "Offsets that the source deleted before they were copied.",
            |link| &link.missed_offsets,
        ),
    ]
}
