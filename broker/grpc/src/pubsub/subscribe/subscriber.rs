//! One subscriber's stream: connects the client, the coordinator and the readers to the ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status, Streaming};
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::state::BrokerState;
use vltava_model::access::QuotaKey;
use vltava_model::{ErrorCode, Offset, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::pubsub::subscribe_request::Action;
use vltava_proto::pubsub::{Join, SubscribeRequest};
use vltava_proto::v1::offset_query::At;
use vltava_proto::v1::subscribe_response::Event;
use vltava_proto::v1::{self, LeaveGroup};

use super::delivery::{Delivery, DeliveryCredit};
use super::ledger::DeliveryLedger;
use super::membership::{GroupMembership, lease_duration};
use super::prefetch::PrefetchBuffer;
use super::reader::{ReadOutput, ReadPosition, ReaderEvent, detach};
use super::settings::{SubscriberLimits, SubscriberSettings};
use crate::pubsub::status::{self, from_refusal};
use crate::{login, partition_with_id, quotas, relay};

/// tonic reports a cancelled call like a closed sending side. Only its response stream is then dropped as well.
const CANCELLATION_WAIT: Duration = Duration::from_millis(100);
/// How long the last commit, and then leaving the group, may take.
const END_TIMEOUT: Duration = Duration::from_secs(10);

struct SubscribedTopic {
    id: TopicId,
    /// At the time of the join.
    partition_count: u32,
}

type Deliveries = mpsc::Sender<Result<Delivery, Status>>;

pub struct Subscriber {
    state: Arc<BrokerState>,
    caller: Caller,
    group: String,
    member_id: String,
    topics: BTreeMap<Arc<str>, SubscribedTopic>,
    start: At,
    /// The coordinator names revoked partitions without their topic ids.
    assigned_topics: BTreeMap<String, TopicId>,
    membership: GroupMembership,
    ledger: DeliveryLedger,
    buffer: PrefetchBuffer,
    throttled_until: Instant,
    limits: SubscriberLimits,
    _limit: OwnedSemaphorePermit,
}

impl Subscriber {
    pub async fn join(
        state: Arc<BrokerState>,
        caller: Caller,
        mut join: Join,
        limits: &SubscriberLimits,
    ) -> Result<Self, Status> {
        let settings = SubscriberSettings::parse(&join)?;
        authorise(&caller, Operation::Read, &Resource::Group(&join.group)).map_err(from_refusal)?;
        let mut topics = BTreeMap::new();
        for name in &join.topics {
            let topic =
                relay::find_topic(&state, &caller, Operation::Read, name).await.map_err(from_refusal)?;
            topics.insert(
                topic.name.clone(),
                SubscribedTopic { id: topic.id, partition_count: topic.partition_count() },
            );
        }
        let limit = limits.admit_subscriber()?;
        if join.member_id.is_empty() {
            join.member_id = format!("{:032x}", rand::random::<u128>());
        }
        let membership = GroupMembership::join(&state, &caller, &join, settings.acknowledge_timeout)
            .await
            .map_err(from_refusal)?;
        let now = Instant::now();
        Ok(Self {
            ledger: DeliveryLedger::new(
                settings.unacknowledged_max,
                settings.acknowledge_timeout,
                lease_duration(&state),
                now,
            ),
            buffer: PrefetchBuffer::new(state.clone(), join.group.clone(), settings),
            state,
            caller,
            group: join.group,
            member_id: join.member_id,
            topics,
            start: settings.start,
            assigned_topics: BTreeMap::new(),
            membership,
            throttled_until: now,
            limits: limits.clone(),
            _limit: limit,
        })
    }

    pub fn member_id(&self) -> &str {
        &self.member_id
    }

    pub async fn run(mut self, mut inbound: Streaming<SubscribeRequest>, out: Deliveries) {
        let caller = self.caller.clone();
        let result = tokio::select! {
            biased;
            status = login::end(&caller) => Err(status),
            result = self.serve(&mut inbound, &out) => result,
        };
        self.buffer.clear();
        let committed = timeout(END_TIMEOUT, self.commit_last()).await.unwrap_or_else(|_| {
            Err(Refusal::new(
                ErrorCode::RequestTimedOut,
                "the last commit timed out: its records may be delivered again",
            ))
        });
        let result = result.and(committed.map_err(from_refusal));
        let may_resume = timeout(CANCELLATION_WAIT, out.closed()).await.is_ok()
            || result
                .as_ref()
                .is_err_and(|it| matches!(it.code(), Code::Unavailable | Code::Unauthenticated));
        if !may_resume {
            self.membership.send([v1::subscribe_request::Action::Leave(LeaveGroup {})]);
            // The coordinator ends the stream when the member has left. Otherwise its session expires.
            let _ = timeout(END_TIMEOUT, async { while self.membership.receive().await.is_ok() {} }).await;
        }
        // The client may never read the status, or may have disconnected.
        drop(self);
        if let Err(status) = result {
            let _ = out.send(Err(status)).await;
        }
    }

    async fn commit_last(&mut self) -> Result<(), Refusal> {
        self.membership.send(self.ledger.take_commits(Instant::now()));
        while self.ledger.has_commits_in_flight() {
            if let Some(Event::Committed(_)) = self.membership.receive().await? {
                self.ledger.confirm_commit();
            }
        }
        Ok(())
    }

    /// Returns `Ok` when the client has closed its side or cancelled the call.
    async fn serve(
        &mut self,
        inbound: &mut Streaming<SubscribeRequest>,
        out: &Deliveries,
    ) -> Result<(), Status> {
        let mut published = self.state.metadata_published();
        published.mark_changed();
        let overdraft = Arc::new(Semaphore::new(1));
        let mut is_confirmed = false;
        loop {
            // A client that publishes after the confirmation must get its own record.
            if !is_confirmed && (matches!(self.start, At::Earliest(_)) || self.ledger.is_positioned()) {
                // If the channel is full, a delivery confirms the join.
                let _ = out.try_send(Ok(Delivery::default()));
                is_confirmed = true;
            }
            let now = Instant::now();
            while let Some(empty) = self.buffer.pop_empty() {
                self.ledger.skip_to(empty.partition, empty.position());
            }
            let is_deliverable = self.allowed_records(now) > 0;
            self.membership.send(self.ledger.take_actions(now));
            let throttled_until = Some(self.throttled_until).filter(|until| *until > now);
            let wake_at = [self.ledger.next_deadline(), self.buffer.evict_expired(now), throttled_until]
                .into_iter()
                .flatten()
                .min();
            let first_bytes = self.buffer.peek().map_or(0, |first| first.first_record_bytes());
            let budget = &self.state.relay_memory;
            let writable = async {
                (out.reserve().await, DeliveryCredit::acquire(budget, &overdraft, first_bytes).await)
            };
            // Whatever can stop a delivery comes before it, and acknowledgements before their timeout.
            tokio::select! {
                biased;
                Ok(()) = published.changed() => self.check_subscription().map_err(from_refusal)?,
                event = self.membership.receive() => self.handle_group_event(event.map_err(from_refusal)?)?,
                request = inbound.message() => match request.map_err(explain_input_error)? {
                    Some(request) => self.handle_request(request)?,
                    None => return Ok(()),
                },
                () = out.closed() => return Ok(()),
                () = tokio::time::sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => self.check_progress()?,
                event = self.buffer.receive() => self.handle_reader_event(event).map_err(from_refusal)?,
                (Ok(slot), credit) = writable, if is_deliverable => {
                    if let Some(delivery) = self.next_delivery(credit).map_err(from_refusal)? {
                        slot.send(Ok(delivery));
                    }
                }
            }
        }
    }

    fn check_subscription(&self) -> Result<(), Refusal> {
        relay::check_read(&self.caller, &Resource::Group(&self.group))?;
        let image = self.state.image();
        self.topics.iter().try_for_each(|(name, subscribed)| {
            relay::check_read(&self.caller, &Resource::Topic(name))?;
            image
                .topic_named(name)
                .filter(|topic| topic.id == subscribed.id)
                .map(drop)
                .ok_or_else(|| deleted(name))
        })
    }

    fn check_progress(&self) -> Result<(), Status> {
        let Some(id) = self.ledger.overdue_delivery(Instant::now()) else { return Ok(()) };
        let message = format!(
            "delivery {id} was not acknowledged in time, so the member has lost its partitions: acknowledge every \
             delivery, raise acknowledge_timeout_ms, or lower max_unacknowledged_records"
        );
        Err(status::with_code(Code::Aborted, Refusal::new(ErrorCode::FencedMemberEpoch, message)))
    }

    fn handle_request(&mut self, request: SubscribeRequest) -> Result<(), Status> {
        match request.action {
            Some(Action::Acknowledge(id)) if self.ledger.acknowledge(id, Instant::now()) => Ok(()),
            Some(Action::Acknowledge(id)) => Err(status::invalid(format!(
                "this stream had no delivery {id}: acknowledge a delivery on the stream that sent it"
            ))),
            Some(Action::Join(_)) | None => {
                Err(status::invalid("every message after the join must be an acknowledgement"))
            }
        }
    }

    fn handle_group_event(&mut self, event: Option<Event>) -> Result<(), Status> {
        match event {
            Some(Event::Assigned(assigned)) => {
                for new in assigned.partitions {
                    let partition = partition_with_id(&new.topic_id, new.partition).map_err(from_refusal)?;
                    let position = new.committed_offset.map(Offset::new);
                    self.ledger.assign(partition, new.topic.as_str().into(), position);
                    match self.topics.get(new.topic.as_str()) {
                        Some(topic) if topic.id == partition.topic => {
                            // All records of an added partition are newer than the subscription.
                            let start = if new.partition < topic.partition_count {
                                self.start
                            } else {
                                At::Earliest(true)
                            };
                            let position = position.map_or(ReadPosition::Lookup(start), ReadPosition::Offset);
                            self.buffer.start(partition, position, self.limits.admit_partition()?);
                        }
                        Some(_) => {
                            let message =
                                format!("topic '{}' has just been recreated: subscribe again", new.topic);
                            return Err(status::with_code(
                                Code::Unavailable,
                                Refusal::new(ErrorCode::InconsistentTopicId, message),
                            ));
                        }
                        // A member that resumes with other topics keeps its old assignment until the next rebalance.
                        None => {}
                    }
                    self.assigned_topics.insert(new.topic, partition.topic);
                }
            }
            Some(Event::Revoked(revoked)) => {
                for old in revoked.partitions {
                    let Some(topic) = self.assigned_topics.get(&old.topic) else { continue };
                    let partition = TopicPartition::new(*topic, PartitionIndex::new(old.partition));
                    self.buffer.stop(partition);
                    self.ledger.revoke(partition, Instant::now());
                }
            }
            Some(Event::Committed(_)) => self.ledger.confirm_commit(),
            Some(Event::Joined(_)) | None => {}
        }
        Ok(())
    }

    fn handle_reader_event(
        &mut self,
        ReaderEvent { partition, output, .. }: ReaderEvent,
    ) -> Result<(), Refusal> {
        match output {
            ReadOutput::Start(offset) => self.ledger.start(partition, offset, Instant::now()),
            ReadOutput::Chunk(chunk) => self.buffer.push(partition, chunk, Instant::now()),
            ReadOutput::Failure(refusal) => return self.check_subscription().and(Err(refusal)),
        }
        Ok(())
    }

    fn allowed_records(&mut self, now: Instant) -> usize {
        let first = self.buffer.peek().filter(|_| self.throttled_until <= now);
        first.map_or(0, |first| self.ledger.allow(first.partition, first.record_count(), now))
    }

    /// Asks the ledger again, because the lease may have expired while the client did not read.
    fn next_delivery(&mut self, mut credit: DeliveryCredit) -> Result<Option<Delivery>, Refusal> {
        let now = Instant::now();
        let allowed = self.allowed_records(now);
        let Some(first) = self.buffer.open_first().filter(|_| allowed > 0) else { return Ok(None) };
        let topic = self.ledger.topic(first.partition).to_owned();
        relay::check_read(&self.caller, &Resource::Group(&self.group))?;
        relay::check_read(&self.caller, &Resource::Topic(&topic))?;
        credit.bytes = quotas::limit_to_burst(&self.caller, credit.bytes);
        let start = first.position();
        let mut delivery = credit.fill(&mut first.chunk.records, allowed);
        let response = &mut delivery.response;
        first.is_split |= first.record_count() > 0;
        if first.is_split {
            detach(&mut response.records);
        }
        self.throttled_until =
            now + quotas::record_bytes(&self.caller, QuotaKey::ConsumerByteRate, response.encoded_len());
        response.delivery_id =
            self.ledger.deliver(first.partition, start..first.position(), response.records.len(), now);
        response.partition = first.partition.partition.get();
        response.topic = topic;
        self.buffer.close_first(now);
        Ok(Some(delivery))
    }
}

fn deleted(topic: &str) -> Refusal {
    Refusal::new(ErrorCode::UnknownTopicId, format!("topic '{topic}' was deleted"))
}

/// A status with a source comes from a broken connection, after which the client may resume.
fn explain_input_error(status: Status) -> Status {
    if std::error::Error::source(&status).is_some() { Status::unavailable(status.message()) } else { status }
}
