//! One replica of one partition: dispatches each event to the current role.

use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{BrokerEpoch, ErrorCode, NodeId, Offset};

use crate::Time;
use crate::context::Context;
use crate::effect::{Alarm, Effect, SubscribeReply};
use crate::event::{
    AppendStatus, Assignment, Event, IsrOutcome, LocalLog, PartitionSettings, PartitionState, ProposalId,
    ReplicaIdentity, RequestToken,
};
use crate::follower::{Follower, NOT_LEADER};
use crate::latency::DiskLatencies;
use crate::leader::Leader;
use crate::offsets::{LogState, Offsets, StoredWatermark};

/// One replica of one partition. See the crate's documentation for the duties of the caller.
#[derive(Debug)]
pub struct Partition {
    pub(crate) local: ReplicaIdentity,
    pub(crate) settings: PartitionSettings,
    pub(crate) log: LogState,
    pub(crate) assignment: Option<Assignment>,
    append_status: AppendStatus,
    proposals: u64,
    pub(crate) role: Role,
}

#[derive(Debug)]
pub(crate) enum Role {
    Idle,
    Leader(Box<Leader>),
    Follower(Follower),
    Failed,
}

/// What comes with an event.
struct Step<'a> {
    now: Time,
    latencies: &'a DiskLatencies,
    effects: &'a mut Vec<Effect>,
}

impl Partition {
    /// A replica that was opened from disk and does not know its role yet.
    pub fn new(local: ReplicaIdentity, log: LocalLog, settings: PartitionSettings) -> Self {
        let log = LogState::open(log);
        log.offsets().check();
        Self {
            local,
            settings,
            log,
            assignment: None,
            append_status: AppendStatus::Writable,
            proposals: 0,
            role: Role::Idle,
        }
    }

    /// Handles one event, and appends what the caller must do, in order, to `effects`. `now` never goes back.
    ///
    /// # Panics
    /// If an invariant is broken: a bug here, or a caller that violates its duties.
    pub fn step(&mut self, event: Event, now: Time, latencies: &DiskLatencies, effects: &mut Vec<Effect>) {
        let offsets = *self.log.offsets();
        let role = self.role();
        let generation = self.log.position().generation;
        let is_reopened = matches!(event, Event::LogReopened(_));
        self.dispatch(event, &mut Step { now, latencies, effects });
        let after = *self.log.offsets();
        after.check();
        if self.log.position().generation == generation {
            after.check_monotonic(&offsets);
        } else {
            assert!(
                is_reopened || !matches!(self.role, Role::Leader(_)),
                "a leader truncated its log: {offsets:?} to {after:?}"
            );
        }
        if self.role() != role {
            effects.push(Effect::RoleChanged(self.role()));
        }
        if (after.high_watermark, after.log_start) != (offsets.high_watermark, offsets.log_start) {
            let Offsets { high_watermark, log_start, .. } = after;
            effects.push(Effect::WatermarkMoved { high_watermark, log_start });
        }
    }

    /// Restores a high watermark of an earlier process. Call it before the first step.
    pub fn restore_watermark(&mut self, stored: StoredWatermark) {
        self.log.restore_watermark(stored);
    }

    /// Ends [`Event::StorageFailed`] for a log that the caller has truncated, possibly below the high watermark. The
    /// replica then waits for its assignment. Unlike a new one, it still ignores earlier syncs and ISR responses.
    ///
    /// # Panics
    /// Unless the replica was stopped.
    pub fn restart(&mut self, log: LocalLog, settings: PartitionSettings) {
        assert!(matches!(self.role, Role::Failed), "only a stopped replica can restart");
        self.log.reopen(log);
        self.log.offsets().check();
        self.settings = settings;
        self.assignment = None;
        self.append_status = AppendStatus::Writable;
        self.role = Role::Idle;
    }

