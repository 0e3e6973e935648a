//! Collects the metrics of all parts of a broker.

use std::time::Instant;

use vltava_broker_core::connections;
use vltava_broker_core::request_memory::PoolUsage;
use vltava_broker_core::shard::Shards;
use vltava_broker_core::shard::handle::ShardHandle;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::limits;
use vltava_broker_queues::{queues, schedules};
use vltava_broker_services::limit_usage;
use vltava_broker_services::services::Services;
use vltava_commitlog::durability::JournalMetricsSnapshot;
use vltava_node::metrics::{MetricValue, Sample};
use vltava_storage::FilePoolMetrics;

pub fn all(services: &Services, shards: &Shards) -> Vec<Sample> {
    let state = &services.state;
    let mut samples = state.metrics.samples();
    let image = state.image();
    samples.extend(state.topics.samples(|topic| image.topic_named(topic).is_some()));
    let partitions = state.partitions();
    let deleted = partitions.values().filter(|handle| handle.shared().is_deleted()).count();
    let leading = leader_count(state);
    samples.push(Sample::gauge(
        "vltava_broker_partitions",
        "Replicas on this broker.",
        (partitions.len() - deleted) as f64,
    ));
    samples.push(Sample::gauge(
        "vltava_broker_deleted_partitions",
        "Replicas of deleted topics that can still be restored.",
        deleted as f64,
    ));
    samples.push(Sample::gauge("vltava_broker_leaders", "Partitions led by this broker.", leading as f64));
    samples.push(Sample::gauge(
        "vltava_broker_isolated",
        "1 while this broker sends clients away because it is cut off from the cluster.",
        f64::from(state.admission.is_isolated() || partitions.values().any(|it| it.shared().is_isolated())),
    ));
    samples.extend(state.links.samples(Instant::now()));
    let offset = image.offset().get() as f64;
    samples.push(Sample::gauge(
        "vltava_broker_metadata_offset",
        "Metadata records applied and visible here.",
        offset,
    ));
    let depth: usize = shards.iter().map(ShardHandle::depth).sum();
    samples.push(Sample::gauge("vltava_broker_shard_queue", "Commands waiting for a shard.", depth as f64));
    let failed = (state.failed_directories().len() + state.directories.unusable().len()) as f64;
    samples.push(Sample::gauge("vltava_broker_failed_directories", "Failed log directories.", failed));
    samples.push(Sample::gauge(
        "vltava_broker_damaged_replicas",
        "Corrupted replicas that are offline and not yet being rebuilt.",
        state.damages.count() as f64,
    ));
    samples.push(Sample::gauge(
        "vltava_broker_retention_on_hold",
        "1 while time-based retention is paused because the time is uncertain.",
        f64::from(state.clock.certain_ms().is_err()),
    ));
    samples.push(Sample::gauge(
        "vltava_broker_clock_error_seconds",
        "Clock skew: this machine's time minus the cluster time.",
        state.clock.error_ms() as f64 / 1000.0,
    ));
    samples.extend(services.groups.lags.load().samples(state.clock.now_ms()));
    samples.extend(services.groups.open_dead_letters.load().samples(state));
    samples.extend(queues::metrics::samples(&services.queues));
    samples.extend(schedules::status::samples(&services.schedules));
    samples.extend(services.transactions.open.load().samples(state.clock.now_ms()));
    samples.extend(services.features.iter().flat_map(|feature| feature.samples()));
    samples.extend(limits::samples(&limit_usage::collect(services)));
    samples.extend(file_samples(&state.directories.file_metrics()));
    samples.extend(connections::samples(&state.connection_limits));
    samples.extend(journal_samples(state));
    samples.extend(memory_samples(state));
    samples.extend(state.client_metrics.samples(state.limits().telemetry_series as usize));
    samples
}

