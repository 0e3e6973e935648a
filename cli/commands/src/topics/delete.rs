//! `vltava topics delete`.

use clap::Args;
use vltava_client::DeleteOptions;
use vltava_model::configs::ConfigValue;
use vltava_model::configs::table::DELETE_PROTECTION;
use vltava_proto::v1::TopicDescription;

use super::deleted::time_left;
use super::usage::{Groups, Usage};
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::Format;
use crate::text::shell_word;
use crate::{confirmation, output};

/// Topics whose usage is shown.
const TOPICS_MAX: usize = 10;

/// Delete topics with all their records
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava topics delete orders
  vltava topics delete orders payments --if-exists --yes
  vltava topics delete benchmark --now

A deleted topic stays on the disks for deleted.topic.retention.ms, a day by default: `vltava topics undelete` restores it.
After a deletion on a terminal, the topic is not auto-created for an hour.

On a terminal it lists active clients and asks for confirmation. To prevent anyone from deleting a topic:
  vltava configs alter --topic orders --add-config delete.protection=true")]
pub struct DeleteArgs {
    /// Topics to delete
    #[arg(required = true)]
    names: Vec<String>,

    /// Succeed for topics that do not exist
    #[arg(long)]
    if_exists: bool,

    /// Delete permanently and free the disk space immediately
    #[arg(long)]
    now: bool,

    /// Skip the confirmation prompt, which appears only on a terminal
    #[arg(long, short)]
    yes: bool,
}

impl DeleteArgs {
    /// Whether the user is asked for a confirmation.
    pub fn asks_for_confirmation(&self) -> bool {
        !self.yes && confirmation::is_possible()
    }
}

pub async fn run(args: DeleteArgs, context: &Context) -> CliResult {
    if args.asks_for_confirmation() {
        confirm(&args, context).await?;
    }
    let mut errors = FirstError::default();
    let mut deleted = Vec::new();
    let mut kept = Vec::new();
    let options = DeleteOptions::default().by_hand(confirmation::is_possible()).purge(args.now);
    for topic in client::admin(context)?.delete_topics_with(args.names, options).await?.topics {
        match topic.error.as_ref().map(client::resource_error) {
            None => {
                kept.extend(topic.restorable_ms.map(|ms| (topic.name.clone(), ms)));
                deleted.push(topic.name);
            }
            Some(error) if error.failure() == Failure::NotFound && args.if_exists => {}
            Some(error) => errors.add(error),
        }
    }
    let hint = undo_hint(&kept, deleted.len()).filter(|_| context.format == Format::Table);
    output::print_deleted(context.format, "topic", deleted)?;
    if let Some(hint) = hint {
        // Not on standard output, which scripts compare.
        eprintln!("{hint}");
    }
    errors.into_result()
}

/// How to undo the deletion. `kept` has those of the deleted topics that can be restored, and for how long.
fn undo_hint(kept: &[(String, u64)], deleted: usize) -> Option<String> {
    let (first, ms) = kept.first()?;
    let name = if kept.len() == 1 { shell_word(first) } else { "NAME".to_owned() };
    let time = time_left(*ms);
    let mut hint = format!(
        "To undo it within {time}: vltava topics undelete {name}\nTo free the disk space now: vltava topics purge {name}"
    );
    if kept.len() < deleted {
        hint += &format!("\nOnly {} of them could be kept: vltava topics list --deleted", kept.len());
    }
    Some(hint)
}

/// Shows who uses the topics, and asks for a confirmation. Topics that the cluster will refuse to delete are
/// left out.
///
/// # Errors
/// When the user declines.
async fn confirm(args: &DeleteArgs, context: &Context) -> CliResult {
    let client = client::connect(context)?;
    let admin = client::admin_of(client.clone(), context);
    let is_deletable = |topic: &TopicDescription| {
        let protection = topic.configs.get(DELETE_PROTECTION.name());
        topic.error.is_none()
            && !topic.internal
            && protection
                .is_none_or(|value| DELETE_PROTECTION.parse(value) == Ok(ConfigValue::Boolean(false)))
    };
    let mut topics = admin.describe_topics(args.names.clone()).await?;
    topics.retain(is_deletable);
    let [first, others @ ..] = &topics[..] else { return Ok(()) };
    let groups = Groups::ask(&admin).await;
    let mut question = String::new();
    for topic in topics.iter().take(TOPICS_MAX) {
        question += &Usage::ask(&client, &admin, topic, &groups).await.text(&groups);
    }
    let these = match others.len() {
        0 => format!("topic {} with all its records", first.name),
        others => format!("these {} topics with all their records", others + 1),
    };
    let for_good = if args.now { " for good" } else { "" };
    match confirmation::ask(format!("{question}Delete {these}{for_good}? [y/N] ")).await? {
        true => Ok(()),
        false => Err(CliError::failed("nothing was deleted")),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::args::Cli;

    #[test]
    fn a_confirmation_can_be_skipped() {
        let parse = |flags: &str| {
            Cli::try_parse_from(format!("vltava topics delete {flags}").split_whitespace()).map(drop)
        };
        for right in ["t", "t u --if-exists", "t --yes", "t -y", "t --now"] {
            parse(right).unwrap_or_else(|error| panic!("{right}: {error}"));
        }
        assert!(parse("--yes").is_err());
    }
}
