//! `vltava dead-letters list`.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;
use vltava_proto::v1::DeadLetter;

use super::selection::{LetterSummary, SelectionArgs, counted};
use crate::client;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::{self, Rows, grouped, or_dash};
use crate::text::one_line;
use crate::times::{self, time_text};

/// Whoever may write to the topic chooses reasons. Further ones are counted together.
const REASONS_MAX: usize = 1_000;
/// Characters of a key in the table.
const KEY_CHARS: usize = 60;

const EXAMPLES: &str = "\
Examples:
  vltava dead-letters list workers
  vltava dead-letters list workers --since -1h --reason limit
  vltava dead-letters list workers --output json | jq .count";

/// Count dead letters by topic and reason, and list the first ones
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{}", times::FORMS))]
pub struct ListArgs {
    #[command(flatten)]
    selection: SelectionArgs,

    /// Maximum number to list; the totals include all dead letters
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(..=100_000))]
    limit: u32,
}

#[derive(Serialize)]
struct DeadLetters {
    group: String,
    dead_letter_topic: String,
    count: u64,
    without_copy: u64,
    reasons: Vec<Reason>,
    dead_letters: Vec<Listed>,
}

#[derive(Serialize)]
struct Reason {
    topic: String,
    reason: String,
    count: u64,
    oldest_ms: i64,
    newest_ms: i64,
}

#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    summary: LetterSummary,
    /// Its beginning, as text.
    key: Option<String>,
}

pub async fn run(args: ListArgs, context: &Context) -> CliResult {
    let selection = args.selection.select(&client::admin(context)?).await?;
    let mut reasons = BTreeMap::new();
    let mut without_copy = 0;
    let scan = selection.for_each(|letter| {
        add(&mut reasons, letter);
        without_copy += u64::from(letter.lacks_copy);
    });
    scan.await?;
    let count = reasons.values().map(|it| it.count).sum();
    let listed = |(summary, letter): (LetterSummary, DeadLetter)| {
        let key = letter.record.and_then(|record| record.key);
        Listed {
            summary,
            key: key.map(|key| String::from_utf8_lossy(&key).chars().take(KEY_CHARS).collect()),
        }
    };
    let first = selection.first(u64::from(args.limit).min(count) as usize).await?;
    let view = DeadLetters {
        group: args.selection.group,
        dead_letter_topic: selection.topic,
        count,
        without_copy,
        reasons: reasons.into_values().collect(),
        dead_letters: first.into_iter().map(listed).collect(),
    };
    output::print(context.format, &view, text)
}

fn add(reasons: &mut BTreeMap<(String, String), Reason>, letter: &DeadLetter) {
    let mut key = (letter.source_topic.clone(), letter.reason.clone());
    if reasons.len() >= REASONS_MAX && !reasons.contains_key(&key) {
        key = ("(others)".to_owned(), "(others)".to_owned());
    }
    let at = letter.timestamp_ms;
    let entry = reasons.entry(key).or_insert_with_key(|(topic, reason)| Reason {
        topic: topic.clone(),
        reason: reason.clone(),
        count: 0,
        oldest_ms: at,
        newest_ms: at,
    });
    (entry.count, entry.oldest_ms, entry.newest_ms) =
        (entry.count + 1, entry.oldest_ms.min(at), entry.newest_ms.max(at));
}

fn text(view: &DeadLetters) -> String {
    let mut text = format!(
        "Group {} has {} in {}.\n",
        one_line(&view.group),
        counted(view.count),
        view.dead_letter_topic
    );
    if view.count == 0 {
        return text;
    }
    if view.without_copy > 0 {
        text += &format!(
            "There is no copy of the record in {}: a redrive works only while the original exists.\n",
            counted(view.without_copy)
        );
    }
    if view.reasons.iter().any(|it| it.reason.starts_with("expired")) {
        text += "An expired job may have run: attempts that were in progress at a leader change are not counted.\n";
    }
    let mut reasons = Rows::new(&["topic", "reason", "count", "oldest", "newest"]);
    for it in &view.reasons {
        reasons.add([
            one_line(&it.topic),
            one_line(&it.reason),
            grouped(it.count),
            time_text(it.oldest_ms),
            time_text(it.newest_ms),
        ]);
    }
    text += &format!("\n{}", reasons.render());
    if view.dead_letters.is_empty() {
        return text;
    }
    let mut letters = Rows::new(&["id", "given up", "record", "key", "attempts", "reason"]);
    for Listed { summary: it, key } in &view.dead_letters {
        let record = format!("{}-{}@{}", one_line(&it.topic), it.partition, it.offset);
        let key = or_dash(key.as_deref().map(one_line));
        letters.add([
            it.id.clone(),
            time_text(it.timestamp_ms),
            record,
            key,
            it.attempts.to_string(),
            one_line(&it.reason),
        ]);
    }
    text += &format!("\n{}", letters.render());
    match view.count.saturating_sub(view.dead_letters.len() as u64) {
        0 => text,
        more => text + &format!("and {} more: see --limit\n", grouped(more)),
    }
}
