//! Reasons why a Raft directory does not open, with the operator's remedy.

use std::io;
use std::path::{Path, PathBuf};

use crate::engine::LogEngine;

/// Why a Raft directory does not open. None of them changes anything on disk.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process, or another store in this one, has locked the directory.
    #[error("{} is in use by another process: stop that one, or give this node its own metadata.log.dir", directory.display())]
    InUse { directory: PathBuf },
    /// A file operation failed.
    #[error("could not {action} {}: {source}", path.display())]
    Io {
        /// Completes "could not …".
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The directory's log uses another engine than the configured one. Creating a new log would lose the
    /// vote and acknowledged entries.
    #[error(
        "the Raft log in {dir} uses the engine {holds}, not {wanted}: set `metadata.log.engine = \
         \"{holds}\"`, or leave that out. To move this controller to {wanted}, replace it: run `vltava \
         quorum remove` for this node on another controller, delete {dir}, start this node, then run \
         `vltava quorum add`.",
        dir = directory.display()
    )]
    OtherEngine { directory: PathBuf, holds: LogEngine, wanted: LogEngine },
    /// The checksum is valid, but this release does not know the version or record kind.
    #[error(
        "{} was written by a newer release of Vltava: its {what} is {number}, which this one does not know. Start that \
         release, or a later one",
        path.display()
    )]
    NewerFormat {
        path: PathBuf,
        /// The name of the field with the unknown value `number`.
        what: &'static str,
        number: u32,
    },
    /// The state machine's snapshot has content that this release can't read.
    #[error("the metadata in {} was written by a newer release of Vltava: {what}", directory.display())]
    NeedsLaterRelease {
        directory: PathBuf,
        /// The content, and the release that can read it.
        what: String,
    },
    /// Acknowledged data is missing or corrupt. Starting without it would break Raft's guarantees to the
    /// other voters, so this voter must be repaired or replaced.
    #[error(
        "the Raft log in {dir} is corrupted: {what}. This controller must not vote again under its old \
         identity. With a quorum of other controllers alive: run `vltava quorum remove` for this node on \
         one of them, delete {dir}, start this node, then run `vltava quorum add`. Without one: restore \
         {dir} from a backup.",
        dir = directory.display()
    )]
    Damaged {
        directory: PathBuf,
        what: String,
        /// Whether a witness still has the vote and the end of the log, which [`crate::SledRepair`] needs.
        is_repairable: bool,
    },
}

impl OpenError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source }
    }

    pub(crate) fn damaged(directory: &Path, what: impl Into<String>) -> Self {
        Self::Damaged { directory: directory.to_owned(), what: what.into(), is_repairable: false }
    }

    /// For sled's own files. The caller has read the witness.
    pub(crate) fn repairable(directory: &Path, what: impl Into<String>) -> Self {
        Self::Damaged { directory: directory.to_owned(), what: what.into(), is_repairable: true }
    }
}
