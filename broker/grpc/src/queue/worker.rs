//! One worker's stream: hands it as many jobs as it has granted, and passes on what it says of them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tonic::{Status, Streaming};
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, authorise, may, target};
use vltava_broker_core::state::BrokerState;
use vltava_broker_services::groups::share_requests;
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

use super::leader::{LeaderSession, SessionEvent, SessionId};
use super::membership::{self, Assignment};
use super::setup;
use super::turns::Turns;
use crate::share::heartbeat::CLIENT_ID_MAX;
use crate::share::messages::{self, invalid};
use crate::{await_metadata, login, quotas};

const GRANT_MAX: u32 = 1000;
/// The worker's messages are not read while so many have no result.
const UNCONFIRMED_MAX: usize = 2 * GRANT_MAX as usize;
/// A longer reason is not sent on: the leader keeps less of it anyway.
const REASON_BYTES_MAX: usize = 1024;
/// A record for which the worker has no room goes back after this time. A quick worker takes it before.
const SURPLUS_TIME: Duration = Duration::from_millis(100);
/// Before a partition or a leader is tried again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long the last results are waited for.
const END_TIMEOUT: Duration = Duration::from_secs(15);

/// Where a job is acknowledged.
#[derive(Clone, Copy)]
struct Lock {
    session: SessionId,
    partition: TopicPartition,
    offset: u64,
}

pub struct Worker {
    state: Arc<BrokerState>,
    caller: Caller,
    group: GroupId,
    grant: u32,
    out: mpsc::Sender<Result<WorkResponse, Status>>,
    assignment: watch::Receiver<Assignment>,
    sessions: BTreeMap<SessionId, LeaderSession>,
    last_session: SessionId,
    events: (mpsc::Sender<SessionEvent>, mpsc::Receiver<SessionEvent>),
    turns: Turns,
    /// Jobs that the worker has not got yet, each with the time at which it goes back.
    surplus: VecDeque<(Instant, Lock, Job)>,
    /// By their ids.
    held: BTreeMap<u64, Lock>,
    last_job: u64,
    /// When the partitions are next matched with their leaders.
    route_at: Option<Instant>,
    throttled_until: Instant,
}

fn checked_grant(grant: u32) -> Result<u32, Refusal> {
    Some(grant)
        .filter(|it| *it <= GRANT_MAX)
        .ok_or_else(|| invalid(format!("a grant is {GRANT_MAX} at most")))
}

