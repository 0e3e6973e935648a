//! The trait of the replicated state machine, and its adapter for openraft.
//!
//! The state lives in memory. At start it is rebuilt from the newest snapshot and the log, so data and
//! applied position cannot diverge: both are in the snapshot file, or both are replayed. An error here is
//! fatal: a state machine that skipped an entry must never serve or lead again.

use std::io::{self, Cursor};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use openraft::{AnyError, EntryPayload, ErrorSubject, ErrorVerb, OptionalSend, Snapshot, StorageIOError};
use vltava_storage::is_full;

use crate::failure::FailureReporter;
use crate::snapshot_store::{SnapshotStore, StoredSnapshot};
use crate::space_wait::RETRY_INTERVAL;
use crate::types::{
    ApplyResult, Position, RaftEntry, RaftLogId, RaftMembership, RaftSnapshotMeta, RaftStorageError,
    TypeConfig,
};

/// A committed command could not be applied. The process must stop: its state is no longer what the log says.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ApplyError(pub String);

/// A snapshot could not be read by the state machine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The bytes are not a valid snapshot.
    #[error("{0}")]
    Damaged(String),
    /// Only a later release can read the snapshot; the text names it.
    #[error("{0}")]
    NeedsLaterRelease(String),
}

/// Encodes a frozen state, later and on another thread.
pub type EncodeSnapshot = Box<dyn FnOnce() -> Vec<u8> + Send>;

/// The state that the log's commands change. It must be deterministic: a function of the calls that it
/// received.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies the command of entry `log_index`; the result goes to the proposer, if that is on this node. A
    /// rejected command is not an error: report it in the result, and change nothing.
    fn apply(&mut self, log_index: u64, command: &[u8]) -> Result<Bytes, ApplyError>;

    /// Freezes the state. Called between two entries and must be cheap; the encoding happens elsewhere. Equal
    /// states must give equal bytes.
    fn snapshot(&self) -> EncodeSnapshot;

    /// The version of a snapshot that is taken now, 1 or 2: 2 when releases that know only 1 could not read
    /// it.
    fn snapshot_version(&self) -> u32 {
        1
    }

    /// Replaces the whole state by the snapshot's: what the snapshot lacks is gone. `log_index` is the last
    /// entry that it covers.
    fn restore(&mut self, log_index: u64, snapshot: &[u8]) -> Result<(), RestoreError>;

    /// Receives the voters and learners as of entry `log_index`. Called instead of `apply` for a membership
    /// entry, and after `restore`.
    fn membership(&mut self, log_index: u64, membership: &RaftMembership);

    /// Called instead of `apply` for a blank entry.
    fn blank(&mut self, log_index: u64) {
        let _ = log_index;
    }
}

/// openraft's view of a [`StateMachine`] and its snapshots.
#[derive(Debug)]
pub struct MachineStore<M> {
    machine: M,
    applied: Option<RaftLogId>,
    membership: RaftMembership,
    snapshots: Arc<SnapshotStore>,
    failure: FailureReporter,
}

impl<M: StateMachine> MachineStore<M> {
    /// Restores the newest snapshot; openraft replays the log after it.
    pub(crate) fn start(
        mut machine: M,
        snapshots: Arc<SnapshotStore>,
        newest: Option<StoredSnapshot>,
        failure: FailureReporter,
    ) -> Result<Self, RestoreError> {
        let mut applied = None;
        let mut membership = RaftMembership::default();
        if let Some(StoredSnapshot { meta, data }) = newest
            && let Some(last) = meta.last_log_id
        {
            machine.restore(last.index, &data)?;
            machine.membership(last.index, &meta.last_membership);
            applied = Some(last);
            membership = meta.last_membership;
        }
        Ok(Self { machine, applied, membership, snapshots, failure })
    }

    #[expect(clippy::result_large_err, reason = "openraft's traits want their error by value")]
    fn apply_one(&mut self, entry: RaftEntry) -> Result<ApplyResult, RaftStorageError> {
        let index = entry.log_id.index;
        // Also checks the first entry after a snapshot. The very first entry is not checked: tests may start
        // at any index.
        if self.applied.is_some_and(|applied| applied.index + 1 != index) {
            let applied = self.applied.map(Position::from);
            let error =
                io::Error::other(format!("entry {index} does not follow the applied one, {applied:?}"));
            return Err(self.fatal(ErrorSubject::Apply(entry.log_id), ErrorVerb::Write, &error));
        }
        let outcome = match entry.payload {
            EntryPayload::Normal(command) => self
                .machine
                .apply(index, &command.0)
                .map_err(|error| self.fatal(ErrorSubject::Apply(entry.log_id), ErrorVerb::Write, &error))?,
            EntryPayload::Membership(membership) => {
                self.membership = RaftMembership::new(Some(entry.log_id), membership);
                self.machine.membership(index, &self.membership);
                Bytes::new()
            }
            EntryPayload::Blank => {
                self.machine.blank(index);
                Bytes::new()
            }
        };
        self.applied = Some(entry.log_id);
        Ok(ApplyResult { index, outcome })
    }

    fn fatal<E: std::error::Error + 'static>(
        &self,
        subject: ErrorSubject<crate::VoterId>,
        verb: ErrorVerb,
        error: &E,
    ) -> RaftStorageError {
        fatal(&self.failure, subject, verb, error)
    }
}

