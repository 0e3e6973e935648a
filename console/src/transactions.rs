//! Transactional ids, and the partitions of the transaction that one has open.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::Serialize;
use vltava_health::permissions::Resource;
use vltava_model::access::AclOperation;
use vltava_model::access::acl::ANY;
use vltava_proto::v1::{
    DescribeTransactionResponse, ListedTransaction, NamedPartition, PartitionTransactions,
};

use crate::list::{Cell, Columns, Page, page};
use crate::response::{ApiError, Json};
use crate::sessions::ApiRequest;

#[derive(Serialize, PartialEq, Debug)]
pub struct Transaction {
    id: String,
    state: String,
    /// `None` when no transaction is open.
    open_ms: Option<u64>,
    partition_count: u32,
    producer_id: u64,
    producer_epoch: u32,
    coordinator: u32,
}

const TRANSACTIONS: Columns<Transaction> = &[
    ("id", |transaction| Cell::Text(&transaction.id)),
    ("state", |transaction| Cell::Text(&transaction.state)),
    ("open_ms", |transaction| Cell::Number(transaction.open_ms)),
    ("partition_count", |transaction| Cell::Number(Some(transaction.partition_count.into()))),
    ("producer_id", |transaction| Cell::Number(Some(transaction.producer_id))),
    ("coordinator", |transaction| Cell::Number(Some(transaction.coordinator.into()))),
];

#[derive(Serialize, PartialEq, Debug)]
pub struct TransactionDetails {
    #[serde(flatten)]
    transaction: Transaction,
    timeout_ms: u64,
}

#[derive(Serialize, PartialEq, Debug)]
pub struct Partition {
    topic: String,
    partition: u32,
    /// Whether the end marker was `written` or is `missing`; `None` before the commit or abort is decided.
    marker: Option<&'static str>,
    /// The last stable offset, if this transaction holds it back.
    readers_wait_at: Option<u64>,
}

const PARTITIONS: Columns<Partition> = &[
    ("topic", |at| Cell::Topic(&at.topic)),
    ("partition", |at| Cell::Number(Some(at.partition.into()))),
    ("marker", |at| Cell::Text(at.marker.unwrap_or_default())),
    ("readers_wait_at", |at| Cell::Number(at.readers_wait_at)),
];

/// `/api/transactions`.
pub async fn list(ApiRequest { session, query }: ApiRequest) -> Result<Json<Page<Transaction>>, ApiError> {
    let listed = session.transactions().await?;
    let missing = listed
        .error
        .as_ref()
        .map(|error| format!("Some transactions could not be listed: {}", error.message));
    let mut transactions: Vec<_> = listed.transactions.iter().cloned().map(Transaction::from).collect();
    // Long transactions, which may hold up readers, come first; ids without an open transaction come last, by
    // name.
    transactions.sort_by_key(|transaction| Reverse(transaction.open_ms));
    let page = page(transactions, TRANSACTIONS, &query)?.with_incomplete(missing);
    Ok(Json(page.with_hidden(&session, Resource::TransactionalId(ANY)).await?))
}

/// `/api/transaction?name=`.
pub async fn describe(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<Partition, TransactionDetails>>, ApiError> {
    let id = query.required("name")?;
    session.require(AclOperation::Describe, Resource::TransactionalId(id)).await?;
    let found = session.admin.describe_transaction(id).await?;
    let mut may_read = true;
    for topic in found.partitions.iter().map(|at| &at.topic).collect::<BTreeSet<_>>() {
        may_read &= session.missing(AclOperation::Read, Resource::Topic(topic)).await?.is_none();
    }
    let open = match may_read {
        true => session.admin.list_open_transactions(found.partitions.clone(), None).await?,
        false => vec![PartitionTransactions::default(); found.partitions.len()],
    };
    let incomplete = (!may_read).then(|| {
        "To see where consumers are blocked, you need the read permission on the topics.".to_owned()
    });
    let partitions = partitions(&found, &open);
    let about = TransactionDetails {
        transaction: found.transaction.unwrap_or_default().into(),
        timeout_ms: found.timeout_ms,
    };
    Ok(Json(page(partitions, PARTITIONS, &query)?.with_about(about).with_incomplete(incomplete)))
}

impl From<ListedTransaction> for Transaction {
    fn from(listed: ListedTransaction) -> Self {
        Self {
            id: listed.transactional_id,
            state: listed.state,
            open_ms: listed.open_for_ms,
            partition_count: listed.partition_count,
            producer_id: listed.producer_id,
            producer_epoch: listed.producer_epoch,
            coordinator: listed.coordinator_id,
        }
    }
}

/// `open` has an entry for each partition of the transaction, in the same order.
fn partitions(found: &DescribeTransactionResponse, open: &[PartitionTransactions]) -> Vec<Partition> {
    let transaction = found.transaction.clone().unwrap_or_default();
    let is_ending = transaction.state.starts_with("Prepare");
    let partition = |(at, open): (&NamedPartition, &PartitionTransactions)| {
        // Readers of committed records wait for the first open transaction of the partition.
        let holds_back_readers = open.transactions.first().is_some_and(|first| {
            first.producer_id == transaction.producer_id && first.first_offset <= open.last_stable_offset
        });
        let marker = if found.missing.contains(at) { "missing" } else { "written" };
        Partition {
            topic: at.topic.clone(),
            partition: at.partition,
            marker: is_ending.then_some(marker),
            readers_wait_at: (holds_back_readers && open.last_stable_offset < open.high_watermark)
                .then_some(open.last_stable_offset),
        }
    };
    found.partitions.iter().zip(open).map(partition).collect()
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::OpenTransaction;

    use super::*;

    #[test]
    fn readers_wait_for_the_transaction_that_began_first() {
        let at = |partition| NamedPartition { topic: "t".into(), partition };
        let found = DescribeTransactionResponse {
            transaction: Some(ListedTransaction {
                producer_id: 7,
                state: "PrepareCommit".into(),
                ..ListedTransaction::default()
            }),
            partitions: vec![at(0), at(1), at(2)],
            missing: vec![at(0)],
            ..DescribeTransactionResponse::default()
        };
        let open = |producer_id, first_offset, last_stable_offset| PartitionTransactions {
            transactions: vec![OpenTransaction { producer_id, first_offset, ..OpenTransaction::default() }],
            last_stable_offset,
            high_watermark: 9,
            error: None,
        };
        let shown = partitions(&found, &[open(7, 4, 4), open(8, 2, 2), open(7, 9, 9)]);
        let shown: Vec<_> = shown.iter().map(|at| (at.marker, at.readers_wait_at)).collect();
        assert_eq!(shown, [(Some("missing"), Some(4)), (Some("written"), None), (Some("written"), None)]);
    }
}
