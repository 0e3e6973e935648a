//! `vltava mirror promote`. The command watches the source until it is quiet; the broker then checks the same ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use tokio::time::Instant;
use vltava_health::mirrors::state_of;
use vltava_health::shell::CommandLine;
use vltava_model::MirrorState;
use vltava_model::durations::parse_duration;
use vltava_proto::v1::{MirrorChange, MirrorDescription, MirrorPartitionStatus};

use super::report::{Report, some_of};
use super::selection::{TopicArgs, uncopied_topics};
use super::waiting::Waiting;
use super::{Refresh, Session, checks};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::global_flags::seconds;
use crate::output::counted;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror promote kafka --dry-run
  vltava mirror promote kafka --topic orders --wait 5m

Move the consumers and stop the source's producers first. If the source stays busy, the topics keep following. A scheduled \
topic and its target are promoted together. Between two Vltava clusters, prefer `vltava mirror reverse`.")]
pub struct PromoteArgs {
    #[command(flatten)]
    selection: TopicArgs,
    /// How long the source's logs must stay unchanged
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    quiet_period: Duration,
    /// How long to wait for the source's last writes and for the copy
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = seconds)]
    wait: Duration,
}

pub async fn run(args: PromoteArgs, context: &Context) -> CliResult {
    let session = Session::open(context).await?;
    let selection = &args.selection;
    let mirror = session.describe(&selection.name, Refresh::Everything).await?;
    let topics = selection.for_cutover(&mirror)?;
    check_promotable(selection, &mirror, &topics)?;
    let waiting = Waiting::new(if selection.dry_run { Duration::ZERO } else { args.wait });
    let mut change = promote(&session, selection, &topics, args.quiet_period, waiting).await?;
    change.warnings.extend(checks::retention_overrides(&mirror));
    let advice = format!(
        "Start the producers on this cluster. Writes to the source are a health problem until you run `{}`.\n",
        CommandLine::new("mirror delete").operand(&selection.name)
    );
    Report::new(&selection.name, selection.dry_run, &change).print(context, "promoted", &advice)
}

/// Fails for what waiting would not resolve.
pub fn check_promotable(
    selection: &TopicArgs,
    mirror: &MirrorDescription,
    topics: &BTreeSet<String>,
) -> CliResult {
    let mut blockers = Vec::new();
    if selection.topics.is_empty() {
        // For a topic that exists, the broker decides during the promotion.
        let mut missing = mirror.clone();
        missing.problems.retain(|problem| !topics.contains(&problem.topic));
        blockers = uncopied_topics(&missing);
    }
    for topic in mirror.topics.iter().filter(|topic| topics.contains(&topic.name)) {
        if let state @ (MirrorState::Paused | MirrorState::Failed) = state_of(topic) {
            blockers.push(format!("topic {} is {state}: resume or resync it first", topic.name));
        } else if state_of(topic) == MirrorState::Stopped
            && topic.record.as_ref().is_some_and(|it| it.failover)
        {
            blockers.push(format!(
                "the failover of topic {} has not finished: repeat it, or resume the topic first",
                topic.name
            ));
        }
    }
    let late_starts = checks::late_starts(mirror, topics);
    if !late_starts.is_empty() {
        blockers.push(format!(
            "the copy lacks old records ({}): run `vltava mirror resync --topic`, or delete them at the source",
            some_of(&late_starts, ", ")
        ));
    }
    if blockers.is_empty() { Ok(()) } else { Err(CliError::failed(some_of(&blockers, "; "))) }
}

