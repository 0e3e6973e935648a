//! The state of a log that its segments can't show, as a checkpoint named `log-state`: the log start, and
//! whether the log was being emptied.
//!
//! A log that never moved its start has no such file. So an empty second file marks the logs that have one: without it, a
//! lost state file would bring deleted records back.
//!
//! Payload, big-endian: log start (8), phase (1), the
//! recent truncations; since version 2 also topic id (16) and partition (4).

use std::io;
use std::path::PathBuf;

use vltava_model::Offset;

use super::damage::{Damage, INVALID_CONTENT};
use super::location::{IDENTITY_BYTES, LogLocation};
use super::recovery::RecoveryError;
use super::truncation_history::{HISTORY_BYTES, TruncationHistory};
use vltava_storage::checkpoint::{CheckpointKind, write_checkpoint};

const NAME: &str = "log-state";
pub(super) const MARK: &str = "has-log-state";
const KIND: CheckpointKind = CheckpointKind(*b"LOGS");
const VERSION: u16 = 2;
/// Has no identity. Still read, because logs of earlier releases have it.
const VERSION_WITHOUT_IDENTITY: u16 = 1;

/// Whether the segments on disk belong to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Phase {
    #[default]
    Normal,
    /// The log is being emptied: all segments are to be removed, and the log restarts at its start.
    Emptying,
}

/// The content of the file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct LogState {
    pub log_start: Offset,
    /// Recent truncations, noted here when the segment that notes them may be removed.
    pub truncations: TruncationHistory,
    pub phase: Phase,
}

/// Whether the state file exists, and the mark that says so.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StateMark {
    NotNeeded,
    Missing,
    Present,
}

pub(super) fn find_mark(location: &LogLocation, has_mark: bool) -> io::Result<StateMark> {
    if has_mark {
        return Ok(StateMark::Present);
    }
    Ok(if location.storage.exists(&path(location))? { StateMark::Missing } else { StateMark::NotNeeded })
}

/// The state file must be durable, so that no crash leaves the mark alone.
pub(super) fn write_mark(location: &LogLocation) -> io::Result<()> {
    location.storage.create(&location.dir.join(MARK))?.sync_data()?;
    location.storage.sync_dir(&location.dir)
}

pub(super) fn missing(location: &LogLocation) -> Damage {
    Damage::of_file(path(location), "the file is missing, so the log's start is unknown")
}

fn path(location: &LogLocation) -> PathBuf {
    location.dir.join(NAME)
}

/// Replaces the file, durably.
pub(crate) fn write(location: &LogLocation, state: &LogState) -> io::Result<()> {
    let mut payload = Vec::with_capacity(9 + HISTORY_BYTES + IDENTITY_BYTES);
    payload.extend_from_slice(&state.log_start.get().to_be_bytes());
    payload.push(match state.phase {
        Phase::Normal => 0,
        Phase::Emptying => 1,
    });
    payload.extend_from_slice(&state.truncations.encode());
    payload.extend_from_slice(&location.identity());
    location.sync_name()?;
    write_checkpoint(&*location.storage, &path(location), KIND, VERSION, &payload)
}

/// Reads the file; a log without one begins at 0.
pub(crate) fn read(location: &LogLocation) -> Result<Option<LogState>, RecoveryError> {
    let Some(checkpoint) = location.checkpoint(NAME, KIND, VERSION)? else { return Ok(None) };
    let damaged = |reason| Damage::of_file(path(location), reason);
    let content = match checkpoint.version {
        VERSION_WITHOUT_IDENTITY => &checkpoint.payload[..],
        VERSION => location.strip_identity(&checkpoint.payload).map_err(damaged)?,
        _ => return Err(damaged("its version is not known").into()),
    };
    decode(content).map(Some).ok_or_else(|| damaged(INVALID_CONTENT).into())
}

fn decode(payload: &[u8]) -> Option<LogState> {
    let (log_start, rest) = payload.split_first_chunk::<8>()?;
    let log_start = Offset::new(u64::from_be_bytes(*log_start));
    let phase = match rest.first()? {
        0 => Phase::Normal,
        1 => Phase::Emptying,
        _ => return None,
    };
    let truncations = TruncationHistory::decode(rest[1..].try_into().ok()?)?;
    (log_start <= Offset::MAX).then_some(LogState { log_start, truncations, phase })
}
