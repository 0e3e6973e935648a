//! `vltava inspect checkpoint`: small files that are replaced as a whole.

use clap::Args;
use serde::Serialize;
use vltava_model::{ClusterId, DirectoryId, TopicId};
use vltava_storage::RealStorage;
use vltava_storage::checkpoint::{CheckpointKind, read_checkpoint};

use super::{FieldReader, read};
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format};

/// The position of the kind in the header.
const KIND_AT: std::ops::Range<usize> = 4..8;

/// A checkpoint, such as vltava.meta, clean-shutdown, leader-epoch-checkpoint or log-state
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava inspect checkpoint vltava-data/node1/vltava.meta
  vltava inspect checkpoint vltava-data/node1/TOPIC_ID-0/leader-epoch-checkpoint")]
pub struct CheckpointArgs {
    #[command(flatten)]
    file: super::FileArg,
}

#[derive(Serialize)]
struct CheckpointView {
    file: String,
    kind: String,
    version: u16,
    payload_bytes: usize,
    content: Vec<String>,
}

pub fn run(args: &CheckpointArgs, format: Format) -> CliResult {
    let path = &args.file.path;
    let bytes = read(path)?;
    let kind: Option<[u8; 4]> = bytes.get(KIND_AT).and_then(|kind| kind.try_into().ok());
    let kind = kind.filter(|_| bytes.starts_with(b"VLTC"));
    let kind = kind.ok_or_else(|| CliError::failed(format!("{} is not a checkpoint", path.display())))?;
    let checkpoint = read_checkpoint(&RealStorage, path, CheckpointKind(kind)).map_err(CliError::failed)?;
    let checkpoint =
        checkpoint.ok_or_else(|| CliError::failed(format!("{} no longer exists", path.display())))?;
    let view = CheckpointView {
        file: path.display().to_string(),
        kind: kind.escape_ascii().to_string(),
        version: checkpoint.version,
        payload_bytes: checkpoint.payload.len(),
        content: explain_version(kind, checkpoint.version, &checkpoint.payload),
    };
    output::print(format, &view, |view| {
        let content: String = view.content.iter().map(|line| format!("  {line}\n")).collect();
        format!(
            "Checkpoint {}  Kind: {}  Version: {}  Payload: {} bytes, checksum in order\n{content}",
            view.file, view.kind, view.version, view.payload_bytes
        )
    })
}

/// The size of a payload reveals its version, except in a list of high watermarks.
fn explain_version(kind: [u8; 4], version: u16, payload: &[u8]) -> Vec<String> {
    let watermarks = match (&kind, version) {
        (b"hwmk", 2) => high_watermarks(payload, 36),
        (b"hwmk", 3) => high_watermarks(payload, 48),
        _ => None,
    };
    watermarks.unwrap_or_else(|| explain(kind, payload))
}

fn metadata_position(payload: &[u8]) -> Option<Vec<String>> {
    let mut fields = FieldReader(payload);
    Some(vec![format!("activation: {:016x}", fields.u64()?), format!("metadata offset: {}", fields.u64()?)])
}

/// Explains the payload of known kinds; others are shown in hexadecimal.
fn explain(kind: [u8; 4], payload: &[u8]) -> Vec<String> {
    let known = match &kind {
        b"meta" => meta(payload),
        b"clsh" | b"bepo" => FieldReader(payload).u64().map(|epoch| vec![format!("broker epoch: {epoch}")]),
        b"mpos" => metadata_position(payload),
        b"EPOC" => epochs(payload),
        b"LOGS" => state(payload),
        b"CMPT" => compaction(payload),
        b"rcvp" => recovery_points(payload),
        b"lapp" => last_appends(payload),
        b"hwmk" => high_watermarks(payload, 32),
        b"rwal" => {
            FieldReader(payload).take().map(u64::from_le_bytes).map(|id| vec![format!("log id: {id:016x}")])
        }
        b"DMGD" => {
            std::str::from_utf8(payload).ok().map(|why| vec![format!("the replica is damaged: {why}")])
        }
        b"SCHD" => schedule(payload),
        b"FRMS" => kept_frames(payload),
        _ => None,
    };
    known.unwrap_or_else(|| payload.chunks(32).map(hex::encode).collect())
}

fn meta(payload: &[u8]) -> Option<Vec<String>> {
    let mut fields = FieldReader(payload);
    let directory = DirectoryId::from_slice(&fields.take::<16>()?)?;
    let node = fields.u32()?;
    let [known] = fields.take()?;
    let cluster = ClusterId::from_slice(&fields.take::<16>()?)?;
    let cluster = if known == 0 { "none yet".to_owned() } else { cluster.to_string() };
    Some(vec![
        format!("directory id: {directory}"),
        format!("node id: {node}"),
        format!("cluster id: {cluster}"),
    ])
}

