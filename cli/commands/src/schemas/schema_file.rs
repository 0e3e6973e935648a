//! Reads a schema file, and turns the imports of a Protobuf file into references.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use vltava_schemas::client::{
    Definition, Deleted, Reference, RegistryClient, Version, context_prefix, optional,
};
use vltava_schemas::{NamedText, REFERENCES_MAX, is_built_in_import, protobuf_imports};

use crate::decoding::read_import;
use crate::exit::{CliError, CliResult};
use crate::files;
use crate::text::one_line;

/// Indentation can make a file larger than the schema that the registry stores.
const FILE_BYTES_MAX: u64 = 4 << 20;
const IMPORT_DEPTH_MAX: usize = 64;
/// No registry has this version, so one that does not know drafts refuses the check.
const DRAFT_VERSION: u32 = 0;
const PROTOBUF: &str = "PROTOBUF";

#[derive(Args, Debug)]
pub struct SchemaFileArgs {
    /// Subject, such as orders-value for the values of the topic orders
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub subject: String,

    /// Schema file, or - for standard input
    file: PathBuf,

    /// Schema type [default: avro for .avsc, protobuf for .proto, json for .json]
    #[arg(long = "type", value_name = "TYPE", value_parser = ["avro", "protobuf", "json"], ignore_case = true)]
    schema_type: Option<String>,

    /// Resolve an Avro type name, a Protobuf import or a JSON $ref with another subject (repeatable)
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    references: Vec<ReferenceFlag>,

    /// Look for Protobuf imports in this directory first (repeatable)
    #[arg(long = "include", short = 'I', visible_alias = "proto-path", value_name = "DIR")]
    includes: Vec<PathBuf>,

    /// Keep the tags of the subject's latest version, on which masking rules depend
    #[arg(long)]
    propagate_tags: bool,

    /// Normalize the schema, so that equivalent spellings get the same id
    #[arg(long)]
    pub normalize: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct ReferenceFlag {
    name: String,
    subject: String,
    version: Version,
}

/// What to do with an imported file that the registry lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NewImports {
    Register,
    Check,
}

#[derive(Default)]
pub struct LoadedSchema {
    pub definition: Definition,
    /// The imports that are new or have changed, unless they were registered.
    pub drafts: Vec<NamedText>,
    /// Why the drafts' own subjects would refuse them.
    pub import_problems: Vec<String>,
}

struct ImportResolver<'a> {
    args: &'a SchemaFileArgs,
    registry: &'a RegistryClient,
    new_imports: NewImports,
    /// By name. An import that is still being resolved has `None`.
    references: BTreeMap<String, Option<Reference>>,
    drafts: Vec<NamedText>,
    import_problems: Vec<String>,
}

impl SchemaFileArgs {
    pub async fn load(&self, registry: &RegistryClient, new_imports: NewImports) -> CliResult<LoadedSchema> {
        let mut schema = self.resolve(registry, new_imports).await?;
        self.protect_tags(registry, &self.subject, &mut schema.definition).await?;
        Ok(schema)
    }

    async fn protect_tags(
        &self,
        registry: &RegistryClient,
        subject: &str,
        schema: &mut Definition,
    ) -> CliResult {
        schema.propagate_schema_tags = self.propagate_tags.then_some(true);
        let Some(latest) = optional(registry.version(subject, Version::Latest, Deleted::Exclude).await)?
        else {
            return Ok(());
        };
        let tag_lists = count_tag_lists(&latest.definition);
        if self.propagate_tags {
            if tag_lists > 0 && !registry.supports_tags(&latest.key()).await? {
                return Err(CliError::failed(format!(
                    "the registry does not support --propagate-tags, so the tags of {} would be lost: upgrade all its \
                     servers, or write the tags into the file and omit the flag",
                    one_line(&latest.key().to_string())
                )));
            }
        } else if tag_lists > count_tag_lists(schema) {
            eprintln!(
                "Warning: {} has tags that the file lacks. Rules such as masking stop applying to untagged fields, \
                 unless you add --propagate-tags.",
                one_line(&latest.key().to_string())
            );
        }
        Ok(())
    }

    async fn resolve(&self, registry: &RegistryClient, new_imports: NewImports) -> CliResult<LoadedSchema> {
        if let Some(path) = self.includes.iter().find(|path| !path.is_dir()) {
            return Err(CliError::usage(format!("--include: {} is not a directory", path.display())));
        }
        let text = read_text(&self.file)?;
        let schema_type = match &self.schema_type {
            Some(name) => name.to_ascii_uppercase(),
            None => detect_type(&self.file, &text)?.to_owned(),
        };
        let mut references = Vec::new();
        for ReferenceFlag { name, subject, version } in &self.references {
            let mut reference = Reference { name: name.clone(), subject: subject.clone(), version: -1 };
            let found = registry
                .version(&reference.qualified_subject(&self.subject), *version, Deleted::Exclude)
                .await;
            reference.version =
                found.map_err(|error| CliError::from(error).context("--reference"))?.version.into();
            references.push(reference);
        }
        if schema_type != PROTOBUF {
            return Ok(LoadedSchema {
                definition: definition(&schema_type, text, references),
                ..LoadedSchema::default()
            });
        }
        let references = references.into_iter().map(|it| (it.name.clone(), Some(it))).collect();
        let mut resolver = ImportResolver {
            args: self,
            registry,
            new_imports,
            references,
            drafts: Vec::new(),
            import_problems: Vec::new(),
        };
        let definition = resolver.resolve(text, 0).await?;
        Ok(LoadedSchema { definition, drafts: resolver.drafts, import_problems: resolver.import_problems })
    }

