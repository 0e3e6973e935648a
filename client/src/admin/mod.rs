//! The admin client: typed calls to the `Admin` service of any broker or controller, and to the services for
//! consumer groups, transactions and access control.

mod access;
mod activity;
mod backup;
mod dead_letters;
mod deleted_topics;
mod diagnostics;
mod groups;
mod healing;
mod health_reports;
mod mirrors;
mod remote_store;
mod retry;
mod schedules;
mod schema_registry;
mod search;
mod topic_survey;
mod transactions;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tonic::Request;
use vltava_model::{ErrorCode, TopicId};
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::*;

pub use self::dead_letters::DeadLetterScan;
pub use self::deleted_topics::DeleteOptions;
use self::retry::{CallKind, SHORT_RETRY_TIMEOUT, call};
pub use self::schedules::TopicSchedule;
pub use self::topic_survey::TopicSurvey;
use crate::backoff::Backoff;
use crate::channel::MAX_MESSAGE_BYTES;
use crate::cluster::Client;
use crate::error::ClientError;
use crate::metadata_cache::grpc_address;

/// Changes and describes a cluster. Clones share connections.
///
/// # Retries
/// Unless a method says otherwise, it tries the known servers in turn, and retries while the controller or
/// coordinator is changing. [`Self::new`] and [`Self::with_timeout`] set the time limit. If all connections
/// fail, retries stop after six seconds.
///
/// After a lost response, only reads and idempotent changes are repeated. Other changes, such as creating or
/// deleting a topic, fail with [`Certainty::Unknown`](crate::Certainty::Unknown): check the cluster's state
/// before you repeat them. [`Self::with_failover`] retries longer and repeats more kinds of changes.
///
/// # Errors
/// A call for several resources can return `Ok` although some of them failed. Check the `error` field of each
/// result.
///
/// # Cancel safety
/// Read-only calls are cancel safe. Cancelling a change stops its retries, but the cluster may still apply
/// it.
///
/// # Examples
/// ```no_run
/// # use vltava_client::{Admin, Client};
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let admin = Admin::new(Client::connect("127.0.0.1:7092")?);
/// for topic in admin.list_topics().await? {
///     println!("{}: {} partitions", topic.name, topic.partitions.len());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Admin {
    client: Client,
    /// Timeout of a call, with all retries.
    timeout: Duration,
    /// How long a read-only call is retried.
    retry_timeout: Duration,
    /// With [`Self::sticky`], the server that has responded last.
    last_server: Option<Arc<Mutex<Option<String>>>>,
    /// Set by [`Self::with_failover`].
    has_failover: bool,
}

/// Upper limit of a call's timeout.
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

