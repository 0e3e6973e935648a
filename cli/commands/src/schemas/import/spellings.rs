//! Gives each id one text in both snapshots, so that the plan can compare texts. Registries print one schema in several
//! ways, and some have given one id to different schemas.

use std::collections::BTreeMap;

use vltava_schemas::client::{RegistryClient, SubjectVersion, VersionKey, context_prefix, resolve_locally};
use vltava_schemas::{EngineError, Fingerprint, SchemaEngine, Validation};

use super::plan::{has_same_references, is_same_schema};
use super::snapshot::Snapshot;
use crate::exit::{CliError, CliResult};

/// A version, with the snapshot in which its references resolve.
#[derive(Clone, Copy)]
struct Spelling<'a> {
    snapshot: &'a Snapshot,
    version: &'a SubjectVersion,
}

/// Keeps what the source serves for each id. Removes the versions that contradict it, and describes them.
pub async fn unify_source(
    engine: &SchemaEngine,
    client: &RegistryClient,
    source: &mut Snapshot,
) -> CliResult<Vec<String>> {
    let mut by_id = BTreeMap::<_, Vec<_>>::new();
    for version in source.versions.values() {
        by_id.entry((context_prefix(&version.subject), version.id)).or_default().push(version);
    }
    let mut texts = BTreeMap::new();
    let mut differences = BTreeMap::new();
    for ((context, id), versions) in by_id {
        let [first, others @ ..] = &versions[..] else { continue };
        if others.iter().all(|other| is_same_schema(first, other)) {
            continue;
        }
        let served =
            SubjectVersion { definition: client.schema_of_id(id, context).await?, ..(*first).clone() };
        for &version in &versions {
            let spelling = Spelling { snapshot: source, version };
            if spelling.means(Spelling { version: &served, ..spelling }, engine).await? {
                texts.insert(version.key(), served.definition.schema.clone());
            } else {
                let text = format!(
                    "{} is not copied, because the source serves another schema for its id {id}: its records may be \
                     decoded wrongly; delete it permanently in the source, and register it again for a new id",
                    version.key()
                );
                differences.insert(version.key(), text);
            }
        }
    }
    replace_texts(source, texts);
    for key in differences.keys() {
        source.remove(key);
    }
    Ok(differences.into_values().collect())
}

/// Spells the target's schemas as the source does, where an id has the same meaning in both.
pub async fn unify_target(engine: &SchemaEngine, source: &Snapshot, target: &mut Snapshot) -> CliResult {
    let originals =
        BTreeMap::from_iter(source.versions.values().map(|it| ((context_prefix(&it.subject), it.id), it)));
    let mut texts = BTreeMap::new();
    for (key, copy) in &target.versions {
        if let Some(&original) = originals.get(&(context_prefix(&key.subject), copy.id))
            && original.definition.schema != copy.definition.schema
            && (Spelling { snapshot: source, version: original })
                .means(Spelling { snapshot: target, version: copy }, engine)
                .await?
        {
            texts.insert(key.clone(), original.definition.schema.clone());
        }
    }
    replace_texts(target, texts);
    Ok(())
}

fn replace_texts(snapshot: &mut Snapshot, texts: BTreeMap<VersionKey, String>) {
    for (key, text) in texts {
        snapshot.versions.entry(key).and_modify(|version| version.definition.schema = text);
    }
}

impl Spelling<'_> {
    async fn means(self, other: Self, engine: &SchemaEngine) -> CliResult<bool> {
        if is_same_schema(self.version, other.version) {
            return Ok(true);
        }
        if !has_same_references(self.version, other.version) {
            return Ok(false);
        }
        let own = self.fingerprint(engine).await?;
        Ok(own.is_some() && own == other.fingerprint(engine).await?)
    }

    /// It covers the schema's type. `None` if the schema cannot be parsed.
    async fn fingerprint(self, engine: &SchemaEngine) -> CliResult<Option<Fingerprint>> {
        let find = |subject: &str, number| self.snapshot.referenced(subject, number);
        let Some(texts) = resolve_locally(self.version, find).await else { return Ok(None) };
        match engine.analyze(&texts, Validation::Lenient).await {
            Ok(analysis) => Ok(Some(analysis.normalized_fingerprint)),
            Err(EngineError::Invalid(_) | EngineError::TooLarge(_)) => Ok(None),
            Err(EngineError::Unavailable(reason)) => Err(CliError::failed(reason)),
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_schemas::client::{Config, Definition, RegistryError, Request, Transport};

    use super::super::plan::Plan;
    use super::*;

    const INT: &str = r#""int""#;
    const INT_OBJECT: &str = r#"{"type":"int"}"#;
    const LONG: &str = r#""long""#;

    struct ServesInt;

    #[async_trait::async_trait]
    impl Transport for ServesInt {
        async fn send(&self, request: &Request) -> Result<bytes::Bytes, RegistryError> {
            assert_eq!(request.path, "/schemas/ids/1");
            Ok(serde_json::json!({ "schema": INT }).to_string().into())
        }
    }

    /// The subjects are `s0`, `s1` and so on, and all have the id 1.
    fn snapshot(texts: &[&str]) -> Snapshot {
        let versions = texts.iter().enumerate().map(|(index, text)| SubjectVersion {
            subject: format!("s{index}"),
            version: 1,
            id: 1,
            guid: None,
            definition: Definition { schema: (*text).to_owned(), ..Definition::default() },
        });
        Snapshot { versions: versions.map(|it| (it.key(), it)).collect(), ..Snapshot::default() }
    }

    #[tokio::test]
    async fn an_id_of_several_schemas_keeps_the_one_that_the_source_serves() {
        let mut source = snapshot(&[LONG, INT_OBJECT, INT]);
        source.configs.insert("s0".into(), Config::default());
        let client = RegistryClient::new(ServesInt);
        let differences = unify_source(&SchemaEngine::in_process(), &client, &mut source).await.unwrap();
        assert!(
            matches!(&differences[..], [it] if it.starts_with("version 1 of s0 is not")),
            "{differences:?}"
        );
        assert_eq!(Vec::from_iter(source.versions.values().map(|it| &it.definition.schema)), [INT, INT]);
        assert!(source.configs.is_empty());
    }

    #[tokio::test]
    async fn another_spelling_in_the_target_is_no_conflict() {
        let source = snapshot(&[INT]);
        for (text, conflicts) in [(INT_OBJECT, 0), (LONG, 1), ("{", 1)] {
            let mut target = snapshot(&[text]);
            unify_target(&SchemaEngine::in_process(), &source, &mut target).await.unwrap();
            assert_eq!(Plan::new(&source, &target).conflicts.len(), conflicts, "{text}");
        }
    }
}
