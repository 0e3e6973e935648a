//! A transactional producer, for both versions of Kafka's transaction protocol.
//!
//! It retries retriable errors, and returns an error when the transaction must be aborted. Once
//! [`TransactionalProducer::is_fenced`], another producer has its transactional id, and it can only be
//! dropped.
//!
//! A request without a response may still arrive later. The epoch must be bumped before the next transaction,
//! so that it is rejected then: with version 2 every `EndTxn` does that, with version 1 the producer sends
//! `InitProducerId`.

mod protocol;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_history::event::Outcome;
use vltava_history::keys::KeyValue;
use vltava_kafka::client::Call;
use vltava_kafka::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use vltava_kafka::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use vltava_kafka::messages::end_txn_request::EndTxnRequest;
use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_model::batch::{Batch, BatchBuilder, Compression, ProducerStamp};
use vltava_model::{ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence, TopicId};

use crate::cluster::{Cluster, CoordinatorKey, REQUEST_TIMEOUT};
use crate::connection::Connection;
use crate::member::Member;
use crate::producer::{BatchOutcome, base_offset, build_batch, is_not_written};
use crate::{RequestError, Topic};

pub(crate) use protocol::ProducerIdentity;
pub use protocol::Version;
use protocol::is_not_executed;

/// `transaction.timeout.ms`: after this time, the coordinator aborts a transaction.
pub const TIMEOUT: Duration = Duration::from_secs(15);

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The error of a partition that was not added because another one was refused.
const OPERATION_NOT_ATTEMPTED: i16 = 55;

/// Records for one partition.
pub struct PartitionRecords {
    pub topic: Topic,
    pub index: usize,
    pub records: Vec<KeyValue>,
}

pub struct TransactionalProducer {
    cluster: Cluster,
    id: String,
    version: Version,
    coordinator: Option<Arc<Connection>>,
    identity: Option<ProducerIdentity>,
    /// The next sequence number of each partition.
    next_sequence: BTreeMap<(TopicId, usize), Sequence>,
    /// With version 1: the partitions and groups that were added to the current transaction.
    added: BTreeSet<(TopicId, usize)>,
    added_groups: BTreeSet<String>,
    /// Whether records or offsets may have been sent in the current transaction.
    has_sent: bool,
    /// Set while a request of this epoch may still arrive.
    needs_epoch_bump: bool,
    is_fenced: bool,
}

/// A batch that is not acknowledged yet.
struct PendingBatch {
    batch_index: usize,
    topic: Topic,
    index: usize,
    batch: Batch,
    may_be_written: bool,
}

impl TransactionalProducer {
    pub fn new(cluster: Cluster, id: &str, version: Version) -> Self {
        Self {
            cluster,
            id: id.to_owned(),
            version,
            coordinator: None,
            identity: None,
            next_sequence: BTreeMap::new(),
            added: BTreeSet::new(),
            added_groups: BTreeSet::new(),
            has_sent: false,
            needs_epoch_bump: false,
            is_fenced: false,
        }
    }

