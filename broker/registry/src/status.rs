//! The registry's metrics, and its warning for `vltava cluster health`.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::state::BrokerState;
use vltava_model::configs::table::SCHEMA_REGISTRY_WARN_FROM_OFFSET;
use vltava_model::locking::MutexExt;
use vltava_model::schema_registry::TOPIC;
use vltava_node::metrics::{MetricValue, Sample};
use vltava_registry::{Mode, RECORD_BYTES_MAX, Subject};

use super::topic;

/// Acknowledging these reveals the next ones.
const RECORDS_LISTED: usize = 5;

/// An election takes less.
const WARNING_AFTER: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct RegistryStatus {
    failure: Mutex<Option<ReadFailure>>,
    /// By operation and HTTP status.
    requests: Mutex<BTreeMap<(&'static str, u16), u64>>,
}

struct ReadFailure {
    since: Instant,
    cause: String,
}

impl RegistryStatus {
    pub fn count_request(&self, operation: &'static str, status: u16) {
        *self.requests.locked().entry((operation, status)).or_default() += 1;
    }

    pub(super) fn note_success(&self) {
        *self.failure.locked() = None;
    }

    pub(super) fn note_failure(&self, cause: String) {
        let mut failure = self.failure.locked();
        let since = failure.as_ref().map_or_else(Instant::now, |failure| failure.since);
        *failure = Some(ReadFailure { since, cause });
    }

    /// What needs attention, as a clause that follows "broker N". A read-only mode is deliberate, and is not reported.
    pub fn problem(&self, state: &BrokerState) -> Option<String> {
        let problems = [
            self.read_error(),
            unfinished_import(state),
            low_size_limit(state),
            doubtful_records(state),
            unenforced_validation(state),
        ];
        problems.into_iter().flatten().reduce(|all, next| format!("{all}; it also {next}"))
    }

    /// Why this broker has been unable to read the registry's topic for a while.
    fn read_error(&self) -> Option<String> {
        self.failure
            .locked()
            .as_ref()
            .filter(|it| it.since.elapsed() >= WARNING_AFTER)
            .map(|it| format!("can't read the schema registry: {}", it.cause))
    }

    pub fn samples(&self, state: &BrokerState) -> Vec<Sample> {
        let cache = &state.schemas;
        let counts = cache.registry().unwrap_or_default().counts();
        let skipped = cache.snapshot.borrow().as_ref().map_or(0, |snapshot| snapshot.skipped_records);
        let stale =
            self.failure.locked().as_ref().map_or(0.0, |failure| failure.since.elapsed().as_secs_f64());
        let requests = self
            .requests
            .locked()
            .iter()
            .map(|((operation, status), count)| {
                (vec![(*operation).to_owned(), status.to_string()], *count as f64)
            })
            .collect();
        let rejections = vec![
            (vec!["invalid".to_owned()], cache.invalid_batches.get() as f64),
            (vec!["unavailable".to_owned()], cache.unverified_batches.get() as f64),
        ];
        vec![
            gauge(
                "vltava_schema_registry_subjects",
                "Subjects in the schema registry.",
                counts.subjects as f64,
            ),
            gauge("vltava_schema_registry_versions", "Versions of all subjects.", counts.versions as f64),
            gauge(
                "vltava_schema_registry_schema_bytes",
                "Size of the schema texts in memory.",
                counts.schema_bytes as f64,
            ),
            gauge(
                "vltava_schema_registry_skipped_records",
                "Records of _schemas that could not be applied.",
                skipped as f64,
            ),
            gauge(
                "vltava_schema_registry_stale_seconds",
                "How long this broker has been unable to read _schemas.",
                stale,
            ),
            Sample {
                name: "vltava_schema_registry_requests_total",
                help: "Calls of the schema registry's REST API.",
                value: MetricValue::Counters { labels: &["operation", "status"], values: requests },
            },
            Sample {
                name: "vltava_schema_validation_rejected_batches_total",
                help: "Batches rejected by schema id validation.",
                value: MetricValue::Counters { labels: &["reason"], values: rejections },
            },
        ]
    }
}

/// An import that is killed leaves its contexts in the mode `IMPORT`.
fn unfinished_import(state: &BrokerState) -> Option<String> {
    let registry = state.schemas.registry()?;
    let scope = registry
        .contexts()
        .map(|context| Subject::in_context(context, ""))
        .find(|scope| registry.effective_mode(scope) == Mode::Import)?;
    let command = format!("vltava schemas config --mode READWRITE {}", scope.as_str());
    Some(format!(
        "refuses new schemas in the mode IMPORT: finish the import, then run `{}`",
        command.trim_end()
    ))
}

fn doubtful_records(state: &BrokerState) -> Option<String> {
    let snapshot = state.schemas.snapshot.borrow().clone()?;
    let first = topic::registry_config(state).map_or(0, |config| config.warn_from_offset);
    let warnings =
        Vec::from_iter(snapshot.replay.warnings(&snapshot.registry).filter(|it| it.offset >= first));
    let listed = &warnings[..warnings.len().min(RECORDS_LISTED)];
    let next = listed.last()?.offset + 1;
    let texts = Vec::from_iter(listed.iter().map(|it| format!("offset {} {}", it.offset, it.text)));
    Some(format!(
        "has records in {TOPIC} to review ({} of {} listed): {}; to acknowledge them, run `vltava configs alter \
         --cluster --add-config {}={next}`",
        listed.len(),
        warnings.len(),
        texts.join("; "),
        SCHEMA_REGISTRY_WARN_FROM_OFFSET.name(),
    ))
}

fn unenforced_validation(state: &BrokerState) -> Option<String> {
    let registry = state.schemas.registry()?;
    // While the topic is mirrored, nothing is registered here and the setting cannot be changed.
    topic::check_writable(state).ok()?;
    let mut configs = registry.configs().filter(|(_, config)| {
        config.validate_fields == Some(true) && config.enforced_validate_fields.is_none()
    });
    let (scope, _) = configs.next()?;
    Some(format!(
        "does not enforce validateFields for {:?} (scopes with this warning: {}), because it was stored while it had \
         no effect: set it again with `vltava schemas config SCOPE --validate-fields true`",
        if scope.as_str().is_empty() { ":.:" } else { scope.as_str() },
        configs.count() + 1,
    ))
}

fn low_size_limit(state: &BrokerState) -> Option<String> {
    let image = state.image();
    let topic = image.topic_named(TOPIC)?;
    let is_built_in = image.schema_registry_owner(topic).is_some();
    let limit: usize = image.own_config(topic, "max.message.bytes")?.parse().ok()?;
    (is_built_in && limit < RECORD_BYTES_MAX)
        .then(|| format!("refuses schemas over {limit} bytes: raise max.message.bytes of {TOPIC}"))
}

fn gauge(name: &'static str, help: &'static str, value: f64) -> Sample {
    Sample { name, help, value: MetricValue::Gauge(value) }
}
