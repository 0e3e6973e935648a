//! Consume: a share session that lasts as long as its stream.
//!
//! Three loops run beside each other, so that a fetch that waits holds up no acknowledgement, and none that is being
//! stored holds up records: one reads the client's messages, one delivers, one confirms.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use tonic::{Status, Streaming};
use vltava_broker_core::configs;
use vltava_broker_core::request_memory::{ResponsePermit, StreamMemory};
use vltava_broker_core::requests::{Caller, Operation, Resource, SessionEnd, authorise, may};
use vltava_broker_core::state::BrokerState;
use vltava_broker_queues::queues::Queues;
use vltava_broker_queues::queues::delivery::Delivery;
use vltava_broker_queues::queues::session::{FetchLimits, PendingAcknowledgements, ShareSession};
use vltava_coordinator::GroupId;
use vltava_coordinator::share_partition::Demand;
use vltava_model::access::QuotaKey;
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};
use vltava_proto::status::from_refusal;
use vltava_proto::v1::share_consume_request::Action;
use vltava_proto::v1::share_consume_response::Event;
use vltava_proto::v1::{
    AcknowledgeRecords, DeliveredRecords, OpenShareSession, RecordFormat, RecordsAcknowledged,
    ShareConsumeRequest, SharedPartitionError, SharedPartitions,
};

use super::messages::{self, invalid, partition_error, partition_to_proto};
use crate::plain::{RecordsError, Unpacker};
use crate::{fetch, login, quotas};

/// Responses that may wait for the connection.
const OUT_QUEUE: usize = 4;
/// The client's messages are not read while so many of its acknowledgements are being stored.
const UNCONFIRMED_MAX: usize = 32;
/// How long a fetch waits before the caller's permissions are checked again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The memory of the plain records in one response, in bytes.
const PLAIN_BYTES: usize = 1 << 20;

/// An event, and its share of the memory of all clients.
type BudgetedEvent = (Event, Option<ResponsePermit>);

/// The acknowledgements of one message.
struct Unconfirmed {
    correlation_id: u64,
    partitions: Vec<(TopicPartition, Result<PendingAcknowledgements, Refusal>)>,
}

/// What is left of the client's last fetch.
#[derive(Clone, Copy, Default)]
struct FetchGrant {
    records: usize,
    bytes: usize,
}

/// How the client has ended its side.
#[derive(PartialEq, Eq)]
enum InputEnd {
    Close,
    Dropped,
}

struct MemberStream {
    state: Arc<BrokerState>,
    caller: Caller,
    memory: StreamMemory,
    group: GroupId,
    format: RecordFormat,
    has_own_limit: bool,
    session: ShareSession,
    /// Those that the session fetches.
    partitions: Mutex<BTreeSet<TopicPartition>>,
    /// `None` once the client has ended its side.
    grant: watch::Sender<Option<FetchGrant>>,
    out: mpsc::Sender<Result<BudgetedEvent, Status>>,
}

/// Serves one stream. Its first message must name the group.
pub async fn serve(
    queues: &Arc<Queues>,
    sessions: &Arc<Semaphore>,
    caller: Caller,
    memory: StreamMemory,
    mut inbound: Streaming<ShareConsumeRequest>,
) -> Result<mpsc::Receiver<Result<BudgetedEvent, Status>>, Status> {
    let Some(Action::Open(open)) = inbound.message().await?.and_then(|first| first.action) else {
        return Err(from_refusal(invalid("the first message must open the share session")));
    };
    let (out, responses) = mpsc::channel(OUT_QUEUE);
    let stream = MemberStream::open(queues, caller, memory, open, out).map_err(from_refusal)?;
    let permit = sessions.clone().try_acquire_owned().map_err(|_| {
        let max = queues.state.options.groups.share_sessions_max;
        let message = format!("the broker has {max} share sessions: see group.share.max.share.sessions");
        from_refusal(Refusal::new(ErrorCode::ShareSessionLimitReached, message))
    })?;
    tokio::spawn(async move {
        let result = stream.run(inbound).await;
        stream.session.end();
        drop(permit);
        if let Err(status) = result {
            // The client may have disconnected.
            let _ = stream.out.send(Err(status)).await;
        }
    });
    Ok(responses)
}

impl MemberStream {
    fn open(
        queues: &Arc<Queues>,
        caller: Caller,
        memory: StreamMemory,
        open: OpenShareSession,
        out: mpsc::Sender<Result<BudgetedEvent, Status>>,
    ) -> Result<Self, Refusal> {
        if open.group_id.is_empty() {
            return Err(Refusal::new(ErrorCode::InvalidGroupId, "the group id must not be empty"));
        }
        let group = GroupId::from(open.group_id);
        authorise(&caller, Operation::Read, &Resource::Group(group.as_str()))?;
        queues.state.require_metadata()?;
        let mut session = ShareSession::new(queues.clone(), group.clone());
        session.is_relay = open.is_relay;
        Ok(Self {
            state: queues.state.clone(),
            caller,
            memory,
            format: fetch::record_format(open.format)?,
            has_own_limit: open.has_own_limit,
            session,
            group,
            partitions: Mutex::default(),
            grant: watch::Sender::new(Some(FetchGrant::default())),
            out,
        })
    }

