//! `vltava schemas register`.

use clap::Args;
use serde::Serialize;
use vltava_schemas::client::{Definition, Deleted, RegistryClient, RegistryError, Verdict};

use super::check::problem_lines;
use super::schema_file::{NewImports, SchemaFileArgs, version_of_id};
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format};
use crate::text::one_line;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava schemas register orders-value order.avsc
  vltava schemas register orders-value order.avsc --reference shop.Address=address:2
  vltava schemas register payments-value proto/shop/payment.proto

Registering the same schema again changes nothing. Protobuf imports are looked up in each --include directory, then in the \
file's directory and its parents, \
and are registered first, each under its path as the subject.")]
pub struct RegisterArgs {
    #[command(flatten)]
    file: SchemaFileArgs,
}

#[derive(Serialize)]
struct Registration<'a> {
    subject: &'a str,
    version: u32,
    id: u32,
    created: bool,
}

pub async fn run(
    RegisterArgs { file }: RegisterArgs,
    registry: &RegistryClient,
    format: Format,
) -> CliResult {
    let subject = &file.subject;
    let schema = file.load(registry, NewImports::Register).await?.definition;
    let earlier = registry.versions(subject, Deleted::Exclude).await?;
    let id = match registry.register(subject, &schema, file.normalize).await {
        Ok(id) => id,
        Err(error) => return Err(explain(error, registry, &file, &schema).await),
    };
    let version = version_of_id(registry, subject, id).await?;
    output::print(
        format,
        &Registration { subject, version, id, created: !earlier.contains(&version) },
        |it| {
            let outcome = if it.created { "Registered" } else { "The schema is already" };
            format!("{outcome} version {version} of {}, with id {id}.\n", one_line(subject))
        },
    )
}

/// A refusal has all incompatibilities in one text, whereas a check lists them separately.
async fn explain(
    error: RegistryError,
    registry: &RegistryClient,
    file: &SchemaFileArgs,
    schema: &Definition,
) -> CliError {
    if error.status() == Some(409)
        && let Ok(Verdict { messages: Some(problems), .. }) =
            registry.check(&file.subject, None, schema, &[], file.normalize).await
        && !problems.is_empty()
    {
        return CliError::failed(format!(
            "the schema was not registered, because it is incompatible with {}:\n{}",
            one_line(&file.subject),
            problem_lines(&problems).trim_end()
        ));
    }
    error.into()
}
