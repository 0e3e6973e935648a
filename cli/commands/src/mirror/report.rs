//! Prints the outcome of a change, and asks before a destructive one.

use serde::Serialize;
use vltava_proto::v1::{MirrorChange, MissedOffsets};

use crate::confirmation;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, counted};
use crate::text::one_line;

const ITEMS_SHOWN_MAX: usize = 10;

#[derive(Serialize)]
pub struct Report<'a> {
    name: &'a str,
    dry_run: bool,
    topics: Vec<TopicView<'a>>,
    blockers: &'a [String],
    warnings: &'a [String],
}

#[derive(Serialize)]
struct TopicView<'a> {
    name: &'a str,
    ends: &'a [u64],
    replaced: bool,
    surplus: Vec<RangeView>,
    missing: Vec<RangeView>,
    #[serde(skip_serializing_if = "<[u64]>::is_empty")]
    cut_ends: &'a [u64],
    #[serde(skip_serializing_if = "str::is_empty")]
    surplus_topic: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    replacement_reason: &'a str,
}

#[derive(Serialize)]
struct RangeView {
    partition: u32,
    start_offset: u64,
    /// Exclusive.
    end_offset: u64,
}

impl RangeView {
    fn of(range: &MissedOffsets) -> Self {
        Self { partition: range.partition, start_offset: range.start, end_offset: range.end }
    }
}

impl<'a> Report<'a> {
    pub fn new(name: &'a str, dry_run: bool, change: &'a MirrorChange) -> Self {
        let topics = change.topics.iter().map(|topic| TopicView {
            name: &topic.name,
            ends: &topic.ends,
            replaced: topic.is_replaced,
            cut_ends: &topic.cut_ends,
            surplus_topic: &topic.surplus_topic,
            replacement_reason: &topic.replacement_reason,
            surplus: topic.surplus.iter().map(RangeView::of).collect(),
            missing: topic.missing.iter().map(RangeView::of).collect(),
        });
        Self {
            name,
            dry_run,
            topics: topics.collect(),
            blockers: &change.blockers,
            warnings: &change.warnings,
        }
    }

    /// `outcome` is a participle, such as `promoted`.
    pub fn summary(&self, outcome: &str) -> String {
        let count = counted(self.topics.len() as u64, "topic");
        let names: Vec<_> = self.topics.iter().map(|topic| topic.name).collect();
        let names = if names.is_empty() { String::new() } else { format!(": {}", some_of(&names, ", ")) };
        match self.dry_run {
            true => format!("{count} would be {outcome}{names}.\nThis was a dry run: nothing was changed.\n"),
            false => format!("{count} {outcome}{names}.\n"),
        }
    }

    /// `advice` follows a change that was made.
    pub fn print(&self, context: &Context, outcome: &str, advice: &str) -> CliResult {
        output::print(context.format, self, |_| {
            self.summary(outcome) + if self.dry_run { "" } else { advice }
        })?;
        self.finish()
    }

    /// Prints the warnings, and fails if a part of the change was not made.
    pub fn finish(&self) -> CliResult {
        for warning in self.warnings {
            eprintln!("vltava: warning: {}", one_line(warning));
        }
        if self.blockers.is_empty() {
            return Ok(());
        }
        Err(CliError::failed(some_of(self.blockers, "; ")))
    }
}

/// The first items, safe for a terminal: they may contain text from the source.
pub fn some_of(items: &[impl AsRef<str>], separator: &str) -> String {
    let mut shown: Vec<_> = items.iter().take(ITEMS_SHOWN_MAX).map(|item| one_line(item.as_ref())).collect();
    if items.len() > ITEMS_SHOWN_MAX {
        shown.push(format!("and {} more", items.len() - ITEMS_SHOWN_MAX));
    }
    shown.join(separator)
}

pub async fn confirm(consequences: &str, warnings: &[String], question: &str) -> CliResult {
    if !confirmation::is_possible() {
        return Err(CliError::usage("this can lose records: review it with --dry-run, then add --yes"));
    }
    let warnings = Vec::from_iter(warnings.iter().map(|it| format!("Warning: {}.\n", one_line(it)))).concat();
    match confirmation::ask(format!("{consequences}{warnings}{question} [y/N] ")).await? {
        true => Ok(()),
        false => Err(CliError::failed("nothing was changed")),
    }
}