    fn read_import(&self, name: &str) -> CliResult<Option<String>> {
        let mut included = self.includes.iter().map(|directory| directory.join(name));
        if let Some(path) = included.find(|path| name.ends_with(".proto") && path.is_file()) {
            return read_text(&path).map(Some);
        }
        let main_file = std::fs::canonicalize(&self.file).or_else(|_| std::path::absolute(&self.file));
        read_import(&main_file.map_err(CliError::usage)?, name).map_err(CliError::usage)
    }
}

impl ImportResolver<'_> {
    async fn resolve(&mut self, text: String, depth: usize) -> CliResult<Definition> {
        if depth > IMPORT_DEPTH_MAX || self.references.len() > REFERENCES_MAX {
            return Err(CliError::failed(format!(
                "the imports exceed {REFERENCES_MAX} files or {IMPORT_DEPTH_MAX} levels"
            )));
        }
        let mut references = Vec::new();
        let mut missing = Vec::new();
        for name in protobuf_imports(&text) {
            match self.references.get(&name) {
                Some(Some(reference)) => references.push(reference.clone()),
                Some(None) => return Err(CliError::failed(format!("{} imports itself", one_line(&name)))),
                None if is_built_in_import(&name) => {}
                None => {
                    self.references.insert(name.clone(), None);
                    let version = Box::pin(self.version_of(&name, depth)).await;
                    let version =
                        version.map_err(|error| error.context(format!("import {}", one_line(&name))))?;
                    let Some(version) = version else {
                        self.references.remove(&name);
                        missing.push(name);
                        continue;
                    };
                    let reference =
                        Reference { name: name.clone(), subject: name.clone(), version: version.into() };
                    self.references.insert(name, Some(reference.clone()));
                    references.push(reference);
                }
            }
        }
        if has_draft(&references) {
            // The registry cannot find the imports of a draft by itself.
            references = self.references.values().flatten().cloned().collect();
        }
        let schema = definition(PROTOBUF, text, references);
        if !missing.is_empty() {
            self.check_dispensable(&schema, &one_line(&missing.join(", "))).await?;
        }
        Ok(schema)
    }

    /// An import that defines only options can be left out.
    async fn check_dispensable(&self, schema: &Definition, imports: &str) -> CliResult {
        let verdict = self.registry.check(&self.args.subject, None, schema, &self.drafts, false).await?;
        if let Some(problem) = verdict.messages.iter().flatten().find(|it| it.starts_with("Invalid schema")) {
            return Err(CliError::usage(format!(
                "import {imports}: there is no such file or subject: use --include DIR or --reference NAME=SUBJECT\n  {}",
                one_line(problem)
            )));
        }
        eprintln!("Continuing without {imports}: there is no such file or subject, and no field needs it.");
        Ok(())
    }

    /// As with Confluent's serializers, the path of an import is its subject. `None` if there is neither a file
    /// nor a subject.
    async fn version_of(&mut self, name: &str, depth: usize) -> CliResult<Option<u32>> {
        let subject = format!("{}{name}", context_prefix(&self.args.subject));
        let normalize = self.args.normalize;
        let Some(text) = self.args.read_import(name)? else {
            let latest = optional(self.registry.version(&subject, Version::Latest, Deleted::Exclude).await)?;
            if let Some(latest) = &latest {
                eprintln!("Using {}, because there is no such file.", one_line(&latest.key().to_string()));
            }
            return Ok(latest.map(|it| it.version));
        };
        let mut schema = self.resolve(text, depth + 1).await?;
        self.args.protect_tags(self.registry, &subject, &mut schema).await?;
        if !has_draft(schema.references())
            && let Some(found) = self.registry.look_up(&subject, &schema, normalize).await?
        {
            return Ok(Some(found.version));
        }
        if self.new_imports == NewImports::Check {
            eprintln!("The import {} is new or has changed, and is checked too.", one_line(name));
            let verdict = self.registry.check(&subject, None, &schema, &self.drafts, normalize).await?;
            if !verdict.is_compatible {
                let problems = verdict
                    .messages
                    .filter(|it| !it.is_empty())
                    .unwrap_or_else(|| vec!["it is incompatible".to_owned()]);
                self.import_problems
                    .extend(problems.iter().map(|problem| format!("import {name}: {problem}")));
            }
            self.drafts.push(NamedText { name: name.to_owned(), text: schema.schema });
            return Ok(Some(DRAFT_VERSION));
        }
        let id = self.registry.register(&subject, &schema, normalize).await?;
        eprintln!("Registered the import {} with id {id}.", one_line(name));
        version_of_id(self.registry, &subject, id).await.map(Some)
    }
}

