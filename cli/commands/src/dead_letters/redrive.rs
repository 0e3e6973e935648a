//! `vltava dead-letters redrive` and `discard`: count what is selected, ask, and work through it.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tokio::time::Instant;
use vltava_client::Admin;
use vltava_model::configs::table::{CLEANUP_POLICY, UNSAFE_REDRIVE_ENABLE};
use vltava_proto::v1::{ConfigResource, ConfigTarget, DeadLetterResult};

use super::selection::{LetterSelection, SelectionArgs, counted};
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, grouped};
use crate::progress_line::ProgressLine;
use crate::text::one_line;
use crate::topics::usage::Groups;
use crate::{confirmation, times};

/// With `--rate`, so many steps a second at most: each is stored twice.
const STEPS_PER_SECOND: u32 = 5;
/// Failures that are printed, and topics and groups that are named.
const NAMES_MAX: usize = 10;

const REDRIVE_EXAMPLES: &str = "\
Examples:
  vltava dead-letters redrive workers --dry-run
  vltava dead-letters redrive workers --reason limit --since -2h --rate 100
  vltava dead-letters redrive workers --id 0:17 --to jobs-manual

Each record is appended to its original topic with a fresh delivery count. Other share groups skip it. \
Consumer groups read it a second time, so the command lists them first. If the command is interrupted or \
fails, run it again: it resumes without sending records twice.

Records of aborted transactions are refused, and so is a compacted destination, where an old record would \
overwrite a newer value. Use --to for the dead letters of a compacted topic.";

const DISCARD_EXAMPLES: &str = "\
Examples:
  vltava dead-letters discard workers --until -7d
  vltava dead-letters discard workers --id 0:17,0:18 --yes

They can no longer be listed or redriven, but stay in the dead-letter topic until its retention deletes them.";

/// Send their records again
#[derive(Args, Debug)]
#[command(after_help = REDRIVE_EXAMPLES, after_long_help = format!("{REDRIVE_EXAMPLES}\n\n{}", times::FORMS))]
pub struct RedriveArgs {
    #[command(flatten)]
    common: CommonArgs,

    /// Send the records to this topic instead, visible to all its consumers
    #[arg(long, value_name = "TOPIC", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    to: Option<String>,
}

/// Give them up for good
#[derive(Args, Debug)]
#[command(after_help = DISCARD_EXAMPLES, after_long_help = format!("{DISCARD_EXAMPLES}\n\n{}", times::FORMS))]
pub struct DiscardArgs {
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug)]
struct CommonArgs {
    #[command(flatten)]
    selection: SelectionArgs,

    /// Maximum records per second
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,

    /// Show what would change without changing anything
    #[arg(long)]
    dry_run: bool,

    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
}

#[derive(Clone, Copy)]
enum Action<'a> {
    Redrive { to: Option<&'a str> },
    Discard,
}

#[derive(Serialize, Default)]
struct Report {
    group: String,
    selected: u64,
    done: u64,
    failed: u64,
    dry_run: bool,
}

impl Action<'_> {
    /// As an order, and in the past.
    const fn verbs(self) -> (&'static str, &'static str) {
        match self {
            Self::Redrive { .. } => ("Redrive", "Redrove"),
            Self::Discard => ("Discard", "Discarded"),
        }
    }
}

pub async fn redrive(args: RedriveArgs, context: &Context) -> CliResult {
    if let Some(to) = &args.to {
        client::connect(context)?.topic(to).await?;
    }
    run(&args.common, Action::Redrive { to: args.to.as_deref() }, context).await
}

pub async fn discard(args: DiscardArgs, context: &Context) -> CliResult {
    run(&args.common, Action::Discard, context).await
}

async fn run(args: &CommonArgs, action: Action<'_>, context: &Context) -> CliResult {
    let admin = client::admin(context)?.with_failover();
    let group = &args.selection.group;
    let selection = args.selection.select(&admin).await?;
    let mut report = Report { group: group.clone(), dry_run: args.dry_run, ..Report::default() };
    let mut topics = BTreeSet::new();
    let count = selection.for_each(|letter| {
        report.selected += 1;
        if topics.len() < NAMES_MAX {
            topics.insert(letter.source_topic.clone());
        }
    });
    count.await?;
    args.selection.check_found(report.selected)?;
    if let (Action::Redrive { to }, false) = (action, topics.is_empty()) {
        eprint!("{}", other_readers(&Groups::ask(&admin).await, group, &topics, to));
        warn_of_compaction(&admin, to.map_or(topics, |to| BTreeSet::from([to.to_owned()]))).await;
    }
    let (verb, past) = action.verbs();
    let mut errors = FirstError::default();
    if report.selected > 0 && !args.dry_run {
        let question = format!("{verb} {} of group {}? [y/N] ", counted(report.selected), one_line(group));
        if !args.yes && confirmation::is_possible() && !confirmation::ask(question).await? {
            return Err(CliError::failed("nothing was changed"));
        }
        if let Err(error) = apply((&admin, &selection), action, args.rate, &mut report).await {
            let may_pass = error.failure() == Failure::Unavailable;
            errors.add(if may_pass { error.context("run the command again for the rest") } else { error });
        } else if report.failed > 0 {
            errors.add(CliError::failed(format!(
                "{} could not be handled and will stay open",
                counted(report.failed)
            )));
        }
    }
    output::print(context.format, &report, |report| match report.dry_run {
        true => format!(
            "Would {} {} of group {}.\n",
            verb.to_lowercase(),
            counted(report.selected),
            one_line(group)
        ),
        false => format!("{past} {} of group {}.\n", counted(report.done), one_line(group)),
    })?;
    errors.into_result()
}

