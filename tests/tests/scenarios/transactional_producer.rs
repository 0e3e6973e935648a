//! A transactional producer that retries each request as Kafka's clients do, and helpers that read its
//! committed records.

use std::collections::BTreeMap;

use vltava_kafka::client::Call;
use vltava_kafka::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use vltava_kafka::messages::add_partitions_to_txn_response::AddPartitionsToTxnResponse;
use vltava_kafka::messages::end_txn_request::EndTxnRequest;
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_kafka::messages::produce_response::ProduceResponse;
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
use vltava_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, wait};

use crate::support::RECOVERY;

/// The key types of FindCoordinator.
pub const GROUP: i8 = 0;
pub const TRANSACTION: i8 = 1;

/// The versions of Kafka's transaction protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// Partitions and groups are added by requests of their own, and the epoch stays.
    V1,
    /// They are added by the first records and offsets, and each end raises the epoch.
    V2,
}

/// Whether a client retries after this error.
pub fn is_retriable(code: i16) -> bool {
    [
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotCoordinator,
        ErrorCode::ConcurrentTransactions,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::LeaderNotAvailable,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::NotEnoughReplicas,
        ErrorCode::NotEnoughReplicasAfterAppend,
        ErrorCode::RequestTimedOut,
    ]
    .iter()
    .any(|passing| passing.number() == code)
}

/// The node that coordinates a group or a transactional id, if one does now.
pub fn coordinator(cluster: &Cluster, key_type: i8, key: &str) -> Result<u32, String> {
    let running = cluster.nodes.iter().find_map(|node| Connection::open(node.kafka[0]).ok());
    let find = FindCoordinatorRequest {
        key_type,
        coordinator_keys: vec![key.to_owned()],
        ..FindCoordinatorRequest::default()
    };
    let found = running.ok_or("nobody listens")?.call(4, &find).map_err(|error| error.to_string())?;
    match &found.coordinators[0] {
        found if found.error_code == 0 => Ok(found.node_id as u32),
        refused => Err(format!("{refused:?}")),
    }
}

/// Sends a request to the node that `find` returns, retrying while the error is retriable.
pub fn ask<R: Call>(
    cluster: &Cluster,
    find: impl Fn() -> Result<u32, String>,
    version: i16,
    request: &R,
    code: impl Fn(&R::Response) -> i16,
) -> R::Response {
    let answered = wait::until("an answer", RECOVERY, || {
        let connection = Connection::open(cluster.node(find()?).kafka[0]);
        let answer = connection.and_then(|mut connection| connection.call(version, request));
        let answer = answer.map_err(|error| error.to_string())?;
        match code(&answer) {
            passing if is_retriable(passing) => {
                Err(format!("{} is answered by error {passing}", R::KEY.name()))
            }
            _ => Ok(answer),
        }
    });
    answered.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
}

/// A transactional producer of one topic.
pub struct Producer {
    pub protocol: Protocol,
    /// Its transactional id.
    pub id: String,
    /// Its producer id and epoch.
    pub identity: (i64, i16),
    topic: &'static str,
    /// The next sequence number of each partition.
    sequences: BTreeMap<i32, u32>,
}

impl Producer {
    /// Initializes the producer, which fences all others with this transactional id.
    pub fn begin(cluster: &Cluster, protocol: Protocol, id: &str, topic: &'static str) -> Self {
        Self::with_timeout(cluster, protocol, id, topic, 600_000)
    }

