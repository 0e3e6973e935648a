//! Redrives or discards dead letters. One request works for about a second, and says where the next goes on: so the
//! browser shows progress, and can stop.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vltava_client::{DeadLetterScan, TopicId};
use vltava_health::permissions::Resource;
use vltava_health::shell::CommandLine;
use vltava_model::access::AclOperation;
use vltava_proto::v1::{DeadLetterFilter, DeadLetterPartition, DeadLetterRange};

use super::offsets::in_utc;
use super::{Change, Report, counted};
use crate::dead_letters::range_of;
use crate::response::ApiError;

const REQUEST_TIME: Duration = Duration::from_secs(1);
const PREVIEW_TIME: Duration = Duration::from_secs(5);
/// Topics, groups and failures that a report names.
const NAMES_MAX: usize = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeadLetterRequest {
    group: String,
    discard: bool,
    id: Option<String>,
    key: Option<String>,
    reason: Option<String>,
    since_ms: Option<i64>,
    until_ms: Option<i64>,
    to: Option<String>,
    /// Dead letters a second.
    rate: Option<std::num::NonZeroU32>,
    /// From the preview, or the request before: later dead letters are not touched.
    progress: Option<ChangeProgress>,
}

#[derive(Serialize, Deserialize, Default, Debug)]
pub struct ChangeProgress {
    /// Of the dead-letter topic.
    topic_id: String,
    /// Partition, start and end of what is left.
    ranges: Vec<(u32, u64, u64)>,
    /// `None` if the preview has not counted all.
    selected: Option<u64>,
    done: u64,
    failed: u64,
    failures: Vec<String>,
}

impl DeadLetterRequest {
    fn command_line(&self) -> Result<CommandLine, ApiError> {
        let line =
            CommandLine::new(if self.discard { "dead-letters discard" } else { "dead-letters redrive" });
        Ok(line
            .operand(&self.group)
            .optional("--id", self.id.as_ref())
            .optional("--key", self.key.as_ref())
            .optional("--reason", self.reason.as_ref())
            .optional("--since", self.since_ms.map(in_utc).transpose()?)
            .optional("--until", self.until_ms.map(in_utc).transpose()?)
            .optional("--to", self.to.as_ref().filter(|_| !self.discard))
            .optional("--rate", self.rate))
    }

    fn scan(&self, change: &Change<'_>, ranges: Vec<DeadLetterRange>) -> DeadLetterScan {
        let filter = DeadLetterFilter {
            key: self.key.clone().map(Into::into),
            reason: self.reason.clone().unwrap_or_default(),
            topic: String::new(),
            since_ms: self.since_ms,
            until_ms: self.until_ms,
        };
        DeadLetterScan::new(change.admin.clone(), ranges, filter)
    }
}

impl ChangeProgress {
    fn set_ranges(&mut self, scan: &DeadLetterScan) {
        self.ranges.clear();
        for range in scan.ranges() {
            let Some(partition) = &range.partition else { continue };
            self.topic_id = TopicId::from_slice(&partition.topic_id).unwrap_or_default().to_string();
            self.ranges.push((partition.partition, range.start_offset, range.end_offset));
        }
    }

    fn ranges(&self, group: &str) -> Vec<DeadLetterRange> {
        let topic_id = self.topic_id.parse::<TopicId>().unwrap_or_default().to_bytes();
        let range = |&(partition, start_offset, end_offset): &(u32, u64, u64)| {
            let partition = DeadLetterPartition {
                group_id: group.to_owned(),
                topic_id: topic_id.to_vec().into(),
                partition,
            };
            DeadLetterRange { partition: Some(partition), start_offset, end_offset }
        };
        self.ranges.iter().map(range).collect()
    }
}

pub(super) async fn handle(change: &Change<'_>, mut request: DeadLetterRequest) -> Result<Report, ApiError> {
    let command = change.command(request.command_line()?);
    let report = match (change.is_preview, request.progress.take()) {
        (true, _) => preview(change, &request).await?,
        (false, Some(progress)) => apply(change, &request, progress).await?,
        (false, None) => {
            return Err(ApiError::InvalidRequest("the change lacks the `progress` of its preview".into()));
        }
    };
    Ok(Report { command, ..report })
}

