//! The short-lived clients of one visit. Each has a new identity and never returns.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{Admin, Client, ClientOptions};
use vltava_history::event::Outcome;
use vltava_history::keys::KeyValue;
use vltava_load::Topic;
use vltava_load::cluster::Cluster;
use vltava_load::member::{Member, Protocol};
use vltava_load::producer::Producer;
use vltava_load::transactional::{PartitionRecords, TransactionalProducer, Version};
use vltava_model::locking::MutexExt;
use vltava_model::{NodeId, Offset};
use vltava_proto::v1::{NamedPartition, PartitionReassignment, ReassignPartitionsRequest, ReplicaAssignment};

use super::DAY;
use crate::clock::Millis;
use crate::programs;
use crate::topics::{self, Failure};

/// Written at every visit.
pub const BUSY_TOPIC: &str = "busy";
/// Written so rarely that retention empties it.
pub const QUIET_TOPIC: &str = "quiet";
/// Gets a secret and its tombstone, and is then idle.
pub const COMPACTED_TOPIC: &str = "profiles";

pub const RETENTION: Millis = 12 * DAY;
pub const SEGMENT_SPAN: Millis = 7 * DAY;
const COMPACTION_LAG: Millis = 2 * DAY;

const PARTITIONS: u32 = 2;

/// The quiet and the compacted topic are written at one in this many visits.
const QUIET_INTERVAL: u64 = 4;

/// How many groups and transactional ids a visit leaves behind.
const CLIENTS: u64 = 4;

/// Transactional ids, and offsets below their log's start, expire after seven days, which is between the second and the third visit.
const REMEMBERED_VISITS: u64 = 2;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

pub struct Visit {
    pub number: u64,
    /// The running brokers, in random order.
    pub brokers: Vec<NodeId>,
    pub has_move: bool,
}

/// The value that a visit writes and deletes, if it is one that writes to the compacted topic.
pub fn secret(visit: u64) -> Option<String> {
    visit.is_multiple_of(QUIET_INTERVAL).then(|| format!("secret {visit}."))
}

