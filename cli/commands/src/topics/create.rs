//! `vltava topics create`.

use clap::Args;
use serde::Serialize;
use vltava_model::configs::table::DELIVER_TO;
use vltava_proto::v1::{CreatedTopic, NewTopic, ReplicaAssignment};

use super::topic_id;
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::schedule_warnings;
use crate::{output, text};

/// Create a topic
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava topics create orders
  vltava topics create orders --partitions 6 --replication-factor 3 --config retention.ms=7d
  vltava topics create orders --replica-assignment 1:2:3,2:3:1    two partitions on brokers of your choice")]
pub struct CreateArgs {
    /// Topic name: 1 to 249 letters, digits, '.', '_' and '-'
    name: String,

    /// Number of partitions [default: that of the `deliver.to` target, or the cluster's `num.partitions`]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "replica_assignment")]
    partitions: Option<u32>,

    /// Replicas per partition [default: the cluster's `default.replication.factor`]
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "replica_assignment")]
    replication_factor: Option<u32>,

    /// Topic config to set (repeatable)
    #[arg(long = "config", value_name = "NAME=VALUE", value_parser = text::config)]
    configs: Vec<(String, String)>,

    /// The brokers of each partition, the preferred leader first: B:B:B,B:B:B
    #[arg(long, value_name = "BROKERS", value_parser = assignment, value_delimiter = ',')]
    replica_assignment: Vec<ReplicaAssignment>,

    /// Succeed if a topic of that name exists
    #[arg(long)]
    if_not_exists: bool,

    /// Validate the request without applying it
    #[arg(long)]
    validate_only: bool,
}

#[derive(Serialize)]
struct CreateReport {
    name: String,
    topic_id: String,
    partition_count: u32,
    replication_factor: u32,
    created: bool,
}

fn assignment(text: &str) -> Result<ReplicaAssignment, String> {
    let brokers = text.split(':').map(str::parse::<u32>).collect::<Result<Vec<_>, _>>();
    let wrong = |_| format!("`{text}` is not a list of broker numbers, as in 1:2:3");
    Ok(ReplicaAssignment { brokers: brokers.map_err(wrong)? })
}

pub async fn run(args: CreateArgs, context: &Context) -> CliResult {
    let topic = NewTopic {
        name: args.name.clone(),
        partition_count: args.partitions.unwrap_or(0),
        replication_factor: args.replication_factor.unwrap_or(0),
        configs: args.configs.into_iter().collect(),
        assignments: args.replica_assignment,
    };
    let is_scheduled = topic.configs.contains_key(DELIVER_TO.name());
    let admin = client::admin(context)?;
    let answer = admin.create_topics(vec![topic], args.validate_only).await?;
    let answer = answer.topics.into_iter().next();
    let topic =
        answer.ok_or_else(|| CliError::failed("the server's response omits the topic: report a bug"))?;
    if let Some(detail) = &topic.error {
        let error = client::resource_error(detail);
        if error.failure() == Failure::Exists && args.if_not_exists {
            let exists = format!("Topic {} exists.\n", args.name);
            let view = CreateReport { created: false, ..view(&topic, &args.name) };
            return output::print(context.format, &view, |_| exists);
        }
        return Err(error);
    }
    if is_scheduled {
        schedule_warnings::partition_counts(&admin, &args.name).await;
    }
    if stops_with_one_broker(&topic) {
        // If the request fails, the advice assumes that there are enough brokers.
        let brokers = admin.describe_cluster().await.map_or(usize::MAX, |cluster| cluster.brokers.len());
        if let Some(warning) = warning(&topic, brokers) {
            eprintln!("vltava: {warning}");
        }
    }
    let view = CreateReport { created: !args.validate_only, ..view(&topic, &args.name) };
    output::print(context.format, &view, |topic| {
        let verb = if topic.created { "Created" } else { "Nothing is wrong with" };
        let plural = |count| if count == 1 { "" } else { "s" };
        format!(
            "{verb} topic {}: {} partition{}, {} replica{}.\n",
            topic.name,
            topic.partition_count,
            plural(topic.partition_count),
            topic.replication_factor,
            plural(topic.replication_factor),
        )
    })
}

