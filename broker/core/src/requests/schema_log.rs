//! Reads `_schemas` at its leader, and waits until this broker's copy of the registry has caught up with it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use vltava_metadata::Image;
use vltava_model::schema_registry::TOPIC;
use vltava_model::{Backoff, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, Refusal, TopicId};
use vltava_proto::v1::{FetchSchemasRequest, FetchSchemasResponse};
use vltava_registry::Registry;

use super::offsets::{self, OffsetSpec};
use super::read::{self, Isolation, Limits, Position, ReadRole};
use super::{Caller, Operation, TopicRef, inspect, target};
use crate::peers::Route;
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;
use crate::state::schema_cache::SchemaSnapshot;

pub const PARTITION: PartitionIndex = PartitionIndex::new(0);
pub const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(250));

/// How long a client's read waits for a leader, and for this broker to catch up with it.
pub const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub const FETCH_WAIT_MAX_MS: u32 = 5_000;
const FETCH_TIMEOUT: Duration = Duration::from_secs(15);
const FETCH_BYTES: usize = 2 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SchemaLeader {
    pub topic: TopicId,
    pub node: NodeId,
    pub epoch: LeaderEpoch,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// Everything that the known leader has committed. That is stale only if neither broker has heard of an election.
    Leader,
    /// The controller also confirms the leader. Required before a client is told that something does not exist.
    Confirmed,
}

impl SchemaLeader {
    /// `None` if the topic does not exist.
    pub fn find(image: &Image) -> Result<Option<Self>, Refusal> {
        let Some(topic) = image.topic_named(TOPIC) else { return check_not_deleted(image).map(|()| None) };
        if topic.partition_count() > 1 {
            let message = format!(
                "topic {TOPIC} has {} partitions, and the schema registry needs exactly one: copy what you need of it, then delete it",
                topic.partition_count()
            );
            return Err(Refusal::new(ErrorCode::InvalidPartitions, message));
        }
        let leader = topic.partition(PARTITION).and_then(|partition| {
            Some(Self { topic: topic.id, node: partition.leader?, epoch: partition.leader_epoch })
        });
        leader.map(Some).ok_or_else(|| unavailable(format!("{TOPIC}-0 has no leader now")))
    }

