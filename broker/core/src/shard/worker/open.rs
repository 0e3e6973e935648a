//! Opens replicas, takes damaged ones out of service, and replaces them by empty ones when another replica
//! has their records.
//!
//! Nothing is deleted before committed metadata show that the replica does not count, and another one
//! has confirmed that it leads.

use std::collections::BTreeMap;

use vltava_commitlog::log::{Log, ScanMode};
use vltava_model::{DirectoryId, LeaderEpoch, Offset, TopicPartition};
use vltava_storage::is_full;

use super::Worker;
use super::log_changes::LOGS_PER_WAIT;
use crate::damage_tracker::{Cause, RepairAction};
use crate::directories::{Journaling, OpenLogError, RecreateError};
use crate::shard::command::Assign;
use crate::shard::convert::log_config;
use crate::shard::replica::Replica;
use crate::shard::shared::{PartitionShared, ReplicaRole};
use crate::state::BrokerState;

/// The journal frames that the logs being opened may hold in memory together, unless a single log has more.
const REPLAY_BYTES_MAX: usize = 32 << 20;

pub(super) struct OpenRequest {
    assign: Assign,
    directory: DirectoryId,
    scan: ScanMode,
}

struct OpenedLog {
    log: Log,
    /// The recovery point, if it has moved and must be saved.
    moved_point: Option<Offset>,
}

impl Worker {
    /// Makes the directories of replicas that are new here.
    pub(super) fn create(&mut self, assigns: &[Assign]) {
        let me = self.state.node_id;
        let mut new: BTreeMap<DirectoryId, Vec<TopicPartition>> = BTreeMap::new();
        for assign in assigns.iter().filter(|assign| !assign.image.is_damaged(me)) {
            if let Some(directory) = assign.directory
                && !self.replicas.contains_key(&assign.partition)
                && !self.state.directories.has_failed(directory)
            {
                new.entry(directory).or_default().push(assign.partition);
            }
        }
        for (directory, partitions) in new {
            match self.state.directories.create_partitions(directory, partitions) {
                Ok(()) => {}
                // Each is tried again when it is opened.
                Err(error) if is_full(&error) => {}
                Err(error) => {
                    tracing::error!(
                        %error,
                        "cannot create partitions: their log directory goes offline. Check the disk, and \
                         see `vltava cluster health` for the repair"
                    );
                    self.state.directories.fail(directory, &error.to_string());
                    self.fail_directory(directory);
                }
            }
        }
    }

    /// Applies committed metadata to a partition. [`Self::open_queued`] must follow.
    pub(super) fn assign(&mut self, assign: Assign) {
        if !self.with_replica(assign.partition, |replica, turn| replica.assign(turn, assign.clone())) {
            self.open_or_repair(assign);
        }
    }

    /// Queues a replica to be opened, unless damage or a failed directory prevents it.
    fn open_or_repair(&mut self, assign: Assign) {
        let partition = assign.partition;
        let works = |directory: &DirectoryId| !self.state.directories.has_failed(*directory);
        let Some(directory) = assign.directory.filter(works) else {
            tracing::error!(
                partition = assign.shared.name(),
                "the replica stays offline because its log directory failed. Check the disk, and \
                 see `vltava cluster health` for the repair"
            );
            return assign.shared.set_role(ReplicaRole::Offline);
        };
        let was_offline = self.offline.remove(&partition).is_some();
        match self.state.damages.action(partition, self.state.node_id, &assign.image) {
            RepairAction::Open => self.open(assign, directory, ScanMode::Needed),
            RepairAction::Recreate => self.recreate(assign, directory),
            RepairAction::Unrecorded | RepairAction::KeepOffline => self.keep_offline(assign),
            RepairAction::AwaitingLeader => {
                self.track_recorded_damage(&assign);
                self.keep_offline(assign);
            }
            RepairAction::Leaderless if !was_offline && self.may_be_restored(&assign, directory) => {
                tracing::info!(
                    partition = assign.shared.name(),
                    "the replica's corruption marker was removed: verifying its whole log"
                );
                self.open(assign, directory, ScanMode::All);
            }
            RepairAction::Leaderless => {
                self.log_advice(&assign, directory);
                self.keep_offline(assign);
            }
        }
    }

