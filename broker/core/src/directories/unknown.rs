//! Replicas on disk that the metadata does not know. They are set aside, and only an operator deletes them.

use std::io;
use std::path::PathBuf;

use vltava_model::{DirectoryId, TopicPartition};
use vltava_threads::lock;

use super::Directories;

impl Directories {
    /// Call it before [`Self::replay_done`], and delete the replica afterwards: its journal frames and its recovery
    /// point remain.
    pub(super) fn set_aside_unknown(&self, partition: TopicPartition) {
        let Some(id) = self.of(partition).filter(|id| !self.has_failed(*id)) else { return };
        tracing::warn!(
            directory = %self.path(id).display(),
            "the metadata does not know the replica {partition}: it is kept as {partition}.unknown. See `vltava cluster \
             health`"
        );
        if let Err(error) = self.try_set_aside_unknown(id, partition) {
            // Nothing is deleted in a failed directory.
            self.fail(id, &format!("cannot set the unknown replica {partition} aside: {error}"));
        }
    }

    fn try_set_aside_unknown(&self, id: DirectoryId, partition: TopicPartition) -> io::Result<()> {
        let stored = lock(&self.frames).remove(&(id, partition)).unwrap_or_default();
        self.keep_frames(id, partition, &stored.load().map_err(io::Error::other)?)?;
        lock(&self.get(id).handle).set_aside_unknown(partition)
    }

    pub(super) fn list_unknown(&self) {
        let paths = self.all.values().flat_map(|directory| lock(&directory.handle).unknown_paths()).collect();
        *lock(&self.unknown) = paths;
    }

    /// The paths of the replicas that are set aside. Does no I/O.
    pub fn unknown(&self) -> Vec<PathBuf> {
        lock(&self.unknown).clone()
    }

    /// Deletes the replicas that are set aside in the working directories, and returns their number.
    pub fn remove_unknown(&self) -> io::Result<usize> {
        let removed = self.working().into_iter().map(|id| self.remove_unknown_in(id)).sum();
        self.list_unknown();
        removed
    }

    fn remove_unknown_in(&self, id: DirectoryId) -> io::Result<usize> {
        let directory = self.get(id);
        let paths = lock(&directory.handle).unknown_paths();
        for path in &paths {
            match directory.storage.remove_dir_all(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => lock(&directory.handle).forget_unknown(path),
            }
        }
        Ok(paths.len())
    }
}
