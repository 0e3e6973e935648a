//! Passes schemas, with everything that they refer to, to the child process that parses them.

use vltava_registry::{Error, ErrorCode, Fingerprints, Registry, Schema, SchemaType, Version};
use vltava_schemas::{
    Analysis, EngineError, NamedText, REFERENCES_MAX, SCHEMA_BYTES_MAX, SchemaEngine, SchemaKind,
    SchemaTexts, Validation,
};

#[derive(Clone, Copy)]
pub struct Analyzer<'a> {
    pub engine: &'a SchemaEngine,
    pub registry: &'a Registry,
}

impl Analyzer<'_> {
    pub fn texts(self, context: &str, schema: &Schema) -> Result<SchemaTexts, Error> {
        let dependencies = self.registry.dependencies(context, &schema.references, REFERENCES_MAX)?;
        let size: usize = dependencies.iter().map(|dependency| dependency.version.schema.text.len()).sum();
        if size > SCHEMA_BYTES_MAX {
            let message =
                format!("The referenced schemas have {size} bytes, and the limit is {SCHEMA_BYTES_MAX}.");
            return Err(Error::new(ErrorCode::TOO_LARGE, message));
        }
        let references = dependencies.iter().map(|dependency| NamedText {
            name: dependency.name.to_owned(),
            text: dependency.version.schema.text.to_string(),
        });
        let kind = match schema.schema_type {
            SchemaType::Avro => SchemaKind::Avro,
            SchemaType::Json => SchemaKind::JsonSchema,
            SchemaType::Protobuf => SchemaKind::Protobuf,
        };
        Ok(SchemaTexts {
            kind,
            text: schema.text.to_string(),
            references: references.collect(),
            message: None,
        })
    }

    pub fn stored_texts(self, version: &Version) -> Result<SchemaTexts, Error> {
        self.texts(version.subject.context(), &version.schema)
    }

    /// `None` for a schema of another registry that cannot be parsed. It must not block its subject.
    pub async fn stored_fingerprints(self, version: &Version) -> Result<Option<Fingerprints>, Error> {
        let cache = &version.schema.fingerprints;
        if let Some(known) = cache.get() {
            return Ok(Some(*known));
        }
        let Ok(texts) = self.stored_texts(version) else { return Ok(None) };
        match self.engine.analyze(&texts, Validation::Lenient).await {
            Ok(analysis) => Ok(Some(*cache.get_or_init(|| fingerprints(&analysis)))),
            Err(EngineError::Invalid(_) | EngineError::TooLarge(_)) => Ok(None),
            Err(error) => Err(engine_error(error)),
        }
    }
}

pub fn fingerprints(analysis: &Analysis) -> Fingerprints {
    Fingerprints {
        plain: u128::from_be_bytes(analysis.fingerprint.0),
        normalized: u128::from_be_bytes(analysis.normalized_fingerprint.0),
        resolved: u128::from_be_bytes(analysis.resolved_fingerprint.0),
    }
}

pub fn engine_error(error: EngineError) -> Error {
    match error {
        EngineError::Invalid(reason) => Error::invalid_schema(reason),
        EngineError::TooLarge(reason) => Error::new(ErrorCode::TOO_LARGE, reason),
        EngineError::Unavailable(reason) => Error::new(ErrorCode::UNAVAILABLE, reason),
    }
}
