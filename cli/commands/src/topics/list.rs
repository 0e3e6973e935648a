//! `vltava topics list`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use vltava_health::is_restoring;
use vltava_proto::v1::TopicMetadata;

use super::topic_id;
use crate::client;
use crate::context::Context;
use crate::disk_usage::{self, DiskUsage};
use crate::exit::CliResult;
use crate::output::{self, Rows};

/// A broker without a controller still lists its topics, and must not be waited for.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// List topics
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava topics list
  vltava topics list --output json
  vltava topics list --deleted

The size is that of one replica. Multiply it by the replication factor for total disk usage.")]
pub struct ListArgs {
    /// List restorable deleted topics and their remaining time
    #[arg(long)]
    pub(super) deleted: bool,
}

#[derive(Serialize)]
struct Topics {
    topics: Vec<Topic>,
}

#[derive(Serialize)]
struct Topic {
    name: String,
    topic_id: String,
    partition_count: usize,
    replication_factor: usize,
    /// With each partition counted once; `None` if brokers did not respond.
    size_bytes: Option<u64>,
    /// Whether a restore keeps clients out; `None` if the topics could not be described.
    is_restoring: Option<bool>,
}

pub async fn run(context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let (metadata, disks, surveyed) = tokio::join!(
        client::metadata(context),
        disk_usage::ask(&admin),
        tokio::time::timeout(SURVEY_TIMEOUT, admin.survey_topics())
    );
    let restoring = surveyed
        .ok()
        .and_then(Result::ok)
        .map(|topics| topics.into_iter().filter(is_restoring).map(|it| it.name).collect());
    let (metadata, disks) = (metadata?, disk_usage::or_unknown(disks));
    output::print(context.format, &view(metadata.topics, &disks, restoring.as_ref()), |view| {
        let mut rows = Rows::new(&["name", "partitions", "replicas", "size"]);
        for topic in &view.topics {
            rows.add([
                &topic.name,
                &topic.partition_count.to_string(),
                &topic.replication_factor.to_string(),
                &disk_usage::size_text(topic.size_bytes),
            ]);
        }
        let restoring = Vec::from_iter(restoring.iter().flatten().map(String::as_str));
        match restoring.is_empty() {
            true => rows.render(),
            false => format!(
                "{}Closed to clients until `vltava backup restore` completes: {}\n",
                rows.render(),
                restoring.join(", ")
            ),
        }
    })?;
    client::check_is_current(metadata.controller_id)
}

fn view(topics: Vec<TopicMetadata>, disks: &DiskUsage, restoring: Option<&BTreeSet<String>>) -> Topics {
    let mut topics: Vec<Topic> = topics
        .into_iter()
        .map(|topic| Topic {
            topic_id: topic_id(&topic.topic_id),
            partition_count: topic.partitions.len(),
            replication_factor: topic.partitions.first().map_or(0, |partition| partition.replicas.len()),
            size_bytes: disks.topic(&topic.name),
            is_restoring: restoring.map(|names| names.contains(&topic.name)),
            name: topic.name,
        })
        .collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    Topics { topics }
}
