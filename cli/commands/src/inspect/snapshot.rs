//! `vltava inspect snapshot`: the producer state of a partition.

use clap::Args;
use serde::Serialize;
use vltava_commitlog::log::{ProducedBatch, ProducerState};
use vltava_model::{Offset, ProducerId};

use super::{read, segment_path};
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format, Rows, or_dash};

/// The producers in a partition's .snapshot file
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava inspect snapshot 00000000000000001000.snapshot
  vltava inspect snapshot 00000000000000001000.snapshot --output json

The file must be in its partition's directory. If it is corrupted, the only effect is a slower startup.")]
pub struct SnapshotArgs {
    #[command(flatten)]
    file: super::FileArg,
}

#[derive(Serialize)]
struct SnapshotView {
    file: String,
    offset: u64,
    producers: Vec<Producer>,
}

#[derive(Serialize)]
struct Producer {
    producer_id: u64,
    epoch: u16,
    last_append_ms: i64,
    /// The first offset of its open transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    open_from: Option<u64>,
    batches: Vec<Batch>,
}

#[derive(Serialize)]
struct Batch {
    base_sequence: u32,
    last_sequence: u32,
    base_offset: u64,
    last_offset: u64,
}

pub fn run(args: &SnapshotArgs, format: Format) -> CliResult {
    let path = &args.file.path;
    let bytes = read(path)?;
    if bytes.starts_with(b"VLSNAP") {
        let path = path.display();
        return Err(CliError::usage(format!(
            "{path} is a snapshot of the metadata: `vltava inspect image` with the controller's \
             `metadata.log.dir` shows it, and `inspect raft` whether it is intact"
        )));
    }
    let place = segment_path::segment_or_error(path)?;
    let producers = place.producers(&bytes).ok_or_else(|| {
        let path = path.display();
        CliError::failed(format!(
            "{path} is corrupted: its content is invalid, or belongs to another partition or offset"
        ))
    })?;
    let view = SnapshotView {
        file: path.display().to_string(),
        offset: place.base.get(),
        producers: producers.iter().map(|(id, state)| producer(id, state)).collect(),
    };
    output::print(format, &view, table)
}

fn producer(id: ProducerId, state: &ProducerState) -> Producer {
    let batch = |batch: &ProducedBatch| Batch {
        base_sequence: batch.base_sequence.get(),
        last_sequence: batch.last_sequence.get(),
        base_offset: batch.base_offset.get(),
        last_offset: batch.last_offset.get(),
    };
    Producer {
        producer_id: id.get(),
        epoch: state.epoch.get(),
        last_append_ms: state.last_append_ms,
        open_from: state.open_from.map(Offset::get),
        batches: state.batches.iter().map(batch).collect(),
    }
}

fn table(view: &SnapshotView) -> String {
    let mut text =
        format!("Snapshot {}  Offset: {}  Producers: {}\n", view.file, view.offset, view.producers.len());
    let mut rows = Rows::new(&[
        "producer",
        "epoch",
        "last append",
        "batches",
        "last sequence",
        "last offset",
        "transaction from",
    ]);
    for producer in &view.producers {
        let last = producer.batches.last();
        rows.add([
            producer.producer_id.to_string(),
            producer.epoch.to_string(),
            producer.last_append_ms.to_string(),
            producer.batches.len().to_string(),
            or_dash(last.map(|batch| batch.last_sequence)),
            or_dash(last.map(|batch| batch.last_offset)),
            or_dash(producer.open_from),
        ]);
    }
    text.push_str(&rows.render());
    text
}
