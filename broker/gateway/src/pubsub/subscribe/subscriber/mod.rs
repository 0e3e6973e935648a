//! One subscriber's stream: connects the client, the coordinator and the readers to the ledger.

mod responses;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status, Streaming};
use vltava_broker_core::request_memory::StreamMemory;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::caller;
use vltava_broker_grpc::{login, partition_with_id};
use vltava_model::{ErrorCode, Offset, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::pubsub::subscribe_request::Action;
use vltava_proto::pubsub::{AcknowledgeOffset, Join, SubscribeRequest};
use vltava_proto::v1::offset_query::At;
use vltava_proto::v1::subscribe_response::Event;
use vltava_proto::v1::{self, LeaveGroup};

use super::delivery::{Delivery, DeliveryCredit};
use super::ledger::DeliveryLedger;
use super::membership::{GroupMembership, lease_duration};
use super::notices::NoticeQueue;
use super::prefetch::PrefetchBuffer;
use super::reader::{ReadOutput, ReadPosition, ReaderEvent};
use super::settings::{SubscriberLimits, SubscriberSettings};
use super::window::{Allowance, DeliveryWindow};
use crate::pubsub::status::{self, from_refusal};
use crate::relay;

/// tonic reports a cancelled call like a closed sending side. Only its response stream is then dropped as well.
const CANCELLATION_WAIT: Duration = Duration::from_millis(100);
/// How long the last commit, and then leaving the group, may take.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stream that has to end waits for its deliveries to be acknowledged.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the coordinator waits for a revoked partition. Each delivery has its own timeout, which this broker
/// enforces, so a member that acknowledges in time must not run into this one.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
/// The largest message that most gRPC libraries accept by default.
const USUAL_MESSAGE_BYTES_MAX: usize = 4 << 20;

struct SubscribedTopic {
    id: TopicId,
    /// At the time of the join.
    partition_count: u32,
}

/// Nothing more is delivered, and the stream ends when the earlier deliveries are acknowledged.
struct PendingEnd {
    status: Status,
    deadline: Instant,
}

type Deliveries = mpsc::Sender<Result<Delivery, Status>>;

pub struct Subscriber {
    state: Arc<BrokerState>,
    caller: Caller,
    group: String,
    member_id: String,
    topics: BTreeMap<Arc<str>, SubscribedTopic>,
    settings: SubscriberSettings,
    /// The coordinator names revoked partitions without their topic ids.
    assigned_topics: BTreeMap<String, TopicId>,
    membership: GroupMembership,
    ledger: DeliveryLedger,
    buffer: PrefetchBuffer,
    throttled_until: Instant,
    next_warning: Instant,
    pending_end: Option<PendingEnd>,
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
        let membership =
            GroupMembership::join(&state, &caller, &join, RELEASE_TIMEOUT).await.map_err(from_refusal)?;
        let now = Instant::now();
        Ok(Self {
            ledger: DeliveryLedger::new(
                DeliveryWindow::new(settings.unacknowledged_max, settings.acknowledge_timeout, now),
                NoticeQueue::new(settings.has_notices),
                lease_duration(&state),
                now,
            ),
            buffer: PrefetchBuffer::new(state.clone(), join.group.clone(), settings),
            state,
            caller,
            group: join.group,
            member_id: join.member_id,
            topics,
            settings,
            assigned_topics: BTreeMap::new(),
            membership,
            throttled_until: now,
            next_warning: now,
            pending_end: None,
            limits: limits.clone(),
            _limit: limit,
        })
    }

    pub fn member_id(&self) -> &str {
        &self.member_id
    }

    pub async fn run(
        mut self,
        memory: StreamMemory,
        mut inbound: Streaming<SubscribeRequest>,
        out: Deliveries,
    ) {
        let caller = self.caller.clone();
        let result = tokio::select! {
            biased;
            end = caller.wait_for_session_end() => Err(login::gateway_status_of(end)),
            result = self.serve(&memory, &mut inbound, &out) => result,
        };
        self.buffer.clear();
        self.warn_of_large_record();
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

    /// The client's library rejects a message above its limit with an error that cannot name the record.
    fn warn_of_large_record(&self) {
        let Some(large) = self.ledger.open_deliveries().find(|it| it.work.bytes > USUAL_MESSAGE_BYTES_MAX)
        else {
            return;
        };
        tracing::warn!(
            group = ?self.group,
            topic = self.ledger.topic(large.partition),
            partition = %large.partition.partition,
            offset = %large.first,
            bytes = large.work.bytes,
            "a subscription ended at a record above gRPC's default message limit: raise the subscriber's limit, or let it \
             skip such records with max_message_bytes"
        );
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
        memory: &StreamMemory,
        inbound: &mut Streaming<SubscribeRequest>,
        out: &Deliveries,
    ) -> Result<(), Status> {
        let mut published = self.state.metadata_published();
        published.mark_changed();
        let mut is_confirmed = false;
        loop {
            // A client that publishes after the confirmation must get its own record.
            if !is_confirmed
                && (matches!(self.settings.start, At::Earliest(_)) || self.ledger.is_positioned())
            {
                // If the channel is full, a delivery confirms the join.
                let _ = out.try_send(Ok(Delivery::default()));
                is_confirmed = true;
            }
            let now = Instant::now();
            // Chunks without records do not count for the choice of a partition, and may come first afterwards.
            self.pass_empty_chunks(now);
            let confined_until = self.confine_buffer(now);
            self.pass_empty_chunks(now);
            let allowance = self.allowance(now);
            self.membership.send(self.ledger.take_actions(now));
            self.check_end(now)?;
            let has_notices = !self.ledger.notices.is_empty();
            let (is_deliverable, retry_at) = match allowance {
                Allowance::Now(_) => (!has_notices, None),
                Allowance::Later(retry_at) => (false, retry_at),
            };
            let drained_at = self.pending_end.as_ref().map(|end| end.deadline);
            let wake_at = [
                self.ledger.next_deadline(),
                self.buffer.evict_expired(now),
                retry_at,
                drained_at,
                confined_until,
            ]
            .into_iter()
            .flatten()
            .min();
            let first_bytes = self.buffer.peek().map_or(0, |first| first.first_record_bytes());
            let writable =
                async { (out.reserve().await, DeliveryCredit::acquire(memory, first_bytes).await) };
            // Whatever can stop a delivery comes before it, and acknowledgements before their timeout.
            tokio::select! {
                biased;
                Ok(()) = published.changed() => {
                    self.check_subscription().map_err(from_refusal)?;
                    self.check_leaders();
                }
                event = self.membership.receive() => self.handle_group_event(event.map_err(from_refusal)?)?,
                request = inbound.message() => match request.map_err(explain_input_error)? {
                    Some(request) => self.handle_request(request)?,
                    None => return Ok(()),
                },
                () = out.closed() => return Ok(()),
                () = tokio::time::sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => self.check_progress()?,
                event = self.buffer.receive() => self.handle_reader_event(event).map_err(from_refusal)?,
                Ok(slot) = out.reserve(), if has_notices => slot.send(Ok(self.next_notices())),
                (Ok(slot), credit) = writable, if is_deliverable => {
                    if let Some(delivery) = self.next_delivery(credit).map_err(from_refusal)? {
                        slot.send(Ok(delivery));
                    }
                }
            }
        }
    }

    fn check_subscription(&self) -> Result<(), Refusal> {
        caller::check_read(&self.caller, &Resource::Group(&self.group))?;
        let image = self.state.image();
        self.topics.iter().try_for_each(|(name, subscribed)| {
            caller::check_read(&self.caller, &Resource::Topic(name))?;
            image
                .topic_named(name)
                .filter(|topic| topic.id == subscribed.id)
                .map(drop)
                .ok_or_else(|| deleted(name))
        })
    }

    fn check_leaders(&mut self) {
        let image = self.state.image();
        self.ledger
            .check_leaders(|partition| image.partition(partition).is_none_or(|it| it.leader.is_some()));
    }

    /// Ends the stream once its deliveries are acknowledged, so that they are not repeated.
    fn begin_end(&mut self, status: Status, now: Instant) {
        self.buffer.clear();
        self.pending_end.get_or_insert(PendingEnd { status, deadline: now + DRAIN_TIMEOUT });
    }

    /// Fails if the stream has to end now.
    fn check_end(&mut self, now: Instant) -> Result<(), Status> {
        if self.state.is_stopping.load(Ordering::Acquire) && self.pending_end.is_none() {
            let message = "the broker is shutting down: subscribe again with the same member_id";
            self.begin_end(from_refusal(Refusal::new(ErrorCode::BrokerNotAvailable, message)), now);
        }
        if self.ledger.notices.is_overflowing(self.ledger.partition_count()) {
            let message = "too many notices are unread: keep reading the stream";
            return Err(status::with_code(Code::Aborted, Refusal::new(ErrorCode::RequestTimedOut, message)));
        }
        let is_drained = self.ledger.oldest_delivery().is_none();
        self.pending_end
            .take_if(|end| is_drained || end.deadline <= now)
            .map_or(Ok(()), |end| Err(end.status))
    }

    fn check_progress(&mut self) -> Result<(), Status> {
        let is_overdue = self.ledger.check_overdue(Instant::now());
        let Some((id, delivery)) = self.ledger.oldest_delivery().filter(|_| is_overdue) else {
            return Ok(());
        };
        let message = format!(
            "delivery {id}, from offset {} of {}-{}, was not acknowledged in time, so the member has lost its \
             partitions: acknowledge every delivery, or raise acknowledge_timeout_ms",
            delivery.first,
            self.ledger.topic(delivery.partition),
            delivery.partition.partition
        );
        self.state.metrics.overdue_deliveries.add(1);
        tracing::warn!(group = ?self.group, member = ?self.member_id, "a subscriber is stuck: {message}");
        Err(status::with_code(Code::Aborted, Refusal::new(ErrorCode::FencedMemberEpoch, message)))
    }

    fn handle_request(&mut self, request: SubscribeRequest) -> Result<(), Status> {
        match request.action {
            Some(Action::Acknowledge(id)) if self.ledger.acknowledge(id, Instant::now()) => Ok(()),
            Some(Action::Acknowledge(id)) => Err(status::invalid(format!(
                "this stream had no delivery {id}: acknowledge a delivery on the stream that sent it"
            ))),
            Some(Action::AcknowledgeOffset(request)) => self.acknowledge_offset(&request),
            Some(Action::Join(_)) | None => {
                Err(status::invalid("every message after the join must be an acknowledgement"))
            }
        }
    }

    fn acknowledge_offset(&mut self, request: &AcknowledgeOffset) -> Result<(), Status> {
        let AcknowledgeOffset { topic, partition: index, offset } = request;
        let Some(id) = self.assigned_topics.get(topic) else {
            return Err(status::invalid("this stream has delivered no records of the acknowledged topic"));
        };
        let partition = TopicPartition::new(*id, PartitionIndex::new(*index));
        // The coordinator can assign a partition before this broker knows of it.
        let exists =
            !self.ledger.topic(partition).is_empty() || self.state.image().partition(partition).is_some();
        if exists && self.ledger.acknowledge_offset(partition, Offset::new(*offset), Instant::now()) {
            return Ok(());
        }
        Err(status::invalid(format!(
            "this stream has not delivered offset {offset} of {topic}-{index}: acknowledge the offset of the last \
             processed record, on the stream that sent it"
        )))
    }

    fn handle_group_event(&mut self, event: Option<Event>) -> Result<(), Status> {
        match event {
            Some(Event::Assigned(assigned)) => {
                for new in assigned.partitions {
                    let partition = partition_with_id(&new.topic_id, new.partition).map_err(from_refusal)?;
                    let position = new.committed_offset.map(Offset::new);
                    self.ledger.assign(partition, &new);
                    match self.topics.get(new.topic.as_str()) {
                        Some(topic) if topic.id == partition.topic => {
                            // All records of an added partition are newer than the subscription.
                            let start = if new.partition < topic.partition_count {
                                self.settings.start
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
                self.check_leaders();
            }
            Some(Event::Revoked(revoked)) => {
                for old in revoked.partitions {
                    let Some(topic) = self.assigned_topics.get(&old.topic) else { continue };
                    let partition = TopicPartition::new(*topic, PartitionIndex::new(old.partition));
                    self.buffer.stop(partition);
                    self.ledger.revoke(partition);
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
}

fn deleted(topic: &str) -> Refusal {
    Refusal::new(ErrorCode::UnknownTopicId, format!("topic '{topic}' was deleted"))
}

/// A status with a source comes from a broken connection, after which the client may resume.
fn explain_input_error(status: Status) -> Status {
    if std::error::Error::source(&status).is_some() { Status::unavailable(status.message()) } else { status }
}