    pub fn with_timeout(
        cluster: &Cluster,
        protocol: Protocol,
        id: &str,
        topic: &'static str,
        transaction_timeout_ms: i32,
    ) -> Self {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms,
            producer_id: -1,
            producer_epoch: -1,
            ..InitProducerIdRequest::default()
        };
        let find = || coordinator(cluster, TRANSACTION, id);
        let answer = ask(cluster, find, 4, &request, |answer| answer.error_code);
        assert_eq!(answer.error_code, 0, "{}", cluster.logs());
        let identity = (answer.producer_id, answer.producer_epoch);
        Self { protocol, id: id.to_owned(), identity, topic, sequences: BTreeMap::new() }
    }

    /// Chooses the request version that clients of its protocol send.
    pub fn version(&self, (v1, v2): (i16, i16)) -> i16 {
        match self.protocol {
            Protocol::V1 => v1,
            Protocol::V2 => v2,
        }
    }

    /// Sends a request to its transaction coordinator.
    pub fn ask<R: Call>(
        &self,
        cluster: &Cluster,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> R::Response {
        ask(cluster, || coordinator(cluster, TRANSACTION, &self.id), version, request, code)
    }

    /// Adds the first `partitions` partitions to the transaction, and returns the error code.
    pub fn add_partitions(&self, cluster: &Cluster, partitions: i32) -> i16 {
        let (name, partitions) = (self.topic.to_owned(), (0..partitions).collect());
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.identity.0,
            v3_and_below_producer_epoch: self.identity.1,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic { name, partitions }],
            ..AddPartitionsToTxnRequest::default()
        };
        let code = |answer: &AddPartitionsToTxnResponse| {
            answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        code(&self.ask(cluster, 3, &request, code))
    }

    /// Writes a record to each of the first `partitions` partitions, and returns the first error code.
    pub fn try_write(&mut self, cluster: &Cluster, partitions: i32, value: &str) -> i16 {
        if self.protocol == Protocol::V1 {
            let refused = self.add_partitions(cluster, partitions);
            if refused != 0 {
                return refused;
            }
        }
        for partition in 0..partitions {
            let sequence = self.sequences.get(&partition).copied().unwrap_or_default();
            let request = self.request(partition, sequence, value);
            let code = |answer: &ProduceResponse| answer.responses[0].partition_responses[0].error_code;
            let version = self.version((11, 12));
            let leader = || Ok(cluster.leader(self.topic, partition as usize));
            let refused = code(&ask(cluster, leader, version, &request, code));
            if refused != 0 {
                return refused;
            }
            self.sequences.insert(partition, sequence + 1);
        }
        0
    }

    pub fn write(&mut self, cluster: &Cluster, partitions: i32, value: &str) {
        assert_eq!(self.try_write(cluster, partitions, value), 0, "{value}\n{}", cluster.logs());
    }

    /// A Produce request for one record in the current transaction.
    pub fn request(&self, partition: i32, sequence: u32, value: &str) -> ProduceRequest {
        let stamp = ProducerStamp {
            id: ProducerId::new(self.identity.0 as u64),
            epoch: ProducerEpoch::new(self.identity.1 as u16),
            base_sequence: Sequence::new(sequence),
        };
        let mut batch = BatchBuilder::new(Compression::None).transactional(stamp);
        batch.append(1_000, None, Some(value.as_bytes()), &[]).expect("it is small");
        let data = PartitionProduceData { index: partition, records: Some(batch.build()) };
        let topic = TopicProduceData {
            name: self.topic.to_owned(),
            partition_data: vec![data],
            ..TopicProduceData::default()
        };
        ProduceRequest {
            transactional_id: Some(self.id.clone()),
            acks: -1,
            timeout_ms: 5_000,
            topic_data: vec![topic],
        }
    }

    /// The EndTxn request for the current transaction.
    pub fn end_request(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.identity.0,
            producer_epoch: self.identity.1,
            committed,
        }
    }

    pub fn try_end(&mut self, cluster: &Cluster, committed: bool) -> i16 {
        let (request, version) = (self.end_request(committed), self.version((4, 5)));
        let answer = self.ask(cluster, version, &request, |answer| answer.error_code);
        if answer.error_code == 0 && self.protocol == Protocol::V2 {
            self.identity = (answer.producer_id, answer.producer_epoch);
            self.sequences.clear();
        }
        answer.error_code
    }

    pub fn end(&mut self, cluster: &Cluster, committed: bool) {
        assert_eq!(self.try_end(cluster, committed), 0, "{}", cluster.logs());
    }
}

/// Waits until no transaction is open in a topic. A commit is acknowledged once it is decided, and its markers
/// follow: until then, a partition ends before the transaction for readers of committed records.
pub fn wait_for_markers(cluster: &Cluster, topic: &str) {
    let ended = wait::until("the markers of all transactions", RECOVERY, || {
        let described = cluster.cli(&["transactions", "describe", "--topic", topic, "--output", "json"]);
        if described.code != Some(0) {
            return Err(described.err);
        }
        let described = described.json();
        let is_stable = |at: &serde_json::Value| at["last_stable_offset"] == at["high_watermark"];
        let partitions = described["partitions"].as_array().expect("it is a list");
        if partitions.iter().all(is_stable) { Ok(()) } else { Err(described.to_string()) }
    });
    ended.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

/// The values of a topic's committed records, once no transaction is open.
pub fn committed(cluster: &Cluster, topic: &str) -> Vec<String> {
    wait_for_markers(cluster, topic);
    let flags = ["--from-beginning", "--to-end", "--timeout-ms", "30000", "--isolation", "read_committed"];
    let args: Vec<_> = ["consume", topic].into_iter().chain(flags).collect();
    cluster.cli(&args).ok().lines().map(str::to_owned).collect()
}

/// Like [`committed`], with the number of occurrences of each value.
pub fn count_committed(cluster: &Cluster, topic: &str) -> BTreeMap<String, usize> {
    let mut values = BTreeMap::new();
    for value in committed(cluster, topic) {
        *values.entry(value).or_default() += 1;
    }
    values
}
