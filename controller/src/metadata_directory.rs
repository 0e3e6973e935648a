//! Opens the metadata directory: its Raft store and its identity, which must not contradict each other.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use rand::RngExt;
use vltava_model::locking::MutexExt;
use vltava_model::{DirectoryId, NodeId};
use vltava_proto::v1::FetchSnapshotRequest;
use vltava_raft_store::{LogEngine, OpenError, OpenedStore, SledRepair, StoreOptions};
use vltava_storage::Storage;

use crate::feed::Feed;
use crate::identity::{self, Identity, IdentityError};
use crate::options::FatalHook;
use crate::raft::log_repair::{LeaderSnapshot, SnapshotSources};
use crate::state_machine::{MetadataStateMachine, PublishedMetadata};

/// Why a controller does not start. A failed start leaves nothing behind that hinders the next one.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Store(#[from] OpenError),
    #[error(
        "no active controller could repair the Raft log ({refusals}). The next start retries. Otherwise, {damage}"
    )]
    RepairFailed { damage: Box<OpenError>, refusals: String },
    /// The metadata directory belongs to another node, or its identity is unreadable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The Raft log and the identity contradict each other.
    #[error(
        "{} is corrupted: {what}. This controller must not vote again under its old identity. With a \
         quorum of other controllers alive: run `vltava quorum remove` for this node on one of them, \
         delete the directory, start this node, then run `vltava quorum add`",
        directory.display()
    )]
    Damaged {
        /// `metadata.log.dir`.
        directory: PathBuf,
        what: &'static str,
    },
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed.
        what: String,
        source: io::Error,
    },
    /// The settings contradict each other.
    #[error("invalid controller configuration: {0}")]
    Settings(String),
    #[error("Raft did not start: {0}")]
    Raft(String),
}

pub(crate) struct MetadataDirectory {
    pub opened: OpenedStore<MetadataStateMachine>,
    pub identity: Identity,
    pub published: PublishedMetadata,
    pub feed: Arc<Feed>,
}

#[derive(Clone)]
pub(crate) struct DirectoryOptions {
    pub storage: Arc<dyn Storage>,
    pub directory: PathBuf,
    pub engine: Option<LogEngine>,
    pub node: NodeId,
}

/// Like [`open`], but first replaces a sled store that is behind its witness with the active controller's snapshot.
pub(crate) async fn open_or_repair(
    options: DirectoryOptions,
    feed_bytes: usize,
    sources: &SnapshotSources,
) -> Result<MetadataDirectory, StartError> {
    let damage = match open(options.clone(), feed_bytes).await {
        Err(StartError::Store(damage)) if !sources.addresses.is_empty() => damage,
        result => return result,
    };
    let OpenError::Damaged { what, is_repairable: true, .. } = &damage else { return Err(damage.into()) };
    let DirectoryOptions { storage, directory, node, .. } = options.clone();
    let beginning = vltava_threads::offload(move || {
        // sled has no log id.
        let repair = SledRepair::begin(StoreOptions::new(storage.clone(), &directory, 0))?;
        Ok::<_, StartError>((repair, Identity::read(storage, &directory, node)?))
    });
    let (repair, Some(identity)) = vltava_threads::joined(beginning).await? else {
        return Err(damage.into());
    };
    tracing::warn!(
        what,
        "the sled store is behind its witness: waiting for a snapshot from the active controller"
    );
    let last = repair.last_acknowledged();
    let request = FetchSnapshotRequest {
        node_id: node.get(),
        directory_id: identity.directory.to_wire(),
        last_term: last.map_or(0, |last| last.term),
        last_index: last.map_or(0, |last| last.index),
    };
    let fetched = sources.fetch(&request).await;
    let LeaderSnapshot { snapshot, vote } =
        fetched.map_err(|refusals| StartError::RepairFailed { damage: Box::new(damage), refusals })?;
    let machine = MetadataStateMachine::new(PublishedMetadata::default(), Arc::new(Feed::new(feed_bytes)));
    vltava_threads::joined(vltava_threads::offload(move || repair.finish(&snapshot, vote, machine))).await?;
    tracing::info!("the sled store was repaired from the active controller's snapshot");
    open(options, feed_bytes).await
}

