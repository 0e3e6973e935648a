//! What is in the remote store and what is held up, for operators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::shard::shared::PartitionShared;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::lag::MAX_SERIES;
use vltava_broker_grpc::offsets::remote_log;
use vltava_model::configs::Tiering;
use vltava_model::{PartitionIndex, TopicPartition};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::{RemoteRequests, TieringProblem};
use vltava_remote_log::{RequestCounts, RequestKind};

/// A shorter hold is no problem: an election causes one.
const REPORTED_HOLD: Duration = Duration::from_secs(3);
/// How long a failed read is reported. Its client retries sooner, so a lasting failure stays visible.
const REPORTED_READ_ERROR: Duration = Duration::from_secs(20);
const PROBLEMS_MAX: usize = 100;
const LABELS: &[&str] = &["topic", "partition"];

/// None without a store.
pub fn requests(state: &BrokerState) -> Vec<RemoteRequests> {
    let of_kind = |kind: RequestKind| {
        let RequestCounts { requests, errors, bytes } = state.remote.as_ref()?.store.counts(kind);
        Some(RemoteRequests { kind: kind.name().to_owned(), requests, errors, bytes })
    };
    RequestKind::ALL.into_iter().filter_map(of_kind).collect()
}

fn replicas(state: &BrokerState) -> Vec<Arc<PartitionShared>> {
    let (configs, partitions) = (state.configs.load(), state.partitions());
    let mut replicas = Vec::new();
    for (topic, _) in configs.iter().filter(|(_, config)| config.tiering != Tiering::Off) {
        let held = partitions.range(TopicPartition::new(*topic, PartitionIndex::new(0))..);
        let held = held.take_while(|(it, _)| it.topic == *topic).map(|(_, handle)| handle.shared().clone());
        replicas.extend(held.filter(|shared| !shared.is_deleted()));
    }
    replicas
}

/// At most one of each kind for a topic.
pub fn problems(state: &BrokerState) -> Vec<TieringProblem> {
    let mut problems = BTreeMap::new();
    for shared in replicas(state) {
        let status = shared.tier().status();
        let hold =
            status.hold.filter(|(since, _)| since.elapsed() >= REPORTED_HOLD).map(|(_, why)| (false, why));
        let read = status
            .read_error
            .filter(|(at, _)| at.elapsed() < REPORTED_READ_ERROR)
            .map(|(_, why)| (true, why));
        let lost = status.lost.and_then(|lost| lost.error).map(|why| (false, why));
        for (is_read, cause) in lost.or(hold).into_iter().chain(read) {
            let topic = shared.topic_name();
            let new = || TieringProblem { topic: topic.to_string(), is_read, cause, unsaved_bytes: 0 };
            problems.entry((topic.clone(), is_read)).or_insert_with(new).unsaved_bytes +=
                status.unsaved_bytes;
        }
    }
    problems.into_values().take(PROBLEMS_MAX).collect()
}

/// `None` until three attempts in a row have failed: an election of a coordinator costs one.
pub fn catalog_error(state: &BrokerState) -> Option<String> {
    let remote = state.remote.as_ref()?;
    let status = remote.catalog_status().clone();
    status.error.filter(|_| {
        status
            .current_at
            .is_some_and(|at| at.elapsed() >= REPORTED_HOLD.max(3 * remote.config.catalog_interval))
    })
}

/// Why this broker does not accept its store, unless that has only just begun.
pub fn identity_error(state: &BrokerState) -> Option<String> {
    let verdict = state.remote.as_ref()?.identity.borrow().clone()?;
    if verdict.since.elapsed() < REPORTED_HOLD { None } else { verdict.error }
}

pub fn samples(state: &BrokerState) -> Vec<Sample> {
    let mut led = replicas(state);
    let is_rejected = identity_error(state).is_some() || led.iter().any(|it| it.tier().status().has_mismatch);
    led.retain(|shared| shared.tier().is_enabled() && shared.leader_epoch().is_some());
    led.truncate(MAX_SERIES);
    let gauge = |name, help, value: &dyn Fn(&PartitionShared) -> Option<f64>| {
        let series = |shared: &Arc<PartitionShared>| {
            Some((
                vec![shared.topic_name().to_string(), shared.partition().partition.to_string()],
                value(shared)?,
            ))
        };
        Sample {
            name,
            help,
            value: MetricValue::Gauges { labels: LABELS, values: led.iter().filter_map(series).collect() },
        }
    };
    let counter = |name, help, value: fn(&RemoteRequests) -> u64| {
        let values = requests(state).iter().map(|it| (vec![it.kind.clone()], value(it) as f64)).collect();
        Sample { name, help, value: MetricValue::Counters { labels: &["kind"], values } }
    };
    vec![
        gauge("vltava_remote_segments", "Segments in the remote store.", &|it| {
            Some(remote_log(state, it)?.segments as f64)
        }),
        gauge("vltava_remote_bytes", "The size of the segments in the remote store.", &|it| {
            Some(remote_log(state, it)?.bytes as f64)
        }),
        gauge("vltava_remote_local_log_start_offset", "The first offset on the leader's disk.", &|it| {
            Some(it.local_log_start().get() as f64)
        }),
        gauge("vltava_remote_unsaved_bytes", "Bytes awaiting upload.", &|it| {
            Some(it.tier().status().unsaved_bytes as f64)
        }),
        gauge(
            "vltava_remote_unsaved_age_seconds",
            "Upper bound on the age of the oldest record awaiting upload.",
            &|it| Some(it.tier().status().unsaved_age_ms(state.clock.now_ms()) as f64 / 1000.0),
        ),
        counter("vltava_remote_requests_total", "Requests to the remote store.", |it| it.requests),
        counter("vltava_remote_request_errors_total", "Requests to the remote store that failed.", |it| {
            it.errors
        }),
        counter(
            "vltava_remote_request_bytes_total",
            "Bytes that were sent to the remote store, or came from it.",
            |it| it.bytes,
        ),
        Sample {
            name: "vltava_remote_catalog_age_seconds",
            help: "Time since the remote store's catalog was last current; 0 except on the broker that \
                 writes it.",
            value: MetricValue::Gauge(
                state
                    .remote
                    .as_ref()
                    .and_then(|it| it.catalog_status().current_at)
                    .map_or(0.0, |at| at.elapsed().as_secs_f64()),
            ),
        },
        Sample {
            name: "vltava_remote_store_rejected",
            help: "1 while this broker can't confirm that the remote store and its manifests are the cluster's own, otherwise 0.",
            value: MetricValue::Gauge(f64::from(is_rejected)),
        },
        Sample {
            name: "vltava_remote_cache_bytes",
            help: "Size of the disk cache for remote reads.",
            value: MetricValue::Gauge(state.remote.as_ref().map_or(0, |it| it.reader.cached_bytes()) as f64),
        },
    ]
}
