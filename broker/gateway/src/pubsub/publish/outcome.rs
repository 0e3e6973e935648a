//! Collects the results of a request's records, and decides between a response and an error status.

use bytes::Bytes;
use tonic::{Code, Status};
use vltava_broker_core::requests::validation;
use vltava_model::{ErrorCode, Offset, Refusal};
use vltava_proto::pubsub::{PublishFailure, PublishResponse, PublishResult};

use super::partitioning::RecordGroup;
use crate::pubsub::status;

/// Clients limit the size of a status.
const LISTED_INDEXES_MAX: usize = 100;

/// Why a batch is not known to be stored.
#[derive(Clone, Debug)]
pub struct BatchFailure {
    pub refusal: Refusal,
    pub is_retriable: bool,
    pub is_in_doubt: bool,
}

impl BatchFailure {
    /// Whether the batch is not in the log and never will be, so that later records cannot overtake it.
    pub fn is_rejection(&self) -> bool {
        !self.is_retriable && !self.is_in_doubt && !self.is_producer_conflict()
    }

    /// Whether the log has other batches of this producer than the round expects.
    pub fn is_producer_conflict(&self) -> bool {
        use ErrorCode::*;
        matches!(
            self.refusal.code,
            InvalidProducerEpoch | OutOfOrderSequenceNumber | UnknownProducerId | InvalidTxnState
        )
    }

    pub fn into_status(self) -> Status {
        match self.is_retriable {
            true => status::with_code(Code::Unavailable, self.refusal),
            false => status::from_refusal(self.refusal),
        }
    }
}

pub struct RequestOutcome {
    pub response: PublishResponse,
    /// The failure that matters most: a retriable one, and otherwise one that is not a plain rejection.
    pub failure: Option<BatchFailure>,
}

impl RequestOutcome {
    pub fn new(record_count: usize, next_token: Bytes) -> Self {
        let results = vec![PublishResult::default(); record_count];
        Self { response: PublishResponse { results, failures: Vec::new(), next_token }, failure: None }
    }

    pub fn record(&mut self, group: &RecordGroup, result: Result<Offset, BatchFailure>) {
        for (delta, index) in (0..).zip(&group.indexes) {
            let offset = result.as_ref().ok().map(|base| base.get() + delta);
            self.response.results[*index as usize] =
                PublishResult { partition: group.partition.get(), offset };
        }
        let Err(mut failure) = result else { return };
        if let Some(message) = renumber(&failure.refusal, &group.indexes).filter(|_| failure.is_rejection()) {
            failure.refusal.message = message;
        }
        let BatchFailure { ref refusal, is_retriable, is_in_doubt } = failure;
        // A message for each partition could exceed the client's message limit.
        let same = self.response.failures.iter_mut().find(|it| {
            it.error == refusal.code.name()
                && it.is_retriable == is_retriable
                && it.is_in_doubt == is_in_doubt
        });
        match same {
            Some(same) => same.record_indexes.extend(&group.indexes),
            None => self.response.failures.push(PublishFailure {
                record_indexes: group.indexes.clone(),
                error: refusal.code.name().to_owned(),
                message: refusal.message.clone(),
                is_retriable,
                is_in_doubt,
            }),
        }
        self.failure = [failure]
            .into_iter()
            .chain(self.failure.take())
            .max_by_key(|it| (it.is_retriable, !it.is_rejection()));
    }

    pub fn has_token(&self) -> bool {
        !self.response.next_token.is_empty()
    }

    /// Fails if nothing is known to be stored, or if a retry with the token can store the rest. A status would
    /// otherwise make retry policies duplicate the stored records.
    pub fn into_result(self) -> Result<PublishResponse, Status> {
        let has_token = self.has_token();
        let stored = self.response.results.iter().filter(|it| it.offset.is_some()).count();
        match self.failure {
            Some(failure) if stored == 0 => Err(failure.into_status()),
            Some(mut failure) if has_token && failure.is_retriable => {
                let total = self.response.results.len();
                let missing = (0..total).filter(|index| self.response.results[*index].offset.is_none());
                let missing: Vec<_> = missing.take(LISTED_INDEXES_MAX).collect();
                let more = if stored + missing.len() < total { " and later ones" } else { "" };
                failure.refusal.message += &format!(
                    "; records {missing:?}{more} failed, and {stored} of {total} records are stored: repeat the request with the same token"
                );
                Err(failure.into_status())
            }
            _ => Ok(self.response),
        }
    }
}

/// A leader names an invalid record by its position in a batch that the client never saw.
fn renumber(refusal: &Refusal, indexes: &[u32]) -> Option<String> {
    let position = refusal.record_index?;
    let name = format!("record {} of the request", indexes.get(position as usize)?);
    Some(refusal.message.replacen(&validation::record_name(position), &name, 1))
}

#[cfg(test)]
mod tests {
    use vltava_broker_core::requests::validation::validate;
    use vltava_model::batch::{BatchBuilder, Compression};
    use vltava_model::configs::TopicConfig;

    use super::*;

    #[test]
    fn an_invalid_record_is_named_by_its_position_in_the_request() {
        let mut batch = BatchBuilder::new(Compression::None);
        for timestamp_ms in [1, 1000] {
            batch.append(timestamp_ms, None, None, &[]).unwrap();
        }
        let config = TopicConfig { timestamp_after_max_ms: 10, ..TopicConfig::default() };
        let refusal = validate(batch.build_batch(), &config, 1, usize::MAX).unwrap_err().refusal;
        assert!(renumber(&refusal, &[4, 6]).unwrap().starts_with("record 6 of the request can't be stored"));
    }
}