    fn keep_offline(&mut self, assign: Assign) {
        assign.shared.set_role(ReplicaRole::Offline);
        self.offline.insert(assign.partition, assign);
    }

    /// Retries recreating the damaged replicas that metadata already allow to be deleted.
    pub(super) fn retry_recreate(&mut self) {
        let me = self.state.node_id;
        let due = |assign: &&Assign| {
            self.state.damages.action(assign.partition, me, &assign.image) == RepairAction::Recreate
        };
        let due: Vec<Assign> = self.offline.values().filter(due).cloned().collect();
        for assign in due {
            self.open_or_repair(assign);
        }
        self.open_queued();
    }

    /// Retries opening the replicas that wait for disk space.
    pub(super) fn retry_open(&mut self) {
        for partition in std::mem::take(&mut self.awaiting_space) {
            if let Some(assign) = self.offline.get(&partition).cloned() {
                self.open_or_repair(assign);
            }
        }
        self.open_queued();
    }

    /// Whether this was the only complete replica, and an operator has removed its damage marker after
    /// restoring it.
    fn may_be_restored(&self, assign: &Assign, directory: DirectoryId) -> bool {
        let partition = assign.partition;
        let me = self.state.node_id;
        let counts = assign.image.damaged.iter().any(|damaged| damaged.node == me && damaged.was_eligible);
        counts && matches!(self.state.directories.damage_mark(directory, partition), Ok(None))
    }

    fn open(&mut self, assign: Assign, directory: DirectoryId, scan: ScanMode) {
        self.opening.push(OpenRequest { assign, directory, scan });
    }

    /// Opens the queued replicas, many at a time: after a power failure, each needs several fsyncs.
    pub(super) fn open_queued(&mut self) {
        let mut queued = std::mem::take(&mut self.opening).into_iter().peekable();
        while let Some(first) = queued.next() {
            let directories = &self.state.directories;
            let replay_bytes = |it: &OpenRequest| directories.replay_bytes(it.directory, it.assign.partition);
            let mut bytes = replay_bytes(&first);
            let mut requests = vec![first];
            while requests.len() < LOGS_PER_WAIT
                && let Some(next) = queued.next_if(|next| bytes + replay_bytes(next) <= REPLAY_BYTES_MAX)
            {
                bytes += replay_bytes(&next);
                requests.push(next);
            }
            let state = self.state.clone();
            let opened = self.on_disk_threads(requests, move |request| {
                let result = open_log(&state, &request);
                (request, result)
            });
            for (request, result) in opened {
                self.finish_open(request, result);
            }
        }
        self.finish_log_changes();
    }

    fn finish_open(&mut self, request: OpenRequest, result: Result<OpenedLog, OpenLogError>) {
        let OpenRequest { assign, directory, scan } = request;
        let partition = assign.partition;
        let OpenedLog { log, moved_point } = match result {
            // Another log has revealed the failure meanwhile.
            _ if self.state.directories.has_failed(directory) => {
                return assign.shared.set_role(ReplicaRole::Offline);
            }
            Ok(opened) => opened,
            Err(OpenLogError::Newer(what)) => {
                self.record_damage(
                    &assign.shared,
                    directory,
                    self.damage_epoch(&assign),
                    Cause::NewerFormat,
                    &what,
                );
                return self.keep_offline(assign);
            }
            Err(OpenLogError::Damaged(what)) => {
                let recorded = assign.image.is_damaged(self.state.node_id);
                self.record_damage(
                    &assign.shared,
                    directory,
                    self.damage_epoch(&assign),
                    Cause::Damage,
                    &what,
                );
                if recorded && assign.image.leader.is_none() {
                    self.log_advice(&assign, directory);
                }
                return self.keep_offline(assign);
            }
            Err(OpenLogError::DiskFull) => {
                tracing::warn!(
                    partition = assign.shared.name(),
                    "no room on the disk to open the replica: it stays offline until space is freed"
                );
                self.awaiting_space.insert(partition);
                return self.keep_offline(assign);
            }
            Err(OpenLogError::Io(error)) => {
                tracing::error!(
                    partition = assign.shared.name(), %error,
                    "cannot open the log: its directory goes offline. Check the disk, and \
                     see `vltava cluster health` for the repair"
                );
                self.state.directories.fail(directory, &error.to_string());
                self.fail_directory(directory);
                return assign.shared.set_role(ReplicaRole::Offline);
            }
        };
        self.points.extend(moved_point.map(|point| (directory, partition, point)));
        if scan == ScanMode::All {
            tracing::info!(partition = assign.shared.name(), "the replica is intact: it is back in service");
            self.state.damages.restored(partition, assign.image.partition_epoch);
        }
        let (replicas, mut turn) = self.parts();
        let replica = Replica::new(&mut turn, log, directory, assign.clone());
        replicas.insert(partition, replica);
        self.with_replica(partition, |replica, turn| replica.assign(turn, assign));
    }