    fn dispatch(&mut self, event: Event, step: &mut Step) {
        if matches!(self.role, Role::Failed) {
            refuse_all(event, step.effects);
            return;
        }
        match event {
            Event::Assigned(assignment) => self.on_assigned(assignment, step),
            Event::Configured(settings) => {
                self.settings = settings;
                self.refresh(step);
            }
            Event::LogReopened(log) => {
                self.log.reopen(log);
                self.with_role(step, |ctx, role| match role {
                    Role::Leader(leader) => leader.on_reopened(ctx),
                    Role::Follower(follower) => follower.on_reopened(ctx),
                    Role::Idle | Role::Failed => {}
                });
            }
            Event::StorageFailed if seeded(SeededBug::GoesOnAfterFailure) => {}
            Event::StorageFailed => self.on_storage_failed(step),
            Event::AppendStatusChanged(append_status) => {
                self.append_status = append_status;
                self.with_role(step, |ctx, role| match role {
                    Role::Leader(leader) => leader.review(ctx),
                    Role::Follower(follower) => follower.on_append_status_changed(ctx),
                    Role::Idle | Role::Failed => {}
                });
            }
            Event::IsrResponse { proposal, outcome } => self.on_isr_response(proposal, outcome, step),
            Event::Isolated => self.with_role(step, |ctx, role| {
                if let Role::Leader(leader) = role {
                    leader.fail_pending(ctx, NOT_LEADER);
                }
            }),
            Event::LogStartMoved { log_start } => self.log.advance_start(log_start),
            Event::DeleteRecords { token, before } => self.delete_records(token, before, step),
            Event::Durable(up_to) => {
                if self.log.mark_durable(up_to) {
                    self.with_role(step, |ctx, role| match role {
                        Role::Leader(leader) => leader.on_durable(ctx),
                        Role::Follower(follower) => follower.on_durable(ctx),
                        Role::Idle | Role::Failed => {}
                    });
                }
            }
            Event::Tick => self.with_role(step, |ctx, role| match role {
                Role::Leader(leader) => leader.tick(ctx),
                Role::Follower(follower) => follower.tick(ctx),
                Role::Idle | Role::Failed => {}
            }),
            other if other.is_for_leader() => self.dispatch_to_leader(other, step),
            other => self.dispatch_to_follower(&other, step),
        }
    }

    fn dispatch_to_leader(&mut self, event: Event, step: &mut Step) {
        let is_leader = matches!(self.role, Role::Leader(_));
        if !is_leader {
            refuse(event, NOT_LEADER, step.effects);
            return;
        }
        self.with_role(step, |ctx, role| {
            let Role::Leader(leader) = role else { return };
            match &event {
                Event::Produce(produce) => leader.produce(ctx, produce),
                Event::AwaitCommitted(duplicate) => leader.await_committed(ctx, duplicate),
                Event::FollowerSubscribe(request) => leader.on_subscribe(ctx, request),
                Event::FollowerProgress(report) => leader.on_progress(ctx, report),
                Event::FollowerSuspended(notice) => leader.on_suspended(ctx, notice),
                Event::FollowerGone { follower, subscription } => {
                    leader.on_follower_gone(ctx, *follower, *subscription)
                }
                _ => {}
            }
        });
    }

    fn dispatch_to_follower(&mut self, event: &Event, step: &mut Step) {
        self.with_role(step, |ctx, role| {
            let Role::Follower(follower) = role else { return };
            match *event {
                Event::LeaderData(ref data) => follower.on_data(ctx, data),
                Event::LeaderWatermark { leader_epoch, high_watermark, log_start } => {
                    follower.on_watermark(ctx, leader_epoch, high_watermark, log_start);
                }
                Event::LeaderDiverging { leader_epoch, epoch, end } => {
                    follower.on_diverging(ctx, leader_epoch, epoch, end);
                }
                Event::LeaderStartAt { leader_epoch, log_start } => {
                    follower.on_start_at(ctx, leader_epoch, log_start);
                }
                Event::LeaderHandingOver { leader_epoch, log_start } => {
                    follower.on_handing_over(ctx, leader_epoch, log_start);
                }
                Event::Released => follower.on_released(ctx),
                Event::StreamLost { leader_epoch } => follower.on_stream_lost(ctx, leader_epoch),
                _ => {}
            }
        });
    }

    /// Runs `act` on the role; does nothing before the first assignment.
    fn with_role(&mut self, step: &mut Step, act: impl FnOnce(&mut Context, &mut Role)) {
        let Some(assignment) = &self.assignment else { return };
        let mut ctx = Context {
            local: self.local,
            settings: &self.settings,
            assignment,
            log: &mut self.log,
            append_status: self.append_status,
            proposals: &mut self.proposals,
            now: step.now,
            latencies: step.latencies,
            effects: step.effects,
        };
        act(&mut ctx, &mut self.role);
    }

    fn refresh(&mut self, step: &mut Step) {
        self.with_role(step, |ctx, role| {
            if let Role::Leader(leader) = role {
                leader.refresh(ctx);
            }
        });
    }

    /// Applies metadata from the feed. Its eligible replicas are always the newest; its partition state is
    /// ignored if a response of the controller was newer.
    fn on_assigned(&mut self, new: Assignment, step: &mut Step) {
        match &mut self.assignment {
            Some(known) if new.state.partition_epoch <= known.state.partition_epoch => {
                known.eligible = new.eligible;
                self.refresh(step);
            }
            _ => {
                self.apply_state(new.state, Some(new.eligible), step);
            }
        }
    }

