//! The metrics that Kafka's clients push to this broker, and their series on `/metrics`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Semaphore;
use tokio::time::Instant;
use vltava_metadata::image::ConfigsImage;
use vltava_model::locking::MutexExt;
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::ClientTelemetry;
use vltava_telemetry::PushError;
use vltava_telemetry::reports::ReportTable;
use vltava_telemetry::subscription::Subscription;
use vltava_transport::OpenConnections;

/// Concurrent telemetry requests. This bounds their CPU time, and the memory for decompression.
const DECODERS: usize = 2;

/// Clients choose only label values, so they cannot define or imitate a metric.
const LABELS: &[&str] = &["principal", "client_id", "client_instance_id", "name", "labels"];

pub struct ClientMetrics {
    pub decoders: Arc<Semaphore>,
    started_at: Instant,
    cache: Mutex<SubscriptionCache>,
    reports: Mutex<ReportTable>,
    pushes_by_result: Mutex<BTreeMap<&'static str, u64>>,
}

#[derive(Default)]
struct SubscriptionCache {
    configs: ConfigsImage,
    subscriptions: Arc<Vec<Subscription>>,
}

impl Default for ClientMetrics {
    fn default() -> Self {
        Self {
            decoders: Arc::new(Semaphore::new(DECODERS)),
            started_at: Instant::now(),
            cache: Mutex::default(),
            reports: Mutex::default(),
            pushes_by_result: Mutex::default(),
        }
    }
}

impl ClientMetrics {
    /// The clock of the reports.
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Compiles patterns after a change, so it must not run on a runtime worker.
    pub fn subscriptions(&self, configs: &ConfigsImage) -> Arc<Vec<Subscription>> {
        let mut cache = self.cache.locked();
        if !cache.configs.has_same_subscriptions(configs) {
            let mut subscriptions = Vec::new();
            for target in configs.subscriptions() {
                let mut subscription = Subscription::default();
                match configs.of(target).try_for_each(|(name, value)| subscription.set(name, Some(value))) {
                    Ok(()) => subscriptions.push(subscription),
                    Err(refusal) => tracing::error!(
                        ?target,
                        error = refusal.message,
                        "ignoring a subscription that a later release may have set: upgrade this broker"
                    ),
                }
            }
            cache.subscriptions = Arc::new(subscriptions);
        }
        cache.configs = configs.clone();
        cache.subscriptions.clone()
    }

    /// The lock must not be held across an await.
    pub fn reports(&self) -> MutexGuard<'_, ReportTable> {
        self.reports.locked()
    }

    pub fn count_push(&self, result: Result<(), PushError>) {
        *self
            .pushes_by_result
            .locked()
            .entry(result.err().map_or("accepted", PushError::name))
            .or_default() += 1;
    }

    pub fn expire(&self, connections: &OpenConnections) {
        self.reports().expire(self.now_ms(), &|number| connections.contains(number));
    }

    /// The latest push of a connection. Its metrics are included if they fit into `room_bytes`, which they reduce.
    pub fn describe(&self, connection: u64, room_bytes: &mut usize) -> Option<ClientTelemetry> {
        let report = self.reports().get(connection)?;
        let mut metrics = Vec::new();
        if *room_bytes > 0
            && let Some(rest) = room_bytes.checked_sub(report.memory_bytes())
        {
            *room_bytes = rest;
            metrics.clone_from(&report.metrics);
        }
        Some(ClientTelemetry {
            instance_id: report.client.instance_id.clone(),
            software: format!("{} {}", report.client.software_name, report.client.software_version),
            age_ms: self.now_ms().saturating_sub(report.received_ms),
            metric_count: report.metrics.len() as u32,
            metrics,
        })
    }

    /// Empty until a client has pushed.
    pub fn samples(&self, series_max: usize) -> Vec<Sample> {
        let pushes: Vec<_> = self
            .pushes_by_result
            .locked()
            .iter()
            .map(|(result, count)| (vec![(*result).to_owned()], *count as f64))
            .collect();
        if pushes.is_empty() {
            return Vec::new();
        }
        let reports = self.reports().newest();
        let memory_bytes = self.reports().memory_bytes();
        let mut gauges = Vec::new();
        let mut counters = Vec::new();
        let mut series_count = 0;
        for report in &reports {
            let client = &report.client;
            for metric in report.metrics.iter().take(series_max.saturating_sub(series_count)) {
                let labels =
                    [&client.principal, &client.client_id, &client.instance_id, &metric.name, &metric.labels];
                let family = if metric.is_counter { &mut counters } else { &mut gauges };
                family.push((labels.into_iter().cloned().collect(), metric.value));
            }
            series_count += report.metrics.len();
        }
        vec![
            Sample {
                name: "vltava_client_gauge",
                help: "The latest value of a gauge that a client has pushed.",
                value: MetricValue::Gauges { labels: LABELS, values: gauges },
            },
            Sample {
                name: "vltava_client_counter_total",
                help: "The latest value of a counter that a client has pushed.",
                value: MetricValue::Counters { labels: LABELS, values: counters },
            },
            Sample {
                name: "vltava_telemetry_pushes_total",
                help: "Pushes of client metrics.",
                value: MetricValue::Counters { labels: &["result"], values: pushes },
            },
            Sample::gauge(
                "vltava_telemetry_clients",
                "Clients whose metrics this broker has.",
                reports.len() as f64,
            ),
            Sample::gauge("vltava_telemetry_memory_bytes", "Memory of client metrics.", memory_bytes as f64),
            Sample::gauge(
                "vltava_telemetry_omitted_series",
                "Series of client metrics beyond telemetry.series.max.",
                series_count.saturating_sub(series_max) as f64,
            ),
        ]
    }
}
