//! The task behind the queue: activates this controller when it leads, decides in rounds, and proposes.
//!
//! At most one entry of this controller is in flight, and the image that decisions see is the applied one
//! plus this round's records. When the outcome of an entry is unknown, nothing more is decided in that term
//! until it is known: later decisions would rest on a guess.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use prost::Message;
use rand::RngExt;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use vltava_metadata::Image;
use vltava_model::{Level, MetadataOffset};
use vltava_proto::v1::{MetadataEntry, MetadataRecord};
use vltava_raft_store::{Command, RaftVote, VoterId};

use crate::active_term::ActiveTerm;
use crate::decide::upgrade_data::{self, DataUpgrade};
use crate::decide::{self, FirstUser, MAX_ENTRY_BYTES, View, entries, invariants};
use crate::liveness::{Liveness, SessionTimeouts};
use crate::options::FatalHook;
use crate::queue::{CompletionCallback, Job, JobResult, QueueError};
use crate::raft::formation::BootstrapParameters;
use crate::raft::leadership::{LeaderState, Leadership};
use crate::raft::local_node::LocalNode;
use crate::raft::peers::Peers;
use crate::raft::slow_leader::SlowLeader;
use crate::raft::{Raft, formation, membership};
use crate::state_machine::{ApplyOutcome, PublishedMetadata};
use crate::timing::Timing;

/// The most requests of one round.
const ROUND_REQUESTS_MAX: usize = 1_024;

/// The pause before a failed activation is retried.
const ACTIVATION_BACKOFF: Duration = Duration::from_millis(50);

/// Where the metadata ended when this controller first tried to activate in a term.
struct TermStart {
    term: u64,
    offset: u64,
}

pub(crate) struct Writer {
    pub raft: Raft,
    pub published: PublishedMetadata,
    pub jobs: mpsc::Receiver<Box<dyn Job>>,
    pub leader_state: watch::Receiver<LeaderState>,
    pub active_term: watch::Sender<Option<Arc<ActiveTerm>>>,
    pub settings: decide::Settings,
    pub first_user: Option<FirstUser>,
    pub data_upgrade: DataUpgrade,
    pub fatal: FatalHook,
    pub timing: Timing,
    pub closed_session_grace: Duration,
    pub local: Arc<LocalNode>,
    pub peers: Peers,
    pub slow_leader: SlowLeader,
}

/// Leadership was lost, or the outcome of an entry is unknown: nothing more is decided in this active term.
struct Resignation;

/// The decisions that are proposed together.
struct Round {
    /// The applied image with this round's records.
    image: Image,
    records: Vec<MetadataRecord>,
    bytes: usize,
    pending: Vec<PendingResponse>,
}

/// A response that waits for its records to be applied.
struct PendingResponse {
    /// Where its records begin.
    start: MetadataOffset,
    /// It is sent when everything below this offset is applied.
    end: MetadataOffset,
    finish: CompletionCallback,
}

impl Writer {
    /// Runs until the queue is closed.
    pub(crate) async fn run(mut self) {
        let mut term_start = None;
        loop {
            let leader_state = self.leader_state.borrow_and_update().clone();
            if leader_state.leads_in(leader_state.term) {
                let activation = self.activate(leader_state.term, &mut term_start).await;
                let is_queue_open = activation.is_err() || self.serve(leader_state.term).await;
                self.active_term.send_replace(None);
                if !is_queue_open {
                    return;
                }
                if activation.is_err() {
                    tokio::time::sleep(ACTIVATION_BACKOFF).await;
                }
                continue;
            }
            tokio::select! {
                changed = self.leader_state.changed() => if changed.is_err() { return },
                job = self.jobs.recv() => match job {
                    Some(job) => job.refuse(self.not_active()),
                    None => return,
                },
            }
        }
    }

    fn not_active(&self) -> QueueError {
        // If this node is the leader, it is not active yet, and gives no hint.
        let leader = match &self.leader_state.borrow().leadership {
            Leadership::Following { leader, .. } => Some(*leader),
            _ => None,
        };
        QueueError::NotActive { leader }
    }

