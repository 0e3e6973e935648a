//! The state that a role may read and change in one step: the log, the settings, the time, and the list of
//! effects.

use vltava_model::racks::MinInsync;
use vltava_model::{BrokerEpoch, ErrorCode, NodeId, Offset};

use crate::Time;
use crate::effect::{AckOffsets, Effect};
use crate::event::{
    AppendStatus, Assignment, Durability, PartitionSettings, ProposalId, ReplicaIdentity, RequestToken,
};
use crate::latency::DiskLatencies;
use crate::offsets::LogState;

/// Everything of a step but the role itself.
pub(crate) struct Context<'a> {
    pub(crate) local: ReplicaIdentity,
    pub(crate) settings: &'a PartitionSettings,
    pub(crate) assignment: &'a Assignment,
    pub(crate) log: &'a mut LogState,
    pub(crate) append_status: AppendStatus,
    pub(crate) proposals: &'a mut u64,
    pub(crate) now: Time,
    pub(crate) latencies: &'a DiskLatencies,
    pub(crate) effects: &'a mut Vec<Effect>,
}

impl Context<'_> {
    pub(crate) fn emit(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(crate) fn durability(&self) -> Durability {
        self.settings.durability
    }

    /// The broker epoch with which a replica may be in the ISR; `None` if it is fenced or shutting down.
    pub(crate) fn eligible(&self, node: NodeId) -> Option<BrokerEpoch> {
        self.assignment.eligible.iter().find(|(other, _)| *other == node).map(|(_, epoch)| *epoch)
    }

    /// The smallest ISR that may commit. Replicas that are still being added do not raise it.
    pub(crate) fn min_insync(&self) -> MinInsync {
        min_insync(self.assignment, self.settings)
    }

    /// Whether an ISR has enough members and racks to commit.
    pub(crate) fn is_enough(&self, isr: impl Iterator<Item = NodeId> + Clone) -> bool {
        self.min_insync().is_met_by(isr, &self.settings.racks)
    }

    pub(crate) fn next_proposal(&mut self) -> ProposalId {
        *self.proposals += 1;
        ProposalId::new(*self.proposals)
    }

    pub(crate) fn acknowledge(&mut self, token: RequestToken, base_offset: Offset) {
        let log_start = self.log.offsets().log_start;
        self.emit(Effect::Ack { token, result: Ok(AckOffsets { base_offset, log_start }) });
    }

    pub(crate) fn refuse(&mut self, token: RequestToken, code: ErrorCode) {
        self.emit(Effect::Ack { token, result: Err(code) });
    }
}

pub(crate) fn min_insync(assignment: &Assignment, settings: &PartitionSettings) -> MinInsync {
    let replicas = assignment.state.replicas.len().saturating_sub(assignment.state.adding);
    MinInsync::new(settings.min_insync, settings.min_insync_racks, replicas)
}
