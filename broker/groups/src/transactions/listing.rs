//! Lists the transactional ids of the whole cluster.

use std::sync::Arc;

use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, may};
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::TransactionalId;
use vltava_coordinator::transactions::{TransactionRecord, TransactionState, Transactions};
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::v1::{ListTransactionsRequest, ListTransactionsResponse, ListedTransaction};

use super::{TOPIC, TransactionCoordinators, requests};
use crate::coordinators::listing::{self, ListItem, ListingPart, RESPONSE_TIMEOUT};

impl ListItem for ListedTransaction {
    const WHAT: &'static str = "transactional ids";

    fn id(&self) -> &str {
        &self.transactional_id
    }
}

/// Lists the transactional ids that the caller may see.
///
/// # Errors
/// `INVALID_REQUEST` for an unknown state; `BROKER_NOT_AVAILABLE` without current metadata.
pub async fn list(
    coordinators: &Arc<TransactionCoordinators>,
    caller: &Caller,
    request: ListTransactionsRequest,
) -> Result<ListTransactionsResponse, Refusal> {
    check_states(&request.states)?;
    let mut response = if request.here {
        list_local(coordinators, &request).await
    } else {
        list_cluster(coordinators, &request).await?
    };
    response.transactions.retain(|listed| {
        may(caller, Operation::Describe, &Resource::TransactionalId(&listed.transactional_id))
    });
    Ok(response)
}

fn check_states(names: &[String]) -> Result<(), Refusal> {
    let known = TransactionState::ALL.map(|state| state.to_string());
    match names.iter().find(|name| !known.contains(name)) {
        None => Ok(()),
        Some(name) => {
            let message = format!("'{name}' is not a transaction state: choose from {}", known.join(", "));
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        }
    }
}

async fn list_cluster(
    coordinators: &Arc<TransactionCoordinators>,
    request: &ListTransactionsRequest,
) -> Result<ListTransactionsResponse, Refusal> {
    let ask = |node: NodeId| {
        let coordinators = coordinators.clone();
        let request = ListTransactionsRequest { here: true, ..request.clone() };
        async move {
            let response = match node == coordinators.state.node_id {
                true => list_local(&coordinators, &request).await,
                false => list_remote(&coordinators.state, node, request).await?,
            };
            Ok::<_, Refusal>(ListingPart { listed: response.transactions, covered: response.covered })
        }
    };
    let found = listing::list_cluster(&coordinators.state, &TOPIC, ask).await?;
    let covered = found.covered();
    Ok(ListTransactionsResponse { transactions: found.listed, covered, error: found.missing.map(Into::into) })
}

async fn list_remote(
    state: &BrokerState,
    node: NodeId,
    request: ListTransactionsRequest,
) -> Result<ListTransactionsResponse, Refusal> {
    let call = async |route: Route| route.transaction_admin().list_transactions(request).await;
    state.peers.request(node, RESPONSE_TIMEOUT, call).await
}

async fn list_local(
    coordinators: &TransactionCoordinators,
    request: &ListTransactionsRequest,
) -> ListTransactionsResponse {
    let state = &coordinators.state;
    let node = state.node_id;
    let now_ms = state.clock.now_ms();
    let request = request.clone();
    let collect = move |transactions: &Transactions| {
        let all = transactions.list().map(|(id, record)| listed(id, record, node, now_ms));
        all.filter(|listed| matches_filters(&request, listed)).collect::<Vec<_>>()
    };
    let mut response = ListTransactionsResponse::default();
    for (partition, found) in requests::ask_each(coordinators, collect).await {
        // Partitions that are still loading stay uncovered.
        let Ok(found) = found else { continue };
        response.covered.push(partition.get());
        response.transactions.extend(found);
    }
    response
}

fn matches_filters(request: &ListTransactionsRequest, listed: &ListedTransaction) -> bool {
    let is_old_enough = |min_ms| listed.open_for_ms.is_some_and(|open_for| open_for >= min_ms);
    (request.states.is_empty() || request.states.contains(&listed.state))
        && request.open_for_ms.is_none_or(is_old_enough)
}

/// The summary of a transactional id, from its coordinator's record.
pub fn listed(
    id: &TransactionalId,
    record: &TransactionRecord,
    coordinator: NodeId,
    now_ms: i64,
) -> ListedTransaction {
    let is_open = record.state == TransactionState::Ongoing || record.state.is_ending();
    let open_for = now_ms.saturating_sub(record.started_ms.unwrap_or(now_ms));
    ListedTransaction {
        transactional_id: id.to_string(),
        state: record.state.to_string(),
        producer_id: record.producer.id.get(),
        producer_epoch: record.producer.epoch.get().into(),
        open_for_ms: is_open.then(|| u64::try_from(open_for).unwrap_or(0)),
        partition_count: u32::try_from(record.partitions.len()).unwrap_or(u32::MAX),
        coordinator_id: coordinator.get(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_apply_together() {
        let open = ListedTransaction {
            state: "Ongoing".into(),
            open_for_ms: Some(5_000),
            ..ListedTransaction::default()
        };
        let idle = ListedTransaction { state: "Empty".into(), ..ListedTransaction::default() };
        let wanted = |states: &[&str], open_for_ms| {
            let states = states.iter().map(|state| (*state).to_owned()).collect();
            let request = ListTransactionsRequest { states, open_for_ms, here: true };
            [&open, &idle].map(|listed| matches_filters(&request, listed))
        };
        assert_eq!(wanted(&[], None), [true, true]);
        assert_eq!(wanted(&[], Some(0)), [true, false]);
        assert_eq!(wanted(&[], Some(5_001)), [false, false]);
        assert_eq!(wanted(&["Empty", "Ongoing"], Some(5_000)), [true, false]);
        assert_eq!(wanted(&["Empty"], None), [false, true]);
        let unknown = check_states(&["ongoing".to_owned()]).expect_err("state names are case-sensitive");
        assert!(unknown.message.contains("Ongoing, PrepareCommit"), "{unknown:?}");
    }
}
