//! Internal topics, in which coordinators store their state: creation, replicas, and the partition of each
//! id.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use vltava_broker_core::options::BrokerOptions;
use vltava_broker_core::requests::admin;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::{Image, TopicImage};
use vltava_model::{NodeId, PartitionIndex, Refusal, TopicPartition};
use vltava_proto::v1::CreateInternalTopicRequest;

/// The delay before more replicas are requested again.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The largest batch of an internal topic, in bytes. One record may hold all members of a classic group, each
/// with the partitions of thousands of topics, or all partitions of a transaction.
pub const MESSAGE_MAX: usize = 16 << 20;

/// The largest record of an internal topic, in bytes: it must still fit after others in a batch that is not
/// closed yet.
pub fn record_max(options: &BrokerOptions) -> usize {
    MESSAGE_MAX.min(options.max_batch_bytes) / 2
}

#[derive(Debug)]
pub struct InternalTopic {
    /// Kafka's name, by which tools find it.
    pub name: &'static str,
    /// Derives its specification from a broker's options.
    pub spec: fn(&BrokerOptions) -> TopicSpec,
}

/// How an internal topic is created.
#[derive(Debug)]
pub struct TopicSpec {
    pub partitions: u32,
    /// The replication factor; lower while there are fewer brokers.
    pub replicas: u32,
    /// Its configs, by Kafka's names.
    pub configs: Vec<(&'static str, String)>,
}

/// The partition of an id, as Kafka computes it: tools that read the topic rely on that.
pub fn partition_of(id: &str, partitions: usize) -> Option<PartitionIndex> {
    let hash =
        id.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    // Kafka clears the sign, where others would take the absolute value.
    let index = (hash & i32::MAX).checked_rem(i32::try_from(partitions).ok()?)?;
    u32::try_from(index).ok().map(PartitionIndex::new)
}

impl InternalTopic {
    /// The topic, if it exists. One of that name that a client created under an earlier release does not
    /// count.
    pub fn find<'i>(&self, image: &'i Image) -> Option<&'i Arc<TopicImage>> {
        image
            .topic_named(self.name)
            .filter(|topic| topic.is_internal || image.schema_registry_owner(topic).is_some())
    }

    /// The partition of an id, if the topic exists.
    pub fn partition(&self, image: &Image, id: &str) -> Option<TopicPartition> {
        let topic = self.find(image)?;
        Some(TopicPartition::new(topic.id, partition_of(id, topic.partitions().count())?))
    }

    /// The broker that coordinates an id, according to this image.
    pub fn coordinator(&self, image: &Image, id: &str) -> Option<NodeId> {
        image.partition(self.partition(image, id)?)?.leader
    }

    /// Has the controller create the topic if it does not exist. Does not wait for more brokers: see
    /// [`Self::keep_replicated`].
    pub async fn ensure(&self, state: &BrokerState) -> Result<(), Refusal> {
        let image = state.image();
        if self.find(&image).is_some() {
            return Ok(());
        }
        state.check_current(&image)?;
        self.request(state, (self.spec)(&state.options)).await
    }

    /// Has the controller add replicas as brokers join. So the topic of a cluster that is just starting, or
    /// that began with one node, reaches its replication factor once there are enough brokers. The leader of
    /// its first partition sends the request.
    pub async fn keep_replicated(&self, state: Arc<BrokerState>) {
        let mut published = state.metadata_published();
        let mut is_logged = false;
        let name = self.name;
        let replicas = (self.spec)(&state.options).replicas;
        loop {
            let image = state.image();
            let is_leader = |topic: &&Arc<TopicImage>| {
                let first = topic.partition(PartitionIndex::new(0));
                first.is_some_and(|first| first.leader == Some(state.node_id))
            };
            if self.find(&image).filter(is_leader).is_some_and(|topic| image.lacks_replicas(topic, replicas))
            {
                match self.request(&state, (self.spec)(&state.options)).await {
                    Ok(()) => is_logged = false,
                    Err(refusal) if std::mem::replace(&mut is_logged, true) => {
                        tracing::debug!(%refusal, "{name} still can't be given more replicas");
                    }
                    Err(refusal) => {
                        tracing::warn!(
                            %refusal,
                            "cannot increase the replication factor of {name} now: retrying. If this \
                             persists, run `vltava cluster health`"
                        )
                    }
                }
                // The metadata change may still be in flight.
                tokio::time::sleep(RETRY_BACKOFF).await;
            } else if published.changed().await.is_err() {
                return;
            }
        }
    }

    /// Has the controller create the topic, or add the replicas that it lacks.
    pub fn request<'a>(
        &'a self,
        state: &'a BrokerState,
        spec: TopicSpec,
    ) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async move {
            let TopicSpec { partitions, replicas, configs } = spec;
            let request = CreateInternalTopicRequest {
                broker_id: state.node_id.get(),
                broker_epoch: state.broker_epoch().get(),
                name: self.name.to_owned(),
                partition_count: partitions,
                replication_factor: replicas,
                configs: configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            };
            admin::create_internal_topic(state, request).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_map_to_the_same_partitions_as_in_kafka() {
        // In Java, `"billing".hashCode()` is -109829509, and `"polygenelubricants".hashCode()` is
        // `Integer.MIN_VALUE`.
        let partition = |id: &str| partition_of(id, 50).map(PartitionIndex::get);
        assert_eq!(partition("billing"), Some(39));
        assert_eq!(partition("polygenelubricants"), Some(0));
        assert_eq!(partition_of("g", 0), None);
    }
}