fn epochs(payload: &[u8]) -> Option<Vec<String>> {
    // Version 2 has the partition after the entries. With it, the length is no multiple of an entry's.
    let (epochs, whose) = match payload.len().is_multiple_of(12) {
        true => (payload, None),
        false => payload.split_last_chunk::<20>().map(|(epochs, whose)| (epochs, Some(whose)))?,
    };
    let entries = epochs.chunks(12).map(|entry| {
        let mut fields = FieldReader(entry);
        Some(format!("leader epoch {} begins at offset {}", fields.u32()?, fields.u64()?))
    });
    whose.map(partition).into_iter().chain(entries).collect()
}

fn partition(bytes: &[u8; 20]) -> Option<String> {
    let mut fields = FieldReader(bytes);
    Some(format!("partition: {}-{}", TopicId::from_slice(&fields.take::<16>()?)?, fields.u32()?))
}

fn kept_frames(payload: &[u8]) -> Option<Vec<String>> {
    let (mut fields, mut lines) = (FieldReader(payload), Vec::new());
    while !fields.0.is_empty() {
        let [kind] = fields.take()?;
        let (epoch, base, to, length) = (fields.u32()?, fields.u64()?, fields.u64()?, fields.u32()?);
        fields.0 = fields.0.get(usize::try_from(length).ok()?..)?;
        let what = match kind {
            1 => format!("append of offsets {base} to {to}, {length} bytes"),
            2 => format!("segments are synced below offset {to}"),
            3 => format!("cut at offset {to}"),
            4 => format!("deleted below offset {to}"),
            5 => "deleted".into(),
            6 => "emptied".into(),
            _ => return None,
        };
        lines.push(format!("leader epoch {epoch}: {what}"));
    }
    Some(lines)
}

fn recovery_points(payload: &[u8]) -> Option<Vec<String>> {
    let entries = payload.chunks(28).map(|entry| {
        let mut fields = FieldReader(entry);
        let topic = TopicId::from_slice(&fields.take::<16>()?)?;
        Some(format!("{topic}-{} is synced below offset {}", fields.u32()?, fields.u64()?))
    });
    entries.collect()
}

fn high_watermarks(payload: &[u8], entry_bytes: usize) -> Option<Vec<String>> {
    let entries = payload.chunks(entry_bytes).map(|entry| {
        let mut fields = FieldReader(entry);
        let topic = TopicId::from_slice(&fields.take::<16>()?)?;
        let partition = fields.u32()?;
        let offset = fields.u64()?;
        let epoch = fields.u32()?;
        let matched_in = fields.u32().filter(|epoch| *epoch != u32::MAX);
        let matched =
            matched_in.map(|epoch| format!(", and matched the leader of epoch {epoch}")).unwrap_or_default();
        let watermark = match epoch {
            u32::MAX => "no high watermark".to_owned(),
            _ => format!("high watermark {offset}, in leader epoch {epoch}{matched}"),
        };
        let durable = fields.u64().zip(fields.u32()).filter(|(_, epoch)| *epoch != u32::MAX);
        let durable =
            durable.map(|(end, epoch)| format!("; it was durable below offset {end} in epoch {epoch}"));
        Some(format!("{topic}-{partition} has {watermark}{}", durable.unwrap_or_default()))
    });
    entries.collect()
}

fn last_appends(payload: &[u8]) -> Option<Vec<String>> {
    let entries = payload.chunks(40).map(|entry| {
        let mut fields = FieldReader(entry);
        let topic = TopicId::from_slice(&fields.take::<16>()?)?;
        let (partition, end, epoch, at_ms) = (fields.u32()?, fields.u64()?, fields.u32()?, fields.i64()?);
        Some(format!("{topic}-{partition} ends at offset {end} since {at_ms}, in leader epoch {epoch}"))
    });
    entries.collect()
}

fn state(payload: &[u8]) -> Option<Vec<String>> {
    let mut fields = FieldReader(payload);
    let start = fields.u64()?;
    let [phase] = fields.take()?;
    let phase = if phase == 0 { "normal" } else { "being emptied" };
    let mut lines = vec![format!("log start offset: {start}"), format!("phase: {phase}")];
    let _cuts: [u8; 52] = fields.take()?;
    // Version 1 does not have the partition.
    lines.extend(fields.take().and_then(|whose| partition(&whose)));
    Some(lines)
}

fn compaction(payload: &[u8]) -> Option<Vec<String>> {
    let mut fields = FieldReader(payload);
    let (generation, clean, synced, due) = (fields.u64()?, fields.u64()?, fields.u64()?, fields.i64()?);
    let (base, end) = (fields.u64()?, fields.u64()?);
    let due = if due == i64::MAX { "none is kept".to_owned() } else { format!("the first may go at {due}") };
    Some(vec![
        partition(&fields.take()?)?,
        format!("compacted below offset: {clean}"),
        format!("synced below offset: {synced}"),
        format!("tombstones: {due}"),
        format!("segments replaced {generation} times, last those from offset {base} to {end}"),
    ])
}

