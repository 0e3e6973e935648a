//! Resolves the topic and partition that a request names, and builds error messages about them.

use std::sync::Arc;

use vltava_metadata::{Image, TopicImage};
use vltava_model::{ErrorCode, MirrorState, NodeId, PartitionIndex, Refusal, TopicId, TopicPartition};

use super::visibility::authorise_unnamed;
use super::{Caller, Operation, Resource, authorise};
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;

/// The controller refuses loops of `deliver.to`, and chains that are much shorter than this.
const HOPS_MAX: usize = 1_000;

/// How a request names a topic: by id, by name, or by both, which must then agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicRef<'a> {
    pub id: Option<TopicId>,
    /// Empty if only the id is given.
    pub name: &'a str,
}

impl<'a> TopicRef<'a> {
    pub const fn named(name: &'a str) -> Self {
        Self { id: None, name }
    }

    pub const fn with_id(id: TopicId) -> Self {
        Self { id: Some(id), name: "" }
    }

    /// Looks the topic up without authorising anything.
    pub fn find_in(self, image: &Image) -> Option<&Arc<TopicImage>> {
        match self.id {
            Some(id) => image.topic(id),
            None => image.topic_named(self.name),
        }
    }
}

/// Whether the topic exists, with the partition if one is given. If not, the client's metadata may be newer
/// than this broker's: see [`crate::controller_client::read_index`].
pub fn is_known(image: &Image, requested: TopicRef<'_>, partition: Option<PartitionIndex>) -> bool {
    requested.find_in(image).is_some_and(|topic| {
        partition.is_none_or(|index| image.partition(TopicPartition::new(topic.id, index)).is_some())
    })
}

/// Finds a topic and authorises the operation on it. An id never resolves to another topic of the same name.
/// If the caller may not describe the topic, the refusal reveals neither whether a name exists nor the name
/// of an id. Clients can only read internal topics.
pub fn topic<'i>(
    state: &BrokerState,
    image: &'i Image,
    caller: &Caller,
    operation: Operation,
    requested: TopicRef<'_>,
) -> Result<&'i Arc<TopicImage>, Refusal> {
    let topic = find(state, image, caller, operation, requested)?;
    if topic.is_internal && is_modifying(operation) && !caller.is_node() {
        return Err(Refusal::internal_topic(&topic.name));
    }
    Ok(topic)
}

/// Whether the operation modifies the topic.
const fn is_modifying(operation: Operation) -> bool {
    matches!(
        operation,
        Operation::Write | Operation::Create | Operation::Delete | Operation::Alter | Operation::AlterConfigs
    )
}

fn find<'i>(
    state: &BrokerState,
    image: &'i Image,
    caller: &Caller,
    operation: Operation,
    requested: TopicRef<'_>,
) -> Result<&'i Arc<TopicImage>, Refusal> {
    let Some(id) = requested.id else {
        authorise(caller, operation, &Resource::Topic(requested.name))?;
        return image.topic_named(requested.name).ok_or_else(|| {
            let name = requested.name;
            let message = match image.last_deleted(name) {
                Some(_) => format!("no topic is named '{name}': it was deleted, and `vltava topics undelete {name}` restores it"),
                None => format!("no topic is named '{name}': see `vltava topics list`"),
            };
            state.not_found_error(image, ErrorCode::UnknownTopicOrPartition, message)
        });
    };
    let topic = image.topic(id).ok_or_else(|| {
        state.not_found_error(image, ErrorCode::UnknownTopicId, format!("no topic has id {id}"))
    })?;
    authorise_unnamed(
        caller,
        operation,
        &Resource::Topic(&topic.name),
        format_args!("the topic with id {id}"),
    )?;
    if !requested.name.is_empty() && *topic.name != *requested.name {
        let message = format!("the topic with id {id} is named '{}', not '{}'", topic.name, requested.name);
        return Err(Refusal::new(ErrorCode::InconsistentTopicId, message));
    }
    Ok(topic)
}

