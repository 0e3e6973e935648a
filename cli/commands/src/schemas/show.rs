//! `vltava schemas show`.

use std::io::IsTerminal;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;
use serde_json::Value;
use vltava_schemas::client::{Deleted, Reference, RegistryClient, SubjectVersion, Version};

use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, Format};
use crate::text::one_line;

#[derive(Args, Debug)]
#[command(
    disable_version_flag = true,
    after_help = "\
Examples:
  vltava schemas show orders-value
  vltava schemas show orders-value --version 1 > order.avsc
  vltava schemas show --id 42

The schema goes to standard output, and its subject, version, id and references go to standard error."
)]
pub struct ShowArgs {
    /// Subject; with --id, it only selects the context
    #[arg(required_unless_present = "id", value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,

    /// Version, which may be soft-deleted
    #[arg(long, default_value_t)]
    version: Version,

    /// Show the schema with this id, as found in a record
    #[arg(long, conflicts_with = "version")]
    id: Option<u32>,
}

#[derive(Serialize)]
struct SchemaView<'a> {
    subject: &'a str,
    version: u32,
    id: u32,
    schema_type: &'a str,
    schema: &'a str,
    references: &'a [Reference],
    metadata: Option<&'a Value>,
    rule_set: Option<&'a Value>,
}

pub async fn run(args: ShowArgs, registry: &RegistryClient, format: Format) -> CliResult {
    let subject = args.subject.unwrap_or_default();
    let found = match args.id {
        None => read_version(registry, &subject, args.version).await?,
        Some(id) => {
            let keys = registry.versions_of_id(id, &subject).await?;
            let key = keys.iter().find(|key| key.subject == subject).or(keys.first());
            let key =
                key.ok_or_else(|| CliError::new(Failure::NotFound, format!("no subject has schema {id}")))?;
            read_version(registry, &key.subject, Version::Number(key.version)).await?
        }
    };
    let definition = &found.definition;
    let view = SchemaView {
        subject: &found.subject,
        version: found.version,
        id: found.id,
        schema_type: definition.type_name(),
        schema: &definition.schema,
        references: definition.references(),
        metadata: definition.metadata.as_ref(),
        rule_set: definition.rule_set.as_ref(),
    };
    output::print(format, &view, |view| {
        eprintln!("{}", one_line(&format!("{} schema {}, {}", view.schema_type, view.id, found.key())));
        for Reference { name, subject, version } in view.references {
            eprintln!("{}", one_line(&format!("Reference {name}: version {version} of {subject}")));
        }
        definition.pretty_text().lines().map(|line| printable_line(line) + "\n").collect()
    })
}

/// A number also finds a soft-deleted version, whereas `latest` never does.
pub async fn read_version(
    registry: &RegistryClient,
    subject: &str,
    version: Version,
) -> CliResult<SubjectVersion> {
    let deleted = if version == Version::Latest { Deleted::Exclude } else { Deleted::Include };
    Ok(registry.version(subject, version, deleted).await?)
}

/// A schema's author must not be able to control the terminal. Files and pipes get the exact text.
pub fn printable_line(line: &str) -> String {
    if std::io::stdout().is_terminal() { one_line(&line.replace('\t', "    ")) } else { line.to_owned() }
}
