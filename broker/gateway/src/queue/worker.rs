//! One worker's stream: hands it as many jobs as it has granted, and passes on what it says of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tonic::{Status, Streaming};
use vltava_broker_core::configs;
use vltava_broker_core::request_memory::StreamMemory;
use vltava_broker_core::requests::{Caller, Operation, Resource, SessionEnd, authorise, target};
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::caller;
use vltava_broker_grpc::plain::memory_size;
use vltava_broker_grpc::share::heartbeat::CLIENT_ID_MAX;
use vltava_broker_grpc::share::messages::{self, invalid};
use vltava_broker_grpc::{login, quotas};
use vltava_broker_queues::queues::dead_letters::topic::check_no_loop;
use vltava_coordinator::GroupId;
use vltava_model::access::QuotaKey;
use vltava_model::{ErrorClass, ErrorCode, NodeId, Refusal, TopicPartition};
use vltava_proto::status::{self, from_refusal};
use vltava_proto::v1::share_consume_response::Event as LeaderEvent;
use vltava_proto::v1::work_request::Action;
use vltava_proto::v1::work_response::Event;
use vltava_proto::v1::{
    AcknowledgeType, AcknowledgedRange, DeliveredRecords, ErrorDetail, Job, JobResult, JoinQueue,
    WorkRequest, WorkResponse,
};

use super::job_memory::{JobMemory, JobPermits};
use super::jobs::{Jobs, Lock};
use super::leader::{LeaderSession, SessionEvent, SessionId};
use super::linger::Linger;
use super::membership::{self, Assignment};
use super::setup;
use super::turns::Turns;
use crate::relay;

const GRANT_MAX: u32 = 1000;
/// The worker's messages are not read while so many have no result.
const UNCONFIRMED_MAX: usize = 2 * GRANT_MAX as usize;
/// A longer reason is not sent on: the leader keeps less of it anyway.
const REASON_BYTES_MAX: usize = 1024;
/// Before a partition or a leader is tried again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long the last results are waited for.
const END_TIMEOUT: Duration = Duration::from_secs(15);

type Responses = mpsc::Sender<Result<(WorkResponse, JobPermits), Status>>;

pub struct Worker {
    state: Arc<BrokerState>,
    caller: Caller,
    group: GroupId,
    is_paused: watch::Sender<bool>,
    out: Responses,
    assignment: watch::Receiver<Assignment>,
    sessions: BTreeMap<SessionId, LeaderSession>,
    last_session: SessionId,
    events: (mpsc::Sender<SessionEvent>, mpsc::Receiver<SessionEvent>),
    turns: Turns,
    linger: Linger,
    jobs: Jobs,
    memory: JobMemory,
    /// When the partitions are next matched with their leaders.
    route_at: Option<Instant>,
    throttled_until: Instant,
}

fn checked_grant(grant: u32) -> Result<u32, Refusal> {
    Some(grant)
        .filter(|it| *it <= GRANT_MAX)
        .ok_or_else(|| invalid(format!("a grant must not exceed {GRANT_MAX}")))
}

