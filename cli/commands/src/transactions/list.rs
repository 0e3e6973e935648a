//! `vltava transactions list`.

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use vltava_proto::v1::ListedTransaction;

use crate::client;
use crate::context::Context;
use crate::exit::CliResult;
use crate::global_flags;
use crate::output::{self, Rows, or_dash, seconds};
use crate::text::one_line;

/// Kafka's names of the states.
const STATES: [&str; 6] =
    ["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"];

/// List transactional ids and their transactions
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava transactions list
  vltava transactions list --open-for 0        all that are open
  vltava transactions list --open-for 5m --output json | jq -r '.transactions[].transactional_id'
  vltava transactions list --state PrepareCommit,PrepareAbort

A transaction is open while its producer writes (Ongoing) and until all its partitions have the end marker \
(PrepareCommit, PrepareAbort). SECONDS is its age. If a coordinator is unreachable, the list is incomplete \
and the exit code is 5.")]
pub struct ListArgs {
    /// Only transactions open for at least this long, in seconds or with a unit (500ms, 2m)
    #[arg(long, value_name = "TIME", value_parser = global_flags::seconds)]
    open_for: Option<Duration>,

    /// Only transactions in these states, comma-separated
    #[arg(long = "state", value_name = "STATE", value_delimiter = ',', value_parser = STATES)]
    states: Vec<String>,
}

#[derive(Serialize)]
struct Transactions {
    transactions: Vec<Transaction>,
}

#[derive(Serialize)]
pub struct Transaction {
    pub transactional_id: String,
    pub state: String,
    /// `None` when no transaction is open.
    pub open_seconds: Option<f64>,
    pub partition_count: u32,
    pub producer_id: u64,
    pub producer_epoch: u32,
    pub coordinator: u32,
}

impl From<ListedTransaction> for Transaction {
    fn from(listed: ListedTransaction) -> Self {
        Self {
            transactional_id: listed.transactional_id,
            state: listed.state,
            open_seconds: listed.open_for_ms.map(seconds),
            partition_count: listed.partition_count,
            producer_id: listed.producer_id,
            producer_epoch: listed.producer_epoch,
            coordinator: listed.coordinator_id,
        }
    }
}

pub async fn run(args: ListArgs, context: &Context) -> CliResult {
    let listed = client::admin(context)?.list_transactions(args.states, args.open_for).await?;
    let view =
        Transactions { transactions: listed.transactions.into_iter().map(Transaction::from).collect() };
    output::print(context.format, &view, table)?;
    listed.error.map_or(Ok(()), |missing| Err(client::resource_error(&missing)))
}

fn table(view: &Transactions) -> String {
    let headings =
        ["transactional id", "state", "seconds", "partitions", "producer id", "epoch", "coordinator"];
    let mut rows = Rows::new(&headings);
    for transaction in &view.transactions {
        rows.add([
            one_line(&transaction.transactional_id),
            transaction.state.clone(),
            or_dash(transaction.open_seconds),
            transaction.partition_count.to_string(),
            transaction.producer_id.to_string(),
            transaction.producer_epoch.to_string(),
            transaction.coordinator.to_string(),
        ]);
    }
    rows.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view() -> Transactions {
        let open = ListedTransaction {
            transactional_id: "billing".into(),
            state: "Ongoing".into(),
            producer_id: 4000,
            producer_epoch: 3,
            open_for_ms: Some(61_500),
            partition_count: 2,
            coordinator_id: 1,
        };
        let idle = ListedTransaction {
            transactional_id: "audit\n".into(),
            state: "CompleteCommit".into(),
            open_for_ms: None,
            partition_count: 0,
            ..open.clone()
        };
        Transactions { transactions: [open, idle].map(Transaction::from).into() }
    }

    #[test]
    fn json_has_the_documented_shape() {
        let expected = serde_json::json!({
            "transactional_id": "billing", "state": "Ongoing", "open_seconds": 61.5, "partition_count": 2,
            "producer_id": 4000, "producer_epoch": 3, "coordinator": 1,
        });
        let json = serde_json::to_value(view()).unwrap();
        assert_eq!(json["transactions"][0], expected);
        assert_eq!(json["transactions"][1]["open_seconds"], serde_json::Value::Null);
    }

    #[test]
    fn the_table_has_a_row_for_each_transactional_id() {
        let expected = "\
TRANSACTIONAL ID  STATE           SECONDS  PARTITIONS  PRODUCER ID  EPOCH  COORDINATOR
billing           Ongoing         61.5     2           4000         3      1
audit\\n           CompleteCommit  -        0           4000         3      1
";
        assert_eq!(table(&view()), expected);
    }
}