fn journal_samples(state: &BrokerState) -> Vec<Sample> {
    let journals = state.directories.journal_metrics();
    let sum =
        |of: fn(&JournalMetricsSnapshot) -> u64| journals.iter().map(|(_, metrics)| of(metrics)).sum::<u64>();
    vec![
        Sample::counter(
            "vltava_journal_groups_total",
            "Group commits, each with one fsync.",
            sum(|m| m.groups),
        ),
        Sample::counter("vltava_journal_frames_total", "Changes written to journals.", sum(|m| m.frames)),
        Sample::counter("vltava_journal_bytes_total", "Bytes written to journals.", sum(|m| m.bytes)),
        Sample {
            name: "vltava_journal_sync_seconds_total",
            help: "Time spent in journal fsyncs, in seconds.",
            value: MetricValue::Counter(sum(|m| m.sync_nanos) as f64 / 1e9),
        },
        Sample::counter(
            "vltava_journal_stalls_total",
            "Groups that waited for journal space because the disk is too slow.",
            sum(|m| m.stalls),
        ),
        Sample::counter(
            "vltava_journal_checkpoints_total",
            "Checkpoints, each of which fsyncs all written partitions and frees journal files.",
            sum(|m| m.checkpoints),
        ),
        Sample::counter(
            "vltava_journal_segment_syncs_total",
            "Segments fsynced by journals, each with two files.",
            sum(|m| m.segment_syncs),
        ),
        Sample::gauge(
            "vltava_journal_size_bytes",
            "Disk space of all journals.",
            sum(|m| m.size_bytes) as f64,
        ),
        Sample::gauge(
            "vltava_journal_data_age_seconds",
            "The age of the oldest data in any journal, which may be a copy of a deleted record.",
            state.directories.journal_data_age().as_secs_f64(),
        ),
    ]
}

fn memory_samples(state: &BrokerState) -> Vec<Sample> {
    let indexes = state.directories.index_cache();
    let windows = &state.memory.grpc_windows;
    let pools = state.memory.usage();
    let by_pool = |name, help, value: &dyn Fn(&PoolUsage) -> f64| {
        let values = pools.iter().map(|usage| (vec![usage.pool.name.to_owned()], value(usage))).collect();
        Sample { name, help, value: MetricValue::Gauges { labels: &["pool"], values } }
    };
    let produce_window = state.produce_window.usage();
    vec![
        by_pool("vltava_memory_pool_bytes", "Memory in use.", &|it| it.used_bytes as f64),
        by_pool("vltava_memory_pool_max_bytes", "The size of the pool.", &|it| {
            it.pool.bytes(state.options.queued_max_bytes) as f64
        }),
        by_pool(
            "vltava_memory_pool_wait_seconds",
            "How long the first request has been waiting for memory.",
            &|it| it.wait.as_secs_f64(),
        ),
        Sample::gauge(
            "vltava_produce_window_bytes",
            "Admitted records that wait for their acknowledgement.",
            produce_window.used_bytes as f64,
        ),
        Sample::gauge(
            "vltava_produce_window_max_bytes",
            "The current size of the produce window.",
            produce_window.size_bytes as f64,
        ),
        Sample::gauge(
            "vltava_produce_window_wait_seconds",
            "The longest current wait of a request for its admission.",
            produce_window.longest_wait.as_secs_f64(),
        ),
        Sample::gauge("vltava_index_cache_bytes", "Memory of segment indexes.", indexes.used_bytes() as f64),
        Sample::gauge(
            "vltava_index_cache_max_bytes",
            "The memory budget of segment indexes.",
            indexes.max_bytes() as f64,
        ),
        Sample::gauge(
            "vltava_grpc_window_bytes",
            "Memory reserved for the receive windows of gRPC streams.",
            windows.reserved_bytes() as f64,
        ),
        Sample::gauge(
            "vltava_grpc_window_max_bytes",
            "The memory budget of gRPC receive windows.",
            windows.max_bytes() as f64,
        ),
    ]
}

pub fn leader_count(state: &BrokerState) -> usize {
    let partitions = state.partitions();
    let live = partitions.values().filter(|handle| !handle.shared().is_deleted());
    live.filter(|handle| handle.shared().leader_epoch().is_some()).count()
}

fn file_samples(files: &FilePoolMetrics) -> Vec<Sample> {
    vec![
        Sample::gauge("vltava_files_open", "Open log files.", files.open as f64),
        Sample::gauge("vltava_files_max", "Limit of open log files.", files.max as f64),
        Sample::counter("vltava_files_closed_total", "Log files closed to open others.", files.closed),
        Sample::counter("vltava_files_synced_total", "Files fsynced in order to close them.", files.synced),
        Sample::counter(
            "vltava_files_exhausted_total",
            "Times that no file descriptor was available.",
            files.exhausted,
        ),
    ]
}
