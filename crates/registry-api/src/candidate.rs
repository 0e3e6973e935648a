//! The schema of a request, and the search for a version with the same meaning.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use vltava_registry::{
    Config, Contract, Error, ErrorCode, Fingerprints, Mode, Reference, Registry, Schema, SchemaType, Subject,
    Version, Visibility,
};
use vltava_schemas::{EngineError, REFERENCES_MAX, SchemaTexts, Validation};

use crate::analyzer::{Analyzer, engine_error, fingerprints};
use crate::bodies::SchemaBody;

pub struct Candidate {
    /// As it would be stored, with the metadata and rules that it inherits.
    pub schema: Schema,
    pub texts: SchemaTexts,
    pub config: Config,
    pub is_import: bool,
    /// Why it cannot be a new version. It can still find one that another registry has accepted.
    defect: Option<Error>,
    requested_contract: Contract,
    fingerprints: Fingerprints,
    is_normalized: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Lookup,
    Registration,
}

/// From the best match to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Similarity {
    Text,
    Plain,
    Normalized,
    Resolved,
}

impl Candidate {
    pub async fn analyze(
        analyzer: Analyzer<'_>,
        subject: &Subject,
        body: &SchemaBody,
        normalize: bool,
    ) -> Result<Self, Error> {
        let registry = analyzer.registry;
        let config = registry.effective_config(subject);
        let is_import = registry.effective_mode(subject) == Mode::Import;
        let mut schema = requested_schema(registry, subject, body)?;
        let texts = analyzer.texts(subject.context(), &schema)?;

        let is_strict = !is_import && config.validate_new_schemas != Some(false);
        let validation = if is_strict { Validation::Strict } else { Validation::Lenient };
        let mut defect = None;
        let analysis = match analyzer.engine.analyze(&texts, validation).await {
            Err(EngineError::Invalid(reason))
                if is_strict && registry.latest(subject, Visibility::All).is_some() =>
            {
                defect = Some(Error::invalid_schema(reason));
                analyzer.engine.analyze(&texts, Validation::Lenient).await
            }
            result => result,
        };
        let analysis = analysis.map_err(engine_error)?;

        let mut fingerprints = fingerprints(&analysis);
        let is_normalized = !is_import && (normalize || config.normalize == Some(true));
        // An import keeps the text byte for byte, because the GUIDs in existing records depend on it.
        if is_normalized {
            fingerprints.plain = fingerprints.normalized;
            schema.text = analysis.normalized.into();
            schema.references.sort();
            schema.references.dedup();
        } else if !is_import || is_serialized_protobuf(&schema) {
            schema.text = analysis.text.into();
        }
        schema.fingerprints = OnceLock::from(fingerprints);

        let requested_contract = schema.contract.clone();
        if !is_import {
            let previous = registry.latest(subject, Visibility::Live).map(|latest| &latest.schema.contract);
            schema.contract = config.complete_contract(&requested_contract, previous);
        }
        Ok(Self { schema, texts, config, is_import, defect, requested_contract, fingerprints, is_normalized })
    }

    pub fn check_valid(&self) -> Result<(), Error> {
        self.defect.clone().map_or(Ok(()), Err)
    }

    /// The closest match among `versions`, and the newest of equally close ones.
    pub async fn find<'a>(
        &self,
        analyzer: Analyzer<'_>,
        versions: &[&'a Version],
        purpose: Purpose,
    ) -> Result<Option<&'a Version>, Error> {
        // A registration must not bypass the config's rules by matching a version from before them.
        let accepts_requested = purpose == Purpose::Lookup || !self.config.has_contract();
        if accepts_requested && self.requested_contract != self.schema.contract {
            let found = self.find_with(analyzer, versions, purpose, &self.requested_contract).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        self.find_with(analyzer, versions, purpose, &self.schema.contract).await
    }