    /// Writes the first records of a new cluster, and completes what the previous controller left unfinished.
    async fn activate(&mut self, term: u64, term_start: &mut Option<TermStart>) -> Result<(), Resignation> {
        self.slow_leader.reset();
        let image = self.published.image();
        let session = self.timing.session_in(&image).session_timeout;
        let timeouts = SessionTimeouts { session, closed: self.closed_session_grace };
        let active_term = Arc::new(ActiveTerm::begin(term, timeouts, &image, self.local.pauses.clone()));
        if image.cluster_id().is_none() {
            let BootstrapParameters { cluster, level } =
                formation::bootstrap_parameters(&self.raft, &self.local, &self.peers).await;
            let user = self.first_user.clone();
            let first = |view: &View| {
                decide::bootstrap::decide(view, cluster, level, user.as_ref())
                    .map(|decision| decision.records)
            };
            self.decide_internal(term, &active_term, first).await?;
        } else if image.level() < Level::LOWEST {
            self.upgrade_data(term, &active_term).await?;
        }
        // A leader keeps its own entries, and has applied them before it leads again in the same term.
        let image = self.published.image();
        term_start.take_if(|start| start.term != term);
        let start = term_start.get_or_insert(TermStart { term, offset: image.offset().get() });
        let is_first = image.activations().all(|activation| activation.metadata_offset < start.offset);
        self.decide_internal(term, &active_term, |view| {
            let activation = is_first.then(|| decide::record_evidence::activation(view));
            Ok(activation.into_iter().chain(decide::activate::decide(view).records).collect())
        })
        .await?;
        tracing::info!(term, offset = %self.published.image().offset(), "this controller is active");
        self.active_term.send_replace(Some(active_term));
        Ok(())
    }

    async fn upgrade_data(&mut self, term: u64, active_term: &ActiveTerm) -> Result<(), Resignation> {
        let controllers = membership::controller_levels(&self.raft, &self.local, &self.peers).await;
        let image = self.published.image();
        let raise = upgrade_data::decide(&image, &self.data_upgrade, self.local.node(), &controllers)
            .map_err(|why| {
                (self.fatal)(why);
                Resignation
            })?;
        self.decide_internal(term, active_term, |_| Ok(vec![raise])).await?;
        tracing::warn!(from = %image.level(), to = %Level::LOWEST, "the cluster's data is upgraded: releases before 0.6.0 can no longer open it");
        Ok(())
    }

    /// Decides and proposes something that no request asked for.
    async fn decide_internal(
        &mut self,
        term: u64,
        active_term: &ActiveTerm,
        decide: impl FnOnce(&View) -> Result<Vec<MetadataRecord>, decide::Refusal>,
    ) -> Result<(), Resignation> {
        let mut round = self.new_round();
        let liveness = active_term.liveness().clone();
        let records = decide(&self.view(&round.image, &liveness, active_term));
        let records = records.map_err(|refusal| {
            tracing::error!(
                %refusal,
                "activating this controller failed: metadata cannot change until a controller is active. Fix \
                 the logged cause, or report a bug with the log"
            );
            Resignation
        })?;
        round.add(JobResult { records, finish: Box::new(|_| {}) });
        self.propose(term, round).await
    }

    /// Decides until leadership is lost (`true`) or the queue is closed (`false`).
    async fn serve(&mut self, term: u64) -> bool {
        let Some(active_term) = self.active_term.borrow().clone() else { return true };
        loop {
            let first = tokio::select! {
                biased;
                changed = self.leader_state.changed() => {
                    if changed.is_err() {
                        return false;
                    }
                    if !self.leader_state.borrow_and_update().leads_in(term) {
                        return true;
                    }
                    continue;
                }
                () = self.slow_leader.until_due() => {
                    self.hand_over(term).await;
                    return true;
                }
                job = self.jobs.recv() => match job {
                    Some(job) => job,
                    None => return false,
                },
            };
            let round = self.decide_round(first, &active_term);
            active_term.set_committing(true);
            let proposed = self.propose(term, round).await;
            active_term.set_committing(false);
            if proposed.is_err() {
                return true;
            }
        }
    }

    /// Stays active until its lease ends, but decides nothing: an entry would renew the lease.
    async fn hand_over(&mut self, term: u64) {
        tracing::warn!(
            waited = ?self.local.log_write_time.current(),
            "this controller hands over, because its disk is full or far slower than the other voters': check the \
             disk of metadata.log.dir"
        );
        let resigned = self.leader_state.wait_for(|now| !now.leads_in(term));
        // A controller that is still the leader afterwards is activated again.
        let _ = tokio::time::timeout_at(self.slow_leader.begin(term), resigned).await;
    }

    fn new_round(&self) -> Round {
        let image = Image::clone(&self.published.image());
        Round { image, records: Vec::new(), bytes: 0, pending: Vec::new() }
    }