impl<M: StateMachine> RaftStateMachine<TypeConfig> for MachineStore<M> {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, RaftMembership), RaftStorageError> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<ApplyResult>, RaftStorageError>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut applied = Vec::new();
        for entry in entries {
            applied.push(self.apply_one(entry)?);
        }
        Ok(applied)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            encode: Mutex::new(Some(self.machine.snapshot())),
            version: self.machine.snapshot_version(),
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            snapshots: self.snapshots.clone(),
            failure: self.failure.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, RaftStorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &RaftSnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), RaftStorageError> {
        vltava_model::mark_branch!(RaftSnapshotInstalled);
        let subject = || ErrorSubject::Snapshot(Some(meta.signature()));
        let Some(last) = meta.last_log_id.filter(|last| Some(*last) >= self.applied) else {
            let applied = self.applied.map(Position::from);
            let error =
                io::Error::other(format!("snapshot {meta} would take back what was applied, {applied:?}"));
            return Err(self.fatal(subject(), ErrorVerb::Write, &error));
        };
        let data = snapshot.into_inner();
        // Restore before saving: an unreadable snapshot must not be found at the next start.
        let restored = self.machine.restore(last.index, &data);
        restored.map_err(|error| self.fatal(subject(), ErrorVerb::Read, &error))?;
        self.machine.membership(last.index, &meta.last_membership);
        self.applied = Some(last);
        self.membership = meta.last_membership.clone();
        let version = self.machine.snapshot_version();
        save(self.snapshots.clone(), meta.clone(), version, data, &self.failure).await?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, RaftStorageError> {
        let snapshots = self.snapshots.clone();
        let found = blocking(move || snapshots.newest()).await;
        let found =
            found.map_err(|error| self.fatal(ErrorSubject::Snapshot(None), ErrorVerb::Read, &error))?;
        Ok(found
            .map(|StoredSnapshot { meta, data }| Snapshot { meta, snapshot: Box::new(Cursor::new(data)) }))
    }
}

/// Builds a snapshot of the state as it was when openraft requested it.
pub struct SnapshotBuilder {
    /// Behind a lock only because openraft asks for `Sync`, which a boxed closure is not.
    encode: Mutex<Option<EncodeSnapshot>>,
    version: u32,
    last_log_id: Option<RaftLogId>,
    last_membership: RaftMembership,
    snapshots: Arc<SnapshotStore>,
    failure: FailureReporter,
}

impl std::fmt::Debug for SnapshotBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotBuilder").field("last_log_id", &self.last_log_id).finish_non_exhaustive()
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, RaftStorageError> {
        let slot = self.encode.get_mut().unwrap_or_else(|poisoned| poisoned.into_inner());
        let Some(encode) = slot.take() else {
            let error = io::Error::other("one builder builds one snapshot");
            return Err(fatal(&self.failure, ErrorSubject::Snapshot(None), ErrorVerb::Write, &error));
        };
        let encoded = blocking(move || Ok(encode())).await;
        let data = encoded
            .map_err(|error| fatal(&self.failure, ErrorSubject::Snapshot(None), ErrorVerb::Write, &error))?;
        // Equal states give equal ids, on every node.
        let position =
            self.last_log_id.map_or_else(|| "empty".into(), |id| format!("{}-{}", id.leader_id, id.index));
        let meta = RaftSnapshotMeta {
            last_log_id: self.last_log_id,
            last_membership: self.last_membership.clone(),
            snapshot_id: format!("{position}-{:08x}", crc32c::crc32c(&data)),
        };
        let data = save(self.snapshots.clone(), meta.clone(), self.version, data, &self.failure).await?;
        Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(data)) })
    }
}

/// Makes a snapshot durable outside the runtime's workers, and returns its data. Waits for space on a full
/// disk.
#[expect(clippy::result_large_err, reason = "openraft's errors are large")]
async fn save(
    snapshots: Arc<SnapshotStore>,
    meta: RaftSnapshotMeta,
    version: u32,
    data: Vec<u8>,
    failure: &FailureReporter,
) -> Result<Vec<u8>, RaftStorageError> {
    let signature = meta.signature();
    let mut data = data;
    let mut waiting = None;
    loop {
        let store = snapshots.clone();
        let meta = meta.clone();
        let saved = blocking(move || {
            let saved = store.save(&meta, version, &data);
            Ok((saved, data))
        });
        let (saved, returned) = match saved.await {
            Ok((saved, returned)) => (saved, returned),
            Err(error) => (Err(error), Vec::new()),
        };
        match saved {
            Ok(()) => return Ok(returned),
            Err(error) if is_full(&error) && !failure.space_waits().is_given_up() => {
                data = returned;
                waiting.get_or_insert_with(|| {
                    tracing::warn!(%error, "not enough disk space for a metadata snapshot: waiting for free space");
                    failure.space_waits().register_waiting_snapshot()
                });
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) => {
                let subject = ErrorSubject::Snapshot(Some(signature));
                return Err(fatal(failure, subject, ErrorVerb::Write, &error));
            }
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    vltava_threads::offload(work).await.unwrap_or_else(|panic| Err(io::Error::other(panic)))
}

fn fatal<E: std::error::Error + 'static>(
    failure: &FailureReporter,
    subject: ErrorSubject<crate::VoterId>,
    verb: ErrorVerb,
    error: &E,
) -> RaftStorageError {
    failure.report(&format!("Raft state machine, {verb:?} {subject:?}: {error}"));
    StorageIOError::new(subject, verb, AnyError::new(error)).into()
}

#[cfg(test)]
mod tests;
