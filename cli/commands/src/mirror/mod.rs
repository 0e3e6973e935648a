//! `vltava mirror`: copies topics from another cluster with the same offsets, and cuts over to the copy.

mod checks;
pub mod diagnostics;
mod failover;
mod promote;
mod report;
mod resync;
mod reverse;
mod selection;
mod settings;
mod status;
mod undo;
mod waiting;

use std::time::Duration;

use clap::{Args, Subcommand};
use vltava_client::Admin;
use vltava_proto::v1::{DescribeMirrorRequest, MirrorDescription, MirrorRecord};

use self::selection::TopicArgs;
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::migration::{self, MigrationCommand};

/// A broker may wait for the source and for all other brokers before it responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror check kafka.properties
  vltava mirror create kafka --topics '.*'
  vltava mirror status kafka
  vltava mirror promote kafka

Mirror NAME connects with the file NAME.properties in each broker's mirror.sources.dir. It has bootstrap.servers and \
Kafka's client properties for TLS and authentication. A mirror never writes to its source.")]
pub struct MirrorArgs {
    #[command(subcommand)]
    command: MirrorCommand,
}

impl MirrorArgs {
    /// Whether the command has work to undo when it is interrupted.
    pub fn handles_signals(&self) -> bool {
        matches!(self.command, MirrorCommand::Reverse(_))
    }
}

#[derive(Subcommand, Debug)]
enum MirrorCommand {
    /// Start copying topics, configs and group offsets from another cluster
    #[command(mut_arg("topics", |arg| arg.required(true)), after_help = "\
Examples:
  vltava mirror create kafka --topics '.*' --dry-run
  vltava mirror create kafka --topics 'orders|payments' --groups 'billing-.*' --rate 50MiB

Every broker first connects with its NAME.properties. Patterns are regular expressions that match whole names. \
Mirrored topics are read-only until they are promoted.")]
    Create(settings::SettingsArgs),
    /// Change a mirror's patterns, rate or config overrides
    #[command(after_help = "\
Examples:
  vltava mirror alter kafka --exclude 'test-.*' --rate unlimited
  vltava mirror alter kafka --config retention.ms=30d

A pattern flag replaces its earlier patterns, and '' removes them. Topics that are already mirrored keep following until \
they are promoted or deleted.")]
    Alter(settings::AlterArgs),
    /// List mirrors and their settings
    #[command(after_help = "Examples:\n  vltava mirror list")]
    List,
    /// Show lag, problems, and the groups that can move
    Status(status::StatusArgs),
    /// Suspend the copy; the topics stay readable
    #[command(
        after_help = "Examples:\n  vltava mirror pause kafka\n  vltava mirror pause kafka --topic clicks"
    )]
    Pause(TopicArgs),
    /// Resume paused or failed topics, and acknowledge missed offsets
    #[command(after_help = "Examples:\n  vltava mirror resume kafka")]
    Resume(TopicArgs),
    /// Open topics for writes once the source is quiet and everything is copied
    Promote(promote::PromoteArgs),
    /// Open topics for writes without the source; records that were not copied are lost
    Failover(failover::FailoverArgs),
    /// Swap the roles of this standby and its primary, without loss
    Reverse(reverse::ReverseArgs),
    /// Make failed topics, or those of a former primary, follow the source again
    Resync(resync::ResyncArgs),
    /// Delete a mirror whose topics are all promoted or deleted
    #[command(after_help = "\
Examples:
  vltava mirror delete kafka

The topics stay. Later writes to the source are no longer reported.")]
    Delete {
        /// The mirror
        name: String,
    },
    #[command(flatten)]
    Migration(MigrationCommand),
}

pub async fn run(args: MirrorArgs, context: &Context) -> CliResult {
    match args.command {
        MirrorCommand::Create(args) => settings::create(args, context).await,
        MirrorCommand::Alter(args) => settings::alter(args, context).await,
        MirrorCommand::List => settings::list(context).await,
        MirrorCommand::Status(args) => status::run(args, context).await,
        MirrorCommand::Pause(args) => settings::pause(args, context).await,
        MirrorCommand::Resume(args) => settings::resume(args, context).await,
        MirrorCommand::Promote(args) => promote::run(args, context).await,
        MirrorCommand::Failover(args) => failover::run(args, context).await,
        MirrorCommand::Reverse(args) => reverse::run(args, context).await,
        MirrorCommand::Resync(args) => resync::run(args, context).await,
        MirrorCommand::Delete { name } => settings::delete(name, context).await,
        MirrorCommand::Migration(command) => migration::run(command, context).await,
    }
}

/// A cluster, and its mirrors at the start of the command.
struct Session {
    admin: Admin,
    mirrors: Vec<MirrorDescription>,
}

impl Session {
    async fn open(context: &Context) -> CliResult<Self> {
        let client = client::connect(context)?;
        // With the usual timeout, so that an unreachable cluster is reported promptly.
        let mirrors = client::admin_of(client.clone(), context).list_mirrors().await?;
        let admin = Admin::with_timeout(client, context.timeout.unwrap_or(REQUEST_TIMEOUT)).with_failover();
        Ok(Self { admin, mirrors })
    }

    fn settings(&self, name: &str) -> CliResult<MirrorRecord> {
        Ok(self.mirror(name)?.settings.clone().unwrap_or_default())
    }

    fn mirror(&self, name: &str) -> CliResult<&MirrorDescription> {
        self.mirrors
            .iter()
            .find(|mirror| mirror.settings.as_ref().is_some_and(|it| it.name == name))
            .ok_or_else(|| {
                CliError::new(
                    Failure::NotFound,
                    format!("there is no mirror named {name:?}: see `vltava mirror list`"),
                )
            })
    }

    /// A mirror's present settings and topic states, if it exists.
    async fn current(&self, name: &str) -> CliResult<Option<MirrorDescription>> {
        let mirrors = self.admin.list_mirrors().await?;
        Ok(mirrors.into_iter().find(|mirror| mirror.settings.as_ref().is_some_and(|it| it.name == name)))
    }

    async fn describe(&self, name: &str, refresh: Refresh) -> CliResult<MirrorDescription> {
        let request = DescribeMirrorRequest {
            name: name.to_owned(),
            refresh_ends: refresh != Refresh::Nothing,
            refresh_groups: refresh == Refresh::Everything,
        };
        Ok(self.admin.describe_mirror(request).await?)
    }
}

/// What the brokers read from the source before they report.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Refresh {
    Nothing,
    Ends,
    Everything,
}
