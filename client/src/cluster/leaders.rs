//! Partition leaders: the cached one, and checks for a new election while its response is late.

use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, PartitionIndex};
use vltava_proto::v1::log_client::LogClient;

use super::Client;
use super::coalescer::RequestTarget;
use crate::channel::SecuredChannel;
use crate::error::ClientError;
use crate::leader_timeout::{self, LEADER_CHECK_BROKERS, LeaderTimeout, SLOW_RESPONSE};
use crate::metadata_cache::partition_of;
use crate::streams::StreamSlot;
use crate::topic_id_guard::TopicIdGuard;

/// The leader of a partition, with a connection to it.
#[derive(Clone)]
pub struct Leader {
    /// The leader's broker id.
    pub node: NodeId,
    /// Its leader epoch.
    pub epoch: LeaderEpoch,
    /// A client of its `Log` service, with this client's credentials.
    pub client: LogClient<SecuredChannel>,
    address: String,
}

impl Client {
    /// The leader of a partition, from the metadata cache.
    ///
    /// # Errors
    /// When the partition is unknown or has no leader. [`Self::refresh_guarded`] detects a deleted topic.
    pub(crate) fn leader(
        &self,
        guard: &TopicIdGuard,
        partition: PartitionIndex,
    ) -> Result<Leader, ClientError> {
        let name = guard.name();
        let (node, epoch, address) = {
            let cache = self.cache();
            let topic =
                cache.topics.get(name).filter(|topic| guard.matches(&topic.metadata)).ok_or_else(|| {
                    let message = format!("topic '{name}' with id {} is not known", guard.id());
                    ClientError::new(ErrorCode::UnknownTopicId, message)
                })?;
            let found = partition_of(&topic.metadata, partition.get()).ok_or_else(|| {
                let message = format!("topic '{name}' has no partition {partition}");
                ClientError::new(ErrorCode::UnknownTopicOrPartition, message)
            })?;
            let no_leader = || {
                let message = format!("{name}-{partition} has no leader now");
                ClientError::new(ErrorCode::LeaderNotAvailable, message)
            };
            let node = NodeId::new(found.leader.ok_or_else(no_leader)?);
            let address = cache.brokers.get(&node).cloned().ok_or_else(|| {
                let message = format!(
                    "broker {node}, which leads {name}-{partition}, has no known address: check that it has the \
                     listener that this client uses"
                );
                ClientError::new(ErrorCode::LeaderNotAvailable, message)
            })?;
            (node, LeaderEpoch::new(found.leader_epoch), address)
        };
        Ok(Leader { node, epoch, client: self.secured_log(&address)?, address })
    }

    /// A client for one long-lived stream to a leader, and the stream's slot on its connection.
    pub(crate) fn stream_to(
        &self,
        leader: &Leader,
    ) -> Result<(LogClient<SecuredChannel>, StreamSlot), ClientError> {
        self.secured_stream(&leader.address)
    }

    /// Waits for a leader's response. While it is late, checks with other brokers whether the leader has
    /// changed.
    ///
    /// # Errors
    /// The call's, or `RequestTimedOut` after `limit`; as [`Self::verify_leader`].
    pub(crate) async fn await_leader<T>(
        &self,
        guard: &mut TopicIdGuard,
        partition: PartitionIndex,
        expected_leader: (NodeId, LeaderEpoch),
        limit: Duration,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, ClientError> {
        let mut timer = LeaderTimeout::start(Instant::now(), SLOW_RESPONSE.min(limit));
        let mut response = std::pin::pin!(response);
        loop {
            tokio::select! {
                response = &mut response => return Ok(response?),
                () = tokio::time::sleep_until(timer.check_at()) => {
                    if timer.elapsed(Instant::now()) >= limit {
                        let message = "the leader does not respond";
                        return Err(ClientError::new(ErrorCode::RequestTimedOut, message));
                    }
                    self.verify_leader(guard, partition, expected_leader, LEADER_CHECK_BROKERS).await?;
                    timer.mark_checked(Instant::now());
                }
            }
        }
    }

    /// Asks up to `most` other brokers whether a slow leader is still the leader, in one request for all
    /// partitions that wait for it. If none responds, the leader counts as unchanged.
    ///
    /// # Errors
    /// When another leader was elected, or the topic was deleted.
    pub(crate) async fn verify_leader(
        &self,
        guard: &mut TopicIdGuard,
        partition: PartitionIndex,
        expected_leader: (NodeId, LeaderEpoch),
        most: usize,
    ) -> Result<(), ClientError> {
        // Another caller's request may have updated the cache already.
        self.check_not_superseded(guard, partition, expected_leader)?;
        let mut responses = self
            .request_metadata(RequestTarget::OtherBrokers { leader: expected_leader.0, most }, guard.name());
        while responses.changed().await.is_ok() {
            let response = responses.borrow_and_update().clone();
            if let Some(response) = response {
                guard.check(response.metadata_offset, response.topic(guard.name()))?;
            }
            self.check_not_superseded(guard, partition, expected_leader)?;
        }
        Ok(())
    }

    /// Asks another broker whether a silent follower is still in sync with the same leader. If none responds, it
    /// counts as in sync.
    ///
    /// # Errors
    /// When it has left the ISR; as [`Self::verify_leader`].
    pub(crate) async fn verify_follower(
        &self,
        guard: &mut TopicIdGuard,
        partition: PartitionIndex,
        expected_leader: (NodeId, LeaderEpoch),
        follower: NodeId,
    ) -> Result<(), ClientError> {
        let mut responses =
            self.request_metadata(RequestTarget::OtherBrokers { leader: follower, most: 1 }, guard.name());
        while responses.changed().await.is_ok() {
            let Some(response) = responses.borrow_and_update().clone() else { continue };
            guard.check(response.metadata_offset, response.topic(guard.name()))?;
            // The cache has merged the response, which may be older than an earlier one.
            if let Some((_, topic)) = self.cached_topic(guard.name())
                && partition_of(&topic, partition.get())
                    .is_some_and(|found| !found.isr.contains(&follower.get()))
            {
                let message = format!("follower {follower} is no longer in sync");
                return Err(ClientError::new(ErrorCode::NotLeaderOrFollower, message));
            }
        }
        self.check_not_superseded(guard, partition, expected_leader)
    }

    /// Fails if the cache has a leader with a later epoch.
    fn check_not_superseded(
        &self,
        guard: &TopicIdGuard,
        partition: PartitionIndex,
        expected_leader: (NodeId, LeaderEpoch),
    ) -> Result<(), ClientError> {
        let cache = self.cache();
        let topic = cache.topics.get(guard.name()).filter(|topic| guard.matches(&topic.metadata));
        match topic
            .and_then(|topic| leader_timeout::successor(&topic.metadata, partition.get(), expected_leader))
        {
            Some((node, epoch)) => {
                let message = format!("another leader was elected: {node} in epoch {epoch}");
                Err(ClientError::new(ErrorCode::NotLeaderOrFollower, message))
            }
            None => Ok(()),
        }
    }
}
