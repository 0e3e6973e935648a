//! The files in a log's directory, classified by name.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use vltava_model::Offset;

use crate::log::check::{self, CheckSeed};
use crate::log::compaction::{self, CompactionProgress};
use crate::log::location::{FileKind, LogLocation, parse_staged};
use crate::log::segment::{Segment, remove_files};
use crate::log::state_file;
use crate::log::truncation_history::TruncationHistory;

/// An operator creates this file to give up the records of lost segments at the start of a log.
pub(super) const ACCEPT_LOST_START: &str = "accept-lost-start";

/// The content of a log's directory.
pub(crate) struct Inventory {
    /// The bases of all segments, ascending.
    pub bases: Vec<Offset>,
    /// The offsets of all producer snapshots, ascending.
    pub snapshots: Vec<Offset>,
    /// `.check` and index files.
    others: BTreeSet<(Offset, &'static str)>,
    /// Whether the log was ever compacted.
    pub is_compacted: bool,
    pub is_lost_start_accepted: bool,
    /// Whether the log is known to have had a state file.
    pub has_state_mark: bool,
    /// Temporary files of a compaction.
    staged: Vec<String>,
}

impl Inventory {
    pub(crate) fn of(location: &LogLocation) -> io::Result<Self> {
        let mut bases = Vec::new();
        let mut snapshots = Vec::new();
        let mut others = BTreeSet::new();
        let mut is_compacted = false;
        let mut is_lost_start_accepted = false;
        let mut has_state_mark = false;
        let mut staged = Vec::new();
        for name in location.storage.list(&location.dir)? {
            match FileKind::parse(&name) {
                Some((base, FileKind::Log)) => bases.push(base),
                Some((offset, FileKind::Snapshot)) => snapshots.push(offset),
                Some((base, kind)) => {
                    others.insert((base, kind.suffix()));
                }
                None if parse_staged(&name).is_some() => staged.push(name),
                None if name == ACCEPT_LOST_START => is_lost_start_accepted = true,
                None if name == state_file::MARK => has_state_mark = true,
                None => is_compacted |= name == compaction::NAME,
            }
        }
        bases.sort_unstable();
        snapshots.sort_unstable();
        Ok(Self { bases, snapshots, others, is_compacted, is_lost_start_accepted, has_state_mark, staged })
    }

    /// Finishes the replacement of segments that `progress` names, if a crash has interrupted it, and removes
    /// all other temporary files.
    pub(crate) fn finish_replacing(
        &mut self,
        location: &LogLocation,
        progress: &CompactionProgress,
    ) -> io::Result<()> {
        let is_due = |name: &str| {
            let (name, generation) = parse_staged(name)?;
            let (base, _) = FileKind::parse(name)?;
            (progress.generation == generation && progress.replaced.is_some_and(|(from, _)| from == base))
                .then(|| location.dir.join(name))
        };
        for name in &self.staged {
            match is_due(name) {
                Some(path) => {
                    location.with_reserve(|| location.storage.rename(&location.dir.join(name), &path))?
                }
                None => match location.storage.remove(&location.dir.join(name)) {
                    // A compaction of a log that was here before may end only now, and removes its own files.
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                },
            }
        }
        let is_replaced =
            |offset: &Offset| progress.replaced.is_some_and(|(from, to)| from < *offset && *offset < to);
        let replaced: Vec<Offset> = self.bases.iter().copied().filter(is_replaced).collect();
        for base in &replaced {
            remove_files(location, *base)?;
        }
        if !self.staged.is_empty() || !replaced.is_empty() {
            location.storage.sync_dir(&location.dir)?;
            *self = Self::of(location)?;
        }
        Ok(())
    }

    /// Removes all segments and snapshots, the last ones first.
    pub(crate) fn remove_all(&mut self, location: &LogLocation) -> io::Result<()> {
        for base in self.bases.drain(..).rev() {
            super::remove_segment(location, base)?;
        }
        for offset in self.snapshots.drain(..) {
            location.storage.remove(&location.path(offset, FileKind::Snapshot))?;
        }
        Ok(())
    }

    /// Removes the segments that lie wholly below the log start, whose deletion was interrupted.
    pub(crate) fn remove_below(&mut self, location: &LogLocation, log_start: Offset) -> io::Result<()> {
        let keep_from = self.bases.partition_point(|base| *base <= log_start).saturating_sub(1);
        for base in self.bases.drain(..keep_from) {
            remove_files(location, base)?;
        }
        Ok(())
    }

    /// The recent truncations, according to the `.check` file of the last segment. If that was never written
    /// completely, the one before has them too. `.check` files after the last segment may be what is left of
    /// it, or of a segment that was removed by a truncation: what they note is also true.
    pub(crate) fn last_truncations(&self, location: &LogLocation) -> io::Result<TruncationHistory> {
        let last = self.bases.last().copied();
        let mut known = TruncationHistory::default();
        let check_files = self.others.iter().filter(|(_, suffix)| *suffix == FileKind::Check.suffix());
        for base in check_files.map(|(base, _)| *base).filter(|base| Some(*base) > last) {
            known = known.merge(&read_truncations(location, base)?.unwrap_or_default());
        }
        for base in self.bases.iter().rev().filter(|base| self.has(**base, FileKind::Check)) {
            if let Some(truncations) = read_truncations(location, *base)? {
                return Ok(known.merge(&truncations));
            }
        }
        Ok(known)
    }

    fn has(&self, base: Offset, kind: FileKind) -> bool {
        self.others.contains(&(base, kind.suffix()))
    }

    /// Removes what is left over from `scanned_from` on: files without a segment, indexes of the active
    /// segment, and snapshots, whose records may be gone. A file without a segment before that offset is part
    /// of some damage, and stays.
    pub(crate) fn remove_left_over(
        &mut self,
        location: &LogLocation,
        segments: &[Arc<Segment>],
        scanned_from: Offset,
        log_start: Offset,
    ) -> io::Result<()> {
        let active = segments.last().map(|segment| segment.base());
        for (base, suffix) in &self.others {
            let is_known = segments.binary_search_by_key(base, |segment| segment.base()).is_ok();
            let is_index = *suffix != FileKind::Check.suffix();
            if (!is_known && *base >= scanned_from) || (is_index && Some(*base) == active) {
                match location.storage.remove(&location.dir.join(format!("{:020}{suffix}", base.get()))) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
            }
        }
        // That at the log start can't be made again.
        for offset in self.snapshots.extract_if(.., |offset| *offset > scanned_from && *offset != log_start) {
            location.storage.remove(&location.path(offset, FileKind::Snapshot))?;
        }
        Ok(())
    }
}

/// The truncations that a segment's `.check` file notes, if the note is intact.
fn read_truncations(location: &LogLocation, base: Offset) -> io::Result<Option<TruncationHistory>> {
    let file = location.storage.open(&location.path(base, FileKind::Check))?;
    let mut bytes = [0u8; check::NOTE_BYTES];
    let read = file.read_at(check::HEADER_BYTES as u64, &mut bytes)?;
    Ok(check::decode_truncations(CheckSeed::new(location.partition, base), &bytes[..read]))
}