    async fn find_with<'a>(
        &self,
        analyzer: Analyzer<'_>,
        versions: &[&'a Version],
        purpose: Purpose,
        contract: &Contract,
    ) -> Result<Option<&'a Version>, Error> {
        let mut best = None;
        let mut best_similarity = None;
        for &version in versions.iter().rev() {
            if version.schema.schema_type == self.schema.schema_type
                && let Some(similarity) = self.similarity(analyzer, version, purpose).await?
                && best_similarity.is_none_or(|best| similarity < best)
                && contract.finds(&version.schema.contract, version.number)
            {
                best = Some(version);
                best_similarity = Some(similarity);
                if similarity == Similarity::Text {
                    break;
                }
            }
        }
        Ok(best)
    }

    async fn similarity(
        &self,
        analyzer: Analyzer<'_>,
        version: &Version,
        purpose: Purpose,
    ) -> Result<Option<Similarity>, Error> {
        let references = &self.schema.references;
        let has_same_references = is_same_set(references, &version.schema.references);
        if has_same_references && version.schema.text == self.schema.text {
            return Ok(Some(Similarity::Text));
        }
        if !has_same_references && !references.is_empty() {
            return Ok(None);
        }
        let Some(stored) = analyzer.stored_fingerprints(version).await? else { return Ok(None) };
        Ok(if !has_same_references {
            (stored.resolved == self.fingerprints.resolved).then_some(Similarity::Resolved)
        } else if stored.plain == self.fingerprints.plain {
            Some(Similarity::Plain)
        } else {
            // Clients look a schema up as their library prints it, which may reorder it.
            let is_allowed = self.is_normalized || purpose == Purpose::Lookup;
            (is_allowed && stored.normalized == self.fingerprints.normalized)
                .then_some(Similarity::Normalized)
        })
    }
}

/// The version that the request repeats byte for byte. This needs no parser, so it also finds the schemas
/// that only another registry could parse.
pub fn find_verbatim<'a>(versions: &[&'a Version], body: &SchemaBody) -> Option<&'a Version> {
    let schema_type = body.schema_type().ok()?;
    versions.iter().copied().rfind(|version| {
        let stored = &version.schema;
        body.text() == Some(&*stored.text)
            && schema_type == stored.schema_type
            && body.references.as_deref().unwrap_or_default() == stored.references.as_slice()
            && body.metadata == stored.contract.metadata
            && body.rule_set == stored.contract.rule_set
    })
}

fn requested_schema(registry: &Registry, subject: &Subject, body: &SchemaBody) -> Result<Schema, Error> {
    let contract = Contract { metadata: body.metadata.clone(), rule_set: body.rule_set.clone() };
    let Some(text) = body.text() else {
        // Metadata or rules without a schema are added to the latest schema.
        let latest = registry.latest(subject, Visibility::Live).filter(|_| !contract.is_absent());
        let latest =
            latest.ok_or_else(|| Error::invalid_schema("the field \"schema\" is missing or empty."))?;
        return Ok(Schema { contract, ..Schema::clone(&latest.schema) });
    };
    let mut references = body.references.clone().unwrap_or_default();
    if references.len() > REFERENCES_MAX {
        return Err(Error::new(
            ErrorCode::TOO_LARGE,
            format!("A schema can have at most {REFERENCES_MAX} references."),
        ));
    }
    for reference in &mut references {
        reference.version = registry.resolve(subject.context(), reference)?.number.cast_signed();
    }
    Ok(Schema {
        schema_type: body.schema_type()?,
        text: text.into(),
        references,
        contract,
        ..Schema::default()
    })
}

/// Every statement of a `.proto` file has a character that base64 lacks.
fn is_serialized_protobuf(schema: &Schema) -> bool {
    schema.schema_type == SchemaType::Protobuf && !schema.text.contains([';', '{'])
}

fn is_same_set(left: &[Reference], right: &[Reference]) -> bool {
    left == right || BTreeSet::from_iter(left) == BTreeSet::from_iter(right)
}
