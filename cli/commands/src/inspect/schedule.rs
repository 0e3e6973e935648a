//! `vltava inspect schedule`: one run of the index of scheduled records.

use clap::Args;
use serde::Serialize;
use vltava_schedule::{Effect, IndexFiles, RunEntry};
use vltava_storage::RealStorage;

use super::{fail_if_damaged, unreadable};
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format, Rows, or_dash};
use crate::times::time_text;

/// The entries of a partition's schedule-run file
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava inspect checkpoint vltava-data/node1/TOPIC_ID-0/schedule        lists the runs
  vltava inspect schedule vltava-data/node1/TOPIC_ID-0/schedule-run-7200731dc1a8bdd8

A run indexes scheduled records by due time or by key, and may still list records that were delivered. It must be in the same \
directory as the rest of its index. The broker rebuilds a corrupted index from the log.")]
pub struct ScheduleArgs {
    #[command(flatten)]
    file: super::FileArg,

    /// List at most this many entries; all of them are verified
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
}

#[derive(Default, Serialize)]
struct RunView {
    file: String,
    /// Whether the checkpoint `schedule` does not name the run, as after an interrupted merge.
    unused: bool,
    entries: usize,
    listed: Vec<EntryView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<String>,
}

#[derive(Serialize)]
struct EntryView {
    offset: u64,
    due_ms: i64,
    effect: &'static str,
    key_hash: Option<String>,
}

pub fn run(args: &ScheduleArgs, format: Format) -> CliResult {
    let path = &args.file.path;
    let absolute = path.canonicalize().map_err(|error| unreadable(path, &error))?;
    let name =
        absolute.file_name().and_then(|name| name.to_str()).filter(|name| name.starts_with("schedule-run-"));
    let Some((dir, name)) = absolute.parent().zip(name) else {
        return Err(CliError::usage(format!(
            "{} is not a schedule-run file: `vltava inspect checkpoint` lists those that a partition's file `schedule` names",
            path.display()
        )));
    };
    let files = IndexFiles { storage: RealStorage::shared(), dir: dir.to_owned() };
    let mut view = RunView { file: path.display().to_string(), ..RunView::default() };
    let visited = files.visit_run(name, |entry| {
        view.entries += 1;
        if view.listed.len() < args.limit {
            view.listed.push(entry.into());
        }
    });
    match visited {
        Ok(is_used) => view.unused = !is_used,
        Err(error) => view.damage = Some(error.to_string()),
    }
    output::print(format, &view, table)?;
    fail_if_damaged(path, view.damage.as_deref())
}

impl From<RunEntry> for EntryView {
    fn from(entry: RunEntry) -> Self {
        Self {
            offset: entry.position.offset.get(),
            due_ms: entry.position.due_ms,
            effect: match entry.effect {
                Effect::Add => "add",
                Effect::Replace => "replace",
                Effect::Cancel => "cancel",
            },
            key_hash: entry.key_hash.map(|hash| format!("{hash:032x}")),
        }
    }
}

fn table(view: &RunView) -> String {
    if view.unused {
        return format!(
            "Schedule run {} is unused, and was not read: no file `schedule` in its directory names it.\n",
            view.file
        );
    }
    let mut rows = Rows::new(&["offset", "due", "effect", "key hash"]);
    for entry in &view.listed {
        rows.add([
            entry.offset.to_string(),
            time_text(entry.due_ms),
            entry.effect.to_owned(),
            or_dash(entry.key_hash.as_ref()),
        ]);
    }
    format!(
        "Schedule run {}  Entries: {}  Listed: {}\n{}",
        view.file,
        view.entries,
        view.listed.len(),
        rows.render()
    )
}
