//! Resets the committed offsets of a group without members.

use std::collections::BTreeSet;

use chrono::{DateTime, SecondsFormat};
use serde::Deserialize;
use vltava_health::permissions::Resource;
use vltava_health::shell::CommandLine;
use vltava_model::access::AclOperation;
use vltava_proto::v1::new_group_offset::To;
use vltava_proto::v1::{AlteredGroupOffset, NewGroupOffset};

use super::{Change, Report, counted, row};
use crate::response::ApiError;
use crate::topics::find;

/// Partitions in the table of a report. The file of old offsets has all.
const ROWS_MAX: usize = 200;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reset {
    group: String,
    /// `None` for all partitions of which the group has committed offsets.
    topic: Option<String>,
    to: Position,
}

#[derive(Deserialize, Clone, Copy)]
#[serde(rename_all = "snake_case")]
enum Position {
    Earliest,
    Latest,
    /// Milliseconds since 1970.
    Time(i64),
    Offset(u64),
    Shift(i64),
}

pub(super) async fn reset(
    change: &Change<'_>,
    Reset { group, topic, to }: Reset,
) -> Result<Report, ApiError> {
    let line = CommandLine::new("groups reset-offsets").operand(&group);
    let line = match &topic {
        Some(topic) => line.option("--topic", topic),
        None => line.flag("--all-topics"),
    };
    let (to, line) = match to {
        Position::Earliest => (To::Earliest(true), line.flag("--to-earliest")),
        Position::Latest => (To::Latest(true), line.flag("--to-latest")),
        Position::Time(ms) => (To::TimestampMs(ms), line.option("--to-datetime", &in_utc(ms)?)),
        Position::Offset(offset) => (To::Offset(offset), line.option("--to-offset", &offset)),
        Position::Shift(records) => (To::ShiftBy(records), line.option("--shift-by", &records)),
    };
    change.require(AclOperation::Read, Resource::Group(&group)).await?;
    let partitions = partitions(change, &group, topic).await?;
    for topic in partitions.iter().map(|(topic, _)| topic).collect::<BTreeSet<_>>() {
        change.require(AclOperation::Read, Resource::Topic(topic)).await?;
    }
    let wanted =
        partitions.into_iter().map(|(topic, partition)| NewGroupOffset { topic, partition, to: Some(to) });
    let altered = change.admin.alter_group_offsets(&group, wanted.collect(), change.is_preview).await?;
    let cells = |at: &AlteredGroupOffset| {
        let before = at.before.map_or("none".to_owned(), |before| before.to_string());
        vec![at.topic.clone(), at.partition.to_string(), before, at.offset.to_string()]
    };
    let mut table = vec![row(&["Topic", "Partition", "Old offset", "New offset"])];
    table.extend(altered.iter().take(ROWS_MAX).map(cells));
    let cut =
        if altered.len() > ROWS_MAX { format!(" The first {ROWS_MAX} are shown.") } else { String::new() };
    Ok(Report {
        summary: format!(
            "{} the offsets of group {group} in {}.{cut}",
            change.verb("Resets", "Reset"),
            counted(altered.len() as u64, "partition")
        ),
        warnings: effects(&altered),
        table,
        command: change.command(line),
        old_offsets: Some(old_offsets(&altered)).filter(|file| !file.is_empty()),
        ..Report::default()
    })
}

pub(super) fn in_utc(ms: i64) -> Result<String, ApiError> {
    let time = DateTime::from_timestamp_millis(ms).filter(|_| ms >= 0);
    let time = time.ok_or_else(|| ApiError::InvalidRequest(format!("{ms} is not a valid Unix timestamp")))?;
    Ok(time.to_rfc3339_opts(SecondsFormat::AutoSi, true))
}

/// The same partitions as `--topic` or `--all-topics` select.
async fn partitions(
    change: &Change<'_>,
    group: &str,
    topic: Option<String>,
) -> Result<Vec<(String, u32)>, ApiError> {
    if let Some(topic) = topic {
        let found = find(change.session, &topic).await?.partitions.into_iter();
        return Ok(found.filter_map(|at| Some((topic.clone(), at.metadata?.partition))).collect());
    }
    let described = change.admin.describe_group(group).await?.partitions.into_iter();
    let committed: Vec<_> =
        described.filter(|at| at.committed_offset.is_some()).map(|at| (at.topic, at.partition)).collect();
    if committed.is_empty() {
        return Err(ApiError::InvalidRequest("The group has committed no offsets: enter a topic.".into()));
    }
    Ok(committed)
}

/// How many records the group skips, and reads again.
fn effects(altered: &[AlteredGroupOffset]) -> Vec<String> {
    let (mut skipped, mut repeated) = (0u64, 0u64);
    for (before, after) in altered.iter().filter_map(|at| Some((at.before?, at.offset))) {
        skipped = skipped.saturating_add(after.saturating_sub(before));
        repeated = repeated.saturating_add(before.saturating_sub(after));
    }
    let skips = (skipped > 0).then(|| format!("The group skips {}.", counted(skipped, "record")));
    let repeats = (repeated > 0).then(|| format!("The group reads {} again.", counted(repeated, "record")));
    skips.into_iter().chain(repeats).collect()
}

/// `topic,partition,offset`, as Kafka's `--from-file` takes it. No name of a topic needs quotes.
fn old_offsets(altered: &[AlteredGroupOffset]) -> String {
    let line = |at: &AlteredGroupOffset| Some(format!("{},{},{}\n", at.topic, at.partition, at.before?));
    altered.iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_without_a_commit_have_no_old_offset() {
        let at = |partition, before, offset| AlteredGroupOffset {
            topic: "t".into(),
            partition,
            before,
            offset,
            ..Default::default()
        };
        let altered = [at(0, Some(7), 2), at(1, None, 9), at(2, Some(3), 4)];
        assert_eq!(old_offsets(&altered), "t,0,7\nt,2,3\n");
        assert_eq!(effects(&altered), ["The group skips 1 record.", "The group reads 5 records again."]);
    }

    #[test]
    fn a_time_is_written_with_its_zone() {
        assert_eq!(in_utc(1_796_083_200_000).unwrap(), "2026-12-01T00:00:00Z");
        assert!(in_utc(-1).is_err() && in_utc(i64::MAX).is_err());
    }
}
