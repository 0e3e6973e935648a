//! Schema id validation: refuses records whose id is not registered for their topic's subject.
//!
//! Known ids are checked in the pass that validates the batch anyway. An unknown id may have just been registered
//! at another broker, so it is refused only after this one has caught up.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::batch::{Batch, RecordView};
use vltava_model::configs::{SchemaValidation, SubjectStrategy, TopicConfig};
use vltava_model::schema_registry::{Part, SchemaId};
use vltava_model::{Cause, ErrorCode, Refusal, TopicId};
use vltava_registry::{Registry, Subject};

use super::schema_log::{self, Freshness, READ_TIMEOUT};
use super::target;
use super::validation::{InvalidBatch, RecordErrors};
use crate::state::BrokerState;
use crate::state::schema_cache::LastRefresh;

/// After a failed refresh, unknown ids fail at once for this long. Each wait delays the connection's other topics.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);

/// The validation of one batch.
pub struct SchemaIdCheck {
    rules: Vec<Rule>,
    registry: Option<Arc<Registry>>,
    has_missing_id: bool,
    has_unknown_id: bool,
}

struct Rule {
    topic: Arc<str>,
    part: Part,
    strategy: SubjectStrategy,
    /// The records of a batch mostly have the same id.
    last_accepted: Option<SchemaId>,
}

enum Violation {
    MissingId,
    UnknownId(SchemaId),
}

impl SchemaIdCheck {
    /// `None` if nothing is to be checked. The rules of `deliver.to` targets apply too: when a record is delivered,
    /// no producer could be told of a refusal.
    pub fn for_topic(state: &BrokerState, topic: TopicId, config: &TopicConfig) -> Option<Self> {
        if config.schema_validation == SchemaValidation::default() && config.delivery.is_none() {
            return None;
        }
        let image = state.image();
        let mut rules = Vec::new();
        for topic in target::delivery_chain(state, &image, image.topic(topic)?) {
            let SchemaValidation { key, value } = state.topic_config(topic.id).schema_validation;
            for (part, strategy) in [(Part::Key, key), (Part::Value, value)] {
                rules.extend(strategy.map(|strategy| Rule {
                    topic: topic.name.clone(),
                    part,
                    strategy,
                    last_accepted: None,
                }));
            }
        }
        (!rules.is_empty()).then(|| Self {
            rules,
            registry: state.schemas.registry(),
            has_missing_id: false,
            has_unknown_id: false,
        })
    }

    #[inline]
    pub fn visit(&mut self, record: &RecordView<'_>) {
        for rule in &mut self.rules {
            match rule.check(self.registry.as_deref(), record) {
                Ok(()) => {}
                Err(Violation::MissingId) => self.has_missing_id = true,
                Err(Violation::UnknownId(_)) => self.has_unknown_id = true,
            }
        }
    }

    /// Decides about the batch whose records were visited.
    pub async fn finish(
        mut self,
        state: &Arc<BrokerState>,
        batch: &Batch,
        arrived_at: Instant,
    ) -> Result<(), InvalidBatch> {
        if !self.has_missing_id && !self.has_unknown_id {
            return Ok(());
        }
        if self.has_unknown_id {
            // Boxed, so that the rare path does not enlarge the future of every append.
            if let Err(refusal) = Box::pin(refresh(state, arrived_at)).await {
                state.schemas.unverified_batches.add(1);
                let message =
                    format!("a schema id can't be checked now, and nothing was written: {}", refusal.message);
                // Producers retry this code without looking for another leader.
                return Err(Refusal::new(ErrorCode::NotEnoughReplicas, message).into());
            }
            self.registry = state.schemas.registry();
        }
        let mut errors = RecordErrors::default();
        batch.visit(|record| {
            let error = self.rules.iter_mut().find_map(|rule| {
                let violation = rule.check(self.registry.as_deref(), &record).err()?;
                Some((rule.explain(&violation), rule.cause(&violation)))
            });
            if let Some((message, cause)) = error {
                errors.add_with_cause(record.offset.since(batch.header().base_offset) as u32, message, cause);
            }
        })?;
        errors.into_result().inspect_err(|_| state.schemas.invalid_batches.add(1))
    }
}

