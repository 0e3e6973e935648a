//! `vltava transactions describe --topic`: the open transactions of partitions, and which of them hold up
//! readers.

use serde::Serialize;
use vltava_proto::v1::{NamedPartition, OpenTransaction, PartitionTransactions};

use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::CliResult;
use crate::groups::partition_selection::{self, PartitionSelection};
use crate::output::{self, Rows, grouped, or_dash, seconds};
use crate::text::one_line;

#[derive(Serialize)]
struct Partitions {
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: u32,
    last_stable_offset: u64,
    high_watermark: u64,
    /// In the order of their first offsets. The first one holds up readers if the last stable offset is below
    /// the high watermark.
    transactions: Vec<OpenTransactionView>,
    #[serde(skip)]
    holds_up_readers: bool,
}

#[derive(Serialize)]
struct OpenTransactionView {
    /// `None` if no coordinator has the transaction, or not all coordinators responded.
    transactional_id: Option<String>,
    state: Option<String>,
    open_seconds: Option<f64>,
    producer_id: u64,
    producer_epoch: u32,
    first_offset: u64,
    /// Since the producer's last batch.
    idle_seconds: f64,
    hanging: bool,
}

/// The transaction that readers of committed records wait for.
pub fn holder(found: &PartitionTransactions) -> Option<&OpenTransaction> {
    let first = found.transactions.first().filter(|_| found.last_stable_offset < found.high_watermark)?;
    // A list for one producer may not have the first open transaction.
    (first.first_offset <= found.last_stable_offset).then_some(first)
}

pub async fn run(topics: &[PartitionSelection], context: &Context) -> CliResult {
    let wanted = partition_selection::resolve(context, topics).await?;
    let found = client::admin(context)?.list_open_transactions(wanted.clone(), None).await?;
    let (mut errors, mut partitions) = (FirstError::default(), Vec::new());
    for (at, found) in wanted.into_iter().zip(found) {
        match &found.error {
            Some(error) => errors.add(client::resource_error(error)),
            None => partitions.push(partition(at, found)),
        }
    }
    output::print(context.format, &Partitions { partitions }, table)?;
    errors.into_result()
}

fn partition(at: NamedPartition, found: PartitionTransactions) -> Partition {
    Partition {
        topic: at.topic,
        partition: at.partition,
        last_stable_offset: found.last_stable_offset,
        high_watermark: found.high_watermark,
        holds_up_readers: holder(&found).is_some(),
        transactions: found.transactions.into_iter().map(OpenTransactionView::from).collect(),
    }
}

impl From<OpenTransaction> for OpenTransactionView {
    fn from(open: OpenTransaction) -> Self {
        let owner = open.owner.as_ref();
        Self {
            transactional_id: owner.map(|owner| owner.transactional_id.clone()),
            state: owner.map(|owner| owner.state.clone()),
            open_seconds: owner.and_then(|owner| owner.open_for_ms).map(seconds),
            producer_id: open.producer_id,
            producer_epoch: open.producer_epoch,
            first_offset: open.first_offset,
            idle_seconds: seconds(open.idle_ms),
            hanging: open.is_hanging,
        }
    }
}

fn table(view: &Partitions) -> String {
    let headings = [
        "topic",
        "partition",
        "last stable",
        "high watermark",
        "waiting",
        "held by",
        "seconds",
        "producer id",
        "epoch",
    ];
    let mut rows = Rows::new(&headings);
    for at in &view.partitions {
        let holder = at.transactions.first().filter(|_| at.holds_up_readers);
        rows.add([
            at.topic.clone(),
            at.partition.to_string(),
            at.last_stable_offset.to_string(),
            at.high_watermark.to_string(),
            grouped(at.high_watermark.saturating_sub(at.last_stable_offset)),
            or_dash(holder.and_then(|open| open.transactional_id.as_deref()).map(one_line)),
            or_dash(holder.map(|open| open.open_seconds.unwrap_or(open.idle_seconds))),
            or_dash(holder.map(|open| open.producer_id)),
            or_dash(holder.map(|open| open.producer_epoch)),
        ]);
    }
    let mut text = rows.render();
    for at in &view.partitions {
        let Partition { topic, partition, .. } = at;
        for OpenTransactionView { producer_id, .. } in at.transactions.iter().filter(|open| open.hanging) {
            text.push_str(&format!(
                "{topic}-{partition}: no coordinator will end the transaction of producer {producer_id}. To abort it:\n  vltava \
                 transactions abort --topic {topic}:{partition} --producer-id {producer_id}\n"
            ));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::ListedTransaction;

    use super::*;

    fn view() -> Partitions {
        let at = |partition| NamedPartition { topic: "orders".into(), partition };
        let open = |producer_id, first_offset, owner, is_hanging| OpenTransaction {
            producer_id,
            producer_epoch: 3,
            first_offset,
            idle_ms: 2_000,
            coordinator_epoch: None,
            owner,
            is_hanging,
        };
        let owner = ListedTransaction {
            transactional_id: "billing".into(),
            state: "Ongoing".into(),
            open_for_ms: Some(61_500),
            ..ListedTransaction::default()
        };
        let found = |last_stable_offset, high_watermark, transactions| PartitionTransactions {
            error: None,
            last_stable_offset,
            high_watermark,
            transactions,
        };
        let held = vec![open(4000, 7, Some(owner), false), open(9, 1_200, None, true)];
        let partitions = vec![
            partition(at(0), found(7, 1_300, held)),
            partition(at(1), found(4, 4, Vec::new())),
            partition(at(2), found(5, 6, vec![open(8, 5, None, true)])),
        ];
        Partitions { partitions }
    }

    #[test]
    fn json_has_the_documented_shape() {
        let json = serde_json::to_value(view()).unwrap();
        let expected = serde_json::json!({
            "transactional_id": "billing", "state": "Ongoing", "open_seconds": 61.5, "producer_id": 4000, "producer_epoch": 3,
            "first_offset": 7, "idle_seconds": 2.0, "hanging": false,
        });
        assert_eq!(json["partitions"][0]["transactions"][0], expected);
        let empty = serde_json::json!({
            "topic": "orders", "partition": 1, "last_stable_offset": 4, "high_watermark": 4, "transactions": [],
        });
        assert_eq!(json["partitions"][1], empty);
    }

    #[test]
    fn the_table_names_the_holder_and_how_to_end_what_hangs() {
        let expected = "\
TOPIC   PARTITION  LAST STABLE  HIGH WATERMARK  WAITING  HELD BY  SECONDS  PRODUCER ID  EPOCH
orders  0          7            1300            1,293    billing  61.5     4000         3
orders  1          4            4               0        -        -        -            -
orders  2          5            6               1        -        2        8            3
orders-0: no coordinator will end the transaction of producer 9. To abort it:
  vltava transactions abort --topic orders:0 --producer-id 9
orders-2: no coordinator will end the transaction of producer 8. To abort it:
  vltava transactions abort --topic orders:2 --producer-id 8
";
        assert_eq!(table(&view()), expected);
    }

    #[test]
    fn a_later_transaction_does_not_hold_up_readers() {
        let open = |first_offset| OpenTransaction { first_offset, ..OpenTransaction::default() };
        let held = |first_offset, high_watermark| {
            let transactions = vec![open(first_offset)];
            holder(&PartitionTransactions {
                error: None,
                last_stable_offset: 5,
                high_watermark,
                transactions,
            })
            .is_some()
        };
        assert!(held(5, 6));
        assert!(!held(6, 9), "another one is before it");
        assert!(!held(5, 5), "it has no committed record yet");
    }
}
