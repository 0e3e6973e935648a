//! The steps on disk of a replica's move to another log directory (ADR 54).

use std::io::{self, ErrorKind};

use vltava_commitlog::durability::{EntryBody, JournalEntry};
use vltava_commitlog::log::{Log, LogCopy, LogCopyError, LogReader};
use vltava_model::{DirectoryId, LeaderEpoch, TopicPartition};
use vltava_threads::{Notifier, lock, queue};

use super::Directories;

impl Directories {
    /// Creates an empty future copy of a log in `target`, which must not be the log's own directory.
    pub fn begin_copy(&self, target: DirectoryId, source: LogReader, topic: &str) -> io::Result<LogCopy> {
        let partition = source.partition();
        let directory = self.get(target);
        let dir = lock(&directory.handle).partition_path(partition);
        // A full disk may have prevented the deletion of an earlier copy.
        if directory.storage.exists(&dir)? {
            let what = format!("{} exists already; the next start removes it", dir.display());
            return Err(io::Error::new(ErrorKind::AlreadyExists, what));
        }
        let earlier = lock(&directory.handle).abandon_future(partition);
        earlier.free()?;
        let staging = lock(&directory.handle).future_path(partition);
        directory.storage.create_dir_all(&staging)?;
        Ok(LogCopy::new(source, self.log_context(dir, partition, topic), staging))
    }

    /// Removes the files of a future copy, if there is one.
    pub fn abandon_copy(&self, target: DirectoryId, partition: TopicPartition) {
        if !self.has_failed(target) {
            let _freeing = self.freeing.clone();
            let files = lock(&self.get(target).handle).abandon_future(partition);
            self.handle_deletion_result(target, files.free());
        }
    }

    /// Completes a copy, so that a restart could open either it or `log`. After an error, the caller must delete it.
    pub fn finish_copy(
        &self,
        target: DirectoryId,
        copy: LogCopy,
        log: &Log,
        now_ms: i64,
    ) -> Result<Log, LogCopyError> {
        let partition = log.partition();
        let copy = copy.finish(log, now_ms)?;
        self.journal_arrival(target, &copy)?;
        lock(&self.removed).remove(&(target, partition));
        if self.save_recovery_points(&[(target, partition, copy.recovery_point())]).is_empty() {
            return Err(io::Error::new(ErrorKind::ResourceBusy, "its recovery point cannot be saved").into());
        }
        Ok(copy)
    }

    /// Durably voids the frames of the replica's earlier stay in this directory, including its deletion.
    fn journal_arrival(&self, id: DirectoryId, log: &Log) -> io::Result<()> {
        let unavailable = || io::Error::new(ErrorKind::ResourceBusy, "the journal is unavailable");
        let entries = [EntryBody::Delete, EntryBody::StartOffset { to: log.log_start() }]
            .map(|body| JournalEntry { partition: log.partition(), leader_epoch: LeaderEpoch::ZERO, body });
        let (done, finished) = queue::bounded(&Notifier::new(), 1);
        let journal = self.journal(id).ok_or_else(unavailable)?;
        journal
            .submit(entries.into(), Box::new(move |result| drop(done.send(result))))
            .map_err(|_| unavailable())?;
        match vltava_storage::hang_detection::tracked(|| finished.recv()) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(unavailable()),
        }
    }

    /// Makes a finished copy the replica, once the metadata name its directory.
    pub fn adopt_copy(&self, target: DirectoryId, partition: TopicPartition) {
        lock(&self.placed).insert(partition, target);
    }
}
