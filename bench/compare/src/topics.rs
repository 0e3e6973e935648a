//! Topics that are created for one load, counted, and deleted afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use vltava_kafka::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use vltava_kafka::messages::delete_topics_request::DeleteTopicsRequest;
use vltava_kafka::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use vltava_kafka::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_kafka::messages::metadata_response::MetadataResponse;

use crate::Fallible;
use crate::connection::Connection;
use crate::runtime::wait_until;
use crate::systems::{Cluster, System, replicas};

/// How long a new topic may take until it serves.
const TIMEOUT: Duration = Duration::from_secs(180);

/// From this size, brokers are still busy deleting a topic after it has left the metadata.
const MANY_PARTITIONS: usize = 500;

/// The ListOffsets timestamp that asks for the end offset.
const LATEST: i64 = -1;

/// The types of resources that have configs.
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const GROUP_RESOURCE: i8 = 32;

/// A topic that exists, with the address of each partition's leader.
pub struct Topic {
    pub name: String,
    /// By partition.
    pub leaders: Vec<String>,
}

pub struct Roles {
    pub leader_epoch: i32,
    pub isr: BTreeSet<i32>,
}

impl Topic {
    /// Creates a topic, replicated as far as the cluster allows, and waits until all partitions serve. The
    /// name gets a unique suffix, since a failed load may have left its topic behind.
    pub fn create(cluster: &Cluster, name: &str, partitions: usize, is_synced: bool) -> Fallible<Self> {
        Self::create_on(cluster.count(), cluster, name, partitions, is_synced)
    }

    /// Like `create`, with one replica.
    pub fn create_unreplicated(
        cluster: &Cluster,
        name: &str,
        partitions: usize,
        is_synced: bool,
    ) -> Fallible<Self> {
        Self::create_on(1, cluster, name, partitions, is_synced)
    }

    fn create_on(
        nodes: usize,
        cluster: &Cluster,
        name: &str,
        partitions: usize,
        is_synced: bool,
    ) -> Fallible<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name: &str = &format!("{name}-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        Self::submit(cluster, definition(nodes, name, partitions, &[flush_config(is_synced)]), partitions)
    }

    /// Like `create`, with exactly this name and with the given configs.
    pub fn create_configured(
        cluster: &Cluster,
        name: &str,
        partitions: usize,
        configs: &[(&str, &str)],
    ) -> Fallible<Self> {
        Self::submit(cluster, definition(cluster.count(), name, partitions, configs), partitions)
    }

    /// Like `create`, with exactly this name and with the given replicas for each partition.
    pub fn create_assigned(cluster: &Cluster, name: &str, replicas: &[Vec<usize>]) -> Fallible<Self> {
        let assignments = (0..).zip(replicas).map(|(partition_index, ids)| CreatableReplicaAssignment {
            partition_index,
            broker_ids: ids.iter().map(|id| *id as i32).collect(),
        });
        let topic = CreatableTopic {
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            ..definition(cluster.count(), name, 0, &[])
        };
        Self::submit(cluster, topic, replicas.len())
    }