impl Visit {
    /// Repeats each step until it succeeds. `outcome` has the latest failure meanwhile.
    pub async fn run(self, outcome: Arc<Mutex<Result<(), String>>>) {
        while let Err(error) = Box::pin(self.work()).await {
            *outcome.locked() = Err(format!("the clients fail: {error}"));
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        while let Err(error) = self.check_former_clients().await {
            *outcome.locked() = Err(error.to_string());
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        *outcome.locked() = Ok(());
    }

    fn addresses(&self, port: u16) -> Vec<String> {
        self.brokers.iter().map(|node| format!("{}:{port}", programs::broker_name(node.get()))).collect()
    }

    fn grpc(&self) -> Result<Client, Failure> {
        let servers = self.addresses(programs::BROKER_PORT);
        Ok(Client::with(ClientOptions { servers, request_timeout: REQUEST_TIMEOUT })?)
    }

    fn kafka(&self, client_id: &str) -> Cluster {
        Cluster::new(client_id, &self.addresses(programs::KAFKA_PORT).join(","))
    }

    async fn work(&self) -> Result<(), Failure> {
        let client = self.grpc()?;
        let expiring = [("retention.ms", RETENTION.to_string()), ("segment.ms", SEGMENT_SPAN.to_string())];
        let busy = create(&client, BUSY_TOPIC, &expiring).await?;
        if let Some(secret) = secret(self.number) {
            let quiet = create(&client, QUIET_TOPIC, &expiring).await?;
            self.produce(&quiet, vec![record(None, Some("rare"))]).await?;
            let configs = [
                ("cleanup.policy", "compact".to_owned()),
                ("max.compaction.lag.ms", COMPACTION_LAG.to_string()),
            ];
            let compacted = create(&client, COMPACTED_TOPIC, &configs).await?;
            let key = format!("user {}", self.number);
            self.produce(&compacted, vec![record(Some(&key), Some(&secret)), record(Some(&key), None)])
                .await?;
        }
        self.produce(&busy, vec![record(None, Some("event")); 20]).await?;
        for index in 0..CLIENTS {
            let name = format!("{} {index}", self.number);
            self.transact(&name, &busy, index.is_multiple_of(2)).await?;
            self.consume(&name, &busy).await?;
        }
        let temporary = create(&client, &format!("temporary-{}", self.number), &[]).await?;
        self.produce(&temporary, vec![record(None, Some("scratch"))]).await?;
        let admin = Admin::new(client);
        admin.delete_topic_with_id(temporary.id).await?;
        if self.has_move { self.reassign(&admin).await } else { Ok(()) }
    }

    /// Writes the records to every partition.
    async fn produce(&self, topic: &Topic, records: Vec<KeyValue>) -> Result<(), Failure> {
        let mut producer = Producer::new(self.kafka(&format!("producer {}", self.number)));
        for index in 0..topic.partitions.len() {
            let mut result = Ok(());
            let on_outcome = |_, outcome| {
                if let Outcome::Failed(reason) | Outcome::Unknown(reason) = outcome {
                    result = Err(reason);
                }
            };
            producer
                .write((topic, index), vec![records.clone()], Instant::now() + REQUEST_TIMEOUT, on_outcome)
                .await;
            result?;
        }
        Ok(())
    }

    async fn transact(&self, id: &str, topic: &Topic, is_commit: bool) -> Result<(), Failure> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut producer = TransactionalProducer::new(self.kafka(id), id, Version::V2);
        producer.begin(deadline).await?;
        let records =
            PartitionRecords { topic: topic.clone(), index: 0, records: vec![record(None, Some("payment"))] };
        producer.write(vec![records], deadline, |_, _| ()).await?;
        Ok(producer.end(is_commit, deadline).await.map_err(|(error, _)| error)?)
    }

    async fn consume(&self, group: &str, topic: &Topic) -> Result<(), Failure> {
        let mut member = Member::new(self.kafka(group), Protocol::Classic, group, None);
        let offsets: Vec<_> =
            member.join(topic).await?.into_iter().map(|index| (index, Offset::ZERO)).collect();
        member.commit(topic, &offsets).await?.into_iter().collect::<Result<(), _>>()?;
        Ok(member.leave().await?)
    }

    async fn reassign(&self, admin: &Admin) -> Result<(), Failure> {
        let brokers: Vec<_> = self.brokers.iter().take(3).map(|node| node.get()).collect();
        let partitions = [BUSY_TOPIC, QUIET_TOPIC, COMPACTED_TOPIC].map(|topic| PartitionReassignment {
            partition: Some(NamedPartition { topic: topic.to_owned(), partition: 0 }),
            target: Some(ReplicaAssignment { brokers: brokers.clone() }),
        });
        let request = ReassignPartitionsRequest {
            partitions: partitions.into(),
            ..ReassignPartitionsRequest::default()
        };
        match admin.reassign_partitions(request).await?.results.into_iter().find_map(|result| result.error) {
            Some(error) => Err(error.message.into()),
            None => Ok(()),
        }
    }

    /// Exactly the transactional ids of the latest visits must exist. So must their groups, and all earlier ones too
    /// until retention has passed offset 0, which every group commits.
    async fn check_former_clients(&self) -> Result<(), Failure> {
        let admin = Admin::new(self.grpc()?);
        let visits = self.number + 1;
        let expected_ids = (CLIENTS * REMEMBERED_VISITS.min(visits)) as usize;
        let mut expected_groups = expected_ids;
        for partition in admin.describe_group(&format!("{} 0", self.number)).await?.partitions {
            if partition.log_start_offset.ok_or("a log start is unknown")? == 0 {
                expected_groups = (CLIENTS * visits) as usize;
            }
        }
        let groups = admin.list_groups().await?.groups.len();
        let ids = admin.list_transactions(Vec::new(), None).await?.transactions.len();
        if groups != expected_groups || ids != expected_ids {
            return Err(format!(
                "there are {groups} groups and {ids} transactional ids instead of {expected_groups} and {expected_ids}"
            )
            .into());
        }
        Ok(())
    }
}

fn record(key: Option<&str>, value: Option<&str>) -> KeyValue {
    KeyValue { key: key.map(Into::into), value: value.map(Into::into) }
}

async fn create(client: &Client, name: &str, configs: &[(&str, String)]) -> Result<Topic, Failure> {
    topics::create(client, name, PARTITIONS, configs).await
}
