//! `vltava schemas diff`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;
use vltava_schemas::client::{Definition, Deleted, RegistryClient, SubjectVersion, Version, unified_diff};

use super::schema_file::read_text;
use super::show::{printable_line, read_version};
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, Format};
use crate::text::one_line;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava schemas diff orders-value                      what the latest version changed
  vltava schemas diff orders-value 1 3
  vltava schemas diff orders-value --file order.avsc    the latest version and a file")]
pub struct DiffArgs {
    /// Subject
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,

    /// Old version [default: the one before the latest; with --file, the latest]
    old: Option<Version>,

    /// New version
    #[arg(default_value_t)]
    new: Version,

    /// Use this file as the new version, or - for standard input
    #[arg(long, conflicts_with = "new")]
    file: Option<PathBuf>,
}

#[derive(Serialize)]
struct DiffReport<'a> {
    subject: &'a str,
    old_version: u32,
    /// `None` for a file.
    new_version: Option<u32>,
    diff: String,
}

struct NewSide {
    label: String,
    version: Option<u32>,
    definition: Definition,
}

pub async fn run(args: DiffArgs, registry: &RegistryClient, format: Format) -> CliResult {
    let subject = &args.subject;
    if let Some(file) = &args.file {
        let old = read_version(registry, subject, args.old.unwrap_or_default()).await?;
        let definition = Definition { schema: read_text(file)?, ..old.definition.clone() };
        return print(
            format,
            &old,
            &NewSide { label: file.display().to_string(), version: None, definition },
        );
    }
    let new = read_version(registry, subject, args.new).await?;
    let old_version = match args.old {
        Some(version) => version,
        None => previous_version(registry, &new).await?,
    };
    let old = read_version(registry, subject, old_version).await?;
    print(
        format,
        &old,
        &NewSide { label: new.key().to_string(), version: Some(new.version), definition: new.definition },
    )
}

async fn previous_version(registry: &RegistryClient, new: &SubjectVersion) -> CliResult<Version> {
    let versions = registry.versions(&new.subject, Deleted::Exclude).await?;
    versions.range(..new.version).next_back().copied().map(Version::Number).ok_or_else(|| {
        CliError::new(
            Failure::NotFound,
            format!("{} has only one version: use --file to compare it with a file", one_line(&new.subject)),
        )
    })
}

fn print(format: Format, old: &SubjectVersion, new: &NewSide) -> CliResult {
    let diff = unified_diff(&old.definition, &new.definition);
    let report =
        DiffReport { subject: &old.subject, old_version: old.version, new_version: new.version, diff };
    output::print(format, &report, |report| {
        if report.diff.is_empty() {
            eprintln!("There are no differences.");
            return String::new();
        }
        let lines: String = report.diff.lines().map(colored_line).collect();
        format!("--- {}\n+++ {}\n{lines}", one_line(&old.key().to_string()), one_line(&new.label))
    })
}

fn colored_line(line: &str) -> String {
    let text = console::style(printable_line(line));
    let text = match line.as_bytes().first() {
        Some(b'+') => text.green(),
        Some(b'-') => text.red(),
        _ => text,
    };
    format!("{text}\n")
}