/// Whether the topic takes no writes while one of its brokers is down.
fn stops_with_one_broker(topic: &CreatedTopic) -> bool {
    topic.min_insync_replicas.is_some_and(|needed| needed >= topic.replication_factor)
}

/// The warning about a topic that takes no writes while one of its brokers is down. None in a cluster of one
/// broker.
fn warning(topic: &CreatedTopic, brokers: usize) -> Option<String> {
    let CreatedTopic { name, replication_factor: replicas, .. } = topic;
    let more = format!(
        "`vltava topics alter {name} --replication-factor {}`",
        (replicas + 1).max(3).min(u32::try_from(brokers).unwrap_or(u32::MAX))
    );
    match (*replicas, brokers) {
        (_, 0 | 1) => None,
        (1, _) => Some(format!(
            "warning: topic {name} has 1 replica: it rejects writes while that broker is down, and is lost \
             with its disk, whatever min.insync.replicas says\n  {more} gives it more"
        )),
        (replicas, _) if (replicas as usize) < brokers => Some(format!(
            "warning: topic {name} rejects writes with acks=all while one of its brokers is down: \
             min.insync.replicas is as large as its number of replicas, {replicas}\n  {more} keeps it \
             writable"
        )),
        (replicas, _) => Some(format!(
            "warning: topic {name} rejects writes with acks=all while one of its brokers is down: \
             min.insync.replicas is as large as its number of replicas, {replicas}\n  a cluster of more \
             brokers could give it more replicas; `vltava topics alter {name} --config \
             min.insync.replicas={}` also keeps it writable, but a second failure can then lose records",
            replicas - 1
        )),
    }
}

fn view(topic: &CreatedTopic, name: &str) -> CreateReport {
    CreateReport {
        name: name.to_owned(),
        topic_id: topic_id(&topic.topic_id),
        partition_count: topic.partition_count,
        replication_factor: topic.replication_factor,
        created: true,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn a_topic_that_stops_with_one_broker_is_warned_of_with_what_helps() {
        let topic = |replication_factor, min_insync_replicas| CreatedTopic {
            name: "orders".to_owned(),
            replication_factor,
            min_insync_replicas,
            ..CreatedTopic::default()
        };
        for (replicas, needed, stops) in [
            (3, Some(2), false),
            (2, Some(2), true),
            (3, Some(3), true),
            (1, Some(2), true),
            (2, None, false),
        ] {
            assert_eq!(stops_with_one_broker(&topic(replicas, needed)), stops, "{replicas}, {needed:?}");
        }
        for (replicas, brokers, advice) in [
            (1, 1, None),
            (1, 2, Some("--replication-factor 2`")),
            (1, 5, Some("--replication-factor 3`")),
            (2, 3, Some("--replication-factor 3`")),
            (3, 4, Some("--replication-factor 4`")),
            (2, 2, Some("--config min.insync.replicas=1`")),
        ] {
            let said = warning(&topic(replicas, Some(replicas)), brokers);
            assert_eq!(said.is_some(), advice.is_some(), "{said:?}");
            let said = said.unwrap_or_default();
            assert!(
                advice.is_none_or(|advice| said.contains(advice) && said.contains("min.insync.replicas")),
                "{said}"
            );
        }
    }

    fn parse(flags: &[&str]) -> Result<Cli, String> {
        let args = ["vltava", "topics", "create", "t"].iter().chain(flags);
        Cli::try_parse_from(args).map_err(|error| error.to_string())
    }

    #[test]
    fn flags_are_checked_before_anything_is_sent() {
        assert!(parse(&["--partitions", "6", "--replication-factor", "3", "--config", "a=b"]).is_ok());
        assert!(parse(&["--replica-assignment", "1:2:3,2:3:1"]).is_ok());
        assert!(parse(&["--partitions", "0"]).unwrap_err().contains("0 is not in 1.."));
        assert!(parse(&["--config", "retention.ms"]).unwrap_err().contains("NAME=VALUE"));
        assert!(parse(&["--replica-assignment", "a:b"]).unwrap_err().contains("as in 1:2:3"));
        assert!(parse(&["--partitions", "2", "--replica-assignment", "1"]).is_err());
    }
}