    /// The leader epoch above which the controller must have recorded that a replica cannot be opened. This
    /// process has not reported the replica to any leader.
    fn damage_epoch(&self, assign: &Assign) -> Option<LeaderEpoch> {
        (!assign.image.is_damaged(self.state.node_id)).then_some(assign.image.leader_epoch)
    }

    /// Takes a replica offline, and has it reported to the controller.
    pub(super) fn take_offline(&mut self, partition: TopicPartition, cause: Cause, what: &str) {
        self.with_replica(partition, |replica, turn| {
            replica.stop(turn);
            replica.settle(turn);
        });
        let Some(mut replica) = self.replicas.remove(&partition) else { return };
        let directory = replica.directory();
        let above = replica.newest_epoch();
        let assign = replica.assigned().clone();
        self.save_log_end(directory, partition, replica.log());
        drop(replica);
        self.record_damage(&assign.shared, directory, Some(above), cause, what);
        self.keep_offline(assign);
    }

    /// Saves the log end as the recovery point, so that a restored log is rejected if it is shorter.
    fn save_log_end(&mut self, directory: DirectoryId, partition: TopicPartition, log: &mut Log) {
        // A log whose last change failed returns no files: missing records are then detected, not repaired
        // from the journal.
        if let Ok(point) = log.sync_point()
            && let Err(error) = point.files.iter().try_for_each(|file| file.sync_data())
        {
            self.state.directories.fail(directory, &error.to_string());
            self.fail_directory(directory);
        }
        self.points.push((directory, partition, log.log_end()));
        self.save_points();
    }

    fn record_damage(
        &mut self,
        replica: &PartitionShared,
        directory: DirectoryId,
        above: Option<LeaderEpoch>,
        cause: Cause,
        what: &str,
    ) {
        let is_new = self.state.damages.record_damage(replica.partition(), above, cause, what);
        match cause {
            Cause::Damage => {
                if is_new {
                    self.state.metrics.damage_found.add(1);
                    tracing::error!(
                        partition = replica.name(),
                        what,
                        "the replica is corrupted: it is taken offline and rebuilt from another"
                    );
                }
                self.mark_damaged(directory, replica, what);
            }
            Cause::NewerFormat if is_new => tracing::error!(
                partition = replica.name(),
                what,
                "a later release wrote this replica: it is not served here and left as it is, and \
                 leadership goes to another; all other replicas are unaffected. Start the later release on \
                 this node. (A start of either release rebuilds the replica if another one leads.)"
            ),
            Cause::RefusedBatch if is_new => tracing::error!(
                partition = replica.name(),
                what,
                "the log refused an invalid batch: this replica is offline and left as it is, and all other \
                 replicas are unaffected. Restart this broker to rebuild the replica, and report a bug with \
                 the logs of this broker and of the partition's leader"
            ),
            Cause::NewerFormat | Cause::RefusedBatch => {}
        }
    }

    /// Writes the damage marker, so that the next start does not trust the replica either.
    pub(super) fn mark_damaged(&self, directory: DirectoryId, replica: &PartitionShared, what: &str) {
        if let Err(error) = self.state.directories.mark_damaged(directory, replica.partition(), what) {
            // The controller's record says the same, and the damage itself can be found again.
            tracing::warn!(
                partition = replica.name(), %error,
                "cannot mark the replica as corrupted: its marker file cannot be written. Check the disk and \
                 its free space"
            );
        }
    }

