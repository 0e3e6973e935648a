//! The changes of one turn of a shard for each journal, and their completion when they are durable.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use vltava_commitlog::durability::{CommitClaim, JournalEntry, SubmitError};
use vltava_commitlog::log::{SyncPoint, UnsavedEpochs};
use vltava_model::{DirectoryId, TopicPartition};
use vltava_partition::{LogPosition, RequestToken};

use super::relief::ShardSender;
use crate::directories::Directories;

/// The position up to which a group makes a partition durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Durable {
    pub partition: TopicPartition,
    /// The log end when the group was submitted.
    pub up_to: LogPosition,
}

/// A result from the journal's threads.
pub enum Completion {
    /// A journal group was synced.
    Group {
        directory: DirectoryId,
        /// What it made durable, or why the directory failed.
        outcome: Result<Vec<Durable>, String>,
    },
    /// A sync of a relaxed log.
    Sync {
        directory: DirectoryId,
        partition: TopicPartition,
        /// Identifies the replica, which may have been replaced since.
        replica: RequestToken,
        point: SyncPoint,
        /// The log end when the sync began.
        up_to: LogPosition,
        outcome: Result<(), String>,
    },
    /// The leader epochs of a log were saved.
    Epochs {
        partition: TopicPartition,
        /// Identifies the replica, which may have been replaced since.
        replica: RequestToken,
        epochs: UnsavedEpochs,
        outcome: io::Result<()>,
        /// The sync of a relaxed log whose completion waits for this save.
        flushed: Option<(SyncPoint, LogPosition)>,
    },
}

/// A directory's group is submitted at this many entries, without waiting for the turn to end.
const ENTRIES_MAX: usize = 4096;

/// Entries of one turn, by directory.
#[derive(Default)]
pub struct JournalGroups {
    by_directory: BTreeMap<DirectoryId, Group>,
}

#[derive(Default)]
struct Group {
    entries: Vec<JournalEntry>,
    durable: BTreeMap<TopicPartition, Durable>,
}

impl JournalGroups {
    /// Adds a change; returns whether it is the partition's first in the group.
    pub fn add(&mut self, directory: DirectoryId, entry: JournalEntry, durable: Durable) -> bool {
        let group = self.by_directory.entry(directory).or_default();
        group.entries.push(entry);
        group.durable.insert(durable.partition, durable).is_none()
    }

    /// Whether any group has reached [`ENTRIES_MAX`].
    pub fn is_any_full(&self) -> bool {
        self.by_directory.values().any(|group| group.entries.len() >= ENTRIES_MAX)
    }

    pub fn is_empty(&self) -> bool {
        self.by_directory.is_empty()
    }

    /// Claims the first idle journal that has a group here. The others commit in parallel, on their own threads.
    pub fn claim(&self, directories: &Directories) -> Option<CommitClaim> {
        self.by_directory.keys().find_map(|directory| directories.journal(*directory)?.claim())
    }

    /// Submits all groups to their journals. A group that a full journal refuses stays for the next turn.
    pub fn submit(&mut self, directories: &Directories, done: &ShardSender<Completion>) {
        let mut refused = BTreeMap::new();
        for (directory, group) in std::mem::take(&mut self.by_directory) {
            let Group { entries, durable } = group;
            let failed = |reason: String| {
                // The shard may have exited.
                let _ = done.send(Completion::Group { directory, outcome: Err(reason) });
            };
            let Some(journal) = directories.journal(directory) else {
                failed("the log directory is offline".to_owned());
                continue;
            };
            let marks: Vec<Durable> = durable.values().copied().collect();
            let sender = done.clone();
            let submitted = journal.submit(
                entries,
                Box::new(move |result| {
                    let outcome = result.map(|()| marks).map_err(|error| error.to_string());
                    let _ = sender.send(Completion::Group { directory, outcome });
                }),
            );
            if let Err(back) = submitted {
                match back.error {
                    SubmitError::Full => {
                        refused.insert(directory, Group { entries: back.entries, durable });
                    }
                    error @ (SubmitError::TooManyEntries { .. } | SubmitError::Failed(_)) => {
                        failed(error.to_string())
                    }
                }
            }
        }
        self.by_directory = refused;
    }
}

/// Removes one partition's marks from the stashed completions, and returns their number; `None` if a group
/// of its directory failed.
pub fn take_marks(
    stash: &mut VecDeque<Completion>,
    directory: DirectoryId,
    partition: TopicPartition,
) -> Option<u32> {
    let mut taken = 0;
    for completion in stash {
        match completion {
            Completion::Group { directory: other, .. } if *other != directory => {}
            Completion::Group { outcome: Ok(marks), .. } => {
                let before = marks.len();
                marks.retain(|mark| mark.partition != partition);
                taken += u32::try_from(before - marks.len()).unwrap_or(u32::MAX);
            }
            Completion::Group { outcome: Err(_), .. } => return None,
            Completion::Sync { .. } | Completion::Epochs { .. } => {}
        }
    }
    Some(taken)
}

#[cfg(test)]
mod tests {
    use vltava_model::epochs::LeaderEpochs;
    use vltava_model::{BrokerEpoch, NodeId, Offset, PartitionIndex, TopicId};
    use vltava_partition::{Durability, LocalLog, Partition, PartitionSettings, ReplicaIdentity};

    use super::*;

    fn mark(partition: u32) -> Durable {
        let local = ReplicaIdentity {
            node: NodeId::new(1),
            broker_epoch: BrokerEpoch::ZERO,
            directory: DirectoryId::new(1),
        };
        let log = LocalLog {
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            durable_end: Offset::ZERO,
            high_watermark: Offset::ZERO,
            epochs: LeaderEpochs::new(),
        };
        let settings = PartitionSettings::new(1, std::time::Duration::from_secs(1), Durability::Synced);
        let up_to = Partition::new(local, log, settings).log_position();
        Durable { partition: of(partition), up_to }
    }

    fn of(partition: u32) -> TopicPartition {
        TopicPartition::new(TopicId::new(1), PartitionIndex::new(partition))
    }

    #[test]
    fn completions_stashed_by_one_partition_are_found_by_the_next() {
        let group = |outcome| Completion::Group { directory: DirectoryId::new(1), outcome };
        let mut stash = VecDeque::from([group(Ok(vec![mark(1), mark(2)])), group(Ok(vec![mark(2)]))]);
        assert_eq!(take_marks(&mut stash, DirectoryId::new(1), of(1)), Some(1));
        assert_eq!(take_marks(&mut stash, DirectoryId::new(1), of(2)), Some(2));
        assert_eq!(take_marks(&mut stash, DirectoryId::new(1), of(2)), Some(0));
        stash.push_back(group(Err("the disk failed".to_owned())));
        assert_eq!(take_marks(&mut stash, DirectoryId::new(1), of(1)), None);
        assert_eq!(take_marks(&mut stash, DirectoryId::new(2), of(3)), Some(0), "another disk still works");
    }
}
