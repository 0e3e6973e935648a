//! `vltava topics undelete`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;
use vltava_model::TopicId;

use super::{deleted, topic_id};
use crate::context::Context;
use crate::exit::CliResult;
use crate::text::shell_word;
use crate::{client, output};

/// Restore a deleted topic
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava topics list --deleted
  vltava topics undelete orders
  vltava topics undelete orders --as orders-old

The topic is restored with its ID, configs, records and group offsets. Retention resumes immediately.
Deleted topics are kept for deleted.topic.retention.ms, a day by default, unless disk space runs low.")]
pub struct UndeleteArgs {
    /// Name of the deleted topic
    name: String,

    /// Restore it under this name, if another topic has taken the old one
    #[arg(long = "as", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    new_name: Option<String>,

    /// Topic ID, if several deleted topics have this name [default: the most recently deleted]
    #[arg(long, value_parser = deleted::parse_id)]
    id: Option<TopicId>,
}

#[derive(Serialize)]
struct Restored {
    name: String,
    topic_id: String,
    partition_count: u32,
    leaderless_partitions: u32,
}

pub async fn run(args: UndeleteArgs, context: &Context) -> CliResult {
    let topic = client::admin(context)?.undelete_topic(&args.name, args.id, args.new_name.as_deref()).await?;
    let restored = Restored {
        topic_id: topic_id(&topic.topic_id),
        name: topic.name,
        partition_count: topic.partition_count,
        leaderless_partitions: topic.leaderless_partitions,
    };
    output::print(context.format, &restored, |restored| text(&args.name, restored))
}

fn text(old_name: &str, restored: &Restored) -> String {
    let Restored { name, partition_count, leaderless_partitions, .. } = restored;
    let renamed = if name == old_name { String::new() } else { format!(" as {name}") };
    let mut text = format!("Restored topic {old_name}{renamed}.\n");
    if *leaderless_partitions > 0 {
        text += &format!(
            "Partitions without a leader: {leaderless_partitions} of {partition_count}. They wait for a broker that has all their \
             records: `vltava topics describe {}`\n",
            shell_word(name)
        );
    }
    text
}