/// Finds a partition that has a replica on this broker, and authorises the operation on its topic. One that is being
/// restored can't be read or written.
pub fn partition(
    state: &BrokerState,
    caller: &Caller,
    operation: Operation,
    requested: TopicRef<'_>,
    partition: PartitionIndex,
) -> Result<PartitionHandle, Refusal> {
    let image = state.image.load();
    partition_of(state, &image, operation, topic(state, &image, caller, operation, requested)?, partition)
}

/// Like [`partition`], for a topic on which [`topic`] has already authorised the operation.
pub fn partition_of(
    state: &BrokerState,
    image: &Image,
    operation: Operation,
    topic: &TopicImage,
    partition: PartitionIndex,
) -> Result<PartitionHandle, Refusal> {
    let handle = local_replica(state, image, topic, partition)?;
    if handle.shared().is_isolated() {
        return Err(explain(state, handle.partition(), ErrorCode::NotLeaderOrFollower));
    }
    if handle.shared().is_restoring() && matches!(operation, Operation::Read | Operation::Write) {
        let message = format!(
            "topic '{}' is being restored: wait for `vltava backup restore` to end, or run it again",
            handle.shared().topic_name()
        );
        // The one code on which producers and all kinds of consumers retry without blaming the leader.
        return Err(Refusal::new(ErrorCode::KafkaStorageError, message));
    }
    Ok(handle)
}

/// Like [`partition`], whether or not it is being restored.
pub fn any_partition(
    state: &BrokerState,
    caller: &Caller,
    operation: Operation,
    requested: TopicRef<'_>,
    partition: PartitionIndex,
) -> Result<PartitionHandle, Refusal> {
    let image = state.image();
    local_replica(state, &image, topic(state, &image, caller, operation, requested)?, partition)
}

fn local_replica(
    state: &BrokerState,
    image: &Image,
    topic: &TopicImage,
    partition: PartitionIndex,
) -> Result<PartitionHandle, Refusal> {
    let key = TopicPartition::new(topic.id, partition);
    if let Some(handle) = state.partition(key) {
        return Ok(handle);
    }
    if image.partition(key).is_some() {
        return Err(explain(state, key, ErrorCode::NotLeaderOrFollower));
    }
    let message = format!("topic '{}' has no partition {partition}", topic.name);
    Err(state.not_found_error(image, ErrorCode::UnknownTopicOrPartition, message))
}

/// The topic, and those that its records reach through `deliver.to`.
pub fn delivery_chain<'a>(
    state: &'a BrokerState,
    image: &'a Image,
    first: &'a TopicImage,
) -> impl Iterator<Item = &'a TopicImage> {
    std::iter::successors(Some(first), move |topic| {
        let config = state.topic_config(topic.id);
        let next: &TopicImage = image.topic_named(&config.delivery.as_ref()?.target)?;
        Some(next)
    })
    .take(HOPS_MAX)
}

/// The leader of a partition that the broker itself wants to use.
pub fn leader(state: &BrokerState, partition: TopicPartition) -> Result<NodeId, Refusal> {
    let image = state.image();
    let name = image.topic(partition.topic).map(|topic| topic.name.clone()).ok_or_else(|| {
        Refusal::new(ErrorCode::UnknownTopicId, format!("the topic with id {} was deleted", partition.topic))
    })?;
    image.partition(partition).and_then(|it| it.leader).ok_or_else(|| {
        Refusal::new(
            ErrorCode::LeaderNotAvailable,
            format!("{name}-{} has no leader now", partition.partition),
        )
    })
}

/// Runs a request to `node`, but fails as soon as that no longer leads the partition: a leader that hangs is
/// replaced sooner than its response times out.
pub async fn while_leader<T>(
    state: &BrokerState,
    partition: TopicPartition,
    node: NodeId,
    request: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let replaced = async {
        // The sender lives as long as the broker's state.
        let mut published = state.metadata_published();
        while leader(state, partition) == Ok(node) && published.changed().await.is_ok() {}
    };
    tokio::select! {
        biased;
        response = request => response,
        () = replaced => Err(explain(state, partition, ErrorCode::NotLeaderOrFollower)),
    }
}

