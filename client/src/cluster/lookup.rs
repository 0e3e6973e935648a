//! Metadata requests: hedged over several brokers, and retried while none has current metadata.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::ErrorCode;
use vltava_proto::v1::{MetadataRequest, MetadataResponse, TopicMetadata};

use super::Client;
use super::coalescer::{RequestTarget, TOPICS_MAX};
use super::metadata_request::fetch_metadata;
use crate::backoff::Backoff;
use crate::error::ClientError;
use crate::leader_timeout::SLOW_RESPONSE;
use crate::metadata_selector::MetadataSelector;
use crate::topic_id_guard::TopicIdGuard;

/// The request also goes to the next broker after this delay, or at once after a failure.
const HEDGE_DELAY: Duration = Duration::from_millis(150);

/// How long a topic lookup waits for a broker with current metadata: long enough for a controller election.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

impl Client {
    /// Asks one server for its cluster's id and brokers, once, and without caching the response.
    #[doc(hidden)]
    pub async fn brokers_at(&self, address: &str) -> Result<MetadataResponse, ClientError> {
        let request = MetadataRequest { topics: Vec::new(), brokers_only: true };
        fetch_metadata(self.clone(), address.to_owned(), request).await
    }

    /// A guard for the topic that has this name now, from the cache or from a broker.
    ///
    /// # Errors
    /// As [`Self::topic`].
    pub(crate) async fn topic_guard(&self, name: &str) -> Result<TopicIdGuard, ClientError> {
        if let Some(guard) = self.cached_guard(name) {
            return Ok(guard);
        }
        self.refresh_topic(name).await?;
        self.cached_guard(name).ok_or_else(|| {
            ClientError::new(
                ErrorCode::UnknownTopicOrPartition,
                format!("topic '{name}' was deleted during the lookup"),
            )
        })
    }

    /// Refreshes the metadata of a guarded topic; keeps the cached ones if no broker responds. Concurrent
    /// callers share one request.
    ///
    /// # Errors
    /// When the topic was certainly deleted, or only another cluster responds.
    pub(crate) async fn refresh_guarded(&self, guard: &mut TopicIdGuard) -> Result<(), ClientError> {
        let mut responses = self.request_metadata(RequestTarget::AnyBroker, guard.name());
        while responses.changed().await.is_ok() {
            let response = responses.borrow_and_update().clone();
            if let Some(response) = response {
                self.check_cluster(&response.cluster_id)?;
                guard.check(response.metadata_offset, response.topic(guard.name()))?;
            }
        }
        Ok(())
    }

    /// The metadata of a younger cluster would otherwise be ignored as stale forever.
    fn check_cluster(&self, id: &[u8]) -> Result<(), ClientError> {
        let known = &self.cache().cluster_id;
        if known.is_empty() || known == id {
            return Ok(());
        }
        let message =
            "the address moved to another cluster, as after a failover or a restore: restart the client";
        Err(ClientError::new(ErrorCode::InconsistentClusterId, message))
    }

    /// Fetches the metadata of some topics (of all, when none is named) from the first broker that responds.
    /// Brokers lag behind one another, so a response older than one seen before is only a fallback. So is a
    /// list of all topics from a broker without a session with the active controller: it has no
    /// `controller_id` and may be stale.
    ///
    /// # Errors
    /// When no broker responds, or none has metadata current enough to tell whether a topic exists.
    pub async fn refresh(&self, topics: &[String]) -> Result<MetadataResponse, ClientError> {
        self.refresh_from(self.addresses(), topics).await
    }

