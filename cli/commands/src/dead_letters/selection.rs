//! The flags that select dead letters, and a scan of them that shows its progress.

use std::time::Instant;

use clap::Args;
use serde::Serialize;
use vltava_client::{Admin, DeadLetterScan};
use vltava_model::configs::share::DEAD_LETTER_TOPIC;
use vltava_proto::v1::{DeadLetter, DeadLetterFilter, DeadLetterPartition, DeadLetterRange};

use crate::exit::{CliError, CliResult, Failure};
use crate::output::grouped;
use crate::progress_line::ProgressLine;
use crate::text::{one_line, shell_word};
use crate::times::time;

#[derive(Args, Debug)]
pub struct SelectionArgs {
    /// Share group ID
    pub group: String,

    /// Select a dead letter by the ID that `list` shows (repeatable)
    #[arg(long = "id", value_name = "PARTITION:OFFSET", value_parser = id, value_delimiter = ',')]
    pub ids: Vec<(u32, u64)>,

    /// Only records with this key
    #[arg(long)]
    key: Option<String>,

    /// Only dead letters whose reason contains this text, such as `rejected` or `limit`
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,

    /// Only records of this topic
    #[arg(long)]
    topic: Option<String>,

    /// Only records dead-lettered at or after this time, such as 2026-12-01T10:00 or -2h
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    since: Option<i64>,

    /// Only records dead-lettered before this time
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    until: Option<i64>,
}

fn id(text: &str) -> Result<(u32, u64), String> {
    let parsed =
        text.split_once(':').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    parsed.ok_or_else(|| "an id is PARTITION:OFFSET, as in 0:17: see `vltava dead-letters list`".to_owned())
}

/// The dead letters that existed when a command began.
pub struct LetterSelection {
    admin: Admin,
    /// The dead-letter topic.
    pub topic: String,
    ranges: Vec<DeadLetterRange>,
    filter: DeadLetterFilter,
}

impl SelectionArgs {
    pub async fn select(&self, admin: &Admin) -> CliResult<LetterSelection> {
        let described = admin.describe_dead_letters(&self.group).await?;
        if described.topic.is_empty() {
            let (name, config) = (shell_word(&self.group), DEAD_LETTER_TOPIC.name());
            let message = format!(
                "share group '{}' has no dead-letter topic, and skips rejected and undeliverable records: \
                 see `vltava configs alter --group {name} --add-config {config}=TOPIC`",
                one_line(&self.group)
            );
            return Err(CliError::new(Failure::NotFound, message));
        }
        if described.ranges.is_empty() {
            eprintln!(
                "vltava: warning: the dead-letter topic {} does not exist. If the group had another one, set {} back \
                 to see its dead letters",
                one_line(&described.topic),
                DEAD_LETTER_TOPIC.name()
            );
        }
        let filter = DeadLetterFilter {
            key: self.key.clone().map(Into::into),
            reason: self.reason.clone().unwrap_or_default(),
            topic: self.topic.clone().unwrap_or_default(),
            since_ms: self.since,
            until_ms: self.until,
        };
        let ranges =
            if self.ids.is_empty() { described.ranges } else { of_ids(&described.ranges, &self.ids) };
        Ok(LetterSelection { admin: admin.clone(), topic: described.topic, ranges, filter })
    }

    /// Dead letters that are named by id must exist.
    pub fn check_found(&self, count: u64) -> CliResult {
        let named = self.ids.iter().collect::<std::collections::BTreeSet<_>>().len() as u64;
        if count >= named {
            return Ok(());
        }
        let message = format!(
            "no dead letter has {} of these ids: it was redriven, discarded or deleted, or another flag leaves it out",
            named - count
        );
        Err(CliError::new(Failure::NotFound, message))
    }
}

fn of_ids(ranges: &[DeadLetterRange], ids: &[(u32, u64)]) -> Vec<DeadLetterRange> {
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    ids.dedup();
    let single = |(partition, offset): (u32, u64)| {
        let range = ranges
            .iter()
            .find(|range| range.partition.as_ref().is_some_and(|it| it.partition == partition))?;
        let is_there = (range.start_offset..range.end_offset).contains(&offset);
        is_there.then(|| DeadLetterRange { start_offset: offset, end_offset: offset + 1, ..range.clone() })
    };
    ids.into_iter().filter_map(single).collect()
}

impl LetterSelection {
    pub fn scan(&self) -> DeadLetterScan {
        DeadLetterScan::new(self.admin.clone(), self.ranges.clone(), self.filter.clone())
    }

    /// Passes every dead letter to `visit`.
    pub async fn for_each(&self, mut visit: impl FnMut(&DeadLetter)) -> CliResult {
        let (mut scan, mut progress, began_at) = (self.scan(), ProgressLine::new(), Instant::now());
        let (all, mut found) = (scan.offsets_left(), 0);
        while let Some((_, letters)) = scan.next(usize::MAX).await? {
            letters.iter().for_each(&mut visit);
            found += letters.len() as u64;
            let looked_at = grouped(all - scan.offsets_left());
            let text = format!("{} in {looked_at} of {} offsets", counted(found), grouped(all));
            progress.show(began_at.elapsed(), &text);
        }
        Ok(())
    }

    /// The first ones, with their records.
    pub async fn first(&self, count: usize) -> CliResult<Vec<(LetterSummary, DeadLetter)>> {
        let (mut scan, mut found) = (self.scan().with_records(), Vec::new());
        while found.len() < count
            && let Some((partition, letters)) = scan.next(count - found.len()).await?
        {
            found.extend(letters.into_iter().map(|letter| (LetterSummary::new(&partition, &letter), letter)));
        }
        Ok(found)
    }
}

/// What is printed of every dead letter.
#[derive(Serialize)]
pub struct LetterSummary {
    pub id: String,
    pub timestamp_ms: i64,
    pub topic: String,
    pub partition: u32,
    pub offset: u64,
    pub attempts: u32,
    pub reason: String,
    pub has_copy: bool,
}

impl LetterSummary {
    fn new(partition: &DeadLetterPartition, letter: &DeadLetter) -> Self {
        Self {
            id: format!("{}:{}", partition.partition, letter.offset),
            timestamp_ms: letter.timestamp_ms,
            topic: letter.source_topic.clone(),
            partition: letter.source_partition,
            offset: letter.source_offset,
            attempts: letter.delivery_count,
            reason: letter.reason.clone(),
            has_copy: !letter.lacks_copy,
        }
    }
}

/// `1 dead letter`, `1,200 dead letters`.
pub fn counted(count: u64) -> String {
    format!("{} dead letter{}", grouped(count), if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_select_offsets_that_exist_in_order() {
        let partition = Some(DeadLetterPartition { partition: 1, ..Default::default() });
        let ranges = [DeadLetterRange { partition, start_offset: 5, end_offset: 9 }];
        let ids = ["1:8", "1:5", "1:8", "1:9", "1:4", "0:6", "1:18446744073709551615"]
            .map(|text| id(text).unwrap());
        let selected: Vec<_> =
            of_ids(&ranges, &ids).iter().map(|it| it.start_offset..it.end_offset).collect();
        assert_eq!(selected, [5..6, 8..9]);
        assert!(["17", "0:", "a:1", "0:-1"].into_iter().all(|text| id(text).is_err()));
    }
}