async fn preview(change: &Change<'_>, request: &DeadLetterRequest) -> Result<Report, ApiError> {
    change.require(AclOperation::Read, Resource::Group(&request.group)).await?;
    let mut ranges = change.admin.describe_dead_letters(&request.group).await?.ranges;
    if let Some(id) = &request.id {
        ranges = range_of(&ranges, id)?.into_iter().collect();
    }
    let mut scan = request.scan(change, ranges);
    let mut progress = ChangeProgress::default();
    progress.set_ranges(&scan);
    let (mut count, mut topics, deadline) = (0, BTreeSet::new(), Instant::now() + PREVIEW_TIME);
    while Instant::now() < deadline
        && let Some((_, letters)) = scan.next(usize::MAX).await?
    {
        count += letters.len() as u64;
        topics.extend(letters.into_iter().map(|letter| letter.source_topic));
        topics = topics.into_iter().take(NAMES_MAX).collect();
    }
    progress.selected = (scan.offsets_left() == 0).then_some(count);
    if progress.selected == Some(0) {
        return Err(ApiError::InvalidRequest("No dead letter is selected.".into()));
    }
    let at_least = if progress.selected.is_some() { "" } else { "at least " };
    let (verb, warnings) = match request.discard {
        true => ("Discards", vec!["They can't be redriven afterwards.".to_owned()]),
        false => ("Redrives", other_readers(change, request, topics).await?),
    };
    let summary = format!("{verb} {at_least}{} of group {}.", counted(count, "dead letter"), request.group);
    Ok(Report { summary, warnings, progress: Some(progress), ..Report::default() })
}

/// Also checks that the user may write the records.
async fn other_readers(
    change: &Change<'_>,
    request: &DeadLetterRequest,
    topics: BTreeSet<String>,
) -> Result<Vec<String>, ApiError> {
    let groups = change.session.groups().await?;
    let mut warnings = Vec::new();
    if let Some(to) = &request.to {
        change.session.client.refresh_topic(to).await?;
    }
    for topic in request.to.clone().map_or(topics, |to| [to].into()) {
        change.require(AclOperation::Write, Resource::Topic(&topic)).await?;
        let readers = groups
            .of_topic(&topic)
            .into_iter()
            .filter(|it| request.to.is_some() || !groups.is_share_group(it));
        let names: Vec<_> = readers.take(NAMES_MAX).collect();
        if !names.is_empty() {
            let again = if request.to.is_some() { "" } else { " a second time" };
            warnings.push(format!(
                "These groups read {topic} and will get the records{again}: {}.",
                names.join(", ")
            ));
        }
    }
    Ok(warnings)
}

async fn apply(
    change: &Change<'_>,
    request: &DeadLetterRequest,
    mut progress: ChangeProgress,
) -> Result<Report, ApiError> {
    let mut scan = request.scan(change, progress.ranges(&request.group));
    let deadline = Instant::now() + REQUEST_TIME;
    let mut room = request.rate.map_or(usize::MAX, |rate| rate.get() as usize);
    while room > 0
        && Instant::now() < deadline
        && let Some((partition, letters)) = scan.next(room).await?
    {
        room = room.saturating_sub(letters.len());
        let offsets: Vec<_> = letters.iter().map(|letter| letter.offset).collect();
        let results = match request.discard {
            true => change.admin.discard_dead_letters(&partition, &offsets).await?,
            false => change.admin.redrive_dead_letters(&partition, &offsets, request.to.as_deref()).await?,
        };
        for result in results {
            let count = if result.error.is_some() { &mut progress.failed } else { &mut progress.done };
            *count = count.saturating_add(1);
            let failure = result.error.filter(|_| progress.failures.len() < NAMES_MAX);
            progress.failures.extend(
                failure.map(|it| format!("{}:{}: {}", partition.partition, result.offset, it.message)),
            );
        }
    }
    progress.set_ranges(&scan);
    let has_more = !progress.ranges.is_empty();
    if has_more {
        tokio::time::sleep_until(deadline).await;
    }
    let done = match progress.selected.filter(|_| has_more) {
        Some(all) => format!("{} of {}", progress.done, counted(all, "dead letter")),
        None => counted(progress.done, "dead letter"),
    };
    let verb = if request.discard { "Discarded" } else { "Redrove" };
    let summary = format!("{verb} {done} of group {}.", request.group);
    let failed = (progress.failed > 0).then(|| {
        format!("{} could not be processed and will remain listed.", counted(progress.failed, "dead letter"))
    });
    let warnings = failed.into_iter().chain(progress.failures.iter().cloned()).collect();
    Ok(Report { summary, warnings, progress: has_more.then_some(progress), ..Report::default() })
}
