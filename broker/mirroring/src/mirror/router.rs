//! Finds the source's leaders and log bounds for a mirror's partitions. Concurrent lookups share their requests, and
//! each result is newer than its lookup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use vltava_kafka_client::{Cluster, Error, FetchSession, Metadata, OffsetKind, TopicPartition};
use vltava_model::{Offset, TopicId};

use super::budget::Budget;
use super::fetcher::{Fetcher, cancelled};
use super::throttle::Throttle;

const LOOKUPS_PER_ROUND: usize = 4096;
const ROUND_PAUSE: Duration = Duration::from_millis(50);
const QUICK_ATTEMPTS: usize = 2;
const QUICK_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Route {
    pub topic_id: Option<TopicId>,
    pub leader_epoch: Option<i32>,
    pub fetcher: Arc<Fetcher>,
    /// From the log start to the high watermark, if they were requested.
    pub bounds: Option<Range<Offset>>,
}

struct Lookup {
    partition: TopicPartition,
    needs_bounds: bool,
    reply: oneshot::Sender<Result<Route, Error>>,
}

/// Its task ends when this is dropped.
pub(super) struct Router(mpsc::Sender<Lookup>);

impl Router {
    pub fn start(cluster: Cluster, budget: Arc<Budget>, throttle: Arc<Throttle>) -> Self {
        let (lookups, receiver) = mpsc::channel(LOOKUPS_PER_ROUND);
        tokio::spawn(RouterTask { cluster, budget, throttle, fetchers: BTreeMap::new() }.run(receiver));
        Self(lookups)
    }

    pub async fn lookup(&self, partition: TopicPartition, needs_bounds: bool) -> Result<Route, Error> {
        let (reply, replied) = oneshot::channel();
        // A lookup that cannot be sent drops its reply.
        let _ = self.0.send(Lookup { partition, needs_bounds, reply }).await;
        replied.await.unwrap_or_else(|_| Err(cancelled()))
    }
}

#[derive(Default)]
struct Survey {
    metadata: Metadata,
    starts: BTreeMap<TopicPartition, Result<Offset, Error>>,
    ends: BTreeMap<TopicPartition, Result<Offset, Error>>,
}

struct RouterTask {
    cluster: Cluster,
    budget: Arc<Budget>,
    throttle: Arc<Throttle>,
    /// By address.
    fetchers: BTreeMap<String, Weak<Fetcher>>,
}

impl RouterTask {
    async fn run(mut self, mut receiver: mpsc::Receiver<Lookup>) {
        let mut lookups = Vec::new();
        while receiver.recv_many(&mut lookups, LOOKUPS_PER_ROUND).await > 0 {
            self.fetchers.retain(|_, fetcher| fetcher.strong_count() > 0);
            let survey = self.survey(&lookups).await;
            for lookup in std::mem::take(&mut lookups) {
                let route = survey
                    .as_ref()
                    .map_err(Error::clone)
                    .and_then(|survey| self.route(survey, &lookup.partition));
                // The partition may have another leader by now.
                let _ = lookup.reply.send(route);
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    async fn survey(&self, lookups: &[Lookup]) -> Result<Survey, Error> {
        let topics: BTreeSet<_> = lookups.iter().map(|lookup| &lookup.partition.topic).collect();
        let topics: Vec<_> = topics.into_iter().cloned().collect();
        let bounded: BTreeSet<_> =
            lookups.iter().filter(|lookup| lookup.needs_bounds).map(|lookup| &lookup.partition).collect();
        let bounded: Vec<_> = bounded.into_iter().cloned().collect();
        let metadata = self.metadata(&topics).await?;
        if bounded.is_empty() {
            return Ok(Survey { metadata, ..Survey::default() });
        }
        let starts = self.cluster.list_offsets(&metadata, &bounded, OffsetKind::LogStart).await;
        let ends = self.cluster.list_offsets(&metadata, &bounded, OffsetKind::HighWatermark).await;
        // ListOffsets knows only names. Topic ids that are read afterwards show whose offsets these are.
        Ok(Survey { metadata: self.metadata(&topics).await?, starts, ends })
    }

    async fn metadata(&self, topics: &[String]) -> Result<Metadata, Error> {
        quickly(|| self.cluster.metadata(Some(topics))).await
    }

    fn route(&mut self, survey: &Survey, partition: &TopicPartition) -> Result<Route, Error> {
        let topic = survey.metadata.topic(&partition.topic)?;
        let address = survey.metadata.leader_address(&partition.topic, partition.partition)?;
        let start = survey.starts.get(partition).cloned().transpose()?;
        let end = survey.ends.get(partition).cloned().transpose()?;
        Ok(Route {
            topic_id: topic.id,
            leader_epoch: topic
                .partitions
                .get(partition.partition as usize)
                .and_then(|found| found.leader_epoch),
            fetcher: self.fetcher(address),
            bounds: start.zip(end).map(|(start, end)| start..end),
        })
    }

    fn fetcher(&mut self, address: &str) -> Arc<Fetcher> {
        if let Some(fetcher) = self.fetchers.get(address).and_then(Weak::upgrade) {
            return fetcher;
        }
        let session = FetchSession::new(self.cluster.clone(), address.to_owned());
        let fetcher = Arc::new(Fetcher::start(session, self.budget.clone(), self.throttle.clone()));
        self.fetchers.insert(address.to_owned(), Arc::downgrade(&fetcher));
        fetcher
    }
}

/// Sends a request that any of the source's brokers can serve. It often follows a broker's failure, and must not wait
/// for that broker. Each attempt begins with the next bootstrap server.
pub(super) async fn quickly<F: Future>(request: impl Fn() -> F) -> F::Output {
    for _ in 0..QUICK_ATTEMPTS {
        if let Ok(result) = tokio::time::timeout(QUICK_TIMEOUT, request()).await {
            return result;
        }
    }
    request().await
}