    /// Gives up on `work` when the leader changes, because an unreachable one would hold it until its timeout.
    pub async fn while_leading<T>(
        self,
        state: &BrokerState,
        work: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let mut published = state.metadata_published();
        let replaced = async {
            while Self::find(&state.image()).is_ok_and(|leader| leader == Some(self)) {
                if published.changed().await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            result = work => result,
            () = replaced => Err(unavailable(format!("the leader of {TOPIC}-0 has changed"))),
        }
    }

    /// A request for the high watermark alone.
    pub fn request(self) -> FetchSchemasRequest {
        FetchSchemasRequest {
            topic_id: self.topic.to_wire(),
            leader_epoch: self.epoch.get(),
            ..FetchSchemasRequest::default()
        }
    }

    pub async fn fetch(
        self,
        state: &Arc<BrokerState>,
        request: FetchSchemasRequest,
    ) -> Result<FetchSchemasResponse, Refusal> {
        if self.node == state.node_id {
            return fetch_here(state, request).await;
        }
        let call = async |route: Route| route.schema_registry_peer().fetch_schemas(request).await;
        self.while_leading(state, state.peers.request(self.node, FETCH_TIMEOUT, call)).await
    }

    /// Waits until this broker has applied the leader's log up to `end`. The caller sets the timeout.
    pub async fn wait_until_applied(
        self,
        state: &BrokerState,
        end: Offset,
    ) -> Result<SchemaSnapshot, Refusal> {
        state.schemas.is_needed.send_if_modified(|is_needed| !std::mem::replace(is_needed, true));
        let mut snapshots = state.schemas.snapshot.subscribe();
        let covers =
            |it: &SchemaSnapshot| it.topic == self.topic && it.epoch >= self.epoch && it.next_offset >= end;
        let applied = async {
            let found = snapshots.wait_for(|snapshot| snapshot.as_ref().is_some_and(covers)).await;
            found
                .ok()
                .and_then(|snapshot| snapshot.clone())
                .ok_or_else(|| unavailable("the broker is stopping"))
        };
        self.while_leading(state, applied).await
    }
}

/// A deleted registry is not an empty one: producers would create the topic again at once, which prevents undeleting it.
pub fn check_not_deleted(image: &Image) -> Result<(), Refusal> {
    if image.deleted_topics_named(TOPIC).all(|(topic, _)| image.schema_registry_owner(topic).is_none()) {
        return Ok(());
    }
    Err(unavailable(format!(
        "topic {TOPIC} was deleted: `vltava topics undelete {TOPIC}` restores the schemas, and `vltava topics purge \
         {TOPIC}` starts an empty registry"
    )))
}

pub fn local_partition(state: &BrokerState, topic: TopicId) -> Result<PartitionHandle, Refusal> {
    target::partition(state, &Caller::node(), Operation::Read, TopicRef::with_id(topic), PARTITION)
}

pub async fn fetch_here(
    state: &Arc<BrokerState>,
    request: FetchSchemasRequest,
) -> Result<FetchSchemasResponse, Refusal> {
    let topic = TopicId::from_slice(&request.topic_id)
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "a topic id must be 16 bytes"))?;
    let handle = local_partition(state, topic)?;
    let epoch = Some(LeaderEpoch::new(request.leader_epoch));
    let isolation = Isolation::ReadUncommitted;
    let Some(offset) = request.offset.map(Offset::new) else {
        // This fails while a new leader's high watermark may be below an acknowledged write.
        offsets::find(state, &handle, epoch, OffsetSpec::Latest, isolation).await?;
        let high_watermark = handle.shared().high_watermark().get();
        return Ok(FetchSchemasResponse { high_watermark, ..FetchSchemasResponse::default() });
    };
    if let Some(previous) = request.previous_epoch {
        let end = inspect::epoch_end(state, &handle, epoch, LeaderEpoch::new(previous)).await?;
        if end.is_none_or(|end| end.end < offset) {
            return Ok(FetchSchemasResponse { has_diverged: true, ..FetchSchemasResponse::default() });
        }
    }
    let position = Position {
        handle: handle.clone(),
        offset: offset.max(handle.shared().log_start()),
        max_bytes: FETCH_BYTES,
        epoch,
        isolation,
        role: ReadRole::Leader,
    };
    let wait = Duration::from_millis(request.max_wait_ms.min(FETCH_WAIT_MAX_MS).into());
    let limits = Limits { min_bytes: 1, max_bytes: FETCH_BYTES, deadline: Instant::now() + wait };
    let slice = read::read_any(state, &[position], limits, |bytes| bytes).await.pop();
    let slice = slice.expect("one position has one result")?;
    Ok(FetchSchemasResponse {
        batches: slice.bytes,
        next_offset: slice.next.get(),
        high_watermark: offsets::reported_end(handle.shared(), isolation).get(),
        has_diverged: false,
    })
}

/// The registry with every change that was acknowledged before this call. Retries until the timeout.
pub fn catch_up(
    state: &Arc<BrokerState>,
    freshness: Freshness,
    timeout: Duration,
) -> BoxFuture<'_, Result<Arc<Registry>, Refusal>> {
    // Boxed, so that this slow path is compiled once instead of in every request handler.
    Box::pin(async move {
        let mut cause = format!("node {} has not caught up with the leader of {TOPIC}-0 yet", state.node_id);
        let attempts = async {
            let mut backoff = RETRY_BACKOFF;
            loop {
                match try_catch_up(state, freshness).await {
                    Ok(registry) => return registry,
                    Err(refusal) => cause = refusal.message,
                }
                tokio::time::sleep(backoff.next_delay()).await;
            }
        };
        let registry = tokio::time::timeout(timeout, attempts).await;
        registry.map_err(|_| unavailable(format!("the schema registry is unavailable: {cause}")))
    })
}

async fn try_catch_up(state: &Arc<BrokerState>, freshness: Freshness) -> Result<Arc<Registry>, Refusal> {
    // Another broker may have just created the topic.
    if freshness == Freshness::Confirmed || state.image().topic_named(TOPIC).is_none() {
        confirm_metadata(state).await?;
    }
    let Some(leader) = SchemaLeader::find(&state.image())? else { return Ok(Arc::default()) };
    let end = leader.fetch(state, leader.request()).await?.high_watermark;
    Ok(leader.wait_until_applied(state, Offset::new(end)).await?.registry)
}

/// Waits until this broker knows every election that preceded the call.
pub async fn confirm_metadata(state: &BrokerState) -> Result<(), Refusal> {
    if state.read_index.catch_up().await {
        return Ok(());
    }
    Err(unavailable(format!("node {} can't reach the active controller", state.node_id)))
}

fn unavailable(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::LeaderNotAvailable, message.into())
}
