//! Queries the cluster for leaders, ISRs and the quorum. Uses the same network as clients, so during faults a
//! query may fail or return stale data; all queries have short timeouts.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use vltava_client::{Admin, Client, ClientError, ClientOptions, Security};
use vltava_model::{ErrorCode, PartitionIndex, TopicId};
use vltava_proto::v1::{DescribeHealingResponse, DescribeQuorumResponse, RemoveVoterRequest};

/// For a whole query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// For each request, of which a query may send several.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// For adding or removing a voter.
const VOTER_CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// A partition in the newest metadata seen.
#[derive(Clone, Debug)]
pub struct PartitionView {
    pub topic: String,
    pub id: TopicId,
    pub index: PartitionIndex,
    pub leader: Option<u32>,
    pub replicas: Vec<u32>,
    pub isr: Vec<u32>,
}

impl PartitionView {
    pub fn is_fully_replicated(&self) -> bool {
        self.leader.is_some() && self.isr.len() == self.replicas.len()
    }
}

/// Clones share the newest metadata offset.
#[derive(Clone)]
pub struct ClusterView {
    runtime: Handle,
    client: Client,
    admin: Admin,
    /// The highest metadata offset seen so far.
    newest_offset: Arc<AtomicU64>,
}

impl ClusterView {
    /// `servers` is comma-separated.
    pub fn new(runtime: Handle, servers: &str, security: Security) -> Result<Self, ClientError> {
        let _guard = runtime.enter();
        let servers = servers.split(',').map(str::to_owned).collect();
        let client = Client::secured(ClientOptions { servers, request_timeout: REQUEST_TIMEOUT }, security)?;
        let newest_offset = Arc::default();
        Ok(Self { admin: Admin::new(client.clone()), client, runtime: runtime.clone(), newest_offset })
    }

    fn query<T>(
        &self,
        timeout: Duration,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, String> {
        match self.runtime.block_on(async { tokio::time::timeout(timeout, request).await }) {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no response within {timeout:?}")),
        }
    }

    /// Fails if no broker responds, or the metadata has no topics or is older than metadata seen before.
    pub fn partitions(&self) -> Result<Vec<PartitionView>, String> {
        let metadata = self.query(QUERY_TIMEOUT, self.client.refresh(&[]))?;
        let newest_offset = self.newest_offset.fetch_max(metadata.metadata_offset, Ordering::SeqCst);
        if metadata.metadata_offset < newest_offset || metadata.topics.is_empty() {
            return Err(format!(
                "stale metadata: offset {}, but {newest_offset} was seen before",
                metadata.metadata_offset
            ));
        }
        let mut partitions = Vec::new();
        for topic in metadata.topics.into_iter().filter(|topic| topic.error.is_none()) {
            let Some(id) = TopicId::from_slice(&topic.topic_id) else { continue };
            partitions.extend(topic.partitions.into_iter().map(|partition| PartitionView {
                topic: topic.name.clone(),
                id,
                index: PartitionIndex::new(partition.partition),
                leader: partition.leader,
                replicas: partition.replicas,
                isr: partition.isr,
            }));
        }
        Ok(partitions)
    }

    /// The partitions that each node leads; empty if the query fails.
    pub fn leaderships(&self) -> BTreeMap<u32, Vec<PartitionView>> {
        let mut by_leader: BTreeMap<u32, Vec<PartitionView>> = BTreeMap::new();
        for partition in self.partitions().unwrap_or_default() {
            if let Some(leader) = partition.leader {
                by_leader.entry(leader).or_default().push(partition);
            }
        }
        by_leader
    }

    /// Removes all deleted topics for good.
    pub fn purge_deleted_topics(&self) -> Result<(), String> {
        let deleted = self.query(REQUEST_TIMEOUT, self.admin.list_deleted_topics())?;
        let names: BTreeSet<String> = deleted.into_iter().map(|topic| topic.name).collect();
        names
            .iter()
            .try_for_each(|name| self.query(REQUEST_TIMEOUT, self.admin.purge_topic(name, None)).map(drop))
    }

    pub fn quorum(&self) -> Result<DescribeQuorumResponse, String> {
        self.query(QUERY_TIMEOUT, self.admin.describe_quorum())
    }

    pub fn healing(&self) -> Result<DescribeHealingResponse, String> {
        self.query(QUERY_TIMEOUT, self.admin.describe_healing())
    }

    /// The active controller; `None` also if the query fails.
    pub fn controller(&self) -> Option<u32> {
        self.quorum().ok()?.leader_id
    }

    /// Removes the voter with a controller's old directory id.
    pub fn remove_voter(&self, node: u32, directory: &[u8]) -> Result<(), String> {
        let request = RemoveVoterRequest { node_id: node, directory_id: directory.to_vec().into() };
        self.change_voters(self.admin.remove_voter(request))
    }

    pub fn add_voter(&self, node: u32, address: &str) -> Result<(), String> {
        self.change_voters(self.admin.add_voter(node, address))
    }

    /// Returns only errors that are worth a retry. Any other ends the run.
    fn change_voters<T>(&self, change: impl Future<Output = Result<T, ClientError>>) -> Result<(), String> {
        let check = |error: &ClientError| {
            // An attempt that timed out can have made the change.
            let is_done = matches!(error.code(), ErrorCode::DuplicateVoter | ErrorCode::VoterNotFound);
            assert!(error.is_retriable() || is_done, "the voters cannot be changed: {error}");
        };
        self.query(VOTER_CHANGE_TIMEOUT, async { change.await.map(drop).inspect_err(check) })
    }
}