    /// Whether another producer has its transactional id now.
    pub fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// Begins a transaction. The first one fences all other producers with this transactional id, and aborts
    /// what they left open. Fails if it has no valid producer id by the deadline.
    pub async fn begin(&mut self, deadline: Instant) -> Result<(), RequestError> {
        self.added.clear();
        self.added_groups.clear();
        self.has_sent = false;
        if self.identity.is_some() && !self.needs_epoch_bump {
            return Ok(());
        }
        let current = self.identity.unwrap_or(ProducerIdentity { id: -1, epoch: -1 });
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: TIMEOUT.as_millis() as i32,
            producer_id: current.id,
            producer_epoch: current.epoch,
            ..InitProducerIdRequest::default()
        };
        let response = self
            .call(self.version.init_producer_id_version(), &request, deadline, |response| response.error_code)
            .await;
        let response = response.map_err(|(error, _)| error)?;
        self.set_identity(ProducerIdentity { id: response.producer_id, epoch: response.producer_epoch });
        self.needs_epoch_bump = false;
        Ok(())
    }

    fn set_identity(&mut self, identity: ProducerIdentity) {
        if self.identity.replace(identity) != Some(identity) {
            self.next_sequence.clear();
        }
    }

    fn check_fenced(&mut self, error: &RequestError) {
        self.is_fenced |= matches!(
            error,
            RequestError::Refused(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerIdMapping)
        );
    }

    /// Retries a request to the coordinator until the deadline. An error comes with whether the request may
    /// have been executed nevertheless.
    async fn call<R: Call>(
        &mut self,
        version: i16,
        request: &R,
        deadline: Instant,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, (RequestError, bool)> {
        let mut may_be_executed = false;
        loop {
            let error = match self.attempt(version, request, &code).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            may_be_executed |= !is_not_executed(&error);
            // Old versions have no `PRODUCER_FENCED`.
            self.is_fenced |= error == RequestError::Refused(ErrorCode::InvalidProducerEpoch);
            self.check_fenced(&error);
            if !error.is_retriable() || Instant::now() + RETRY_BACKOFF >= deadline {
                self.needs_epoch_bump |= may_be_executed;
                return Err((error, may_be_executed));
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    async fn attempt<R: Call>(
        &mut self,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        let connection = match self.coordinator.clone().filter(|known| !known.is_closed()) {
            Some(known) => known,
            None => {
                let found = self.cluster.coordinator(CoordinatorKey::Transactions(&self.id)).await;
                let found = found.map_err(|error| match error {
                    RequestError::InvalidResponse(_) => error,
                    // The request was not sent, so use an error that has no effect.
                    _ => RequestError::Refused(ErrorCode::CoordinatorLoadInProgress),
                })?;
                self.coordinator.insert(found).clone()
            }
        };
        let response = self.cluster.call(&connection, version, request, REQUEST_TIMEOUT).await;
        let response = response.and_then(|response| RequestError::check(code(&response)).map(|()| response));
        match &response {
            Ok(_) => {}
            Err(RequestError::Refused(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)) => {
                self.coordinator = None;
            }
            Err(RequestError::Refused(_)) => {}
            Err(RequestError::NoResponse(_) | RequestError::InvalidResponse(_)) => {
                self.coordinator = None;
                self.needs_epoch_bump = true;
            }
        }
        response
    }

    /// Writes one batch to each of some partitions, and calls `on_outcome` with the index and outcome of
    /// each. After an error the transaction must be aborted.
    pub async fn write(
        &mut self,
        parts: Vec<PartitionRecords>,
        deadline: Instant,
        mut on_outcome: impl FnMut(usize, BatchOutcome),
    ) -> Result<(), RequestError> {
        self.has_sent = true;
        let mut pending_batches: Vec<PendingBatch> =
            (0..).zip(parts).map(|(batch_index, part)| self.stamp(batch_index, part)).collect();
        while !pending_batches.is_empty() {
            let result =
                tokio::time::timeout_at(deadline, self.send(&mut pending_batches, &mut on_outcome)).await;
            let timed_out = Err(RequestError::NoResponse("the delivery timeout has expired"));
            let Err(error) = result.unwrap_or(timed_out) else { continue };
            self.check_fenced(&error);
            if !error.is_retriable() || Instant::now() + RETRY_BACKOFF >= deadline {
                for PendingBatch { batch_index, may_be_written, .. } in pending_batches {
                    // Even if nothing was written, the sequence has a gap now.
                    self.needs_epoch_bump = true;
                    let reason = error.to_string();
                    on_outcome(
                        batch_index,
                        if may_be_written { Outcome::Unknown(reason) } else { Outcome::Failed(reason) },
                    );
                }
                return Err(error);
            }
            pending_batches.iter().for_each(|part| self.cluster.invalidate_leader(part.topic.id, part.index));
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        Ok(())
    }

    fn stamp(
        &mut self,
        batch_index: usize,
        PartitionRecords { topic, index, records }: PartitionRecords,
    ) -> PendingBatch {
        let ProducerIdentity { id, epoch } = self.identity.unwrap_or(ProducerIdentity { id: 0, epoch: 0 });
        let next_sequence = self.next_sequence.entry((topic.id, index)).or_insert(Sequence::ZERO);
        let id = ProducerId::new(id as u64);
        let epoch = ProducerEpoch::new(epoch as u16);
        let stamp = ProducerStamp { id, epoch, base_sequence: *next_sequence };
        let batch = build_batch(BatchBuilder::new(Compression::None).transactional(stamp), records);
        *next_sequence = next_sequence.advance(batch.header().record_count);
        PendingBatch { batch_index, topic, index, batch, may_be_written: false }
    }

    /// Sends all pending batches and removes the acknowledged ones. Fails with the worst error.
    async fn send(
        &mut self,
        pending_batches: &mut Vec<PendingBatch>,
        on_outcome: &mut impl FnMut(usize, BatchOutcome),
    ) -> Result<(), RequestError> {
        if self.version == Version::V1 {
            self.add_partitions(pending_batches).await?;
        }
        let mut responses = Vec::with_capacity(pending_batches.len());
        for part in pending_batches.iter_mut() {
            let leader = self.cluster.leader(&part.topic, part.index).await?;
            let connection = self.cluster.node(leader.node).await?;
            let response = connection.call(self.version.produce_version(), &produce_request(&self.id, part));
            responses.push((response, part.may_be_written, connection));
            // Until a response says otherwise, even if this future is cancelled.
            part.may_be_written = true;
        }
        let response_deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut worst = None;
        let mut at = 0;
        for (response, was_maybe_written, connection) in responses {
            let response = tokio::time::timeout_at(response_deadline, response).await;
            let response = response.unwrap_or(Err(RequestError::NoResponse("the request timed out")));
            if response.is_err() {
                self.cluster.discard_connection(&connection);
                self.needs_epoch_bump = true;
            }
            match response.and_then(base_offset) {
                Ok(offset) => on_outcome(pending_batches.remove(at).batch_index, Outcome::Ok(offset)),
                Err(error) => {
                    pending_batches[at].may_be_written = was_maybe_written || !is_not_written(&error);
                    if worst.as_ref().is_none_or(RequestError::is_retriable) {
                        worst = Some(error);
                    }
                    at += 1;
                }
            }
        }
        worst.map_or(Ok(()), Err)
    }

    /// Sends `AddPartitionsToTxn` for the partitions that are new to the transaction.
    async fn add_partitions(&mut self, parts: &[PendingBatch]) -> Result<(), RequestError> {
        let new = parts.iter().filter(|part| !self.added.contains(&(part.topic.id, part.index)));
        let new: Vec<&PendingBatch> = new.collect();
        if new.is_empty() {
            return Ok(());
        }
        let mut by_name: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for part in &new {
            by_name.entry(part.topic.name.clone()).or_default().push(part.index as i32);
        }
        let topic = |(name, partitions)| AddPartitionsToTxnTopic { name, partitions };
        let ProducerIdentity { id, epoch } = self.identity.unwrap_or(ProducerIdentity { id: -1, epoch: -1 });
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: id,
            v3_and_below_producer_epoch: epoch,
            v3_and_below_topics: by_name.into_iter().map(topic).collect(),
            ..AddPartitionsToTxnRequest::default()
        };
        self.attempt(0, &request, |response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let mut codes = topics
                .flat_map(|topic| &topic.results_by_partition)
                .map(|result| result.partition_error_code);
            codes.find(|code| ![0, OPERATION_NOT_ATTEMPTED].contains(code)).unwrap_or(0)
        })
        .await?;
        self.added.extend(new.iter().map(|part| (part.topic.id, part.index)));
        Ok(())
    }

    /// Adds a group's offsets to the transaction. After an error, as when the member was fenced, the
    /// transaction must be aborted.
    pub async fn send_offsets(
        &mut self,
        member: &mut Member,
        topic: &Topic,
        offsets: &[(usize, Offset)],
        deadline: Instant,
    ) -> Result<(), RequestError> {
        self.has_sent = true;
        let identity = self.identity.unwrap_or(ProducerIdentity { id: -1, epoch: -1 });
        if self.version == Version::V1 && !self.added_groups.contains(member.group()) {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.id.clone(),
                producer_id: identity.id,
                producer_epoch: identity.epoch,
                group_id: member.group().to_owned(),
            };
            let added = self.call(0, &request, deadline, |response| response.error_code).await;
            added.map_err(|(error, _)| error)?;
            self.added_groups.insert(member.group().to_owned());
        }
        loop {
            let sent = member.send_offsets((&self.id, identity, self.version), topic, offsets).await;
            let Err(error) = sent else { return Ok(()) };
            self.check_fenced(&error);
            self.needs_epoch_bump |= !matches!(error, RequestError::Refused(_));
            if !error.is_retriable() || Instant::now() + RETRY_BACKOFF >= deadline {
                return Err(error);
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Commits or aborts. An error comes with whether that may have taken effect; if not, it never will.
    pub async fn end(&mut self, is_commit: bool, deadline: Instant) -> Result<(), (RequestError, bool)> {
        // Brokers do not know of an empty transaction. With version 2 an abort is sent anyway, to bump the
        // epoch.
        if !self.has_sent && (is_commit || self.version == Version::V1) {
            return Ok(());
        }
        let uninitialized = (RequestError::NoResponse("the producer was never initialized"), false);
        let identity = self.identity.ok_or(uninitialized)?;
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            committed: is_commit,
        };
        let ended = self
            .call(self.version.end_txn_version(), &request, deadline, |response| response.error_code)
            .await;
        // Whatever is still open is aborted with the next epoch.
        self.needs_epoch_bump |= ended.is_err();
        let response = ended?;
        if self.version == Version::V2 {
            self.set_identity(ProducerIdentity { id: response.producer_id, epoch: response.producer_epoch });
            self.needs_epoch_bump = false;
        }
        Ok(())
    }
}

fn produce_request(id: &str, part: &PendingBatch) -> ProduceRequest {
    let records = Some(part.batch.bytes().clone());
    let topic = TopicProduceData {
        name: part.topic.name.clone(),
        topic_id: part.topic.id.to_bytes(),
        partition_data: vec![PartitionProduceData { index: part.index as i32, records }],
    };
    ProduceRequest {
        transactional_id: Some(id.to_owned()),
        acks: -1,
        timeout_ms: REQUEST_TIMEOUT.as_millis() as i32,
        topic_data: vec![topic],
    }
}
