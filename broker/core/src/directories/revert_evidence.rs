//! What each log directory remembers of the cluster, so that a revert on either side is noticed (ADR 60).
//!
//! A directory with an older broker epoch than the metadata records has been reverted. If the metadata does not
//! continue a directory's position, the controllers have been.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Mutex;

use bytes::Buf;
use vltava_model::{BrokerEpoch, DirectoryId};
use vltava_proto::v1::MetadataPosition;
use vltava_storage::checkpoint::{CheckpointKind, read_checkpoint, write_checkpoint_without_reserve};
use vltava_storage::{Storage, is_full};
use vltava_threads::lock;

use super::{Directories, Directory};

const VERSION: u16 = 1;

trait EvidenceValue: Copy + PartialEq + Send {
    const FILE: &str;
    const KIND: CheckpointKind;

    fn encode(self) -> Vec<u8>;
    fn decode(payload: &[u8]) -> Option<Self>;
}

impl EvidenceValue for BrokerEpoch {
    const FILE: &str = "broker-epoch-checkpoint";
    const KIND: CheckpointKind = CheckpointKind(*b"bepo");

    fn encode(self) -> Vec<u8> {
        self.get().to_be_bytes().into()
    }

    fn decode(mut payload: &[u8]) -> Option<Self> {
        payload.try_get_u64().ok().map(Self::new)
    }
}

impl EvidenceValue for MetadataPosition {
    const FILE: &str = "metadata-position-checkpoint";
    const KIND: CheckpointKind = CheckpointKind(*b"mpos");

    fn encode(self) -> Vec<u8> {
        [self.activation_id, self.metadata_offset].map(u64::to_be_bytes).concat()
    }

    fn decode(mut payload: &[u8]) -> Option<Self> {
        Some(Self {
            activation_id: payload.try_get_u64().ok()?,
            metadata_offset: payload.try_get_u64().ok()?,
        })
    }
}

struct EvidenceFile<T> {
    /// `None` also if the file was unreadable, which says nothing about the disk's age.
    at_start: Option<T>,
    is_missing_at_start: bool,
    /// What this process has written. Never locked during I/O.
    stored: Mutex<Option<T>>,
}

impl<T: EvidenceValue> EvidenceFile<T> {
    fn read(storage: &dyn Storage, directory: &Path) -> Self {
        let found = read_checkpoint(storage, &directory.join(T::FILE), T::KIND).inspect_err(|error| {
            tracing::warn!(%error, "cannot read {}: this start cannot tell whether a disk was reverted", T::FILE);
        });
        Self {
            is_missing_at_start: matches!(found, Ok(None)),
            at_start: found.ok().flatten().and_then(|checkpoint| T::decode(&checkpoint.payload)),
            stored: Mutex::default(),
        }
    }

    fn has_stored(&self, value: T) -> bool {
        *lock(&self.stored) == Some(value)
    }

    fn store(&self, directory: &Directory, value: T) -> io::Result<()> {
        if !self.has_stored(value) {
            let path = directory.path.join(T::FILE);
            write_checkpoint_without_reserve(&*directory.storage, &path, T::KIND, VERSION, &value.encode())?;
            *lock(&self.stored) = Some(value);
        }
        Ok(())
    }
}

pub(super) struct RevertEvidence {
    epoch: EvidenceFile<BrokerEpoch>,
    position: EvidenceFile<MetadataPosition>,
}

impl RevertEvidence {
    pub(super) fn read(storage: &dyn Storage, directory: &Path) -> Self {
        Self {
            epoch: EvidenceFile::read(storage, directory),
            position: EvidenceFile::read(storage, directory),
        }
    }
}

impl Directories {
    /// A directory without the file has epoch zero.
    pub fn epochs_at_start(&self) -> BTreeMap<DirectoryId, BrokerEpoch> {
        let known = self.all.iter().filter_map(|(id, directory)| {
            let file = &directory.evidence.epoch;
            Some((*id, file.at_start.or(file.is_missing_at_start.then_some(BrokerEpoch::ZERO))?))
        });
        known.collect()
    }

    pub fn position_at_start(&self) -> Option<MetadataPosition> {
        let positions = self.all.values().filter_map(|directory| directory.evidence.position.at_start);
        positions.max_by_key(|position| position.metadata_offset)
    }

    /// Whether an operator has deleted a position. It is written before the epoch, so no crash leaves only that.
    pub fn accepts_older_metadata(&self) -> bool {
        let mut evidence = self.all.values().map(|directory| &directory.evidence);
        evidence.any(|it| it.position.is_missing_at_start && !it.epoch.is_missing_at_start)
    }

    /// Whether every working directory has this epoch on stable storage. Does no I/O.
    pub fn has_stored_epoch(&self, epoch: BrokerEpoch) -> bool {
        self.working().into_iter().all(|id| self.get(id).evidence.epoch.has_stored(epoch))
    }

    /// Writes both values to the working directories that lack them. After a failure, the next call retries.
    pub fn store_evidence(&self, epoch: BrokerEpoch, position: MetadataPosition) {
        // A concurrent call would share the temporary files, and does the same work.
        let Ok(_storing) = self.storing_evidence.try_lock() else { return };
        for directory in self.working().into_iter().map(|id| self.get(id)) {
            let evidence = &directory.evidence;
            let stored = evidence.position.store(directory, position);
            // A full disk has its own warning.
            if let Err(error) = stored.and_then(|()| evidence.epoch.store(directory, epoch))
                && !is_full(&error)
            {
                tracing::warn!(
                    %error, directory = %directory.path.display(),
                    "cannot write a checkpoint: a reverted disk may go unnoticed"
                );
            }
        }
    }
}
