//! Publishes whether consumers may read this replica as a follower, and at a leader, which followers they may read.

use std::time::Duration;

use vltava_model::{NodeId, Offset};
use vltava_partition::{ReplicaRole as MachineRole, Time};

use super::Replica;
use crate::shard::shared::{ReadReplica, ReadStatus, ReplicaRole};
use crate::shard::turn::Turn;

/// How long after a read the leader is asked for prompt watermarks. It covers a consumer's pauses between fetches.
const READER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct FollowerReads {
    /// As published in the role.
    pub(super) is_readable: bool,
    /// The end of what was in the log when it was opened. Recovery takes every transaction marker there for
    /// committed, so the last stable offset can be too high until the high watermark has reached this offset.
    recovered_end: Offset,
    pub(super) last_read: Option<Time>,
}

impl FollowerReads {
    pub(super) fn new(recovered_end: Offset) -> Self {
        Self { is_readable: false, recovered_end, last_read: None }
    }
}

impl Replica {
    /// Must follow the publication of the step's offsets.
    pub(super) fn publish_readability(&mut self, turn: &mut Turn<'_>) {
        let MachineRole::Following { leader, epoch } = self.machine.role() else { return };
        let offsets = self.machine.offsets();
        self.reads.recovered_end = self.reads.recovered_end.min(offsets.log_end);
        let is_readable = turn.state.options.has_follower_reads
            && turn.state.options.rack.is_some()
            && self.machine.is_replicating()
            && self.assign.image.isr.contains(&turn.state.node_id)
            && offsets.high_watermark >= self.reads.recovered_end;
        if is_readable == self.reads.is_readable {
            return;
        }
        self.reads.is_readable = is_readable;
        let reader = self.reader.clone();
        self.shared.set_role(ReplicaRole::Following { epoch, leader: Some(leader), is_readable, reader });
        if self.machine.is_replicating() {
            self.report(turn);
        }
    }

    pub(super) fn read_status(&mut self, turn: &Turn<'_>) -> ReadStatus {
        if !self.reads.is_readable {
            return ReadStatus::default();
        }
        if self.shared.take_follower_read() && self.reads.last_read.replace(turn.now).is_none() {
            self.update_caching(turn);
        }
        let has_readers = self.reads.last_read.is_some_and(|at| turn.now.since(at) < READER_TIMEOUT);
        ReadStatus { is_readable: true, has_readers }
    }

    pub(super) fn update_read_replica(&mut self, node: NodeId, local_log_start: Offset, status: ReadStatus) {
        let ReadStatus { is_readable, has_readers } = status;
        let replica = is_readable.then_some(ReadReplica { node, local_log_start, has_readers });
        if let Some(subscriber) = self.subscribers.iter_mut().find(|subscriber| subscriber.follower == node)
            && subscriber.read_replica != replica
        {
            subscriber.read_replica = replica;
            self.publish_read_replicas();
        }
    }

    /// Must also be called when a subscription ends.
    pub(super) fn publish_read_replicas(&self) {
        let mut replicas: Vec<_> =
            self.subscribers.iter().filter_map(|subscriber| subscriber.read_replica).collect();
        replicas.sort_by_key(|replica| replica.node);
        if replicas != *self.shared.read_replicas() {
            self.shared.set_read_replicas(replicas);
        }
    }
}
