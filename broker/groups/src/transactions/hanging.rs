//! Aborts hanging transactions: those that are open in a partition, and that no coordinator knows of. Nothing
//! else ever ends them.
//!
//! An abort marker in one partition of a transaction that is yet to be committed would break its atomicity,
//! so all coordinators are queried first.

use std::sync::Arc;

use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_commitlog::log::EpochRule;
use vltava_model::batch::{EndMarker, TransactionResult};
use vltava_model::{ErrorCode, LeaderEpoch, ProducerId, Refusal};
use vltava_proto::v1::{
    AbortHangingTransactionRequest, ListOpenTransactionsRequest, NamedPartition, OpenTransaction,
};

use super::markers::{self, MarkerSpec};
use super::{TransactionCoordinators, check_topic, marker_messages, partitions};

/// Aborts a producer's open transaction in a partition, and returns it.
///
/// # Errors
/// `RESOURCE_NOT_FOUND` when the producer has nothing open there; `INVALID_TXN_STATE` when a coordinator
/// knows of it; others when a coordinator or the partition's leader is unavailable.
pub async fn abort(
    coordinators: &Arc<TransactionCoordinators>,
    caller: &Caller,
    request: AbortHangingTransactionRequest,
) -> Result<OpenTransaction, Refusal> {
    let state = &coordinators.state;
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    let partition = request
        .partition
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "the request names no partition"))?;
    let producer_id = Some(request.producer_id);
    let query = ListOpenTransactionsRequest { partitions: vec![partition.clone()], here: false, producer_id };
    let found = partitions::list(coordinators, caller, query).await.pop().unwrap_or_default();
    if let Some(error) = found.error {
        return Err(error.into());
    }
    let open = found.transactions.into_iter().next();
    let open = check_hanging(&partition, request.producer_id, open)?;

    let (leader, target) = partitions::leader(state, caller, &partition)?;
    let image = state.image();
    image.topic(target.topic).map_or(Ok(()), |topic| check_topic(topic))?;
    let epoch = marker_messages::epoch(open.producer_epoch).ok_or_else(|| {
        Refusal::new(
            ErrorCode::UnknownServerError,
            "the leader returned an invalid producer epoch: report a bug",
        )
    })?;
    let marker = EndMarker {
        producer: ProducerId::new(open.producer_id),
        epoch,
        result: TransactionResult::Abort,
        // The epoch of the last marker: a higher one would fence the coordinators.
        coordinator_epoch: LeaderEpoch::new(open.coordinator_epoch.unwrap_or(0)),
    };
    // A producer that has moved on has a later epoch there, and the partition rejects this marker.
    let end = MarkerSpec { marker, rule: EpochRule::Kept, attempt: None };
    let written = markers::end_at(coordinators, leader, end, vec![target.into()]).await;
    match written.into_iter().next().unwrap_or(Err(ErrorCode::RequestTimedOut)) {
        Ok(()) => {
            tracing::info!(
                topic = %partition.topic, partition = partition.partition, producer_id = open.producer_id,
                first_offset = open.first_offset, "an administrator has aborted a hanging transaction"
            );
            Ok(open)
        }
        Err(code) => {
            let NamedPartition { topic, partition } = &partition;
            Err(Refusal::new(code, format!("the end marker can't be written to {topic}-{partition} now")))
        }
    }
}

/// Checks that a transaction is open, and that no coordinator will end it.
fn check_hanging(
    partition: &NamedPartition,
    producer_id: u64,
    open: Option<OpenTransaction>,
) -> Result<OpenTransaction, Refusal> {
    let NamedPartition { topic, partition } = partition;
    let Some(open) = open else {
        let message = format!(
            "producer {producer_id} has no open transaction in {topic}-{partition}: see `vltava transactions describe --topic {topic}`"
        );
        return Err(Refusal::new(ErrorCode::ResourceNotFound, message));
    };
    match &open.owner {
        _ if open.is_hanging => Ok(open),
        Some(owner) if owner.open_for_ms.is_some() => {
            let id = &owner.transactional_id;
            let message = format!(
                "the transaction does not hang: it belongs to the transactional id '{id}'. `vltava transactions abort` with that id \
                 aborts it in all its partitions"
            );
            Err(Refusal::new(ErrorCode::InvalidTxnState, message))
        }
        Some(owner) => {
            let message = format!(
                "the producer with the transactional id '{}' may still write to it: restart that producer, which gives it a new epoch, then \
                 try again",
                owner.transactional_id
            );
            Err(Refusal::new(ErrorCode::InvalidTxnState, message))
        }
        None => {
            let message = "cannot confirm that the transaction is hanging: a transaction coordinator is unavailable, or the transaction has just ended";
            Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::ListedTransaction;

    use super::*;

    #[test]
    fn a_transaction_that_a_coordinator_knows_is_not_aborted() {
        let partition = NamedPartition { topic: "orders".into(), partition: 2 };
        let verdict = |owner: Option<ListedTransaction>, is_hanging| {
            let open = OpenTransaction { producer_id: 7, owner, is_hanging, ..OpenTransaction::default() };
            check_hanging(&partition, 7, Some(open))
                .map(|open| open.producer_id)
                .map_err(|refusal| refusal.code)
        };
        let owner = |open_for_ms| Some(ListedTransaction { open_for_ms, ..ListedTransaction::default() });
        assert_eq!(verdict(None, true), Ok(7));
        assert_eq!(verdict(owner(Some(5)), false), Err(ErrorCode::InvalidTxnState));
        assert_eq!(verdict(owner(None), false), Err(ErrorCode::InvalidTxnState));
        assert_eq!(verdict(None, false), Err(ErrorCode::CoordinatorNotAvailable));
        let none = check_hanging(&partition, 7, None).expect_err("there is none");
        assert_eq!(none.code, ErrorCode::ResourceNotFound);
        assert!(none.message.contains("orders-2"), "{none:?}");
    }
}