fn range(acknowledge_type: AcknowledgeType, offset: u64) -> AcknowledgedRange {
    let r#type = acknowledge_type.into();
    AcknowledgedRange { first_offset: offset, last_offset: offset, r#type, ..AcknowledgedRange::default() }
}

impl Worker {
    pub async fn join(
        state: Arc<BrokerState>,
        caller: Caller,
        memory: StreamMemory,
        join: JoinQueue,
        out: Responses,
    ) -> Result<Self, Refusal> {
        let group = GroupId::from(join.group_id.clone());
        authorise(&caller, Operation::Read, &Resource::Group(group.as_str()))?;
        if join.group_id.is_empty() {
            return Err(Refusal::new(ErrorCode::InvalidGroupId, "the group id must not be empty"));
        }
        if join.client_id.len() > CLIENT_ID_MAX {
            return Err(invalid(format!("client_id can have at most {CLIENT_ID_MAX} bytes")));
        }
        let grant = checked_grant(join.grant)?.max(1);
        let mut first = None;
        for name in &join.topics {
            first.get_or_insert(relay::find_topic(&state, &caller, Operation::Read, name).await?);
        }
        let first = first.ok_or_else(|| invalid("a worker must name topics"))?;
        state.require_metadata()?;
        setup::prepare(&state, &caller, &group, &first).await?;
        join.topics.iter().try_for_each(|name| check_no_loop(&state, &group, name))?;
        let is_paused = watch::Sender::new(false);
        let mut jobs = Jobs::default();
        jobs.grant = grant;
        Ok(Self {
            assignment: membership::join(state.clone(), &join, is_paused.subscribe()),
            state,
            caller,
            group,
            is_paused,
            out,
            sessions: BTreeMap::new(),
            last_session: 0,
            events: mpsc::channel(1),
            turns: Turns::default(),
            linger: Linger::default(),
            jobs,
            memory: JobMemory::new(memory),
            route_at: None,
            throttled_until: Instant::now(),
        })
    }

    pub async fn run(mut self, inbound: Streaming<WorkRequest>) {
        let caller = self.caller.clone();
        let ended = tokio::select! {
            ended = self.serve(inbound) => ended,
            end = caller.wait_for_session_end() => Err(login::gateway_status_of(end)),
        };
        // The attempts of its jobs do not count if the broker has ended the stream. They do after an expiry, or a job that
        // outlasts every token would run for ever.
        let is_orderly = matches!(ended, Ok(true))
            || self.state.is_stopping.load(Ordering::Acquire)
            || caller.session_end() == Some(SessionEnd::UserDeleted);
        // After a timeout the worker finds results missing.
        let _ = tokio::time::timeout(END_TIMEOUT, self.end(is_orderly)).await;
        if let Err(status) = ended {
            // It may have disconnected.
            let _ = tokio::time::timeout(END_TIMEOUT, self.out.send(Err(status))).await;
        }
    }

    /// Returns whether the worker has sent `close`.
    async fn serve(&mut self, mut inbound: Streaming<WorkRequest>) -> Result<bool, Status> {
        let mut published = self.state.metadata_published();
        let mut timer = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let now = Instant::now();
            if self.route_at.take_if(|at| *at <= now).is_some() {
                self.forget_moved_locks().await?;
                self.route().map_err(from_refusal)?;
            }
            self.hand_out().await?;
            self.maintain_waiting_jobs(now);
            if !self.jobs.has_surplus() {
                self.memory.release();
            }
            let unsent = self.sessions.values().map(|it| it.acknowledgements.unsent()).sum();
            let ask_at = self.linger.deadline(unsent, self.jobs.held_count(), now).or_else(|| self.ask(now));
            let wake_at = [ask_at, self.route_at, self.jobs.next_due()].into_iter().flatten().min();
            let unconfirmed: usize = self.sessions.values().map(|it| it.acknowledgements.unconfirmed()).sum();
            // Setting a timer may wake another thread, so the same one serves all turns.
            if let Some(at) = wake_at.filter(|at| *at != timer.deadline()) {
                timer.as_mut().reset(at);
            }
            tokio::select! {
                message = inbound.message(), if unconfirmed < UNCONFIRMED_MAX => match message?.map(|it| it.action) {
                    None => return Ok(false),
                    Some(Some(Action::Close(_))) => return Ok(true),
                    Some(action) => self.handle_action(action).await?,
                },
                Some(event) = self.events.1.recv() => self.handle_event(event).await?,
                // The sender ends only after an error, which stays in the assignment.
                _ = self.assignment.changed() => self.route_at = Some(now),
                _ = published.changed() => self.route_at = Some(now),
                () = &mut timer, if wake_at.is_some() => {}
                () = self.memory.advance() => {}
                () = self.out.closed() => return Ok(false),
            }
        }
    }

    async fn end(&mut self, is_orderly: bool) {
        if !is_orderly {
            for lock in self.jobs.held_locks() {
                self.acknowledge(lock, AcknowledgeType::Abandon);
            }
        }
        self.jobs = Jobs::default();
        self.memory.release();
        self.sessions.values_mut().for_each(|session| session.end(self.state.image().level()));
        while !self.sessions.is_empty()
            && let Some(event) = self.events.1.recv().await
        {
            // The stream ends anyway.
            let _ = self.handle_event(event).await;
        }
    }

    async fn send(&self, event: Event, permits: JobPermits) -> Result<(), Status> {
        let sent = self.out.send(Ok((WorkResponse { event: Some(event) }, permits))).await;
        sent.map_err(|_| Status::cancelled("the client has disconnected"))
    }

    /// Checked for each job, so that a revoked permission takes effect at once.
    fn check_permission(&self, resource: &Resource<'_>) -> Result<(), Status> {
        caller::check_read(&self.caller, resource).map_err(from_refusal)
    }

    /// Gives each leader's session its partitions.
    fn route(&mut self) -> Result<(), Refusal> {
        let mut by_leader: BTreeMap<NodeId, BTreeSet<TopicPartition>> = BTreeMap::new();
        for partition in self.assignment.borrow_and_update().clone()? {
            // One without a leader gets one with new metadata.
            if let Ok(leader) = target::leader(&self.state, partition) {
                by_leader.entry(leader).or_default().insert(partition);
            }
        }
        for session in self.sessions.values_mut() {
            session.set_partitions(by_leader.remove(&session.leader).unwrap_or_default());
        }
        for (leader, partitions) in by_leader {
            self.last_session += 1;
            let events = (self.last_session, self.events.0.clone());
            let mut session = LeaderSession::open(self.state.clone(), leader, self.group.to_string(), events);
            session.set_partitions(partitions);
            self.sessions.insert(self.last_session, session);
        }
        Ok(())
    }

    /// A new leader delivers the records again, even if the old one has not noticed its replacement yet.
    async fn forget_moved_locks(&mut self) -> Result<(), Status> {
        let image = self.state.image();
        let watched = self.jobs.lose(|lock| {
            let leader = image.partition(lock.partition).and_then(|partition| partition.leader);
            leader != self.sessions.get(&lock.session).map(|session| session.leader)
        });
        self.report_lost(watched).await
    }

    async fn report_lost(&self, ids: Vec<u64>) -> Result<(), Status> {
        for id in ids {
            let message = "the job's lock has expired, or its leader has changed: it is delivered again";
            self.send_result(id, Some(Refusal::new(ErrorCode::InvalidRecordState, message).into())).await?;
        }
        Ok(())
    }

    async fn hand_out(&mut self) -> Result<(), Status> {
        while let Some(job) = self.jobs.hand_out(Instant::now()) {
            let permitted = self
                .check_permission(&Resource::Group(self.group.as_str()))
                .and_then(|()| self.check_permission(&Resource::Topic(&job.topic)));
            // The worker never gets the job, so the attempt must not count.
            permitted.inspect_err(|_| self.jobs.remove(job.id))?;
            let wait = quotas::record_bytes(
                &self.caller,
                QuotaKey::ConsumerByteRate,
                prost::Message::encoded_len(&job),
            );
            self.throttled_until = Instant::now() + wait;
            self.send(Event::Job(job), self.memory.permits()).await?;
        }
        Ok(())
    }

    fn maintain_waiting_jobs(&mut self, now: Instant) {
        while let Some(lock) = self.jobs.take_overdue(now) {
            self.acknowledge(lock, AcknowledgeType::GiveBack);
            self.turns.gave_back(lock.session);
        }
        if let Some(lock) = self.jobs.take_renewal(now) {
            self.acknowledge(lock, AcknowledgeType::Renew);
        }
    }

    /// The worker gets no result for this.
    fn acknowledge(&mut self, lock: Lock, acknowledge_type: AcknowledgeType) {
        if let Some(session) = self.sessions.get_mut(&lock.session) {
            session.acknowledgements.add(lock.partition, range(acknowledge_type, lock.offset), None);
        }
    }

    /// Sends the acknowledgements, and grants the leaders credit for as many records as there is room for. Returns the time at
    /// which that has to be repeated.
    fn ask(&mut self, now: Instant) -> Option<Instant> {
        let throttled_until = Some(self.throttled_until).filter(|until| *until > now);
        let room = if throttled_until.is_some() || self.memory.is_waiting() { 0 } else { self.jobs.room() };
        let only = if room > 0 { self.turns.only(now) } else { None };
        for (id, session) in &mut self.sessions {
            session.send_acknowledgements(self.state.image.load().level());
            session.ask_for(if only.is_none_or(|(only, _)| only == *id) { room } else { 0 });
        }
        throttled_until.or(only.map(|(_, until)| until))
    }

    async fn handle_action(&mut self, action: Option<Action>) -> Result<(), Status> {
        self.check_permission(&Resource::Group(self.group.as_str()))?;
        let (id, acknowledge_type, mut reason, delay_ms) = match action {
            Some(Action::Grant(grant)) => {
                self.jobs.grant = checked_grant(grant).map_err(from_refusal)?;
                self.is_paused.send_replace(grant == 0);
                return Ok(());
            }
            Some(Action::Watch(id)) if self.jobs.lock(id).is_none() => {
                return self.report_lost(vec![id]).await;
            }
            Some(Action::Watch(id)) => {
                self.jobs.watch(id);
                return Ok(());
            }
            Some(Action::Accept(id)) => (id, AcknowledgeType::Accept, String::new(), None),
            Some(Action::Extend(id)) => (id, AcknowledgeType::Renew, String::new(), None),
            Some(Action::GiveBack(id)) => (id, AcknowledgeType::GiveBack, String::new(), None),
            Some(Action::Release(it)) => (it.id, AcknowledgeType::Release, it.reason, it.delay_ms),
            Some(Action::Reject(it)) => (it.id, AcknowledgeType::Reject, it.reason, None),
            Some(Action::Join(_) | Action::Close(_)) => {
                return Err(from_refusal(invalid("a stream can join only once")));
            }
            None => {
                return Err(from_refusal(invalid("the message has no action that this broker knows")));
            }
        };
        delay_ms.map(messages::delay).transpose().map_err(from_refusal)?;
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        if !self.jobs.is_held(id) {
            let refusal =
                Refusal::new(ErrorCode::InvalidRecordState, format!("the worker holds no job {id}"));
            return self.send_result(id, Some(refusal.into())).await;
        }
        let is_late =
            acknowledge_type == AcknowledgeType::GiveBack && self.jobs.has_expired(id, Instant::now());
        let lock = self.jobs.lock(id).filter(|_| !is_late);
        if acknowledge_type != AcknowledgeType::Renew {
            self.jobs.remove(id);
        }
        if let Some(lock) = lock
            && let Some(session) = self.sessions.get_mut(&lock.session)
        {
            let range = AcknowledgedRange { reason, delay_ms, ..range(acknowledge_type, lock.offset) };
            session.acknowledgements.add(lock.partition, range, Some(id));
            return Ok(());
        }
        self.report_lost(vec![id]).await
    }

    async fn send_result(&self, id: u64, error: Option<ErrorDetail>) -> Result<(), Status> {
        self.send(Event::Result(JobResult { id, error }), JobPermits::new()).await
    }

    async fn handle_event(&mut self, (id, event): SessionEvent) -> Result<(), Status> {
        let Some(session) = self.sessions.get_mut(&id) else { return Ok(()) };
        let failure = match event {
            Ok(LeaderEvent::Delivered(delivered)) => {
                session.mark_delivered();
                return self.add_jobs(id, delivered).await;
            }
            Ok(LeaderEvent::Acknowledged(result)) => {
                for JobResult { id, error } in session.acknowledgements.confirm(result) {
                    self.send_result(id, error).await?;
                }
                return Ok(());
            }
            Ok(LeaderEvent::Failed(failed)) => {
                session.mark_failed(
                    messages::partition(&failed.partition.unwrap_or_default()).map_err(from_refusal)?,
                );
                let error = failed.error.unwrap_or_default();
                Refusal::new(status::code_of(&error), error.message)
            }
            Err(refusal) => {
                let unconfirmed = std::mem::take(&mut session.acknowledgements).into_jobs();
                self.sessions.remove(&id);
                let watched = self.jobs.lose(|lock| lock.session == id);
                self.report_lost(watched).await?;
                self.turns.served(id);
                for job in unconfirmed {
                    self.send_result(job, Some(refusal.clone().into())).await?;
                }
                refusal
            }
        };
        self.route_at.get_or_insert(Instant::now() + RETRY_BACKOFF);
        // The next heartbeat makes a deleted group anew, and drops the partitions of a deleted topic.
        let passes = matches!(failure.code, ErrorCode::GroupIdNotFound | ErrorCode::UnknownTopicId);
        if passes || failure.code.class() != ErrorClass::GiveUp { Ok(()) } else { Err(from_refusal(failure)) }
    }

    async fn add_jobs(&mut self, session: SessionId, delivered: DeliveredRecords) -> Result<(), Status> {
        let partition =
            messages::partition(&delivered.partition.unwrap_or_default()).map_err(from_refusal)?;
        self.turns.served(session);
        // A deleted topic's records are not delivered again.
        let Some(topic) = self.state.image().topic(partition.topic).map(|it| it.name.clone()) else {
            return Ok(());
        };
        // A message about an earlier delivery of the same record must not affect its new lock.
        let offsets: BTreeSet<u64> =
            delivered.records.iter().filter_map(|it| Some(it.record.as_ref()?.offset)).collect();
        let watched = self.jobs.lose(|lock| lock.partition == partition && offsets.contains(&lock.offset));
        let bytes = delivered.records.iter().filter_map(|it| it.record.as_ref()).map(memory_size).sum();
        if !self.memory.admit(bytes) {
            for offset in offsets {
                self.acknowledge(Lock { session, partition, offset }, AcknowledgeType::GiveBack);
            }
            self.turns.gave_back(session);
            return self.report_lost(watched).await;
        }
        let config = configs::share_group(&self.state.image(), &self.state.options, self.group.as_str());
        let now = Instant::now();
        for held in delivered.records {
            let lock = Lock { session, partition, offset: held.record.as_ref().map_or(0, |it| it.offset) };
            let job = Job {
                id: 0,
                topic: topic.to_string(),
                partition: partition.partition.get(),
                is_ordered: config.keeps_key_order && held.record.as_ref().is_some_and(|it| it.key.is_some()),
                record: held.record,
                attempt: held.delivery_count,
                lock_duration_ms: delivered.lock_duration_ms,
                has_fixed_lock: !config.allows_renewal,
            };
            self.jobs.add(lock, job, delivered.needs_isolation, now);
        }
        self.report_lost(watched).await
    }
}
