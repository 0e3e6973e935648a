//! `vltava transactions describe`: transactional ids with the partitions of their transactions. Partitions
//! with their open transactions are in [`partitions`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use clap::Args;
use serde::Serialize;
use tokio::task::JoinSet;
use vltava_client::{Admin, ClientError};
use vltava_model::ErrorCode;
use vltava_proto::v1::{DescribeTransactionResponse, NamedPartition, PartitionTransactions};

use super::list::Transaction;
use super::partitions;
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::CliResult;
use crate::groups::partition_selection::PartitionSelection;
use crate::output::{self, Rows, or_dash, seconds};
use crate::text::one_line;

/// Requests at the same time.
const CONCURRENCY: usize = 16;

/// Show open transactions, or what holds up the readers of a topic
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava transactions describe                       all open transactions
  vltava transactions describe billing
  vltava transactions describe --topic orders        find what blocks read_committed consumers
  vltava transactions describe --topic orders:0,3 --output json

read_committed consumers stop at the last stable offset, the first record of the oldest open transaction. \
With --topic, WAITING is its distance from the high watermark and HELD BY is the responsible transactional \
ID. Without --topic, READERS WAIT AT is the offset where this transaction blocks consumers, and MARKER \
shows which partitions still lack its end marker.

A producer that has died blocks consumers until its transaction.timeout.ms expires. `vltava transactions \
abort` aborts its transaction immediately.")]
pub struct DescribeArgs {
    /// Transactional IDs [default: all with an open transaction]
    #[arg(value_name = "TRANSACTIONAL_ID")]
    transactions: Vec<String>,

    /// Show the open transactions of this topic, optionally with partitions as in orders:0,1 (repeatable)
    #[arg(long = "topic", value_name = "TOPIC[:P,P]", conflicts_with = "transactions")]
    topics: Vec<PartitionSelection>,
}

#[derive(Serialize)]
struct Transactions {
    transactions: Vec<TransactionDescription>,
}

#[derive(Serialize)]
struct TransactionDescription {
    #[serde(flatten)]
    transaction: Transaction,
    timeout_seconds: f64,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: u32,
    /// Whether the end marker is written; `None` before the commit or abort is decided.
    has_marker: Option<bool>,
    /// The last stable offset, if this transaction holds it back.
    readers_wait_at: Option<u64>,
    /// Why `readers_wait_at` is unknown.
    error: Option<String>,
}

pub async fn run(args: DescribeArgs, context: &Context) -> CliResult {
    if !args.topics.is_empty() {
        return partitions::run(&args.topics, context).await;
    }
    let admin = client::admin(context)?;
    let (mut errors, mut names) = (FirstError::default(), VecDeque::from(args.transactions));
    let all = names.is_empty();
    if all {
        let listed = admin.list_transactions(Vec::new(), Some(std::time::Duration::ZERO)).await?;
        names.extend(listed.transactions.into_iter().map(|listed| listed.transactional_id));
        if let Some(missing) = &listed.error {
            errors.add(client::resource_error(missing));
        }
    }
    let mut found = BTreeMap::new();
    let mut requests: JoinSet<(usize, Result<DescribeTransactionResponse, ClientError>)> = JoinSet::new();
    for place in 0.. {
        if requests.len() >= CONCURRENCY || names.is_empty() {
            match requests.join_next().await {
                // Ended after it was listed.
                Some(Ok((_, Ok(described)))) if all && !is_open(&described) => {}
                Some(Ok((_, Err(error)))) if all && error.code() == ErrorCode::TransactionalIdNotFound => {}
                Some(Ok((place, Ok(described)))) => _ = found.insert(place, described),
                Some(Ok((_, Err(error)))) => errors.add(error.into()),
                Some(Err(error)) => std::panic::resume_unwind(error.into_panic()),
                None => break,
            }
        }
        if let Some(id) = names.pop_front() {
            let admin = admin.clone();
            requests.spawn(async move { (place, admin.describe_transaction(&id).await) });
        }
    }
    let found: Vec<_> = found.into_values().collect();
    let open = open(&admin, &found).await?;
    let transactions = found.iter().map(|found| described(found, &open)).collect();
    output::print(context.format, &Transactions { transactions }, |view| {
        view.transactions.iter().map(block).collect::<Vec<_>>().join("\n")
    })?;
    errors.into_result()
}

fn is_open(found: &DescribeTransactionResponse) -> bool {
    found.transaction.as_ref().is_some_and(|listed| listed.open_for_ms.is_some())
}

/// By topic and partition.
type OpenTransactions<'a> = BTreeMap<(&'a str, u32), PartitionTransactions>;

/// The open transactions in the partitions of these transactions. One request for all, since brokers search
/// all transactional ids for each request.
async fn open<'a>(
    admin: &Admin,
    found: &'a [DescribeTransactionResponse],
) -> Result<OpenTransactions<'a>, ClientError> {
    let partitions = found.iter().flat_map(|found| &found.partitions);
    let partitions: BTreeSet<_> = partitions.map(|at| (&*at.topic, at.partition)).collect();
    let named = |(topic, partition): &(&str, u32)| NamedPartition {
        topic: (*topic).to_owned(),
        partition: *partition,
    };
    let open = admin.list_open_transactions(partitions.iter().map(named).collect(), None).await?;
    Ok(partitions.into_iter().zip(open).collect())
}