pub(super) async fn promote(
    session: &Session,
    selection: &TopicArgs,
    topics: &BTreeSet<String>,
    quiet_period: Duration,
    mut waiting: Waiting,
) -> CliResult<MirrorChange> {
    let mut watch = QuietWatch { ends: BTreeMap::new(), changed_at: Instant::now() };
    loop {
        let mut mirror = session.describe(&selection.name, Refresh::Ends).await?;
        let warnings = checks::warnings(selection, &mirror, topics);
        mirror
            .topics
            .retain(|topic| topics.contains(&topic.name) && state_of(topic) != MirrorState::Promoted);
        let blockers = watch.observe(&mirror, Instant::now());
        let remaining = quiet_period.saturating_sub(watch.changed_at.elapsed());
        if !blockers.is_empty() {
            // An interrupted promotion has left these stopped, and they can't catch up like that.
            let stopped = mirror.topics.iter().filter(|topic| state_of(topic) == MirrorState::Stopped);
            let request = selection.request(stopped.map(|topic| &topic.name));
            if !request.topics.is_empty() {
                // A promotion without ends is blocked, which makes its topics follow again.
                session.admin.promote_mirror(request).await?;
            }
            waiting.blocked_by(&blockers).await.map_err(|error| error.context("not promoted"))?;
        } else if !remaining.is_zero() && !mirror.topics.is_empty() {
            waiting
                .sleep(&format!("the source must stay quiet for {} s more", remaining.as_secs() + 1))
                .await;
        } else {
            let mut request = selection.request(topics);
            for topic in &mut request.topics {
                topic.ends = watch.ends.get(&topic.name).cloned().unwrap_or_default();
            }
            if let Some(mut change) = waiting.check(session.admin.promote_mirror(request).await).await? {
                change.warnings.extend(warnings);
                return Ok(change);
            }
        }
    }
}

/// The source's high watermarks, and since when they are unchanged.
struct QuietWatch {
    ends: BTreeMap<String, Vec<u64>>,
    changed_at: Instant,
}

impl QuietWatch {
    /// Returns what blocks a promotion, apart from the quiet period.
    fn observe(&mut self, mirror: &MirrorDescription, now: Instant) -> Vec<String> {
        let mut blockers = Vec::new();
        for topic in &mirror.topics {
            let before = self.ends.get(&topic.name);
            for (index, partition) in topic.partitions.iter().enumerate() {
                let reason = blocker(partition, before.and_then(|ends| ends.get(index).copied()));
                blockers.extend(reason.map(|reason| format!("{}-{index} {reason}", topic.name)));
            }
            let ends: Option<Vec<u64>> = topic.partitions.iter().map(|it| it.source_end_offset).collect();
            // A source that is down is not quiet: its producers are retrying.
            if ends.is_none() || ends.as_ref() != before {
                self.changed_at = now;
                self.ends.insert(topic.name.clone(), ends.unwrap_or_default());
            }
        }
        blockers
    }
}

fn blocker(partition: &MirrorPartitionStatus, earlier_end: Option<u64>) -> Option<String> {
    let (Some(source), Some(local)) = (partition.source_end_offset, partition.end_offset) else {
        let cause = if partition.error.is_empty() { "its leader is changing" } else { &partition.error };
        return Some(format!("has an unknown lag: {cause}"));
    };
    if earlier_end.is_some_and(|earlier| earlier < source) {
        return Some("is still written to at the source".to_owned());
    }
    if let Some(stable) = partition.source_stable_offset.filter(|stable| *stable < source) {
        return Some(format!("has an open transaction at the source, from offset {stable}"));
    }
    match source.checked_sub(local) {
        Some(0) => None,
        Some(lag) => Some(format!("is {} behind", counted(lag, "offset"))),
        None => Some("is longer here than at the source".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::MirrorTopicStatus;

    use super::*;

    #[test]
    fn writes_and_outages_restart_the_quiet_period() {
        let start = Instant::now();
        let mut watch = QuietWatch { ends: BTreeMap::new(), changed_at: start };
        let steps = [
            (Some(5), 5, 4, "t-0 is 1 offset behind", 0),
            (Some(5), 5, 5, "", 0),
            (Some(7), 6, 6, "t-0 is still written to at the source", 2),
            (Some(7), 6, 6, "t-0 has an open transaction at the source, from offset 6", 2),
            (None, 7, 7, "t-0 has an unknown lag: its leader is changing", 4),
            (Some(7), 7, 7, "", 5),
        ];
        for (second, (source_end_offset, stable, local, expected, quiet_from)) in (0..).zip(steps) {
            let partitions = vec![MirrorPartitionStatus {
                source_end_offset,
                source_stable_offset: Some(stable),
                end_offset: Some(local),
                ..MirrorPartitionStatus::default()
            }];
            let topic = MirrorTopicStatus { name: "t".into(), partitions, ..MirrorTopicStatus::default() };
            let mirror = MirrorDescription { topics: vec![topic], ..MirrorDescription::default() };
            assert_eq!(watch.observe(&mirror, start + Duration::from_secs(second)).concat(), expected);
            assert_eq!((watch.changed_at - start).as_secs(), quiet_from);
        }
    }
}