/// Opens the Raft store, and reads or creates the directory's identity.
pub(crate) async fn open(
    directory_options: DirectoryOptions,
    feed_bytes: usize,
) -> Result<MetadataDirectory, StartError> {
    let DirectoryOptions { storage, directory, engine, node } = directory_options;
    let published = PublishedMetadata::default();
    let feed = Arc::new(Feed::new(feed_bytes));
    let machine = MetadataStateMachine::new(published.clone(), feed.clone());
    let disk = storage.clone();
    let path = directory.clone();
    let log_id = rand::rng().random();
    let opening = vltava_threads::offload(move || {
        vltava_raft_store::finish_setting_aside(&*disk, &path, identity::FILE).map_err(|source| {
            StartError::Io {
                what: format!("cannot set the former state of {} aside", path.display()),
                source,
            }
        })?;
        // The store creates the directory and syncs its name, so that a power failure can't take both away.
        // It also takes the lock first: two processes must not both choose an identity.
        let options = StoreOptions { engine, ..StoreOptions::new(disk.clone(), &path, log_id) };
        let opened = vltava_raft_store::open(&options, machine)?;
        let identity = Identity::read(disk, &path, node)?;
        Ok::<_, StartError>((opened, identity))
    });
    let (mut opened, identity) = opening.await.map_err(|error| StartError::Raft(error.to_string()))??;
    let empty = is_empty(&mut opened).await.map_err(StartError::Raft)?;
    let damaged = |what| StartError::Damaged { directory: directory.clone(), what };
    let identity = match identity {
        Some(identity) if identity.is_used && empty => {
            return Err(damaged("it took part in the quorum, but its Raft log is gone"));
        }
        Some(identity) => identity,
        None if !empty => return Err(damaged("it has a Raft log, but its identity file is gone")),
        None => {
            let id = DirectoryId::new(rand::rng().random());
            Identity::create(storage, &directory, node, id)?
        }
    };
    if empty {
        // The directory is marked as used before the first real vote or entry is written. A crash between the
        // two must not look like a lost log, so a directory that may be marked never has an empty log. The
        // default vote means no vote.
        opened
            .log
            .save_vote(&vltava_raft_store::VoteRecord::default().into())
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?;
    }
    Ok(MetadataDirectory { opened, identity, published, feed })
}

async fn is_empty(opened: &mut OpenedStore<MetadataStateMachine>) -> Result<bool, String> {
    let state = opened.log.get_log_state().await.map_err(|error| error.to_string())?;
    let vote = opened.log.read_vote().await.map_err(|error| error.to_string())?;
    Ok(state.last_log_id.is_none() && vote.is_none())
}

/// The callback that runs before the first write to a new Raft log. It marks the directory as used, and
/// returns whether that succeeded.
pub(crate) fn before_first_write(
    identity: Arc<Mutex<Identity>>,
    fatal: FatalHook,
) -> impl Fn() -> bool + Send {
    move || {
        let mut identity = identity.locked();
        match identity.mark_used() {
            Ok(()) => true,
            // The caller retries.
            Err(error) if error.is_disk_full() => {
                tracing::warn!(
                    %error,
                    "cannot write to the metadata directory yet: the disk is full. Free some space or \
                     enlarge the disk"
                );
                false
            }
            Err(error) => {
                fatal(format!("the metadata directory can not be written: {error}"));
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use vltava_storage::{CrashMode, MemoryStorage};

    use super::*;

    async fn start(storage: &MemoryStorage) -> Result<MetadataDirectory, StartError> {
        let directory_options = DirectoryOptions {
            storage: Arc::new(storage.clone()),
            directory: PathBuf::from("/metadata"),
            engine: Some("wal".parse().unwrap()),
            node: NodeId::new(1),
        };
        open(directory_options, 1 << 16).await
    }

    /// Power fails after the directory was marked as used and before the first vote or entry is written:
    /// nothing was promised yet.
    #[tokio::test]
    async fn a_crash_before_the_first_write_does_not_look_like_a_lost_log() {
        let storage = MemoryStorage::new();
        let mut opened_directory = start(&storage).await.unwrap_or_else(|error| panic!("{error}"));
        opened_directory.identity.mark_used().unwrap();
        let left = storage.survivor(&mut StdRng::seed_from_u64(1), CrashMode::LoseUnsynced);
        let again = start(&left).await.unwrap_or_else(|error| panic!("{error}"));
        assert!(again.identity.is_used);
        let lost = storage.survivor(&mut StdRng::seed_from_u64(1), CrashMode::LoseUnsynced);
        for name in lost.list("/metadata".as_ref()).unwrap() {
            if name.starts_with("wal") {
                let path = PathBuf::from("/metadata").join(name);
                lost.remove_dir_all(&path).or_else(|_| lost.remove(&path)).unwrap();
            }
        }
        assert!(start(&lost).await.is_err(), "a lost log is reported");
    }
}