fn described(found: &DescribeTransactionResponse, open: &OpenTransactions<'_>) -> TransactionDescription {
    let transaction = Transaction::from(found.transaction.clone().unwrap_or_default());
    let missing: BTreeSet<_> = found.missing.iter().map(|at| (&*at.topic, at.partition)).collect();
    let is_ending = transaction.state.starts_with("Prepare");
    let partition = |at: &NamedPartition| {
        let key = (&*at.topic, at.partition);
        let open = open.get(&key);
        // If another producer's transaction began first, that one holds up readers.
        let holder = open.and_then(partitions::holder);
        let holds_up_readers = holder.is_some_and(|holder| holder.producer_id == transaction.producer_id);
        Partition {
            topic: at.topic.clone(),
            partition: at.partition,
            has_marker: is_ending.then(|| !missing.contains(&key)),
            readers_wait_at: open.filter(|_| holds_up_readers).map(|open| open.last_stable_offset),
            error: open.and_then(|open| open.error.as_ref()).map(|error| error.message.clone()),
        }
    };
    TransactionDescription {
        timeout_seconds: seconds(found.timeout_ms),
        partitions: found.partitions.iter().map(partition).collect(),
        transaction,
    }
}

fn block(described: &TransactionDescription) -> String {
    let TransactionDescription { transaction: at, timeout_seconds, partitions } = described;
    let mut text = format!(
        "Transactional id: {}  State: {}  Open: {}  Timeout: {timeout_seconds} s  Producer id: {}  Epoch: {}  Coordinator: {}\n",
        one_line(&at.transactional_id),
        at.state,
        or_dash(at.open_seconds.map(|seconds| format!("{seconds} s"))),
        at.producer_id,
        at.producer_epoch,
        at.coordinator,
    );
    if !partitions.is_empty() {
        let mut rows = Rows::new(&["topic", "partition", "marker", "readers wait at"]);
        for at in partitions {
            let marker = at.has_marker.map(|has_marker| if has_marker { "written" } else { "missing" });
            rows.add([
                at.topic.clone(),
                at.partition.to_string(),
                or_dash(marker),
                or_dash(at.readers_wait_at),
            ]);
        }
        text.extend(rows.render().lines().map(|line| format!("  {line}\n")));
    }
    for at in partitions {
        if let Some(error) = &at.error {
            text.push_str(&format!("  {}-{}: {}\n", at.topic, at.partition, one_line(error)));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use vltava_proto::status;
    use vltava_proto::v1::{ListedTransaction, OpenTransaction};

    use super::*;

    fn view() -> TransactionDescription {
        let listed = ListedTransaction {
            transactional_id: "billing".into(),
            state: "PrepareAbort".into(),
            producer_id: 4000,
            producer_epoch: 3,
            open_for_ms: Some(61_500),
            partition_count: 3,
            coordinator_id: 1,
        };
        let partition = |partition| NamedPartition { topic: "orders".into(), partition };
        let found = DescribeTransactionResponse {
            transaction: Some(listed),
            timeout_ms: 60_000,
            partitions: vec![partition(0), partition(1), partition(2)],
            missing: vec![partition(0), partition(2)],
        };
        let held_by = |producer_id, last_stable_offset| PartitionTransactions {
            last_stable_offset,
            high_watermark: 9,
            transactions: vec![OpenTransaction {
                producer_id,
                first_offset: last_stable_offset,
                ..OpenTransaction::default()
            }],
            error: None,
        };
        let error = status::detail(ErrorCode::NotLeaderOrFollower, "orders-2 has no leader now");
        let silent = PartitionTransactions { error: Some(error), ..Default::default() };
        let open = [held_by(4000, 7), held_by(9, 4), silent];
        let open = (0..).zip(open).map(|(partition, open)| (("orders", partition), open)).collect();
        described(&found, &open)
    }

    #[test]
    fn json_has_the_documented_shape() {
        let json = serde_json::to_value(view()).unwrap();
        assert_eq!((&json["transactional_id"], &json["timeout_seconds"]), (&"billing".into(), &60.0.into()));
        let first = serde_json::json!({
            "topic": "orders", "partition": 0, "has_marker": false, "readers_wait_at": 7, "error": null,
        });
        assert_eq!(json["partitions"][0], first);
    }

    #[test]
    fn the_table_has_the_partitions_and_their_errors() {
        let expected = "\
Transactional id: billing  State: PrepareAbort  Open: 61.5 s  Timeout: 60 s  Producer id: 4000  Epoch: 3  Coordinator: 1
  TOPIC   PARTITION  MARKER   READERS WAIT AT
  orders  0          missing  7
  orders  1          written  -
  orders  2          missing  -
  orders-2: orders-2 has no leader now
";
        assert_eq!(block(&view()), expected);
    }
}
