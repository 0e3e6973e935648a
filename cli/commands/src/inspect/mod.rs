//! `vltava inspect`: explains files on the disk of a stopped node. Never writes.

mod aborted;
mod checkpoint;
mod image;
mod image_healing;
mod image_mirrors;
mod image_tiers;
mod index;
mod journal;
mod raft;
mod schedule;
mod segment;
mod segment_path;
mod snapshot;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use vltava_model::fields::FieldReader;

use crate::exit::{CliError, CliResult, Failure};
use crate::output::Format;

/// Explain what lies on the disk of a stopped node
#[derive(Args, Debug)]
#[command(arg = crate::global_flags::hide_server_flag())]
#[command(
    long_about = "\
Prints and verifies the files of a stopped node without modifying them. If a file is corrupted, the \
command prints the readable part and exits with code 1.",
    after_help = "\
Examples:
  vltava inspect segment data/9f…-0/00000000000000000000.log
  vltava inspect journal data
  vltava inspect raft vltava-data/node1/__metadata
  vltava inspect image vltava-data/node1/__metadata --output json"
)]
pub struct InspectArgs {
    #[command(subcommand)]
    command: InspectCommand,
}

#[derive(Subcommand, Debug)]
enum InspectCommand {
    /// Show the batches of a segment (.log) and verify them against its .check file
    Segment(segment::SegmentArgs),
    /// Show the entries of a segment's .index, .timeindex or .check file
    Index(index::IndexArgs),
    /// Show the contents of a log directory's journal
    Journal(journal::JournalArgs),
    /// Show a checkpoint, such as vltava.meta, clean-shutdown, leader-epoch-checkpoint or log-state
    Checkpoint(checkpoint::CheckpointArgs),
    /// Show the producer state in a partition's .snapshot file
    Snapshot(snapshot::SnapshotArgs),
    /// Show a partition's aborted-transactions file
    Aborted(aborted::AbortedArgs),
    /// Show the entries of a partition's schedule-run file
    Schedule(schedule::ScheduleArgs),
    /// Show and verify a controller's Raft log, vote and snapshots
    Raft(raft::RaftArgs),
    /// Show the cluster metadata stored on a controller's disk
    Image(raft::ImageArgs),
}

pub fn run(args: InspectArgs, format: Format) -> CliResult {
    match args.command {
        InspectCommand::Segment(args) => segment::run(&args, format),
        InspectCommand::Index(args) => index::run(&args, format),
        InspectCommand::Journal(args) => journal::run(&args, format),
        InspectCommand::Checkpoint(args) => checkpoint::run(&args, format),
        InspectCommand::Snapshot(args) => snapshot::run(&args, format),
        InspectCommand::Aborted(args) => aborted::run(&args, format),
        InspectCommand::Schedule(args) => schedule::run(&args, format),
        InspectCommand::Raft(args) => raft::run(&args, format),
        InspectCommand::Image(args) => raft::image(&args, format),
    }
}

/// Reads a whole file. Only for kinds of files whose size is limited.
fn read(path: &Path) -> CliResult<Vec<u8>> {
    const MAX_BYTES: u64 = 512 << 20;
    let failed = |error| unreadable(path, &error);
    match std::fs::metadata(path).map_err(failed)? {
        meta if meta.len() > MAX_BYTES => {
            Err(CliError::failed(format!("{} is too large to be a file of this kind", path.display())))
        }
        _ => std::fs::read(path).map_err(failed),
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> CliError {
    let failure = match error.kind() {
        std::io::ErrorKind::NotFound => Failure::NotFound,
        _ => Failure::Failed,
    };
    CliError::new(failure, format!("{}: {error}", path.display()))
}

/// A damaged file is an error, though its readable part was printed.
fn fail_if_damaged(path: &Path, damage: Option<&str>) -> CliResult {
    damage
        .map_or(Ok(()), |damage| Err(CliError::failed(format!("{} is corrupted: {damage}", path.display()))))
}

#[derive(Args, Debug)]
struct FileArg {
    /// File to inspect
    #[arg(value_name = "FILE")]
    path: PathBuf,
}