    async fn run(&self, inbound: Streaming<ShareConsumeRequest>) -> Result<(), Status> {
        let (applied, unconfirmed) = mpsc::channel(UNCONFIRMED_MAX);
        let serve = async {
            let (end, ()) = tokio::try_join!(self.listen(inbound, applied), self.deliver())?;
            // Only now can nothing more be acquired.
            if end == InputEnd::Close {
                self.session.take_back();
            }
            self.session.end();
            Ok(())
        };
        tokio::select! {
            result = async { tokio::try_join!(serve, self.confirm(unconfirmed)) } => result.map(drop),
            end = self.caller.wait_for_session_end() => {
                // After an expiry the attempts count, or a record that outlasts every token would come for ever.
                if end == SessionEnd::UserDeleted {
                    self.session.take_back();
                }
                Err(login::status_of(end))
            }
        }
    }

    /// Only a refusal goes into the audit log.
    fn check_permission(&self) -> Result<(), Status> {
        let group = Resource::Group(self.group.as_str());
        match may(&self.caller, Operation::Read, &group) {
            true => Ok(()),
            false => authorise(&self.caller, Operation::Read, &group).map_err(from_refusal),
        }
    }

    async fn send(&self, event: Event, permit: Option<ResponsePermit>) -> Result<(), Status> {
        self.out.send(Ok((event, permit))).await.map_err(|_| Status::cancelled("the client has disconnected"))
    }

    async fn listen(
        &self,
        mut inbound: Streaming<ShareConsumeRequest>,
        applied: mpsc::Sender<Unconfirmed>,
    ) -> Result<InputEnd, Status> {
        let end = loop {
            let Some(message) = inbound.message().await? else { break InputEnd::Dropped };
            self.check_permission()?;
            match message.action {
                Some(Action::Partitions(partitions)) => {
                    self.set_partitions(&partitions).map_err(from_refusal)?
                }
                Some(Action::Fetch(fetch)) => {
                    let grant = FetchGrant {
                        records: fetch.max_records as usize,
                        bytes: fetch::max_bytes(fetch.max_bytes),
                    };
                    self.grant.send_replace(Some(grant));
                    self.session.interrupt();
                }
                Some(Action::Acknowledge(request)) => {
                    // Its receiver ends only with the stream.
                    let _ = applied.send(self.acknowledge(request).map_err(from_refusal)?).await;
                }
                Some(Action::Close(_)) => break InputEnd::Close,
                Some(Action::Open(_)) => {
                    return Err(from_refusal(invalid("a stream can open only one share session")));
                }
                None => {
                    return Err(from_refusal(invalid("the message has no action that this broker knows")));
                }
            }
        };
        self.grant.send_replace(None);
        self.session.stop_fetching();
        Ok(end)
    }

    fn set_partitions(&self, named: &SharedPartitions) -> Result<(), Refusal> {
        let wanted: BTreeSet<_> =
            named.partitions.iter().map(messages::partition).collect::<Result<_, _>>()?;
        let mut partitions = self.partitions.locked();
        // In two steps, so that those which go don't count towards the limit.
        self.session.update(&[], &partitions.difference(&wanted).copied().collect::<Vec<_>>())?;
        self.session.update(&wanted.iter().copied().collect::<Vec<_>>(), &[])?;
        *partitions = wanted;
        self.session.interrupt();
        Ok(())
    }

    fn forget(&self, failed: &[TopicPartition]) -> Result<(), Refusal> {
        let mut partitions = self.partitions.locked();
        failed.iter().for_each(|partition| _ = partitions.remove(partition));
        self.session.update(&[], failed)
    }

    fn acknowledge(&self, request: AcknowledgeRecords) -> Result<Unconfirmed, Refusal> {
        let mut partitions = Vec::with_capacity(request.partitions.len());
        for requested in request.partitions {
            let partition = messages::partition(&requested.partition.unwrap_or_default())?;
            let parsed: Result<Vec<_>, _> = requested.ranges.iter().map(messages::acknowledgement).collect();
            let applied =
                parsed.and_then(|parsed| self.session.acknowledge(&self.caller, partition, &parsed));
            partitions.push((partition, applied));
        }
        // Leaves the queues that it no longer fetches from, if this was the last that it held of them.
        self.session.update(&[], &[])?;
        Ok(Unconfirmed { correlation_id: request.correlation_id, partitions })
    }

    async fn confirm(&self, mut unconfirmed: mpsc::Receiver<Unconfirmed>) -> Result<(), Status> {
        while let Some(Unconfirmed { correlation_id, partitions }) = unconfirmed.recv().await {
            let mut errors = Vec::new();
            for (index, (partition, applied)) in (0..).zip(partitions) {
                if let Err(refusal) = async { applied?.wait(&self.state).await }.await {
                    errors.push(SharedPartitionError {
                        index: Some(index),
                        ..partition_error(partition, refusal)
                    });
                }
            }
            self.send(Event::Acknowledged(RecordsAcknowledged { correlation_id, errors }), None).await?;
        }
        Ok(())
    }

