//! `vltava schemas`: manages the built-in schema registry, or any other with Confluent's API.

mod check;
mod config;
mod delete;
mod diff;
mod import;
mod list;
mod recover;
mod register;
mod schema_file;
mod show;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::schema_registry::{self, RegistryUrls};
use crate::signals::exit_on_signal;

/// Register, check, compare and import schemas
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava schemas register orders-value order.avsc
  vltava schemas check orders-value order.avsc
  vltava schemas diff orders-value
  vltava schemas import --from http://old-registry:8081

A subject holds the versions of one schema. By default, serializers use the subjects TOPIC-key and TOPIC-value.")]
pub struct SchemasArgs {
    /// Schema registry (comma-separated URLs). Set credentials in VLTAVA_SCHEMA_REGISTRY_USER_INFO as USER:PASSWORD [default:
    /// that of the context or of --command-config, or else the cluster's own]
    #[arg(long, value_name = "URL", global = true)]
    schema_registry: Option<RegistryUrls>,

    #[command(subcommand)]
    command: SchemasCommand,
}

#[derive(Subcommand, Debug)]
enum SchemasCommand {
    #[command(flatten)]
    Subjects(SubjectCommand),
    /// Copy another registry into the cluster, keeping its ids and versions
    Import(import::ImportArgs),
    /// After a failover, add the schemas that only this former primary has to the new primary
    Recover(recover::RecoverArgs),
}

#[derive(Subcommand, Debug)]
enum SubjectCommand {
    /// List subjects, or the versions of one subject
    List(list::ListArgs),
    /// Print a schema
    #[command(visible_alias = "describe", alias = "get")]
    Show(show::ShowArgs),
    /// Register a schema file as the next version of a subject
    Register(register::RegisterArgs),
    /// Check whether a schema file is compatible, without registering it
    Check(check::CheckArgs),
    /// Compare two versions, or a version and a file
    Diff(diff::DiffArgs),
    /// Delete a subject or one of its versions
    Delete(delete::DeleteArgs),
    /// Show or change the compatibility level and the mode
    Config(config::ConfigArgs),
}

pub async fn run(args: SchemasArgs, context: &Context) -> CliResult {
    let urls = args.schema_registry.as_ref();
    match args.command {
        SchemasCommand::Import(args) => import::run(args, urls, context).await,
        SchemasCommand::Recover(_) if urls.is_some() => Err(CliError::usage(
            "this command writes to the primary's built-in registry: remove --schema-registry",
        )),
        SchemasCommand::Recover(args) => exit_on_signal(recover::run(args, context)).await,
        SchemasCommand::Subjects(command) => exit_on_signal(dispatch(command, urls, context)).await,
    }
}

async fn dispatch(command: SubjectCommand, urls: Option<&RegistryUrls>, context: &Context) -> CliResult {
    let registry = &schema_registry::connect(urls, context).await?;
    let format = context.format;
    match command {
        SubjectCommand::List(args) => list::run(args, registry, format).await,
        SubjectCommand::Show(args) => show::run(args, registry, format).await,
        SubjectCommand::Register(args) => register::run(args, registry, format).await,
        SubjectCommand::Check(args) => check::run(args, registry, format).await,
        SubjectCommand::Diff(args) => diff::run(args, registry, format).await,
        SubjectCommand::Delete(args) => delete::run(args, registry, format).await,
        SubjectCommand::Config(args) => config::run(args, registry, format).await,
    }
}