    /// As [`Self::refresh`], asking these addresses, in this order.
    pub(super) async fn refresh_from(
        &self,
        addresses: Vec<String>,
        topics: &[String],
    ) -> Result<MetadataResponse, ClientError> {
        let request = MetadataRequest { topics: topics.to_vec(), brokers_only: false };
        let mut selector = MetadataSelector::new(self.cache().metadata_offset, topics);
        let mut others = addresses.into_iter();
        let mut in_flight = tokio::task::JoinSet::new();
        let mut until = None;
        loop {
            if let Some(address) = others.next() {
                in_flight.spawn(fetch_metadata(self.clone(), address, request.clone()));
            }
            let response = tokio::select! {
                Some(response) = in_flight.join_next() => response,
                () = tokio::time::sleep(HEDGE_DELAY), if others.len() > 0 => continue,
                () = tokio::time::sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() && !in_flight.is_empty() => break,
                else => break,
            };
            if let Some(best) = response.ok().and_then(|response| selector.offer(response)) {
                self.update_metadata(&best);
                return Ok(best);
            }
            if selector.has_fallback() {
                // With a fallback at hand, don't wait for an unresponsive broker's full timeout.
                until.get_or_insert_with(|| Instant::now() + SLOW_RESPONSE);
            }
        }
        let response = selector.finish()?;
        self.update_metadata(&response);
        Ok(response)
    }

    /// A topic's metadata, from the cache or from a broker.
    ///
    /// # Errors
    /// When no broker responds, none has current metadata, or the topic does not exist.
    pub async fn topic(&self, name: &str) -> Result<Arc<TopicMetadata>, ClientError> {
        if let Some(topic) = self.cache().topics.get(name) {
            return Ok(topic.metadata.clone());
        }
        self.refresh_topic(name).await
    }

    /// Fetches a topic's metadata, bypassing the cache. Retries for up to 5 s while no broker has current
    /// metadata.
    ///
    /// # Errors
    /// As [`Self::topic`].
    pub async fn refresh_topic(&self, name: &str) -> Result<Arc<TopicMetadata>, ClientError> {
        self.refresh_topics(&[name.to_owned()]).await?.remove(0)
    }

    /// Like [`Self::refresh_topic`] for many topics, which share requests. The results are in the order of the names.
    ///
    /// # Errors
    /// When no broker responds, or none has current metadata.
    pub async fn refresh_topics(
        &self,
        names: &[String],
    ) -> Result<Vec<Result<Arc<TopicMetadata>, ClientError>>, ClientError> {
        let mut found = HashMap::new();
        for names in names.chunks(TOPICS_MAX) {
            let topics = self.refresh_until_current(names).await?.topics;
            found.extend(topics.into_iter().map(|topic| (topic.name.clone(), Arc::new(topic))));
        }
        let result = |name: &String| match found.get(name) {
            Some(topic) => topic.error.clone().map_or_else(|| Ok(topic.clone()), |error| Err(error.into())),
            None => Err(ClientError::new(
                ErrorCode::UnknownTopicOrPartition,
                format!("no topic is named '{name}'"),
            )),
        };
        Ok(names.iter().map(result).collect())
    }

    async fn refresh_until_current(&self, names: &[String]) -> Result<MetadataResponse, ClientError> {
        let deadline = Instant::now() + LOOKUP_TIMEOUT.min(self.request_timeout());
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let wait = self.wait_for(match names {
            [name] => format!("looking up topic '{name}'"),
            _ => format!("looking up {} topics", names.len()),
        });
        loop {
            match self.refresh(names).await {
                Err(error) if error.code() == ErrorCode::BrokerNotAvailable && Instant::now() < deadline => {
                    wait.because(&error);
                    backoff.wait().await;
                }
                response => return response,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::BrokerMetadata;

    use super::*;

    #[tokio::test]
    async fn a_younger_cluster_is_not_taken_for_a_stale_broker() {
        let client = Client::connect("127.0.0.1:1").unwrap();
        for (cluster, metadata_offset) in [("old", 90), ("new", 5)] {
            let brokers = vec![BrokerMetadata::default()];
            client.update_metadata(&MetadataResponse {
                cluster_id: cluster.into(),
                metadata_offset,
                brokers,
                ..MetadataResponse::default()
            });
        }
        assert!(client.check_cluster(b"old").is_ok());
        assert_eq!(client.check_cluster(b"new").unwrap_err().code(), ErrorCode::InconsistentClusterId);
    }
}
