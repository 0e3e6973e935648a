//! Administrators: they create, delete, restore and recreate topics, add partitions and delete records.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use vltava_client::{Admin, Client, ClientError};
use vltava_history::event::{Action, ClientRef, Retention, Role};
use vltava_model::{ErrorCode, Offset, TopicId};
use vltava_proto::v1::{
    AlterConfigsRequest, ConfigResource, ConfigTarget, CreatePartitionsRequest, NewTopic,
};

use super::{PollErrors, produce_at_rate, tail};
use crate::workload::kafka::TRANSACTION_TOPICS;
use crate::workload::{pause, queues};
use crate::{Run, Topic, TopicUse};

/// How many temporary topics [`Administrator::alter_topics`] has at a time: few, so that names are reused.
const TEMPORARY_TOPICS_MAX: usize = 3;
/// Up to how many partitions it grows a topic.
const PARTITIONS_MAX: u32 = 6;
/// The request timeout of [`recreate_topic`] and [`trim`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// An admin client that records its requests and keeps the run's list of topics up to date.
pub struct Administrator {
    run: Run,
    id: ClientRef,
    client: Client,
    admin: Admin,
    /// The replication factor of new topics.
    replicas: u32,
}

impl Administrator {
    /// Without a timeout, the client library's applies.
    pub fn new(run: &Run, name: &str, timeout: Option<Duration>) -> Self {
        let client = run.grpc_client();
        let admin = match timeout {
            Some(timeout) => Admin::with_timeout(client.clone(), timeout),
            None => Admin::new(client.clone()),
        };
        Self {
            run: run.clone(),
            id: run.recorder().client(name, Role::Administrator),
            client,
            admin,
            replicas: 3,
        }
    }

    pub(crate) fn with_replicas(self, replicas: u32) -> Self {
        Self { replicas, ..self }
    }

    /// Creates a topic, or finds the one that a request with a lost response created.
    /// Returns its id and the number of its partitions. The history and the workloads do not learn of it.
    pub async fn create_undeclared_topic(
        &self,
        name: &str,
        partitions: u32,
        configs: &[(&str, String)],
    ) -> Result<(TopicId, u32), ClientError> {
        let topic = NewTopic {
            name: name.to_owned(),
            partition_count: partitions,
            replication_factor: self.replicas,
            configs: configs.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect(),
            ..NewTopic::default()
        };
        let action = Action::CreateTopic { name: name.to_owned(), partitions };
        let (id, partitions) =
            match self.run.record_admin(self.id, action, self.admin.create_topic(topic)).await {
                Ok(created) => (created.topic_id, partitions),
                Err(error) if error.code() == ErrorCode::TopicAlreadyExists => {
                    let found = self.client.refresh_topic(name).await?;
                    (found.topic_id.clone(), found.partitions.len() as u32)
                }
                Err(error) => return Err(error),
            };
        let id = TopicId::from_slice(&id)
            .ok_or_else(|| ClientError::new(ErrorCode::UnknownServerError, "a topic id is not 16 bytes"))?;
        Ok((id, partitions))
    }