/// Turns an error code about a partition into a refusal with a message and the current leader.
pub fn explain(state: &BrokerState, partition: TopicPartition, code: ErrorCode) -> Refusal {
    let image = state.image();
    let (leader, epoch) =
        image.partition(partition).map_or((None, None), |it| (it.leader, Some(it.leader_epoch)));
    let name =
        image.topic(partition.topic).map_or_else(|| partition.topic.to_string(), |t| t.name.to_string());
    let what = format!("{name}-{}", partition.partition);
    if code == ErrorCode::NotLeaderOrFollower
        && state.partition(partition).is_some_and(|it| it.shared().is_isolated())
    {
        // The leader in the image would send the client back into the isolated part of the cluster.
        let node = state.node_id;
        return Refusal::new(
            code,
            format!("node {node} is cut off from the cluster: ask another broker who leads {what}"),
        );
    }
    let message = match code {
        ErrorCode::NotLeaderOrFollower => match leader {
            // Shards act on a change before its image is published.
            Some(leader) if leader == state.node_id => format!("the leader of {what} is changing"),
            Some(leader) => format!("{what} is led by node {leader}, not by node {}", state.node_id),
            None => format!("{what} has no leader now"),
        },
        ErrorCode::InvalidTxnState => {
            format!(
                "{what} is not part of an open transaction of the producer, or the batch is not: nothing was written"
            )
        }
        ErrorCode::PolicyViolation
            if let Some(mirror) =
                image.mirrors().topic(partition.topic).and_then(|topic| topic.mirror.as_ref()) =>
        {
            format!(
                "{what} is a read-only copy in mirror {mirror}: write to the source, or run `vltava mirror promote {mirror}`"
            )
        }
        ErrorCode::NotEnoughReplicas
            if image.mirrors().state(partition.topic) == Some(MirrorState::Stopped) =>
        {
            format!(
                "{what} is stopped for a mirror's cutover: nothing was written; see `vltava mirror status`"
            )
        }
        ErrorCode::NotEnoughReplicas => {
            format!(
                "{what} has fewer in-sync replicas than min.insync.replicas, or fewer in-sync racks than \
                 min.insync.racks: nothing was written"
            )
        }
        ErrorCode::NotEnoughReplicasAfterAppend => {
            format!(
                "{what} lost in-sync replicas while the batch was replicated: it may or may not be committed"
            )
        }
        ErrorCode::OffsetNotAvailable => format!(
            "{what} has a new leader that does not know its end yet: retry, and start the partition's other \
             brokers if they are down"
        ),
        ErrorCode::RequestTimedOut => {
            format!("{what} was not replicated in time: the batch may or may not be committed")
        }
        ErrorCode::KafkaStorageError if let Some(damage) = state.damages.description(partition) => {
            format!("{what} is corrupted on node {} and not served there: {damage}", state.node_id)
        }
        ErrorCode::KafkaStorageError if state.directories.is_disk_full(partition) => {
            format!(
                "the disk of node {} is full: {what} rejects writes there until it has room",
                state.node_id
            )
        }
        ErrorCode::KafkaStorageError => {
            format!(
                "node {} cannot use {what} now: its disk failed or is full, or no more files can be opened",
                state.node_id
            )
        }
        ErrorCode::OutOfOrderSequenceNumber => format!("{what}: the batch's sequence number is out of order"),
        ErrorCode::InvalidProducerEpoch => {
            format!("{what}: the producer was fenced by a newer producer epoch")
        }
        _ => what,
    };
    // A client that is redirected to this broker needs no epoch: the broker is about to lead, or to learn
    // that it no longer does.
    let leader_epoch = epoch.filter(|_| leader != Some(state.node_id));
    Refusal { leader_epoch, ..Refusal::new(code, message).with_leader(leader) }
}
