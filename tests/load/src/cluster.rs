//! A client's view of the cluster: brokers, leaders of partitions, coordinators, and its connections to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_kafka::client::Call;
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_model::{ErrorCode, TopicId};

use crate::connection::Connection;
use crate::security::Security;
use crate::{RequestError, Topic};

/// `request.timeout.ms`. Requests that wait on the broker add their wait to it.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const METADATA: i16 = 12;
const FIND_COORDINATOR: i16 = 6;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leader {
    pub node: i32,
    pub epoch: i32,
}

/// What a coordinator is responsible for.
#[derive(Clone, Copy, Debug)]
pub enum CoordinatorKey<'a> {
    Group(&'a str),
    Transactions(&'a str),
}

pub struct Cluster {
    client_id: String,
    security: Security,
    client_rack: Option<String>,
    broker_racks: BTreeMap<i32, String>,
    bootstrap: Vec<String>,
    brokers: BTreeMap<i32, String>,
    /// `true` marks a leader as stale after an error: its next use fetches metadata first.
    leaders: BTreeMap<(TopicId, usize), (Leader, bool)>,
    connections: BTreeMap<String, Arc<Connection>>,
    next_broker: usize,
}

impl Cluster {
    /// `servers` is `HOST:PORT` of some brokers, comma-separated.
    pub fn new(client_id: &str, servers: &str) -> Self {
        Self {
            client_id: client_id.to_owned(),
            security: Security::default(),
            client_rack: None,
            broker_racks: BTreeMap::new(),
            bootstrap: servers.split(',').map(str::to_owned).collect(),
            brokers: BTreeMap::new(),
            leaders: BTreeMap::new(),
            connections: BTreeMap::new(),
            next_broker: 0,
        }
    }

    #[must_use]
    pub fn secured(self, security: Security) -> Self {
        Self { security, ..self }
    }

    /// Sets `client.rack`, with which a consumer reads from followers.
    #[must_use]
    pub fn in_rack(self, rack: Option<&str>) -> Self {
        Self { client_rack: rack.map(str::to_owned), ..self }
    }

    pub(crate) fn client_rack(&self) -> Option<&str> {
        self.client_rack.as_deref()
    }

    pub(crate) fn broker_rack(&self, node: i32) -> Option<&str> {
        self.broker_racks.get(&node).map(String::as_str)
    }

    async fn connect(&mut self, address: String) -> Result<Arc<Connection>, RequestError> {
        if let Some(known) = self.connections.get(&address).filter(|known| !known.is_closed()) {
            return Ok(known.clone());
        }
        let connection = Arc::new(Connection::open(&address, &self.client_id, &self.security).await?);
        self.connections.insert(address, connection.clone());
        Ok(connection)
    }

    /// A connection to the next broker in turn.
    pub async fn any_broker(&mut self) -> Result<Arc<Connection>, RequestError> {
        let mut addresses: Vec<&String> = self.brokers.values().chain(&self.bootstrap).collect();
        addresses.sort();
        addresses.dedup();
        self.next_broker += 1;
        let address = addresses[self.next_broker % addresses.len()].clone();
        self.connect(address).await
    }

    /// Sends a request and waits for its response. After an error or a timeout the connection is not reused.
    pub async fn call<R: Call>(
        &mut self,
        connection: &Arc<Connection>,
        version: i16,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        let response = tokio::time::timeout(timeout, connection.call(version, request)).await;
        let response = response.unwrap_or(Err(RequestError::NoResponse("the request timed out")));
        if response.is_err() {
            self.discard_connection(connection);
        }
        response
    }

    pub fn discard_connection(&mut self, connection: &Arc<Connection>) {
        self.connections.retain(|_, known| !Arc::ptr_eq(known, connection));
    }

    /// Fetches the metadata of a topic. Fails if the topic was deleted or recreated.
    pub async fn refresh(&mut self, topic: &Topic) -> Result<(), RequestError> {
        let connection = self.any_broker().await?;
        let requested = MetadataRequestTopic { name: Some(topic.name.clone()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![requested]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let response = self.call(&connection, METADATA, &request, REQUEST_TIMEOUT).await?;
        self.brokers = response
            .brokers
            .iter()
            .map(|broker| (broker.node_id, format!("{}:{}", broker.host, broker.port)))
            .collect();
        let racks = response.brokers.into_iter().filter_map(|broker| Some((broker.node_id, broker.rack?)));
        self.broker_racks.extend(racks);
        for metadata in response.topics {
            RequestError::check(metadata.error_code)?;
            if TopicId::from_slice(&metadata.topic_id) != Some(topic.id) {
                return Err(RequestError::Refused(ErrorCode::UnknownTopicId));
            }
            for partition in metadata.partitions {
                let leader = Leader { node: partition.leader_id, epoch: partition.leader_epoch };
                let key = (topic.id, partition.partition_index as usize);
                // That broker's metadata may be older than ours.
                let is_current = self.leaders.get(&key).is_none_or(|(known, _)| known.epoch <= leader.epoch);
                if is_current && leader.node >= 0 {
                    self.leaders.insert(key, (leader, false));
                }
            }
        }
        Ok(())
    }

    /// The leader of a partition. Fetches metadata if it is unknown or stale.
    pub async fn leader(&mut self, topic: &Topic, index: usize) -> Result<Leader, RequestError> {
        if self.known_leader(topic.id, index).is_none() {
            self.refresh(topic).await?;
        }
        self.known_leader(topic.id, index).ok_or(RequestError::Refused(ErrorCode::LeaderNotAvailable))
    }

    /// The leader of a partition, unless it is unknown or stale.
    pub fn known_leader(&self, topic: TopicId, index: usize) -> Option<Leader> {
        let (leader, is_stale) = self.leaders.get(&(topic, index))?;
        (!is_stale).then_some(*leader)
    }

    /// A connection to the broker with this node id.
    pub async fn node(&mut self, node: i32) -> Result<Arc<Connection>, RequestError> {
        let address = self.brokers.get(&node).cloned();
        self.connect(address.ok_or(RequestError::Refused(ErrorCode::BrokerNotAvailable))?).await
    }

    pub fn invalidate_leader(&mut self, topic: TopicId, index: usize) {
        if let Some((_, is_stale)) = self.leaders.get_mut(&(topic, index)) {
            *is_stale = true;
        }
    }

    /// A dedicated connection to a coordinator, since some of its requests block for long.
    pub async fn coordinator(
        &mut self,
        subject: CoordinatorKey<'_>,
    ) -> Result<Arc<Connection>, RequestError> {
        let (key_type, key) = match subject {
            CoordinatorKey::Group(group) => (0, group),
            CoordinatorKey::Transactions(id) => (1, id),
        };
        let connection = self.any_broker().await?;
        let request =
            FindCoordinatorRequest { key_type, coordinator_keys: vec![key.to_owned()], ..Default::default() };
        let response = self.call(&connection, FIND_COORDINATOR, &request, REQUEST_TIMEOUT).await?;
        let found = response.coordinators.first();
        let found = found
            .ok_or_else(|| RequestError::InvalidResponse("FindCoordinator: no coordinator".to_owned()))?;
        RequestError::check(found.error_code)?;
        let address = format!("{}:{}", found.host, found.port);
        Ok(Arc::new(Connection::open(&address, &self.client_id, &self.security).await?))
    }
}
