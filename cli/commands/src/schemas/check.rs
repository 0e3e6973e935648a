//! `vltava schemas check`.

use clap::Args;
use serde::Serialize;
use vltava_schemas::client::{Deleted, RegistryClient, Version};

use super::schema_file::{NewImports, SchemaFileArgs};
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format};
use crate::text::one_line;

#[derive(Args, Debug)]
#[command(
    disable_version_flag = true,
    after_help = "\
Examples:
  vltava schemas check orders-value order.avsc
  vltava schemas check orders-value order.avsc --version 1

The command changes nothing. It exits with 1 if the schema is invalid or incompatible, so it can gate a build. \
A new or changed Protobuf import is also checked against its own subject, which needs Vltava's registry."
)]
pub struct CheckArgs {
    #[command(flatten)]
    file: SchemaFileArgs,

    /// Check against this version [default: those that the subject's compatibility level covers]
    #[arg(long)]
    version: Option<Version>,
}

#[derive(Serialize)]
struct CheckReport<'a> {
    subject: &'a str,
    subject_exists: bool,
    compatible: bool,
    problems: Vec<String>,
}

pub async fn run(
    CheckArgs { file, version }: CheckArgs,
    registry: &RegistryClient,
    format: Format,
) -> CliResult {
    let schema = file.load(registry, NewImports::Check).await?;
    let verdict =
        registry.check(&file.subject, version, &schema.definition, &schema.drafts, file.normalize).await?;
    let report = CheckReport {
        subject: &file.subject,
        subject_exists: !registry.versions(&file.subject, Deleted::Exclude).await?.is_empty(),
        compatible: verdict.is_compatible && schema.import_problems.is_empty(),
        problems: [schema.import_problems, verdict.messages.unwrap_or_default()].concat(),
    };
    let subject = one_line(&file.subject);
    output::print(format, &report, |report| match (report.compatible, report.subject_exists) {
        (false, _) => problem_lines(&report.problems),
        (true, true) => format!("The schema is compatible with {subject}.\n"),
        (true, false) => format!("The schema is valid. There is no subject {subject} to compare it with.\n"),
    })?;
    if report.compatible {
        Ok(())
    } else {
        Err(CliError::failed(format!("the schema is incompatible with {subject}")))
    }
}

pub fn problem_lines(problems: &[String]) -> String {
    problems.iter().map(|problem| format!("- {}\n", one_line(problem))).collect()
}
