//! `vltava schemas list`.

use std::time::Instant;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use vltava_schemas::client::{Deleted, RegistryClient, Version, optional};

use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, Format, Rows};
use crate::progress_line::ProgressLine;
use crate::text::one_line;

pub const CONCURRENT_REQUESTS: usize = 8;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava schemas list                  the latest version of each subject
  vltava schemas list orders-value     all versions of one subject
  vltava schemas list --prefix orders --deleted")]
pub struct ListArgs {
    /// List the versions of this subject
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,

    /// List only subjects that start with this text
    #[arg(long, value_name = "TEXT", conflicts_with = "subject")]
    prefix: Option<String>,

    /// Include soft-deleted subjects and versions
    #[arg(long)]
    deleted: bool,
}

struct Entry {
    subject: String,
    version: Version,
    is_deleted: bool,
}

#[derive(Serialize)]
struct Listing {
    schemas: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    subject: String,
    /// The subject that has the version, if `subject` is an alias or lacks its context.
    resolves_to: Option<String>,
    version: u32,
    id: u32,
    schema_type: String,
    deleted: bool,
}

pub async fn run(args: ListArgs, registry: &RegistryClient, format: Format) -> CliResult {
    let entries = match &args.subject {
        Some(subject) => versions(registry, subject, args.deleted).await?,
        None => subjects(registry, args.prefix.as_deref().unwrap_or_default(), args.deleted).await?,
    };
    let start = Instant::now();
    let mut progress = ProgressLine::new();
    let mut rows =
        stream::iter(&entries).map(|entry| read_row(registry, entry)).buffered(CONCURRENT_REQUESTS);
    let mut schemas = Vec::new();
    while let Some(row) = rows.next().await {
        schemas.extend(row?);
        progress.show(start.elapsed(), &format!("read {} of {} schemas", schemas.len(), entries.len()));
    }
    drop(progress);
    output::print(format, &Listing { schemas }, |listing| {
        let mut rows = Rows::new(&["subject", "version", "id", "type"]);
        for row in &listing.schemas {
            let version = format!("{}{}", row.version, if row.deleted { " (deleted)" } else { "" });
            let target = row.resolves_to.as_ref().map(|target| format!(" -> {target}")).unwrap_or_default();
            rows.add([
                one_line(&format!("{}{target}", row.subject)),
                version,
                row.id.to_string(),
                one_line(&row.schema_type),
            ]);
        }
        rows.render()
    })
}

pub fn unknown_subject(subject: &str) -> CliError {
    CliError::new(
        Failure::NotFound,
        format!("there is no subject {}: see `vltava schemas list --deleted`", one_line(subject)),
    )
}

async fn subjects(registry: &RegistryClient, prefix: &str, with_deleted: bool) -> CliResult<Vec<Entry>> {
    let all = if with_deleted { Some(registry.subjects(Deleted::Include).await?) } else { None };
    let live = registry.subjects(Deleted::Exclude).await?;
    let names = all.as_ref().unwrap_or(&live).iter().filter(|name| name.starts_with(prefix));
    Ok(names
        .map(|name| Entry {
            subject: name.clone(),
            version: Version::Latest,
            is_deleted: !live.contains(name),
        })
        .collect())
}

async fn versions(registry: &RegistryClient, subject: &str, with_deleted: bool) -> CliResult<Vec<Entry>> {
    let mut numbers = registry.versions(subject, Deleted::Include).await?;
    let live = registry.versions(subject, Deleted::Exclude).await?;
    numbers.retain(|number| with_deleted || live.contains(number));
    if numbers.is_empty() {
        return Err(unknown_subject(subject));
    }
    Ok(Vec::from_iter(numbers.into_iter().map(|number| Entry {
        subject: subject.to_owned(),
        version: Version::Number(number),
        is_deleted: !live.contains(&number),
    })))
}

/// `None` if the version was deleted after it was listed.
async fn read_row(registry: &RegistryClient, entry: &Entry) -> CliResult<Option<Row>> {
    let deleted = if entry.is_deleted { Deleted::Include } else { Deleted::Exclude };
    let mut version = entry.version;
    // Registries do not resolve `latest` for a deleted subject.
    if entry.is_deleted && version == Version::Latest {
        version =
            registry.versions(&entry.subject, deleted).await?.pop_last().map_or(version, Version::Number);
    }
    Ok(optional(registry.version(&entry.subject, version, deleted).await)?.map(|found| Row {
        schema_type: found.definition.type_name().to_owned(),
        subject: entry.subject.clone(),
        resolves_to: (found.subject != entry.subject).then_some(found.subject),
        version: found.version,
        id: found.id,
        deleted: entry.is_deleted,
    }))
}