/// An estimate that needs no parser.
fn count_tag_lists(definition: &Definition) -> usize {
    let markers: &[&str] =
        if definition.type_name() == PROTOBUF { &["tags:", "_meta).tags"] } else { &["\"confluent:tags\""] };
    markers.iter().map(|marker| definition.schema.matches(marker).count()).sum()
}

fn has_draft(references: &[Reference]) -> bool {
    references.iter().any(|reference| reference.version == i64::from(DRAFT_VERSION))
}

/// The response to a registration has only the id, and a lookup by text fails if the registry has added metadata.
pub async fn version_of_id(registry: &RegistryClient, subject: &str, id: u32) -> CliResult<u32> {
    for number in registry.versions(subject, Deleted::Exclude).await?.into_iter().rev() {
        if registry.version(subject, Version::Number(number), Deleted::Include).await?.id == id {
            return Ok(number);
        }
    }
    Err(CliError::failed(format!("the schema got id {id}, but {} does not list it", one_line(subject))))
}

pub fn read_text(file: &Path) -> CliResult<String> {
    if file == Path::new("-") {
        return files::read_from(std::io::stdin(), "standard input", FILE_BYTES_MAX);
    }
    files::read_up_to(file, FILE_BYTES_MAX)
}

fn definition(schema_type: &str, schema: String, references: Vec<Reference>) -> Definition {
    let references = (!references.is_empty()).then_some(references);
    Definition { schema, schema_type: Some(schema_type.to_owned()), references, ..Definition::default() }
}

fn detect_type(file: &Path, text: &str) -> CliResult<&'static str> {
    match file.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("avsc" | "avro") => Ok("AVRO"),
        Some("proto") => Ok(PROTOBUF),
        // Avro schemas are often saved as .json, and JSON Schema has none of these types.
        Some("json") => {
            let schema: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
            Ok(if matches!(schema["type"].as_str(), Some("record" | "enum" | "fixed")) {
                "AVRO"
            } else {
                "JSON"
            })
        }
        _ => Err(CliError::usage(
            "the file name does not tell the schema type: add --type avro, protobuf or json",
        )),
    }
}

fn reference(text: &str) -> Result<ReferenceFlag, &'static str> {
    const FORM: &str = "write NAME=SUBJECT or NAME=SUBJECT:VERSION";
    let (name, target) = text.split_once('=').ok_or(FORM)?;
    let versioned =
        target.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = versioned.unwrap_or((target, Version::Latest));
    if name.is_empty() || subject.is_empty() {
        return Err(FORM);
    }
    Ok(ReferenceFlag { name: name.to_owned(), subject: subject.to_owned(), version })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use vltava_schemas::client::{RegistryError, Request, Transport};

    use super::*;

    struct OneVersion {
        schema: &'static str,
        supports_tags: bool,
    }

    #[async_trait::async_trait]
    impl Transport for OneVersion {
        async fn send(&self, request: &Request) -> Result<bytes::Bytes, RegistryError> {
            let mut version = json!({"subject": "s", "version": 1, "id": 1, "schema": self.schema});
            if self.supports_tags && request.path.contains("findTags") {
                version["schemaTags"] = json!([]);
            }
            Ok(version.to_string().into())
        }
    }

    #[tokio::test]
    async fn propagation_fails_if_the_registry_would_drop_tags() {
        let args = SchemaFileArgs {
            subject: "s".into(),
            file: "-".into(),
            schema_type: None,
            references: Vec::new(),
            includes: Vec::new(),
            propagate_tags: true,
            normalize: false,
        };
        let tagged = r#"{"confluent:tags":["PII"]}"#;
        for (schema, supports_tags, is_safe) in
            [(tagged, true, true), (tagged, false, false), ("{}", false, true)]
        {
            let registry = RegistryClient::new(OneVersion { schema, supports_tags });
            let result = args.protect_tags(&registry, "s", &mut Definition::default()).await;
            assert_eq!(result.is_ok(), is_safe, "{schema}, {supports_tags}");
        }
    }

    #[test]
    fn references_may_contain_urls_and_contexts() {
        let flag = |subject: &str, version| {
            Ok(ReferenceFlag { name: "urn:a".into(), subject: subject.into(), version })
        };
        assert_eq!(reference("urn:a=:.eu:address:3"), flag(":.eu:address", Version::Number(3)));
        assert_eq!(reference("urn:a=:.eu:address"), flag(":.eu:address", Version::Latest));
        for invalid in ["a", "=b", "a=", "a=:1"] {
            assert!(reference(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn an_avro_record_is_recognized_in_a_json_file() {
        assert_eq!(detect_type(Path::new("a.JSON"), r#"{"type":"record"}"#).unwrap(), "AVRO");
        assert_eq!(detect_type(Path::new("a.json"), r#"{"type":"object"}"#).unwrap(), "JSON");
        assert!(detect_type(Path::new("-"), "{}").unwrap_err().to_string().contains("--type"));
    }
}
