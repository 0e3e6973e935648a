//! `vltava inspect segment`: the batches of a `.log` file.

use std::fs::File;
use std::io::{BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use serde::Serialize;
use vltava_commitlog::log::{CheckFile, SegmentId};
use vltava_model::Offset;
use vltava_model::batch::{Author, Batch, BatchHeader, HEADER_BYTES};

use super::{fail_if_damaged, segment_path, unreadable};
use crate::exit::CliResult;
use crate::output::{self, Format, Rows, grouped, or_dash};

/// A longer one is damage: no topic accepts such a batch.
const MAX_BATCH_BYTES: usize = 1 << 30;

/// The batches of a segment (.log), checked against its side file
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava inspect segment 00000000000000000000.log
  vltava inspect segment 00000000000000000000.log --records --from-offset 100 --limit 5

Every batch's checksum is verified. If the file is in its partition's directory, each batch's position is \
also compared with the .check file; otherwise `placed` is `-`. Bytes after the last batch of the active \
segment are not corruption: they come from a crash or a write in progress.")]
pub struct SegmentArgs {
    #[command(flatten)]
    file: super::FileArg,

    /// List the records too
    #[arg(long)]
    records: bool,

    /// Start listing at this offset
    #[arg(long, default_value_t = 0, value_name = "OFFSET")]
    from_offset: u64,

    /// Maximum number of batches to list; all batches are verified
    #[arg(long, default_value_t = 1000, value_name = "N")]
    limit: usize,
}

#[derive(Serialize)]
struct SegmentView {
    file: PathBuf,
    partition: Option<String>,
    bytes: u64,
    batches: u64,
    records: u64,
    first_offset: Option<u64>,
    end_offset: Option<u64>,
    damage: Option<String>,
    /// Incomplete data after the last batch, while the log is being written or after a crash.
    torn_end: Option<String>,
    listed: Vec<BatchView>,
}

#[derive(Serialize)]
struct BatchView {
    position: u64,
    bytes: usize,
    base_offset: u64,
    last_offset: u64,
    leader_epoch: Option<u32>,
    records: u32,
    compression: String,
    max_timestamp: i64,
    producer: Option<String>,
    control: bool,
    transactional: bool,
    /// Whether the check file has this batch at this place.
    placed: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    content: Vec<RecordView>,
}

#[derive(Serialize)]
struct RecordView {
    offset: u64,
    timestamp_ms: i64,
    key: Option<String>,
    value: Option<String>,
    headers: usize,
}

pub fn run(args: &SegmentArgs, format: Format) -> CliResult {
    let path = &args.file.path;
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    let place = segment_path::segment_of(path);
    let is_last = segment_path::is_last(path);
    let (check, mut damage) = read_check(path, place);
    let mut view = SegmentView {
        file: path.clone(),
        partition: place.map(|place| place.partition.to_string()),
        bytes: file.metadata().map_or(0, |meta| meta.len()),
        batches: 0,
        records: 0,
        first_offset: None,
        end_offset: None,
        damage: None,
        torn_end: None,
        listed: Vec::new(),
    };
    let mut reader = BatchReader { input: BufReader::with_capacity(1 << 20, file), position: 0 };
    let known = place.zip(check.as_ref());
    loop {
        match reader.next_batch() {
            Ok(None) => break,
            Err(what) => {
                let what = format!("at byte {}: {what}", reader.position);
                match is_last && !has_batch_after(path, reader.position, known) {
                    true => view.torn_end = Some(what),
                    false => damage = Some(what),
                }
                break;
            }
            Ok(Some((position, batch))) => {
                let found = add_batch(&mut view, position, &batch, known, args);
                damage = damage.or(found);
            }
        }
    }
    if let Some(check) = &check
        && check.batches.len() as u64 > view.batches
        && damage.is_none()
    {
        let what = format!("the check file knows {} batches", check.batches.len());
        if is_last {
            view.torn_end.get_or_insert(what)
        } else {
            damage.insert(what)
        };
    }
    view.damage = damage;
    output::print(format, &view, table)?;
    fail_if_damaged(path, view.damage.as_deref())
}

/// The segment's `.check` file, and its damage.
fn read_check(path: &Path, place: Option<SegmentId>) -> (Option<CheckFile>, Option<String>) {
    let side = path.with_extension("check");
    let named = |damage: &str| format!("{}: {damage}", side.display());
    match place.map(|place| (place, std::fs::read(&side))) {
        None => (None, None),
        Some((_, Err(error))) if error.kind() == std::io::ErrorKind::NotFound => (None, None),
        Some((_, Err(error))) => (None, Some(named(&error.to_string()))),
        Some((place, Ok(bytes))) => match place.check_file(&bytes) {
            Ok(check) => {
                let torn = check.torn_from.filter(|_| !segment_path::is_last(path));
                let torn = torn.map(|entry| format!("entry {entry} does not match its checksum"));
                let damage = check.damage.clone().or(torn).map(|damage| named(&damage));
                (Some(check), damage)
            }
            Err(damage) => (None, Some(named(&damage))),
        },
    }
}

/// Whether a batch of the `.check` file follows after `position`: then the bytes there are damaged, and no
/// incomplete end.
fn has_batch_after(path: &Path, position: u64, known: Option<(SegmentId, &CheckFile)>) -> bool {
    let Some(((place, check), file)) = known.zip(File::open(path).ok()) else { return false };
    check.batches.iter().filter(|entry| u64::from(entry.position) > position).any(|entry| {
        let at = u64::from(entry.position);
        let mut bytes = [0; HEADER_BYTES];
        let header = file.read_exact_at(&mut bytes, at).ok().and_then(|()| BatchHeader::peek(&bytes).ok()?);
        header.is_some_and(|header| place.is_entry_of(entry, at, &header))
    })
}

/// Counts a batch, and lists it if it is selected. Returns an error in its offset or position.
fn add_batch(
    view: &mut SegmentView,
    position: u64,
    batch: &Batch,
    check: Option<(SegmentId, &CheckFile)>,
    args: &SegmentArgs,
) -> Option<String> {
    let header = batch.header();
    let ordinal = usize::try_from(view.batches).unwrap_or(usize::MAX);
    let expected = view.end_offset.unwrap_or(header.base_offset.get());
    view.batches += 1;
    view.records += u64::from(header.record_count);
    view.first_offset.get_or_insert(header.base_offset.get());
    view.end_offset = Some(header.last_offset().get() + 1);
    let placed = check
        .and_then(|(place, check)| Some(place.is_entry_of(check.batches.get(ordinal)?, position, header)));
    if header.base_offset.get() >= args.from_offset && view.listed.len() < args.limit {
        view.listed.push(view_batch(position, batch, placed, args.records));
    }
    if header.base_offset.get() < expected {
        return Some(format!("at byte {position}: offset {} comes after {expected}", header.base_offset));
    }
    (placed == Some(false)).then(|| format!("at byte {position}: the check file knows another batch here"))
}

fn view_batch(position: u64, batch: &Batch, placed: Option<bool>, with_records: bool) -> BatchView {
    let header = batch.header();
    let producer = match header.author {
        Author::Anonymous => None,
        Author::Producer(stamp) => Some(format!("{}/{}/{}", stamp.id, stamp.epoch, stamp.base_sequence)),
        Author::Coordinator { producer, epoch } => Some(format!("{producer}/{epoch}/-")),
    };
    BatchView {
        position,
        bytes: header.length,
        base_offset: header.base_offset.get(),
        last_offset: header.last_offset().get(),
        leader_epoch: header.leader_epoch.map(|epoch| epoch.get()),
        records: header.record_count,
        compression: format!("{:?}", header.compression).to_lowercase(),
        max_timestamp: header.max_timestamp,
        producer,
        control: header.is_control,
        transactional: header.is_transactional,
        placed,
        content: if with_records { view_records(batch) } else { Vec::new() },
    }
}

fn view_records(batch: &Batch) -> Vec<RecordView> {
    let broken = |why: String| RecordView {
        offset: batch.header().base_offset.get(),
        timestamp_ms: 0,
        key: None,
        value: Some(format!("UNREADABLE: {why}")),
        headers: 0,
    };
    let text = |bytes: Bytes| bytes.escape_ascii().to_string();
    match batch.records() {
        Err(error) => vec![broken(error.to_string())],
        Ok(records) => records
            .map(|record| match record {
                Ok(record) => RecordView {
                    offset: record.offset.get(),
                    timestamp_ms: record.timestamp_ms,
                    key: record.key.map(text),
                    value: record.value.map(text),
                    headers: record.headers.len(),
                },
                Err(error) => broken(error.to_string()),
            })
            .collect(),
    }
}

/// Reads batch by batch.
struct BatchReader<R> {
    input: R,
    position: u64,
}

impl<R: Read> BatchReader<R> {
    /// The next batch with its position. An error is about the bytes at `self.position`.
    fn next_batch(&mut self) -> Result<Option<(u64, Batch)>, String> {
        let mut bytes = vec![0; HEADER_BYTES];
        let read = fill(&mut self.input, &mut bytes)?;
        if read == 0 {
            return Ok(None);
        }
        if bytes[..read].iter().all(|byte| *byte == 0) {
            return Err("zeroes".into());
        }
        let header = BatchHeader::peek(&bytes[..read]).map_err(|error| error.to_string())?;
        let header = header.ok_or_else(|| format!("the last {read} bytes are not a complete batch"))?;
        if header.length > MAX_BATCH_BYTES || header.length < HEADER_BYTES {
            return Err(format!("a batch of {} bytes", header.length));
        }
        bytes.resize(header.length, 0);
        let rest = fill(&mut self.input, &mut bytes[HEADER_BYTES..])?;
        if HEADER_BYTES + rest < header.length {
            return Err(format!(
                "a batch of {} bytes is cut off after {}",
                header.length,
                HEADER_BYTES + rest
            ));
        }
        let batch = Batch::parse(bytes.into()).map_err(|error| error.to_string())?;
        let position = self.position;
        self.position += header.length as u64;
        Ok(Some((position, batch)))
    }
}

/// Reads until the buffer is full or the file ends.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> Result<usize, String> {
    let mut filled = 0;
    while filled < buffer.len() {
        match input.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(filled)
}

fn table(view: &SegmentView) -> String {
    let offset = |offset: Option<u64>| or_dash(offset.map(Offset::new));
    let mut text = format!(
        "Segment {}  Partition: {}  Bytes: {}  Batches: {}  Records: {}  Offsets: {} to {}  Damage: {}\n",
        view.file.display(),
        or_dash(view.partition.as_ref()),
        grouped(view.bytes),
        grouped(view.batches),
        grouped(view.records),
        offset(view.first_offset),
        offset(view.end_offset),
        view.damage.as_deref().unwrap_or("none"),
    );
    if let Some(torn) = &view.torn_end {
        text.push_str(&format!("Behind the last batch, {torn} ({})\n", segment_path::TORN_END));
    }
    let mut rows = Rows::new(&[
        "position",
        "bytes",
        "first",
        "last",
        "epoch",
        "records",
        "compression",
        "max timestamp",
        "producer/epoch/sequence",
        "placed",
    ]);
    for batch in &view.listed {
        rows.add([
            batch.position.to_string(),
            batch.bytes.to_string(),
            batch.base_offset.to_string(),
            batch.last_offset.to_string(),
            or_dash(batch.leader_epoch),
            batch.records.to_string(),
            batch.compression.clone(),
            batch.max_timestamp.to_string(),
            or_dash(batch.producer.as_ref()),
            or_dash(batch.placed.map(|placed| if placed { "yes" } else { "NO" })),
        ]);
    }
    text.push_str(&rows.render());
    for record in view.listed.iter().flat_map(|batch| &batch.content) {
        text.push_str(&format!(
            "  {}  {}  key {}  value {}  headers {}\n",
            record.offset,
            record.timestamp_ms,
            record.key.as_deref().unwrap_or("null"),
            record.value.as_deref().unwrap_or("null"),
            record.headers
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use vltava_model::LeaderEpoch;
    use vltava_model::batch::{BatchBuilder, Compression};

    use super::*;

    fn batch(base: u64, values: &[&str]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        for value in values {
            builder.append(1, None, Some(value.as_bytes()), &[]).unwrap();
        }
        let batch = Batch::parse(builder.build()).unwrap();
        batch.with_position(Offset::new(base), LeaderEpoch::new(1)).bytes().to_vec()
    }

    fn walk(bytes: &[u8]) -> (usize, Option<String>) {
        let mut reader = BatchReader { input: bytes, position: 0 };
        let mut batches = 0;
        loop {
            match reader.next_batch() {
                Ok(None) => return (batches, None),
                Ok(Some(_)) => batches += 1,
                Err(what) => return (batches, Some(what)),
            }
        }
    }

    #[test]
    fn batches_are_walked_and_damage_is_named() {
        let mut bytes = batch(0, &["a", "b"]);
        let first = bytes.len();
        bytes.extend(batch(2, &["c"]));
        assert_eq!(walk(&bytes), (2, None));
        assert_eq!(walk(b""), (0, None));
        let (read, what) = walk(&bytes[..first + 65]);
        assert!(read == 1 && what.clone().unwrap().contains("cut off after 65"), "{what:?}");
        let (read, what) = walk(&bytes[..first + 10]);
        assert!(read == 1 && what.clone().unwrap().contains("not a complete batch"), "{what:?}");
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        let (read, what) = walk(&bytes);
        assert!(read == 1 && what.is_some());
    }

    #[test]
    fn a_file_is_shown_and_damage_fails() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("00000000000000000000.log");
        let args = SegmentArgs {
            file: super::super::FileArg { path: path.clone() },
            records: true,
            from_offset: 0,
            limit: 10,
        };
        assert_eq!(run(&args, Format::Json).unwrap_err().failure(), crate::exit::Failure::NotFound);
        std::fs::write(&path, batch(0, &["a"])).unwrap();
        run(&args, Format::Table).unwrap();
        std::fs::write(&path, [batch(5, &["a"]), batch(0, &["b"])].concat()).unwrap();
        let error = run(&args, Format::Json).unwrap_err().to_string();
        assert!(error.contains("offset 0 comes after 6"), "{error}");
        let torn = batch(0, &["a"]);
        std::fs::write(&path, &torn[..torn.len() - 1]).unwrap();
        run(&args, Format::Table).unwrap();
        std::fs::write(dir.path().join("00000000000000000001.log"), batch(1, &["b"])).unwrap();
        let error = run(&args, Format::Json).unwrap_err().to_string();
        assert!(error.contains("cut off after"), "only the last segment of a log may be torn: {error}");
    }
}