    fn recreate(&mut self, assign: Assign, directory: DirectoryId) {
        let partition = assign.partition;
        // Unsaved recovery points belong to the log that is being deleted.
        self.points.retain(|(_, of, _)| *of != partition);
        match self.state.directories.recreate_replica(directory, partition) {
            Ok(()) => {
                tracing::info!(partition = assign.shared.name(), leader = ?assign.image.leader, "set the corrupted replica aside: rebuilding it from its leader");
                self.state.metrics.recreated.add(1);
                self.state.damages.recreated(partition, assign.image.partition_epoch);
                self.open(assign, directory, ScanMode::Needed);
            }
            Err(RecreateError::Journal) => self.keep_offline(assign),
            Err(RecreateError::Io(error)) if is_full(&error) => {
                tracing::warn!(
                    partition = assign.shared.name(), %error,
                    "cannot delete the corrupted replica yet: the disk is full, so the replica stays \
                     offline. Free some space or enlarge the disk"
                );
                self.keep_offline(assign);
            }
            Err(RecreateError::Io(error)) => {
                tracing::error!(
                    partition = assign.shared.name(), %error,
                    "cannot delete the corrupted replica: its directory goes offline. Check the disk, and \
                     see `vltava cluster health` for the repair"
                );
                self.state.directories.fail(directory, &error.to_string());
                self.fail_directory(directory);
                self.keep_offline(assign);
            }
        }
    }

    /// After a restart, the damage is known only from the metadata.
    fn track_recorded_damage(&self, assign: &Assign) {
        let known = assign.image.damaged.iter().find(|damaged| damaged.node == self.state.node_id);
        let what = known.map_or("", |damaged| &damaged.what);
        self.state.damages.record_damage(assign.partition, None, Cause::Damage, what);
    }

    /// Logs once what an operator can do.
    fn log_advice(&self, assign: &Assign, directory: DirectoryId) {
        let partition = assign.partition;
        let topic = &assign.topic_name;
        self.track_recorded_damage(assign);
        let Some(what) = self.state.damages.advise_once(partition) else { return };
        let mark = self.state.directories.damage_mark_path(directory, partition);
        tracing::error!(
            partition = assign.shared.name(),
            %what,
            "the replica is corrupted and the partition has no leader: it stays offline. Start a broker \
             that has an intact replica; or stop this one, restore the file, remove {} and start it (to give \
             up oldest segments that are missing, rename that marker to accept-lost-start instead); or \
             accept the loss of all records that no intact replica has, which may be the whole partition: \
             vltava topics elect-leaders {topic} \
             --partition {} --election-type unclean",
            mark.display(),
            partition.partition,
        );
    }
}

/// Opens a log and ensures that all of it is on stable storage, since only durable records count.
fn open_log(state: &BrokerState, request: &OpenRequest) -> Result<OpenedLog, OpenLogError> {
    let OpenRequest { ref assign, directory, scan } = *request;
    let directories = &state.directories;
    if directories.has_failed(directory) {
        return Err(OpenLogError::Io(std::io::Error::other("the log directory is offline")));
    }
    let config = log_config(assign);
    let partition = assign.partition;
    let confirmed_ms = state.clock.confirmed_ms();
    let now_ms = confirmed_ms.unwrap_or_else(|| state.clock.now_ms());
    let mut log = directories.open_log(directory, partition, &assign.topic_name, (config, scan), now_ms)?;
    log.set_clock_confirmed(confirmed_ms.is_some());
    let report = log.recovery_report();
    if report.rewritten_bytes > 0 || report.torn_tail.is_some() {
        tracing::info!(partition = assign.shared.name(), rewritten = report.rewritten_bytes, cut = ?report.torn_tail, "recovered the log");
    }
    let journaling = if assign.config.is_synced() { Journaling::Each } else { Journaling::None };
    let moved_point = directories.ensure_durable(directory, partition, &mut log, journaling)?;
    Ok(OpenedLog { log, moved_point })
}