/// Lets a dry run and the prompt predict the broker's refusal. A redrive does not need DescribeConfigs, so a
/// failed lookup is not an error.
async fn warn_of_compaction(admin: &Admin, topics: BTreeSet<String>) {
    let targets =
        topics.into_iter().map(|name| ConfigTarget { resource: ConfigResource::Topic.into(), name });
    for topic in admin.describe_configs(targets.collect()).await.unwrap_or_default() {
        let has = |name: &str, word: &str| {
            topic.entries.iter().any(|it| it.name == name && it.value.to_lowercase().contains(word))
        };
        if has(CLEANUP_POLICY.name(), "compact") && !has(UNSAFE_REDRIVE_ENABLE.name(), "true") {
            let name = topic.target.unwrap_or_default().name;
            eprintln!("Topic {} is compacted, so its records will be refused: see --to.", one_line(&name));
        }
    }
}

/// Names the groups that will get the records, too.
fn other_readers(groups: &Groups, own: &str, topics: &BTreeSet<String>, to: Option<&str>) -> String {
    let targets: Vec<&str> = to.map_or_else(|| topics.iter().map(String::as_str).collect(), |to| vec![to]);
    let mut text = String::new();
    for topic in targets {
        let gets_them = |(name, is_share): &(&str, bool)| to.is_some() || (!is_share && *name != own);
        let names: Vec<_> =
            groups.of_topic(topic).filter(gets_them).map(|(name, _)| one_line(name)).collect();
        if !names.is_empty() {
            let more = if names.len() > NAMES_MAX { " and others" } else { "" };
            let names = names[..names.len().min(NAMES_MAX)].join(", ");
            let again = if to.is_some() { "" } else { " a second time (--to sends them elsewhere)" };
            text += &format!(
                "These groups read {} and will get the records{again}: {names}{more}\n",
                one_line(topic)
            );
        }
    }
    text.extend(
        groups
            .missing()
            .map(|why| format!("Not all groups are known that will get the records: {}\n", one_line(why))),
    );
    text
}

async fn apply(
    (admin, selection): (&Admin, &LetterSelection),
    action: Action<'_>,
    rate: Option<u32>,
    report: &mut Report,
) -> CliResult {
    let (mut scan, mut progress, began_at) = (selection.scan(), ProgressLine::new(), Instant::now());
    let step = rate.map_or(usize::MAX, |rate| rate.div_ceil(STEPS_PER_SECOND) as usize);
    let mut next_at = began_at;
    while let Some((partition, letters)) = scan.next(step).await? {
        let offsets: Vec<_> = letters.iter().map(|letter| letter.offset).collect();
        if let Some(rate) = rate.filter(|_| !offsets.is_empty()) {
            // Time that was lost to a slow step is not made up for by a burst.
            next_at = next_at.max(Instant::now());
            tokio::time::sleep_until(next_at).await;
            next_at += Duration::from_secs(offsets.len() as u64) / rate;
        }
        let results = match action {
            Action::Redrive { to } => admin.redrive_dead_letters(&partition, &offsets, to).await?,
            Action::Discard => admin.discard_dead_letters(&partition, &offsets).await?,
        };
        for DeadLetterResult { offset, error } in results {
            let Some(error) = error else {
                report.done += 1;
                continue;
            };
            report.failed += 1;
            if report.failed <= NAMES_MAX as u64 {
                eprintln!("vltava: {}:{offset}: {}", partition.partition, one_line(&error.message));
            }
        }
        let text = format!(
            "{} {} of {}",
            action.verbs().1.to_lowercase(),
            grouped(report.done),
            counted(report.selected)
        );
        progress.show(began_at.elapsed(), &text);
    }
    Ok(())
}
