//! `vltava inspect index`: a segment's `.index`, `.timeindex` and `.check` files.

use std::path::Path;

use clap::Args;
use serde::Serialize;
use vltava_commitlog::log::{IndexFile, IndexedBatch, SegmentId};

use super::{fail_if_damaged, read, segment_path};
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format, Rows};

/// The entries of a segment's .index, .timeindex or .check file
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava inspect index 00000000000000000000.index
  vltava inspect index 00000000000000000000.check --output json

The files must be in their partition's directory, because their checksums depend on it. A corrupted .index \
or .timeindex is rebuilt automatically from the .check file.")]
pub struct IndexArgs {
    #[command(flatten)]
    file: super::FileArg,
}

#[derive(Serialize)]
struct IndexView {
    file: String,
    kind: &'static str,
    partition: String,
    covers_batches: Option<u32>,
    covers_bytes: Option<u32>,
    largest_timestamp: Option<i64>,
    last_append_ms: Option<i64>,
    created_ms: Option<i64>,
    damage: Option<String>,
    /// Incomplete data after the last entry, while the log is being written or after a crash.
    torn_end: Option<String>,
    entries: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    last_offset: u64,
    position: Option<u32>,
    ordinal: Option<u32>,
    timestamp: Option<i64>,
}

pub fn run(args: &IndexArgs, format: Format) -> CliResult {
    let path = &args.file.path;
    let place = segment_path::segment_or_error(path)?;
    let bytes = read(path)?;
    let suffix = path.extension().and_then(|suffix| suffix.to_str()).unwrap_or_default();
    let view = match suffix {
        "check" => check(path, place, &bytes),
        "index" => sparse(path, place, "offset index", place.offset_index(&bytes)),
        "timeindex" => sparse(path, place, "time index", place.time_index(&bytes)),
        _ => {
            return Err(CliError::usage(format!(
                "{} is not an .index, .timeindex or .check file",
                path.display()
            )));
        }
    };
    output::print(format, &view, table)?;
    fail_if_damaged(path, view.damage.as_deref())
}

fn empty(path: &Path, place: SegmentId, kind: &'static str) -> IndexView {
    IndexView {
        file: path.display().to_string(),
        kind,
        partition: place.partition.to_string(),
        covers_batches: None,
        covers_bytes: None,
        largest_timestamp: None,
        last_append_ms: None,
        created_ms: None,
        damage: None,
        torn_end: None,
        entries: Vec::new(),
    }
}

fn check(path: &Path, place: SegmentId, bytes: &[u8]) -> IndexView {
    let view = empty(path, place, "check");
    let check = match place.check_file(bytes) {
        Err(damage) => return IndexView { damage: Some(damage), ..view },
        Ok(check) => check,
    };
    let torn = check.torn_from.map(|entry| format!("entry {entry} does not match its checksum"));
    let (torn_end, torn) = if segment_path::is_last(path) { (torn, None) } else { (None, torn) };
    IndexView {
        damage: check.damage.or(torn),
        torn_end,
        created_ms: Some(check.created_ms),
        covers_batches: u32::try_from(check.batches.len()).ok(),
        entries: (0..)
            .zip(&check.batches)
            .map(|(ordinal, batch)| Entry {
                last_offset: batch.last_offset.get(),
                position: Some(batch.position),
                ordinal: Some(ordinal),
                timestamp: Some(batch.max_timestamp),
            })
            .collect(),
        ..view
    }
}

fn sparse(path: &Path, place: SegmentId, kind: &'static str, index: Option<IndexFile>) -> IndexView {
    let view = empty(path, place, kind);
    let Some(index) = index else {
        let damage = "its checksum or its order is wrong, or it is another segment's".to_owned();
        return IndexView { damage: Some(damage), ..view };
    };
    let entry = |batch: &IndexedBatch| Entry {
        last_offset: batch.last_offset.get(),
        position: batch.position,
        ordinal: Some(batch.ordinal),
        timestamp: batch.max_timestamp,
    };
    IndexView {
        covers_batches: Some(index.covers_batches),
        covers_bytes: Some(index.covers_bytes),
        largest_timestamp: index.max_timestamp,
        last_append_ms: index.last_append_ms,
        entries: index.entries.iter().map(entry).collect(),
        ..view
    }
}

fn table(view: &IndexView) -> String {
    let number = |value: Option<u32>| output::or_dash(value);
    let mut text = format!(
        "{} {}  Partition: {}  Covers: {} batches, {} bytes  Damage: {}\n",
        view.kind,
        view.file,
        view.partition,
        number(view.covers_batches),
        number(view.covers_bytes),
        view.damage.as_deref().unwrap_or("none"),
    );
    if let Some(torn) = &view.torn_end {
        text.push_str(&format!("Behind the last entry, {torn} ({})\n", segment_path::TORN_END));
    }
    let mut rows = Rows::new(&["batch", "last offset", "position", "timestamp"]);
    for entry in &view.entries {
        rows.add([
            number(entry.ordinal),
            entry.last_offset.to_string(),
            number(entry.position),
            output::or_dash(entry.timestamp),
        ]);
    }
    text.push_str(&rows.render());
    text
}