    /// Applies a newer state; returns `false` if its leader epoch is older than a known one.
    fn apply_state(
        &mut self,
        state: PartitionState,
        eligible: Option<Vec<(NodeId, BrokerEpoch)>>,
        step: &mut Step,
    ) -> bool {
        let known_epoch = self.assignment.as_ref().map(|known| known.state.leader_epoch);
        let logged = self.log.epochs().latest();
        if let Some(newer) = known_epoch.max(logged).filter(|newer| *newer > state.leader_epoch) {
            step.effects.push(Effect::Alarm(Alarm::MetadataOlderThanLog {
                assigned: state.leader_epoch,
                logged: newer,
            }));
            return false;
        }
        let before = self.assignment.take();
        let eligible = eligible.or(before.as_ref().map(|before| before.eligible.clone())).unwrap_or_default();
        let target = self.target_role(&state);
        let keeps_role = known_epoch == Some(state.leader_epoch) && self.current_role() == target;
        if !keeps_role {
            // The old role emits its last effects under the old assignment.
            self.assignment = before;
            self.leave_role(NOT_LEADER, step);
        }
        self.assignment = Some(Assignment { state, eligible });
        if keeps_role {
            self.refresh(step);
        } else {
            self.enter_role(target, step);
        }
        true
    }

    fn target_role(&self, state: &PartitionState) -> TargetRole {
        match state.leader {
            _ if !state.replicas.contains(&self.local.node) => TargetRole::Idle,
            None => TargetRole::Idle,
            Some(leader) if leader == self.local.node => TargetRole::Leader,
            Some(leader) => TargetRole::Follower(leader),
        }
    }

    fn current_role(&self) -> TargetRole {
        match &self.role {
            Role::Idle | Role::Failed => TargetRole::Idle,
            Role::Leader(_) => TargetRole::Leader,
            Role::Follower(follower) => TargetRole::Follower(follower.leader()),
        }
    }

    fn leave_role(&mut self, code: ErrorCode, step: &mut Step) {
        self.with_role(step, |ctx, role| match std::mem::replace(role, Role::Idle) {
            Role::Leader(leader) => leader.end(ctx, code),
            Role::Follower(follower) => follower.end(ctx),
            Role::Idle | Role::Failed => {}
        });
    }

    fn enter_role(&mut self, target_role: TargetRole, step: &mut Step) {
        self.with_role(step, |ctx, role| {
            *role = match target_role {
                TargetRole::Idle => Role::Idle,
                TargetRole::Leader => Role::Leader(Box::new(Leader::begin(ctx))),
                TargetRole::Follower(leader) => Role::Follower(Follower::begin(ctx, leader)),
            };
        });
    }

    fn on_storage_failed(&mut self, step: &mut Step) {
        self.leave_role(ErrorCode::KafkaStorageError, step);
        self.role = Role::Failed;
    }

    fn on_isr_response(&mut self, proposal: ProposalId, outcome: IsrOutcome, step: &mut Step) {
        if let IsrOutcome::Applied(state) = &outcome {
            let known = self.assignment.as_ref().map(|known| known.state.partition_epoch);
            if known.is_none_or(|known| state.partition_epoch > known) {
                self.apply_state(state.clone(), None, step);
                return;
            }
        }
        self.with_role(step, |ctx, role| {
            if let Role::Leader(leader) = role {
                leader.on_isr_failed(ctx, proposal, &outcome);
            }
        });
    }

    fn delete_records(&mut self, token: RequestToken, before: Option<Offset>, step: &mut Step) {
        if !matches!(self.role, Role::Leader(_)) {
            step.effects.push(Effect::Ack { token, result: Err(NOT_LEADER) });
            return;
        }
        self.with_role(step, |ctx, role| {
            if matches!(role, Role::Leader(leader) if leader.is_handing_over(ctx)) {
                ctx.refuse(token, NOT_LEADER);
                return;
            }
            let offsets = *ctx.log.offsets();
            let to = before.unwrap_or(offsets.high_watermark);
            let deletable = match seeded(SeededBug::DeletesUncommitted) {
                true => offsets.log_end,
                false => offsets.high_watermark,
            };
            if to > deletable {
                ctx.refuse(token, ErrorCode::OffsetOutOfRange);
                return;
            }
            if to > offsets.log_start {
                ctx.log.advance_start(to);
                ctx.emit(Effect::AdvanceLogStart { to });
            }
            let first = ctx.log.offsets().log_start;
            ctx.acknowledge(token, first);
        });
    }
}

/// The role that the metadata assigns to this replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TargetRole {
    Idle,
    Leader,
    Follower(NodeId),
}

/// A replica whose storage failed rejects every request.
fn refuse_all(event: Event, effects: &mut Vec<Effect>) {
    refuse(event, ErrorCode::KafkaStorageError, effects);
}

fn refuse(event: Event, code: ErrorCode, effects: &mut Vec<Effect>) {
    let effect = match event {
        Event::Produce(produce) => Effect::Ack { token: produce.token, result: Err(code) },
        Event::AwaitCommitted(duplicate) => Effect::Ack { token: duplicate.token, result: Err(code) },
        Event::DeleteRecords { token, .. } => Effect::Ack { token, result: Err(code) },
        Event::FollowerSubscribe(request) => {
            let reply = SubscribeReply::Refused(code);
            Effect::SubscribeReply { token: request.token, reply }
        }
        _ => return,
    };
    effects.push(effect);
}