    fn view<'a>(&'a self, image: &'a Image, liveness: &'a Liveness, active_term: &ActiveTerm) -> View<'a> {
        let seed = rand::rng().random();
        let wall_ms = active_term.median_wall_ms(image);
        View { image, settings: &self.settings, liveness, now: active_term.now(), wall_ms, seed }
    }

    fn decide_round(&mut self, first: Box<dyn Job>, active_term: &ActiveTerm) -> Round {
        let liveness = active_term.liveness().clone();
        let mut round = self.new_round();
        let mut next = Some(first);
        while let Some(job) = next.take() {
            if job.is_awaited() {
                let decided = job.decide(&self.view(&round.image, &liveness, active_term));
                round.add(decided);
            }
            if round.pending.len() < ROUND_REQUESTS_MAX && round.bytes < MAX_ENTRY_BYTES {
                next = self.jobs.try_recv().ok();
            }
        }
        round
    }

    /// Proposes a round and sends its responses.
    async fn propose(&mut self, term: u64, round: Round) -> Result<(), Resignation> {
        let Round { records, pending, .. } = round;
        let mut pending = pending.into_iter().peekable();
        let mut base = self.published.image().offset();
        for records in entries(records) {
            let end = MetadataOffset::new(base.get() + records.len() as u64);
            while let Some(ready) = pending.next_if(|waiting| waiting.end <= base) {
                (ready.finish)(Ok(()));
            }
            if let Err(error) = self.commit(term, base, records).await {
                for PendingResponse { start, finish, .. } in pending {
                    finish(Err(match &error {
                        // A part of its records is applied already.
                        _ if start < base => QueueError::OutcomeUnknown,
                        // Nothing of it was proposed.
                        QueueError::OutcomeUnknown if start >= end => self.not_active(),
                        error => error.clone(),
                    }));
                }
                return Err(Resignation);
            }
            base = end;
        }
        for PendingResponse { finish, .. } in pending {
            finish(Ok(()));
        }
        Ok(())
    }

    /// Proposes one entry and waits until it is applied.
    async fn commit(
        &mut self,
        term: u64,
        base: MetadataOffset,
        records: Vec<MetadataRecord>,
    ) -> Result<(), QueueError> {
        let entry = MetadataEntry { base_offset: base.get(), records };
        let command = Command(Bytes::from(entry.encode_to_vec()));
        let raft = self.raft.clone();
        // An entry that a later leader truncates may exist on another controller and still be committed. So an entry is
        // proposed only while Raft leads in this term, and any error after that leaves the outcome unknown.
        if !is_leader(&raft, self.local.voter, term).await {
            return Err(self.not_active());
        }
        let proposed_at = Instant::now();
        let write = raft.client_write(command);
        tokio::pin!(write);
        loop {
            tokio::select! {
                biased;
                written = &mut write => {
                    return match written {
                        Ok(written) if ApplyOutcome::from_bytes(&written.data.outcome) == ApplyOutcome::Applied => {
                            self.slow_leader.record_commit(written.log_id.index, proposed_at.elapsed());
                            Ok(())
                        }
                        // Refused when it was applied, by every node: another leader came in between.
                        Ok(_) => Err(self.not_active()),
                        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_))) => Err(QueueError::OutcomeUnknown),
                        // This controller is shutting down.
                        Err(RaftError::Fatal(Fatal::Stopped)) => Err(QueueError::OutcomeUnknown),
                        Err(error) => {
                            tracing::error!(
                                %error,
                                "a metadata entry could not be written: the change may or may not take \
                                 effect. Check this controller's earlier errors and the disk of \
                                 metadata.log.dir"
                            );
                            Err(QueueError::OutcomeUnknown)
                        }
                    };
                }
                changed = self.leader_state.changed() => {
                    if changed.is_err() || !self.leader_state.borrow_and_update().leads_in(term) {
                        return Err(QueueError::OutcomeUnknown);
                    }
                }
            }
        }
    }
}

/// Whether Raft would append an entry of this term now.
async fn is_leader(raft: &Raft, me: VoterId, term: u64) -> bool {
    let is_mine = move |vote: &RaftVote| {
        vote.is_committed() && vote.leader_id.term == term && vote.leader_id.voted_for == me
    };
    raft.with_raft_state(move |state| is_mine(state.vote_ref())).await.unwrap_or(false)
}

impl Round {
    /// Adds a decision. Records that contradict the state or break an invariant are a bug: the decision is dropped and logged.
    fn add(&mut self, decided: JobResult) {
        let JobResult { records, finish } = decided;
        let start = self.image.offset();
        let after = self.image.replayed(start, &records).map_err(|error| error.to_string());
        let after = after
            .and_then(|after| invariants::violation(&self.image, &after, &records).map_or(Ok(after), Err));
        match after {
            Ok(after) => {
                self.image = after;
                self.bytes += records.iter().map(Message::encoded_len).sum::<usize>();
                self.records.extend(records);
                self.pending.push(PendingResponse { start, end: self.image.offset(), finish });
            }
            Err(error) => {
                tracing::error!(%error, "a controller change is inconsistent with the metadata and was dropped; this is a bug");
                finish(Err(QueueError::Refused(decide::Refusal::broken_invariant(error))));
            }
        }
    }
}

#[cfg(test)]
mod tests;
