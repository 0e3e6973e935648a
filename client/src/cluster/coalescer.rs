//! Coalesces metadata requests. While one is in flight, new callers join the next one, which covers all their
//! topics.
//!
//! A topic's metadata contain all its partitions: with one request per partition of a slow leader, the work
//! would be quadratic.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::watch;
use tokio::time::Instant;
use vltava_model::NodeId;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::{MetadataRequest, MetadataResponse, TopicMetadata};

use super::Client;
use super::metadata_request::fetch_metadata;
use crate::leader_timeout::{self, SLOW_RESPONSE};

/// Topics per request, so that the response fits into one message.
pub(super) const TOPICS_MAX: usize = 1_000;

/// Which brokers a request goes to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum RequestTarget {
    /// All brokers in turn, until one has current metadata.
    AnyBroker,
    /// Up to `most` brokers other than this slow leader.
    OtherBrokers { leader: NodeId, most: usize },
}

/// A metadata response, indexed by topic name.
#[derive(Debug)]
pub(super) struct TopicsResponse {
    pub(super) cluster_id: bytes::Bytes,
    pub(super) metadata_offset: u64,
    topics: BTreeMap<String, TopicMetadata>,
}

impl From<MetadataResponse> for TopicsResponse {
    fn from(response: MetadataResponse) -> Self {
        let topics = response.topics.into_iter().map(|topic| (topic.name.clone(), topic)).collect();
        Self { cluster_id: response.cluster_id, metadata_offset: response.metadata_offset, topics }
    }
}

impl TopicsResponse {
    pub(super) fn topic(&self, name: &str) -> Option<&TopicMetadata> {
        self.topics.get(name)
    }
}

/// Publishes the newest response. Dropped when no more will come.
type ResponseSender = watch::Sender<Option<Arc<TopicsResponse>>>;

#[derive(Default)]
struct QueuedRequest {
    topics: BTreeSet<String>,
    responses: ResponseSender,
}

/// Queued requests by target. A target has an entry exactly while a task sends its requests.
#[derive(Default)]
pub(crate) struct RequestCoalescer(Mutex<BTreeMap<RequestTarget, VecDeque<QueuedRequest>>>);

impl RequestCoalescer {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<RequestTarget, VecDeque<QueuedRequest>>> {
        self.0.locked()
    }

    /// Adds the topic to a queued request. Returns true if the caller has to start the sending task.
    fn join(
        &self,
        target: RequestTarget,
        topic: &str,
    ) -> (watch::Receiver<Option<Arc<TopicsResponse>>>, bool) {
        let mut all = self.lock();
        let is_first = !all.contains_key(&target);
        let waiting = all.entry(target).or_default();
        if waiting.back().is_none_or(|last| last.topics.len() >= TOPICS_MAX && !last.topics.contains(topic)) {
            waiting.push_back(QueuedRequest::default());
        }
        let queued = waiting.back_mut().expect("the queue is not empty");
        if !queued.topics.contains(topic) {
            queued.topics.insert(topic.to_owned());
        }
        (queued.responses.subscribe(), is_first)
    }

    /// The next queued request. After `None`, the next caller has to start a new task.
    fn next(&self, target: RequestTarget) -> Option<QueuedRequest> {
        let mut all = self.lock();
        let next = all.get_mut(&target).and_then(VecDeque::pop_front);
        if next.is_none() {
            all.remove(&target);
        }
        next
    }
}

/// Sends the queued requests of one target. If its runtime shuts down first, the waiters' channels close.
struct RequestTask {
    client: Client,
    target: RequestTarget,
    is_finished: bool,
}

impl Drop for RequestTask {
    fn drop(&mut self) {
        if !self.is_finished {
            self.client.inner.coalescer.lock().remove(&self.target);
        }
    }
}

impl RequestTask {
    async fn run(mut self) {
        while let Some(queued) = self.client.inner.coalescer.next(self.target) {
            let topics = queued.topics.into_iter().collect();
            match self.target {
                RequestTarget::AnyBroker => self.fetch_from_any(topics, &queued.responses).await,
                RequestTarget::OtherBrokers { leader, most } => {
                    self.fetch_from_others(topics, leader, most, &queued.responses).await;
                }
            }
        }
        self.is_finished = true;
    }