/// Catches up with the registry, once for all batches of a request.
async fn refresh(state: &Arc<BrokerState>, arrived_at: Instant) -> Result<(), Refusal> {
    let last = state.schemas.last_refresh().clone();
    match last {
        Some(LastRefresh::Succeeded { started_at }) if started_at > arrived_at => return Ok(()),
        Some(LastRefresh::Failed { ended_at, refusal }) if ended_at.elapsed() < FAILURE_PAUSE => {
            return Err(refusal);
        }
        _ => {}
    }
    let started_at = Instant::now();
    let result = schema_log::catch_up(state, Freshness::Confirmed, READ_TIMEOUT).await.map(drop);
    *state.schemas.last_refresh() = Some(match result.clone() {
        Ok(()) => LastRefresh::Succeeded { started_at },
        Err(refusal) => LastRefresh::Failed { ended_at: Instant::now(), refusal },
    });
    result
}

impl Rule {
    #[inline]
    fn check(&mut self, registry: Option<&Registry>, record: &RecordView<'_>) -> Result<(), Violation> {
        let bytes = match self.part {
            Part::Key => record.key,
            Part::Value => record.value,
        };
        // Serializers leave a null as it is.
        let Some(bytes) = bytes else { return Ok(()) };
        let header = record.headers().filter(|(name, _)| *name == self.part.header_name().as_bytes()).last();
        let id = match header {
            Some((_, Some(value))) => SchemaId::split_header(value),
            _ => SchemaId::split_prefix(bytes),
        };
        let (id, _) = id.ok_or(Violation::MissingId)?;
        if self.last_accepted != Some(id) {
            if !registry.is_some_and(|registry| self.accepts(registry, id)) {
                return Err(Violation::UnknownId(id));
            }
            self.last_accepted = Some(id);
        }
        Ok(())
    }

    /// Runs about once per batch, and is kept out of the loop over its records.
    #[cold]
    fn accepts(&self, registry: &Registry, id: SchemaId) -> bool {
        let subject = || registry.resolve_alias(&Subject::new(&self.subject()));
        let subjects = match (self.strategy, id) {
            (SubjectStrategy::Topic, SchemaId::Number(id)) => return registry.has_id(subject().as_str(), id),
            (SubjectStrategy::Topic, SchemaId::Guid(guid)) => {
                return registry.has_guid(subject().as_str(), guid);
            }
            (_, SchemaId::Number(id)) => registry.subjects_of_id(id),
            (_, SchemaId::Guid(guid)) => registry.subjects_of_guid(guid),
        };
        // A record name has no hyphen, so `orders-eu-Order` belongs to another topic than `orders`.
        subjects.iter().any(|subject| {
            self.strategy == SubjectStrategy::Record
                || subject.rsplit_once('-').is_some_and(|(topic, _)| topic == &*self.topic)
        })
    }

    fn subject(&self) -> String {
        [&*self.topic, self.part.name()].join("-")
    }

    fn cause(&self, violation: &Violation) -> Option<Cause> {
        match (violation, self.part) {
            (Violation::MissingId, Part::Key) => Some(Cause::KeyWithoutSchemaId),
            (Violation::MissingId, Part::Value) => Some(Cause::ValueWithoutSchemaId),
            (Violation::UnknownId(_), _) => None,
        }
    }

    fn explain(&self, violation: &Violation) -> String {
        let part = self.part.name();
        let topic = &self.topic;
        let Violation::UnknownId(id) = violation else {
            return format!(
                "its {part} has no schema id, and topic '{topic}' has confluent.{part}.schema.validation=true: use a \
                 schema registry serializer"
            );
        };
        let subject = match self.strategy {
            SubjectStrategy::Topic => format!("subject '{}'", self.subject()),
            SubjectStrategy::TopicRecord => format!("a subject '{topic}-RECORD_NAME'"),
            SubjectStrategy::Record => "any subject".to_owned(),
        };
        format!(
            "its {part} has schema id {id}, which is not registered for {subject}: register it in this cluster's registry"
        )
    }
}