impl Admin {
    /// An admin client with a timeout of one minute per call. Read-only calls are retried for up to 6 s.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            timeout: Duration::from_secs(60),
            retry_timeout: SHORT_RETRY_TIMEOUT,
            last_server: None,
            has_failover: false,
        }
    }

    /// An admin client with this timeout per call, at most one day.
    pub fn with_timeout(client: Client, timeout: Duration) -> Self {
        let timeout = timeout.min(MAX_TIMEOUT);
        Self { client, timeout, retry_timeout: timeout, last_server: None, has_failover: false }
    }

    /// Returns an admin client that first tries the server that responded last. This avoids redirects when
    /// many calls go to one leader.
    #[must_use]
    pub fn sticky(&self) -> Self {
        Self { last_server: Some(Arc::default()), ..self.clone() }
    }

    /// An admin client for long work, which survives the loss of the server that it talks to.
    ///
    /// It discovers all brokers with its first call. From then on, it retries for the whole timeout while no broker or
    /// no controller responds. After a lost response it also repeats elections, config changes, and changes of the
    /// voters, the registered brokers and the feature level. So a call may fail because its own first attempt has
    /// succeeded, as with `DUPLICATE_VOTER`, and a config change may overwrite a concurrent one.
    #[must_use]
    pub fn with_failover(self) -> Self {
        Self { has_failover: true, ..self }
    }

    /// The client whose connections and metadata this one uses.
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Creates topics; check each result for an error.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request as a whole.
    pub async fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Result<CreateTopicsResponse, ClientError> {
        let created: CreateTopicsResponse = call!(
            self,
            create_topics,
            CreateTopicsRequest { topics: topics.clone(), validate_only, topic_ids: Vec::new() }
        )?;
        if !validate_only {
            for topic in created.topics.iter().filter(|topic| topic.error.is_none()) {
                self.client.note_topic_change(&topic.name, Some(&topic.topic_id), created.metadata_offset);
            }
        }
        Ok(created)
    }

    /// Creates one topic.
    ///
    /// # Errors
    /// When no server responds, or the topic can't be created.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::{Admin, ErrorCode, NewTopic};
    /// # async fn run(admin: Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// let topic = NewTopic { name: "orders".into(), partition_count: 6, ..NewTopic::default() };
    /// match admin.create_topic(topic).await {
    ///     Ok(_) => println!("created"),
    ///     Err(error) if error.code() == ErrorCode::TopicAlreadyExists => println!("already exists"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn create_topic(&self, topic: NewTopic) -> Result<CreatedTopic, ClientError> {
        let created = self.create_topics(vec![topic], false).await?.topics.into_iter().next();
        let created = created
            .ok_or_else(|| ClientError::new(ErrorCode::UnknownServerError, "the response is empty"))?;
        match created.error {
            Some(error) => Err(error.into()),
            None => Ok(created),
        }
    }

    /// Deletes topics with all their records; check each result for an error. For a while
    /// [`Self::undelete_topic`] can restore them.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request as a whole.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::Admin;
    /// # async fn run(admin: Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// for topic in admin.delete_topics(vec!["orders".into()]).await?.topics {
    ///     if let Some(error) = topic.error {
    ///         eprintln!("cannot delete {}: {}", topic.name, error.message);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn delete_topics(&self, names: Vec<String>) -> Result<DeleteTopicsResponse, ClientError> {
        self.delete_topics_with(names, DeleteOptions::default()).await
    }

    /// Deletes the topic with this id, and never a newer topic of the same name.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_ID` when no topic has this id; when no server responds, or it rejects the request.
    pub async fn delete_topic_with_id(&self, id: TopicId) -> Result<(), ClientError> {
        let request = DeleteTopicsRequest { topic_ids: vec![id.to_wire()], ..Default::default() };
        let deleted: DeleteTopicsResponse = call!(self, delete_topics, request.clone())?;
        self.note_deletions(&deleted);
        match deleted.topics.into_iter().find_map(|topic| topic.error) {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }

    fn note_deletions(&self, deleted: &DeleteTopicsResponse) {
        for topic in deleted.topics.iter().filter(|topic| topic.error.is_none()) {
            self.client.note_topic_change(&topic.name, None, deleted.metadata_offset);
        }
    }

    /// Raises a topic's number of partitions.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn create_partitions(
        &self,
        request: CreatePartitionsRequest,
    ) -> Result<CreatePartitionsResponse, ClientError> {
        call!(self, create_partitions, request.clone())
    }

    /// Describes topics; all when none is named.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn describe_topics(&self, names: Vec<String>) -> Result<Vec<TopicDescription>, ClientError> {
        let request = DescribeTopicsRequest { names, ..DescribeTopicsRequest::default() };
        Ok(call!(self, describe_topics, request.clone(), CallKind::ReadOnly)?.topics)
    }

    /// Describes all topics without the offsets of their partitions, which costs less.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn survey_topics(&self) -> Result<Vec<TopicDescription>, ClientError> {
        let request = DescribeTopicsRequest { without_offsets: true, ..DescribeTopicsRequest::default() };
        Ok(call!(self, describe_topics, request.clone(), CallKind::ReadOnly)?.topics)
    }

    /// Another name for [`Self::survey_topics`], as in Kafka's clients.
    pub async fn list_topics(&self) -> Result<Vec<TopicDescription>, ClientError> {
        self.survey_topics().await
    }

    /// Describes log directories: their space, and the size of each replica. See [`DescribeLogDirsRequest`].
    ///
    /// # Errors
    /// When no server responds.
    pub async fn describe_log_dirs(
        &self,
        request: DescribeLogDirsRequest,
    ) -> Result<Vec<BrokerLogDirs>, ClientError> {
        Ok(call!(self, describe_log_dirs, request.clone(), CallKind::ReadOnly)?.brokers)
    }

    /// Deletes the records of a partition below an offset (`None`: below the high watermark). Returns the new
    /// log start offset.
    ///
    /// # Errors
    /// When the leader does not respond, or it rejects the request.
    ///
    /// # Retries
    /// It makes up to 20 attempts, each limited by [`Client::request_timeout`] instead of this admin client's
    /// timeout. With `None`, each attempt uses the high watermark at that time.
    pub async fn delete_records(
        &self,
        topic: &str,
        partition: u32,
        before: Option<u64>,
    ) -> Result<u64, ClientError> {
        self.client.refresh_topic(topic).await?;
        let mut guard = self.client.topic_guard(topic).await?;
        let request = DeleteRecordsRequest {
            topic: topic.to_owned(),
            partition,
            before_offset: before,
            topic_id: guard.wire_id(),
        };
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        for _ in 0..20 {
            let leader = self.client.leader(&guard, vltava_model::PartitionIndex::new(partition));
            let outcome = match leader {
                Ok(leader) => self.delete_records_at(leader.node, request.clone()).await,
                Err(error) => Err(error),
            };
            match outcome {
                Err(error) if error.is_retriable() => backoff.wait().await,
                outcome => return outcome,
            }
            // Fails if the topic was recreated: the new topic's records must not be deleted.
            self.client.refresh_guarded(&mut guard).await?;
        }
        Err(ClientError::new(
            ErrorCode::LeaderNotAvailable,
            format!("no leader was found for {topic}-{partition}"),
        ))
    }

    async fn delete_records_at(
        &self,
        node: vltava_model::NodeId,
        request: DeleteRecordsRequest,
    ) -> Result<u64, ClientError> {
        let address = self.client.broker_address(node).ok_or_else(|| {
            ClientError::new(
                ErrorCode::BrokerNotAvailable,
                format!("the address of broker {node} is not known"),
            )
        })?;
        let mut admin = AdminClient::new(self.client.secured_channel(&address)?);
        let mut call = Request::new(request);
        call.set_timeout(self.client.request_timeout());
        Ok(admin.delete_records(call).await?.into_inner().log_start_offset)
    }

    /// Elects leaders of partitions.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request as a whole.
    pub async fn elect_leaders(
        &self,
        request: ElectLeadersRequest,
    ) -> Result<ElectLeadersResponse, ClientError> {
        call!(self, elect_leaders, request.clone(), self.repeatable_change())
    }

    /// Starts or cancels reassignments of partitions. Returns once they have started; they continue in the
    /// background.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request as a whole.
    pub async fn reassign_partitions(
        &self,
        request: ReassignPartitionsRequest,
    ) -> Result<ReassignPartitionsResponse, ClientError> {
        call!(self, reassign_partitions, request.clone(), CallKind::Idempotent)
    }

    /// Lists the ongoing reassignments of these partitions (of all, if none is named), and what each waits
    /// for.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn list_reassignments(
        &self,
        partitions: Vec<NamedPartition>,
    ) -> Result<Vec<Reassignment>, ClientError> {
        let request = ListReassignmentsRequest { partitions };
        Ok(call!(self, list_reassignments, request.clone(), CallKind::ReadOnly)?.reassignments)
    }

    /// Describes the configs of these resources.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn describe_configs(
        &self,
        targets: Vec<ConfigTarget>,
    ) -> Result<Vec<ConfigDescription>, ClientError> {
        Ok(call!(
            self,
            describe_configs,
            DescribeConfigsRequest { targets: targets.clone() },
            CallKind::ReadOnly
        )?
        .targets)
    }

    /// Sets and clears configs of one resource.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::Admin;
    /// # async fn run(admin: Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// use vltava_client::proto::{AlterConfigsRequest, ConfigResource, ConfigTarget};
    ///
    /// let target = ConfigTarget { resource: ConfigResource::Topic.into(), name: "orders".into() };
    /// let mut request = AlterConfigsRequest { target: Some(target), ..Default::default() };
    /// request.set.insert("retention.ms".into(), "86400000".into());
    /// admin.alter_configs(request).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn alter_configs(
        &self,
        request: AlterConfigsRequest,
    ) -> Result<AlterConfigsResponse, ClientError> {
        call!(self, alter_configs, request.clone(), self.repeatable_change())
    }

    /// The brokers and the active controller as one broker knows them, also while it has no controller. Needs
    /// no permission.
    ///
    /// # Errors
    /// When no broker responds.
    pub async fn known_brokers(&self) -> Result<MetadataResponse, ClientError> {
        use vltava_proto::v1::log_client::LogClient;
        let request = MetadataRequest { topics: Vec::new(), brokers_only: true };
        call!(self, LogClient, metadata, request, CallKind::ReadOnly)
    }

    /// Whether the given broker responds to a single request within the timeout. Needs no permission.
    pub async fn is_answering(&self, broker: &BrokerMetadata) -> bool {
        let log = grpc_address(broker).and_then(|address| self.client.secured_log(&address).ok());
        let Some(mut log) = log else { return false };
        let request = MetadataRequest { topics: Vec::new(), brokers_only: true };
        matches!(tokio::time::timeout(self.timeout, log.metadata(request)).await, Ok(Ok(_)))
    }

    /// Lists the brokers and the active controller.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn describe_cluster(&self) -> Result<DescribeClusterResponse, ClientError> {
        call!(self, describe_cluster, DescribeClusterRequest {}, CallKind::ReadOnly)
    }

    /// Removes the registration of a broker that has left permanently.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn unregister_broker(&self, node_id: u32) -> Result<UnregisterBrokerResponse, ClientError> {
        call!(self, unregister_broker, UnregisterBrokerRequest { node_id }, self.repeatable_change())
    }

    /// Shows the controller quorum.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn describe_quorum(&self) -> Result<DescribeQuorumResponse, ClientError> {
        call!(self, describe_quorum, DescribeQuorumRequest {}, CallKind::ReadOnly)
    }

    /// Makes a running controller a voter.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn add_voter(&self, node_id: u32, address: &str) -> Result<AddVoterResponse, ClientError> {
        call!(
            self,
            add_voter,
            AddVoterRequest { node_id, address: address.to_owned() },
            self.repeatable_change()
        )
    }

    /// Raises the cluster's feature level. With `validate_only`, only checks which nodes support the new
    /// level.
    ///
    /// # Errors
    /// When no server responds, or a node does not support the new level.
    pub async fn finalize_upgrade(
        &self,
        validate_only: bool,
    ) -> Result<FinalizeUpgradeResponse, ClientError> {
        call!(self, finalize_upgrade, FinalizeUpgradeRequest { validate_only }, self.repeatable_change())
    }

    /// Removes a controller from the voters.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn remove_voter(
        &self,
        request: RemoveVoterRequest,
    ) -> Result<RemoveVoterResponse, ClientError> {
        call!(self, remove_voter, request.clone(), self.repeatable_change())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn admin_futures_can_be_spawned() {
        let admin = Admin::new(Client::connect("127.0.0.1:1").expect("it is an address"));
        // Only checks at compile time that the future is `Send`.
        tokio::spawn(async move { admin.describe_cluster().await }).abort();
    }
}
