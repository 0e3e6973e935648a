//! A replica of a tiered topic deletes no record before it has itself seen a manifest that covers it. So a directory that
//! is not shared after all costs space, and no records.

use vltava_commitlog::log::LogError;
use vltava_metadata::LeaderRecovery;
use vltava_model::tier::TierAdoption;
use vltava_model::{LeaderEpoch, Offset};
use vltava_partition::Event;

use super::{Payload, Replica};
use crate::shard::command::Assign;
use crate::shard::turn::Turn;

impl Replica {
    /// `None` if the store has no say in what is deleted.
    pub(super) fn saved_below(&self) -> Option<Offset> {
        self.shared.tier().deletable_below(self.assign.config.tiering, self.epoch())
    }

    /// Remembers where the log starts when tiering is enabled. That explains why no manifest has the earlier records.
    pub(super) fn note_untiered_start(&self, next: &Assign) {
        if next.config.tiering.is_enabled() && self.saved_below().is_none() {
            self.shared.tier().set_untiered_below(self.log.log_start());
        }
    }

    /// Restarts a new leader's log at the end of the remote log, so that it does not assign those offsets again. A log with
    /// records is discarded only on an operator's request, for which the store was checked.
    pub(super) fn resume_at_tier_end(&mut self, turn: &mut Turn<'_>) {
        let Some(tier) = self.assign.tier else { return };
        let log_end = self.log.log_end();
        let may_discard = match tier.adoption {
            Some(TierAdoption::ResumeAtEnd { log_end_max }) => log_end <= log_end_max,
            Some(TierAdoption::Supersede { .. }) => false,
            Some(TierAdoption::Continue) | None => {
                self.log.log_start() == log_end
                    && self.assign.image.leader_recovery == LeaderRecovery::Recovering
            }
        };
        if !may_discard || log_end >= tier.manifest.end || !self.assign.config.tiering.is_enabled() {
            return;
        }
        tracing::warn!(
            partition = self.shared.name(), %log_end, remote_end = %tier.manifest.end,
            "the log resumes at the end of the remote log: this leader's local log was shorter, so it is \
             discarded to avoid reusing offsets. This is expected after `vltava store adopt`, `vltava store \
             recover` or an unclean election"
        );
        self.reset_log(turn, tier.manifest.end, Default::default(), |replica, turn, result| match result {
            Ok(()) => replica.rebuild(turn),
            Err(error) => turn.handle_error_later(replica.partition, replica.directory, &error),
        });
    }

    /// How far a follower goes along with the start of its leader's local log for now.
    pub(super) fn accepted_start(&self, leader_epoch: LeaderEpoch, leader_start: Offset) -> Offset {
        let Some(saved) = self.saved_below() else { return leader_start };
        self.shared.tier().set_leader_start(leader_epoch, leader_start);
        leader_start.min(saved)
    }

    /// Goes further along, after a manifest was read.
    pub fn follow_leader_start(&mut self, turn: &mut Turn<'_>) {
        let leader_start = self.accepted_start(self.epoch(), self.shared.tier().leader_start(self.epoch()));
        let to = leader_start.min(self.machine.offsets().high_watermark);
        if to <= self.log.log_start() {
            return;
        }
        self.advance_log_start(turn, to, move |replica, turn, result| match result {
            Ok(()) => {
                replica.step(turn, Event::LogStartMoved { log_start: to }, Payload::default());
                replica.retain_if_restoring(turn);
            }
            // The leader repeats its log start to a follower without space.
            Err(LogError::DiskFull) => {}
            Err(error) => turn.handle_error_later(replica.partition, replica.directory, &error),
        });
    }
}
