//! Decides which copy of a replica counts when several directories have one, as after a crash during a move, or when
//! a failed directory returns after its replicas were rebuilt.

use vltava_metadata::Image;
use vltava_model::{DirectoryId, NodeId, TopicPartition};
use vltava_threads::lock;

use super::{Directories, RecreateError};

impl Directories {
    /// Prefers the copies that the metadata name. Call it before any log is opened. Does no I/O.
    pub fn choose_copies(&self, image: &Image, node: NodeId) {
        let mut placed = lock(&self.placed);
        let mut stale = lock(&self.stale_copies);
        let found: Vec<_> = placed.iter().collect();
        for (partition, found_in) in found {
            let Some(state) = image.partition(partition) else { continue };
            // A missing directory that has returned may have the only copy.
            let returned = state.missing_directory_of(node).map(|missing| missing.directory);
            let returned = returned.filter(|id| *id == found_in || stale.contains(&(*id, partition)));
            let Some(recorded) = returned.or(state.directory_of(node)).filter(|id| *id != found_in) else {
                continue;
            };
            let is_present = self.all.contains_key(&recorded);
            if stale.remove(&(recorded, partition)) || (is_present && state.emptied.contains(&node)) {
                placed.insert(partition, recorded);
            } else if !is_present && !self.are_all_online() {
                // The recorded directory may return with newer records.
                placed.remove(partition);
            } else {
                // The only copy was moved by hand. It is reported, and has to catch up like an empty replica.
                continue;
            }
            stale.insert((found_in, partition));
        }
    }

    /// Removes the copies that [`Self::choose_copies`] has rejected. Call it before [`Self::replay_done`].
    pub fn remove_stale_copies(&self, image: &Image, node: NodeId) {
        let stale = std::mem::take(&mut *lock(&self.stale_copies));
        let (kept, obsolete): (Vec<_>, Vec<_>) = stale.into_iter().partition(|(_, partition)| {
            image.partition(*partition).is_some_and(|state| {
                state.has_replica(node)
                    && (state.emptied.contains(&node) || state.leader.is_none_or(|leader| leader == node))
            })
        });
        for (id, partition) in kept {
            self.quarantine_copy(id, partition);
        }
        if !obsolete.is_empty() {
            tracing::info!(
                copies = obsolete.len(),
                "deleting old copies of replicas that belong in other log directories"
            );
            self.free(self.delete_copies(&obsolete));
        }
    }

    /// Keeps a copy that does not count until the replica is in sync, because an operator may need its records.
    pub fn quarantine_copy(&self, id: DirectoryId, partition: TopicPartition) {
        if self.has_failed(id) {
            return;
        }
        tracing::warn!(
            directory = %self.path(id).display(),
            "a copy of a replica is not in the recorded log directory: it is kept as {partition}.damaged \
             until the replica is in sync"
        );
        if let Err(error) = self.try_quarantine_copy(id, partition) {
            // Otherwise a later replica could be opened on top of it.
            self.fail(id, &format!("cannot set an old copy of {partition} aside: {error}"));
        }
    }

    fn try_quarantine_copy(&self, id: DirectoryId, partition: TopicPartition) -> Result<(), RecreateError> {
        let stored = lock(&self.frames).remove(&(id, partition)).unwrap_or_default();
        self.keep_frames(id, partition, &stored.load().map_err(std::io::Error::other)?)?;
        self.recreate_replica(id, partition)
    }
}