    /// Creates or finds a topic with three replicas, and adds it to the run.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: u32,
        configs: &[(&str, String)],
    ) -> Result<Topic, ClientError> {
        let (id, partitions) = self.create_undeclared_topic(name, partitions, configs).await?;
        match self.run.topic_by_id(id) {
            Some((_, TopicUse::Deleted)) => {
                self.delete_topic(id).await?;
                Err(ClientError::new(ErrorCode::TopicAlreadyExists, "an earlier deletion had failed"))
            }
            Some((topic, _)) => Ok(topic),
            None => {
                let is_compacted = configs.contains(&("cleanup.policy", "compact".to_owned()));
                let retention = if is_compacted { Retention::Latest } else { Retention::Everything };
                let is_reserved = TRANSACTION_TOPICS.contains(&name) || name == queues::JOBS;
                let usage = if is_reserved { TopicUse::Reserved } else { TopicUse::Shared };
                Ok(self.run.add_topic(name, id, partitions, retention, usage))
            }
        }
    }

    pub(crate) async fn configure_group(
        &self,
        id: &str,
        configs: &[(&str, String)],
    ) -> Result<(), ClientError> {
        let request = AlterConfigsRequest {
            target: Some(ConfigTarget { resource: ConfigResource::Group.into(), name: id.to_owned() }),
            set: configs.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect(),
            ..AlterConfigsRequest::default()
        };
        let action = Action::Other(format!("set the configs of group {id}"));
        self.run.record_admin(self.id, action, self.admin.alter_configs(request)).await.map(drop)
    }

    async fn delete_topic(&self, id: TopicId) -> Result<(), ClientError> {
        self.run.set_usage(id, TopicUse::Deleted);
        let action = Action::DeleteTopic { topic: id };
        self.run.record_admin(self.id, action, self.admin.delete_topic_with_id(id)).await
    }

    /// Deletes a topic, and restores it after a pause. The history shows no deletion unless that fails, so the
    /// checker expects every acknowledged record.
    async fn delete_and_restore(&self, topic: &Topic, pause: Duration) -> Result<(), ClientError> {
        self.run.set_usage(topic.id, TopicUse::Deleted);
        let action = Action::Other(format!("delete {} for a while", topic.name));
        if self.run.record_admin(self.id, action, self.admin.delete_topic_with_id(topic.id)).await.is_err() {
            // The request may still arrive after the restore.
            return self.delete_topic(topic.id).await;
        }
        self.run.sleep(pause).await;
        // Retried even after the run is stopped: a topic that may or may not exist can't be checked.
        loop {
            let action = Action::Other(format!("restore {}", topic.name));
            let request = self.admin.undelete_topic(&topic.name, Some(topic.id), None);
            match self.run.record_admin(self.id, action, request).await.map_err(|error| error.code()) {
                Ok(_) => break,
                // Its time is over, or a late request has created another one.
                Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAlreadyExists) => {
                    return self.delete_topic(topic.id).await;
                }
                Err(code) if code.class() == vltava_model::ErrorClass::GiveUp => {
                    self.run.report(format!("{} cannot be restored: {code}", topic.name));
                    return Ok(());
                }
                Err(_) => tokio::time::sleep(RETRY_BACKOFF).await,
            }
        }
        self.run.set_usage(topic.id, TopicUse::Shared);
        Ok(())
    }

    async fn add_partition(&self, topic: &Topic) -> Result<(), ClientError> {
        let total_count = topic.partitions.len() as u32 + 1;
        let action = Action::Other(format!("grow {} to {total_count} partitions", topic.name));
        let request =
            CreatePartitionsRequest { topic: topic.name.clone(), total_count, ..Default::default() };
        self.run.record_admin(self.id, action, self.admin.create_partitions(request)).await?;
        let retention = self.run.recorder().partition_identity(topic.partitions[0]).retention;
        self.run.add_topic(&topic.name, topic.id, total_count, retention, TopicUse::Shared);
        Ok(())
    }

    /// Creates, deletes and restores topics named `PREFIX-N`, and adds partitions to any shared topic, until
    /// the run is stopped. `configs` draws the configs of a new topic.
    pub async fn alter_topics(
        &self,
        mut random: StdRng,
        prefix: &str,
        pause_max: Duration,
        configs: fn(&mut StdRng) -> Vec<(&'static str, String)>,
    ) {
        while self.run.until_stopped(pause(&mut random, pause_max)).await.is_some() {
            let mut temporary = self.run.topics();
            temporary.retain(|topic| topic.name.starts_with(prefix));
            let mut names = (0..TEMPORARY_TOPICS_MAX).map(|number| format!("{prefix}-{number}"));
            let free_name = names.find(|name| temporary.iter().all(|topic| topic.name != *name));
            // A later round may retry what fails.
            let _ = match (random.random_range(0..5), free_name) {
                (0 | 1, Some(name)) => {
                    let partitions = random.random_range(1..=3);
                    self.create_topic(&name, partitions, &configs(&mut random)).await.map(drop)
                }
                (2, _) if !temporary.is_empty() => {
                    self.delete_topic(temporary[random.random_range(0..temporary.len())].id).await
                }
                (3, _) => match self.run.pick_topic(&mut random) {
                    Some(topic) if topic.partitions.len() < PARTITIONS_MAX as usize => {
                        self.add_partition(&topic).await
                    }
                    _ => Ok(()),
                },
                (4, _) if !temporary.is_empty() => {
                    let topic = &temporary[random.random_range(0..temporary.len())];
                    self.delete_and_restore(topic, pause_max.mul_f64(random.random())).await
                }
                _ => Ok(()),
            };
        }
    }
}

/// Creates a topic, writes `rate` records a second to it and tails it, deletes it, and creates it again under
/// the same name. The one that is in use when the run is stopped stays for the final read.
pub async fn recreate_topic(run: Run, name: &str, rate: u32) {
    let administrator = Administrator::new(&run, &format!("{name} administrator"), Some(REQUEST_TIMEOUT));
    let mut random = run.random(name);
    let mut clients = JoinSet::new();
    let mut incarnation = 0;
    while !run.is_stopped() {
        let Ok(topic) = administrator.create_topic(name, 2, &[]).await else {
            run.sleep(RETRY_BACKOFF).await;
            continue;
        };
        incarnation += 1;
        let lifetime = Duration::from_millis(random.random_range(1_000..12_000));
        // Clients outlive the topic, some until the next one of its name exists.
        let client_lifetime = lifetime + Duration::from_millis(random.random_range(0..4_000));
        let scope = run.with_own_stop();
        let producer = format!("{name} producer {incarnation}");
        clients.spawn(produce_at_rate(scope.clone(), producer, topic.clone(), rate));
        let consumer = format!("{name} tail {incarnation}");
        clients.spawn(tail(scope.clone(), consumer, topic.clone(), PollErrors::Expected));
        let parent = run.clone();
        clients.spawn(async move {
            parent.sleep(client_lifetime).await;
            scope.stop();
        });
        if !run.sleep(lifetime).await {
            break;
        }
        // Retried even after the run is stopped: a topic that may or may not exist can't be checked.
        // `UNKNOWN_TOPIC_ID` means that a request with a lost response has deleted it.
        while administrator
            .delete_topic(topic.id)
            .await
            .is_err_and(|error| error.code() != ErrorCode::UnknownTopicId)
        {
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }
    // Passes on their panics.
    clients.join_all().await;
}

/// Deletes the oldest records of random partitions of a topic until the run is stopped.
pub async fn trim(run: Run, topic: Topic) {
    let Administrator { id, admin, .. } = Administrator::new(&run, "trimmer", Some(REQUEST_TIMEOUT));
    let mut random = run.random("trimmer");
    let mut log_starts = vec![0; topic.partitions.len()];
    while run.sleep(Duration::from_millis(random.random_range(5_000..15_000))).await {
        let index = random.random_range(0..log_starts.len());
        log_starts[index] += random.random_range(1..400);
        let before = Offset::new(log_starts[index]);
        let action = Action::DeleteRecords { partition: topic.partitions[index], before };
        let request = admin.delete_records(&topic.name, index as u32, Some(before.get()));
        // The outcome is in the history.
        let _ = run.record_admin(id, action, request).await;
    }
}