fn schedule(payload: &[u8]) -> Option<Vec<String>> {
    let mut fields = FieldReader(payload);
    let mut lines = vec![
        format!("seed of key hashes: {:016x}", fields.u64()?),
        format!(
            "scheduled records are indexed below offset {}, in leader epoch {}",
            fields.u64()?,
            fields.u32()?
        ),
    ];
    for (order, entry_bytes) in [("due time", 16), ("key", 32)] {
        for _ in 0..fields.u32()? {
            let id = fields.u64()?;
            let entries = fields.u64()?;
            let lowest = fields.u64()?;
            // Skips the run's floor, the entry at which scans start.
            fields.0 = fields.0.get(entry_bytes..)?;
            lines.push(format!("schedule-run-{id:016x}: {entries} entries by {order}, from offset {lowest}"));
        }
    }
    Some(lines)
}

#[cfg(test)]
mod tests {
    use vltava_storage::checkpoint::write_checkpoint;

    use super::*;

    #[test]
    fn payloads_are_explained() {
        let mut payload = vec![0xab; 16];
        payload.extend(7_u32.to_be_bytes());
        payload.extend([0; 17]);
        let lines = explain(*b"meta", &payload);
        assert_eq!(lines[1..], ["node id: 7", "cluster id: none yet"]);
        assert_eq!(explain(*b"clsh", &9_u64.to_be_bytes()), ["broker epoch: 9"]);
        let old = [0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 9];
        assert_eq!(explain(*b"EPOC", &old), ["leader epoch 2 begins at offset 9"]);
        let epoch = [old.as_slice(), &[0; 20]].concat();
        let whose = format!("partition: {}-0", TopicId::new(0));
        assert_eq!(explain(*b"EPOC", &epoch), [whose.as_str(), "leader epoch 2 begins at offset 9"]);
        let state = [9_u64.to_be_bytes().as_slice(), &[0; 53]].concat();
        assert_eq!(explain(*b"LOGS", &state), ["log start offset: 9", "phase: normal"]);
        assert_eq!(explain(*b"LOGS", &[&state[..], &[0; 20]].concat())[2..], [whose]);
        let numbers = [3, 90, 100, i64::MAX as u64, 0, 60].map(u64::to_be_bytes).concat();
        let lines = explain(*b"CMPT", &[&numbers[..], &[0; 20]].concat());
        assert_eq!(lines[1], "compacted below offset: 90");
        assert_eq!(lines[3], "tombstones: none is kept");
        assert_eq!(explain(*b"rwal", &[1, 0, 0, 0, 0, 0, 0, 0]), ["log id: 0000000000000001"]);
        assert_eq!(explain(*b"DMGD", b"torn"), ["the replica is damaged: torn"]);
        let frame =
            [&[1, 0, 0, 0, 2][..], &5_u64.to_be_bytes(), &7_u64.to_be_bytes(), &[0, 0, 0, 1, 99]].concat();
        assert_eq!(explain(*b"FRMS", &frame), ["leader epoch 2: append of offsets 5 to 7, 1 bytes"]);
        let point = [[0; 16].as_slice(), &[0, 0, 0, 1], &9_u64.to_be_bytes()].concat();
        assert!(explain(*b"rcvp", &point)[0].ends_with("0-1 is synced below offset 9"));
        let append =
            [[0; 16].as_slice(), &[0, 0, 0, 1], &9_u64.to_be_bytes(), &[0, 0, 0, 2], &7_u64.to_be_bytes()];
        assert!(
            explain(*b"lapp", &append.concat())[0]
                .ends_with("0-1 ends at offset 9 since 7, in leader epoch 2")
        );
        let lines = explain(*b"hwmk", &append[..4].concat());
        assert!(lines[0].ends_with("0-1 has high watermark 9, in leader epoch 2"));
        let lines =
            explain_version(*b"hwmk", 2, &[&append[..4].concat()[..], &[0, 0, 0, 3]].concat().repeat(2));
        assert!(
            lines[1].ends_with("has high watermark 9, in leader epoch 2, and matched the leader of epoch 3")
        );
        assert_eq!(explain(*b"????", &[1, 255]), ["01ff"]);
        assert_eq!(explain(*b"meta", &[1]), ["01"]);
    }

    #[test]
    fn a_file_is_read_and_a_damaged_one_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("clean-shutdown");
        let args = CheckpointArgs { file: super::super::FileArg { path: path.clone() } };
        write_checkpoint(&RealStorage, &path, CheckpointKind(*b"clsh"), 1, &5_u64.to_be_bytes()).unwrap();
        run(&args, Format::Table).unwrap();
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[17] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert!(run(&args, Format::Json).unwrap_err().to_string().contains("damaged"));
        std::fs::write(&path, b"text").unwrap();
        assert!(run(&args, Format::Json).unwrap_err().to_string().contains("not a checkpoint"));
    }
}
