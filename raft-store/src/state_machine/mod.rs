//! The trait of the replicated state machine, and its adapter for openraft.
//!
//! The state lives in memory. At start it is rebuilt from the newest snapshot and the log, so data and
//! applied position cannot diverge: both are in the snapshot file, or both are replayed. An error here is
//! fatal: a state machine that skipped an entry must never serve or lead again.

use std::fmt::Display;
use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use vltava_storage::is_full;

use crate::failure::FailureReporter;
use crate::snapshot_store::{SnapshotStore, StoredSnapshot};
use crate::space_wait::RETRY_INTERVAL;
use crate::types::{
    ApplyResult, Position, RaftEntry, RaftLogId, RaftMembership, RaftSnapshot, RaftSnapshotMeta, TypeConfig,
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

    fn apply_one(&mut self, entry: RaftEntry) -> io::Result<ApplyResult> {
        let index = entry.log_id.index;
        // Also checks the first entry after a snapshot. The very first entry is not checked: tests may start
        // at any index.
        if self.applied.is_some_and(|applied| applied.index + 1 != index) {
            let applied = self.applied.map(Position::from);
            return Err(fatal(
                &self.failure,
                "applying",
                format!("entry {index} does not follow the applied one, {applied:?}"),
            ));
        }
        let outcome = match entry.payload {
            EntryPayload::Normal(command) => self
                .machine
                .apply(index, &command.0)
                .map_err(|error| fatal(&self.failure, format_args!("applying entry {index}"), error))?,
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
}

impl<M: StateMachine> RaftStateMachine<TypeConfig> for MachineStore<M> {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, RaftMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let result = self.apply_one(entry)?;
            if let Some(responder) = responder {
                responder.send(result);
            }
        }
        Ok(())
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

    async fn install_snapshot(&mut self, meta: &RaftSnapshotMeta, data: Vec<u8>) -> io::Result<()> {
        vltava_model::mark_branch!(RaftSnapshotInstalled);
        let Some(last) = meta.last_log_id.filter(|last| Some(*last) >= self.applied) else {
            let applied = self.applied.map(Position::from);
            let error = format!("{meta} would take back what was applied, {applied:?}");
            return Err(fatal(&self.failure, "installing a snapshot", error));
        };
        // Restore before saving: an unreadable snapshot must not be found at the next start.
        let restored = self.machine.restore(last.index, &data);
        restored.map_err(|error| fatal(&self.failure, "installing a snapshot", error))?;
        self.machine.membership(last.index, &meta.last_membership);
        self.applied = Some(last);
        self.membership = meta.last_membership.clone();
        let version = self.machine.snapshot_version();
        save(self.snapshots.clone(), meta.clone(), version, data, &self.failure).await?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let snapshots = self.snapshots.clone();
        let found = blocking(move || snapshots.newest()).await;
        let found = found.map_err(|error| fatal(&self.failure, "reading a snapshot", error))?;
        Ok(found.map(|StoredSnapshot { meta, data }| RaftSnapshot { meta, snapshot: data }))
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
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let slot = self.encode.get_mut().unwrap_or_else(|poisoned| poisoned.into_inner());
        let encode = slot
            .take()
            .ok_or_else(|| fatal(&self.failure, "building a snapshot", "one builder builds one snapshot"))?;
        let encoded = blocking(move || Ok(encode())).await;
        let data = encoded.map_err(|error| fatal(&self.failure, "building a snapshot", error))?;
        let meta =
            RaftSnapshotMeta { last_log_id: self.last_log_id, last_membership: self.last_membership.clone() };
        let data = save(self.snapshots.clone(), meta.clone(), self.version, data, &self.failure).await?;
        Ok(RaftSnapshot { meta, snapshot: data })
    }
}

/// Makes a snapshot durable outside the runtime's workers, and returns its data. Waits for space on a full
/// disk.
async fn save(
    snapshots: Arc<SnapshotStore>,
    meta: RaftSnapshotMeta,
    version: u32,
    data: Vec<u8>,
    failure: &FailureReporter,
) -> io::Result<Vec<u8>> {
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
            Err(error) => return Err(fatal(failure, "writing a snapshot", error)),
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    vltava_threads::offload(work).await.unwrap_or_else(|panic| Err(io::Error::other(panic)))
}

fn fatal(failure: &FailureReporter, action: impl Display, error: impl Display) -> io::Error {
    let why = format!("Raft state machine, {action}: {error}");
    failure.report(&why);
    io::Error::other(why)
}

#[cfg(test)]
mod tests;
