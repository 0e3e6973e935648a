//! This broker's connections to sources, and the progress of the mirrored partitions that it leads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use vltava_broker_core::options::MirrorSources;
use vltava_broker_core::state::BrokerState;
use vltava_kafka_client::{Cluster, Source};
use vltava_metadata::{Image, Mirror};
use vltava_model::{ErrorCode, Refusal, TopicPartition};
use vltava_threads::lock;

use super::budget::Budget;
use super::link::Link;
use super::local_tail::read_tail;
use super::log_start_moves::LogStartMove;
use super::progress::{PartitionProgress, PartitionStatus};

/// The source's operators can set a quota for it.
const CLIENT_ID: &str = "vltava-mirror";

pub struct Mirrors {
    pub state: Arc<BrokerState>,
    budget: Arc<Budget>,
    links: Mutex<BTreeMap<Arc<str>, Arc<Link>>>,
    statuses: Mutex<BTreeMap<TopicPartition, Arc<Mutex<PartitionStatus>>>>,
}

impl Mirrors {
    pub fn new(state: Arc<BrokerState>) -> Self {
        Self { state, budget: Arc::new(Budget::new()), links: Mutex::default(), statuses: Mutex::default() }
    }

    /// A client of whichever cluster the file `NAME.properties` leads to.
    pub fn source(&self, name: &str) -> Result<Cluster, Refusal> {
        let source = match &self.state.options.mirror_sources {
            Some(MirrorSources::Directory(directory)) => {
                Source::named(directory, name).map_err(|error| error.to_string())
            }
            Some(MirrorSources::Plaintext(address)) => Ok(Source::plaintext(vec![address.clone()])),
            None => Err(format!(
                "broker {} has no mirror.sources.dir: set it to a directory with {name}.properties, and restart the broker",
                self.state.node_id
            )),
        };
        let source = source.map_err(|what| Refusal::new(ErrorCode::InvalidConfig, what))?;
        Ok(Cluster::new(source, CLIENT_ID).with_budget(self.budget.other_responses.clone()))
    }

    /// The shared client of a mirror's source. It refuses brokers of any other cluster.
    pub fn cluster(&self, mirror: &Mirror) -> Result<Cluster, Refusal> {
        Ok(self.link(mirror).client()?.cluster.clone())
    }

    /// `None` unless this broker leads the partition and has tried to copy it since.
    pub fn progress(&self, partition: TopicPartition) -> Option<PartitionProgress> {
        let status = lock(&self.statuses).get(&partition)?.clone();
        let high_watermark = self.state.partition(partition)?.shared().high_watermark();
        Some(lock(&status).progress(high_watermark, self.state.clock.now_ms()))
    }

    /// The deletions at the source that the partitions led by this broker have yet to follow.
    pub fn pending_log_starts(&self, mirror: &str) -> Vec<LogStartMove> {
        let link = lock(&self.links).get(mirror).cloned();
        link.map(|link| link.log_start_moves.pending()).unwrap_or_default()
    }

    /// False if the move passes only empty batches, such as those that take a new copy to the source's log start.
    pub async fn deletes_records(&self, step: &LogStartMove) -> Result<bool, Refusal> {
        let tail = read_tail(&self.state, &self.budget, &step.handle, step.start).await?;
        Ok(tail.last_record.is_some() || step.handle.shared().log_start() < tail.offsets.start)
    }

    pub(super) fn link(&self, mirror: &Mirror) -> Arc<Link> {
        let mut links = lock(&self.links);
        if let Some(link) = links.get(&mirror.name).filter(|link| link.has_source_of(mirror)) {
            return link.clone();
        }
        let link = Arc::new(Link::new(&self.state, mirror, self.source(&mirror.source), self.budget.clone()));
        links.insert(mirror.name.clone(), link.clone());
        link
    }

    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        lock(&self.links).values().cloned().collect()
    }

    pub(super) fn status(&self, partition: TopicPartition) -> Arc<Mutex<PartitionStatus>> {
        lock(&self.statuses)
            .entry(partition)
            .or_insert_with(|| Arc::new(Mutex::new(PartitionStatus::new())))
            .clone()
    }

    /// A status outlives its task, because a failover reports the last known lag after the copy has stopped.
    pub(super) fn forget_obsolete(&self, image: &Image) {
        let mirrors = image.mirrors();
        lock(&self.links).retain(|name, _| mirrors.get(name).is_some());
        lock(&self.statuses).retain(|partition, _| {
            image.partition(*partition).is_some_and(|found| found.leader == Some(self.state.node_id))
                && mirrors
                    .topic(partition.topic)
                    .is_some_and(|topic| topic.mirror.is_some() && !topic.is_demoted)
        });
    }
}