fn range(acknowledge_type: AcknowledgeType, offset: u64) -> AcknowledgedRange {
    let r#type = acknowledge_type.into();
    AcknowledgedRange { first_offset: offset, last_offset: offset, r#type, ..AcknowledgedRange::default() }
}

impl Worker {
    pub async fn join(
        state: Arc<BrokerState>,
        caller: Caller,
        join: JoinQueue,
        out: mpsc::Sender<Result<WorkResponse, Status>>,
    ) -> Result<Self, Refusal> {
        let group = GroupId::from(join.group_id.clone());
        authorise(&caller, Operation::Read, &Resource::Group(group.as_str()))?;
        if join.group_id.is_empty() {
            return Err(Refusal::new(ErrorCode::InvalidGroupId, "a group's id is not empty"));
        }
        if join.client_id.len() > CLIENT_ID_MAX {
            return Err(invalid(format!("client_id has at most {CLIENT_ID_MAX} bytes")));
        }
        let grant = checked_grant(join.grant)?.max(1);
        let mut first = None;
        for name in &join.topics {
            await_metadata(&state, &caller, &[], name, None).await;
            let topic =
                target::topic(&state, &state.image(), &caller, Operation::Read, TopicRef::named(name))?
                    .clone();
            first.get_or_insert(topic);
        }
        let first = first.ok_or_else(|| invalid("a worker must name topics"))?;
        share_requests::check_level(&state)?;
        setup::prepare(&state, &caller, &group, &first).await?;
        Ok(Self {
            assignment: membership::join(state.clone(), &join),
            state,
            caller,
            group,
            grant,
            out,
            sessions: BTreeMap::new(),
            last_session: 0,
            events: mpsc::channel(1),
            turns: Turns::default(),
            surplus: VecDeque::new(),
            held: BTreeMap::new(),
            last_job: 0,
            route_at: None,
            throttled_until: Instant::now(),
        })
    }

    pub async fn run(mut self, inbound: Streaming<WorkRequest>) {
        let caller = self.caller.clone();
        let ended = tokio::select! {
            ended = self.serve(inbound) => ended,
            status = login::end(&caller) => Err(status),
        };
        let is_orderly = matches!(ended, Ok(true));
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
        loop {
            let now = Instant::now();
            if self.route_at.take_if(|at| *at <= now).is_some() {
                self.route().map_err(from_refusal)?;
            }
            self.hand_out().await?;
            self.give_back(now);
            let surplus_until = self.surplus.front().map(|(until, ..)| *until);
            let wake_at = [self.ask(now), self.route_at, surplus_until].into_iter().flatten().min();
            let unconfirmed: usize = self.sessions.values().map(|it| it.unconfirmed.len()).sum();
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
                () = tokio::time::sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {}
                () = self.out.closed() => return Ok(false),
            }
        }
    }

    async fn end(&mut self, is_orderly: bool) {
        self.give_back(Instant::now() + SURPLUS_TIME);
        self.sessions.values_mut().for_each(|session| session.end(is_orderly));
        while !self.sessions.is_empty()
            && let Some(event) = self.events.1.recv().await
        {
            // The stream ends anyway.
            let _ = self.handle_event(event).await;
        }
    }

    async fn send(&self, event: Event) -> Result<(), Status> {
        let sent = self.out.send(Ok(WorkResponse { event: Some(event) })).await;
        sent.map_err(|_| Status::cancelled("the client has disconnected"))
    }

    /// Only a refusal goes into the audit log. Checked for each job, so that a permission that is taken away counts at once.
    fn check_permission(&self, resource: &Resource<'_>) -> Result<(), Status> {
        match may(&self.caller, Operation::Read, resource) {
            true => Ok(()),
            false => authorise(&self.caller, Operation::Read, resource).map_err(from_refusal),
        }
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

    fn room(&self) -> u32 {
        self.grant.saturating_sub(self.held.len() as u32)
    }

    async fn hand_out(&mut self) -> Result<(), Status> {
        while self.room() > 0
            && let Some((.., job)) = self.surplus.front()
        {
            self.check_permission(&Resource::Group(self.group.as_str()))?;
            self.check_permission(&Resource::Topic(&job.topic))?;
            let Some((_, lock, job)) = self.surplus.pop_front() else { break };
            self.last_job += 1;
            self.held.insert(self.last_job, lock);
            let wait = quotas::record_bytes(
                &self.caller,
                QuotaKey::ConsumerByteRate,
                prost::Message::encoded_len(&job),
            );
            self.throttled_until = Instant::now() + wait;
            self.send(Event::Job(Job { id: self.last_job, ..job })).await?;
        }
        Ok(())
    }

    fn give_back(&mut self, now: Instant) {
        while let Some((_, lock, _)) = self.surplus.pop_front_if(|(until, ..)| *until <= now) {
            if let Some(session) = self.sessions.get_mut(&lock.session) {
                session.acknowledge(lock.partition, range(AcknowledgeType::GiveBack, lock.offset), None);
                self.turns.gave_back(lock.session);
            }
        }
    }

    /// Tells the leaders how many records there is room for. Returns when that changes by itself.
    fn ask(&mut self, now: Instant) -> Option<Instant> {
        let throttled_until = Some(self.throttled_until).filter(|until| *until > now);
        let room = if throttled_until.is_some() { 0 } else { self.room() };
        let only = if room > 0 { self.turns.only(now) } else { None };
        for (id, session) in &mut self.sessions {
            session.ask_for(if only.is_none_or(|(only, _)| only == *id) { room } else { 0 });
        }
        throttled_until.or(only.map(|(_, until)| until))
    }

    async fn handle_action(&mut self, action: Option<Action>) -> Result<(), Status> {
        self.check_permission(&Resource::Group(self.group.as_str()))?;
        let (id, acknowledge_type, mut reason, delay_ms) = match action {
            Some(Action::Grant(grant)) => {
                self.grant = checked_grant(grant).map_err(from_refusal)?;
                return Ok(());
            }
            Some(Action::Accept(id)) => (id, AcknowledgeType::Accept, String::new(), None),
            Some(Action::Extend(id)) => (id, AcknowledgeType::Renew, String::new(), None),
            Some(Action::GiveBack(id)) => (id, AcknowledgeType::GiveBack, String::new(), None),
            Some(Action::Release(it)) => (it.id, AcknowledgeType::Release, it.reason, it.delay_ms),
            Some(Action::Reject(it)) => (it.id, AcknowledgeType::Reject, it.reason, None),
            Some(Action::Join(_) | Action::Close(_)) => {
                return Err(from_refusal(invalid("a stream joins once")));
            }
            Some(Action::Watch(_)) | None => {
                return Err(from_refusal(invalid("the message has no action that this broker knows")));
            }
        };
        delay_ms.map(messages::delay).transpose().map_err(from_refusal)?;
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        let lock = match acknowledge_type {
            AcknowledgeType::Renew => self.held.get(&id).copied(),
            _ => self.held.remove(&id),
        };
        let message = match lock.map(|lock| (lock, self.sessions.get_mut(&lock.session))) {
            Some((lock, Some(session))) => {
                let range = AcknowledgedRange { reason, delay_ms, ..range(acknowledge_type, lock.offset) };
                session.acknowledge(lock.partition, range, Some(id));
                return Ok(());
            }
            Some((_, None)) => {
                "the leader that has delivered the job was lost: it is delivered again".to_owned()
            }
            None => format!("the worker holds no job {id}"),
        };
        self.send_result(id, Some(Refusal::new(ErrorCode::InvalidRecordState, message).into())).await
    }

    async fn send_result(&self, id: u64, error: Option<ErrorDetail>) -> Result<(), Status> {
        self.send(Event::Result(JobResult { id, error })).await
    }

    async fn handle_event(&mut self, (id, event): SessionEvent) -> Result<(), Status> {
        let Some(session) = self.sessions.get_mut(&id) else { return Ok(()) };
        let failure = match event {
            Ok(LeaderEvent::Delivered(delivered)) => {
                session.mark_delivered();
                return self.add_jobs(id, delivered).map_err(from_refusal);
            }
            Ok(LeaderEvent::Acknowledged(result)) => {
                let Some(job) = session.unconfirmed.pop_front().flatten() else { return Ok(()) };
                return self.send_result(job, result.errors.into_iter().find_map(|it| it.error)).await;
            }
            Ok(LeaderEvent::Failed(failed)) => {
                session.mark_failed(
                    messages::partition(&failed.partition.unwrap_or_default()).map_err(from_refusal)?,
                );
                let error = failed.error.unwrap_or_default();
                Refusal::new(status::code_of(&error), error.message)
            }
            Err(refusal) => {
                let unconfirmed = std::mem::take(&mut session.unconfirmed);
                self.sessions.remove(&id);
                self.surplus.retain(|(_, lock, _)| lock.session != id);
                self.turns.served(id);
                for job in unconfirmed.into_iter().flatten() {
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

    fn add_jobs(&mut self, session: SessionId, delivered: DeliveredRecords) -> Result<(), Refusal> {
        let partition = messages::partition(&delivered.partition.unwrap_or_default())?;
        self.turns.served(session);
        // A deleted topic's records are not delivered again.
        let Some(topic) = self.state.image().topic(partition.topic).map(|it| it.name.clone()) else {
            return Ok(());
        };
        let until = Instant::now() + SURPLUS_TIME;
        for held in delivered.records {
            let lock = Lock { session, partition, offset: held.record.as_ref().map_or(0, |it| it.offset) };
            let job = Job {
                id: 0,
                topic: topic.to_string(),
                partition: partition.partition.get(),
                record: held.record,
                attempt: held.delivery_count,
                lock_duration_ms: delivered.lock_duration_ms,
                ..Job::default()
            };
            self.surplus.push_back((until, lock, job));
        }
        Ok(())
    }
}