    fn submit(cluster: &Cluster, topic: CreatableTopic, partitions: usize) -> Fallible<Self> {
        let name = &topic.name.clone();
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, validate_only: false };
        let response = Connection::open(cluster.address())?.call(5, &request)?;
        if let Some(refused) = response.topics.iter().find(|topic| topic.error_code != 0) {
            return Err(
                format!("creating {name}: error {} {:?}", refused.error_code, refused.error_message).into()
            );
        }
        Self::wait_for(cluster, name, partitions)
    }

    /// Waits until a topic exists and all its partitions serve.
    pub fn wait_for(cluster: &Cluster, name: &str, partitions: usize) -> Fallible<Self> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // Metadata may name a leader before it serves.
            match Self::find(cluster, name, partitions).and_then(|topic| topic.records().map(|_| topic)) {
                Ok(topic) => return Ok(topic),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(10 + partitions as u64 / 4)),
            }
        }
    }

    /// Waits until each partition's replicas satisfy a condition and are all in sync.
    pub fn wait_for_replicas(&self, cluster: &Cluster, condition: impl Fn(&[i32]) -> bool) -> Fallible<()> {
        let mut connection = Connection::open(cluster.address())?;
        wait_until("replicas in sync", || {
            let partitions =
                describe(&mut connection, &self.name)?.topics.into_iter().flat_map(|topic| topic.partitions);
            let done = partitions
                .filter(|it| it.isr_nodes.len() == it.replica_nodes.len() && condition(&it.replica_nodes));
            Ok(done.count() == self.leaders.len())
        })
    }

    /// The current leader epoch and ISR of each partition.
    pub fn roles(&self, connection: &mut Connection) -> Fallible<BTreeMap<i32, Roles>> {
        let partitions =
            describe(connection, &self.name)?.topics.into_iter().flat_map(|topic| topic.partitions);
        Ok(partitions
            .map(|it| {
                (
                    it.partition_index,
                    Roles { leader_epoch: it.leader_epoch, isr: it.isr_nodes.into_iter().collect() },
                )
            })
            .collect())
    }

    /// Looks up the current leaders.
    pub fn find(cluster: &Cluster, name: &str, partitions: usize) -> Fallible<Self> {
        let response = describe(&mut Connection::open(cluster.address())?, name)?;
        let address = |leader: i32| {
            let broker = response.brokers.iter().find(|broker| broker.node_id == leader)?;
            Some(format!("{}:{}", broker.host, broker.port))
        };
        let all = response.topics.iter().flat_map(|topic| &topic.partitions);
        let leaders: BTreeMap<i32, String> =
            all.filter_map(|found| Some((found.partition_index, address(found.leader_id)?))).collect();
        if leaders.len() < partitions {
            return Err(
                format!("{} of {partitions} partitions of {name} have a leader", leaders.len()).into()
            );
        }
        Ok(Self { name: name.to_owned(), leaders: leaders.into_values().collect() })
    }

    /// The sum of all end offsets.
    pub fn records(&self) -> Fallible<u64> {
        let of_leader = |leader: &String| {
            let led = (0..self.leaders.len()).filter(|partition| self.leaders[*partition] == *leader);
            self.sum_of_ends(leader, &led.collect::<Vec<_>>())
        };
        self.leaders.iter().collect::<BTreeSet<_>>().into_iter().map(of_leader).sum()
    }

    /// A partition's end offset.
    pub fn end(&self, partition: usize) -> Fallible<u64> {
        self.sum_of_ends(&self.leaders[partition], &[partition])
    }

    fn sum_of_ends(&self, leader: &str, partitions: &[usize]) -> Fallible<u64> {
        let asked = partitions.iter().map(|partition| ListOffsetsPartition {
            partition_index: *partition as i32,
            timestamp: LATEST,
            ..ListOffsetsPartition::default()
        });
        let topic = ListOffsetsTopic { name: self.name.clone(), partitions: asked.collect() };
        let request =
            ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() };
        let response = Connection::open(leader)?.call(5, &request)?;
        let mut ends = response.topics.iter().flat_map(|topic| &topic.partitions);
        let next_end = |_| match ends.next() {
            Some(end) if end.error_code == 0 => Ok(u64::try_from(end.offset)?),
            other => Err(format!("a partition of {} has no end offset: {other:?}", self.name).into()),
        };
        partitions.iter().map(next_end).sum()
    }

    /// Deletes the topic and waits until its pages are written or dropped, so that the next load has the disk
    /// to itself.
    pub fn delete(self, cluster: &Cluster) -> Fallible<()> {
        Self::delete_all(&[self], cluster)
    }

    /// Like `delete`, for the cluster's topics with the same names as these.
    pub fn delete_all(topics: &[Self], cluster: &Cluster) -> Fallible<()> {
        let mut connection = Connection::open(cluster.address())?;
        let request = DeleteTopicsRequest {
            topic_names: topics.iter().map(|topic| topic.name.clone()).collect(),
            timeout_ms: 60_000,
            ..DeleteTopicsRequest::default()
        };
        connection.call(4, &request)?;
        let deadline = Instant::now() + TIMEOUT;
        for Self { name, .. } in topics {
            while describe(&mut connection, name)?.topics.iter().any(|topic| !topic.partitions.is_empty()) {
                if Instant::now() > deadline {
                    return Err(format!("{name} is still there").into());
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        wait_until_freed(cluster)?;
        if topics.iter().any(|topic| topic.leaders.len() >= MANY_PARTITIONS) {
            wait_until_quiet(cluster)?;
        }
        rustix::fs::sync();
        Ok(())
    }
}

fn definition(nodes: usize, name: &str, partitions: usize, configs: &[(&str, &str)]) -> CreatableTopic {
    let (replication_factor, in_sync) = replicas(nodes);
    let config = |(name, value): (&str, &str)| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let in_sync = config(("min.insync.replicas", &in_sync.to_string()));
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions as i32,
        replication_factor,
        configs: configs.iter().copied().map(config).chain([in_sync]).collect(),
        ..CreatableTopic::default()
    }
}

pub const fn flush_config(is_synced: bool) -> (&'static str, &'static str) {
    ("flush.messages", if is_synced { "1" } else { "9223372036854775807" })
}

/// Nodes 1 to 3, starting with `leader`.
pub fn led_by(leader: usize) -> Vec<usize> {
    vec![leader, leader % 3 + 1, (leader + 1) % 3 + 1]
}

/// Kafka deletes a topic's files after a second. Vltava unlinks them at once but frees their space gradually,
/// which would otherwise slow down Kafka's next load.
pub fn wait_until_freed(cluster: &Cluster) -> Fallible<()> {
    std::thread::sleep(Duration::from_millis(if cluster.system() == System::Kafka { 1200 } else { 200 }));
    let deadline = Instant::now() + Duration::from_secs(15);
    while cluster.has_deleted_files()? {
        if Instant::now() > deadline {
            println!("warning: {:?} still has the files of a deleted topic open", cluster.system());
            break;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// Waits up to half a minute for a second in which the brokers, with MirrorMaker if the load uses it, take less
/// than a fifth of a core.
pub fn wait_until_quiet(cluster: &Cluster) -> Fallible<()> {
    for _ in 0..30 {
        let before = cluster.cpu_time()?;
        std::thread::sleep(Duration::from_secs(1));
        if cluster.cpu_time()?.since(before).total < 0.2 {
            return Ok(());
        }
    }
    println!("warning: {:?} does not become idle", cluster.system());
    Ok(())
}

/// Sets a config of a topic.
pub fn configure(cluster: &Cluster, topic: &str, name: &str, value: &str) -> Fallible<()> {
    alter(cluster, (TOPIC_RESOURCE, topic), name, value)
}

/// Sets a config of all brokers.
pub fn configure_brokers(cluster: &Cluster, name: &str, value: &str) -> Fallible<()> {
    alter(cluster, (BROKER_RESOURCE, ""), name, value)
}

/// Sets a config of a group, which need not exist yet.
pub fn configure_group(cluster: &Cluster, group: &str, name: &str, value: &str) -> Fallible<()> {
    alter(cluster, (GROUP_RESOURCE, group), name, value)
}

fn alter(cluster: &Cluster, (resource_type, resource): (i8, &str), name: &str, value: &str) -> Fallible<()> {
    let config =
        AlterableConfig { name: name.to_owned(), config_operation: 0, value: Some(value.to_owned()) };
    let resource =
        AlterConfigsResource { resource_type, resource_name: resource.to_owned(), configs: vec![config] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = Connection::open(cluster.address())?.call(1, &request)?;
    match response.responses.first() {
        Some(altered) if altered.error_code == 0 => Ok(()),
        other => Err(format!("{name}={value} is refused: {other:?}").into()),
    }
}

/// Sets whether Kafka syncs an internal topic, which must exist; Vltava always does.
pub fn sync_internal(cluster: &Cluster, topic: &str, is_synced: bool) -> Fallible<()> {
    if cluster.system() == System::Vltava {
        return Ok(());
    }
    let (name, value) = flush_config(is_synced);
    configure(cluster, topic, name, value)
}

fn describe(connection: &mut Connection, name: &str) -> Fallible<MetadataResponse> {
    let topic = MetadataRequestTopic { name: Some(name.to_owned()), ..MetadataRequestTopic::default() };
    let request = MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    };
    connection.call(9, &request)
}
