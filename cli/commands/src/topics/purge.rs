//! `vltava topics purge`.

use clap::Args;
use serde::Serialize;
use vltava_model::TopicId;

use super::{deleted, topic_id};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::text::one_line;
use crate::{client, confirmation, output};

/// Free the disk space of a deleted topic: it can't be restored any more
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava topics list --deleted
  vltava topics purge orders

A live topic with the same name is not affected. To empty a live topic, use `vltava topics \
delete-records`.")]
pub struct PurgeArgs {
    /// Name of the deleted topic
    name: String,

    /// Topic ID, if several deleted topics have this name [default: all of them]
    #[arg(long, value_parser = deleted::parse_id)]
    id: Option<TopicId>,

    /// Skip the confirmation prompt, which appears only on a terminal
    #[arg(long, short)]
    yes: bool,
}

impl PurgeArgs {
    /// Whether the user is asked for a confirmation.
    pub fn asks_for_confirmation(&self) -> bool {
        !self.yes && confirmation::is_possible()
    }
}

#[derive(Serialize)]
struct Purged<'a> {
    name: &'a str,
    topic_ids: Vec<String>,
}

pub async fn run(args: PurgeArgs, context: &Context) -> CliResult {
    let name = one_line(&args.name);
    if args.asks_for_confirmation() {
        let which = args.id.map_or_else(
            || format!("every deleted topic named {name}"),
            |id| format!("the deleted topic {name} with id {id}"),
        );
        if !confirmation::ask(format!("Remove {which} permanently? [y/N] ")).await? {
            return Err(CliError::failed("nothing was purged"));
        }
    }
    let purged = client::admin(context)?.purge_topic(&args.name, args.id).await?;
    let purged =
        Purged { name: &args.name, topic_ids: purged.topic_ids.iter().map(|id| topic_id(id)).collect() };
    output::print(context.format, &purged, |purged| {
        purged.topic_ids.iter().map(|id| format!("Purged deleted topic {name} with id {id}.\n")).collect()
    })
}