    /// Rotates the first broker, because one that is cut off from the controllers keeps serving stale
    /// metadata.
    async fn fetch_from_any(&self, topics: Vec<String>, responses: &ResponseSender) {
        let addresses = self.client.addresses();
        let from = leader_timeout::other_brokers(&addresses, None, self.client.next_turn(), addresses.len());
        if let Ok(response) = self.client.refresh_from(from, &topics).await {
            responses.send_replace(Some(Arc::new(response.into())));
        }
    }

    async fn fetch_from_others(
        &self,
        topics: Vec<String>,
        leader: NodeId,
        most: usize,
        responses: &ResponseSender,
    ) {
        let client = &self.client;
        let leader = client.broker_address(leader);
        let request = MetadataRequest { topics, brokers_only: false };
        let mut in_flight = tokio::task::JoinSet::new();
        for address in
            leader_timeout::other_brokers(&client.addresses(), leader.as_deref(), client.next_turn(), most)
        {
            in_flight.spawn(fetch_metadata(client.clone(), address, request.clone()));
        }
        let until = Instant::now() + SLOW_RESPONSE;
        while let Ok(Some(response)) = tokio::time::timeout_at(until, in_flight.join_next()).await {
            // Errors and older metadata say nothing about a new leader.
            let Ok(Ok(response)) = response else { continue };
            if response.metadata_offset >= client.cache().metadata_offset {
                client.update_metadata(&response);
                responses.send_replace(Some(Arc::new(response.into())));
            }
        }
    }
}

impl Client {
    /// Requests a topic's metadata, together with all concurrent callers for the same target. The receiver
    /// has the newest response and closes when no more will come. Each response is in the cache before it is
    /// published, and was requested after this call.
    pub(super) fn request_metadata(
        &self,
        target: RequestTarget,
        topic: &str,
    ) -> watch::Receiver<Option<Arc<TopicsResponse>>> {
        let (responses, is_first) = self.inner.coalescer.join(target, topic);
        if is_first {
            let task = RequestTask { client: self.clone(), target, is_finished: false };
            tokio::spawn(task.run());
        }
        responses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_during_a_request_share_the_next_one() {
        let coalescer = RequestCoalescer::default();
        let slow = RequestTarget::OtherBrokers { leader: NodeId::new(1), most: 2 };
        assert!(coalescer.join(slow, "orders").1, "the first caller starts the task");
        assert!(coalescer.join(RequestTarget::AnyBroker, "orders").1, "another target");
        let first = coalescer.next(slow).unwrap();
        for topic in ["orders", "payments", "orders"] {
            assert!(!coalescer.join(slow, topic).1);
        }
        assert_eq!(first.topics.len(), 1, "later callers don't join the request in flight");
        assert_eq!(coalescer.next(slow).unwrap().topics, ["orders", "payments"].map(str::to_owned).into());
        assert!(coalescer.next(slow).is_none());
        assert!(coalescer.join(slow, "orders").1);
    }

    #[test]
    fn a_request_has_a_limited_number_of_topics() {
        let coalescer = RequestCoalescer::default();
        for topic in 0..=TOPICS_MAX {
            coalescer.join(RequestTarget::AnyBroker, &topic.to_string());
        }
        let topics = |queued: Option<QueuedRequest>| queued.map(|queued| queued.topics.len());
        assert_eq!(topics(coalescer.next(RequestTarget::AnyBroker)), Some(TOPICS_MAX));
        assert_eq!(topics(coalescer.next(RequestTarget::AnyBroker)), Some(1));
    }

    #[test]
    fn waiters_are_released_when_the_runtime_shuts_down() {
        let (first, second) = [(), ()].map(|()| tokio::runtime::Runtime::new().unwrap()).into();
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = silent.local_addr().unwrap().to_string();
        // The client's connections outlive the first runtime.
        let client = second.block_on(async { Client::connect(&server) }).unwrap();
        let fetch_metadata = || client.request_metadata(RequestTarget::AnyBroker, "orders");
        let _in_flight = first.block_on(async { fetch_metadata() });
        let mut joined = second.block_on(async { fetch_metadata() });
        drop(first);
        assert!(second.block_on(joined.changed()).is_err());
        second.block_on(async { fetch_metadata() });
        assert!(
            client.inner.coalescer.lock().contains_key(&RequestTarget::AnyBroker),
            "a new task has started"
        );
    }
}
