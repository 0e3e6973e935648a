//! `vltava backup create`.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use indicatif::DecimalBytes;
use vltava_backup::create::{CreateOptions, CreateReport, create};
use vltava_model::store_url::StoreUrl;

use super::job::{self, RateArgs, gaps_text, notes_text, with_lock_release};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::counted;
use crate::{client, output};

/// Create an incremental backup of a running cluster
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava backup create --to s3://backups/vltava --with-passwords
  vltava backup create --to ./backups --topic orders,payments --rate 20MiB

A backup contains topics with their configs, committed records and group offsets, and all schemas. A backup of the whole cluster also \
contains cluster configs, ACLs and quotas. To include every record committed before the offsets were read, the command \
waits for open transactions until --timeout expires (two minutes by default). On a standby, it also waits for \
the records that the source has. If it is interrupted or fails, run it \
again to resume.")]
pub struct CreateArgs {
    /// The store: s3://BUCKET/PREFIX, gs://…, az://…, or a directory
    #[arg(long, value_name = "STORE")]
    to: String,

    /// Topics to back up, comma-separated [default: the whole cluster]
    #[arg(long = "topic", value_name = "NAME", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    topics: Vec<String>,

    /// Topics to exclude from a backup of the whole cluster, comma-separated
    #[arg(long = "exclude-topic", value_name = "NAME", value_delimiter = ',', conflicts_with = "topics", value_parser = NonEmptyStringValueParser::new())]
    excluded_topics: Vec<String>,

    /// Save a partial backup if topics are unavailable, transactions stay open or a mirror stays behind until --timeout
    #[arg(long)]
    allow_partial: bool,

    /// Include password hashes
    #[arg(long, conflicts_with = "topics")]
    with_passwords: bool,

    /// Omit the built-in schema registry, which requires the permission to read the topic _schemas
    #[arg(long)]
    without_schemas: bool,

    /// Create a full backup instead of an incremental one
    #[arg(long)]
    full: bool,

    #[command(flatten)]
    rate: RateArgs,
}

/// Not its parents: they may be a disk that is not mounted.
fn create_directory(path: &Path) -> CliResult {
    match std::fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if !path.is_dir() => {
            Err(CliError::failed(format!("the directory {} can't be created: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

pub async fn run(args: CreateArgs, context: &Context) -> CliResult {
    let url = job::parse_url("--to", &args.to)?;
    if let StoreUrl::Directory(path) = &url {
        create_directory(path)?;
    }
    let (job, admin) = (job::open(&url, args.rate.rate, context)?, client::admin(context)?.with_failover());
    let options = CreateOptions {
        topics: args.topics,
        with_passwords: args.with_passwords,
        without_schemas: args.without_schemas,
        is_full: args.full,
        excluded_topics: args.excluded_topics.into_iter().collect(),
        allows_partial: args.allow_partial,
    };
    let report = with_lock_release(&job, "copying", create(&job, &admin, &options)).await?;
    output::print(context.format, &report, |report| text(report, &url))
}

fn text(report: &CreateReport, url: &StoreUrl) -> String {
    let mut text = format!(
        "Created backup {} in {url}: {} with {}, {}, {} of records ({} copied now).\n",
        report.backup,
        counted(report.topics, "topic"),
        counted(report.partitions, "partition"),
        counted(report.groups, "group"),
        DecimalBytes(report.bytes),
        DecimalBytes(report.copied_bytes)
    );
    if report.schema_versions > 0 {
        text += &format!("It includes {}.\n", counted(report.schema_versions, "schema version"));
    }
    if report.users_without_password > 0 {
        text += &format!(
            "It has no passwords: --with-passwords saves those of {}.\n",
            counted(report.users_without_password, "user")
        );
    }
    text + &gaps_text("The backup", &report.omissions.gaps) + &notes_text(&report.notes)
}