    async fn deliver(&self) -> Result<(), Status> {
        let mut grants = self.grant.subscribe();
        let mut is_memory_short = false;
        loop {
            let is_open = |grant: &Option<FetchGrant>| grant.is_none_or(|it| it.records > 0 && it.bytes > 0);
            let Some(grant) = grants.wait_for(is_open).await.ok().and_then(|grant| *grant) else {
                return Ok(());
            };
            quotas::wait(&self.caller, QuotaKey::ConsumerByteRate).await;
            self.check_permission()?;
            let bytes = quotas::limit_to_burst(&self.caller, grant.bytes).max(1);
            let mut permit = None;
            if is_memory_short {
                permit = Some(self.memory.acquire(fetch::reserved_bytes(bytes)).await);
                is_memory_short = false;
            }
            let limits = FetchLimits {
                demand: Demand {
                    records: grant.records,
                    has_own_limit: self.has_own_limit,
                    batch_size: None,
                },
                bytes,
                deadline: Instant::now() + CHECK_INTERVAL,
                min_bytes: 0,
            };
            let take = |bytes: usize| {
                // A session holds no memory while it waits for records.
                if bytes == 0 {
                    permit = None;
                    return Some(0);
                }
                permit = permit.take().or_else(|| self.memory.try_acquire(fetch::reserved_bytes(bytes)));
                is_memory_short = permit.is_none();
                permit.as_ref().map(|permit| permit.bytes().min(bytes))
            };
            let fetched = self.session.fetch(&self.caller, limits, take).await;
            self.send_fetched(fetched, permit).await?;
        }
    }

    async fn send_fetched(
        &self,
        fetched: Vec<(TopicPartition, Result<Delivery, Refusal>)>,
        permit: Option<ResponsePermit>,
    ) -> Result<(), Status> {
        let failed: Vec<_> =
            fetched.iter().filter(|(_, it)| it.is_err()).map(|(partition, _)| *partition).collect();
        if !failed.is_empty() {
            self.forget(&failed).map_err(from_refusal)?;
        }
        let deliveries = || fetched.iter().filter_map(|(_, result)| result.as_ref().ok());
        let bytes: usize = deliveries().map(|it| it.batches.len()).sum();
        let records = deliveries().map(Delivery::count).sum::<u64>() as usize;
        quotas::record_bytes(&self.caller, QuotaKey::ConsumerByteRate, bytes);
        self.grant.send_if_modified(|grant| {
            if let Some(grant) = grant {
                (grant.records, grant.bytes) =
                    (grant.records.saturating_sub(records), grant.bytes.saturating_sub(bytes));
            }
            false
        });
        let mut permit = permit.map(|permit| permit.resized(bytes));
        let mut fetched = fetched.into_iter().peekable();
        while let Some((partition, result)) = fetched.next() {
            // The last one is sent last.
            let permit = permit.take_if(|_| fetched.peek().is_none());
            match result {
                Ok(delivery) => self.send_records(partition, delivery, permit).await?,
                Err(refusal) => self.send(Event::Failed(partition_error(partition, refusal)), permit).await?,
            }
        }
        Ok(())
    }

    async fn send_records(
        &self,
        partition: TopicPartition,
        Delivery { batches, acquired, needs_isolation }: Delivery,
        permit: Option<ResponsePermit>,
    ) -> Result<(), Status> {
        let config = configs::share_group(&self.state.image(), &self.state.options, self.group.as_str());
        let empty = DeliveredRecords {
            partition: Some(partition_to_proto(partition)),
            lock_duration_ms: config.lock_duration.as_millis().try_into().unwrap_or(u32::MAX),
            needs_isolation,
            ..DeliveredRecords::default()
        };
        if self.format == RecordFormat::Batches {
            let acquired = acquired.iter().map(messages::acquired_range).collect();
            return self
                .send(Event::Delivered(DeliveredRecords { batches, acquired, ..empty }), permit)
                .await;
        }
        let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else { return Ok(()) };
        let unreadable = |error: RecordsError| from_refusal(error.into());
        let mut unpacker = Unpacker::new(batches, first.first, Offset::MAX).map_err(unreadable)?;
        loop {
            // A few bytes may decompress to many, which must not block a runtime worker.
            let is_compressed = unpacker.is_compressed();
            let unpack = move || (unpacker.next_chunk(PLAIN_BYTES), unpacker);
            let unpacked = if is_compressed { vltava_threads::offload(unpack).await } else { Ok(unpack()) };
            let (chunk, rest) =
                unpacked.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
            let chunk = chunk.map_err(unreadable)?;
            let is_last = chunk.next > last.last;
            let records: Vec<_> = chunk
                .records
                .into_iter()
                .filter_map(|it| messages::delivered_record(it, &acquired))
                .collect();
            if !records.is_empty() {
                let delivered = DeliveredRecords { records, ..empty.clone() };
                // `permit` covers only the stored batches, which are freed on return.
                self.send(Event::Delivered(delivered), Some(self.memory.charge(chunk.bytes))).await?;
            }
            if is_last {
                return Ok(());
            }
            unpacker = rest;
        }
    }
}
