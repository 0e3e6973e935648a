//! `vltava schemas delete`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;
use vltava_schemas::client::{Deleted, RegistryClient, Version};

use super::list::unknown_subject;
use crate::confirmation;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, Format, counted};
use crate::text::one_line;

#[derive(Args, Debug)]
#[command(
    disable_version_flag = true,
    after_help = "\
Examples:
  vltava schemas delete orders-value --version 3
  vltava schemas delete orders-value
  vltava schemas delete orders-value --permanent --yes

By default the deletion is soft: consumers can still fetch the schema by its id, and registering it again restores that id."
)]
pub struct DeleteArgs {
    /// Subject
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,

    /// Delete only this version
    #[arg(long)]
    version: Option<Version>,

    /// Also remove the schemas, so that records written with them can no longer be decoded
    #[arg(long)]
    permanent: bool,

    /// Do not ask before a permanent deletion
    #[arg(long, short)]
    yes: bool,
}

#[derive(Serialize)]
struct DeleteReport<'a> {
    subject: &'a str,
    versions: Vec<u32>,
    permanent: bool,
}

pub async fn run(args: DeleteArgs, registry: &RegistryClient, format: Format) -> CliResult {
    let subject = &args.subject;
    let deleted = if args.permanent && args.version != Some(Version::Latest) {
        Deleted::Include
    } else {
        Deleted::Exclude
    };
    // `latest` is resolved first, because a retried request would delete a second version.
    let versions = match args.version {
        Some(version) => vec![registry.version(subject, version, deleted).await?.version],
        None => Vec::from_iter(registry.versions(subject, deleted).await?),
    };
    let first = *versions.first().ok_or_else(|| unknown_subject(subject))?;
    // A registry follows aliases, and looks for a plain name in every context.
    let owner = registry.version(subject, Version::Number(first), deleted).await?.subject;
    if owner != subject.strip_prefix(":.:").unwrap_or(subject) {
        let message = format!(
            "nothing was deleted, because {subject} stands for the subject {owner}: use that name to delete it"
        );
        return Err(CliError::new(Failure::NotFound, one_line(&message)));
    }
    let version = args.version.map(|_| first);
    let what = one_line(&match version {
        Some(number) => format!("version {number} of {subject}"),
        None => format!("{subject} with {}", counted(versions.len() as u64, "version")),
    });
    if args.permanent && !args.yes {
        confirm(&what).await?;
    }
    registry.delete(subject, version, args.permanent).await?;
    output::print(format, &DeleteReport { subject, versions, permanent: args.permanent }, |report| {
        if report.permanent {
            format!("Permanently deleted {what}.\n")
        } else {
            format!("Soft-deleted {what}. Existing records can still be decoded.\n")
        }
    })
}

async fn confirm(what: &str) -> CliResult {
    if !confirmation::is_possible() {
        return Err(CliError::usage(
            "a permanent deletion can make records undecodable: add --yes to confirm it",
        ));
    }
    let question = format!(
        "Records can no longer be decoded once their schema is removed.\nPermanently delete {what}? [y/N] "
    );
    if confirmation::ask(question).await? { Ok(()) } else { Err(CliError::failed("nothing was deleted")) }
}
