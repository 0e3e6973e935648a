//! `vltava mirror status`.

use std::time::Duration;

use clap::Args;
use vltava_health::duration_text;
use vltava_health::mirrors::{MirrorStatus, TopicStatus};
use vltava_model::MirrorState;
use vltava_proto::v1::MirrorDescription;

use super::selection::{check_known, uncopied_topics};
use super::waiting::Waiting;
use super::{Refresh, Session};
use crate::context::Context;
use crate::exit::CliResult;
use crate::global_flags::seconds;
use crate::output::{self, grouped, or_dash};
use crate::table::Rows;
use crate::text::one_line;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror status kafka
  vltava mirror status kafka --topic orders --partitions
  vltava mirror status kafka --group billing --wait 2m

A group that is `ready` has stopped at the source, and resumes here without repeats or gaps. Lag is unknown while the \
source is unreachable.")]
pub struct StatusArgs {
    /// The mirror
    name: String,
    /// Only this topic; can be repeated
    #[arg(long = "topic", value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Only this group; can be repeated
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Show each partition's offsets
    #[arg(long)]
    partitions: bool,
    /// Wait this long until the lag is 0, or with --group until the groups can move; otherwise exit with 1
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    wait: Option<Duration>,
}

pub async fn run(args: StatusArgs, context: &Context) -> CliResult {
    let session = Session::open(context).await?;
    let mut waiting = Waiting::new(args.wait.unwrap_or_default());
    let mut refresh = Refresh::Everything;
    let (status, result) = loop {
        let mirror = args.narrow(session.describe(&args.name, refresh).await?)?;
        let status = MirrorStatus::of(&mirror);
        let blockers = args.blockers(&mirror, &status);
        if args.wait.is_none() || blockers.is_empty() {
            if refresh == Refresh::Everything {
                break (status, Ok(()));
            }
            // The groups that are printed must be current too.
            let groups = MirrorStatus::of(&session.describe(&args.name, Refresh::Everything).await?).groups;
            break (MirrorStatus { groups, ..status }, Ok(()));
        }
        if let Err(error) = waiting.blocked_by(&blockers).await {
            break (status, Err(error));
        }
        if args.groups.is_empty() {
            refresh = Refresh::Ends;
        }
    };
    drop(waiting);
    output::print(context.format, &status, |status| render(status, args.partitions))?;
    result
}

impl StatusArgs {
    fn narrow(&self, mut mirror: MirrorDescription) -> CliResult<MirrorDescription> {
        check_known(&mirror, &self.topics)?;
        if !self.topics.is_empty() {
            mirror.topics.retain(|topic| self.topics.contains(&topic.name));
            mirror
                .problems
                .retain(|problem| problem.topic.is_empty() || self.topics.contains(&problem.topic));
            mirror.hidden_topics = 0;
        }
        mirror.groups.retain(|group| self.groups.is_empty() || self.groups.contains(&group.group_id));
        Ok(mirror)
    }

    fn blockers(&self, mirror: &MirrorDescription, status: &MirrorStatus) -> Vec<String> {
        if self.groups.is_empty() {
            let mut blockers = uncopied_topics(mirror);
            blockers.extend((status.lag != Some(0)).then(|| format!("the lag is {}", offsets(status.lag))));
            return blockers;
        }
        let blockers =
            self.groups.iter().filter_map(|name| match status.groups.iter().find(|it| it.name == *name) {
                Some(group) if group.can_move => None,
                Some(group) if group.reason.is_empty() => Some(format!("group {name} is {}", group.state)),
                Some(group) => Some(format!("group {name} is {}: {}", group.state, group.reason)),
                None => Some(format!(
                    "no offsets of group {name} in the mirror's topics were found at the source"
                )),
            });
        blockers.collect()
    }
}

fn offsets(count: Option<u64>) -> String {
    count.map_or_else(|| "unknown".to_owned(), grouped)
}

fn time(ms: Option<u64>) -> String {
    ms.map_or_else(|| "unknown".to_owned(), |ms| duration_text(ms / 1000))
}

fn render(status: &MirrorStatus, with_partitions: bool) -> String {
    let mut sections =
        vec![format!("Mirror {} of cluster {}\n", status.name, one_line(&status.source_cluster_id))];
    sections.push(if with_partitions {
        partition_table(&status.topics)
    } else {
        topic_table(&status.topics)
    });
    if !status.groups.is_empty() {
        let mut rows = Rows::new(&["group", "state", "note"]);
        for group in &status.groups {
            rows.add([one_line(&group.name), group.state.to_owned(), one_line(&group.reason)]);
        }
        sections.push(rows.render());
    }
    sections.extend(status.problems.iter().map(|problem| format!("Problem: {problem}.\n")));
    sections.extend(status.warnings.iter().map(|warning| format!("Warning: {warning}.\n")));
    sections.join("\n")
}

/// A promoted topic has no lag, rather than an unknown one.
fn unless_promoted(topic: &TopicStatus, text: String) -> String {
    or_dash((topic.state != MirrorState::Promoted.name()).then_some(text))
}

fn topic_table(topics: &[TopicStatus]) -> String {
    let mut rows = Rows::new(&["topic", "state", "partitions", "lag", "behind", "note"]);
    for topic in topics {
        rows.add([
            topic.name.clone(),
            topic.state.to_owned(),
            topic.partitions.len().to_string(),
            unless_promoted(topic, offsets(topic.lag)),
            unless_promoted(topic, time(topic.lag_ms)),
            one_line(&topic.reason),
        ]);
    }
    rows.render()
}

fn partition_table(topics: &[TopicStatus]) -> String {
    let mut rows = Rows::new(&["topic", "partition", "state", "end", "source end", "lag", "promoted at"]);
    for topic in topics {
        for partition in &topic.partitions {
            rows.add([
                topic.name.clone(),
                partition.partition.to_string(),
                topic.state.to_owned(),
                or_dash(partition.end_offset),
                or_dash(partition.source_end_offset),
                unless_promoted(topic, offsets(partition.lag)),
                or_dash(partition.promoted_at),
            ]);
        }
    }
    rows.render()
}
